//! Handles stale metadata: the NameNode was restored from an old backup, and DataNodes have seen a
//! newer state. The namespace stays read-only and deletes no replicas until an operator intervenes.

use crate::namesystem::Namesystem;
use crate::output::Event;
use crate::state::Counters;
use alloc::collections::BTreeSet;
use hadal_blocks::{DiscardedMetadata, Lineage};
use hadal_proto::datanode::Newest;
use hadal_proto::edit::EditOp;
use hadal_types::{BlockId, Epoch, GenerationStamp, HaState, Tick, TxId};

/// The number of block IDs and generation stamps to skip beyond a replica that may be forged.
const FORGED_MARGIN: u64 = 1 << 20;
/// Maximum number of [`DiscardedMetadata`] records to keep. They are rare, because each one
/// requires an operator decision.
const DISCARDED_MAX: usize = 16;
/// Maximum number of written-off blocks to remember. They must fit in an image's header.
const WRITTEN_OFF_MAX: usize = 16_384;

/// The namespace's record of where it disagrees with the DataNodes: newer metadata that has been
/// detected or discarded, and blocks that none of them has. This state is journaled and stored in
/// images.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct History {
    /// The highest known epoch. This covers epochs in which this namespace was written, and
    /// discarded epochs. It also covers epochs that DataNodes have seen but in which no newer state
    /// was written.
    pub(crate) epoch: Epoch,
    /// The newest IDs that DataNodes had seen when the metadata was found to be stale. Remains set
    /// until an operator intervenes.
    pub(crate) stale_metadata: Option<Newest>,
    pub(crate) lineage: Lineage,
    /// See [`EditOp::WriteOff`]. The blocks may since have been deleted.
    pub(crate) written_off: BTreeSet<BlockId>,
}

impl History {
    pub(crate) fn write_off(&mut self, block: BlockId) {
        if self.written_off.len() >= WRITTEN_OFF_MAX {
            self.written_off.pop_first();
        }
        self.written_off.insert(block);
    }

    /// Records that DataNodes have seen a newer state than this namespace. If only the epoch is
    /// newer, nothing was lost: older metadata was in use for a while, and then the current
    /// metadata was restored. In that case, it is enough to claim the journal with a higher epoch.
    ///
    /// Comparing txids distinguishes that case from an actual loss of metadata. Metadata that
    /// really is newer has a higher txid, because it gained at least one edit per epoch after the
    /// backup was taken. A restored NameNode, in contrast, writes hardly any edits before DataNodes
    /// contact it.
    pub(crate) fn record_newer_state(&mut self, newest: Newest, counters: &Counters) {
        let is_nothing_lost = newest.txid <= counters.txid
            && newest.block <= counters.block
            && newest.generation_stamp <= counters.generation_stamp
            && !self.lineage.awaits_decision(newest.generation_stamp);
        if is_nothing_lost {
            self.epoch = self.epoch.max(newest.epoch);
        } else {
            self.stale_metadata = Some(newest);
        }
    }

    /// Discards the newer metadata and resumes allocating block IDs and generation stamps from the
    /// given values. `upgrade` identifies the upgrade being rolled back, if any.
    pub(crate) fn keep_older(
        &mut self,
        counters: &mut Counters,
        (epoch, block, generation_stamp): (Epoch, BlockId, GenerationStamp),
        time_ms: u64,
        upgrade: Option<TxId>,
    ) {
        assert!(
            block >= counters.block && generation_stamp >= counters.generation_stamp,
            "block IDs and generation stamps must not decrease"
        );
        if self.lineage.discarded.len() >= DISCARDED_MAX {
            self.lineage.discarded.remove(0);
        }
        self.lineage.discarded.push(DiscardedMetadata {
            epoch,
            after_block: counters.block,
            last_block: block,
            after_stamp: counters.generation_stamp,
            last_stamp: generation_stamp,
            since_ms: time_ms,
            upgrade,
        });
        self.epoch = self.epoch.max(epoch);
        self.stale_metadata = None;
        counters.block = block;
        counters.generation_stamp = generation_stamp;
    }

    /// Returns the most recently discarded epoch.
    fn discarded_epoch(&self) -> Epoch {
        self.lineage
            .discarded
            .last()
            .map(|last| last.epoch)
            .unwrap_or_default()
    }
}

impl Namesystem {
    /// Returns the highest epoch this namespace knows about. The next claim must use a higher
    /// epoch, even in a new journal.
    #[must_use]
    pub fn known_epoch(&self) -> Epoch {
        self.state.history.epoch
    }

    /// Returns whether the metadata is known to be older than what DataNodes have seen and no
    /// operator has intervened yet.
    #[must_use]
    pub fn has_stale_metadata(&self) -> bool {
        self.state.history.stale_metadata.is_some()
    }

    /// Returns whether discarded metadata used an epoch at least as high as this NameNode's. If so,
    /// DataNodes that saw the discarded epoch ignore this NameNode until it claims the journal with
    /// a higher epoch.
    #[must_use]
    pub fn needs_higher_epoch(&self) -> bool {
        let history = &self.state.history;
        self.ha == HaState::Active
            && (history.epoch > self.epoch || history.discarded_epoch() >= self.epoch)
    }

    pub(crate) fn update_block_history(&mut self) {
        let history = &self.state.history;
        self.blocks.set_history(
            history.epoch,
            history.stale_metadata.as_ref(),
            &history.lineage,
        );
    }

    /// On the active NameNode, journals the fact that DataNodes have seen a newer state than this
    /// namespace. A deposed NameNode can also reach this code, because DataNodes have seen its
    /// successor's state. That is harmless, because the deposed NameNode's edit never commits.
    pub(crate) fn journal_newer_history(&mut self, wall_ms: u64) {
        if self.ha != HaState::Active || !self.blocks.datanodes_report_newer_metadata() {
            return;
        }
        let newest = self.blocks.newest();
        // Without block tokens, any client can create a replica with a made-up ID, so a high block
        // ID does not prove that newer metadata exists. Txids are better evidence, because
        // DataNodes learn them only from NameNodes, on every heartbeat. However, a DataNode forgets
        // the txids when it restarts. A replica is therefore treated as forged only if it appeared
        // after its storage registered with this NameNode.
        let may_be_forged = !self.config.block_tokens
            && !self.blocks.registered_with_newer_replicas()
            && newest.txid <= self.applied()
            && newest.epoch <= self.epoch;
        if may_be_forged {
            self.event(Event::UnallocatedReplicas {
                block: newest.block,
                generation_stamp: newest.generation_stamp,
            });
            let (block, stamp) = self.highest_ids();
            let op = EditOp::KeepOlder {
                epoch: Epoch(self.epoch.0.saturating_sub(1)),
                block: BlockId(block.0 + FORGED_MARGIN),
                generation_stamp: GenerationStamp(stamp.0 + FORGED_MARGIN),
            };
            self.internal_edit(wall_ms, op);
            self.start_id_ranges();
            return;
        }
        let op = EditOp::StaleMetadata {
            epoch: newest.epoch,
            txid: newest.txid,
            txid_epoch: newest.txid_epoch,
            block: newest.block,
            generation_stamp: newest.generation_stamp,
        };
        self.internal_edit(wall_ms, op);
    }

    /// Implements `dfsadmin -safemode forceExit`, which leaves safe mode regardless of what is
    /// missing. If this NameNode is active and its metadata is stale, it keeps the stale metadata
    /// and discards the newer state that DataNodes have seen.
    pub(crate) fn force_exit(&mut self, now: Tick, wall_ms: u64) {
        if self.ha == HaState::Active && self.has_stale_metadata() {
            let newest = self.blocks.newest();
            let epoch = newest.epoch.max(newest.txid_epoch).max(self.epoch);
            self.discard_newer_history(wall_ms, epoch.max(self.state.history.epoch));
        }
        self.blocks.leave_safe_mode(now);
    }

    /// Returns the highest block ID and generation stamp that were allocated here or reported.
    fn highest_ids(&self) -> (BlockId, GenerationStamp) {
        let (newest, counters) = (self.blocks.newest(), self.state.counters);
        (
            newest.block.max(counters.block),
            newest.generation_stamp.max(counters.generation_stamp),
        )
    }

    /// Discards all newer state, up to `epoch`.
    fn discard_newer_history(&mut self, wall_ms: u64, epoch: Epoch) -> TxId {
        let (block, stamp) = self.highest_ids();
        let (block, generation_stamp) = self.allocator.beyond(block, stamp);
        self.internal_edit(
            wall_ms,
            EditOp::KeepOlder {
                epoch,
                block,
                generation_stamp,
            },
        )
    }

    /// Writes the first edit of a new journal that an operator starts from an image
    /// (`namenode -initializeSharedEdits` or `-recover`). Any edits in the old journal after that
    /// image are discarded.
    pub fn begin_new_journal(&mut self, wall_ms: u64) -> TxId {
        self.discard_newer_history(wall_ms, Epoch(self.epoch.0.saturating_sub(1)))
    }

    /// Writes the first edit of the new journal when an operator rolls back the open upgrade
    /// (`namenode -rollingUpgrade rollback`).
    pub fn roll_back(&mut self, wall_ms: u64) -> TxId {
        let (block, stamp) = self.highest_ids();
        let (block, generation_stamp) = self.allocator.beyond(block, stamp);
        let epoch = Epoch(self.epoch.0.saturating_sub(1));
        self.internal_edit(
            wall_ms,
            EditOp::RollBack {
                epoch,
                block,
                generation_stamp,
            },
        )
    }
}
