//! Opens and syncs extents, and leases their slots to small replicas. Extents are always read and
//! written through the page cache.

use super::extent::Extent;
use super::shared::Backing;
use super::slot_space::SlotSpace;
use super::{EXTENTS, Volume};
use crate::StoreError;
use crate::layout::format::{SlotHeader, SlotLocation};
use crate::layout::geometry::{PAGE, SLOT_FIXED, SlotClass};
use futures_util::FutureExt;
use hadal_env::{Disk, File, OpenOptions};
use hadal_types::{BlockId, TxId};
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;

/// The number of bytes of free slots to zero at a time.
const ZERO_RUN: u64 = if cfg!(test) { 64 << 10 } else { 4 << 20 };
/// Zeroing starts this many slots ahead, which leaves some for concurrent writers meanwhile.
const ZERO_LEAD: u32 = if cfg!(test) { 2 } else { 16 };
/// Writing a slot of more bytes than this twice costs about as much as it saves.
const ZERO_SLOT_MAX: usize = 256 << 10;

/// The writes covered by a flush in progress. If the flush is canceled, they are marked as
/// unflushed again.
struct FlushBatch<'a> {
    sequences: Vec<u64>,
    written: &'a RefCell<Vec<u64>>,
}

impl Drop for FlushBatch<'_> {
    fn drop(&mut self) {
        self.written.borrow_mut().append(&mut self.sequences);
    }
}

impl<D: Disk> Extent<D> {
    /// Returns the file, opening it if necessary.
    pub(crate) async fn file(&self, volume: &Volume<D>) -> Result<&D::File, StoreError> {
        match self.file.get() {
            Some(file) => Ok(file),
            None => Box::pin(self.open(volume, OpenOptions::write())).await,
        }
    }

    async fn open(&self, volume: &Volume<D>, options: OpenOptions) -> Result<&D::File, StoreError> {
        let path = extent_path(volume, self.class, self.number);
        let file = volume.check(volume.disk.open(&path, options.random()).await)?;
        Ok(self.file.get_or_init(|| file))
    }

    /// Creates or extends the file, which has `length` bytes, and returns its number of slots. The
    /// caller must sync the directory.
    pub(crate) async fn extend(
        &self,
        volume: &Volume<D>,
        length: u64,
        backing: Backing,
    ) -> Result<u32, StoreError> {
        let slots = volume.options.extent_bytes.max(length) / self.class.slot();
        let slots = slots.clamp(1, u64::from(u32::MAX)) as u32;
        let bytes = self.offset(slots);
        if length < bytes {
            let file = self.open(volume, OpenOptions::create()).await?;
            let (extended, taken) = match backing {
                Backing::Allocated => (file.allocate(length, bytes - length).await, bytes - length),
                Backing::Unknown | Backing::Hole => (file.truncate(bytes).await, 0),
            };
            if let Err(error) = extended {
                // A failed allocation keeps the space that it got.
                if error.is_full() && length == 0 {
                    let path = extent_path(volume, self.class, self.number);
                    volume.check(volume.disk.remove_file(&path).await)?;
                }
                volume.check(Err(error))?;
            }
            volume.shared.took(taken);
        }
        Ok(slots)
    }

    /// Writes zeros to the free slots that will be used soon after `slot`. The first write to
    /// preallocated space changes the file's metadata, so its sync seeks to the file system's
    /// journal and back. This way, a whole run of slots pays for that once.
    async fn zero_ahead(&self, volume: &Volume<D>, slot: u32) -> Result<(), StoreError> {
        const WRITE_BYTES: u64 = ZERO_RUN / 4;
        let (class, file) = (self.class, self.file(volume).await?);
        let first = slot.saturating_add(ZERO_LEAD);
        let wanted = first..first.saturating_add((ZERO_RUN / class.slot()) as u32);
        // If this call is canceled, the slots stay taken, because its write may still happen.
        let Some(slots) = volume.shared.take_slots_to_zero(class, self.number, wanted) else {
            return Ok(());
        };
        let mut result = Ok(());
        // The caller holds a buffer, so waiting for another could deadlock.
        if let Some(mut buf) = volume.disk.buf(WRITE_BYTES as usize).now_or_never() {
            buf.as_mut().fill(0);
            let (mut at, end) = (self.offset(slots.start), self.offset(slots.end));
            while at < end && result.is_ok() {
                let bytes = WRITE_BYTES.min(end - at);
                (result, buf) = file.write_at(buf, 0..bytes as usize, at).await;
                at += bytes;
            }
        }
        volume
            .shared
            .free_slots(Backing::Allocated, class, self.number, slots.rev());
        volume.check(result)
    }

    /// Returns the location that the header of `slot` must record.
    pub(crate) fn slot_location(&self, volume: &Volume<D>, slot: u32) -> SlotLocation {
        SlotLocation {
            storage: volume.storage,
            class: self.class.0,
            extent: self.number,
            slot,
        }
    }

    /// Makes every completed write durable. Concurrent callers share a single flush.
    pub(crate) async fn sync(&self, volume: &Volume<D>) -> Result<(), StoreError> {
        self.sync
            .run(|| async {
                volume.alive()?;
                let mut batch = FlushBatch {
                    sequences: self.written.take(),
                    written: &self.written,
                };
                volume.counters.update(|c| c.syncs += 1);
                volume.check(self.file(volume).await?.sync_data().await)?;
                volume
                    .shared
                    .slots_durable(&std::mem::take(&mut batch.sequences));
                Ok(())
            })
            .await
    }
}

pub(crate) fn extent_path<D: Disk>(volume: &Volume<D>, class: SlotClass, number: u32) -> PathBuf {
    volume
        .dir
        .join(EXTENTS)
        .join(format!("x{}_{number}", class.0))
}

/// A slot that is in use by a replica and its readers. The slot returns to the free list once it
/// has been detached (freed on disk) **and** the last reference to the lease has been dropped. If a
/// write to the slot was canceled, the slot is not reused until the next startup, because the write
/// may still reach the disk.
pub(crate) struct SlotLease<D: Disk> {
    pub(crate) volume: Rc<Volume<D>>,
    pub(crate) extent: Rc<Extent<D>>,
    pub(crate) slot: u32,
    detached: Cell<bool>,
    /// Set before the header is freed or marked as trash. Readers see the new header at once, while
    /// the replica stays in the map until the change is durable.
    pub(crate) is_vacated: Cell<bool>,
    /// Incremented before and after the header of an open replica is rewritten in place. It stays odd
    /// once the replica is being finalized.
    pub(crate) rewrites: Cell<u8>,
    /// The sequence number in the slot's header, if startup found the slot torn. A slot is torn if
    /// its header claims more bytes than can be verified.
    pub(crate) overstated: Option<u64>,
}

impl<D: Disk> Drop for SlotLease<D> {
    fn drop(&mut self) {
        if self.detached.get() {
            let (class, number) = (self.extent.class, self.extent.number);
            let shared = &self.volume.shared;
            shared.free_slots(
                Backing::Allocated,
                class,
                number,
                std::iter::once(self.slot),
            );
        }
    }
}

impl<D: Disk> SlotLease<D> {
    /// Creates a lease for a slot that was found in use at startup.
    pub(crate) fn found(volume: &Rc<Volume<D>>, extent: &Rc<Extent<D>>, slot: u32) -> Self {
        volume.shared.use_bytes(extent.class.slot());
        Self::counted(volume, extent, slot, None)
    }

    /// Creates a lease for a slot that is already counted in the volume's space usage.
    pub(crate) fn counted(
        volume: &Rc<Volume<D>>,
        extent: &Rc<Extent<D>>,
        slot: u32,
        overstated: Option<u64>,
    ) -> Self {
        Self {
            volume: volume.clone(),
            extent: extent.clone(),
            slot,
            detached: Cell::new(false),
            is_vacated: Cell::new(false),
            rewrites: Cell::new(0),
            overstated,
        }
    }

    /// Records that startup found the slot torn. A torn slot is never repaired in place, so every
    /// startup must verify it again until it is detached.
    pub(crate) fn overstated(mut self, sequence: Option<u64>) -> Self {
        if let Some(sequence) = sequence {
            self.volume.shared.mark_unsynced(sequence);
        }
        self.overstated = sequence;
        self
    }

    pub(crate) fn slot_location(&self) -> SlotLocation {
        self.extent.slot_location(&self.volume, self.slot)
    }

    pub(crate) async fn file(&self) -> Result<&D::File, StoreError> {
        self.extent.file(&self.volume).await
    }

    pub(crate) fn is_detached(&self) -> bool {
        self.detached.get()
    }

    pub(crate) fn offset(&self) -> u64 {
        self.extent.offset(self.slot)
    }

    pub(crate) async fn sync(&self) -> Result<(), StoreError> {
        self.extent.sync(&self.volume).await
    }

    /// Updates the slot's header to mark the slot as being in the trash for `upgrade`, or as live
    /// if `upgrade` is `None`. Call [`Self::sync`] to make the change durable.
    pub(crate) async fn mark(&self, id: BlockId, upgrade: Option<TxId>) -> Result<(), StoreError> {
        self.volume.alive()?;
        let page = self.volume.disk.buf(PAGE).await;
        let (file, offset) = (self.file().await?, self.offset());
        let read = self.volume.read(id, file, page, 0..PAGE, offset);
        let mut page = read.await?;
        if !SlotHeader::set_upgrade(&mut page.as_mut()[..SLOT_FIXED], upgrade) {
            return Err(StoreError::corrupt(id, "slot header"));
        }
        self.is_vacated.set(upgrade.is_some());
        let (result, page) = file.write_at(page, 0..PAGE, offset).await;
        drop(page);
        // This keeps the extent open until it is synced.
        self.extent.wrote(self.volume.next_sequence());
        self.volume.check(result)
    }

    /// Frees the slot durably, so that its replica does not reappear after a restart. Only the
    /// header is overwritten, so the data stays readable for as long as a reader holds the lease.
    pub(crate) async fn detach(&self) -> Result<(), StoreError> {
        self.volume.alive()?;
        let file = self.file().await?;
        self.is_vacated.set(true);
        // A copy-on-write file system needs space even for this.
        let erase = async || {
            self.volume
                .write_bytes(file, &[0; PAGE], self.offset())
                .await
        };
        self.volume.with_ballast(erase).await?;
        self.sync().await?;
        self.volume.shared.slots_durable(self.overstated.as_slice());
        self.volume.shared.free_bytes(self.extent.class.slot());
        self.detached.set(true);
        Ok(())
    }
}

/// A slot that is set aside for one replica, but is still free on disk. Dropping it gives it back.
pub(crate) struct ReservedSlot<D: Disk>(SlotLease<D>);

impl<D: Disk> ReservedSlot<D> {
    pub(crate) fn class(&self) -> SlotClass {
        self.0.extent.class
    }

    /// Call this just before writing to the slot.
    pub(crate) fn occupy(self) -> SlotLease<D> {
        self.0.detached.set(false);
        self.0.volume.shared.use_bytes(self.class().slot());
        self.0
    }
}

/// Allocates a free slot for an immediate write.
pub(crate) async fn take_slot<D: Disk>(
    volume: &Rc<Volume<D>>,
    class: SlotClass,
) -> Result<SlotLease<D>, StoreError> {
    Ok(reserve_slot(volume, class).await?.occupy())
}

/// Reserves a free slot, creating a new extent if this shard has none available.
pub(crate) async fn reserve_slot<D: Disk>(
    volume: &Rc<Volume<D>>,
    class: SlotClass,
) -> Result<ReservedSlot<D>, StoreError> {
    volume.alive()?;
    let shard = volume.shared.allocator(volume.shard);
    loop {
        let number = match volume.shared.extent_with_room(class, shard) {
            Some(number) => number,
            None => match Box::pin(grow(volume, class)).await {
                Ok(()) => continue,
                // The disk is full, but a free slot may still have its space.
                Err(full @ StoreError::OutOfSpace { .. }) => {
                    Box::pin(SlotSpace(volume).find_allocated(class))
                        .await?
                        .ok_or(full)?
                }
                Err(error) => return Err(error),
            },
        };
        // Take the slot before opening the file, because an empty extent can be removed.
        if let Some(slot) = volume.shared.take_slot(class, number) {
            let lease = SlotLease::counted(volume, &volume.extent(class, number), slot, None);
            // The slot is still free on disk, so give it back if the file does not open.
            lease.detached.set(true);
            lease.file().await?;
            if volume.shared.is_rotational() && class.data() <= ZERO_SLOT_MAX {
                Box::pin(lease.extent.zero_ahead(volume, slot)).await?;
            }
            return Ok(ReservedSlot(lease));
        }
    }
}

/// Allocates free slots or adds an extent, unless another task has already done so.
async fn grow<D: Disk>(volume: &Rc<Volume<D>>, class: SlotClass) -> Result<(), StoreError> {
    let (shared, shard) = (&volume.shared, volume.shared.allocator(volume.shard));
    let growing = if shared.is_rotational() {
        &shared.growing
    } else {
        &volume.growing
    };
    let _guard = growing.lock().await;
    if shared.extent_with_room(class, shard).is_some() || SlotSpace(volume).refill(class).await? {
        return Ok(());
    }
    let number = shared.new_extent(class, shard);
    let extent = Extent::new(class, number.number);
    let backing = if SlotSpace(volume).step() < volume.options.extent_bytes {
        Backing::Hole
    } else {
        Backing::Allocated
    };
    let slots = extent.extend(volume, 0, backing).await?;
    volume.counters.update(|c| {
        c.files_created += 1;
        c.syncs += 1;
    });
    volume.check(extent.file(volume).await?.sync_data().await)?;
    volume.sync_extents_dir().await?;
    number.keep();
    shared.register_extent(class, extent.number, slots);
    shared.free_slots(backing, class, extent.number, (0..slots).rev());
    Ok(())
}
