//! Snapshot listings and diff reports.

use crate::client::FileStatus;
use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::InodeId;

/// The name of the virtual directory that lists a directory's snapshots.
pub const SNAPSHOT_DIR: &str = ".snapshot";

/// The maximum number of snapshots, both per directory and in the whole namespace, as in HDFS.
pub const SNAPSHOTS_MAX: u32 = 1 << 16;

wire_struct! {
    /// A directory that allows snapshots.
    pub struct SnapshottableDirectory {
        /// The directory's absolute path.
        pub path: String,
        /// The directory's current status.
        pub status: FileStatus,
        /// The number of snapshots.
        pub snapshots: u32,
    }
}

wire_struct! {
    /// One snapshot of a directory.
    pub struct SnapshotStatus {
        /// Snapshots are numbered from 0 in order of creation, across the whole namespace.
        pub id: u32,
        /// The status of the snapshot's top directory, which has the snapshot's name.
        pub status: FileStatus,
    }
}

wire_struct! {
    /// One page of the differences between two states of a directory. The entries always describe
    /// how the earlier state became the later one, whichever direction the caller asked for.
    pub struct DiffPage {
        /// Whether the request's `from` is the earlier state.
        pub is_forward: bool,
        /// The differences, in depth-first name order. May be empty even if more pages follow.
        pub entries: Vec<DiffEntry>,
        /// The `start_after` for the next page, which is never empty. `None` on the last page.
        pub next: Option<String>,
    }
}

wire_struct! {
    /// One difference between two states of a directory.
    pub struct DiffEntry {
        /// What happened to the inode.
        pub change: DiffChange,
        /// The path relative to the compared directory, or empty for that directory itself. As in
        /// HDFS, the path uses the names that the inode's ancestors had in the earlier state.
        pub path: String,
        /// The inode that changed.
        pub inode: InodeId,
        /// The directory that contains `path`.
        pub parent: InodeId,
        /// Whether the inode is a directory.
        pub is_dir: bool,
    }
}

wire_enum! {
    /// The kind of a [`DiffEntry`].
    pub enum DiffChange {
        /// The inode's attributes, data or entries changed. A directory is reported as modified
        /// before any of its entries is reported as created, deleted or renamed.
        0 => Modified,
        /// The inode is new or was moved in from outside. Its descendants are not reported.
        1 => Created,
        /// The inode was deleted or moved out. Its descendants are not reported.
        2 => Deleted,
        /// The inode was moved to the relative path `to` in the later state.
        3 => Renamed { to: String },
    }
}
