//! Applies the effects of edits on blocks and groups.

use super::BlockManager;
use crate::datanodes::Pipeline;
use crate::group_table::{ConversionPhase, Indices, Kind};
use crate::groups::{conversion_edit, delete_silent_replicas};
use crate::map::{MEMBER, PartitionCommand};
use alloc::sync::Arc;
use hadal_proto::edit::EditOp;
use hadal_proto::erasure::{BlockGroup, EcPolicy, Verification};
use hadal_proto::storage::StoragePolicy;
use hadal_types::{Block, BlockId, GenerationStamp, InodeId, TxId, mix, partition_of};

/// Handlers for applied edits. `txid` identifies the edit, and any resulting DataNode commands are
/// held until that edit is committed. Unknown blocks are ignored, because the namespace tree
/// decides which blocks exist. Once a striped group has been added, these accept its ID too.
impl BlockManager {
    /// Records that all edits up to `txid` have been applied. Those edits allocated block IDs below
    /// `next_block` and generation stamps up to `stamp`. A standby queues reports about newer
    /// blocks or generation stamps until the corresponding edits arrive. Call this after each edit
    /// or batch, before handling DataNode messages.
    pub fn applied(&mut self, txid: TxId, next_block: BlockId, stamp: GenerationStamp) {
        self.status.applied(txid, next_block, stamp);
    }

    /// Adds an UNDER_CONSTRUCTION block that was allocated to an open file (AddBlock).
    pub fn allocated(&mut self, txid: TxId, block: Block, inode: InodeId, replication: u16) {
        let command = PartitionCommand::Allocate(block, inode, replication);
        self.editor().apply(txid, command);
    }

    /// Like [`Self::allocated`], but for a block of a striped file.
    pub fn allocated_striped(
        &mut self,
        txid: TxId,
        block: Block,
        policy: EcPolicy,
        inode: InodeId,
    ) {
        let kind = Kind::Striped { is_complete: false };
        for member in self.groups.insert(BlockGroup::striped(block, policy), kind) {
            self.allocated(txid, member, inode, MEMBER);
        }
    }

    /// Records a block's final length and generation stamp (from AddBlock's `previous`, or from
    /// complete() before its Close edit). The block becomes COMMITTED, then COMPLETE once it
    /// reaches minimum replication. On a standby it becomes COMPLETE immediately, because only the
    /// active waits for replicas.
    pub fn committed(&mut self, txid: TxId, block: Block) {
        self.editor().apply(txid, PartitionCommand::Commit(block));
    }

    /// Forces a block to COMPLETE with the given generation stamp and length (Close, or replay).
    pub fn completed(&mut self, txid: TxId, block: Block) {
        self.editor().apply(txid, PartitionCommand::Complete(block));
    }

    /// Updates an open block's generation stamp or length (UpdatePipeline, UpdateLength).
    pub fn updated(&mut self, txid: TxId, block: Block) {
        self.editor().apply(txid, PartitionCommand::Update(block));
    }

    /// Reopens the last block of a closed file (Append, Truncate) with the given generation stamp
    /// and length. Pass the old generation stamp here, because replicas with a lower stamp than the
    /// block's are treated as stale. Call [`Self::updated`] with the new stamp once a pipeline or
    /// recovery is using it.
    pub fn reopened(&mut self, txid: TxId, block: Block) {
        self.editor().apply(txid, PartitionCommand::Reopen(block));
    }

    /// Removes blocks (Delete, overwrite, AbandonBlock, Truncate). An active NameNode also deletes
    /// all of their known replicas.
    pub fn removed(&mut self, txid: TxId, blocks: &[BlockId]) {
        for block in blocks {
            let command = PartitionCommand::Remove(*block);
            let editor = &mut editor!(self);
            self.backlog.run_or_defer(editor, txid, command);
        }
    }

    /// Changes the replication factor of the given blocks.
    pub fn replication_changed(&mut self, txid: TxId, blocks: &[BlockId], replication: u16) {
        for block in blocks {
            let command = PartitionCommand::SetReplication(*block, replication);
            let editor = &mut editor!(self);
            self.backlog.run_or_defer(editor, txid, command);
        }
    }

    /// Moves blocks to another file (Concat).
    pub fn moved(&mut self, txid: TxId, blocks: &[BlockId], inode: InodeId) {
        for block in blocks {
            let command = PartitionCommand::Move(*block, inode);
            self.editor().apply(txid, command);
        }
    }

    /// Sets the pipeline of an open block.
    pub fn set_pipeline(&mut self, block: BlockId, pipeline: Pipeline) {
        self.nodes
            .expect_nodes(pipeline.iter().map(|it| it.datanode));
        if !self.editor().set_group_pipeline(block, &pipeline) {
            self.editor().set_entry_pipeline(block, pipeline);
        }
    }

    /// Records the effective storage policy of a block's file. Blocks that are allocated or loaded
    /// start out with the default policy. With `None`, the replicas stay on their current types.
    pub fn set_storage_policy(&mut self, block: BlockId, policy: Option<StoragePolicy>) {
        let key = mix(block);
        self.editor()
            .with_partition(partition_of(block), |partition, cx| {
                partition.set_policy(key, policy, cx);
            });
    }

    /// Pauses or resumes the search for replicas to move or trim. Pause it until every block's
    /// policy has been set, or replicas would move to satisfy the default policy.
    pub fn pause_moves(&mut self, is_paused: bool) {
        if self.status.pause_moves(is_paused) {
            self.editor().populate();
        }
    }

    /// Returns whether any applied edits still have block changes queued. Large deletions should
    /// wait rather than add to the backlog.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }
}

/// Conversions and fingerprints.
impl BlockManager {
    /// Adds a converted group and the entries for its parity. The data blocks must be in the map,
    /// with their file's replication factor.
    pub fn converted(
        &mut self,
        txid: TxId,
        group: &BlockGroup,
        inode: InodeId,
        phase: ConversionPhase,
    ) {
        let factors = group
            .converted
            .iter()
            .filter_map(|it| Some(self.map.entry(it.id)?.replication));
        let kind = Kind::Converted {
            phase,
            replication: factors.fold(1, u16::max),
            orphans: Indices::default(),
        };
        for parity in self.groups.insert(group.clone(), kind) {
            self.allocated(txid, parity, inode, MEMBER);
            self.completed(txid, parity);
        }
        self.editor().update_data_blocks(group.block.id);
    }

    /// Moves a converted group to another phase.
    pub fn set_conversion_phase(&mut self, txid: TxId, id: BlockId, new: ConversionPhase) {
        self.status.note_edit(txid);
        self.groups.update(id, |group| {
            if let Kind::Converted { phase, .. } = &mut group.kind {
                *phase = new;
            }
        });
        self.editor().update_data_blocks(id);
    }

    /// Records that no file needs a converted data block anymore, although its group still does.
    pub fn orphaned(&mut self, block: BlockId) {
        let Some(id) = self.groups.of_converted(block) else {
            return;
        };
        self.groups.update(id, |group| {
            if let (Kind::Converted { orphans, .. }, Some(index)) =
                (&mut group.kind, group.layout.index_of(block))
            {
                orphans.set(index, true);
            }
        });
        self.editor().update_data_blocks(id);
    }

    /// Removes a converted group and deletes its parity. Call this before removing any of its data
    /// blocks.
    pub fn dissolved(&mut self, txid: TxId, id: BlockId) {
        self.status.note_edit(txid);
        delete_silent_replicas(&mut self.editor(), id);
        // This is the phase in which the partitions control the data blocks.
        self.set_conversion_phase(txid, id, ConversionPhase::Encoding);
        self.editor().remove_group(id);
    }

    /// Sets the journaled fingerprints of a group. They apply only while the group has the
    /// generation stamp and length of `group`.
    pub fn set_verification(&mut self, group: Block, verification: Arc<Verification>) {
        self.groups.update(group.id, |it| {
            it.recorded = Some((group, verification));
            // A new fingerprint may reveal which parity is right.
            it.contradicting = None;
        });
        self.editor().update_flag(group.id);
        if self.status.is_populated() {
            self.groups.request_review(group.id);
        }
    }

    /// Returns an edit that records fingerprints or advances a conversion. The caller must apply
    /// it before passing any other input.
    pub fn poll_group_edit(&mut self) -> Option<EditOp> {
        // The backlog may hold the removal of a group that the namespace no longer has.
        while self.status.is_populated() && !self.has_backlog() {
            let id = self.groups.next_to_journal()?;
            if let Some(op) = self
                .groups
                .fingerprints_edit(id)
                .or_else(|| conversion_edit(self.reader(), &self.placement, id))
            {
                return Some(op);
            }
        }
        None
    }
}
