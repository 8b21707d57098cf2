//! A partition's main table, which is a hash table that keeps its keys sorted.
//!
//! `mix` distributes IDs evenly, so a key's leading bits select one of many small, sorted buckets.
//! A lookup reads a single bucket. A full report is sorted by the same key, so it can be compared
//! with all buckets in one pass.

use super::digests::PartitionDigests;
use super::entry::{Entry, INLINE, REPLICAS_MAX};
use super::loading::Piece;
use super::merge::has;
use super::remembered::Remembered;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// The number of buckets doubles when the average bucket size reaches this value.
const BUCKET_MAX: usize = 64;
/// The number of entries by which a full bucket grows. The step is small to limit the unused
/// capacity in each bucket.
const BUCKET_STEP: usize = 4;

#[derive(Debug)]
pub(crate) struct BlockTable {
    pub(super) buckets: Vec<Vec<Entry>>,
    bits: u32,
    len: usize,
    /// The replicas that do not fit inline in their block's entry.
    pub(super) spill: BTreeMap<u64, Vec<u32>>,
    /// The number of replicas in this table, indexed by storage. If the number of known replicas in
    /// a storage's report equals this count, no replica is missing and the table does not need to
    /// be searched.
    pub(super) counts: Vec<u32>,
    /// Unsorted entries loaded from an image. They are sorted when the table is first used, which
    /// is ten times faster than inserting them one by one.
    staged: Vec<Piece>,
}

impl BlockTable {
    pub(super) fn new() -> Self {
        Self {
            buckets: alloc::vec![Vec::new()],
            bits: 0,
            len: 0,
            spill: BTreeMap::new(),
            counts: Vec::new(),
            staged: Vec::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        let staged = self.staged.iter().map(|piece| piece.entries.len());
        self.len + staged.sum::<usize>()
    }

    /// Adds unsorted entries from an image.
    pub(super) fn add_piece(&mut self, piece: Piece) {
        self.staged.push(piece);
    }

    /// Returns the unsorted batch that collects entries loaded one at a time.
    pub(super) fn open_piece(&mut self) -> &mut Piece {
        if self.staged.is_empty() {
            self.staged.push(Piece::default());
        }
        self.staged
            .last_mut()
            .expect("at least one piece is staged")
    }

    pub(super) fn is_staged(&self) -> bool {
        self.staged.iter().any(|piece| !piece.entries.is_empty())
    }

    /// Returns the number of replica locations that the image supplied for the unsorted entries.
    pub(super) fn staged_locations(&self) -> usize {
        self.staged.iter().map(Piece::image_indices).sum()
    }

    /// Sorts the staged entries into the table and moves the replica locations loaded from the
    /// image to `remembered`. Returns the entries that were dropped as duplicates.
    pub(super) fn unstage(
        &mut self,
        remembered: &mut Remembered,
        digests: &PartitionDigests,
    ) -> Vec<Entry> {
        let staged = core::mem::take(&mut self.staged);
        let mut duplicates = Vec::new();
        if self.len > 0 {
            // These blocks were loaded after the table's first use. That is rare, so just drop the
            // replica locations that the image recorded for them.
            for mut entry in staged.into_iter().flat_map(|piece| piece.entries) {
                entry.clear_image_indices();
                if self.get(entry.key).is_some() {
                    duplicates.push(entry);
                } else {
                    self.insert(entry);
                }
            }
            return duplicates;
        }
        let len: usize = staged.iter().map(|piece| piece.entries.len()).sum();
        while len >= BUCKET_MAX << self.bits && self.bits < 40 {
            self.bits += 1;
        }
        // Keys are evenly distributed, so each bucket has only a few entries to sort.
        let mut counts = alloc::vec![0usize; 1 << self.bits];
        for entry in staged.iter().flat_map(|piece| &piece.entries) {
            counts[self.bucket_of(entry.key)] += 1;
        }
        let mut buckets: Vec<Vec<Entry>> = counts
            .into_iter()
            .map(|count| Vec::with_capacity(count + BUCKET_STEP / 2))
            .collect();
        let mut overflow = Vec::new();
        for piece in staged {
            overflow.extend(piece.overflow);
            for entry in piece.entries {
                buckets[self.bucket_of(entry.key)].push(entry);
            }
        }
        let mut image_indices = !overflow.is_empty();
        for bucket in &mut buckets {
            bucket.sort_unstable_by_key(|entry| entry.key);
            bucket.dedup_by(|second, first| {
                let same = second.key == first.key;
                if same {
                    duplicates.push(second.clone());
                }
                same
            });
            self.len += bucket.len();
            image_indices |= bucket
                .iter()
                .any(|entry| entry.image_indices().next().is_some());
        }
        if image_indices {
            overflow.sort_unstable();
            let inline = buckets.iter().flatten().flat_map(Entry::image_indices);
            remembered
                .reserve_lists(inline.chain(overflow.iter().map(|(_, image_index)| *image_index)));
            let mut overflow = overflow.into_iter().peekable();
            for entry in buckets.iter().flatten() {
                let mut entry_indices: SmallVec<[u32; 8]> = entry.image_indices().collect();
                while let Some((_, image_index)) = overflow.next_if(|(key, _)| *key == entry.key) {
                    entry_indices.push(image_index);
                }
                if !entry_indices.is_empty() {
                    let closed = entry.is_complete();
                    let digest = closed.then(|| digests.hash(&entry.block()));
                    remembered.fill(entry.key, &entry_indices, digest);
                }
            }
        }
        for entry in buckets.iter_mut().flatten() {
            entry.clear_image_indices();
        }
        self.buckets = buckets;
        duplicates
    }

    /// Returns the size of the buckets in bytes, including spare capacity.
    pub(crate) fn allocated(&self) -> usize {
        self.buckets.capacity() * size_of::<Vec<Entry>>()
            + self
                .buckets
                .iter()
                .map(|bucket| bucket.capacity() * size_of::<Entry>())
                .sum::<usize>()
    }

    /// Returns a key's bucket, which is selected by the bits that follow the eight partition bits.
    pub(super) fn bucket_of(&self, key: u64) -> usize {
        ((key << 8).checked_shr(64 - self.bits).unwrap_or(0)) as usize
    }

    pub(crate) fn get(&self, key: u64) -> Option<&Entry> {
        let mut staged = self.staged.iter().flat_map(|piece| &piece.entries);
        if let Some(entry) = staged.find(|entry| entry.key == key) {
            return Some(entry);
        }
        let bucket = &self.buckets[self.bucket_of(key)];
        bucket
            .binary_search_by_key(&key, |entry| entry.key)
            .ok()
            .map(|at| &bucket[at])
    }

    /// Returns the entries for `keys`, skipping any that do not exist. `keys` must be sorted,
    /// because this makes a single pass over the buckets.
    pub(super) fn walk<'a>(&'a self, keys: &'a [u64]) -> impl Iterator<Item = &'a Entry> {
        let (mut bucket, mut at) = (usize::MAX, 0);
        keys.iter().filter_map(move |key| {
            let key_bucket = self.bucket_of(*key);
            if key_bucket != bucket {
                (bucket, at) = (key_bucket, 0);
            }
            let entries = &self.buckets[key_bucket];
            while at < entries.len() && entries[at].key < *key {
                at += 1;
            }
            entries.get(at).filter(|entry| entry.key == *key)
        })
    }

    pub(crate) fn get_mut(&mut self, key: u64) -> Option<&mut Entry> {
        let at = self.bucket_of(key);
        let bucket = &mut self.buckets[at];
        match bucket.binary_search_by_key(&key, |entry| entry.key) {
            Ok(at) => Some(&mut bucket[at]),
            Err(_) => None,
        }
    }

    /// Adds an entry. Returns `false` without changing anything if the key already exists.
    pub(crate) fn insert(&mut self, entry: Entry) -> bool {
        if self.len >= BUCKET_MAX << self.bits && self.bits < 40 {
            self.grow();
        }
        let at = self.bucket_of(entry.key);
        let bucket = &mut self.buckets[at];
        match bucket.binary_search_by_key(&entry.key, |entry| entry.key) {
            Ok(_) => false,
            Err(at) => {
                if bucket.len() == bucket.capacity() {
                    bucket.reserve_exact(BUCKET_STEP);
                }
                bucket.insert(at, entry);
                self.len += 1;
                true
            }
        }
    }

    fn grow(&mut self) {
        let mut buckets = Vec::with_capacity(self.buckets.len() * 2);
        for bucket in core::mem::take(&mut self.buckets) {
            // The next key bit splits a sorted bucket into two sorted halves.
            let bit = 1u64 << (64 - 8 - 1 - self.bits);
            let at = bucket.partition_point(|entry| entry.key & bit == 0);
            // Copy both halves, because many allocators do not release memory when a vector shrinks
            // in place.
            buckets.push(bucket_with_spare_capacity(&bucket[..at]));
            buckets.push(bucket_with_spare_capacity(&bucket[at..]));
        }
        self.buckets = buckets;
        self.bits += 1;
    }

    /// Removes an entry and returns it along with its replicas.
    pub(crate) fn remove(&mut self, key: u64) -> Option<(Entry, Vec<u32>)> {
        let replicas = self.replicas(key);
        let at = self.bucket_of(key);
        let bucket = &mut self.buckets[at];
        let at = bucket.binary_search_by_key(&key, |entry| entry.key).ok()?;
        let entry = bucket.remove(at);
        if bucket.capacity() > bucket.len() + 8 * BUCKET_STEP {
            bucket.shrink_to(bucket.len() + BUCKET_STEP);
        }
        self.len -= 1;
        self.spill.remove(&key);
        for storage in &replicas {
            self.counts[*storage as usize] -= 1;
        }
        Some((entry, replicas))
    }

    /// Returns the number of replicas that a storage has in this partition.
    pub(crate) fn count(&self, storage: u32) -> u32 {
        self.counts.get(storage as usize).copied().unwrap_or(0)
    }

    /// Returns [`Self::count`] for every storage, by index. Trailing storages may be omitted.
    pub(crate) fn counts(&self) -> &[u32] {
        &self.counts
    }

    /// Grows `counts` to cover all storage indices below `storages`.
    pub(super) fn ensure_storages(&mut self, storages: usize) {
        if self.counts.len() < storages {
            self.counts.resize(storages, 0);
        }
    }

    /// Returns all of a block's replicas in order of arrival.
    pub(crate) fn replicas(&self, key: u64) -> Vec<u32> {
        let Some(entry) = self.get(key) else {
            return Vec::new();
        };
        let mut all = entry.inline().to_vec();
        if usize::from(entry.count) > INLINE
            && let Some(overflow) = self.spill.get(&key)
        {
            all.extend_from_slice(overflow);
        }
        all
    }

    pub(crate) fn contains(&self, entry: &Entry, storage: u32) -> bool {
        has(entry, storage, &self.spill)
    }

    /// Adds a replica, which must not already be present. Returns `false` if the block is unknown
    /// or has the maximum number of replicas.
    pub(super) fn add_replica(&mut self, key: u64, storage: u32) -> bool {
        self.ensure_storages(storage as usize + 1);
        let Some(entry) = self.get_mut(key) else {
            return false;
        };
        if entry.count >= REPLICAS_MAX {
            return false;
        }
        let at = usize::from(entry.count);
        entry.count += 1;
        if at < INLINE {
            entry.set_replica(at, storage);
        } else {
            self.spill.entry(key).or_default().push(storage);
        }
        self.counts[storage as usize] += 1;
        true
    }

    /// Removes a replica. Returns `false` if it was not present.
    pub(super) fn remove_replica(&mut self, key: u64, storage: u32) -> bool {
        let mut all = self.replicas(key);
        let Some(at) = all.iter().position(|other| *other == storage) else {
            return false;
        };
        all.remove(at);
        if all.len() > INLINE {
            self.spill.insert(key, all[INLINE..].to_vec());
        } else {
            self.spill.remove(&key);
        }
        if let Some(entry) = self.get_mut(key) {
            entry.count -= 1;
            for (at, storage) in all.iter().take(INLINE).enumerate() {
                entry.set_replica(at, *storage);
            }
        }
        self.counts[storage as usize] -= 1;
        true
    }

    /// Iterates over the entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.buckets.iter().flatten()
    }

    /// Iterates over the entries with keys greater than `key`, in key order.
    pub(crate) fn after(&self, key: u64) -> impl Iterator<Item = &Entry> {
        self.buckets[self.bucket_of(key)..]
            .iter()
            .flatten()
            .filter(move |entry| entry.key > key)
    }
}

/// Creates a bucket with the given entries and capacity for a few more.
fn bucket_with_spare_capacity(entries: &[Entry]) -> Vec<Entry> {
    let mut bucket = Vec::with_capacity(entries.len() + BUCKET_STEP);
    bucket.extend_from_slice(entries);
    bucket
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::{Block, BlockId, BlockState, GenerationStamp, InodeId, U48, mix, unmix};

    fn entry(id: u64) -> Entry {
        let block = Block {
            id: BlockId(id),
            generation_stamp: GenerationStamp(1),
            length: id & U48::MAX,
        };
        Entry::new(mix(block.id), block, InodeId(2), 3, BlockState::Complete)
    }

    #[test]
    fn entries_stay_sorted_across_inserts_and_removals() {
        // All keys are in one partition, so only the bits after the partition bits spread them
        // across buckets.
        let ids: Vec<u64> = (0..40_000u64)
            .map(|n| unmix((7 << 56) | (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8)).0)
            .collect();
        let mut table = BlockTable::new();
        for id in &ids {
            assert!(table.insert(entry(*id)));
            assert!(
                !table.insert(entry(*id)),
                "a duplicate key should be rejected"
            );
        }
        assert_eq!(table.len(), ids.len());
        assert!(
            table
                .iter()
                .zip(table.iter().skip(1))
                .all(|(a, b)| a.key < b.key)
        );
        assert!(table.buckets.len() >= ids.len() / BUCKET_MAX);
        for id in &ids {
            assert_eq!(table.get(mix(BlockId(*id))).unwrap().block().id.0, *id);
        }
        let overhead = table.allocated() as f64 / (ids.len() * size_of::<Entry>()) as f64;
        assert!(overhead < 1.25, "{overhead}");
        for id in ids.iter().step_by(2) {
            assert!(table.remove(mix(BlockId(*id))).is_some());
        }
        assert_eq!(table.iter().count(), ids.len() / 2);
        let half = mix(BlockId(ids[1]));
        assert!(table.after(half).all(|entry| entry.key > half));
    }

    #[test]
    fn replicas_spill_past_three_and_move_back_inline() {
        let mut table = BlockTable::new();
        table.insert(entry(1));
        let key = mix(BlockId(1));
        for storage in 0..6 {
            assert!(table.add_replica(key, storage));
        }
        assert_eq!(table.replicas(key), [0, 1, 2, 3, 4, 5]);
        assert!(table.remove_replica(key, 1));
        assert!(!table.remove_replica(key, 1));
        assert_eq!(table.replicas(key), [0, 2, 3, 4, 5]);
        assert!(table.contains(table.get(key).unwrap(), 5));
        for storage in [0, 5, 3, 4] {
            assert!(table.remove_replica(key, storage));
        }
        assert_eq!(table.replicas(key), [2]);
        assert!(table.spill.is_empty());
        assert_eq!(table.counts, [0, 0, 1, 0, 0, 0]);
        assert_eq!(table.remove(key).unwrap().1, [2]);
        assert_eq!(table.count(2), 0);
    }
}
