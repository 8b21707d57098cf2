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
use super::table::Slot;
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
    /// The blocks, which are sorted by key once loading has finished.
    pub(super) keys: Vec<Location>,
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

    fn positions(&self, (first, last): (u64, u64)) -> Range<usize> {
        self.keys.partition_point(|it| it.key < first)
            ..self.keys.partition_point(|it| it.key <= last)
    }

    fn is_dropped(&self, at: usize) -> bool {
        self.dropped
            .get(at / 64)
            .is_some_and(|bits| bits >> (at % 64) & 1 == 1)
    }

    fn drop_all(&mut self, positions: impl Iterator<Item = usize>) {
        self.dropped.resize(self.keys.len().div_ceil(64), 0);
        for at in positions {
            self.dropped_count += usize::from(!self.is_dropped(at));
            self.dropped[at / 64] |= 1 << (at % 64);
        }
    }
}

/// A replica that a storage has if its remembered location is correct. This is valid only until the
/// map changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guess {
    pub(crate) key: u64,
    pub(crate) digest: Digest,
    slot: Slot,
    /// The position in [`Remembered::keys`].
    position: usize,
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

    /// Returns a storage's remembered replicas in sorted `ranges`. Skips open blocks, and blocks
    /// that are already known to have a replica on the storage.
    pub(crate) fn guesses(
        &self,
        nodes: &Registry,
        storage: u32,
        ranges: &[(u64, u64)],
    ) -> Vec<Guess> {
        let mut guesses = Vec::new();
        let Some(list) = self.remembered(nodes, storage) else {
            return guesses;
        };
        let others = &self.holdings(storage).others;
        for range in ranges.iter().map(|range| list.positions(*range)) {
            guesses.reserve(range.len());
            let starts = range.clone().step_by(PREFETCH_BATCH);
            for (start, batch) in starts.zip(list.keys[range].chunks(PREFETCH_BATCH)) {
                self.prefetch_exactly(batch.iter().map(|it| {
                    (
                        it.key,
                        self.partitions[partition_at(it.key)].table.hinted(*it),
                    )
                }));
                for (position, location) in (start..).zip(batch) {
                    let key = location.key;
                    let partition = &self.partitions[partition_at(key)];
                    let table = &partition.table;
                    if !list.is_dropped(position)
                        && let Ok(slot) = table.find_from(table.hinted(*location), key)
                    {
                        let entry = table.at(slot);
                        if entry.is_complete()
                            && !table.contains(entry, storage)
                            && !others.contains(&key)
                        {
                            let digest = partition.digest_key.hash(&entry.block());
                            guesses.push(Guess {
                                key,
                                digest,
                                slot,
                                position,
                            });
                        }
                    }
                }
            }
        }
        guesses
    }

    /// Like [`Self::prefetch`], but for up to [`PREFETCH_BATCH`] keys whose slots are known.
    fn prefetch_exactly(&self, slots: impl Iterator<Item = (u64, Slot)>) {
        let mut entries = [None; PREFETCH_BATCH];
        for (entry, (key, slot)) in entries.iter_mut().zip(slots) {
            *entry = self.partitions[partition_at(key)].table.try_at(slot);
        }
        // An entry can span two cache lines.
        core::hint::black_box(
            entries
                .iter()
                .flatten()
                .fold(0, |sum, it| sum ^ it.key ^ u64::from(it.is_plain())),
        );
    }

    /// Adds replicas whose digests have matched, as if the DataNode had reported them. The caller
    /// must apply the returned effects.
    #[must_use]
    pub(crate) fn confirm(
        &mut self,
        view: &View<'_>,
        storage: u32,
        guesses: &[Guess],
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.deepen_sums(storage, self.expected_count(view.nodes, storage));
        if let Some(list) = self.remembered_mut(view.nodes, storage) {
            list.drop_all(guesses.iter().map(|it| it.position));
        }
        let cx = &mut Context {
            view,
            effects: &mut effects,
        };
        let fast = FastPath::new(storage, view);
        let (mut added, mut changed) = (Additions::with_capacity(guesses.len()), Vec::new());
        for batch in guesses.chunks(PREFETCH_BATCH) {
            self.prefetch_exactly(batch.iter().map(|it| (it.key, it.slot)));
            for guess in batch {
                let partition = &mut self.partitions[partition_at(guess.key)];
                let before = partition.counters;
                let entry = partition.table.at(guess.slot);
                assert_eq!(entry.key, guess.key, "the map changed after the comparison");
                if fast.add(partition, guess.slot, cx) {
                    added.push(guess.key, guess.digest);
                } else {
                    let block = partition.table.at(guess.slot).block();
                    partition.change_block(guess.key, |partition| {
                        partition.reported(storage, block, ReplicaState::Finalized, cx);
                    });
                    changed.push(partition.index);
                }
                self.totals.replace(before, partition.counters);
            }
        }
        self.holdings_mut(storage).add_all(&added);
        self.index_changes(changed);
        effects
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
