//! Individual replicas: their in-memory state, their write buffers, and their files.

pub(crate) mod adopted;
pub(crate) mod file;
pub(crate) mod history;
pub(crate) mod idle;
pub(crate) mod listing;
pub(crate) mod location;
pub(crate) mod map;
pub(crate) mod names;
pub(crate) mod write;

use crate::layout::geometry::Geometry;
use crate::volume::Volume;
use crate::volume::index::Index;
use crate::volume::slot_lease::SlotLease;
use crate::{ReplicaInfo, StoreError};
use futures_util::lock::Mutex;
use hadal_env::Disk;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState};
use history::History;
use location::{Location, Published};
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::ops::{Deref, DerefMut};
use std::rc::Rc;
use write::Body;

/// After a flush, a replica reserves at most this many times its length.
const RESERVATION_FACTOR: u64 = 16;

/// The in-memory metadata of a replica.
pub(crate) struct Meta<D: Disk> {
    pub(crate) stamp: GenerationStamp,
    /// The replica's state. During a recovery, this is the state from before the recovery.
    pub(crate) state: ReplicaState,
    /// The ID of the recovery in progress. If set, the replica is RUR.
    pub(crate) recovery: Option<GenerationStamp>,
    /// Bytes received from the writer.
    pub(crate) received: u64,
    /// Bytes that the kernel has finished writing.
    pub(crate) on_disk: u64,
    /// The length at the last flush, if some of those bytes are only in write buffers. It is then
    /// greater than `on_disk`.
    pub(crate) buffered: Option<u64>,
    /// Whether those bytes could not be written. See [`Body::strand`].
    pub(crate) is_stranded: bool,
    /// The published buffers that reach beyond `on_disk`, in order.
    pub(crate) published: Vec<Rc<Published>>,
    /// Bytes acknowledged by all downstream nodes.
    pub(crate) acked: u64,
    /// Bytes known to be on the device.
    pub(crate) durable: u64,
    pub(crate) location: Location<D>,
    /// Slots that hold older versions of this replica. Deletion frees these slots before it frees
    /// the newest one. Otherwise, a crash partway through would resurrect an old version.
    pub(crate) stale: Vec<Rc<SlotLease<D>>>,
    /// The token of the only writer allowed to write. Every takeover increments it.
    pub(crate) writer: u64,
    /// Whether the replica has been removed from the map.
    pub(crate) gone: bool,
    /// Bytes reserved on the volume but not yet allocated.
    pub(crate) reservation: u64,
    /// The number of the replica's entry in the restart index.
    pub(crate) index_entry: Option<u32>,
    /// Set from the start of a change until the replica is finalized again. If the change fails or
    /// is canceled, the disk may differ from this state, which must then stay out of the index.
    pub(crate) is_changing: bool,
    pub(crate) history: History,
}

impl<D: Disk> Meta<D> {
    /// Describes a replica without a writer, whose bytes are all at `location`.
    pub(crate) fn at_rest(
        block: Block,
        state: ReplicaState,
        durable: u64,
        location: Location<D>,
    ) -> Self {
        Self {
            stamp: block.generation_stamp,
            state,
            recovery: None,
            received: block.length,
            on_disk: block.length,
            buffered: None,
            is_stranded: false,
            published: Vec::new(),
            acked: block.length,
            durable,
            location,
            stale: Vec::new(),
            writer: 0,
            gone: false,
            reservation: 0,
            index_entry: None,
            is_changing: false,
            history: History::default(),
        }
    }

    /// Records that the newest version is at `location` and has `on_disk` bytes.
    fn move_to(&mut self, location: Location<D>, on_disk: u64) {
        if let Location::Slot(old) = std::mem::replace(&mut self.location, location)
            && !matches!(&self.location, Location::Slot(new) if Rc::ptr_eq(new, &old))
        {
            self.stale.push(old);
        }
        self.on_disk = on_disk;
        self.buffered.take_if(|length| *length <= on_disk);
        self.published.retain(|it| it.end() > on_disk);
    }

    /// The number of bytes that survive a crash of this process.
    pub(crate) fn flushed(&self) -> u64 {
        self.buffered.unwrap_or(self.on_disk)
    }
}

/// Wraps a replica's [`Meta`] and is the only way to modify it. Every change also updates the
/// volume's digest tree. The tree must always match the replica map, because the NameNode uses the
/// tree to check its own list of replicas. Modifying a FINALIZED replica also recalls any files
/// lent to short-circuit readers.
pub(crate) struct MetaCell<D: Disk> {
    meta: RefCell<Meta<D>>,
    id: BlockId,
    volume: Rc<Volume<D>>,
    /// Whether the replica is in the map.
    listed: Cell<bool>,
    /// The replica's current entry in the digest tree.
    digest_entry: Cell<Option<Block>>,
}

impl<D: Disk> MetaCell<D> {
    pub(crate) fn new(meta: Meta<D>, id: BlockId, volume: Rc<Volume<D>>) -> Self {
        Self {
            meta: RefCell::new(meta),
            id,
            volume,
            listed: Cell::new(false),
            digest_entry: Cell::new(None),
        }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, Meta<D>> {
        self.meta.borrow()
    }

    pub(crate) fn borrow_mut(&self) -> Edit<'_, D> {
        Edit {
            meta: self.meta.borrow_mut(),
            cell: self,
        }
    }

    fn set_listed(&self, listed: bool) {
        if self.listed.replace(listed) != listed {
            self.volume.shared.count_replica(listed);
            self.update_digest(&self.meta.borrow());
        }
    }

    fn update_digest(&self, meta: &Meta<D>) {
        let is_finalized = meta.state == ReplicaState::Finalized && meta.recovery.is_none();
        let new_entry = (is_finalized && !meta.gone && self.listed.get()).then_some(Block {
            id: self.id,
            generation_stamp: meta.stamp,
            length: meta.received,
        });
        let old_entry = self.digest_entry.replace(new_entry);
        if old_entry == new_entry {
            return;
        }
        let mut tree = self.volume.digest.borrow_mut();
        if let Some(old_entry) = old_entry {
            tree.remove(&old_entry);
            self.volume.loans.recall(self.id);
        }
        if let Some(new_entry) = new_entry {
            tree.insert(&new_entry);
        }
    }
}

/// A guard for modifying a replica. Updates the digest tree when dropped.
pub(crate) struct Edit<'a, D: Disk> {
    meta: RefMut<'a, Meta<D>>,
    cell: &'a MetaCell<D>,
}

impl<D: Disk> Deref for Edit<'_, D> {
    type Target = Meta<D>;

    fn deref(&self) -> &Meta<D> {
        &self.meta
    }
}

impl<D: Disk> DerefMut for Edit<'_, D> {
    fn deref_mut(&mut self) -> &mut Meta<D> {
        &mut self.meta
    }
}

impl<D: Disk> Drop for Edit<'_, D> {
    fn drop(&mut self) {
        self.cell.update_digest(&self.meta);
    }
}

/// An entry in the replica map.
pub(crate) struct Replica<D: Disk> {
    pub(crate) id: BlockId,
    pub(crate) instance: u64,
    pub(crate) volume: Rc<Volume<D>>,
    pub(crate) geometry: Geometry,
    pub(crate) meta: MetaCell<D>,
    /// The replica's write state, or `None` while it has no writer. Every operation that modifies
    /// the replica holds this lock.
    pub(crate) body: Mutex<Option<Box<Body<D>>>>,
}

impl<D: Disk> Replica<D> {
    pub(crate) fn state(&self) -> ReplicaState {
        let meta = self.meta.borrow();
        if meta.recovery.is_some() {
            ReplicaState::Rur
        } else {
            meta.state
        }
    }

    pub(crate) fn stamp(&self) -> GenerationStamp {
        self.meta.borrow().stamp
    }

    /// Rejects a replica whose generation stamp is below `wanted`. It is stale, because it missed
    /// an append or a pipeline recovery.
    pub(crate) fn check_stamp_at_least(&self, wanted: GenerationStamp) -> Result<(), StoreError> {
        let (id, actual) = (self.id, self.stamp());
        if actual < wanted {
            return Err(StoreError::StaleStamp { id, actual, wanted });
        }
        Ok(())
    }

    /// Rejects a request as stale if the replica's generation stamp is above `wanted`.
    pub(crate) fn check_stamp_at_most(&self, wanted: GenerationStamp) -> Result<(), StoreError> {
        let (id, actual) = (self.id, self.stamp());
        if actual > wanted {
            return Err(StoreError::StaleStamp { id, actual, wanted });
        }
        Ok(())
    }

    /// Returns the number of bytes visible to readers. A FINALIZED replica is fully visible. An RBW
    /// replica exposes the bytes that are both flushed and acknowledged downstream. Other states
    /// expose nothing.
    pub(crate) fn visible(&self) -> u64 {
        let meta = self.meta.borrow();
        match meta.state {
            ReplicaState::Finalized => meta.on_disk,
            ReplicaState::Rbw => meta.acked.min(meta.flushed()),
            ReplicaState::Rwr | ReplicaState::Temporary | ReplicaState::Rur => 0,
        }
    }

    /// Returns whether some flushed bytes are only in write buffers.
    pub(crate) fn is_buffered(&self) -> bool {
        self.meta.borrow().buffered.is_some()
    }

    pub(crate) fn info(&self) -> ReplicaInfo {
        let meta = self.meta.borrow();
        ReplicaInfo {
            block: self.block(),
            state: self.state(),
            original_state: meta.state,
            storage: self.volume.storage,
            instance: self.instance,
            bytes_flushed: meta.flushed(),
            bytes_acked: meta.acked,
            visible_length: self.visible(),
            has_all_flushes: meta.history.has_all_flushes,
            bytes_per_checksum: self.geometry.bytes_per_checksum as u32,
            writer_crc: self.geometry.writer_crc,
        }
    }

    pub(crate) fn block(&self) -> Block {
        let meta = self.meta.borrow();
        Block {
            id: self.id,
            generation_stamp: meta.stamp,
            length: meta.received,
        }
    }

    /// Fails if the replica has been removed from the map or is stranded, or its volume has failed.
    /// Every change to a FINALIZED replica must start with this check.
    pub(crate) fn check_present(&self) -> Result<(), StoreError> {
        self.volume.alive()?;
        if self.meta.borrow().gone {
            return Err(StoreError::NotFound { id: self.id });
        }
        self.check_not_stranded()
    }

    pub(crate) fn check_not_stranded(&self) -> Result<(), StoreError> {
        if self.meta.borrow().is_stranded {
            return Err(StoreError::OnFailedVolume { id: self.id });
        }
        Ok(())
    }

    /// Fails if bit rot has cut an RWR replica short. HDFS and Hadal 0.4.0 would take it for intact,
    /// and truncate the other replicas to its length.
    pub(crate) fn check_not_shortened(&self) -> Result<(), StoreError> {
        let remnant = self.meta.borrow().history.remnant;
        // A short member never shortens its group.
        if remnant.is_some_and(|it| it.is_rot) && !self.id.is_grouped() {
            return Err(StoreError::bad_checksum(self.id));
        }
        Ok(())
    }

    /// Takes the replica out of the restart index. The caller holds the replica's lock, and must
    /// not modify its slot or files before this succeeds.
    pub(crate) async fn begin_change(&self) -> Result<(), StoreError> {
        self.meta.borrow_mut().is_changing = true;
        let entry = self.meta.borrow().index_entry;
        if let Some(entry) = entry {
            Box::pin(Index(&self.volume).erase(&[entry])).await?;
            self.meta.borrow_mut().index_entry = None;
        }
        Ok(())
    }

    /// Lets a FINALIZED replica into the restart index.
    fn end_change(&self) {
        self.meta.borrow_mut().is_changing = false;
        self.volume.backlog.push(self.id);
    }

    /// Limits the reservation of a writer that flushes or pauses. Such writers can keep thousands
    /// of tiny files open for days, and a whole block for each would make the volume look full.
    fn trim_reservation(&self) {
        let meta = self.meta.borrow();
        // A transfer reserves exactly what it will write.
        if meta.state != ReplicaState::Temporary {
            let excess = meta
                .reservation
                .saturating_sub(meta.received * RESERVATION_FACTOR);
            drop(meta);
            self.release_reservation(excess);
        }
    }

    /// Fences the current writer and returns the token for the next one.
    pub(crate) fn take_over(&self) -> u64 {
        let mut meta = self.meta.borrow_mut();
        meta.writer += 1;
        meta.writer
    }

    /// Releases up to `bytes` of the reservation, because that space has been allocated or is no
    /// longer needed.
    pub(crate) fn release_reservation(&self, bytes: u64) {
        let mut meta = self.meta.borrow_mut();
        let part = meta.reservation.min(bytes);
        meta.reservation -= part;
        self.volume.shared.release(part);
    }
}
