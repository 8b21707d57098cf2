//! Replica locations loaded from an image, called *remembered locations*. They let a restarted
//! NameNode avoid a full report from every storage.
//!
//! A remembered location is only a guess until the storage's digest confirms it. Until then, it is
//! kept outside the block map in a per-storage key list. It is not returned to readers, and safe
//! mode, replication and deletion all ignore it.
//!
//! When a storage listed in the image sends a digest report, the NameNode compares it with the
//! combined digests of that storage's known and remembered replicas. In each range where the
//! digests match, the DataNode has exactly those replicas, so they are added to the map as if they
//! had been reported. A report for a block or a key range replaces any remembered locations that it
//! covers. Digests are computed from each block's current state, so edits applied after the image
//! need no special handling.
//!
//! An *image index* is a storage's position in the image's storage list.

use super::by_storage::Additions;
use super::merge::FastPath;
use super::view::{Context, Effect, View};
use super::{BlockMap, PREFETCH_BATCH, partition_at};
use crate::datanodes::Registry;
use alloc::vec::Vec;
use core::ops::Range;
use hadal_types::{Digest, ReplicaState};

/// A block that is remembered on a storage.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C, packed)]
pub(super) struct Location {
    pub(super) key: u64,
    /// Where the entry was in its bucket after loading. Cache misses dominate a large cluster's
    /// restart, and this saves those of a search.
    pub(super) hint: u8,
}

/// The remembered locations of one storage.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    /// The blocks, sorted by key.
    pub(super) keys: Vec<Location>,
    /// The number of staged locations that `keys` has no capacity for yet.
    pub(super) staged: usize,
    /// One bit for each key that has been confirmed or replaced. Empty until there is one.
    dropped: Vec<u64>,
    dropped_count: usize,
}

impl Remembered {
    fn len(&self) -> usize {
        self.keys.len() - self.dropped_count
    }

    pub(super) fn allocated(&self) -> usize {
        self.keys.capacity() * size_of::<Location>() + self.dropped.capacity() * size_of::<u64>()
    }

    pub(super) fn positions(&self, (first, last): (u64, u64)) -> Range<usize> {
        self.keys.partition_point(|it| it.key < first)
            ..self.keys.partition_point(|it| it.key <= last)
    }

    fn is_dropped(&self, at: usize) -> bool {
        self.dropped
            .get(at / 64)
            .is_some_and(|bits| bits >> (at % 64) & 1 == 1)
    }

    fn drop_all(&mut self, Range { mut start, end }: Range<usize>) {
        self.dropped.resize(self.keys.len().div_ceil(64), 0);
        while start < end {
            let count = (64 - start % 64).min(end - start);
            let mask = u64::MAX >> (64 - count) << (start % 64);
            let bits = &mut self.dropped[start / 64];
            self.dropped_count += (mask & !*bits).count_ones() as usize;
            *bits |= mask;
            start += count;
        }
    }
}

/// The replicas that a storage has in a range of keys if its remembered locations are correct. This
/// is valid only until the map changes.
#[derive(Debug, Default)]
pub(crate) struct Guesses {
    /// The sum of the replicas' digests.
    pub(crate) digest: Digest,
    replicas: Vec<Location>,
    additions: Additions,
    /// The range, as positions in [`Remembered::keys`].
    positions: Range<usize>,
}

impl Guesses {
    pub(crate) fn count(&self) -> usize {
        self.replicas.len()
    }
}

impl BlockMap {
    fn remembered(&self, nodes: &Registry, storage: u32) -> Option<&Remembered> {
        self.remembered
            .get(nodes.storage(storage).remembered? as usize)
    }

    fn remembered_mut(&mut self, nodes: &Registry, storage: u32) -> Option<&mut Remembered> {
        self.remembered
            .get_mut(nodes.storage(storage).remembered? as usize)
    }

    /// Returns the number of locations that the image had for a storage, or 0 once it has reported.
    pub(crate) fn remembered_count(&self, nodes: &Registry, storage: u32) -> usize {
        self.remembered(nodes, storage)
            .map_or(0, |it| it.keys.len())
    }

    /// Returns an upper bound on the number of replicas that a storage is expected to report.
    pub(crate) fn expected_count(&self, nodes: &Registry, storage: u32) -> usize {
        self.holdings(storage).len() + self.remembered(nodes, storage).map_or(0, Remembered::len)
    }

    /// Returns a storage's remembered replicas in a range of keys. Skips open blocks, and blocks
    /// that are already known to have a replica on the storage.
    pub(crate) fn guesses(&self, nodes: &Registry, storage: u32, keys: (u64, u64)) -> Guesses {
        let Some(list) = self.remembered(nodes, storage) else {
            return Guesses::default();
        };
        let (positions, holdings) = (list.positions(keys), self.holdings(storage));
        let has_known = holdings.len() > 0;
        let mut replicas = Vec::with_capacity(positions.len());
        let mut additions = Additions::with_capacity(positions.len());
        let mut digest = Digest::default();
        let starts = positions.clone().step_by(PREFETCH_BATCH);
        for (start, batch) in starts.zip(list.keys[positions.clone()].chunks(PREFETCH_BATCH)) {
            self.prefetch_hinted(batch);
            for (position, &location) in (start..).zip(batch) {
                let key = location.key;
                let partition = &self.partitions[partition_at(key)];
                let table = &partition.table;
                if list.is_dropped(position) {
                    continue;
                }
                table.visit();
                let Some(entry) = table.locate(location).map(|slot| table.at(slot)) else {
                    continue;
                };
                let is_known =
                    has_known && (table.contains(entry, storage) || holdings.others.contains(&key));
                if entry.is_complete() && !is_known {
                    let hash = partition.digest_key.hash(&entry.block());
                    digest.add(hash);
                    additions.push(key, hash);
                    replicas.push(location);
                }
            }
        }
        Guesses {
            digest,
            replicas,
            additions,
            positions,
        }
    }

    /// Like [`Self::prefetch`], but for up to [`PREFETCH_BATCH`] remembered locations.
    fn prefetch_hinted(&self, batch: &[Location]) {
        let mut entries = [None; PREFETCH_BATCH];
        for (entry, location) in entries.iter_mut().zip(batch) {
            let table = &self.partitions[partition_at(location.key)].table;
            *entry = table.try_at(table.hinted(*location));
        }
        // An entry can span two cache lines.
        let entries = entries[..batch.len()].iter().flatten();
        core::hint::black_box(entries.fold(0, |sum, it| sum ^ it.key ^ u64::from(it.is_plain())));
    }

    /// Adds replicas whose digest has matched, as if the DataNode had reported them. Returns how
    /// many needed the general path, and the effects, which the caller must apply.
    #[must_use]
    pub(crate) fn confirm(
        &mut self,
        view: &View<'_>,
        storage: u32,
        guesses: Guesses,
    ) -> (usize, Vec<Effect>) {
        let mut effects = Vec::new();
        if guesses.replicas.is_empty() {
            return (0, effects);
        }
        self.deepen_sums(storage, self.expected_count(view.nodes, storage));
        if let Some(list) = self.remembered_mut(view.nodes, storage) {
            list.drop_all(guesses.positions);
        }
        self.holdings_mut(storage).add_all(&guesses.additions);
        let cx = &mut Context {
            view,
            effects: &mut effects,
        };
        let fast = FastPath::new(storage, view);
        let mut changed = Vec::new();
        for batch in guesses.replicas.chunks(PREFETCH_BATCH) {
            self.prefetch_hinted(batch);
            for run in batch.chunk_by(|a, b| partition_at(a.key) == partition_at(b.key)) {
                let partition = &mut self.partitions[partition_at(run[0].key)];
                let before = partition.counters;
                for &location in run {
                    let slot = partition.table.locate(location);
                    let slot = slot.expect("the map has not changed since the comparison");
                    if fast.add(partition, slot, cx) {
                        continue;
                    }
                    // The general path decides for itself what to index.
                    let (key, block) = (location.key, partition.table.at(slot).block());
                    self.holdings[storage as usize]
                        .undo_addition(key, partition.digest_key.hash(&block));
                    partition.change_block(key, |partition| {
                        partition.reported(storage, block, ReplicaState::Finalized, cx);
                    });
                    changed.push(partition.index);
                }
                self.totals.replace(before, partition.counters);
            }
        }
        let slow = changed.len();
        self.index_changes(changed);
        (slow, effects)
    }

    /// Drops a storage's remembered locations in a range that its DataNode has reported.
    pub(crate) fn forget_remembered(&mut self, nodes: &Registry, storage: u32, keys: (u64, u64)) {
        if let Some(list) = self.remembered_mut(nodes, storage) {
            list.drop_all(list.positions(keys));
        }
    }

    /// Drops all remembered locations for an image index.
    pub(crate) fn forget_image_index(&mut self, image_index: u32) {
        if let Some(list) = self.remembered.get_mut(image_index as usize) {
            *list = Remembered::default();
        }
    }

    /// See [`crate::BlockManager::unconfirmed`].
    pub(crate) fn unconfirmed(&self) -> u64 {
        let staged = self
            .partitions
            .iter()
            .map(|it| it.table.staged_locations().count());
        staged
            .chain(self.remembered.iter().map(Remembered::len))
            .sum::<usize>() as u64
    }
}
