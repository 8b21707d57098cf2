//! Checks the full report of a storage that has only a few replicas in each partition.
//!
//! Merging such a report mostly sets up partitions and waits for memory. Nearly all of it is usually
//! unchanged, which a read-only pass can establish across partitions, many lookups at a time.
//!
//! Comparing digests would be cheaper still. But a full report is an operator's way to bypass the
//! digests, so it must check every replica against the map itself.

use super::entry::Entry;
use super::merge::Reported;
use super::prefixes::prefix_of;
use super::table::Search;
use super::{BlockMap, partition_at};
use alloc::vec::Vec;
use core::hint::black_box;
use hadal_types::{PARTITION_COUNT, mix};

/// The approximate number of replicas that are looked up together.
const BATCH: usize = 128;

impl BlockMap {
    /// Splits a report by partition, and may omit the parts that would change nothing.
    pub(super) fn parts_to_merge<'a>(
        &self,
        report: Reported<'a>,
    ) -> impl Iterator<Item = Reported<'a>> {
        let batches = (self.replica_count(report.storage) / BATCH).next_power_of_two();
        let is_sparse = batches < PARTITION_COUNT;
        report
            .split(batches.min(PARTITION_COUNT))
            .filter(move |it| !(is_sparse && self.is_unchanged(*it)))
            .flat_map(|it| it.split(PARTITION_COUNT))
    }

    /// Returns whether a report lists exactly the replicas that the map has in its range.
    fn is_unchanged(&self, report: Reported<'_>) -> bool {
        let holdings = self.holdings(report.storage);
        let partition = |key: u64| &self.partitions[partition_at(key)];
        let keys = || report.blocks().map(|it| mix(it.id));
        let mut others = holdings.others.range(report.keys.0..=report.keys.1);
        if !holdings.good.between(report.keys).eq(keys().map(prefix_of))
            || others.any(|key| partition(*key).corrupt.contains_key(key))
        {
            return false;
        }
        // In a large map, the buckets' lengths miss the cache as often as their entries do.
        let buckets: Vec<_> = keys().map(|key| partition(key).table.bucket(key)).collect();
        black_box(buckets.iter().fold(0, |sum, it| sum ^ it.len()));
        let mut searches: Vec<Search<'_>> =
            keys().map(|key| partition(key).table.search(key)).collect();
        load(&searches, |entry| entry.key);
        searches.iter_mut().for_each(Search::interpolate);
        load(&searches, |entry| entry.key);
        searches.iter_mut().for_each(Search::step);
        // An entry can span two cache lines.
        load(&searches, |entry| entry.key ^ u64::from(entry.is_plain()));
        searches.iter().zip(report.blocks()).all(|(search, block)| {
            let table = &partition(search.key).table;
            table.finish(search).is_some_and(|entry| {
                entry.is_complete()
                    && entry.matches(&block)
                    && table.contains(entry, report.storage)
            })
        })
    }
}

/// Reads each search's current entry, in a loop so short that the cache misses overlap.
fn load(searches: &[Search<'_>], read: impl Fn(&Entry) -> u64) {
    let entries = searches.iter().filter_map(Search::entry);
    black_box(entries.fold(0, |sum, entry| sum ^ read(entry)));
}
