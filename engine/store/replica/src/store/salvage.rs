//! Repairs a damaged, short or outdated replica in place, with the bytes of another replica.
//!
//! The replica is under recovery meanwhile, so nobody else reads or changes it. It keeps its old
//! generation stamp until [`ReplicaStore::update_recovered`], and a crash before then leaves it RWR.

use super::operations::check_recovery;
use super::writer::abandon_writer;
use crate::layout::damage::is_bit_rot;
use crate::layout::format::encode_checksums;
use crate::layout::geometry::PAGE;
use crate::recovery::unreadable::Unreadable;
use crate::replica::Replica;
use crate::replica::file::{Access, ReplicaFile};
use crate::replica::history::DataEnd;
use crate::replica::location::Location;
use crate::replica::write::Body;
use crate::{
    CachePolicy, ReadPart, RecoveryInfo, ReplicaReader, ReplicaStore, StoreError, checksums_of,
};
use hadal_env::Disk;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState};
use std::ops::Range;
use std::rc::Rc;
use store_record::checksum::crc32c;

/// Once a replica has this many damaged ranges, the last one grows to cover any further damage.
const RANGES_MAX: usize = 4096;

/// A run of chunks that are unreadable or do not match their checksums.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The chunks' byte offsets in the block.
    pub range: Range<u64>,
    /// Whether the chunks were intact once. If not, a power failure may have torn their write.
    pub is_rot: bool,
}

impl<D: Disk> ReplicaStore<D> {
    /// Like [`Self::init_recovery`], but accepts a damaged replica and lists its damage in order. An
    /// RWR replica grows to include the intact chunks that follow its verified prefix.
    pub async fn init_salvage(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        recovery_id: GenerationStamp,
    ) -> Result<Option<(RecoveryInfo, Vec<Damage>)>, StoreError> {
        let frozen = async {
            let (replica, mut info) = self.freeze(id, stamp, recovery_id).await?;
            let damage = survey_frozen(&replica).await?;
            info.block = replica.block();
            Ok((info, damage))
        };
        self.unless_absent(id, frozen.await)
    }

    /// Returns whether an RWR replica was closed as exactly `block`, and is short only because startup
    /// took its damage for a torn write.
    #[must_use]
    pub fn was_closed_as(&self, block: Block) -> bool {
        self.find(block.id)
            .is_ok_and(|it| closed_end(&it, block).is_some())
    }

    /// Makes such a replica FINALIZED again, damage included, so that it can be read and repaired.
    /// Call this only for a complete block, because block recovery would cut off a torn write.
    ///
    /// # Errors
    /// Fails unless [`Self::was_closed_as`] still holds, or if the disk is full or fails.
    pub async fn finalize_damaged(&self, block: Block) -> Result<(), StoreError> {
        let replica = self.find(block.id)?;
        let _guard = self.lock(&replica).await?;
        let end = closed_end(&replica, block).ok_or(StoreError::Fenced { id: block.id })?;
        extend_to(&replica, end);
        let mut body = Box::new(Body::load_with(&replica, block.length, true).await?);
        body.finish(&replica, block.generation_stamp, true).await?;
        replica.resume_loans().await
    }

    /// Returns whether [`Self::init_salvage`] has found damage in a replica that is still under
    /// recovery. If so, verify it after [`Self::update_recovered`], which keeps unpatched damage.
    #[must_use]
    pub fn is_being_salvaged(&self, id: BlockId) -> bool {
        self.find(id)
            .is_ok_and(|it| it.meta.borrow().history.had_damage)
    }

    /// Reads and verifies the first part of `range`, in a replica that is under recovery. The range
    /// starts at a chunk boundary.
    ///
    /// # Errors
    /// Fails if another recovery has taken over, or if the range is empty, missing or damaged.
    pub async fn read_patch(
        &self,
        id: BlockId,
        recovery_id: GenerationStamp,
        range: Range<u64>,
    ) -> Result<ReadPart, StoreError> {
        let replica = self.find(id)?;
        check_recovery(&replica, recovery_id)?;
        check_chunks(&replica, &range, true)?;
        let mut reader = open(&replica, range).await?.without_read_ahead();
        Ok(reader
            .next_verified()
            .await?
            .expect("the range is not empty"))
    }

    /// Durably overwrites damaged chunks of a replica that is under recovery. A crash leaves them no
    /// worse than they were.
    ///
    /// # Errors
    /// Fails if another recovery has taken over, if `patch` does not consist of valid, whole chunks
    /// within the replica, or if the disk is full or fails.
    pub async fn write_patch(
        &self,
        id: BlockId,
        recovery_id: GenerationStamp,
        patch: &ReadPart,
    ) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let _guard = self.lock(&replica).await?;
        check_recovery(&replica, recovery_id)?;
        let end = patch.offset.saturating_add(patch.data.len() as u64);
        check_chunks(&replica, &(patch.offset..end), false)?;
        if checksums_of(&patch.data, replica.geometry.bytes_per_checksum) != patch.checksums {
            return Err(StoreError::corrupt(id, "a patch was damaged in transit"));
        }
        let location = replica.meta.borrow().location.clone();
        match location {
            Location::File(file) => patch_file(&file, patch).await,
            Location::Slot(lease) => {
                let offset = lease.extent.data_offset(lease.slot) + patch.offset;
                replica
                    .volume
                    .write_bytes(lease.file().await?, &patch.data, offset)
                    .await?;
                lease.extent.sync(&replica.volume).await
            }
            Location::Memory | Location::Adopted(_) => {
                unreachable!("a frozen replica's bytes are in the store's own files")
            }
        }
    }

    /// Puts a replica that is not yet `block` under recovery, with the block's generation stamp as the
    /// recovery ID. Returns its length and its damage. Unless [`Self::update_recovered`] follows, call
    /// [`Self::abandon_catch_up`].
    ///
    /// # Errors
    /// Fails if the replica is current or newer, or is part of a later recovery.
    pub async fn begin_catch_up(&self, block: Block) -> Result<(u64, Vec<Damage>), StoreError> {
        let (id, stamp) = (block.id, block.generation_stamp);
        let replica = self.find_writable(id).await?;
        let guard = self.lock(&replica).await?;
        let is_outdated = {
            let meta = replica.meta.borrow();
            // With the same stamp, an RBW replica has just joined the pipeline of an append.
            let is_behind = meta.stamp < stamp || meta.state == ReplicaState::Rwr;
            is_behind
                && meta.state != ReplicaState::Temporary
                && meta.stamp.max(meta.recovery.unwrap_or_default()) <= stamp
        };
        if !is_outdated {
            return Err(StoreError::Fenced { id });
        }
        Self::stop_writer(&replica, guard, stamp).await?;
        let damage = survey_frozen(&replica).await;
        if damage.is_err() {
            self.abandon_catch_up(block);
        }
        Ok((replica.block().length, damage?))
    }

    /// Ends what [`Self::begin_catch_up`] began, and leaves the replica out of date.
    pub fn abandon_catch_up(&self, block: Block) {
        let Ok(replica) = self.find(block.id) else {
            return;
        };
        let mut meta = replica.meta.borrow_mut();
        if meta
            .recovery
            .take_if(|it| *it == block.generation_stamp)
            .is_some()
            && meta.state == ReplicaState::Rbw
        {
            meta.state = ReplicaState::Rwr;
        }
    }

    /// Keeps the first `kept` bytes of a replica that is under recovery, and continues it with the
    /// rest of `part`, which starts in the chunk that has byte `kept`. The new bytes survive a crash
    /// of the process.
    ///
    /// # Errors
    /// Fails if another recovery has taken over, if `part` is damaged or does not continue the kept
    /// bytes, or if the disk is full or fails.
    pub async fn extend_recovering(
        &self,
        id: BlockId,
        recovery_id: GenerationStamp,
        kept: u64,
        part: &ReadPart,
    ) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let mut guard = self.lock(&replica).await?;
        check_recovery(&replica, recovery_id)?;
        let (length, chunk) = (replica.block().length, replica.geometry.bytes_per_checksum);
        let (offset, end) = (part.offset, part.offset + part.data.len() as u64);
        if kept > length || offset != kept - kept % chunk as u64 || end <= kept {
            return Err(StoreError::Gap { id, offset, length });
        }
        if checksums_of(&part.data, chunk) != part.checksums {
            return Err(StoreError::corrupt(id, "a patch was damaged in transit"));
        }
        let (state, had_damage) = {
            let meta = replica.meta.borrow();
            (meta.state, meta.history.had_damage)
        };
        if state == ReplicaState::Finalized {
            let mut body = Box::new(Body::load_with(&replica, length, had_damage).await?);
            persist(&replica, &mut body).await?;
        } else if kept < length {
            // Direct writes must be durable before the same pages are written through the cache.
            replica.sync_data().await?;
        }
        let body = guard.insert(Box::new(Body::load_with(&replica, kept, had_damage).await?));
        {
            let mut meta = replica.meta.borrow_mut();
            (meta.durable, meta.acked) = (meta.durable.min(kept), meta.acked.min(kept));
            (meta.history.remnant, meta.history.closed_at) = (None, None);
        }
        let written = async {
            let data = std::slice::from_ref(&part.data);
            body.write(&replica, 0, offset, data, &part.checksums, false)
                .await?;
            // The cut is recorded only now, so that no crash leaves the replica shorter than it was.
            match kept < length {
                true => persist(&replica, body).await,
                false => body.flush(&replica).await,
            }
        };
        let written = written.await;
        match written {
            Ok(()) => *guard = None,
            Err(_) => abandon_writer(&replica, &mut guard).await,
        }
        written
    }
}

/// Durably stores the replica as open, with exactly the bytes in `body`, but without a writer.
async fn persist<D: Disk>(replica: &Replica<D>, body: &mut Body<D>) -> Result<(), StoreError> {
    let was_running = replica.meta.borrow().state == ReplicaState::Rbw;
    body.persist_open(replica, replica.stamp()).await?;
    if !was_running {
        replica.meta.borrow_mut().state = ReplicaState::Rwr;
    }
    Ok(())
}

/// Makes a replica that is under recovery include all of its data, and lists its damage in order.
async fn survey_frozen<D: Disk>(replica: &Rc<Replica<D>>) -> Result<Vec<Damage>, StoreError> {
    let remnant = replica.meta.borrow().history.remnant;
    if let Some(remnant) = remnant {
        extend_to(replica, remnant.end);
    }
    let damage = find_damage(replica).await?;
    replica.meta.borrow_mut().history.had_damage |= !damage.is_empty();
    Ok(damage)
}

fn closed_end<D: Disk>(replica: &Replica<D>, block: Block) -> Option<DataEnd> {
    let is_waiting =
        replica.state() == ReplicaState::Rwr && replica.stamp() == block.generation_stamp;
    let end = replica.meta.borrow().history.closed_at;
    end.filter(|it| is_waiting && it.length == block.length)
}

/// Makes an RWR replica include the data that follows its verified prefix.
fn extend_to<D: Disk>(replica: &Replica<D>, end: DataEnd) {
    let mut meta = replica.meta.borrow_mut();
    if end.length > meta.on_disk {
        (meta.on_disk, meta.received) = (end.length, end.length);
        meta.history.remnant = None;
        if let Location::File(file) = &meta.location {
            file.in_place.set(file.geometry.whole(end.length));
            file.tail.set(end.tail);
            file.durable_tail.set(end.tail.map(|it| it.slot));
        }
    }
}

/// Fails unless `range` is one or more chunks of the replica, of which only the last `may_be_partial`.
fn check_chunks<D: Disk>(
    replica: &Replica<D>,
    range: &Range<u64>,
    may_be_partial: bool,
) -> Result<(), StoreError> {
    let (chunk, length) = (
        replica.geometry.bytes_per_checksum as u64,
        replica.block().length,
    );
    let is_aligned =
        range.start.is_multiple_of(chunk) && (may_be_partial || range.end.is_multiple_of(chunk));
    if range.is_empty() || range.end > length || !is_aligned {
        return Err(StoreError::OutOfRange {
            id: replica.id,
            offset: range.start,
            length: range.end.saturating_sub(range.start),
            visible: length,
        });
    }
    Ok(())
}

async fn open<D: Disk>(
    replica: &Rc<Replica<D>>,
    range: Range<u64>,
) -> Result<ReplicaReader<D>, StoreError> {
    let Range { start, end } = range;
    ReplicaReader::open(replica.clone(), start, end - start, end, CachePolicy::Never).await
}

/// The state of a search for damage.
struct Scan {
    chunk: usize,
    /// Damage before this offset cannot be from a torn write.
    written: u64,
    position: u64,
    damage: Vec<Damage>,
}

impl Scan {
    fn check(&mut self, part: &ReadPart) {
        for (data, crc) in part.data.chunks(self.chunk).zip(part.crcs()) {
            let end = self.position + data.len() as u64;
            if crc32c(data) != crc {
                // `is_bit_rot` is slow, and torn writes can span many chunks.
                let is_torn = self
                    .damage
                    .last()
                    .is_some_and(|it| !it.is_rot && it.range.end == self.position);
                self.mark(
                    end,
                    end <= self.written || (!is_torn && is_bit_rot(data, crc)),
                );
            }
            self.position = end;
        }
    }

    /// Records damage from the current position to `end`.
    fn mark(&mut self, end: u64, is_rot: bool) {
        let (start, is_full) = (self.position, self.damage.len() == RANGES_MAX);
        match self.damage.last_mut() {
            Some(last) if is_full || (last.range.end, last.is_rot) == (start, is_rot) => {
                last.range.end = end;
                last.is_rot &= is_rot;
            }
            _ => self.damage.push(Damage {
                range: start..end,
                is_rot,
            }),
        }
        self.position = end;
    }
}

async fn find_damage<D: Disk>(replica: &Rc<Replica<D>>) -> Result<Vec<Damage>, StoreError> {
    let (geometry, length) = (replica.geometry, replica.block().length);
    let mut scan = Scan {
        chunk: geometry.bytes_per_checksum,
        written: replica
            .meta
            .borrow()
            .history
            .unsynced_from
            .unwrap_or(length),
        position: 0,
        damage: Vec::new(),
    };
    let (unreadable, mut absent) = (Unreadable::default(), 0);
    while scan.position < length {
        let mut reader = open(replica, scan.position..length).await?;
        while let Ok(Some(part)) = reader.next().await {
            scan.check(&part);
        }
        // If a read failed, find out which units of that group are to blame.
        let boundary =
            |offset: u64, size: usize| length.min((offset + 1).next_multiple_of(size as u64));
        let group_end = boundary(scan.position, geometry.group);
        while scan.position < group_end {
            let (start, end) = (scan.position, boundary(scan.position, geometry.unit));
            let read = || async { open(replica, start..end).await?.next().await };
            match unreadable.retry(read).await.map(Option::flatten) {
                Ok(Some(part)) => scan.check(&part),
                Ok(None) => scan.mark(end, true),
                // The checksums are gone or the file is too short, so there is nothing to keep.
                Err(StoreError::Corrupt { .. }) if absent + (end - start) < length => {
                    absent += end - start;
                    scan.mark(end, false);
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(scan.damage)
}

async fn patch_file<D: Disk>(file: &ReplicaFile<D>, patch: &ReadPart) -> Result<(), StoreError> {
    let (volume, geometry, handles) = (&file.volume, file.geometry, file.open().await?);
    let (chunk, group) = (geometry.bytes_per_checksum as u64, geometry.group as u64);
    // Direct writes must be durable before the same pages are written through the cache.
    file.sync().await?;
    let (mut offset, mut rest, mut crcs) = (patch.offset, &patch.data[..], patch.crcs());
    while !rest.is_empty() && offset < file.in_place.get() {
        let end = file
            .in_place
            .get()
            .min((offset + 1).next_multiple_of(group));
        let data;
        (data, rest) = rest.split_at(rest.len().min((end - offset) as usize));
        file.begin_data_write(Access::Cached, offset + data.len() as u64);
        volume.write_bytes(&handles.data, data, offset).await?;

        let crcs: Vec<u32> = crcs.by_ref().take(geometry.chunks(data.len())).collect();
        let mut stored = vec![0; 4 * crcs.len()];
        encode_checksums(file.id, offset / chunk, &crcs, &mut stored);
        let at = geometry.checksum_offset(offset);
        file.begin_meta_write(at + stored.len() as u64);
        volume.write_bytes(&handles.meta, &stored, at).await?;
        offset += data.len() as u64;
    }
    if !rest.is_empty() {
        // A valid tail record has intact checksums, like a valid slot.
        let tail = file
            .tail
            .get()
            .ok_or(StoreError::corrupt(file.id, "missing tail record"))?;
        let at = geometry.tail_offset(tail.slot) + PAGE as u64 + offset % geometry.unit as u64;
        volume.write_bytes(&handles.meta, rest, at).await?;
    }
    file.sync().await
}
