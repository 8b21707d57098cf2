//! The index by storage, which lets an event on one storage cost only what that storage holds.
//!
//! The index spans all partitions, because anything that is stored per storage *and* partition
//! would outweigh the blocks of a large cluster. Partitions log [`Change`]s, and the map applies
//! them to the index at the end of each update.

use super::digests::{Change, Sums};
use super::merge::partition_keys;
use super::partition::Partition;
use super::prefixes::{Prefixes, first_key, prefix_of};
use super::view::Context;
use super::{BlockMap, partition_at};
use crate::datanodes::Registry;
use crate::schedule::Budget;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;
use hadal_types::{Digest, digest_leaf};

/// The approximate number of blocks that [`BlockMap::scan_storages`] returns at most.
const BATCH: usize = 128;

/// What the map records for one storage.
#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// The blocks with a good replica here.
    pub(super) good: Prefixes,
    /// The blocks with a corrupt replica, an open replica or a queued report here.
    pub(super) others: BTreeSet<u64>,
    /// The postponed blocks that wait for this storage. Some may no longer be postponed.
    waiting: BTreeSet<u64>,
    pub(super) sums: Sums,
}

impl Holdings {
    pub(super) fn len(&self) -> usize {
        self.good.len() + self.others.len()
    }

    fn apply(&mut self, change: &Change) {
        let key = change.key;
        self.sums.add(key, change.digest);
        match change.is_good {
            Some(true) => self.good.extend(&[prefix_of(key)]),
            Some(false) => self.good.remove(prefix_of(key)),
            None => {}
        }
        match change.is_other {
            Some(true) => drop(self.others.insert(key)),
            Some(false) => drop(self.others.remove(&key)),
            None => {}
        }
    }

    pub(super) fn add_all(&mut self, added: &Additions) {
        for (key, digest) in &added.leaves {
            self.sums.add(*key, *digest);
        }
        self.good.extend(&added.prefixes);
    }
}

/// New good replicas of one storage, which are indexed in bulk.
#[derive(Debug, Default)]
pub(super) struct Additions {
    prefixes: Vec<u32>,
    /// The first key and the combined digest of the new replicas in each leaf.
    leaves: Vec<(u64, Digest)>,
}

impl Additions {
    pub(super) fn with_capacity(replicas: usize) -> Self {
        Self {
            prefixes: Vec::with_capacity(replicas),
            leaves: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.prefixes.len()
    }

    /// Adds a replica. Keys must arrive in order.
    #[inline(always)]
    pub(super) fn push(&mut self, key: u64, digest: Digest) {
        self.prefixes.push(prefix_of(key));
        match self.leaves.last_mut() {
            Some((first, sum)) if digest_leaf(*first) == digest_leaf(key) => sum.add(digest),
            _ => self.leaves.push((key, digest)),
        }
    }
}

impl BlockMap {
    pub(super) fn holdings(&self, storage: u32) -> &Holdings {
        self.holdings
            .get(storage as usize)
            .unwrap_or(&self.no_holdings)
    }

    pub(super) fn holdings_mut(&mut self, storage: u32) -> &mut Holdings {
        let at = storage as usize;
        if self.holdings.len() <= at {
            self.holdings.resize_with(at + 1, Holdings::default);
        }
        &mut self.holdings[at]
    }

    /// Applies the changes that the given partitions have logged.
    pub(super) fn index_changes(&mut self, partitions: impl IntoIterator<Item = usize>) {
        let mut outgrown = BTreeSet::new();
        for at in partitions {
            for change in core::mem::take(&mut self.partitions[at].changes) {
                let holdings = self.holdings_mut(change.storage);
                holdings.apply(&change);
                if !holdings.sums.suffices_for(holdings.len()) {
                    outgrown.insert(change.storage);
                }
            }
        }
        // This reads the entries, so the index must have caught up with them first.
        for storage in outgrown {
            self.deepen_sums(storage, 0);
        }
    }

    /// Returns the number of good replicas on a storage.
    pub(crate) fn replica_count(&self, storage: u32) -> usize {
        self.holdings(storage).good.len()
    }

    /// Returns the blocks that have a corrupt replica, an open replica or a queued report on a
    /// storage.
    pub(crate) fn other_keys(&self, storage: u32) -> Vec<u64> {
        self.holdings(storage).others.iter().copied().collect()
    }

    /// Returns the first block at or after key `from` that has a queued report from a storage.
    pub(crate) fn next_queued(&self, storage: u32, from: u64) -> Option<u64> {
        // Open and corrupt replicas are listed too, and a bad disk can have very many.
        if self.queued() == 0 {
            return None;
        }
        let mut keys = self.holdings(storage).others.range(from..).copied();
        keys.find(|key| self.partitions[partition_at(*key)].is_queued(*key, storage))
    }

    /// Returns the sorted keys in a range of all blocks that are indexed for a storage.
    pub(super) fn keys_on(&self, storage: u32, range: (u64, u64)) -> Vec<u64> {
        let holdings = self.holdings(storage);
        let mut starts: Vec<u64> = holdings.good.between(range).map(first_key).collect();
        starts.dedup();
        self.prefetch(&starts);
        let mut keys = Vec::with_capacity(starts.len());
        for start in starts {
            let table = &self.partitions[partition_at(start)].table;
            keys.extend(table.keys_with_prefix(prefix_of(start), storage));
        }
        keys.retain(|key| (range.0..=range.1).contains(key));
        keys.extend(holdings.others.range(range.0..=range.1));
        keys.sort();
        keys.dedup();
        keys
    }

    /// Returns the next batch of blocks that have any kind of replica on one of `storages`. Their
    /// keys are sorted, at least `from`, and in the same partition as `from`. Also returns the key
    /// at which to resume, or `None` after the last partition.
    pub(crate) fn scan_storages(
        &self,
        storages: &[u32],
        from: u64,
        budget: &mut Budget,
    ) -> (Vec<u64>, Option<u64>) {
        let mut last = partition_keys(partition_at(from)).1;
        let share = BATCH / storages.len().max(1);
        for storage in storages {
            budget.visit();
            let holdings = self.holdings(*storage);
            if let Some(prefix) = holdings.good.between((from, last)).nth(share) {
                last = last.min(first_key(prefix) | u64::from(u32::MAX));
            }
            if let Some(key) = holdings.others.range(from..=last).nth(share) {
                last = *key;
            }
        }
        let on = |storage: &u32| self.keys_on(*storage, (from, last));
        let mut keys: Vec<u64> = storages.iter().flat_map(on).collect();
        keys.sort_unstable();
        keys.dedup();
        budget.spend(keys.len());
        (keys, last.checked_add(1))
    }

    /// Like [`Self::scan_storages`], but returns the blocks that a DataNode can serve, and the open
    /// blocks that it is expected to have.
    pub(crate) fn scan_node(
        &self,
        nodes: &Registry,
        node: u32,
        from: u64,
        budget: &mut Budget,
    ) -> (Vec<u64>, Option<u64>) {
        let (node, partition) = (nodes.node(node), &self.partitions[partition_at(from)]);
        let (mut keys, next) = self.scan_storages(&node.storages, from, budget);
        keys.retain(|key| partition.table.is_on(*key, &node.storages));
        let to = next.map_or(Bound::Unbounded, Bound::Excluded);
        for (key, open) in partition.open.range((Bound::Included(from), to)) {
            budget.visit();
            if open.pipeline.iter().any(|it| it.datanode == node.uuid)
                || open
                    .reported
                    .iter()
                    .any(|it| node.storages.contains(&it.storage))
            {
                keys.push(*key);
            }
        }
        keys.sort_unstable();
        keys.dedup();
        (keys, next)
    }

    /// Records that a postponed block waits for a storage.
    pub(crate) fn add_waiting(&mut self, storage: u32, key: u64) {
        self.holdings_mut(storage).waiting.insert(key);
    }

    /// Takes the first block at or after key `from` that has waited for a storage.
    pub(crate) fn take_waiting(&mut self, storage: u32, from: u64) -> Option<u64> {
        let waiting = &mut self.holdings_mut(storage).waiting;
        let key = *waiting.range(from..).next()?;
        waiting.take(&key)
    }

    /// Estimates the size of the index, the digests and the remembered locations, in bytes.
    pub(crate) fn index_bytes(&self) -> usize {
        let each = self
            .holdings
            .iter()
            .map(|it| size_of::<Holdings>() + it.good.allocated() + it.sums.allocated());
        each.sum::<usize>()
            + self
                .remembered
                .iter()
                .map(|it| it.allocated())
                .sum::<usize>()
    }
}

impl Partition {
    /// Removes everything that is recorded for a block on lost storages. Returns the number of good
    /// replicas removed.
    pub(crate) fn remove_replicas_on(
        &mut self,
        key: u64,
        storages: &[u32],
        cx: &mut Context<'_>,
    ) -> u64 {
        self.change_block(key, |partition| {
            partition.forget_corrupt(key, cx.view, |replica| !storages.contains(&replica.storage));
            if let Some(open) = partition.open.get_mut(&key) {
                storages.iter().for_each(|storage| open.lose(*storage));
            }
            partition.forget_queued(key, storages, cx);
            let mut lost = partition.table.replicas(key);
            lost.retain(|storage| storages.contains(storage));
            for storage in &lost {
                partition.remove_replica(key, *storage, cx);
            }
            lost.len() as u64
        })
    }
}
