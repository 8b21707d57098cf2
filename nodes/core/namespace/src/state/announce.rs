//! Tells the block manager what it needs to know about the namespace, apart from the
//! [effects](crate::tree::effect) of edits on individual blocks.

use super::State;
use crate::tree::effect::GroupEffect;
use alloc::sync::Arc;
use hadal_blocks::BlockManager;
use hadal_proto::edit::EditOp;
use hadal_types::{BlockId, InodeId};

impl State {
    /// Passes on the format and the state of an import. A new block manager needs these first.
    pub fn announce_format(&self, blocks: &mut BlockManager) {
        blocks.set_format(self.format.version, self.format.upgrade);
        self.announce_import(blocks);
    }

    /// Passes on the counters, history and node records of a namespace that has just been loaded.
    pub fn announce_loaded(&self, blocks: &mut BlockManager) {
        self.announce_counters(blocks);
        self.announce_history(blocks);
        blocks.set_node_records(self.tree.node_records.iter());
    }

    /// Passes on what an edit has just changed.
    pub fn announce_edit(&self, op: &EditOp, blocks: &mut BlockManager) {
        self.announce_counters(blocks);
        match op {
            EditOp::EndImport { .. } => self.announce_import(blocks),
            EditOp::SetNodeState { names, record } => {
                blocks.set_node_records(names.iter().map(|name| (name, *record)));
            }
            EditOp::StartUpgrade | EditOp::ConvertFormat { .. } => {
                blocks.set_format(self.format.version, self.format.upgrade)
            }
            EditOp::RollBack { .. } | EditOp::FinishUpgrade { .. } => {
                self.announce_history(blocks);
                blocks.set_format(self.format.version, self.format.upgrade);
            }
            EditOp::StartSegment { .. }
            | EditOp::StaleMetadata { .. }
            | EditOp::KeepOlder { .. } => self.announce_history(blocks),
            _ => {}
        }
        if blocks.lineage().skipped.last() != self.history.lineage.skipped.last() {
            self.announce_history(blocks);
        }
    }

    /// Passes on an image's groups. The block map must have been sorted.
    pub fn announce_groups(&self, blocks: &mut BlockManager) {
        for converted in self.tree.groups.all() {
            GroupEffect::Added(Arc::clone(converted)).forward(self.counters.txid, blocks);
        }
        for (_, record) in self.tree.groups.verifications.range(0) {
            blocks.set_verification(record.group, Arc::clone(&record.verification));
        }
    }

    /// Passes the pipelines of the image's open files to the block manager.
    pub fn announce_pipelines(&self, blocks: &mut BlockManager) {
        for (inode, lease) in self.leases.view().range(0) {
            let file = self.tree.inode(inode).and_then(|inode| inode.file());
            if let Some(last) = file.and_then(|file| file.blocks.last())
                && !lease.pipeline.is_empty()
            {
                blocks.set_pipeline(last.id, lease.pipeline.clone());
            }
        }
    }

    /// Returns the last two blocks of a file if it is open. They must not prolong startup safe
    /// mode: a writer commits them before any DataNode has confirmed them, and the journal does not
    /// record whether one did.
    pub fn unconfirmed_tail(&self, inode: InodeId) -> impl Iterator<Item = BlockId> {
        let tail = self.leases.holder(inode).map(|_| {
            let blocks = self.tree.expect_file(inode).blocks;
            [blocks.penultimate(), blocks.last()]
        });
        let ids = tail.into_iter().flatten().flatten().map(|it| it.id);
        ids.filter(|it| !self.history.written_off.contains(it) && self.may_be_unwritten(*it))
    }

    /// Like [`Self::unconfirmed_tail`], for the limited number of blocks that were written off when
    /// lease recovery closed their files.
    pub fn written_off_blocks(&self) -> impl Iterator<Item = BlockId> {
        let ids = self.history.written_off.iter().copied();
        ids.filter(|it| self.may_be_unwritten(*it))
    }

    /// Returns an upper bound on the blocks in all unconfirmed tails, plus those written off.
    #[must_use]
    pub fn unconfirmed_blocks_max(&self) -> u64 {
        2 * self.leases.count() + self.history.written_off.len() as u64
    }

    /// A block that has been converted was certainly written.
    fn may_be_unwritten(&self, block: BlockId) -> bool {
        self.tree.groups.containing(block).is_none()
    }

    fn announce_counters(&self, blocks: &mut BlockManager) {
        let last = self.counters;
        blocks.applied(last.txid, BlockId(last.block.0 + 1), last.generation_stamp);
    }

    fn announce_history(&self, blocks: &mut BlockManager) {
        let stale = self.history.stale_metadata.as_ref();
        blocks.set_history(self.history.epoch, stale, &self.history.lineage);
    }

    fn announce_import(&self, blocks: &mut BlockManager) {
        if let Some(info) = self.tree.import {
            blocks.set_import(self.counters.txid, info);
        }
    }
}
