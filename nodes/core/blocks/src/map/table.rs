//! A partition's main table, which is a hash table that keeps its keys sorted.
//!
//! `mix` distributes IDs evenly, so a key's leading bits select one of many small, sorted buckets.
//! A lookup reads a single bucket. A full report is sorted by the same key, so it can be compared
//! with all buckets in one pass.

use super::entry::{Entry, INLINE, REPLICAS_MAX};
use super::loading::Piece;
use super::prefixes::{first_key, prefix_of};
use super::remembered::Location;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cell::Cell;

/// The number of buckets doubles when the average bucket size reaches this value.
const BUCKET_MAX: usize = 64;
/// The number of entries by which a full bucket grows. The step is small to limit the unused
/// capacity in each bucket.
const BUCKET_STEP: usize = 4;

/// Maximum number of bits that select a bucket. Keys with the same prefix must share a bucket.
const BITS_MAX: u32 = 24;

#[derive(Debug, Default)]
struct Bucket {
    entries: Vec<Entry>,
    /// The number of flagged entries.
    flagged: usize,
}

impl Bucket {
    /// Creates a bucket with the given entries and capacity for a few more.
    fn with(source: &[Entry]) -> Self {
        let mut entries = Vec::with_capacity(source.len() + BUCKET_STEP);
        entries.extend_from_slice(source);
        Self {
            entries,
            flagged: source.iter().filter(|it| it.is_flagged()).count(),
        }
    }
}

/// The position of an entry, which is valid until an entry is inserted or removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    bucket: usize,
    at: usize,
}

/// A lookup that reads one entry at a time, so that many can be interleaved. Its moves do not branch
/// on the keys, and affect only how much is left for [`BlockTable::finish`].
pub(super) struct Search<'a> {
    pub(super) key: u64,
    entries: &'a [Entry],
    slot: Slot,
    /// The number of bits that selected the bucket.
    bits: u32,
}

impl Search<'_> {
    pub(super) fn entry(&self) -> Option<&Entry> {
        self.entries.get(self.slot.at)
    }

    /// Skips as many entries as are expected between the current one and the key.
    pub(super) fn interpolate(&mut self) {
        let gap = self.gap();
        let fraction = gap >> (BITS_MAX - self.bits);
        self.advance(((fraction * self.entries.len() as i64) >> 32) + i64::from(gap > 0));
    }

    /// Moves one entry toward the key.
    pub(super) fn step(&mut self) {
        self.advance(self.gap().signum());
    }

    fn gap(&self) -> i64 {
        self.entry()
            .map_or(0, |it| self.key.wrapping_sub(it.key) as i64)
    }

    fn advance(&mut self, by: i64) {
        let last = self.entries.len() as i64 - 1;
        self.slot.at = (self.slot.at as i64 + by).min(last).max(0) as usize;
    }
}

#[derive(Debug)]
pub(crate) struct BlockTable {
    buckets: Vec<Bucket>,
    bits: u32,
    /// The buckets from this one on have not been split since the table doubled, so each even
    /// bucket still holds the entries of its odd neighbor.
    unsplit: usize,
    len: usize,
    /// The number of flagged entries.
    flagged: usize,
    /// The number of [exposed](Entry::is_exposed) entries.
    exposed: u64,
    /// The number of entries that have been looked up or iterated over.
    visits: Cell<u64>,
    /// The replicas that do not fit inline in their block's entry.
    spill: BTreeMap<u64, Vec<u32>>,
    /// Unsorted entries loaded from an image. They are sorted when the table is first used, which
    /// is ten times faster than inserting them one by one.
    staged: Vec<Piece>,
}

impl BlockTable {
    pub(super) fn new() -> Self {
        Self {
            buckets: alloc::vec![Bucket::default()],
            bits: 0,
            unsplit: 1,
            flagged: 0,
            exposed: 0,
            visits: Cell::new(0),
            len: 0,
            spill: BTreeMap::new(),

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

    pub(super) fn pieces(&self) -> &[Piece] {
        &self.staged
    }

    pub(super) fn is_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Iterates over the image indices of all unsorted locations.
    pub(super) fn staged_locations(&self) -> impl Iterator<Item = u32> {
        self.staged.iter().flat_map(Piece::image_indices)
    }

    /// Sorts the staged entries into the table, and passes the replica locations loaded from the
    /// image to `remember`, by key. Returns the entries that were dropped as duplicates.
    pub(super) fn unstage(&mut self, mut remember: impl FnMut(Location, u32)) -> Vec<Entry> {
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
                    let key = entry.key;
                    self.insert(entry);
                    if let Ok(slot) = self.find(key) {
                        self.set_flag(slot, true);
                    }
                }
            }
            return duplicates;
        }
        let len: usize = staged.iter().map(|piece| piece.entries.len()).sum();
        while len >= BUCKET_MAX << self.bits && self.bits < BITS_MAX {
            self.bits += 1;
        }
        self.unsplit = 1 << self.bits;
        let mut sizes = alloc::vec![0_usize; 1 << self.bits];
        for piece in &staged {
            for entry in &piece.entries {
                sizes[self.bucket_of(entry.key).0] += 1;
            }
        }
        // A large partition does not fit in the processor's cache, but the ends of its buckets do.
        let with_room = |size: usize| Vec::with_capacity(size + BUCKET_STEP / 2);
        let mut buckets: Vec<Vec<Entry>> = sizes.into_iter().map(with_room).collect();
        let mut overflow = Vec::new();
        for piece in staged {
            for entry in &piece.entries {
                entry.append_to(&mut buckets[self.bucket_of(entry.key).0]);
            }
            overflow.extend(piece.overflow);
        }
        overflow.sort_unstable();
        let (mut overflow, mut scratch) = (overflow.as_slice(), Vec::new());
        self.buckets = Vec::with_capacity(buckets.len());
        for mut entries in buckets {
            sort_bucket(&mut entries, self.bits, &mut scratch);
            entries.dedup_by(|later, first| {
                if later.key == first.key {
                    duplicates.push(later.clone());
                }
                later.key == first.key
            });
            for (at, entry) in entries.iter_mut().enumerate() {
                let hint = at as u8;
                while let Some((&(key, image_index), rest)) = overflow.split_first()
                    && key <= entry.key
                {
                    remember(Location { key, hint }, image_index);
                    overflow = rest;
                }
                let key = entry.key;
                for image_index in entry.image_indices() {
                    remember(Location { key, hint }, image_index);
                }
                entry.clear_image_indices();
                // The block has no replicas yet.
                entry.toggle_flag();
            }
            self.len += entries.len();
            self.buckets.push(Bucket {
                flagged: entries.len(),
                entries,
            });
        }
        self.flagged = self.len;
        for &(key, image_index) in overflow {
            remember(Location { key, hint: 0 }, image_index);
        }
        duplicates
    }

    /// Returns the size of the buckets in bytes, including spare capacity.
    pub(crate) fn allocated(&self) -> usize {
        self.buckets.capacity() * size_of::<Bucket>()
            + self
                .buckets
                .iter()
                .map(|bucket| bucket.entries.capacity() * size_of::<Entry>())
                .sum::<usize>()
    }

    pub(super) fn visits(&self) -> u64 {
        self.visits.get()
    }

    pub(super) fn visit(&self) {
        self.visits.set(self.visits.get() + 1);
    }

    /// Returns a key's bucket, and how many of the bits after the eight partition bits select it.
    #[inline]
    fn bucket_of(&self, key: u64) -> (usize, u32) {
        let bucket = (key << 8 >> 32 << self.bits >> 32) as usize;
        if bucket < self.unsplit {
            (bucket, self.bits)
        } else {
            (bucket & !1, self.bits - 1)
        }
    }

    /// Returns the slot that a key would have if the keys in its bucket were spaced evenly.
    #[inline]
    fn estimate(&self, key: u64) -> Slot {
        let (bucket, bits) = self.bucket_of(key);
        let fraction = key << 8 << bits >> 32;
        Slot {
            bucket,
            at: ((fraction * self.buckets[bucket].entries.len() as u64) >> 32) as usize,
        }
    }

    /// Returns the slot that a remembered block has unless its bucket has changed.
    #[inline]
    fn hinted(&self, location: Location) -> Slot {
        Slot {
            bucket: self.bucket_of(location.key).0,
            at: location.hint.into(),
        }
    }

    /// Finds a remembered block. This counts as a visit only if the hint is out of date.
    #[inline(always)]
    pub(super) fn locate(&self, location: Location) -> Option<Slot> {
        let (slot, key) = (self.hinted(location), location.key);
        if self.try_at(slot).is_some_and(|it| it.key == key) {
            return Some(slot);
        }
        self.find_from(slot, key).ok()
    }

    #[inline]
    fn try_at(&self, slot: Slot) -> Option<&Entry> {
        self.buckets[slot.bucket].entries.get(slot.at)
    }

    /// Returns a key's bucket without reading it, which making a slice would do.
    #[inline]
    pub(super) fn bucket(&self, key: u64) -> &Vec<Entry> {
        &self.buckets[self.bucket_of(key).0].entries
    }

    /// Returns the entries that a search for `key` is likely to read.
    pub(super) fn neighborhood(&self, key: u64) -> &[Entry] {
        let Slot { bucket, at } = self.estimate(key);
        let entries = &self.buckets[bucket].entries;
        &entries[at.saturating_sub(3)..entries.len().min(at + 4)]
    }

    /// Returns where a key is, or where it would be inserted. Starting from an estimate reads fewer
    /// cache lines than a binary search.
    pub(super) fn find(&self, key: u64) -> Result<Slot, Slot> {
        self.find_from(self.estimate(key), key)
    }

    /// Like [`Self::find`], but starts at any position in the key's bucket.
    #[inline]
    fn find_from(&self, start: Slot, key: u64) -> Result<Slot, Slot> {
        self.visit();
        if self.try_at(start).is_some_and(|it| it.key == key) {
            return Ok(start);
        }
        let entries = &self.buckets[start.bucket].entries;
        let (bucket, mut at) = (start.bucket, start.at.min(entries.len()));
        while at > 0 && entries[at - 1].key >= key {
            at -= 1;
        }
        while entries.get(at).is_some_and(|it| it.key < key) {
            at += 1;
        }
        match entries.get(at) {
            Some(entry) if entry.key == key => Ok(Slot { bucket, at }),
            _ => Err(Slot { bucket, at }),
        }
    }

    #[inline]
    pub(super) fn search(&self, key: u64) -> Search<'_> {
        let slot = self.estimate(key);
        Search {
            key,
            entries: &self.buckets[slot.bucket].entries,
            slot,
            bits: self.bucket_of(key).1,
        }
    }

    #[inline]
    pub(super) fn finish(&self, search: &Search<'_>) -> Option<&Entry> {
        Some(self.at(self.find_from(search.slot, search.key).ok()?))
    }

    /// Like [`Self::find`], but faster if the key directly follows the entry at `previous`.
    #[inline(always)]
    pub(super) fn find_after(&self, previous: Option<Slot>, key: u64) -> Option<Slot> {
        if let Some(Slot { bucket, at }) = previous
            && self.buckets[bucket]
                .entries
                .get(at + 1)
                .is_some_and(|it| it.key == key)
        {
            self.visit();
            return Some(Slot { bucket, at: at + 1 });
        }
        self.find(key).ok()
    }

    pub(super) fn at(&self, slot: Slot) -> &Entry {
        &self.buckets[slot.bucket].entries[slot.at]
    }

    pub(super) fn at_mut(&mut self, slot: Slot) -> &mut Entry {
        &mut self.buckets[slot.bucket].entries[slot.at]
    }

    pub(crate) fn exposed(&self) -> u64 {
        self.exposed
    }

    pub(super) fn set_exposed(&mut self, slot: Slot, is_exposed: bool) {
        let entry = self.at_mut(slot);
        if entry.is_exposed() != is_exposed {
            entry.toggle_exposed();
            self.exposed = self
                .exposed
                .strict_add_signed(if is_exposed { 1 } else { -1 });
        }
    }

    #[inline]
    pub(super) fn set_flag(&mut self, slot: Slot, is_flagged: bool) {
        if !is_flagged {
            // The block is well spread or gone, and no scan will visit it.
            self.set_exposed(slot, false);
        }
        let bucket = &mut self.buckets[slot.bucket];
        if bucket.entries[slot.at].is_flagged() != is_flagged {
            bucket.entries[slot.at].toggle_flag();
            let change = if is_flagged { 1 } else { -1 };
            bucket.flagged = bucket.flagged.strict_add_signed(change);
            self.flagged = self.flagged.strict_add_signed(change);
        }
    }

    /// Iterates over the flagged entries from key `from` on, which is 0 or in this partition.
    pub(crate) fn flagged(&self, from: u64) -> impl Iterator<Item = &Entry> {
        let first = if self.flagged == 0 {
            self.buckets.len()
        } else {
            self.estimate(from).bucket
        };
        self.buckets[first..]
            .iter()
            .filter(|it| it.flagged > 0)
            .flat_map(|it| &it.entries)
            .filter(move |entry| entry.is_flagged() && entry.key >= from)
            .inspect(|_| self.visit())
    }

    pub(crate) fn get(&self, key: u64) -> Option<&Entry> {
        let mut staged = self.staged.iter().flat_map(|piece| &piece.entries);
        if let Some(entry) = staged.find(|entry| entry.key == key) {
            return Some(entry);
        }
        Some(self.at(self.find(key).ok()?))
    }

    /// Returns the keys with this prefix whose blocks have a replica on `storage`.
    pub(super) fn keys_with_prefix(&self, prefix: u32, storage: u32) -> impl Iterator<Item = u64> {
        let (Ok(slot) | Err(slot)) = self.find(first_key(prefix));
        self.buckets[slot.bucket].entries[slot.at..]
            .iter()
            .take_while(move |entry| prefix_of(entry.key) == prefix)
            .filter(move |entry| self.contains(entry, storage))
            .map(|entry| entry.key)
    }

    pub(crate) fn get_mut(&mut self, key: u64) -> Option<&mut Entry> {
        let slot = self.find(key).ok()?;
        Some(self.at_mut(slot))
    }

    /// Adds an entry. Returns `false` without changing anything if the key already exists.
    pub(crate) fn insert(&mut self, entry: Entry) -> bool {
        self.grow();
        let Err(slot) = self.find(entry.key) else {
            return false;
        };
        let bucket = &mut self.buckets[slot.bucket].entries;
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(BUCKET_STEP);
        }
        bucket.insert(slot.at, entry);
        self.len += 1;
        true
    }

    /// Doubles the table if it is full. Each call splits at most one bucket, so that no edit has to
    /// wait until a whole partition has been copied.
    fn grow(&mut self) {
        if let Some([low, high, ..]) = self.buckets.get_mut(self.unsplit..) {
            // The next key bit splits a sorted bucket into two sorted halves.
            let bit = 1u64 << (64 - 8 - self.bits);
            let at = low.entries.partition_point(|entry| entry.key & bit == 0);
            // Copy both halves, because many allocators do not release memory when a vector shrinks
            // in place.
            *high = Bucket::with(&low.entries[at..]);
            *low = Bucket::with(&low.entries[..at]);
            self.unsplit += 2;
        } else if self.len >= BUCKET_MAX << self.bits && self.bits < BITS_MAX {
            let old = core::mem::take(&mut self.buckets).into_iter();
            self.buckets = old.flat_map(|it| [it, Bucket::default()]).collect();
            self.bits += 1;
            self.unsplit = 0;
        }
    }

    /// Removes an entry and returns it along with its replicas.
    pub(crate) fn remove(&mut self, key: u64) -> Option<(Entry, Vec<u32>)> {
        let replicas = self.replicas(key);
        let slot = self.find(key).ok()?;
        self.set_flag(slot, false);
        let bucket = &mut self.buckets[slot.bucket].entries;
        let entry = bucket.remove(slot.at);
        if bucket.capacity() > bucket.len() + 8 * BUCKET_STEP {
            bucket.shrink_to(bucket.len() + BUCKET_STEP);
        }
        self.len -= 1;
        self.spill.remove(&key);

        Some((entry, replicas))
    }

    /// Returns all of a block's replicas in order of arrival.
    pub(crate) fn replicas(&self, key: u64) -> Vec<u32> {
        self.get(key)
            .map_or_else(Vec::new, |entry| self.replicas_of(entry).collect())
    }

    pub(crate) fn replicas_of(&self, entry: &Entry) -> impl Iterator<Item = u32> + Clone {
        let inline = entry.inline();
        (0..inline.len())
            .map(move |at| inline[at])
            .chain(self.spilled(entry).iter().copied())
    }

    fn spilled(&self, entry: &Entry) -> &[u32] {
        if usize::from(entry.count) > INLINE {
            &self.spill[&entry.key]
        } else {
            &[]
        }
    }

    /// Returns whether a block has a good replica on any of `storages`.
    pub(crate) fn is_on(&self, key: u64, storages: &[u32]) -> bool {
        self.get(key)
            .is_some_and(|entry| self.replicas_of(entry).any(|it| storages.contains(&it)))
    }

    #[inline]
    pub(crate) fn contains(&self, entry: &Entry, storage: u32) -> bool {
        entry.any_inline(|it| it == storage)
            || (usize::from(entry.count) > INLINE && self.spilled(entry).contains(&storage))
    }

    /// Adds a replica, which must not already be present. Returns `false` if the block is unknown
    /// or has the maximum number of replicas.
    pub(super) fn add_replica(&mut self, key: u64, storage: u32) -> bool {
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
        true
    }

    /// Iterates over the entries in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.buckets
            .iter()
            .flat_map(|it| &it.entries)
            .inspect(|_| self.visit())
    }

    /// Iterates over the entries with keys greater than `key`, in key order.
    pub(crate) fn after(&self, key: u64) -> impl Iterator<Item = &Entry> {
        self.buckets[self.estimate(key).bucket..]
            .iter()
            .flat_map(|it| &it.entries)
            .inspect(|_| self.visit())
            .filter(move |entry| entry.key > key)
    }
}

/// Sorts a bucket that `bits` bits select. Entries with equal keys stay in order.
fn sort_bucket(entries: &mut [Entry], bits: u32, scratch: &mut Vec<Entry>) {
    // Keys are evenly distributed, so a counting sort on seven more bits leaves little to do.
    let cell_of = |entry: &Entry| (entry.key << 8 << bits >> 57) as usize;
    scratch.clear();
    scratch.extend_from_slice(entries);
    let mut starts = [0_u32; 128];
    scratch.iter().for_each(|entry| starts[cell_of(entry)] += 1);
    let mut total = 0;
    for start in &mut starts {
        total += core::mem::replace(start, total);
    }
    for entry in scratch.iter() {
        let start = &mut starts[cell_of(entry)];
        entries[*start as usize] = entry.clone();
        *start += 1;
    }
    for mut at in 1..entries.len() {
        while at > 0 && entries[at - 1].key > entries[at].key {
            entries.swap(at - 1, at);
            at -= 1;
        }
    }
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
            let mut search = table.search(mix(BlockId(*id)));
            search.interpolate();
            search.step();
            assert_eq!(table.finish(&search).unwrap().block().id.0, *id);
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
        assert_eq!(table.remove(key).unwrap().1, [2]);
    }
}
