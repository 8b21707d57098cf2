//! The memory that the namespace may take, and how close it is to that.

use hadal_namespace::tree::{Tree, footprint};
use hadal_types::NamenodeMemory;

/// The memory for a replica that a DataNode has yet to delete, in bytes.
const DELETION_BYTES: u64 = 160;

/// A percentage of the budget, at which something changes.
#[derive(Clone, Copy)]
pub(crate) enum Level {
    /// Operators are warned.
    Warning = 80,
    /// Nothing new is created.
    Full = 90,
    /// Work in progress cannot grow anymore either.
    ReserveUsed = 95,
    /// Not even a delete may add records to a snapshot.
    Exceeded = 100,
}

/// The footprint that fits on every NameNode.
pub(crate) struct Budget {
    pub(crate) bytes: u64,
    /// Set if this process has room for less than its share.
    pub(crate) ceiling: Option<u64>,
    /// Whether the DataNodes' queues of deletions have used up the spare memory. A queued replica
    /// takes more memory than it did in the block map.
    pub(crate) awaits_deletions: bool,
    /// Whether those queues have kept growing although jobs are waiting, so calls must wait too.
    pub(crate) delays_deletes: bool,
}

impl Budget {
    pub(crate) fn new(memory: &NamenodeMemory) -> Self {
        Self {
            bytes: memory.namespace as u64,
            ceiling: None,
            awaits_deletions: false,
            delays_deletes: false,
        }
    }

    /// See [`crate::Namesystem::review_memory`].
    pub(crate) fn reviewed(
        memory: &NamenodeMemory,
        tree: &Tree,
        deletions: u64,
        of_peers: Option<u64>,
        available: impl FnOnce() -> Option<u64>,
    ) -> Self {
        let (share, used) = (memory.namespace as u64, footprint::total(tree));
        // The footprint misses fragmentation and other processes, so a measurement backs it up.
        // The floor ensures that deleting always helps, whatever the allocator keeps.
        let floor = share / 4;
        let ceiling = (used > floor / 2)
            .then(available)
            .flatten()
            .map(|available| {
                (used + available)
                    .saturating_sub(memory.calls as u64)
                    .max(floor)
            })
            .filter(|it| *it < share);
        let spare = share.saturating_sub(used) / 2 + memory.edits as u64;
        Self {
            bytes: ceiling.unwrap_or(share).min(of_peers.unwrap_or(u64::MAX)),
            ceiling,
            awaits_deletions: deletions * DELETION_BYTES > spare,
            delays_deletes: deletions * DELETION_BYTES > spare + memory.edits as u64,
        }
    }

    #[inline]
    pub(crate) fn has_reached(&self, level: Level, tree: &Tree) -> bool {
        footprint::total(tree) >= self.bytes / 100 * level as u64
    }
}
