//! What applied edits mean for the block manager.

use hadal_blocks::{BlockManager, Pipeline};
use hadal_types::{Block, BlockId, InodeId, TxId};

/// A consequence of an applied edit outside the tree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// A new block, the last one of an open file.
    Allocated {
        inode: InodeId,
        block: Block,
        replication: u16,
    },
    /// A block's generation stamp and length are final: the client went on to the next block.
    Committed { block: Block },
    /// The file is closed, and its last block has its final generation stamp and length.
    Completed { block: Block },
    /// The last block of an open file has a new generation stamp or length.
    Updated { block: Block },
    /// The last block of an open file has a new pipeline.
    Pipeline { block: BlockId, pipeline: Pipeline },
    /// A closed file's last block is open again.
    Reopened { block: Block },
    /// A block was removed from its file. Its replicas can be deleted.
    Removed { block: BlockId },
    /// A block's file wants another number of replicas.
    Replication { block: BlockId, replication: u16 },
    /// Blocks now belong to another file.
    Moved {
        blocks: alloc::vec::Vec<BlockId>,
        inode: InodeId,
    },
}

/// Passes the effects of edit `txid` on to the block manager. The block manager sends nothing that follows from them to
/// a DataNode before that edit is committed: a replica deleted too early would be lost if a failover undid the delete.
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
