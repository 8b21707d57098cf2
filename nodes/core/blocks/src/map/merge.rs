//! Merges a full report into a partition. Both are sorted by the same key, so a single pass is
//! enough.

use super::digests::Leaves;
use super::entry::{Entry, INLINE};
use super::partition::{Counters, Partition};
use super::view::{Context, Effect, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::datanode::ReportEntries;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, mix};

/// Counts to log when a report finishes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MergeTally {
    pub(crate) replicas: u64,
    pub(crate) added: u64,
    pub(crate) removed: u64,
    pub(crate) unknown: u64,
}

impl MergeTally {
    pub(crate) fn add(&mut self, other: Self) {
        self.replicas += other.replicas;
        self.added += other.added;
        self.removed += other.removed;
        self.unknown += other.unknown;
    }
}

/// The report is not sorted by key, or lists a block twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Unsorted {
    pub(crate) block: BlockId,
}

/// Decodes one packed entry.
pub(crate) fn entry_at(raw: &[u8]) -> Block {
    let word =
        |at: usize| u64::from_le_bytes(raw[at..at + 8].try_into().expect("a slice of eight bytes"));
    Block {
        id: BlockId(word(0)),
        generation_stamp: GenerationStamp(word(8)),
        length: word(16),
    }
}

/// Returns the key of the packed entry at `index`.
pub(crate) fn key_at(bytes: &[u8], index: usize) -> u64 {
    mix(entry_at(&bytes[index * ReportEntries::ENTRY_LEN..]).id)
}

/// Returns how many of the sorted, packed entries have a key below `key`.
pub(crate) fn entries_below(bytes: &[u8], key: u64) -> usize {
    let (mut low, mut high) = (0, bytes.len() / ReportEntries::ENTRY_LEN);
    while low < high {
        let middle = low + (high - low) / 2;
        if key_at(bytes, middle) < key {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// Returns the first and last keys of a partition.
pub(crate) fn partition_keys(index: usize) -> (u64, u64) {
    let first = (index as u64) << 56;
    (first, first | (u64::MAX >> 8))
}

/// The part of a report that falls in one partition, stored as consecutive sorted chunks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reported<'a> {
    pub(crate) storage: u32,
    pub(crate) chunks: &'a [Bytes],
    /// The key range that the chunks cover, which is either a whole partition or one of its leaves.
    pub(crate) keys: (u64, u64),
    /// The sorted keys of replicas that changed after the report was generated. The report's
    /// information about these replicas is ignored.
    pub(crate) newer: &'a [u64],
}

impl Reported<'_> {
    /// Returns the number of replicas listed.
    pub(crate) fn replicas(&self) -> u64 {
        let bytes: usize = self.chunks.iter().map(Bytes::len).sum();
        (bytes / ReportEntries::ENTRY_LEN) as u64
    }

    pub(crate) fn is_newer(&self, key: u64) -> bool {
        !self.newer.is_empty() && self.newer.binary_search(&key).is_ok()
    }

    fn contains(&self, key: u64) -> bool {
        self.find(key).is_some()
    }

    /// Returns the replica listed under `key`, if any.
    pub(crate) fn find(&self, key: u64) -> Option<Block> {
        self.chunks.iter().find_map(|chunk| {
            let at = entries_below(chunk, key) * ReportEntries::ENTRY_LEN;
            let block = entry_at(chunk.get(at..at + ReportEntries::ENTRY_LEN)?);
            (mix(block.id) == key).then_some(block)
        })
    }
}

/// Returns whether the table records a replica of this block on `storage`.
pub(crate) fn has(entry: &Entry, storage: u32, spill: &BTreeMap<u64, Vec<u32>>) -> bool {
    entry.inline().contains(&storage)
        || (usize::from(entry.count) > INLINE
            && spill
                .get(&entry.key)
                .is_some_and(|spilled| spilled.contains(&storage)))
}

/// Adds replicas for one storage without going through the general path, [`Partition::reported`].
/// This works for COMPLETE blocks with no side table data, which covers nearly all blocks.
struct FastPath {
    storage: u32,
    node: u32,
    /// The number of replicas that a block needs to count as safe.
    min: usize,
    /// Whether the fast path may be used at all.
    allowed: bool,
    counters: Counters,
    added: u32,
}

impl FastPath {
    fn new(storage: u32, view: &View<'_>, counters: Counters) -> Self {
        Self {
            storage,
            node: view.nodes.node_of(storage),
            min: usize::from(view.config.min_replication),
            allowed: true,
            counters,
            added: 0,
        }
    }

    /// Adds a replica that has the right generation stamp and length and is not yet in the entry.
    /// Returns `false` without changing anything if the general path is required.
    fn add(&mut self, entry: &mut Entry, view: &View<'_>) -> bool {
        let count = usize::from(entry.count);
        let wanted = usize::from(entry.replication);
        let is_eligible = self.allowed
            && entry.is_plain()
            && view.nodes.leaving() == 0
            && count < INLINE
            && count < wanted
            && !entry
                .inline()
                .iter()
                .any(|other| view.nodes.node_of(*other) == self.node);
        if is_eligible {
            entry.set_replica(count, self.storage);
            entry.count += 1;
            self.added += 1;
            self.counters.missing -= u64::from(count == 0);
            self.counters.safe += u64::from(count + 1 == self.min && !entry.is_empty());
            self.counters.under -= u64::from(count + 1 == wanted);
        }
        is_eligible
    }

    /// Writes the updated counts back to the partition.
    fn finish(self, partition: &mut Partition) {
        partition.counters = self.counters;
        partition.table.counts[self.storage as usize] += self.added;
    }
}

impl Partition {
    /// Merges the complete list of a storage's FINALIZED replicas for a key range in this
    /// partition. Known replicas that are not listed are removed.
    ///
    /// A known replica costs one comparison, and a new replica costs one push. To detect missing
    /// replicas, this compares the number of known replicas in the report with the number of
    /// replicas that the table records for the storage. If the counts match, the map does not have
    /// to be searched, which keeps small reports cheap.
    pub(crate) fn merge(
        &mut self,
        report: Reported<'_>,
        cx: &mut Context<'_>,
    ) -> Result<MergeTally, Unsorted> {
        let storage = report.storage;
        self.forget_remembered(storage, report.keys, cx.view);
        let mut tally = MergeTally::default();
        let mut slow_path: Vec<Block> = Vec::new();
        let known = self.merge_sorted(report, cx.view, &mut slow_path, &mut tally)?;
        let is_whole_partition = report.keys == partition_keys(self.index);
        if !is_whole_partition
            || u64::from(self.table.count(storage)) != known
            || !report.newer.is_empty()
        {
            for key in self.missing_from(report) {
                self.change_block(key, |partition| {
                    partition.remove_replica(key, storage, cx);
                });
                tally.removed += 1;
            }
        }
        if !self.corrupt.is_empty() {
            let unlisted: Vec<u64> = self
                .corrupt
                .range(report.keys.0..=report.keys.1)
                .filter(|(key, replicas)| {
                    replicas.iter().any(|replica| replica.storage == storage)
                        && !report.is_newer(**key)
                        && !report.contains(**key)
                })
                .map(|(key, _)| *key)
                .collect();
            for key in unlisted {
                self.change_block(key, |partition| {
                    partition.drop_corrupt(key, |replica| replica.storage != storage);
                });
            }
        }
        for block in slow_path {
            let before = cx.effects.len();
            self.change_block(mix(block.id), |partition| {
                partition.reported(storage, block, ReplicaState::Finalized, cx);
            });
            let unknown = cx.effects[before..]
                .iter()
                .any(|effect| matches!(effect, Effect::Unknown { .. }));
            tally.unknown += u64::from(unknown);
        }
        Ok(tally)
    }

    /// Walks the report and the table together. Returns how many of the listed replicas are now in
    /// the table, and adds those that need the general path to `slow_path`.
    fn merge_sorted(
        &mut self,
        report: Reported<'_>,
        view: &View<'_>,
        slow_path: &mut Vec<Block>,
        tally: &mut MergeTally,
    ) -> Result<u64, Unsorted> {
        let storage = report.storage;
        self.table.ensure_storages(storage as usize + 1);
        // On a standby, earlier reports for a block may be waiting for edits. Disable the fast path
        // in that case, because those reports must be applied first.
        let mut fast = FastPath::new(storage, view, self.counters);
        fast.allowed = view.active || self.queued.is_empty();
        let mut known = 0u64;
        let (mut floor, ceiling) = report.keys;
        let (mut bucket, mut at) = (usize::MAX, 0);
        for chunk in report.chunks {
            for raw in chunk.chunks_exact(ReportEntries::ENTRY_LEN) {
                let block = entry_at(raw);
                let key = mix(block.id);
                if key < floor || key > ceiling {
                    fast.finish(self);
                    return Err(Unsorted { block: block.id });
                }
                // The next key must be greater. Saturate, because the largest possible key has no
                // successor.
                floor = key.saturating_add(1);
                tally.replicas += 1;
                if report.is_newer(key) {
                    continue;
                }
                let key_bucket = self.table.bucket_of(key);
                if key_bucket != bucket {
                    (bucket, at) = (key_bucket, 0);
                }
                let entries = &mut self.table.buckets[key_bucket];
                while at < entries.len() && entries[at].key < key {
                    at += 1;
                }
                let Some(entry) = entries.get_mut(at).filter(|entry| entry.key == key) else {
                    slow_path.push(block);
                    continue;
                };
                let has = has(entry, storage, &self.table.spill);
                if entry.is_complete() && entry.matches(&block) {
                    if has {
                        known += 1;
                        continue;
                    }
                    if fast.add(entry, view) {
                        known += 1;
                        self.digests.add(storage, key, &block);
                        tally.added += 1;
                        continue;
                    }
                }
                known += u64::from(has);
                slow_path.push(block);
            }
        }
        fast.finish(self);
        Ok(known)
    }

    /// Adds replicas of the blocks in `keys`, as if [`Self::merge`] had processed a report that
    /// lists them with their current generation stamps and lengths. `keys` must be sorted, and
    /// `sums` holds their combined digests, if known. Returns the number of replicas added and the
    /// keys that need the general path.
    pub(super) fn merge_keys(
        &mut self,
        storage: u32,
        keys: &[u64],
        sums: Option<&Leaves>,
        view: &View<'_>,
    ) -> (u64, Vec<u64>) {
        self.table.ensure_storages(storage as usize + 1);
        let mut fast = FastPath::new(storage, view, self.counters);
        fast.allowed = self.queued.is_empty();
        let (mut added, mut slow_path) = (0, Vec::new());
        let (mut bucket, mut at) = (usize::MAX, 0);
        for key in keys {
            let key_bucket = self.table.bucket_of(*key);
            if key_bucket != bucket {
                (bucket, at) = (key_bucket, 0);
            }
            let entries = &mut self.table.buckets[key_bucket];
            while at < entries.len() && entries[at].key < *key {
                at += 1;
            }
            let Some(entry) = entries.get_mut(at).filter(|entry| entry.key == *key) else {
                continue;
            };
            if !has(entry, storage, &self.table.spill) && fast.add(entry, view) {
                if sums.is_none() {
                    let block = entry.block();
                    self.digests.add(storage, *key, &block);
                }
                added += 1;
            } else {
                slow_path.push(*key);
            }
        }
        fast.finish(self);
        match sums {
            Some(sums) if added == keys.len() as u64 => self.digests.add_leaves(storage, sums),
            Some(_) => {
                // Skip the keys in `slow_path`, because the general path adds their digests.
                let mut others = slow_path.iter().peekable();
                for entry in self.table.walk(keys) {
                    if others.next_if(|other| **other == entry.key).is_none() {
                        self.digests.add(storage, entry.key, &entry.block());
                    }
                }
            }
            None => {}
        }
        (added, slow_path)
    }

    /// Returns the keys of replicas that are recorded for a storage but missing from its report.
    fn missing_from(&self, report: Reported<'_>) -> Vec<u64> {
        let mut listed = report
            .chunks
            .iter()
            .flat_map(|chunk| chunk.chunks_exact(ReportEntries::ENTRY_LEN))
            .map(|raw| mix(entry_at(raw).id))
            .peekable();
        let mut missing = Vec::new();
        let (first, last) = report.keys;
        for key in self.table.keys_between(report.storage, first, last) {
            while listed.next_if(|listed| *listed < key).is_some() {}
            if listed.peek() != Some(&key) && !report.is_newer(key) {
                missing.push(key);
            }
        }
        missing
    }
}
