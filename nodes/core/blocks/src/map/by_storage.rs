//! Finds the blocks that have replicas on given storages.
//!
//! The map has no index by storage, so this scans each partition in which a storage has any
//! replica. Departures, recounts, decommissioning, the balancer and reports that lack a replica all
//! search through this module, so an index would replace only these scans. It would be updated
//! wherever [`BlockTable::counts`] is.

use super::entry::{Entry, INLINE};
use super::merge::partition_keys;
use super::partition::Partition;
use super::table::BlockTable;
use super::view::{Context, Effect};
use crate::datanodes::Registry;
use crate::schedule::Budget;
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_types::PARTITION_COUNT;

impl BlockTable {
    pub(crate) fn is_on(&self, entry: &Entry, storages: &[u32]) -> bool {
        let is_listed = |storage: &u32| storages.contains(storage);
        entry.inline().iter().any(is_listed)
            || (usize::from(entry.count) > INLINE
                && self
                    .spill
                    .get(&entry.key)
                    .is_some_and(|more| more.iter().any(is_listed)))
    }

    /// Returns the sorted keys, from `first` through `last`, of blocks that have a replica on
    /// `storage`. Both bounds must be keys in this partition, except that 0 and `u64::MAX` select
    /// the whole partition.
    pub(super) fn keys_between(&self, storage: u32, first: u64, last: u64) -> Vec<u64> {
        if self.count(storage) == 0 {
            return Vec::new();
        }
        self.buckets[self.bucket_of(first)..=self.bucket_of(last)]
            .iter()
            .flatten()
            .filter(|entry| (first..=last).contains(&entry.key) && self.contains(entry, storage))
            .map(|entry| entry.key)
            .collect()
    }
}

impl Partition {
    /// Scans from key `from` and returns the keys of blocks that have a good replica on any of
    /// `storages`. Also returns the key at which to resume, or `None` if the scan is finished. The
    /// resume key may be in the next partition.
    pub(crate) fn scan_storages(
        &self,
        storages: &[u32],
        from: u64,
        budget: &mut Budget,
    ) -> (Vec<u64>, Option<u64>) {
        let (table, mut keys) = (&self.table, Vec::new());
        if storages.iter().any(|storage| table.count(*storage) > 0) {
            let entries = table.buckets[table.bucket_of(from)..].iter().flatten();
            for entry in entries.filter(|entry| entry.key >= from) {
                if budget.is_spent() {
                    return (keys, Some(entry.key));
                }
                budget.visit();
                if table.is_on(entry, storages) {
                    budget.spend(1);
                    keys.push(entry.key);
                }
            }
        }
        budget.visit();
        let next_partition = self.index + 1;
        let next = (next_partition < PARTITION_COUNT).then_some((next_partition as u64) << 56);
        (keys, next)
    }

    /// Like [`Self::scan_storages`], but also includes open blocks that these storages have or are
    /// expected to have.
    pub(crate) fn scan_storages_with_open(
        &self,
        nodes: &Registry,
        storages: &[u32],
        from: u64,
        budget: &mut Budget,
    ) -> (Vec<u64>, Option<u64>) {
        let (mut keys, next) = self.scan_storages(storages, from, budget);
        let to = next.map_or(Bound::Unbounded, Bound::Excluded);
        let open = self.open.range((Bound::Included(from), to));
        keys.extend(open.filter_map(|(key, open)| {
            let reported = open.reported.iter().map(|replica| replica.storage);
            let mut holders = open.expected(nodes).chain(reported);
            holders
                .any(|storage| storages.contains(&storage))
                .then_some(*key)
        }));
        keys.sort_unstable();
        keys.dedup();
        (keys, next)
    }

    /// Removes a block's good replicas from the given storages.
    pub(crate) fn remove_replicas_on(&mut self, key: u64, storages: &[u32], cx: &mut Context<'_>) {
        for storage in self.table.replicas(key) {
            if storages.contains(&storage) {
                self.remove_replica(key, storage, cx);
            }
        }
    }

    /// Drops a lost storage's corrupt replicas, open replicas, queued reports and digests. Its good
    /// replicas are removed separately.
    pub(crate) fn forget_storage(&mut self, storage: u32, cx: &mut Context<'_>) {
        let corrupt: Vec<u64> = self
            .corrupt
            .iter()
            .filter(|(_, replicas)| replicas.iter().any(|replica| replica.storage == storage))
            .map(|(key, _)| *key)
            .collect();
        for key in corrupt {
            self.drop_corrupt(key, |replica| replica.storage != storage);
        }
        for open in self.open.values_mut() {
            open.lose(storage);
        }
        self.queued.retain(|_, reports| {
            let before = reports.len();
            reports.retain(|report| report.storage != storage);
            if before > reports.len() {
                cx.effects.push(Effect::Dequeued {
                    count: before - reports.len(),
                });
            }
            !reports.is_empty()
        });
        self.digests.forget(storage);
        self.forget_remembered(storage, partition_keys(self.index), cx.view);
    }
}
