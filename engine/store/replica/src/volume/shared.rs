//! Per-volume state that all shards share: failure status, space accounting, write ordering and
//! free slots.

use super::closes::Closes;
use super::index::SharedIndex;
use super::lent_checksums::LentFiles;
use super::lower::LowerLayer;
use super::trashed::Trashed;
use crate::layout::geometry::SlotClass;
use crate::space::{DiskSpace, subtract};
use Backing::{Allocated, Hole, Unknown};
use hadal_types::{BlockId, TxId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};

/// The shared state of one volume. The mutex is locked only when a small replica acquires or
/// releases a slot, never per packet.
#[derive(Debug)]
pub(crate) struct SharedVolumeState {
    /// The reason the volume failed. Once set, it is never cleared.
    failed: OnceLock<String>,
    is_rotational: bool,
    sequence: AtomicU64,
    /// Space accounting for the disk, which may be shared with the volumes of other block pools.
    space: DiskSpace,
    /// Bytes used by replicas on this volume.
    used: AtomicU64,
    listed: AtomicUsize,
    shards: AtomicU16,
    slots: Mutex<Slots>,
    /// Held while an extent is being added to a rotational volume.
    pub(super) growing: futures_util::lock::Mutex<()>,
    pub(crate) closes: Closes,
    pub(super) index: SharedIndex,
    pub(super) lent: LentFiles,
    /// The replicas in the trash, by upgrade.
    trash: Mutex<BTreeMap<TxId, Vec<Trashed>>>,
    /// Set at startup if the volume was imported from HDFS.
    pub(crate) lower: OnceLock<LowerLayer>,
    /// Set once write buffers may be used. See [`super::markers`].
    pub(crate) nonce: OnceLock<u64>,
    /// Set once flushes must wait for the disk, because it is about to be removed, or because it
    /// has not honored a reservation.
    pub(crate) is_draining: AtomicBool,
    /// The blocks whose leftover write buffers must wait until the volume is opened again.
    unreplayed: Mutex<BTreeSet<BlockId>>,
    /// See [`super::Volume::has_lost_write_buffers`].
    pub(crate) has_lost_buffers: AtomicBool,
    /// Counts the readers that are waiting for a turn on a spinning disk. Each holds a clone.
    pub(crate) turn_waiters: Arc<()>,
    /// Likewise counts the writers that write runs.
    pub(crate) bulk_writers: Arc<()>,
}

/// Whether the file system has space for a free slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Backing {
    /// Writing the slot needs no more space. Only these slots are leased.
    Allocated,
    /// The slot was found at startup or is not needed soon. Any space that it has will be returned.
    Unknown,
    Hole,
}

impl Backing {
    const ALL: [Self; 3] = [Allocated, Unknown, Hole];
}

/// The slots of all extents. Each extent has a home shard that allocates its slots, so a shard
/// rarely needs to open another shard's extents. On a rotational volume, all shards allocate from
/// the first shard's extents, lowest slot first, so that replicas lie in the order written.
#[derive(Debug, Default)]
struct Slots {
    /// Free slots, keyed by backing, class, home shard and extent. No list is empty. All are in
    /// descending order, except for the allocated slots of a solid-state volume.
    free: BTreeMap<(Backing, SlotClass, u16, u32), Vec<u32>>,
    /// The number of slots in each extent.
    extents: BTreeMap<(SlotClass, u32), u32>,
    /// For each extent, the slot at which [`SharedVolumeState::take_slots_to_zero`] continues.
    zeroed: BTreeMap<(SlotClass, u32), u32>,
    /// For each class, the next unused extent number.
    next_extent: BTreeMap<SlotClass, u32>,
    /// Sequence numbers of writes that are not yet known to be durable.
    unsynced: BTreeSet<u64>,
}

impl Slots {
    /// Iterates over the extents of one home shard that have such slots, with their counts.
    fn counts(
        &self,
        backing: Backing,
        class: SlotClass,
        home: u16,
    ) -> impl Iterator<Item = (u32, usize)> {
        let lists = self
            .free
            .range((backing, class, home, 0)..=(backing, class, home, u32::MAX));
        lists.map(|((.., extent), list)| (*extent, list.len()))
    }

    fn is_unused(&self, class: SlotClass, home: u16, extent: u32) -> bool {
        let count = |backing| {
            self.free
                .get(&(backing, class, home, extent))
                .map_or(0, Vec::len)
        };
        let free: usize = Backing::ALL.into_iter().map(count).sum();
        self.extents.get(&(class, extent)) == Some(&(free as u32))
    }
}

/// A number reserved for a new extent. Unless [`Self::keep`] is called, the number is released on
/// drop, so that a retry reuses any file left behind by the failed attempt.
pub(crate) struct ExtentNumber<'a> {
    shared: &'a SharedVolumeState,
    class: SlotClass,
    pub(crate) number: u32,
    before: u32,
    kept: bool,
}

impl ExtentNumber<'_> {
    pub(crate) fn keep(mut self) {
        self.kept = true;
    }
}

impl Drop for ExtentNumber<'_> {
    fn drop(&mut self) {
        let mut slots = self.shared.slots();
        if !self.kept && slots.next_extent.get(&self.class) == Some(&(self.number + 1)) {
            slots.next_extent.insert(self.class, self.before);
        }
    }
}

impl SharedVolumeState {
    pub(crate) fn new(space: DiskSpace, is_rotational: bool) -> Self {
        Self {
            failed: OnceLock::new(),
            nonce: OnceLock::new(),
            is_draining: AtomicBool::new(false),
            unreplayed: Mutex::default(),
            has_lost_buffers: AtomicBool::new(true),
            is_rotational,
            sequence: AtomicU64::new(0),
            space,
            used: AtomicU64::new(0),
            listed: AtomicUsize::new(0),
            shards: AtomicU16::new(1),
            slots: Mutex::default(),
            growing: futures_util::lock::Mutex::new(()),
            closes: Closes::default(),
            index: SharedIndex::default(),
            lent: LentFiles::default(),
            trash: Mutex::default(),
            lower: OnceLock::new(),
            turn_waiters: Arc::default(),
            bulk_writers: Arc::default(),
        }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }

    pub(crate) fn unreplayed(&self) -> MutexGuard<'_, BTreeSet<BlockId>> {
        self.unreplayed.lock()
    }

    /// Whether the volume is treated as a spinning disk. This never changes while it is open.
    pub(crate) fn is_rotational(&self) -> bool {
        self.is_rotational
    }

    // ---- failure

    pub(crate) fn failure(&self) -> Option<&str> {
        self.failed.get().map(String::as_str)
    }

    /// Marks the volume as failed. Only the first reason is kept.
    pub(crate) fn fail(&self, reason: impl FnOnce() -> String) {
        self.failed.get_or_init(reason);
    }

    // ---- write ordering

    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Relaxed) + 1
    }

    /// Ensures that future sequence numbers are greater than `seen`.
    pub(crate) fn raise_sequence(&self, seen: u64) {
        self.sequence.fetch_max(seen, Relaxed);
    }

    /// Starts a slot write. Returns the write's sequence number and a watermark: all slot writes up
    /// to the watermark are durable.
    pub(crate) fn begin_slot_write(&self) -> (u64, u64) {
        // Assign the number under the lock. Without the lock, another shard could register a later
        // write before this write is added to the set. The later write's header would then wrongly
        // claim that this write is durable.
        let mut slots = self.slots();
        let sequence = self.next_sequence();
        slots.unsynced.insert(sequence);
        let first = slots.unsynced.first().copied().unwrap_or(sequence);
        (sequence, first - 1)
    }

    /// Returns the watermark that the next slot write would record.
    pub(crate) fn slot_watermark(&self) -> u64 {
        let slots = self.slots();
        slots
            .unsynced
            .first()
            .map_or(self.sequence.load(Relaxed), |first| first - 1)
    }

    /// Marks a write as not durable until its sequence number is passed to [`Self::slots_durable`].
    /// Until then, the watermark in new slot headers stays below this write. The next startup
    /// therefore verifies this slot and every slot written after it.
    pub(crate) fn mark_unsynced(&self, sequence: u64) {
        self.slots().unsynced.insert(sequence);
    }

    pub(crate) fn slots_durable(&self, sequences: &[u64]) {
        if sequences.is_empty() {
            return;
        }
        let mut slots = self.slots();
        for sequence in sequences {
            slots.unsynced.remove(sequence);
        }
    }

    // ---- slots

    /// Number of shards that use the volume.
    pub(crate) fn shards(&self) -> u16 {
        self.shards.load(Relaxed)
    }

    /// Returns the shard that allocates this extent's slots.
    pub(crate) fn home(&self, extent: u32) -> u16 {
        self.allocator((extent % u32::from(self.shards())) as u16)
    }

    /// Returns the shard from whose extents `shard` takes its slots.
    pub(super) fn allocator(&self, shard: u16) -> u16 {
        if self.is_rotational() { 0 } else { shard }
    }

    /// Sets the number of shards that use the volume, and distributes its extents among them.
    pub(crate) fn set_shards(&self, shards: u16) {
        let mut slots = self.slots();
        self.shards.store(shards.max(1), Relaxed);
        let free = std::mem::take(&mut slots.free);
        for ((backing, class, _, extent), list) in free {
            slots
                .free
                .insert((backing, class, self.home(extent), extent), list);
        }
    }

    /// Returns the class and number of every extent.
    pub(crate) fn extents(&self) -> Vec<(SlotClass, u32)> {
        self.slots().extents.keys().copied().collect()
    }

    pub(crate) fn has_extent(&self, extent: (SlotClass, u32)) -> bool {
        self.slots().extents.contains_key(&extent)
    }

    /// Returns the empty extents whose home is `shard`, apart from one spare of each class.
    pub(crate) fn empty_extents(&self, shard: u16) -> BTreeSet<(SlotClass, u32)> {
        let slots = self.slots();
        let of_class = |class| {
            let with_room = Backing::ALL
                .into_iter()
                .flat_map(|it| slots.counts(it, class, shard));
            let unused = with_room.filter(|(extent, _)| slots.is_unused(class, shard, *extent));
            let unused: BTreeSet<_> = unused.map(|(extent, _)| (class, extent)).collect();
            unused.into_iter().skip(1)
        };
        SlotClass::all().flat_map(of_class).collect()
    }

    /// Takes an extent out of use if it is empty, and returns whether it was.
    pub(crate) fn retire_extent(&self, class: SlotClass, extent: u32) -> bool {
        let mut slots = self.slots();
        let home = self.home(extent);
        let is_empty = slots.is_unused(class, home, extent);
        if is_empty {
            slots.extents.remove(&(class, extent));
            slots.zeroed.remove(&(class, extent));
            for backing in Backing::ALL {
                slots.free.remove(&(backing, class, home, extent));
            }
        }
        is_empty
    }

    /// Records that an extent of `count` slots exists.
    pub(crate) fn register_extent(&self, class: SlotClass, extent: u32, count: u32) {
        let mut slots = self.slots();
        slots.extents.insert((class, extent), count);
        let next = slots.next_extent.entry(class).or_default();
        *next = (*next).max(extent + 1);
    }

    /// Reserves a number for a new extent whose home is `shard`.
    pub(crate) fn new_extent(&self, class: SlotClass, shard: u16) -> ExtentNumber<'_> {
        let mut slots = self.slots();
        let next = slots.next_extent.entry(class).or_default();
        let before = *next;
        let number = (before..).find(|number| self.home(*number) == shard);
        let number = number.expect("every shard is home to some extent number");
        *next = number + 1;
        ExtentNumber {
            shared: self,
            class,
            number,
            before,
            kept: false,
        }
    }

    /// Adds slots to the free list. The last one is allocated first, or on a rotational volume, the
    /// lowest.
    pub(crate) fn free_slots(
        &self,
        backing: Backing,
        class: SlotClass,
        extent: u32,
        free: impl Iterator<Item = u32>,
    ) {
        let mut slots = self.slots();
        let key = (backing, class, self.home(extent), extent);
        let list = slots.free.entry(key).or_default();
        if self.is_rotational() || backing != Allocated {
            for slot in free {
                list.insert(list.partition_point(|other| *other > slot), slot);
            }
        } else {
            list.extend(free);
        }
        if list.is_empty() {
            slots.free.remove(&key);
        }
    }

    /// Returns an extent that has an allocated free slot and whose home is `shard`.
    pub(crate) fn extent_with_room(&self, class: SlotClass, shard: u16) -> Option<u32> {
        Some(self.slots().counts(Allocated, class, shard).next()?.0)
    }

    /// Returns any extent that has an allocated free slot, regardless of its home shard. Used when
    /// the disk has no room for more.
    pub(crate) fn any_extent_with_room(&self, class: SlotClass) -> Option<u32> {
        (0..self.shards()).find_map(|shard| self.extent_with_room(class, shard))
    }

    /// Takes the lowest free slots of one of `shard`'s extents, for as long as `continues` accepts
    /// a slot's distance from the first one and the number of slots before it. Returns the extent,
    /// and at least one slot, in descending order.
    pub(super) fn take_lowest(
        &self,
        backing: Backing,
        class: SlotClass,
        shard: u16,
        continues: impl Fn(u32, u32) -> bool,
    ) -> Option<(u32, Vec<u32>)> {
        debug_assert_ne!(backing, Allocated, "those slots are not in order");
        let mut slots = self.slots();
        let (extent, _) = slots.counts(backing, class, shard).next()?;
        let key = (backing, class, shard, extent);
        let list = slots.free.get_mut(&key)?;
        let (first, rest) = list.split_last()?;
        let more = rest
            .iter()
            .rev()
            .zip(1..)
            .take_while(|(slot, before)| continues(**slot - first, *before));
        let kept = rest.len() - more.count();
        let taken = list.split_off(kept);
        if kept == 0 {
            slots.free.remove(&key);
        }
        Some((extent, taken))
    }

    /// Keeps at most `bytes` of `shard`'s allocated free slots, and marks the rest to be returned.
    pub(super) fn mark_surplus(&self, class: SlotClass, shard: u16, bytes: u64) {
        let mut room = (bytes / class.slot()) as usize;
        let counts: Vec<_> = self.slots().counts(Allocated, class, shard).collect();
        for (extent, count) in counts {
            if count <= room {
                room -= count;
                continue;
            }
            let mut slots = self.slots();
            if let Some(surplus) = slots.free.remove(&(Allocated, class, shard, extent)) {
                let list = slots
                    .free
                    .entry((Unknown, class, shard, extent))
                    .or_default();
                list.extend(surplus);
                list.sort_unstable_by(|a, b| b.cmp(a));
            }
        }
    }

    /// Takes a free slot from the extent, if any are left.
    pub(crate) fn take_slot(&self, class: SlotClass, extent: u32) -> Option<u32> {
        let mut slots = self.slots();
        let key = (Allocated, class, self.home(extent), extent);
        let list = slots.free.get_mut(&key)?;
        let slot = list.pop();
        if list.is_empty() {
            slots.free.remove(&key);
        }
        slot
    }

    /// Takes the consecutive free slots at the start of `wanted`, unless an earlier call has covered
    /// that start. The volume must be rotational.
    pub(super) fn take_slots_to_zero(
        &self,
        class: SlotClass,
        extent: u32,
        wanted: Range<u32>,
    ) -> Option<Range<u32>> {
        let slots = &mut *self.slots();
        let zeroed = slots.zeroed.entry((class, extent)).or_default();
        if wanted.start < *zeroed {
            return None;
        }
        *zeroed = wanted.end;
        let key = (Allocated, class, self.home(extent), extent);
        let list = slots.free.get_mut(&key)?;
        let end = list.partition_point(|slot| *slot >= wanted.start);
        let pairs = list[..end].iter().rev().zip(wanted.clone());
        let count = pairs.take_while(|(free, slot)| *free == slot).count();
        list.drain(end - count..end);
        if list.is_empty() {
            slots.free.remove(&key);
        }
        (count > 0).then(|| wanted.start..wanted.start + count as u32)
    }

    // ---- trash

    fn trash(&self) -> MutexGuard<'_, BTreeMap<TxId, Vec<Trashed>>> {
        self.trash.lock()
    }

    pub(crate) fn add_trash(&self, trashed: Trashed) {
        let mut trash = self.trash();
        trash.entry(trashed.upgrade).or_default().push(trashed);
    }

    /// Removes and returns the trash entries of `upgrade` whose block IDs satisfy `predicate`.
    pub(crate) fn take_trash(
        &self,
        upgrade: TxId,
        predicate: impl Fn(BlockId) -> bool,
    ) -> Vec<Trashed> {
        let mut trash = self.trash();
        let all = trash.remove(&upgrade).unwrap_or_default();
        let (taken, retained): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| predicate(it.id));
        if !retained.is_empty() {
            trash.insert(upgrade, retained);
        }
        taken
    }

    /// Returns the upgrades that have entries in the trash.
    pub(crate) fn trash_upgrades(&self) -> Vec<TxId> {
        self.trash().keys().copied().collect()
    }

    pub(crate) fn trash_len(&self) -> usize {
        self.trash().values().map(Vec::len).sum()
    }

    // ---- space accounting

    /// Space accounting for the underlying disk.
    pub(crate) fn space(&self) -> &DiskSpace {
        &self.space
    }

    pub(crate) fn reserve(&self, bytes: u64) {
        self.space.reserve(bytes);
    }

    pub(crate) fn release(&self, bytes: u64) {
        self.space.release(bytes);
    }

    /// Records that `bytes` bytes were allocated from the file system.
    pub(crate) fn took(&self, bytes: u64) {
        self.space.took(bytes);
    }

    /// Bytes used by this store's replicas.
    pub(crate) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    pub(crate) fn use_bytes(&self, bytes: u64) {
        self.used.fetch_add(bytes, Relaxed);
        self.space.use_bytes(bytes);
    }

    pub(crate) fn free_bytes(&self, bytes: u64) {
        subtract(&self.used, bytes);
        self.space.free_bytes(bytes);
    }

    /// Total number of replicas across the maps of all shards.
    pub(crate) fn listed(&self) -> usize {
        self.listed.load(Relaxed)
    }

    /// Records that a replica was added to or removed from a shard's map.
    pub(crate) fn count_replica(&self, listed: bool) {
        if listed {
            self.listed.fetch_add(1, Relaxed);
        } else {
            self.listed.fetch_sub(1, Relaxed);
        }
    }
}
