//! The effects of applied edits on the block manager.

use hadal_blocks::{BlockManager, Pipeline};
use hadal_types::{Block, BlockId, InodeId, TxId};

/// A side effect of an applied edit on state outside the tree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// A new block was appended to an open file.
    Allocated {
        inode: InodeId,
        block: Block,
        replication: u16,
    },
    /// A block's generation stamp and length are final because the client moved on to the next
    /// block.
    Committed { block: Block },
    /// The file was closed, so its last block's generation stamp and length are final.
    Completed { block: Block },
    /// The last block of an open file has a new generation stamp or length.
    Updated { block: Block },
    /// The last block of an open file has a new pipeline.
    Pipeline { block: BlockId, pipeline: Pipeline },
    /// The last block of a closed file was reopened.
    Reopened { block: Block },
    /// A block was removed from its file. Its replicas can be deleted.
    Removed { block: BlockId },
    /// The replication factor of a block's file changed.
    Replication { block: BlockId, replication: u16 },
    /// Blocks were moved to another file.
    Moved {
        blocks: alloc::vec::Vec<BlockId>,
        inode: InodeId,
    },
}

/// Forwards the effects of edit `txid` to the block manager. The block manager holds back any
/// resulting DataNode commands until the edit is committed. If replicas were deleted sooner and a
/// failover then undid the edit, the data would be lost.
pub(crate) fn forward(
    effects: &mut alloc::vec::Vec<Effect>,
    txid: TxId,
    blocks: &mut BlockManager,
) {
    let mut removed = alloc::vec::Vec::new();
    for effect in effects.drain(..) {
        match effect {
            Effect::Allocated {
                inode,
                block,
                replication,
            } => blocks.allocated(txid, block, inode, replication),
            Effect::Committed { block } => blocks.committed(txid, block),
            Effect::Completed { block } => blocks.completed(txid, block),
            Effect::Updated { block } => blocks.updated(txid, block),
            Effect::Pipeline { block, pipeline } => blocks.set_pipeline(block, pipeline),
            Effect::Reopened { block } => blocks.reopened(txid, block),
            Effect::Removed { block } => removed.push(block),
            Effect::Replication { block, replication } => {
                blocks.replication_changed(txid, &[block], replication);
            }
            Effect::Moved {
                blocks: moved,
                inode,
            } => blocks.moved(txid, &moved, inode),
        }
    }
    if !removed.is_empty() {
        blocks.removed(txid, &removed);
    }
}
