//! Tracks damaged replicas, which match their block but have chunks that fail their checksums.
//!
//! DataNodes keep the durable record. They flag a damaged replica in every incremental report of
//! it, and repeat that report before each block report, so it never counts as good in between.

use super::entry::Entry;
use super::partition::{CorruptReason, CorruptReplica, Partition};
use super::view::{Context, Effect, View};
use alloc::vec::Vec;
use hadal_types::{Block, Planted, Tick, mix};

impl Partition {
    /// Returns the storages of a replicated block's damaged replicas. A member of a group is
    /// decoded rather than repaired, so this returns none for it.
    fn damaged(&self, entry: &Entry) -> impl Iterator<Item = u32> {
        let corrupt = self.corrupt.get(&entry.key).filter(|_| !entry.is_member());
        corrupt
            .into_iter()
            .flatten()
            .filter(|it| {
                it.reason == CorruptReason::Damaged && it.finalized && entry.matches(&it.block)
            })
            .map(|it| it.storage)
    }

    /// Returns the number of live or damaged replicas.
    pub(super) fn finalized(&self, entry: &Entry) -> usize {
        self.live(entry) + self.damaged(entry).count()
    }

    /// Returns the keys of the COMPLETE blocks that have only damaged replicas.
    pub(crate) fn wholly_damaged(&self, (first, last): (u64, u64)) -> impl Iterator<Item = &u64> {
        let keys = self.corrupt.range(first..=last).map(|it| it.0);
        keys.filter(|key| {
            self.table
                .get(**key)
                .is_some_and(|it| it.is_complete() && self.live(it) == 0 && self.finalized(it) > 0)
        })
    }

    /// Returns the storages of a replicated block's stale replicas that can catch up with it.
    fn outdated(&self, entry: &Entry, view: &View<'_>) -> impl Iterator<Item = u32> {
        let can_catch_up =
            !entry.is_member() && self.live(entry) > 0 && !Planted::DeleteBeforeReplacement.is_on();
        let corrupt = self.corrupt.get(&entry.key).filter(|_| can_catch_up);
        let (stamp, upgrade) = (entry.stamp(), view.status.upgrades().open);
        let is_behind = move |it: &CorruptReplica| {
            let own = it.block.generation_stamp.0;
            // A rollback may need the closed replica as it is. Its deletion only sets it aside.
            let is_kept = upgrade.is_some_and(|upgrade| it.block.id.serial() <= upgrade.last_block);
            match it.finalized {
                true => own < stamp && !is_kept,
                false => own <= stamp,
            }
        };
        corrupt
            .into_iter()
            .flatten()
            .filter(move |it| is_behind(it) && !view.status.is_foreign(&it.block))
            .filter(|it| !view.status.newer().is_kept(&it.block))
            .map(|it| it.storage)
            .filter(|it| !view.nodes.owner(*it).is_leaving())
    }

    /// Returns the storages whose damaged or stale replicas of a block may be repaired in place.
    pub(crate) fn repairable(&self, key: u64, view: &View<'_>) -> Vec<u32> {
        let Some(entry) = self.table.get(key) else {
            return Vec::new();
        };
        let unwritable = self
            .failed
            .get(&key)
            .map_or(&[][..], |it| it.unrepairable());
        // Without a live replica, there is no alternative to trying again.
        let has_given_up =
            |storage| self.live(entry) > 0 && unwritable.contains(&view.nodes.node_of(storage));
        self.damaged(entry)
            .chain(self.outdated(entry, view))
            .filter(|it| !view.is_deleting(key, *it) && !has_given_up(*it))
            .collect()
    }

    /// Returns whether this version of a replica is known to have wrong data.
    pub(super) fn has_bad_data(&self, storage: u32, block: Block) -> bool {
        let mut corrupt = self.corrupt.get(&mix(block.id)).into_iter().flatten();
        corrupt.any(|it| {
            it.storage == storage
                && it.block.generation_stamp == block.generation_stamp
                && it.reason != CorruptReason::Stale
        })
    }

    pub(super) fn mark_damaged(&mut self, storage: u32, block: Block, cx: &mut Context<'_>) {
        let (key, reason) = (mix(block.id), CorruptReason::Damaged);
        let mut known = self.corrupt.get(&key).into_iter().flatten();
        if known
            .any(|it| it.finalized && (it.storage, it.block, it.reason) == (storage, block, reason))
        {
            return;
        }
        // The block may be waiting for this DataNode to report the replica that it was writing.
        self.copy_arrived(key, cx.view.nodes.node_of(storage), cx.effects);
        cx.effects.push(Effect::Damaged { storage, block });
        let new = CorruptReplica {
            storage,
            block,
            reason,
            finalized: true,
            deleting: false,
        };
        self.mark_corrupt(key, new, cx);
    }

    /// Asks for the rest of the short replicas of a COMPLETE block that has no good one. A restarting
    /// DataNode cannot always tell damage from a torn write, and then offers only the bytes before it.
    pub(super) fn verify_shortened(&self, key: u64, cx: &mut Context<'_>) {
        let is_missing = |it: &&Entry| it.is_complete() && self.live(it) == 0;
        let Some(entry) = self
            .table
            .get(key)
            .filter(|_| cx.view.active)
            .filter(is_missing)
        else {
            return;
        };
        let block = entry.block();
        for replica in self.corrupt.get(&key).into_iter().flatten() {
            if !replica.finalized && replica.block.generation_stamp == block.generation_stamp {
                let storage = replica.storage;
                cx.effects.push(Effect::Verify { storage, block });
            }
        }
    }

    /// Handles a replica that was reported without damage, so it has been repaired or replaced.
    pub(super) fn clear_damage(&mut self, key: u64, storage: u32, view: &View<'_>) {
        // A replica that is about to be deleted must not justify the deletion of another.
        self.forget_corrupt(key, view, |it| {
            it.storage != storage
                || it.reason != CorruptReason::Damaged
                || view.is_deleting(key, storage)
        });
        for report in self.queued.get_mut(&key).into_iter().flatten() {
            report.is_damaged &= report.storage != storage;
        }
        if let Some(open) = self.open.get_mut(&key) {
            open.damaged.retain(|it| *it != storage);
        }
    }

    /// See [`super::FailedCopies::note_repair`].
    pub(crate) fn note_repair(&mut self, key: u64, storages: Vec<u32>, retry_at: Tick) {
        self.failed
            .entry(key)
            .or_default()
            .note_repair(storages, retry_at);
    }
}
