//! Conclusions about a directory that several commands draw.

use super::Verdict;
use crate::files::{Stage, paths};
use crate::observed::{Dir, Fence, Node, Original, Role, Served};
use crate::refusal::Refusal;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::import::ImportPhase;
use hadal_types::{NamespaceInfo, Planted};

/// Returns whether a namespace ID identifies one import. All imports by 0.3.0 kept HDFS's ID.
pub(super) fn is_unique(id: u64) -> bool {
    id > u64::from(u32::MAX)
}

pub(super) fn namespaces(cluster: &Verdict) -> impl Iterator<Item = &NamespaceInfo> {
    cluster.values().filter_map(|it| it.namespace.as_ref())
}

pub(super) fn has_namespace(cluster: &Verdict, id: u64) -> bool {
    namespaces(cluster).any(|it| it.namespace_id == id)
}

/// Returns the part of a verdict whose phase is `wanted`.
pub(super) fn in_phase(cluster: &Verdict, wanted: fn(ImportPhase) -> bool) -> Verdict {
    let mut part = cluster.clone();
    part.retain(|_, it| wanted(it.phase));
    part
}

pub(super) fn missing(path: &str) -> String {
    format!("{path} is missing, or its disk is not mounted")
}

impl Dir {
    pub(super) fn exists(&self) -> bool {
        self.marker.is_some() || self.contents.has_files
    }

    /// Returns whether this volume was imported again after it had served the namespace `id`. Its
    /// share of that namespace's data has then been set aside.
    pub(super) fn has_left(&self, id: u64) -> bool {
        self.marker.as_ref().is_some_and(|it| it.left.contains(&id))
    }

    /// Returns whether this belongs to another import of the cluster than the one that it runs.
    pub(super) fn is_leftover(&self, cluster: &Verdict) -> bool {
        let is_leftover = |served: &Served| match &served.info {
            Some(info) => namespaces(cluster).any(|it| it.is_other_import(info)),
            None => {
                let import = cluster.get(&served.nameservice);
                import.is_some_and(|it| it.namespace.is_some())
                    && !has_namespace(cluster, served.id)
            }
        };
        self.contents.served.iter().any(is_leftover)
    }

    /// Fails if a command, the daemon or the journal has recorded a finalization.
    ///
    /// A majority of the JournalNodes has that edit before anything acts on it, and HDFS needs a
    /// majority of the same hosts. So HDFS cannot start even if other hosts have missed the news.
    pub(super) fn check_not_finalized(&self, role: Role) -> Result<(), Refusal> {
        let is_evident =
            self.contents.is_finalized || self.contents.journaled == Some(ImportPhase::Finalized);
        let is_overlooked = role != Role::DataNode && Planted::OverlookFinalization.is_on();
        if self.stage() == Some(Stage::Finalized) || (is_evident && !is_overlooked) {
            return Err(Refusal::Finalized(self.path.clone()));
        }
        Ok(())
    }

    /// Fails unless the import's commands may change this directory.
    pub(super) fn check_importable(&self) -> Result<(), Refusal> {
        if let Some(failure) = &self.failure {
            return Err(Refusal::Unreadable(failure.clone()));
        }
        if self.stage() == Some(Stage::Exported) {
            return Err(Refusal::Exported(self.path.clone()));
        }
        Ok(())
    }

    /// A second import empties the directory, so it must hold nothing of HDFS's.
    pub(super) fn check_separate(&self) -> Result<(), Refusal> {
        self.overlaps.clone().map_or(Ok(()), |root| {
            let dir = self.path.clone();
            Err(Refusal::Overlap { dir, root })
        })
    }

    /// Fails if the directory's import is unfinished, or if HDFS may have its originals back.
    pub(super) fn check_belongs_to_hadal(&self) -> Result<(), Refusal> {
        match self.stage() {
            Some(Stage::Importing) => Err(Refusal::Interrupted(self.path.clone())),
            Some(Stage::RolledBack) => Err(Refusal::RolledBack(self.path.clone())),
            _ => Ok(()),
        }
    }
}

impl Original {
    /// Returns whether this was taken over by a directory that can be on another disk.
    fn is_apart(&self, dir: &Dir) -> bool {
        self.is_fenced() && paths::parent(&dir.path) != self.root
    }
}

impl Node {
    /// Returns whether `dir` is a volume that holds nothing but an index, which can be rebuilt.
    pub(super) fn is_unbound_volume(&self, dir: &Dir) -> bool {
        self.role == Role::DataNode
            && dir.contents.served.is_empty()
            && dir.contents.damage.is_none()
            && dir.contents.unknown.is_empty()
    }

    /// Fails unless Hadal may export `dir`.
    pub fn check_exportable(&self, dir: &Dir) -> Result<(), Refusal> {
        dir.check_belongs_to_hadal()?;
        let mut originals = self.originals_of(dir).iter();
        match originals.find(|it| it.fence == Some(Fence::Open)) {
            Some(original) => Err(Refusal::FenceRemoved(original.root.clone())),
            None => Ok(()),
        }
    }

    /// Describes the directories that `dir` has taken over, but that are not there now.
    pub(super) fn missing_originals(&self, dir: &Dir) -> Vec<String> {
        let originals = self.originals_of(dir);
        let had_any = dir.marker.as_ref().is_some_and(|it| {
            it.has_originals
                || !it.pools.is_empty()
                || !it.last_changes.is_empty()
                || originals.iter().any(|it| it.fence.is_some())
        });
        // A JournalNode's are found by listing their parent, so they have no paths once it is empty.
        if had_any && self.role == Role::JournalNode && originals.is_empty() {
            return Vec::from([missing("HDFS's journal in import.journalnode_dir")]);
        }
        let absent = originals.iter().filter(|it| had_any && it.fence.is_none());
        absent.map(|it| missing(&it.root)).collect()
    }

    /// Returns this node without the disks that an import's command must skip, and the reasons.
    /// Fails if another role's directory cannot be read.
    pub(super) fn without_failed_disks(&self) -> Result<(Self, Vec<String>), Refusal> {
        let dirs = self.dirs.iter().chain(&self.shared_edits);
        let failures = dirs.map(|it| &it.failure);
        let mut failures = failures.chain(self.originals.iter().map(|it| &it.failure));
        let failure = failures.find_map(Clone::clone);
        if self.role != Role::DataNode {
            return match failure {
                Some(failure) => Err(Refusal::Unreadable(failure)),
                None => Ok((
                    self.clone(),
                    self.dirs
                        .iter()
                        .flat_map(|it| self.missing_originals(it))
                        .collect(),
                )),
            };
        }
        let exists = self.has_run
            || failure.is_some()
            || self.dirs.iter().any(Dir::exists)
            || self.originals.iter().any(|it| it.fence.is_some());
        let (mut node, mut reasons) = (self.clone(), Vec::new());
        let mut skip = |dir: Option<&Dir>, root: Option<&str>, reason: String| {
            // A skipped directory looks absent, so that the others keep their positions.
            for it in &mut node.dirs {
                if dir.is_some_and(|dir| dir.path == it.path) {
                    let path = it.path.clone();
                    *it = Dir::default();
                    it.path = path;
                }
            }
            for it in node
                .originals
                .iter_mut()
                .filter(|it| root == Some(&it.root))
            {
                it.fence = None;
            }
            reasons.push(reason);
        };
        for dir in self.dirs.iter().filter(|_| exists) {
            let original = self.originals_of(dir).first();
            if let Some(failure) = &dir.failure {
                // The directory may be the only one to know of a finalization.
                skip(Some(dir), original.map(|it| &*it.root), failure.clone());
            } else if !dir.exists() && original.is_none_or(|it| self.has_run && it.is_apart(dir)) {
                skip(Some(dir), original.map(|it| &*it.root), missing(&dir.path));
            }
        }
        for original in self.originals.iter().filter(|_| exists) {
            if original.fence.is_none() {
                let reason = original.failure.clone();
                skip(
                    None,
                    None,
                    reason.unwrap_or_else(|| missing(&original.root)),
                );
            }
        }
        Ok((node, reasons))
    }

    /// Returns the directories that an export's command must skip, each with the reason. Fails
    /// if a NameNode's or a JournalNode's is unreadable, or was imported and is missing.
    pub fn failed_disks(&self) -> Result<Vec<String>, Refusal> {
        let failure = |dir: &Dir| dir.failure.clone().or(dir.contents.damage.clone());
        if self.role != Role::DataNode {
            // The shared edits directory matters only on the host of a NameNode.
            let has_node = self.dirs.iter().any(Dir::is_used);
            let shared = self.shared_edits.iter().filter(|_| has_node);
            let failure = self.dirs.iter().chain(shared).find_map(failure);
            let is_taken_over = self.originals.iter().any(Original::is_fenced);
            let absent = self.dirs.iter().find(|it| !it.exists());
            let absent = absent.map(|it| missing(&it.path));
            return match failure.or(absent.clone().filter(|_| is_taken_over)) {
                Some(failure) => Err(Refusal::Unreadable(failure)),
                // The node may never have started, so the operator can choose to do without it.
                None => Ok(Vec::from_iter(absent.filter(|_| self.is_member))),
            };
        }
        let exists = self.has_run || self.dirs.iter().any(Dir::is_used);
        let reason = |dir: &Dir| {
            let unused = || format!("{} holds none of Hadal's data", dir.path);
            failure(dir).or_else(|| (exists && !dir.is_used()).then(unused))
        };
        Ok(self.dirs.iter().filter_map(reason).collect())
    }
}
