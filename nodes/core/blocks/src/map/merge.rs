//! Merges a full report into a partition. Both are sorted by the same key, so a single pass is
//! enough.

use super::by_storage::{Additions, Holdings};
use super::entry::{Entry, INLINE};
use super::partition::Partition;
use super::table::Slot;
use super::view::{Context, Effect, View};
use super::{PREFETCH_BATCH, prefetch};
use crate::datanodes::Standing;
use alloc::vec::Vec;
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

/// Decodes one packed entry.
#[inline]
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

/// The part of a report that falls in a range of keys.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reported<'a> {
    pub(crate) storage: u32,
    /// The packed entries.
    pub(crate) entries: &'a [u8],
    /// The inclusive range, which consists of whole leaves of the digest tree.
    pub(crate) keys: (u64, u64),
    /// The sorted keys of replicas that changed after the report was generated. The report's
    /// information about these replicas is ignored.
    pub(crate) newer: &'a [u64],
}

impl Reported<'_> {
    /// Returns the number of replicas listed.
    pub(super) fn replicas(&self) -> usize {
        self.entries.len() / ReportEntries::ENTRY_LEN
    }

    pub(super) fn blocks(self) -> impl Iterator<Item = Block> {
        let (entries, _) = self.entries.as_chunks::<{ ReportEntries::ENTRY_LEN }>();
        entries.iter().map(|raw| entry_at(raw))
    }

    /// Returns the first block that is out of order, out of range or listed twice.
    pub(crate) fn find_unsorted(&self) -> Option<BlockId> {
        let mut previous = self.keys.0.checked_sub(1);
        self.blocks().map(|block| block.id).find(|id| {
            let key = mix(*id);
            previous.replace(key).is_some_and(|it| it >= key) || key > self.keys.1
        })
    }

    /// Splits the report at the boundaries that divide all keys into `width` equal ranges.
    pub(super) fn split(self, width: usize) -> impl Iterator<Item = Self> {
        debug_assert!(width.is_power_of_two());
        let mut rest = Some(self);
        core::iter::from_fn(move || {
            let mut head = rest.take()?;
            let last = head.keys.0 | (u64::MAX >> width.ilog2());
            if last < head.keys.1 {
                let at = entries_below(head.entries, last + 1) * ReportEntries::ENTRY_LEN;
                let (below, entries) = head.entries.split_at(at);
                let keys = (last + 1, head.keys.1);
                rest = Some(Self {
                    entries,
                    keys,
                    ..head
                });
                (head.entries, head.keys.1) = (below, last);
            }
            Some(head)
        })
    }

    pub(crate) fn is_newer(&self, key: u64) -> bool {
        !self.newer.is_empty() && self.newer.binary_search(&key).is_ok()
    }

    fn contains(&self, key: u64) -> bool {
        self.find(key).is_some()
    }

    /// Returns the replica listed under `key`, if any.
    pub(crate) fn find(&self, key: u64) -> Option<Block> {
        let at = entries_below(self.entries, key) * ReportEntries::ENTRY_LEN;
        let block = entry_at(self.entries.get(at..at + ReportEntries::ENTRY_LEN)?);
        (mix(block.id) == key).then_some(block)
    }
}

/// Adds replicas for one storage without going through the general path, [`Partition::reported`].
/// This works for COMPLETE blocks with no side table data, which covers nearly all blocks.
pub(super) struct FastPath<'a> {
    storage: u32,
    /// All storages of the same DataNode.
    siblings: &'a [u32],
    /// The lowest and highest sibling. A DataNode's storages are usually numbered consecutively, so
    /// this rules out nearly all others without a search.
    bounds: (u32, u32),
    min_replication: usize,
    is_any_node_leaving: bool,
}

impl<'a> FastPath<'a> {
    pub(super) fn new(storage: u32, view: &View<'a>) -> Self {
        let siblings = &view.nodes.owner(storage).storages;
        let widen = |(low, high): (u32, u32), it: &u32| (low.min(*it), high.max(*it));
        Self {
            storage,
            siblings,
            bounds: siblings.iter().fold((storage, storage), widen),
            min_replication: view.config.min_replication.into(),
            is_any_node_leaving: view.nodes.leaving() > 0,
        }
    }

    #[cold]
    fn is_on_same_node(&self, other: u32) -> bool {
        other == self.storage || self.siblings.contains(&other)
    }

    #[cold]
    fn are_all_in_service(&self, entry: &Entry, view: &View<'_>) -> bool {
        let is_leaving = |it: u32| view.nodes.owner(it).standing(entry.key) != Standing::InService;
        !is_leaving(self.storage) && !entry.any_inline(is_leaving)
    }

    /// Adds a replica that has the right generation stamp and length. The caller must index it.
    /// Returns `false` without changing anything if the replica is known or needs the general path.
    /// `confirmation.rs` must be able to roll back whatever this changes.
    #[inline(always)]
    pub(super) fn add(&self, partition: &mut Partition, slot: Slot, cx: &mut Context<'_>) -> bool {
        let entry = partition.table.at_mut(slot);
        let (count, wanted) = (usize::from(entry.count), entry.target());
        let (low, high) = self.bounds;
        let is_eligible = entry.is_plain()
            && count < INLINE.min(wanted)
            && !entry.any_inline(|it| it.wrapping_sub(low) <= high - low && self.is_on_same_node(it))
            // Earlier reports that are waiting for edits must be applied first.
            && !partition.queued.contains_key(&entry.key)
            && (!self.is_any_node_leaving || self.are_all_in_service(entry, cx.view));
        if !is_eligible {
            return false;
        }
        entry.set_replica(count, self.storage);
        entry.count += 1;
        if entry.is_member() {
            cx.effects.push(Effect::MemberChanged {
                block: entry.block().id,
                hint: None,
            });
        } else {
            let counters = &mut partition.counters;
            if count == 0 {
                counters.missing -= 1;
            }
            if count + 1 == self.min_replication && !entry.is_empty() {
                counters.safe += 1;
            }
            if count + 1 == wanted {
                counters.under -= 1;
            }
        }
        if count + 1 == wanted && partition.is_in_order(partition.table.at(slot), cx.view) {
            partition.table.set_flag(slot, false);
        }
        true
    }
}

impl Partition {
    /// Merges the complete list of a storage's FINALIZED replicas for a key range in this
    /// partition. Known replicas that are not listed are removed.
    ///
    /// A known replica costs one comparison, and a new replica costs one push. To detect missing
    /// replicas, this compares the number of known replicas in the report with the number of
    /// replicas in the storage's index. The caller must index the replicas in `added`.
    pub(super) fn merge(
        &mut self,
        report: Reported<'_>,
        holdings: &Holdings,
        added: &mut Additions,
        cx: &mut Context<'_>,
    ) -> MergeTally {
        let storage = report.storage;
        let mut slow_path: Vec<Block> = Vec::new();
        let known = self.merge_sorted(report, &mut slow_path, added, cx);
        let mut tally = MergeTally::default();
        if holdings.good.between(report.keys).count() != known {
            for key in self.missing_from(report, holdings) {
                self.change_block(key, |partition| {
                    partition.remove_replica(key, storage, cx);
                });
                tally.removed += 1;
            }
        }
        for &key in holdings.others.range(report.keys.0..=report.keys.1) {
            if self.corrupt.contains_key(&key) && !report.is_newer(key) && !report.contains(key) {
                self.change_block(key, |partition| {
                    partition.drop_unlisted_corrupt(key, storage, cx);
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
        tally
    }

    /// Walks the report and the table together. Returns how many of the listed replicas were known,
    /// and adds those that need the general path to `slow_path`.
    fn merge_sorted(
        &mut self,
        report: Reported<'_>,
        slow_path: &mut Vec<Block>,
        added: &mut Additions,
        cx: &mut Context<'_>,
    ) -> usize {
        let fast = FastPath::new(report.storage, cx.view);
        // A dense report reads the table sequentially, which the processor prefetches by itself.
        let is_sparse = report.replicas() * 8 < self.table.len();
        let (mut known, mut previous) = (0, None);
        let (entries, _) = report.entries.as_chunks::<{ ReportEntries::ENTRY_LEN }>();
        for batch in entries.chunks(PREFETCH_BATCH) {
            let blocks = batch.iter().map(|raw| entry_at(raw));
            if is_sparse {
                prefetch(blocks.clone().map(|it| self.table.neighborhood(mix(it.id))));
            }
            for block in blocks {
                let key = mix(block.id);
                if report.is_newer(key) {
                    continue;
                }
                previous = self.table.find_after(previous, key);
                let Some(slot) = previous else {
                    slow_path.push(block);
                    continue;
                };
                let entry = self.table.at(slot);
                let matches = entry.is_complete() && entry.matches(&block);
                if matches && fast.add(self, slot, cx) {
                    added.push(key, self.digest_key.hash(&block));
                    continue;
                }
                let is_known = self.table.contains(self.table.at(slot), report.storage);
                known += usize::from(is_known);
                if !(matches && is_known) {
                    slow_path.push(block);
                }
            }
        }
        known
    }

    /// Returns the keys of replicas that are recorded for a storage but missing from its report.
    fn missing_from(&self, report: Reported<'_>, holdings: &Holdings) -> Vec<u64> {
        let mut listed = report.blocks().map(|it| mix(it.id)).peekable();
        let mut missing = Vec::new();
        let mut prefixes: Vec<u32> = holdings.good.between(report.keys).collect();
        prefixes.dedup();
        let keys = |prefix| self.table.keys_with_prefix(prefix, report.storage);
        for key in prefixes.into_iter().flat_map(keys) {
            while listed.next_if(|listed| *listed < key).is_some() {}
            if listed.peek() != Some(&key) && !report.is_newer(key) {
                missing.push(key);
            }
        }
        missing
    }
}
