//! The effects of applied edits on the block manager.

use super::groups::{ConvertedGroup, Groups};
use super::snapshot::SnapshotId;
use crate::inode::page::InodeRef;
use crate::lease::{Leases, NAMENODE_HOLDER, is_namenode};
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_blocks::{BlockManager, ConversionPhase, Pipeline};
use hadal_proto::erasure::{EcPolicy, Verification};
use hadal_types::{Block, BlockId, InodeId, TxId};

/// A side effect of an applied edit on state outside the tree.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Effect {
    /// A new block was appended to an open file.
    Allocated {
        inode: InodeId,
        block: Block,
        replication: u16,
    },
    /// A new group was appended to an open striped file.
    AllocatedStriped {
        inode: InodeId,
        block: Block,
        policy: EcPolicy,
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
    /// An appender is about to set up its pipeline. Standbys pass this on to the DataNodes too,
    /// because the active may stop before their next heartbeat.
    Awaited { block: Block, pipeline: Pipeline },
    /// A block was removed from its file. Its replicas can be deleted.
    Removed { block: BlockId },
    /// The replication factor of a block's file changed.
    Replication { block: BlockId, replication: u16 },
    /// An open file was deleted, but a snapshot retains it, so lease recovery must close it.
    LeaseRevoked { inode: InodeId },
    /// An inode now inherits from a directory: it was published, or a snapshot retains it there.
    Reparented { inode: InodeId },
    /// A former entry may be charged for more than its holder shows.
    Recount { holder: SnapshotId, inode: InodeId },
    /// A converted group or a verification record changed.
    Group(GroupEffect),
    /// Blocks were moved to another file.
    Moved {
        blocks: Vec<BlockId>,
        inode: InodeId,
    },
}

/// The state outside the tree that deleting an inode affects.
pub(crate) struct Cleanup<'a> {
    pub(crate) leases: &'a mut Leases,
    pub(crate) effects: &'a mut Vec<Effect>,
    /// Whether deleting a moved inode leaves its old parent's charge unchanged. In format version 6,
    /// the inode's actual usage replaces the charge.
    pub(crate) keeps_charges: bool,
}

impl Cleanup<'_> {
    /// Releases a removed file's blocks, and drops its lease, if any.
    pub(crate) fn removed(&mut self, id: InodeId, inode: InodeRef<'_>, groups: &mut Groups) {
        let Some(file) = inode.file() else {
            return;
        };
        for block in file.blocks.iter() {
            groups.release(block.id, self.effects);
        }
        if file.is_open {
            self.leases.remove(id).expect("an open file has a lease");
        }
    }

    /// Takes an open file away from its writer.
    pub(crate) fn revoke_lease(&mut self, inode: InodeId) {
        if self
            .leases
            .holder(inode)
            .is_some_and(|holder| !is_namenode(holder))
        {
            self.leases.reassign(inode, NAMENODE_HOLDER);
            self.effects.push(Effect::LeaseRevoked { inode });
        }
    }
}

/// Forwards the effects of edit `txid` to the block manager. The block manager holds back any
/// resulting DataNode commands until the edit is committed. If replicas were deleted sooner and a
/// failover then undid the edit, the data would be lost.
pub fn forward(effects: &mut Vec<Effect>, txid: TxId, blocks: &mut BlockManager) {
    let mut removed = Vec::new();
    for effect in effects.drain(..) {
        match effect {
            Effect::Allocated {
                inode,
                block,
                replication,
            } => blocks.allocated(txid, block, inode, replication),
            Effect::AllocatedStriped {
                inode,
                block,
                policy,
            } => blocks.allocated_striped(txid, block, policy, inode),
            Effect::Committed { block } => blocks.committed(txid, block),
            Effect::Completed { block } => blocks.completed(txid, block),
            Effect::Updated { block } => blocks.updated(txid, block),
            Effect::Pipeline { block, pipeline } => blocks.set_pipeline(block, pipeline),
            Effect::Awaited { block, pipeline } => blocks.note_appender(block, &pipeline),
            Effect::Reopened { block } => blocks.reopened(txid, block),
            // These only queue background work in the namespace.
            Effect::LeaseRevoked { .. } | Effect::Reparented { .. } | Effect::Recount { .. } => {}
            Effect::Removed { block } => removed.push(block),
            Effect::Group(effect) => effect.forward(txid, blocks),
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

/// A change to a group that the block manager needs to know about.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum GroupEffect {
    Added(Arc<ConvertedGroup>),
    Phase {
        group: BlockId,
        phase: ConversionPhase,
    },
    Orphaned {
        group: BlockId,
        block: BlockId,
    },
    Dissolved {
        group: BlockId,
    },
    Verified {
        group: Block,
        verification: Arc<Verification>,
    },
}

impl GroupEffect {
    pub(crate) fn forward(self, txid: TxId, blocks: &mut BlockManager) {
        match self {
            Self::Added(converted) => {
                blocks.converted(txid, &converted.group, converted.inode, converted.phase);
                for orphan in converted.orphans() {
                    blocks.orphaned(orphan.id);
                }
            }
            Self::Phase { group, phase } => blocks.set_conversion_phase(txid, group, phase),
            Self::Orphaned { block, .. } => blocks.orphaned(block),
            Self::Dissolved { group } => blocks.dissolved(txid, group),
            Self::Verified {
                group,
                verification,
            } => blocks.set_verification(group, verification),
        }
    }
}
