//! The interface between a partition and the rest of the block manager.

use crate::BlockConfig;
use crate::registry::Registry;
use crate::stale_metadata::Newer;
use hadal_types::{Block, BlockId, InodeId, Tick};

/// A partition's read-only view of the block manager for the duration of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) nodes: &'a Registry,
    pub(crate) config: &'a BlockConfig,
    pub(crate) now: Tick,
    /// Whether this NameNode is active. A standby queues reports that do not match its blocks,
    /// since later edits may explain them.
    pub(crate) active: bool,
    /// Whether this NameNode is active and out of safe mode, which allows replication and deletion.
    pub(crate) populated: bool,
    /// See [`crate::BlockManager::pause_moves`].
    pub(crate) moves_paused: bool,
    /// The first block ID that no applied edit has allocated.
    pub(crate) next_block: u64,
    /// The last generation stamp allocated by an applied edit.
    pub(crate) stamp: u64,
    /// What is known about other histories.
    pub(crate) newer: &'a Newer,
}

impl View<'_> {
    /// Returns whether the block's ID or generation stamp has not yet been allocated by an applied
    /// edit.
    pub(crate) fn is_future(&self, block: &Block) -> bool {
        block.id.serial().0 >= self.next_block || block.generation_stamp.0 > self.stamp
    }

    /// Returns whether a replica is from another history. On a standby, a stamp from the future
    /// usually just means that an edit is on its way.
    pub(crate) fn is_foreign(&self, replica: &Block) -> bool {
        let stamp = replica.generation_stamp;
        let is_up_to_date = self.active || self.newer.has_stale_metadata;
        self.newer.lineage.is_foreign(stamp) || (is_up_to_date && stamp.0 > self.stamp)
    }
}

/// An action that a partition requests from the block manager.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    /// Delete this replica.
    Delete { storage: u32, block: Block },
    /// Keep an excess replica that turned out to be needed, unless the deletion command has already
    /// been sent.
    Keep { storage: u32, block: Block },
    /// The replica belongs to no known block. Delete it now, or have it reported again once
    /// deletion is allowed.
    Unknown { storage: u32, block: Block },
    /// An active NameNode received a report for a replica that is either newer than the namespace
    /// or part of discarded metadata.
    Newer { storage: u32, block: Block },
    /// A COMMITTED block became COMPLETE.
    Completed { block: Block, inode: InodeId },
    /// Free `parts` of a DataNode's window for outgoing transfers.
    ReleaseSource { node: u32, parts: u32 },
    /// Free `parts` of a DataNode's window for incoming transfers.
    ReleaseTarget { node: u32, parts: u32, bytes: u64 },
    /// The entry of a group's member has changed. `hint` is the partition's current hint.
    MemberChanged { block: BlockId, hint: Option<u32> },
    /// A transfer has delivered a replica.
    Copied,
    /// A report was queued.
    Queued { node: u32 },
    /// `count` reports were removed from the queue.
    Dequeued { count: usize },
}
