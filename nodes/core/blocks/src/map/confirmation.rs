//! Confirms remembered locations, in one pass and on several threads.
//!
//! A storage's blocks are scattered over the map, so the cost is in reaching their entries. The pass
//! that computes their digest therefore also adds the replicas, tentatively. If the digest turns out
//! to differ, they are rolled back before anything else can read the map.

use super::by_storage::{Additions, Holdings};
use super::entry::{Entry, INLINE};
use super::helpers::Piece;
use super::merge::{FastPath, partition_keys};
use super::partition::{Counters, Partition};
use super::remembered::{Location, Remembered};
use super::view::{Context, Effect, View};
use super::{BlockMap, PREFETCH_BATCH, partition_at};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::hint::black_box;
use core::ops::Range;
use hadal_types::{Block, Digest, Planted, ReplicaState, mix};

/// The minimum number of locations per thread. Fewer would not be worth a wakeup.
const SHARE_MIN: usize = 1_024;
/// The number of locations from which the share of slow ones is estimated.
const SAMPLES: usize = 64;
/// A storage is sparse if it has less than one in this many blocks.
const SPARSE_RATIO: usize = 16;
/// The relative cost of a sparse storage's replica, whose entry also misses the TLB.
const SPARSE_COST: usize = 4;

/// The outcome of comparing a digest with remembered locations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Comparison {
    pub(crate) is_match: bool,
    /// The number of remembered replicas that were compared.
    pub(crate) replicas: usize,
    /// The number of effects, and of replicas that needed the general path.
    pub(crate) slow_steps: usize,
}

/// What all threads read.
struct Source<'a> {
    view: &'a View<'a>,
    storage: u32,
    list: &'a Remembered,
    holdings: &'a Holdings,
}

/// One thread's tentative changes to consecutive partitions.
#[derive(Default)]
struct Trial {
    /// The index of the first partition.
    first: usize,
    /// The partitions' counters before the trial.
    counters: Vec<Counters>,
    /// The combined digest of `added` and `deferred`.
    digest: Digest,
    added: Vec<Location>,
    additions: Additions,
    effects: Vec<Effect>,
    /// The replicas that need the general path, which cannot be rolled back.
    deferred: Vec<Block>,
}

impl Trial {
    /// Tries the locations at `positions`, which are all in `partitions`. Skips open blocks, and
    /// blocks that are already known to have a replica on the storage.
    fn run(source: &Source<'_>, partitions: &mut [Partition], positions: Range<usize>) -> Self {
        let (view, storage, list) = (source.view, source.storage, source.list);
        let mut trial = Self {
            first: partitions[0].index,
            counters: partitions.iter().map(|it| it.counters).collect(),
            added: Vec::with_capacity(positions.len()),
            additions: Additions::with_capacity(positions.len()),
            ..Self::default()
        };
        let (fast, others) = (FastPath::new(storage, view), &source.holdings.others);
        let effects = &mut trial.effects;
        let cx = &mut Context { view, effects };
        let starts = positions.clone().step_by(PREFETCH_BATCH);
        for (start, batch) in starts.zip(list.keys[positions].chunks(PREFETCH_BATCH)) {
            prefetch_racks(&prefetch(partitions, batch), view);
            for (position, &location) in (start..).zip(batch) {
                let key = location.key;
                if list.is_dropped(position) || (!others.is_empty() && others.contains(&key)) {
                    continue;
                }
                let partition = &mut partitions[partition_at(key) - trial.first];
                partition.table.visit();
                let Some(slot) = partition.table.locate(location) else {
                    continue;
                };
                let entry = partition.table.at(slot);
                if !entry.is_complete() {
                    continue;
                }
                let block = entry.block();
                let hash = partition.digest_key.hash(&block);
                // A rollback restores exactly these flags, which nearly every such block has.
                let can_roll_back = entry.is_flagged() && !entry.is_exposed();
                if can_roll_back && fast.add(partition, slot, cx) {
                    trial.added.push(location);
                    trial.additions.push(key, hash);
                } else if partition.table.contains(partition.table.at(slot), storage) {
                    continue;
                } else {
                    trial.deferred.push(block);
                }
                trial.digest.add(hash);
            }
        }
        trial
    }

    /// Undoes every [`FastPath::add`].
    fn roll_back(self, partitions: &mut [Partition], storage: u32) {
        for batch in self.added.chunks(PREFETCH_BATCH) {
            prefetch(partitions, batch);
            for &location in batch {
                let table = &mut partitions[partition_at(location.key)].table;
                let slot = table.locate(location).expect("a trial removes no block");
                let entry = table.at_mut(slot);
                assert_eq!(entry.inline().last(), Some(&storage));
                entry.count -= 1;
                table.set_flag(slot, true);
            }
        }
        for (partition, counters) in partitions[self.first..].iter_mut().zip(self.counters) {
            partition.counters = counters;
        }
    }
}

/// Like [`BlockMap::prefetch`], but for up to [`PREFETCH_BATCH`] locations in `partitions`. Each
/// level of indirection has its own short loop. Returns the entries that it read.
fn prefetch<'a>(
    partitions: &'a [Partition],
    batch: &[Location],
) -> [Option<&'a Entry>; PREFETCH_BATCH] {
    let first = partitions[0].index;
    let mut buckets: [Option<&Vec<Entry>>; PREFETCH_BATCH] = [None; PREFETCH_BATCH];
    for (bucket, location) in buckets.iter_mut().zip(batch) {
        let table = &partitions[partition_at(location.key) - first].table;
        *bucket = Some(table.bucket(location.key));
    }
    let mut entries: [Option<&Entry>; PREFETCH_BATCH] = [None; PREFETCH_BATCH];
    for ((entry, &bucket), location) in entries.iter_mut().zip(&buckets).zip(batch) {
        *entry = bucket.and_then(|it| it.get(usize::from(location.hint)));
    }
    // An entry can span two cache lines.
    let found = entries[..batch.len()].iter().flatten();
    black_box(found.fold(0, |sum, it| sum ^ it.key ^ u64::from(it.is_plain())));
    entries
}

/// Loads the racks that [`Partition::is_in_order`] reads when a block gets its last replica.
fn prefetch_racks(entries: &[Option<&Entry>], view: &View<'_>) {
    let mut sum = 0_u32;
    for entry in entries.iter().flatten() {
        if usize::from(entry.count) + 1 == entry.target()
            && let [first, second] = entry.inline()[..]
        {
            sum ^= view.nodes.rack_of(first) ^ view.nodes.rack_of(second);
        }
    }
    black_box(sum);
}

impl BlockMap {
    /// Estimates how long it takes to confirm a whole storage. The unit is one replica on the fast
    /// path. An internal block or a replica on the general path adds `slow_cost`.
    pub(crate) fn confirmation_cost(
        &self,
        view: &View<'_>,
        storage: u32,
        slow_cost: usize,
    ) -> usize {
        let Some(Remembered { keys, .. }) = self.remembered(view.nodes, storage) else {
            return 0;
        };
        let stride = (keys.len() / SAMPLES).max(1);
        let slow = keys.iter().step_by(stride).filter(|location| {
            let table = &self.partitions[partition_at(location.key)].table;
            table.get(location.key).is_some_and(|entry| {
                let is_full = usize::from(entry.count) >= INLINE.min(entry.target());
                is_full || entry.is_member() || !entry.is_plain()
            })
        });
        let blocks: usize = self.partitions.iter().map(|it| it.table.len()).sum();
        let is_sparse = keys.len() < blocks / SPARSE_RATIO;
        let shared = keys.len() * if is_sparse { SPARSE_COST } else { 1 };
        let threads = self.helpers.as_ref().map_or(1, |it| it.count().max(1));
        // Indexing and slow steps run on one thread.
        (shared / threads).max(keys.len() / 2) + slow.count() * stride * slow_cost
    }

    /// If `matches` accepts the digest of a storage's remembered replicas in a range of keys, adds
    /// them as if the DataNode had reported them. The caller must apply the returned effects.
    #[must_use]
    pub(crate) fn confirm(
        &mut self,
        view: &View<'_>,
        storage: u32,
        keys: (u64, u64),
        matches: impl FnOnce(Digest) -> bool,
    ) -> (Comparison, Vec<Effect>) {
        let trials = self.run_trials(view, storage, keys);
        let sizes = trials.iter().map(|it| it.added.len() + it.deferred.len());
        let mut comparison = Comparison {
            is_match: matches(trials.iter().map(|it| it.digest).sum()),
            replicas: sizes.sum(),
            slow_steps: 0,
        };
        let (mut effects, mut deferred) = (Vec::new(), Vec::new());
        if !comparison.is_match && !Planted::KeepRefutedLocations.is_on() {
            for trial in trials {
                trial.roll_back(&mut self.partitions, storage);
            }
            return (comparison, effects);
        }
        self.forget_remembered(view.nodes, storage, keys);
        for mut trial in trials {
            for (partition, before) in self.partitions[trial.first..].iter().zip(trial.counters) {
                self.totals.replace(before, partition.counters);
            }
            self.holdings_mut(storage).add_all(&trial.additions);
            effects.append(&mut trial.effects);
            deferred.append(&mut trial.deferred);
        }
        for &block in &deferred {
            let key = mix(block.id);
            let ((), mut more) = self.update(partition_at(key), view, |partition, cx| {
                partition.change_block(key, |partition| {
                    partition.reported(storage, block, ReplicaState::Finalized, cx);
                });
            });
            effects.append(&mut more);
            self.recycle(more);
        }
        comparison.slow_steps = deferred.len() + effects.len();
        (comparison, effects)
    }

    /// Divides the partitions of a range among the threads, and returns their trials in key order.
    fn run_trials(&mut self, view: &View<'_>, storage: u32, keys: (u64, u64)) -> Vec<Trial> {
        let list = self.remembered(view.nodes, storage);
        let positions = list.map(|it| it.positions(keys)).unwrap_or_default();
        let image_index = view.nodes.storage(storage).remembered;
        let Some(image_index) = image_index.filter(|_| !positions.is_empty()) else {
            return Vec::new();
        };
        // This reads the entries, so it must not see tentative replicas.
        self.deepen_sums(storage, self.expected_count(view.nodes, storage));
        let source = &Source {
            view,
            storage,
            list: &self.remembered[image_index as usize],
            holdings: &self.holdings[storage as usize],
        };
        let partitions = &mut self.partitions[partition_at(keys.0)..=partition_at(keys.1)];
        let threads = self.helpers.as_ref().map_or(1, |it| it.count());
        let threads = threads
            .min(partitions.len())
            .min(positions.len() / SHARE_MIN);
        let Some(helpers) = self.helpers.as_ref().filter(|_| threads > 1) else {
            return alloc::vec![Trial::run(source, partitions, positions)];
        };
        let share_len = partitions.len().div_ceil(threads);
        let shares = partitions.chunks_mut(share_len);
        let mut trials = Vec::new();
        trials.resize_with(shares.len(), Trial::default);
        let pieces = shares.zip(&mut trials).map(|(share, trial)| -> Piece<'_> {
            let first = partition_keys(share[0].index).0.max(keys.0);
            let last = partition_keys(share[share.len() - 1].index).1.min(keys.1);
            let positions = source.list.positions((first, last));
            Box::new(move || *trial = Trial::run(source, share, positions))
        });
        helpers.run(pieces.collect());
        trials
    }
}
