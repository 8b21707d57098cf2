//! Handles stale metadata: the NameNode was restored from an old backup, and DataNodes have seen a
//! newer state. The namespace stays read-only and deletes no replicas until an operator intervenes.

use super::Counters;
use alloc::collections::BTreeSet;
use hadal_blocks::{DiscardedMetadata, Lineage};
use hadal_proto::datanode::Newest;
use hadal_types::{BlockId, Epoch, GenerationStamp, TxId};

/// Maximum number of [`DiscardedMetadata`] records to keep. They are rare, because each one
/// requires an operator decision.
const DISCARDED_MAX: usize = 16;
/// Maximum number of written-off blocks to remember. They must fit in an image's header.
const WRITTEN_OFF_MAX: usize = 16_384;

/// The namespace's record of where it disagrees with the DataNodes: newer metadata that has been
/// detected or discarded, and blocks that none of them has. This state is journaled and stored in
/// images.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct History {
    /// The highest known epoch. This covers epochs in which this namespace was written, and
    /// discarded epochs. It also covers epochs that DataNodes have seen but in which no newer state
    /// was written.
    pub epoch: Epoch,
    /// The newest IDs that DataNodes had seen when the metadata was found to be stale. Remains set
    /// until an operator intervenes.
    pub stale_metadata: Option<Newest>,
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
    pub fn discarded_epoch(&self) -> Epoch {
        self.lineage
            .discarded
            .last()
            .map(|last| last.epoch)
            .unwrap_or_default()
    }
}
