//! The block map: every block and its replicas, in 256 partitions.
//!
//! The map reads the lower layers through a [`View`], and never changes them. An update returns
//! [`Effect`]s instead, which the editor applies.

mod by_storage;
mod confirmation;
mod damage;
mod digests;
mod entry;
mod failed_copies;
mod flags;
mod helpers;
mod loading;
mod merge;
mod partition;
mod prefixes;
mod redundancy;
mod remembered;
mod replicas;
mod sparse;
mod standing;
mod table;
mod under_construction;
mod view;

pub(crate) use confirmation::Comparison;
pub(crate) use digests::ALL_KEYS;
pub use entry::REPLICAS_MAX;
pub(crate) use entry::{Entry, MEMBER};
pub(crate) use failed_copies::FailedCopies;
pub use helpers::{Helpers, Piece};
pub use loading::{Sorted, Sorting, Staged};
pub(crate) use merge::{MergeTally, Reported, entries_below, key_at, partition_keys};
pub(crate) use partition::{CorruptReason, Counters, Partition, PartitionCommand};
pub(crate) use redundancy::{
    BADLY_DISTRIBUTED, DRAINING, HIGHEST, LEVELS, LOW, MISPLACED, NO_LIVE, Pending, UPKEEP,
    VERY_LOW,
};
pub(crate) use under_construction::{Open, OpenReported, Outlook, Recovery};
pub(crate) use view::{Context, Effect, View};

use crate::datanodes::Registry;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use by_storage::Holdings;
use hadal_types::{BlockId, DigestKey, PARTITION_COUNT, mix, partition_of};
use partition::CorruptReplica;
use remembered::Remembered;

/// The number of lookups whose cache misses are overlapped.
const PREFETCH_BATCH: usize = 64;

#[derive(Debug)]
pub(crate) struct BlockMap {
    partitions: Vec<Partition>,
    /// Indexed by storage, and extended on demand.
    holdings: Vec<Holdings>,
    /// Stands in for the storages beyond the end of `holdings`.
    no_holdings: Holdings,
    /// Locations from the image that no digest has confirmed yet, by image index.
    remembered: Vec<Remembered>,
    /// Whether any partition has unsorted blocks.
    is_staged: bool,
    /// Whether the map has been updated since `remembered` was filled.
    is_in_use: bool,
    /// The number of partitions currently taken out for sorting; see [`Self::take_sorting`].
    partitions_out: usize,
    /// `remembered` has no locations in the partitions from this one on.
    remembered_end: usize,
    /// Threads that help with large reports.
    helpers: Option<Arc<dyn Helpers>>,
    /// Counters summed over all partitions.
    totals: Counters,
    /// The number of reports waiting for edits, across all partitions.
    queued: u64,
    /// An empty buffer, which saves an allocation per update.
    effects: Vec<Effect>,
}

impl BlockMap {
    pub(crate) fn new(key: DigestKey) -> Self {
        Self {
            partitions: (0..PARTITION_COUNT)
                .map(|index| Partition::new(index, key))
                .collect(),
            holdings: Vec::new(),
            no_holdings: Holdings::default(),
            remembered: Vec::new(),
            is_staged: false,
            is_in_use: false,
            partitions_out: 0,
            remembered_end: 0,
            helpers: None,
            totals: Counters::default(),
            queued: 0,
            effects: Vec::new(),
        }
    }

    /// Runs `f` on a partition and updates the totals. The caller must apply the returned effects,
    /// and should then pass their buffer to [`Self::recycle`].
    #[must_use]
    pub(crate) fn update<R>(
        &mut self,
        at: usize,
        view: &View<'_>,
        f: impl FnOnce(&mut Partition, &mut Context<'_>) -> R,
    ) -> (R, Vec<Effect>) {
        self.finish_loading(view.status);
        let mut out = core::mem::take(&mut self.effects);
        let partition = &mut self.partitions[at];
        let before = partition.counters;
        let effects = &mut out;
        let result = f(partition, &mut Context { view, effects });
        self.totals.replace(before, partition.counters);
        if !partition.changes.is_empty() {
            self.index_changes([at]);
        }
        (result, out)
    }

    pub(crate) fn recycle(&mut self, effects: Vec<Effect>) {
        debug_assert!(effects.is_empty(), "{effects:?} were not applied");
        self.effects = effects;
    }

    /// Accounts for [`Effect::Queued`] or [`Effect::Dequeued`].
    pub(crate) fn count_queued(&mut self, change: i64) {
        self.queued = self.queued.strict_add_signed(change);
    }

    /// Loads the entries for `keys` into the processor's cache.
    pub(crate) fn prefetch(&self, keys: &[u64]) {
        let near = |key: &u64| self.partitions[partition_at(*key)].table.neighborhood(*key);
        for batch in keys.chunks(PREFETCH_BATCH) {
            prefetch(batch.iter().map(near));
        }
    }

    /// Returns the number of entries that have been looked up or iterated over.
    pub(crate) fn visits(&self) -> u64 {
        self.partitions.iter().map(|it| it.table.visits()).sum()
    }

    pub(crate) fn totals(&self) -> Counters {
        self.totals
    }

    pub(crate) fn queued(&self) -> u64 {
        self.queued
    }

    pub(crate) fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    pub(crate) fn partition(&self, at: usize) -> &Partition {
        &self.partitions[at]
    }

    pub(crate) fn partition_of(&self, block: BlockId) -> &Partition {
        &self.partitions[partition_of(block)]
    }

    pub(crate) fn replicas(&self, block: BlockId) -> Vec<u32> {
        self.partition_of(block).table.replicas(mix(block))
    }

    pub(crate) fn live_replicas(&self, block: BlockId) -> Vec<u32> {
        self.partition_of(block).live_replicas(mix(block))
    }

    pub(crate) fn open(&self, block: BlockId) -> Option<&Open> {
        self.partition_of(block).open.get(&mix(block))
    }

    /// Iterates over the blocks that are not COMPLETE, from the key `from` on.
    pub(crate) fn open_blocks(&self, from: u64) -> impl Iterator<Item = (&u64, &Open)> {
        self.partitions
            .iter()
            .flat_map(move |it| it.open.range(from..))
    }

    pub(crate) fn recovery(&self, block: BlockId) -> Option<&Recovery> {
        self.partition_of(block).recovery(mix(block))
    }

    pub(crate) fn pending(&self, block: BlockId) -> Option<&Pending> {
        self.partition_of(block).pending.get(&mix(block))
    }

    pub(crate) fn corrupt(&self, block: BlockId) -> &[CorruptReplica] {
        let corrupt = self.partition_of(block).corrupt.get(&mix(block));
        corrupt.map_or(&[], |it| it)
    }

    /// Returns the number of blocks in a replication queue.
    pub(crate) fn level_len(&self, level: usize) -> u64 {
        let partitions = self.partitions.iter();
        partitions.map(|it| it.levels.0[level].len() as u64).sum()
    }

    pub(crate) fn entry(&self, block: BlockId) -> Option<&Entry> {
        self.partitions[partition_of(block)].table.get(mix(block))
    }

    /// See [`crate::BlockManager::replica_lines`].
    pub(crate) fn replica_lines(&self, nodes: &Registry, block: BlockId) -> Vec<String> {
        let (partition, key) = (&self.partitions[partition_of(block)], mix(block));
        let good = partition.table.replicas(key).into_iter();
        let excess = partition.excess.get(&key);
        let mut lines: Vec<String> = good
            .map(|storage| {
                let is_excess = excess.is_some_and(|excess| excess.contains(&storage));
                format!("{storage}: good, excess {is_excess}")
            })
            .collect();
        let open = partition.open.get(&key);
        let reported = open.into_iter().flat_map(|open| &open.reported);
        lines.extend(reported.map(|it| format!("{}: {:?} {}", it.storage, it.state, it.block)));
        let corrupt = partition.corrupt.get(&key).into_iter().flatten();
        lines.extend(corrupt.map(|it| format!("{}: corrupt {it:?}", it.storage)));
        lines.sort();
        let queued = partition.queued.get(&key).into_iter().flatten();
        lines.extend(queued.map(|it| format!("{}: waits {:?} {}", it.storage, it.state, it.block)));
        for node in nodes.all() {
            let deletion = node.deletions.get(key);
            lines.extend(deletion.map(|it| format!("{}: goes {}", it.storage, it.block)));
        }
        lines
    }
}

/// Returns the partition that a key belongs to.
pub(crate) fn partition_at(key: u64) -> usize {
    (key >> 56) as usize
}

/// Reads up to [`PREFETCH_BATCH`] short runs of entries. The blocks of a storage or a directory are
/// scattered, so each lookup would wait for memory several times. These reads do not depend on each
/// other, which lets the processor overlap them.
fn prefetch<'a>(runs: impl Iterator<Item = &'a [Entry]>) {
    let mut batch = [&[][..]; PREFETCH_BATCH];
    let mut count = 0;
    for run in runs {
        batch[count] = run;
        count += 1;
    }
    let mut sum = 0;
    for run in batch[..count].iter().filter(|run| !run.is_empty()) {
        for at in [0, 2, 3, 4, 6] {
            sum ^= run[at.min(run.len() - 1)].key;
        }
    }
    core::hint::black_box(sum);
}
