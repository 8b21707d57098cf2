//! The interface between a partition and the rest of the block manager.

use crate::config::BlockConfig;
use crate::datanodes::Registry;
use crate::schedule::ListId;
use crate::status::Status;
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, InodeId, Planted, Tick};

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
    pub(crate) status: &'a Status,
}

impl<'a> View<'a> {
    pub(crate) fn new(status: &'a Status, nodes: &'a Registry) -> Self {
        Self {
            nodes,
            config: status.config(),
            now: status.now(),
            active: status.is_active(),
            populated: status.is_populated(),
            status,
        }
    }

    /// Returns whether a DataNode has been silent for long enough to be declared dead.
    pub(crate) fn is_overdue(&self, node: u32) -> bool {
        self.now.ms_since(self.nodes.node(node).last_heartbeat) >= self.config.dead_interval_ms
    }

    /// Returns whether a storage's replicas may never be readable again, although they are still in
    /// the map. They must not count when deciding whether another replica is needed.
    pub(crate) fn is_doubtful(&self, storage: u32) -> bool {
        !self.nodes.is_usable(storage)
            || self.nodes.is_unreadable(storage)
            || (self.is_overdue(self.nodes.node_of(storage))
                && !Planted::TrustOverdueDatanode.is_on())
    }

    /// Returns whether the DataNode of `storage` has been or will be told to delete a block.
    pub(crate) fn is_deleting(&self, key: u64, storage: u32) -> bool {
        self.nodes.owner(storage).deletions.get(key).is_some()
    }

    /// Returns whether group work should do without a DataNode. Waiting until the node is stale
    /// would use up most of the time for which an append can be held.
    pub(crate) fn is_silent(&self, node: u32) -> bool {
        self.nodes.node(node).is_silent()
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
    /// Ask the storage's DataNode for a block report.
    Report { storage: u32 },
    /// The replica belongs to no known block. Delete it now, or have it reported again once
    /// deletion is allowed.
    Unknown { storage: u32, block: Block },
    /// An active NameNode received a report for a replica that is either newer than the namespace
    /// or part of discarded metadata.
    Newer { storage: u32, block: Block },
    /// A replica was marked as damaged.
    Damaged { storage: u32, block: Block },
    /// The DataNode should check whether its open replica is really a damaged copy of `block`.
    Verify { storage: u32, block: Block },
    /// A COMMITTED block became COMPLETE.
    Completed { block: Block, inode: InodeId },
    /// Free `parts` of a DataNode's window for outgoing transfers.
    ReleaseSource { node: u32, parts: u32 },
    /// Free `parts` of a DataNode's window for incoming transfers.
    ReleaseTarget { node: u32, parts: u32, bytes: u64 },
    /// The entry of a group's member has changed. `hint` is the partition's current hint.
    MemberChanged { block: BlockId, hint: Option<u32> },
    /// A block in a replication queue is new there or has changed, so the scheduler must see it.
    Enqueued { list: ListId, key: u64 },
    /// A block was postponed until this storage reports or is readable again.
    Postponed { storage: u32, key: u64 },
    /// A transfer has delivered a replica.
    Copied,
    /// A report was queued.
    Queued { node: u32 },
    /// `count` reports were removed from the queue.
    Dequeued { count: usize },
}

/// What a partition can reach while it changes: it reads the rest of the block manager through
/// `view`, and changes it only by adding to `effects`.
pub(crate) struct Context<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) effects: &'a mut Vec<Effect>,
}
