//! Tells this namespace's replicas from those of an abandoned history.
//!
//! A restored backup, a rollback, `namenode -recover` and a repeated import all return to an earlier
//! state, while DataNodes keep what was written after it. Each history allocates generation stamps
//! from ranges of its own. A stamp that this namespace never issued is *foreign*. It says nothing
//! about a replica's contents, however it compares with the block's stamp.

use super::stale_metadata::DiscardedMetadata;
use alloc::vec::Vec;
use hadal_proto::datanode::StampRange;
use hadal_types::{Block, GenerationStamp, Planted, TxId};

/// Maximum number of skipped ranges to remember. Each term that writes a block adds one.
const SKIPPED_MAX: usize = 4_096;
/// Maximum number of skipped ranges in a recovery command. They matter only for replicas that have
/// not been reported yet.
const RECOVERY_RANGES_MAX: usize = 64;

/// What distinguishes a namespace from other histories that continued from one of its past states.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lineage {
    /// The stamps that were skipped at the start of each term, in ascending order.
    pub skipped: Vec<StampRange>,
    /// A record of each time newer metadata was discarded, oldest first.
    pub discarded: Vec<DiscardedMetadata>,
    /// The last rolling upgrade that was finalized, or zero. Not recorded in format version 6.
    pub finalized: TxId,
}

impl Lineage {
    /// Records stamps that the namespace will never issue.
    pub fn skip(&mut self, range: StampRange) {
        if self.skipped.len() >= SKIPPED_MAX {
            self.skipped.remove(0);
        }
        self.skipped.push(range);
    }

    pub(crate) fn is_skipped(&self, stamp: GenerationStamp) -> bool {
        let at = self.skipped.partition_point(|range| range.last < stamp);
        self.skipped.get(at).is_some_and(|it| it.contains(stamp))
            && !Planted::TrustForeignStamps.is_on()
    }

    /// Returns whether the namespace has passed `stamp` without issuing it.
    #[must_use]
    pub fn is_foreign(&self, stamp: GenerationStamp) -> bool {
        let mut discarded = self.discarded.iter();
        self.is_skipped(stamp)
            || discarded.any(|it| it.stamps().contains(stamp))
                && !Planted::TrustForeignStamps.is_on()
    }

    /// Returns whether `stamp` proves that there is another history, which no operator has
    /// discarded yet.
    #[must_use]
    pub fn awaits_decision(&self, stamp: GenerationStamp) -> bool {
        self.is_skipped(stamp) && !self.discarded.iter().any(|it| it.covers_skipped(stamp))
    }

    pub(crate) fn foreign_ranges(&self) -> Vec<StampRange> {
        let discarded = self.discarded.iter().map(DiscardedMetadata::stamps);
        self.skipped.iter().copied().chain(discarded).collect()
    }

    /// Returns the discarded stamps that an open block's replicas must not have, although they are
    /// higher than the block's `stamp`.
    pub(crate) fn discarded_since(
        &self,
        stamp: GenerationStamp,
    ) -> impl Iterator<Item = StampRange> {
        let discarded = self.discarded.iter().filter(|it| it.upgrade.is_none());
        discarded
            .map(DiscardedMetadata::stamps)
            .filter(move |it| it.last > stamp)
    }

    /// Returns the stamps to exclude from the recovery of a block that has `stamp`.
    pub(crate) fn excluded_from_recovery(&self, stamp: GenerationStamp) -> Vec<StampRange> {
        let newest = self.skipped.iter().rev().take(RECOVERY_RANGES_MAX).copied();
        let skipped = newest.filter(|it| it.last > stamp);
        let foreign = skipped.chain(self.discarded_since(stamp));
        // `stamp` itself is foreign if an operator is salvaging the block.
        let above = |range: StampRange| StampRange {
            after: range.after.max(stamp),
            ..range
        };
        foreign.map(above).collect()
    }

    /// Returns whether `replica` continues the `open` block in an upgrade that was rolled back.
    ///
    /// Restarting the DataNodes gives every open block a new stamp, so such replicas are often the
    /// only ones with the data that was synced before the upgrade. They can be trusted because an
    /// upgrade never reopens older blocks: all of their bytes come from the original writer.
    pub(crate) fn continues(&self, open: &Block, replica: &Block) -> bool {
        let mut rollbacks = self.discarded.iter().filter(|it| it.upgrade.is_some());
        replica.length >= open.length
            && rollbacks.any(|it| {
                open.generation_stamp <= it.after_stamp
                    && it.stamps().contains(replica.generation_stamp)
            })
    }
}
