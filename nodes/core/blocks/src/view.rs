//! What a partition sees of the rest of the block manager, and what it asks it to do.

use crate::registry::Registry;
use crate::{BlockConfig, GivenUpMetadata};
use hadal_types::{Block, InodeId, Tick};

/// The rest of the block manager as a partition sees it during one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct View<'a> {
    pub(crate) nodes: &'a Registry,
    pub(crate) config: &'a BlockConfig,
    pub(crate) now: Tick,
    /// This NameNode is active. A standby queues reports that do not fit its blocks, since edits may still explain them.
    pub(crate) active: bool,
    /// Active and out of safe mode: replicas may be copied and deleted.
    pub(crate) populated: bool,
    /// First block id no applied edit handed out.
    pub(crate) next_block: u64,
    /// Last generation stamp an applied edit handed out.
    pub(crate) stamp: u64,
    /// Newer metadata that an operator gave up. Their replicas are kept for a while.
    pub(crate) kept: &'a [GivenUpMetadata],
}

impl View<'_> {
    /// Whether no applied edit has handed out this id or stamp yet.
    pub(crate) fn is_future(&self, block: &Block) -> bool {
        block.id.0 >= self.next_block || block.generation_stamp.0 > self.stamp
    }

    /// Whether it belongs to metadata that an operator gave up, and is still kept.
    pub(crate) fn is_kept(&self, block: &Block) -> bool {
        self.kept.iter().any(|given_up| given_up.has(block))
    }
}

/// What a partition wants done outside it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    /// Delete this replica.
    Delete { storage: u32, block: Block },
    /// This excess replica is needed after all: keep it, unless its deletion was sent already.
    Keep { storage: u32, block: Block },
    /// A replica without a block: delete it now, or have it reported again when that is allowed.
    Unknown { storage: u32, block: Block },
    /// An active was told of a replica that is newer than any edit, or that belongs to metadata that were given up.
    Newer { storage: u32, block: Block },
    /// COMMITTED became COMPLETE.
    Completed { block: Block, inode: InodeId },
    /// A DataNode has this many parts of a transfer less to do.
    Unassign { node: u32, parts: u32 },
    /// A report was queued.
    Queued { node: u32 },
    /// `count` reports left the queue.
    Dequeued { count: usize },
}
