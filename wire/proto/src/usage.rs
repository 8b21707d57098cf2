//! What fills a cluster and who loads it: space by directory, calls by user, and data traffic.

use crate::{wire_enum, wire_struct};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::AddAssign;

/// A file counts as small if it is shorter than this.
pub const SMALL_FILE_BYTES: u64 = 1 << 20;

wire_struct! {
    /// The totals for a file or a subtree.
    #[derive(Copy, Default)]
    pub struct SpaceTotals {
        /// The number of files, without those that only snapshots show.
        pub files: u64,
        /// How many of `files` are shorter than [`SMALL_FILE_BYTES`].
        pub small_files: u64,
        /// The total length of `files`, in bytes.
        pub length: u64,
        /// The bytes that count toward a space quota, including replicas, parity and snapshots.
        pub space: u64,
        /// The part of `space` for deleted or moved files that snapshots still show here.
        pub in_snapshots: u64,
        /// The part of `space` that is in some user's trash.
        pub in_trash: u64,
        /// The number of directories that are not counted because the caller may not list them.
        pub denied: u64,
    }
}

impl AddAssign for SpaceTotals {
    fn add_assign(&mut self, other: Self) {
        let add = |sum: &mut u64, part| *sum = sum.saturating_add(part);
        add(&mut self.files, other.files);
        add(&mut self.small_files, other.small_files);
        add(&mut self.length, other.length);
        add(&mut self.space, other.space);
        add(&mut self.in_snapshots, other.in_snapshots);
        add(&mut self.in_trash, other.in_trash);
        add(&mut self.denied, other.denied);
    }
}

wire_enum! {
    /// The figure by which to rank a directory's entries.
    #[derive(Copy)]
    pub enum SpaceOrder {
        /// [`SpaceTotals::space`].
        0 => Space,
        /// [`SpaceTotals::files`].
        1 => Files,
        /// [`SpaceTotals::small_files`].
        2 => SmallFiles,
        /// [`SpaceTotals::in_snapshots`].
        3 => InSnapshots,
        /// [`SpaceTotals::in_trash`].
        4 => InTrash,
    }
}

wire_struct! {
    /// A directory entry and its totals.
    pub struct SpaceEntry {
        /// The last component of the path.
        pub name: String,
        /// Whether the entry can be broken down further.
        pub is_dir: bool,
        /// Includes everything below the entry.
        pub totals: SpaceTotals,
    }
}

wire_struct! {
    /// A directory's totals, broken down by its entries.
    #[derive(Default)]
    pub struct SpaceUsage {
        /// The whole directory, including former entries that only snapshots show.
        pub totals: SpaceTotals,
        /// Whether `totals` is only a lower bound, because of denied or unvisited entries.
        pub is_partial: bool,
        /// The directory's own space quota, in bytes.
        pub space_quota: Option<u64>,
        /// The highest-ranking entries, in descending order.
        pub largest: Vec<SpaceEntry>,
        /// The sum of the entries that rank below `largest`.
        pub others: SpaceTotals,
        /// The number of entries in `others`.
        pub other_count: u64,
        /// The number of entries that were left when the call reached its work limit.
        pub unvisited: u64,
    }
}

/// The length of a ranking in a [`LoadWindow`] (HDFS: `dfs.namenode.top.num.users`).
pub const RANKING_MAX: usize = 10;

wire_struct! {
    /// The work that client calls caused on a NameNode.
    #[derive(Copy, Default)]
    pub struct Load {
        /// The number of calls, whether or not they succeeded.
        pub calls: u64,
        /// The time that they took on the namespace's thread, in nanoseconds.
        pub busy_ns: u64,
    }
}

impl AddAssign for Load {
    fn add_assign(&mut self, other: Self) {
        self.calls += other.calls;
        self.busy_ns += other.busy_ns;
    }
}

wire_struct! {
    /// A user's load by operation, or an operation's load by user.
    pub struct LoadBreakdown {
        /// The user's name, or the operation's name in the audit log.
        pub name: String,
        /// Includes the parts that are not in `top`.
        pub total: Load,
        /// Up to [`RANKING_MAX`] parts, with the most calls first.
        pub top: Vec<CallCount>,
    }
}

wire_struct! {
    /// One part of a [`LoadBreakdown`].
    pub struct CallCount {
        /// The operation or the user.
        pub name: String,
        /// Never zero.
        pub calls: u64,
    }
}

wire_struct! {
    /// The client calls that a NameNode has served recently.
    pub struct LoadWindow {
        /// How far back the window reaches. It advances in steps of a tenth of this length.
        pub length_ms: u64,
        /// The load from all users.
        pub total: Load,
        /// The users who lead by calls or by time, with the most calls first.
        pub users: Vec<LoadBreakdown>,
        /// Every operation that occurred, in name order.
        pub operations: Vec<LoadBreakdown>,
    }
}

wire_struct! {
    /// Cumulative counts of the block data that DataNodes have transferred.
    #[derive(Copy, Default)]
    pub struct Traffic {
        /// Bytes read from replicas.
        pub read: u64,
        /// Bytes written, counting every replica.
        pub written: u64,
    }
}

wire_struct! {
    /// The disk space of a cluster's DataNodes, in bytes.
    #[derive(Copy, Default)]
    pub struct Capacity {
        /// Used by replicas.
        pub used: u64,
        /// Available for new replicas.
        pub remaining: u64,
    }
}
