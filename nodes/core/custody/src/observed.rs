//! What a command has found on a host. Paths are absolute, and have no trailing slash.

use crate::files::{ExportState, Marker, Record, Stage};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::import::ImportPhase;
use hadal_types::NamespaceInfo;

/// The nodes that a command acts on. All hosts may share one configuration, so a node need not
/// exist here.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// One for each role, or all those of a development cluster.
    pub nodes: Vec<Node>,
}

/// The kind of daemon that uses a directory, in both systems.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(missing_docs, clippy::enum_variant_names)]
pub enum Role {
    NameNode,
    JournalNode,
    DataNode,
}

/// The directories of one role, in both systems.
#[derive(Clone, Debug)]
pub struct Node {
    /// The same in both systems.
    pub role: Role,
    /// Hadal's directories. Only a DataNode has several.
    pub dirs: Vec<Dir>,
    /// A NameNode's journal, if the cluster has no JournalNodes. Other NameNodes use it too.
    pub shared_edits: Option<Dir>,
    /// HDFS's directories as configured. A DataNode's are in the same order as `dirs`.
    pub originals: Vec<Original>,
    /// Whether the configuration names any of HDFS's directories, for any role.
    pub is_importable: bool,
    /// Whether a DataNode has run on this host, which shows even if all of its disks are missing.
    pub has_run: bool,
    /// Whether the configuration gives a node of this role an address of this host. It lists no
    /// DataNodes. Read only for an export.
    pub is_member: bool,
}

/// One of Hadal's directories, which need not exist.
#[derive(Clone, Debug, Default)]
pub struct Dir {
    /// As configured.
    pub path: String,
    /// Why the directory cannot be read. If this is set, the other fields may be incomplete.
    pub failure: Option<String>,
    /// One of HDFS's directories that emptying this one would damage.
    pub overlaps: Option<String>,
    /// `None` if neither an import nor an export has used the directory.
    pub marker: Option<Marker>,
    /// When the marker was written, in nanoseconds since the Unix epoch.
    pub marker_modified_ns: u64,
    /// `None` if no export has used the directory.
    pub record: Option<Record>,
    /// What the daemon has written.
    pub contents: Contents,
    /// The subdirectories that hold earlier imports, by number, with what each has served.
    pub set_aside: BTreeMap<u32, Vec<Served>>,
    /// Where a new export goes. Only a NameNode can have several, and a JournalNode's holds one
    /// subdirectory per journal.
    pub homes: Vec<String>,
    /// The recorded targets and those that `homes` would give, by root. Absent ones are left out.
    pub exports: BTreeMap<String, Exported>,
}

/// The evidence in a daemon's own files. A marker knows only of the commands that ran on its host.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// Whether there is anything besides the marker and what was set aside.
    pub has_files: bool,
    /// At most one entry per nameservice.
    pub served: Vec<Served>,
    /// Why `served` is unknown. That must not prevent a return to HDFS, but the data is then kept.
    pub damage: Option<String>,
    /// Whether the daemon has learned that the import was finalized.
    pub is_finalized: bool,
    /// The end of the import, if a journal has that edit. Read only for an import and for a
    /// rollback's second pass, because all segments must be read.
    pub journaled: Option<ImportPhase>,
    /// A DataNode's replica stores, by nameservice.
    pub stores: BTreeMap<String, Store>,
    /// Whether a journal has voted, which it can do before it has any edits.
    pub has_voted: bool,
    /// The journals that have voted, by nameservice. Read only while an export is written.
    pub journals: BTreeMap<String, Journal>,
    /// The subdirectories of nameservices that are not configured.
    pub unknown: Vec<String>,
}

/// A namespace that a directory has served.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Served {
    /// Empty if the only nameservice has no name.
    pub nameservice: String,
    /// Differs between imports, except that all those by 0.3.0 kept HDFS's.
    pub id: u64,
    /// `None` for a journal, whose segments record only the ID.
    pub info: Option<NamespaceInfo>,
}

/// The replicas of one nameservice on one disk.
#[derive(Clone, Debug)]
pub struct Store {
    /// The same as [`Original::storage`] if the disk was imported.
    pub storage: u128,
    /// The epoch of the last active NameNode that the disk has served. `None` if that is damaged.
    pub epoch: Option<u64>,
}

/// The promises of one of Hadal's journals.
#[derive(Clone, Debug)]
pub struct Journal {
    /// The epoch in which edits were last written.
    pub writer_epoch: u64,
    /// The namespace, unless the journal is still catching up.
    pub caught_up_with: Option<NamespaceInfo>,
}

/// Whether HDFS may use one of its own directories. This is the end of its `VERSION` file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Fence {
    /// HDFS can start.
    Open,
    /// A rollback can lift the fence.
    Fenced,
    /// HDFS's files are out of date, and may be incomplete.
    Permanent,
}

/// A storage directory that HDFS had before the import.
#[derive(Clone, Debug, Default)]
pub struct Original {
    /// The parent of `current`.
    pub root: String,
    /// `None` if the directory is not on this host, or has a `failure`.
    pub fence: Option<Fence>,
    /// Why the directory cannot be read.
    pub failure: Option<String>,
    /// Whether another process holds HDFS's lock.
    pub is_locked: bool,
    /// Whether it contains an export on which HDFS can start. That outlives Hadal's directories.
    pub has_export: bool,
    /// If this directory is itself an export, the directory of Hadal's that it came from, for as
    /// long as that still holds its data. Read only for an import.
    pub unfinalized_source: Option<String>,
    /// A data directory's storage ID.
    pub storage: Option<u128>,
    /// When `current` last changed, in nanoseconds since the Unix epoch. NameNodes and JournalNodes
    /// start a new segment there before they accept any change.
    pub modified_ns: u64,
}

/// Whether HDFS may use an exported directory.
///
/// HDFS formats a data directory that has no `VERSION`, so a target has one from the moment that it
/// exists. Until the contents are complete, that file holds only a fence.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Condition {
    /// The directory has files, but no export has created it.
    Foreign,
    /// The label or `VERSION` is missing or unreadable, so HDFS may or may not start.
    Damaged,
    /// HDFS has never been able to start.
    Unfinished,
    /// HDFS can start.
    Open,
    /// HDFS is fenced, and the directory has whatever it wrote.
    Undone,
}

/// A directory where an export has put, or would put, a [`Target`](crate::Target).
#[derive(Clone, Debug)]
pub struct Exported {
    /// Read from `VERSION`.
    pub condition: Condition,
    /// The export that created it, unless it is foreign or damaged.
    pub id: u64,
    /// Whether another process holds HDFS's lock.
    pub is_locked: bool,
    /// Whether another Hadal cluster has imported it.
    pub is_imported: bool,
    /// Describes the signs that HDFS has written to an open directory. Read only for an undo.
    pub changes: Option<String>,
    /// Why HDFS could not restart on an open directory. Read only for a finalization.
    pub damage: Option<String>,
}

impl Dir {
    /// Returns `None` if the directory has no marker.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        self.marker.as_ref().map(|it| it.stage)
    }

    /// Returns how far the export has progressed.
    #[must_use]
    pub fn export_state(&self) -> ExportState {
        match (self.stage(), &self.record) {
            (Some(Stage::Exported), Some(record)) => record.state,
            _ => ExportState::Hadal,
        }
    }

    /// Returns whether a daemon, an import or an export has ever used the directory.
    #[must_use]
    pub fn is_used(&self) -> bool {
        let contents = &self.contents;
        self.marker.is_some()
            || !contents.served.is_empty()
            || contents.has_voted
            || contents.damage.is_some()
    }

    /// Returns whether the directory holds data that did not come from an import.
    #[must_use]
    pub fn has_other_data(&self) -> bool {
        self.marker.is_none() && self.contents.has_files
    }

    /// Returns whether an import has let Hadal in.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        matches!(self.stage(), Some(Stage::Imported | Stage::Finalized))
    }
}

impl Original {
    pub(crate) fn is_fenced(&self) -> bool {
        matches!(self.fence, Some(Fence::Fenced | Fence::Permanent))
    }
}

impl Node {
    /// Returns the directories that `dir` has taken over, or would.
    pub(crate) fn originals_of(&self, dir: &Dir) -> &[Original] {
        if self.role != Role::DataNode {
            return &self.originals;
        }
        // Positions shift when an operator removes a failed disk from one list but not the other.
        let position = self
            .identified_original(dir)
            .or_else(|| self.dirs.iter().position(|it| it.path == dir.path));
        position
            .and_then(|at| self.originals.get(at..=at))
            .unwrap_or_default()
    }

    /// Returns the position of the data directory that has the same storage ID as `dir`.
    pub(crate) fn identified_original(&self, dir: &Dir) -> Option<usize> {
        let mut stores = dir.contents.stores.values();
        stores.find_map(|store| {
            let mut originals = self.originals.iter();
            originals.position(|it| it.storage == Some(store.storage))
        })
    }

    /// Returns the directories that a rollback covers.
    pub(crate) fn imported_dirs(&self) -> impl Iterator<Item = &Dir> {
        let id = |dir: &Dir| dir.contents.served.first().map(|it| it.id);
        // A NameNode that missed a rollback has no say over the next import's journal.
        let shared = self.shared_edits.iter().filter(move |shared| {
            let ids = id(shared).zip(self.dirs.first().and_then(id));
            ids.is_none_or(|(journal, own)| journal == own)
        });
        self.dirs.iter().chain(shared)
    }

    /// Returns the directories that an export covers.
    pub fn exported_dirs(&self) -> impl Iterator<Item = &Dir> {
        let preparer = |dir: &Dir| dir.record.as_ref().and_then(|it| it.namenode.clone());
        let own = self.dirs.first().and_then(preparer);
        // A shared edits directory goes with the NameNode that prepared the export.
        let shared = self.shared_edits.iter();
        let shared = shared.filter(move |it| own.is_some() && preparer(it) == own);
        let all = self.dirs.iter().chain(shared);
        all.filter(|it| it.is_used() && it.failure.is_none() && it.contents.damage.is_none())
    }

    /// Returns whether `dir` is [`Self::shared_edits`].
    #[must_use]
    pub fn is_shared_edits(&self, dir: &Dir) -> bool {
        self.shared_edits.iter().any(|it| it.path == dir.path)
    }
}

impl Host {
    /// Returns the directories that an export covers, each with its node.
    pub fn exported_dirs(&self) -> impl Iterator<Item = (&Node, &Dir)> {
        let nodes = self.nodes.iter();
        nodes.flat_map(|node| node.exported_dirs().map(move |dir| (node, dir)))
    }

    /// Returns how far the export has progressed on the host as a whole.
    #[must_use]
    pub fn export_state(&self) -> ExportState {
        let states = || self.exported_dirs().map(|(_, dir)| dir.export_state());
        match states().max().unwrap_or_default() {
            ExportState::Exported if states().any(|it| it != ExportState::Exported) => {
                ExportState::Exporting
            }
            furthest => furthest,
        }
    }

    /// Returns whether the exported block files may be hard links. A host without a DataNode has to
    /// assume so.
    #[must_use]
    pub fn may_have_hard_links(&self) -> bool {
        let is_disk = |node: &Node| node.role == Role::DataNode;
        let has_disks = self.exported_dirs().any(|(node, _)| is_disk(node));
        self.exported_dirs().any(|(node, dir)| {
            let is_independent = dir.record.as_ref().is_some_and(|it| it.is_independent);
            dir.export_state() == ExportState::Exported
                && (!has_disks || (is_disk(node) && !is_independent))
        })
    }

    /// Returns whether any directory is tied to an import that may or may not still be running.
    /// Only then is it worth asking the cluster before an import or an offline rollback.
    #[must_use]
    pub fn has_earlier_import(&self) -> bool {
        self.nodes.iter().flat_map(|it| &it.dirs).any(|dir| {
            let marker = dir.marker.as_ref();
            let is_barred = dir.is_imported() && marker.is_some_and(|it| !it.left.is_empty());
            !marker.is_some_and(|it| it.is_abandoned)
                && (is_barred || !dir.contents.served.is_empty())
        })
    }
}
