//! The write buffers of development clusters.

use anyhow::{Context, Result};
use hadal_shard::TmpfsBuffers;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::{fs, time};

const PARENT: &str = "/dev/shm";
const PREFIX: &str = "hadal-dev-";
const LINK_EXTENSION: &str = "cluster";
/// A file among the buffers that is created when their cluster is first found missing.
const MISSING_FILE: &str = "missing";
/// How long leftovers wait for a cluster that may only have been moved or unmounted.
const MISSING_MAX: time::Duration = time::Duration::from_secs(24 * 60 * 60);

/// A development cluster's directory of write buffers, `/dev/shm/hadal-dev-ID`. The symbolic link
/// `hadal-dev-ID.cluster` points to the cluster, so that other clusters and `hadal_scratch::Reaper`
/// can tell when the buffers are no longer needed.
pub struct DevBuffers {
    pub(super) dir: PathBuf,
    cluster: PathBuf,
}

impl DevBuffers {
    /// # Errors
    /// Fails if the directory `cluster` is inaccessible.
    pub fn of(cluster: &Path) -> io::Result<Self> {
        // A moved cluster keeps its ID. A copy does not, nor does a new cluster at the same path.
        let metadata = cluster.metadata()?;
        let created = metadata.created().unwrap_or(time::UNIX_EPOCH);
        let created = created.duration_since(time::UNIX_EPOCH).unwrap_or_default();
        let id = format!(
            "{:x}-{:x}-{:x}",
            metadata.dev(),
            metadata.ino(),
            created.as_nanos()
        );
        Ok(Self {
            dir: format!("{PARENT}/{PREFIX}{id}").into(),
            cluster: std::path::absolute(cluster)?,
        })
    }

    /// Creates the link, which must exist before the directory does.
    pub(super) fn claim(&self) -> Result<()> {
        let link = self.dir.with_extension(LINK_EXTENSION);
        if link.read_link().is_ok_and(|target| target != self.cluster) {
            drop(fs::remove_file(&link));
        }
        match symlink(&self.cluster, &link) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            other => other.with_context(|| format!("cannot create {}", link.display()))?,
        }
        Self::sweep();
        Ok(())
    }

    /// Returns whether a killed DataNode may have left bytes that are not on its disks yet.
    #[must_use]
    pub fn has_leftovers(&self) -> bool {
        let owners = TmpfsBuffers::new(vec![self.dir.clone()]).owners();
        !owners.is_ok_and(|owners| owners.is_empty())
    }

    /// Removes the buffers, including any leftovers, unless a DataNode is using them.
    pub fn remove(&self) {
        if TmpfsBuffers::live_in(&self.dir).is_ok_and(|it| it.is_empty()) {
            drop(fs::remove_dir_all(&self.dir));
            drop(fs::remove_file(self.dir.with_extension(LINK_EXTENSION)));
        }
    }

    /// Removes the buffers of this user's clusters that no longer exist.
    fn sweep() {
        let user = nix::unistd::geteuid().as_raw();
        for entry in fs::read_dir(PARENT).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && entry.metadata().is_ok_and(|it| it.uid() == user)
                && let Ok(cluster) = entry.path().read_link()
            {
                let dir = entry.path().with_extension("");
                let is_gone = match Self::of(&cluster) {
                    Ok(current) => current.dir != dir,
                    Err(error) => error.kind() == ErrorKind::NotFound,
                };
                let buffers = Self { dir, cluster };
                if !is_gone {
                    drop(fs::remove_file(buffers.dir.join(MISSING_FILE)));
                } else if !buffers.has_leftovers() || buffers.note_missing() > Some(MISSING_MAX) {
                    buffers.remove();
                }
            }
        }
    }

    /// Records that the cluster is missing, and returns for how long that has been known.
    fn note_missing(&self) -> Option<time::Duration> {
        let path = self.dir.join(MISSING_FILE);
        drop(fs::File::create_new(&path));
        path.metadata().ok()?.modified().ok()?.elapsed().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_buffers_of_deleted_clusters_are_swept() {
        let clusters = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [kept, deleted] = clusters.each_ref().map(|cluster| {
            let buffers = DevBuffers::of(cluster.path()).unwrap();
            buffers.claim().unwrap();
            fs::create_dir(&buffers.dir).unwrap();
            buffers
        });
        fs::remove_dir(&deleted.cluster).unwrap();
        DevBuffers::sweep();
        assert!(kept.dir.exists() && !deleted.dir.exists());
        kept.remove();
    }
}
