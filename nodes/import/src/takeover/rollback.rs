//! Gives a host's directories back to HDFS.

use super::marker::{self, Stage};
use super::{Node, Result, Role, TakeoverError, io_error, lock, lock_hdfs};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::{Path, PathBuf};
use store_hdfs::storage::Lock;
use store_replica::adopted::FINALIZED_FILE;

/// The rollback of all nodes on one host.
#[derive(Debug)]
pub struct Rollback<'a> {
    /// Hadal's directories, each with its node.
    dirs: Vec<(&'a Node, &'a Path)>,
    /// HDFS's directories.
    pub hdfs_dirs: BTreeSet<PathBuf>,
}

impl<'a> Rollback<'a> {
    /// Finds the directories, and fails if any of them was finalized. This changes nothing.
    pub fn plan(nodes: impl IntoIterator<Item = &'a Node>) -> Result<Self> {
        let (mut dirs, mut hdfs_dirs) = (Vec::new(), BTreeSet::new());
        for node in nodes.into_iter().filter(|node| node.has_import_section()) {
            let shared = Some(&node.config.cluster.shared_edits_dir)
                .filter(|dir| node.role == Role::NameNode && !dir.as_os_str().is_empty());
            let found = node.hdfs_dirs()?;
            let is_taken_over = found.iter().all(|dir| dir.is_fenced);
            for dir in node.dirs.iter().chain(shared) {
                // Nodes and disks that were added after the import have no marker.
                if marker::exists(dir) || (is_taken_over && marker::has_other_data(dir)?) {
                    node.check_separate(dir)?;
                    node.check_not_finalized(dir)?;
                    dirs.push((node, dir.as_path()));
                }
            }
            for dir in found {
                if dir.check_not_finalized().is_err() {
                    return Err(TakeoverError::Finalized(dir.root));
                }
                // HDFS may be running again in a directory that has already been returned.
                if dir.is_fenced || !Lock::is_held(&dir.root)? {
                    hdfs_dirs.insert(dir.root);
                }
            }
        }
        Ok(Self { dirs, hdfs_dirs })
    }

    /// Returns Hadal's directories, which keep their contents.
    pub fn hadal_dirs(&self) -> Vec<&Path> {
        self.dirs.iter().map(|(_, dir)| *dir).collect()
    }

    /// Returns whether an earlier run has fenced Hadal, so that the decision has been made.
    pub fn is_decided(&self) -> Result<bool> {
        for (_, dir) in &self.dirs {
            if marker::stage(dir)? != Some(Stage::RolledBack) {
                return Ok(false);
            }
        }
        Ok(!self.dirs.is_empty())
    }

    /// Returns whether an earlier run has also unfenced HDFS.
    pub fn is_finished(&self) -> Result<bool> {
        for (node, _) in &self.dirs {
            if node.hdfs_dirs()?.iter().any(|dir| dir.is_fenced) {
                return Ok(false);
            }
        }
        self.is_decided()
    }

    /// Durably prevents the nodes from starting again. They may still be running.
    pub fn fence_hadal(&self) -> Result<()> {
        self.dirs
            .iter()
            .try_for_each(|(_, dir)| marker::set_stage(dir, Stage::RolledBack))
    }

    /// Fences Hadal and then unfences HDFS. Fails with [`TakeoverError::InUse`], and changes
    /// nothing, if a node is running.
    pub fn finish(&self) -> Result<()> {
        let mut locks = Vec::new();
        for (node, dir) in &self.dirs {
            locks.push(lock(dir, File::try_lock)?);
            node.check_not_finalized(dir)?;
        }
        for root in &self.hdfs_dirs {
            locks.push(lock(root, File::try_lock)?);
        }
        let hdfs_locks = lock_hdfs(self.hdfs_dirs.iter().cloned().collect())?;
        self.fence_hadal()?;
        Ok(hdfs_locks.iter().try_for_each(Lock::unfence)?)
    }
}

impl Node {
    /// Records that the import is finalized, so that even an offline rollback is refused.
    pub fn record_finalized(&self) -> Result<()> {
        for dir in &self.dirs {
            if marker::stage(dir)? == Some(Stage::Imported) {
                marker::set_stage(dir, Stage::Finalized)?;
            }
        }
        // Without a marker, any fence is another cluster's.
        if self.dirs.iter().any(|dir| marker::exists(dir)) {
            for dir in self.hdfs_dirs()?.iter().filter(|dir| dir.is_fenced) {
                dir.lock()?.finalize()?;
            }
        }
        Ok(())
    }

    fn check_not_finalized(&self, dir: &Path) -> Result<()> {
        let mut is_finalized = marker::stage(dir)? == Some(Stage::Finalized);
        for view in self.config.cluster.nameservice_views() {
            let path = self.store_dir(dir, &view.nameservice).join(FINALIZED_FILE);
            is_finalized |= path.try_exists().map_err(io_error(&path))?;
        }
        if is_finalized {
            return Err(TakeoverError::Finalized(dir.into()));
        }
        Ok(())
    }
}
