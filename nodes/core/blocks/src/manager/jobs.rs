//! Splits work on many blocks into short steps. One DataNode can hold millions of blocks, and
//! clients must not have to wait until all of them are processed.

use crate::BlockManager;
use crate::entry::{Entry, INLINE};
use crate::partition::Partition;
use crate::registry::Registry;
use crate::table::BlockTable;
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_types::PARTITION_COUNT;

/// Maximum number of map entries that one step examines. This takes about a millisecond.
const ENTRIES_MAX: usize = 50_000;
/// Maximum number of blocks that one step updates or checks. This also takes about a millisecond.
const BLOCKS_MAX: usize = 1_000;

/// The work that a step is still allowed to do.
#[derive(Debug)]
pub(crate) struct Budget {
    visits: usize,
    blocks: usize,
}

impl Budget {
    pub(crate) fn new(visits: usize, blocks: usize) -> Self {
        Self { visits, blocks }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.visits == 0 || self.blocks == 0
    }

    /// Deducts the cost of updating `blocks` blocks from the budget.
    pub(crate) fn spend(&mut self, blocks: usize) {
        self.blocks = self.blocks.saturating_sub(blocks);
    }
}

/// Returns the partition that a key belongs to.
pub(crate) fn partition_at(key: u64) -> usize {
    (key >> 56) as usize
}

impl BlockTable {
    fn is_on(&self, entry: &Entry, storages: &[u32]) -> bool {
        let is_listed = |storage: &u32| storages.contains(storage);
        entry.inline().iter().any(is_listed)
            || (usize::from(entry.count) > INLINE
                && self
                    .spill
                    .get(&entry.key)
                    .is_some_and(|more| more.iter().any(is_listed)))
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
                budget.visits -= 1;
                if table.is_on(entry, storages) {
                    budget.blocks -= 1;
                    keys.push(entry.key);
                }
            }
        }
        budget.visits = budget.visits.saturating_sub(1);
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
}

impl BlockManager {
    /// Returns the number of jobs in progress that remove lost replicas or recount a DataNode's
    /// replicas.
    fn in_progress(&self) -> usize {
        self.departures.len() + self.recounts.len()
    }

    /// Returns whether [`Self::step`] has work to do.
    pub(crate) fn has_steps(&self) -> bool {
        self.in_progress() > 0
            || !self.checks.is_empty()
            || self.replication.round.is_some()
            || self.has_backlog()
            || self.has_reviews()
    }

    /// Runs `begin`, then runs the first step of any work that `begin` started. If there are few
    /// blocks, this single step finishes the work.
    pub(crate) fn with_first_step<R>(&mut self, begin: impl FnOnce(&mut Self) -> R) -> R {
        let before = self.in_progress();
        let result = begin(self);
        if self.in_progress() > before {
            self.step();
        }
        result
    }

    /// Runs one step of the work in progress.
    pub(crate) fn step(&mut self) {
        let mut budget = Budget::new(ENTRIES_MAX, BLOCKS_MAX);
        // Replication goes first because data may be at risk. The other work runs during the pause
        // between rounds.
        self.continue_replication(&mut budget);
        self.continue_backlog(&mut budget);
        self.continue_reviews(&mut budget);
        self.continue_departures(&mut budget);
        self.continue_recounts(&mut budget);
        self.continue_checks(&mut budget);
    }
}
