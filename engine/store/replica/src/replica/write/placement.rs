//! Writes gathered data to a slot or to the replica's own files, and makes it durable.

use super::{Body, Reserved, WriteKind};
use crate::StoreError;
use crate::layout::format::{FileHeader, SlotHeader, StoredState, TailRecord};
use crate::layout::geometry::{PAGE, SlotClass};
use crate::replica::file::{Access, ReplicaFile, TailRef};
use crate::replica::history::History;
use crate::replica::{Location, Replica, names};
use crate::volume::slot_lease::{SlotLease, take_slot};
use futures_util::stream::StreamExt;
use hadal_env::{Disk, DiskBuf, File, WriteAt};
use hadal_types::{GenerationStamp, ReplicaState};
use std::ops::Range;
use std::rc::Rc;

/// On a rotational volume, a longer flush goes to the replica's own files. It most likely comes from
/// a Hadoop client's first packets, and each slot that the replica then outgrew would cost seeks.
pub(super) const BULK_FLUSH_BYTES: u64 = 192 << 10;

impl<D: Disk> Body<D> {
    // ---- dedicated files

    /// Returns the replica's own file, creating an empty one if necessary.
    pub(super) async fn ensure_file(
        &mut self,
        replica: &Replica<D>,
    ) -> Result<Rc<ReplicaFile<D>>, StoreError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }
        let volume = &replica.volume;
        let created = async {
            let (file, handles) = ReplicaFile::create(volume, replica.id, self.geometry).await?;
            file.allocate_meta().await?;
            Ok((Rc::new(file), handles))
        };
        let created = created.await;
        if matches!(created, Err(StoreError::OutOfSpace { .. })) {
            // Otherwise, each failed write would use up inodes until the next startup.
            names::remove(volume, &volume.replica_path(replica.id)).await?;
        }
        let (file, handles) = created?;
        let (state, stamp) = {
            let meta = replica.meta.borrow();
            let temporary = meta.state == ReplicaState::Temporary;
            (
                if temporary {
                    StoredState::Temporary
                } else {
                    StoredState::Rbw
                },
                meta.stamp,
            )
        };
        let header = file.header(state, stamp, replica.meta.borrow().durable);
        self.write_header(replica, &file, header).await?;
        // Store the file in `self` only after submitting its header. If the file had no header, the
        // next startup would treat it as an empty leftover and remove it.
        self.file = Some(file.clone());
        self.handles = Some(handles);
        Ok(file)
    }

    /// Cleans up after a failed write, whose error the caller reports.
    pub(crate) async fn abandon(&mut self, replica: &Replica<D>) {
        // In-flight writes own buffers, so wait for them to finish.
        let _ = self.write_out(replica).await;
        self.mark_broken(replica);
        self.retract_if_written(replica);
        self.remove_unused_files(replica).await;
    }

    /// Removes the replica's new files if the data never reached them, since nothing else refers to
    /// them.
    async fn remove_unused_files(&mut self, replica: &Replica<D>) {
        let volume = &replica.volume;
        let has_moved = matches!(replica.meta.borrow().location, Location::File(_));
        if let Some(file) = self.file.take_if(|_| !has_moved && volume.alive().is_ok()) {
            self.handles = None;
            if names::remove(volume, &file.path).await.is_ok() {
                volume.shared.free_bytes(file.bytes());
                let _ = volume.sync_replicas_dir().await;
            }
        }
    }

    /// Starts writing a header.
    async fn write_header(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
        header: FileHeader,
    ) -> Result<(), StoreError> {
        let mut page = self.acquire(replica, PAGE).await?;
        page.as_mut()[..PAGE].fill(0);
        header.encode(page.as_mut());
        let (file, offset) = (file.open_meta().await?, file.next_header_offset());
        self.submit(
            replica,
            async move { file.write_at(page, 0..PAGE, offset).await },
            WriteKind::Page,
        )
        .await
    }

    /// Starts writing the current group, which must be full, and advances to the next one.
    pub(crate) async fn close_group(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        let file = self.ensure_file(replica).await?;
        while self.in_flight.len() >= replica.volume.options.writes_in_flight.max(1) {
            if let Some(done) = self.in_flight.next().await {
                self.completed(replica, done)?;
            }
        }
        self.ensure_gather(replica).await?;
        if self.submitted < self.received() {
            self.write_units(replica, &file, self.fill, false).await?;
        } else {
            self.gather = None;
        }
        self.group += 1;
        self.fill = 0;
        self.checksums.clear();
        self.advance_writeback(replica, &file).await
    }

    /// Lets writeback follow the cached writes that have completed.
    async fn advance_writeback(
        &mut self,
        replica: &Replica<D>,
        file: &ReplicaFile<D>,
    ) -> Result<(), StoreError> {
        if let (Access::Cached, Some(writeback), Some(handles)) =
            (self.access, &self.writeback, &self.handles)
        {
            writeback.advance(file, &handles.data);
        }
        if self.writeback.as_ref().is_some_and(|it| it.is_behind()) {
            // The wait can take seconds, and the shard's other disks need the buffers.
            self.drain(replica).await?;
            if let Some(writeback) = &self.writeback {
                writeback.wait_for_run().await;
            }
        }
        Ok(())
    }

    /// Starts writing the current group's head (its checksums), along with any units before `end`
    /// that have not been written yet.
    async fn write_units(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
        end: usize,
        keep: bool,
    ) -> Result<(), StoreError> {
        let (geometry, front, start, from) = (
            self.geometry,
            self.front,
            self.group_start(),
            self.submitted,
        );
        let stop = start + end as u64;
        let new = file.allocate_data(self.access, stop).await?;
        replica.release_reservation(new);
        let (data, meta) = (file.open_data(self.access).await?, file.open_meta().await?);
        if let (Access::Direct, Some(handles)) = (self.access, &mut self.handles) {
            debug_assert!(
                from == start && end == geometry.group,
                "direct writes must cover a whole group"
            );
            handles.direct = Some(data.clone());
        }
        if !keep {
            self.publish_group(replica);
        }
        let mut buf = self.gather.take().expect("gather buffer is present");
        self.fill_head(replica, &mut buf, end);
        let units = self.index(self.unwritten_from())..self.index(end);
        self.submitted = stop;
        let head_offset = geometry.head_offset(self.group);
        file.begin_data_write(self.access, stop);
        file.begin_meta_write(head_offset + geometry.head as u64);
        let tail = (end < self.fill).then(|| self.fill_tail(replica, file, &mut buf));
        let kind = WriteKind::Units {
            end: stop,
            keep,
            tail: tail.as_ref().map(|(tail, _)| *tail),
        };
        let write = async move {
            // Write the data first. The new units are not valid until the head contains their
            // checksums.
            let units = (&data, units, from);
            let head = (&meta, front - geometry.head..front, head_offset);
            let tail = tail.map(|(tail, range)| (&meta, range, geometry.tail_offset(tail.slot)));
            let writes = [units, head].into_iter().chain(tail);
            let writes: Vec<_> = writes
                .map(|(file, range, offset)| WriteAt {
                    file: &**file,
                    range,
                    offset,
                })
                .collect();
            D::File::write_in_order(buf, &writes).await
        };
        self.submit(replica, write, kind).await
    }

    /// Builds a record for the incomplete last unit at the front of the gather buffer.
    /// Returns the record and the range to write.
    fn fill_tail(
        &mut self,
        replica: &Replica<D>,
        file: &ReplicaFile<D>,
        buf: &mut D::Buf,
    ) -> (TailRef, Range<usize>) {
        let bytes = self.fill % self.geometry.unit;
        let tail = TailRef {
            slot: file.free_tail_slot(),
            sequence: replica.volume.next_sequence(),
            unit: self.received() / self.geometry.unit as u64,
            bytes: bytes as u32,
        };
        let record = TailRecord {
            id: replica.id,
            unit: tail.unit,
            bytes: tail.bytes,
            sequence: tail.sequence,
            synced_length: replica.meta.borrow().durable.min(self.received()),
            checksums: self.checksums[self.geometry.chunks(self.fill - bytes)..].to_vec(),
        };
        let data = buf.as_ref()[self.index(self.fill - bytes)..self.index(self.fill)].to_vec();
        let range = 0..PAGE + bytes.next_multiple_of(PAGE);
        let (header, rest) = buf.range_mut(range.clone()).split_at_mut(PAGE);
        record.encode(&self.geometry, header);
        rest[..bytes].copy_from_slice(&data);
        rest[bytes..].fill(0);
        self.cut = false;
        (tail, range)
    }

    /// Encodes the checksums of the group's first `end` bytes into the buffer, immediately before
    /// the data.
    fn fill_head(&mut self, replica: &Replica<D>, buf: &mut D::Buf, end: usize) {
        let chunks = self.geometry.chunks(end);
        let first = self.group_start() / self.geometry.bytes_per_checksum as u64;
        let head = buf.range_mut(self.front - self.geometry.head..self.front);
        self.head_encoder
            .encode(replica.id, first, &self.checksums[..chunks], head);
    }

    /// Writes all gathered data to the file. When this returns, the data has reached the kernel but
    /// is not yet durable.
    async fn flush_file(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
    ) -> Result<(), StoreError> {
        self.drain(replica).await?;
        self.access = Access::Cached;
        // A crash may have left the meta file too short to hold its headers and tail slots.
        file.allocate_meta().await?;
        let (unit, fill) = (self.geometry.unit, self.fill);
        let full = fill / unit * unit;
        if self.group_start() + full as u64 > self.submitted {
            self.ensure_gather(replica).await?;
            self.write_units(replica, file, full, true).await?;
            self.drain(replica).await?;
        }
        let index = (self.group_start() + full as u64) / unit as u64;
        let bytes = (fill - full) as u32;
        let floor = file.tail_floor.get();
        let written = file.tail.get().is_some_and(|tail| {
            (tail.unit, tail.bytes) == (index, bytes) && tail.sequence >= floor && !self.cut
        });
        if bytes > 0 && !written {
            self.ensure_gather(replica).await?;
            let handle = file.open_meta().await?;
            let mut buf = self.gather.take().expect("gather buffer is present");
            let (tail, range) = self.fill_tail(replica, file, &mut buf);
            let offset = self.geometry.tail_offset(tail.slot);
            let write = async move { handle.write_at(buf, range, offset).await };
            self.submit(replica, write, WriteKind::Tail(tail)).await?;
            self.drain(replica).await?;
        }
        file.in_place.set(self.submitted);
        self.moved_to_file(replica, file, self.received());
        self.retract_if_written(replica);
        Ok(())
    }

    // ---- slots

    /// Returns the slot class for this replica at `length` bytes, or `None` if it has or needs its own
    /// file.
    fn slot_class(&self, replica: &Replica<D>, length: u64) -> Option<SlotClass> {
        if self.file.is_some() || length > self.geometry.group as u64 {
            return None;
        }
        let small = replica.volume.options.small_bytes as usize;
        SlotClass::for_length(length, self.geometry.bytes_per_checksum, small)
    }

    /// Like [`Self::slot_class`], but also returns `None` if the replica is likely to keep growing.
    pub(super) fn class_for_flush(&self, replica: &Replica<D>, length: u64) -> Option<SlotClass> {
        let is_bulk = replica.volume.shared.is_rotational() && length > BULK_FLUSH_BYTES;
        self.slot_class(replica, length)
            .filter(|_| !is_bulk && self.flushes < replica.volume.options.slot_flushes)
    }

    /// Returns the replica's slot if finalizing it takes only a new header. This is the usual case
    /// with Hadoop clients, which flush before they close. Only the header's first sector changes,
    /// and the slot has never been synced, so a power failure can damage nothing that was promised.
    fn slot_to_finalize(&self, replica: &Replica<D>) -> Option<Rc<SlotLease<D>>> {
        let meta = replica.meta.borrow();
        let is_current = self.flushes > 0 && !self.cut && meta.on_disk == self.received();
        match &meta.location {
            Location::Slot(lease) if is_current && meta.durable == 0 && meta.on_disk > 0 => {
                Some(lease.clone())
            }
            _ => None,
        }
    }

    /// Writes the entire replica to a free slot, unless [`Self::slot_to_finalize`] applies. The
    /// previous slot is kept until the new one is durable.
    pub(crate) async fn write_slot(
        &mut self,
        replica: &Replica<D>,
        class: SlotClass,
        state: StoredState,
        stamp: GenerationStamp,
    ) -> Result<(), StoreError> {
        self.drain(replica).await?;
        self.ensure_gather(replica).await?;
        let current = self
            .slot_to_finalize(replica)
            .filter(|it| state == StoredState::Finalized && it.extent.class == class);
        let (lease, data_bytes) = match current {
            Some(lease) => {
                lease.rewrites.update(|it| it | 1);
                (lease, 0)
            }
            None => {
                let lease = match self.reserved.take() {
                    Some(Reserved::Slot(slot)) => slot.occupy(),
                    _ => take_slot(&replica.volume, class).await?,
                };
                (Rc::new(lease), self.fill)
            }
        };
        let class = lease.extent.class;
        assert!(self.base == 0 && class.fits(self.received(), self.geometry.bytes_per_checksum));
        let (sequence, synced_sequence) = replica.volume.shared.begin_slot_write();
        let header = SlotHeader {
            state,
            id: replica.id,
            stamp,
            length: self.received(),
            synced_length: replica.meta.borrow().durable.min(self.received()),
            sequence,
            synced_sequence,
            bytes_per_checksum: self.geometry.bytes_per_checksum as u32,
            writer_crc: self.geometry.writer_crc,
            upgrade: None,
            slot_location: lease.slot_location(),
            checksums: self.checksums.clone(),
        };
        let mut buf = self.gather.take().expect("ensure_gather provided a buffer");
        let (start, stop) = (self.front - class.header(), self.front + self.fill);
        let padded = self.front + self.fill.next_multiple_of(PAGE);
        header.encode(buf.range_mut(start..self.front));
        buf.range_mut(stop..padded).fill(0);
        let end = self.front + data_bytes.next_multiple_of(PAGE);
        let (owner, offset) = (lease.clone(), lease.offset());
        let write = async move {
            let file = owner.file().await.expect("take_slot opened the file");
            file.write_at(buf, start..end, offset).await
        };
        self.submit(
            replica,
            write,
            WriteKind::Slot {
                lease,
                sequence,
                length: self.received(),
            },
        )
        .await?;
        self.drain(replica).await
    }

    // ---- operations

    /// Submits all received data to the kernel and waits for the writes to complete. A small
    /// TEMPORARY replica stays in memory, because a restart would delete it anyway.
    pub(crate) async fn flush(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        self.drain(replica).await?;
        self.access = Access::Cached;
        replica.trim_reservation();
        let (location, state, stamp, on_disk) = {
            let meta = replica.meta.borrow();
            (meta.location.clone(), meta.state, meta.stamp, meta.on_disk)
        };
        if state == ReplicaState::Temporary && self.file.is_none() {
            return Ok(());
        }
        let reserved = match &self.reserved {
            Some(Reserved::Slot(slot)) => Some(slot.class()),
            _ => None,
        };
        if reserved.is_some() && self.file.is_some() {
            // The replica was about to outgrow the slot, but its files got no space.
            Box::pin(self.remove_unused_files(replica)).await;
        }
        if matches!(location, Location::Slot(_))
            && on_disk == self.received()
            && self.file.is_none()
        {
            return Ok(());
        }
        match reserved.or_else(|| self.class_for_flush(replica, self.received())) {
            Some(class) => {
                self.flushes += u32::from(reserved.is_none());
                self.write_slot(replica, class, StoredState::Rbw, stamp)
                    .await
            }
            None => {
                let file = self.ensure_file(replica).await?;
                self.flush_file(replica, &file).await
            }
        }
    }

    /// Like [`Self::flush`], but also waits until all received data is on the device.
    pub(crate) async fn sync(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        self.flush(replica).await?;
        let before = replica.meta.borrow().durable;
        replica.sync_data().await?;
        self.newly_synced += replica.meta.borrow().durable.saturating_sub(before);
        if let Some(writeback) = &self.writeback {
            writeback.synced(self.submitted);
        }
        Self::free_stale(replica).await?;
        if self.newly_synced >= self.geometry.group as u64 {
            Box::pin(self.record_sync(replica)).await?;
        }
        Ok(())
    }

    /// Writes the durable length to an open replica's header, so that startup does not take bit rot in
    /// synced data for a torn write. The next tail record or slot would say the same, so a writer that
    /// keeps syncing a few bytes at a time can skip this. The header itself needs no sync.
    pub(crate) async fn record_sync(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        if std::mem::take(&mut self.newly_synced) == 0 || replica.state() != ReplicaState::Rbw {
            return Ok(());
        }
        self.check_usable(replica)?;
        let (durable, on_disk) = {
            let meta = replica.meta.borrow();
            (meta.durable, meta.on_disk)
        };
        match replica.location() {
            Location::File(file) => {
                let header = file.header(StoredState::Rbw, replica.stamp(), durable);
                self.write_header(replica, &file, header).await?;
            }
            Location::Slot(lease) if durable == on_disk => {
                let (page, offset) = (self.acquire(replica, PAGE).await?, lease.offset());
                let read =
                    replica
                        .volume
                        .read(replica.id, lease.file().await?, page, 0..PAGE, offset);
                let mut page = read.await?;
                if !SlotHeader::set_synced(page.as_mut()) {
                    return Err(StoreError::corrupt(replica.id, "invalid slot header"));
                }
                lease.rewrites.update(|it| it | 1);
                let write = async move {
                    let file = lease.file().await.expect("the file was opened above");
                    let written = file.write_at(page, 0..PAGE, offset).await;
                    lease.rewrites.update(|it| it.wrapping_add(1));
                    written
                };
                self.submit(replica, write, WriteKind::Page).await?;
            }
            _ => {}
        }
        self.drain(replica).await
    }

    /// Frees the slots that hold older versions. Call this only once the newest version is durable,
    /// or when deleting the replica.
    pub(crate) async fn free_stale(replica: &Replica<D>) -> Result<(), StoreError> {
        loop {
            let Some(lease) = replica.meta.borrow().stale.last().cloned() else {
                return Ok(());
            };
            lease.detach().await?;
            replica
                .meta
                .borrow_mut()
                .stale
                .retain(|other| !Rc::ptr_eq(other, &lease));
        }
    }

    /// Finalizes the replica with the given generation stamp. If `durable` is set, the replica is
    /// on the device when this returns.
    pub(crate) async fn finish(
        &mut self,
        replica: &Replica<D>,
        stamp: GenerationStamp,
        durable: bool,
    ) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        self.drain(replica).await?;
        if stamp != replica.stamp() {
            // A buffer could not be replayed into a torn version that has the new stamp.
            self.write_out(replica).await?;
        }
        if let Some(class) = self.slot_class(replica, self.received()) {
            self.write_slot(replica, class, StoredState::Finalized, stamp)
                .await?;
            if durable {
                replica.sync_data().await?;
            }
            replica.volume.counters.update(|c| c.slots_finalized += 1);
        } else {
            let file = self.ensure_file(replica).await?;
            self.flush_file(replica, &file).await?;
            self.finish_file(replica, &file, stamp, durable).await?;
        }
        // Without a sync, a crash could tear the new version, so keep the older ones as a fallback.
        if durable {
            Self::free_stale(replica).await?;
        }
        let unused_reservation = {
            let mut meta = replica.meta.borrow_mut();
            meta.stamp = stamp;
            meta.state = ReplicaState::Finalized;
            meta.recovery = None;
            meta.history = History::default();
            meta.acked = meta.on_disk;
            meta.received = meta.on_disk;
            meta.reservation
        };
        replica.release_reservation(unused_reservation);
        replica.end_change();
        Ok(())
    }

    /// Copies the incomplete last unit to the data file, so that the file contains the entire
    /// block.
    async fn copy_tail(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
    ) -> Result<(), StoreError> {
        let (from, length) = (self.submitted, self.received());
        // Skip the copy if a truncation left these bytes in place. The old header may still mark
        // the unit as settled (durable). After a restart, the store would then read the unit with
        // direct I/O without first syncing our cached write.
        let is_in_place =
            file.has_stale_trailing_data.get() && self.cut_inside_unit == Some(length);
        if from == length || is_in_place {
            return Ok(());
        }
        self.ensure_gather(replica).await?;
        let data = file.open_data(Access::Cached).await?;
        let range = self.index(self.unwritten_from())..self.index(self.fill);
        let buf = self.gather.take().expect("gather buffer is present");
        file.begin_data_write(Access::Cached, length);
        let write = async move { data.write_at(buf, range, from).await };
        self.submit(replica, write, WriteKind::TailCopy).await?;
        self.drain(replica).await
    }

    async fn finish_file(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
        stamp: GenerationStamp,
        durable: bool,
    ) -> Result<(), StoreError> {
        let length = self.received();
        if file.has_stale_trailing_data.get() {
            // After a truncation, the order matters. The tail record must be durable before the new
            // header is written, because that header refers to it. The units past the new end must
            // be removed last, because the old header still refers to them.
            file.sync().await?;
        } else {
            file.truncate_to(length).await?;
        }
        self.copy_tail(replica, file).await?;
        let tail = file
            .tail
            .get()
            .filter(|_| !length.is_multiple_of(self.geometry.unit as u64));
        let header = FileHeader {
            length,
            tail_sequence: tail.map_or(0, |tail| tail.sequence),
            ..file.header(
                StoredState::Finalized,
                stamp,
                replica.meta.borrow().durable.min(length),
            )
        };
        self.write_header(replica, file, header).await?;
        self.drain(replica).await?;
        // A single flush makes both the data and the header durable. A second header then marks the
        // replica as settled (known to be durable). That header needs no flush of its own. If it is
        // lost, the next startup simply verifies the data.
        if durable {
            let batch = match &self.writeback {
                Some(writeback) => Box::pin(writeback.prepare_sync(file)).await?,
                None => None,
            };
            replica.sync_data().await?;
            drop(batch);
            file.truncate_to(length).await?;
            let settled = FileHeader {
                settled: true,
                synced_length: length,
                sequence: replica.volume.next_sequence(),
                ..header
            };
            self.write_header(replica, file, settled).await?;
            self.drain(replica).await?;
        } else {
            // Even if all the data was synced before, the new header was not.
            file.dirty.set(true);
        }
        Ok(())
    }

    /// Persists the replica in the open (RBW) state, with the given generation stamp and exactly
    /// the bytes in this body.
    pub(crate) async fn persist_open(
        &mut self,
        replica: &Replica<D>,
        stamp: GenerationStamp,
    ) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        self.write_out(replica).await?;
        // Scrubbing frees preallocated space.
        self.reserved = None;
        if let Some(file) = self.file.clone() {
            let stale = file.has_stale_trailing_data.get();
            let was_open = replica.meta.borrow().state != ReplicaState::Finalized;
            self.flush_file(replica, &file).await?;
            let partial = !self.received().is_multiple_of(self.geometry.unit as u64);
            let tail = file.tail.get().filter(|_| partial);
            let tail_durable = tail.is_none_or(|tail| file.durable_tail.get() == Some(tail.slot));
            if stale || !(was_open || tail_durable) {
                // The steps below invalidate the other copies of the tail, so this copy must be
                // durable first.
                file.sync().await?;
            }
            if stale && !was_open {
                // The durable header is FINALIZED and records an exact length, so it is safe to
                // remove the bytes past that length first. Writing the new header first would be
                // unsafe. At startup, the store accepts any bytes of an open replica that pass
                // verification, so a crash could bring back truncated data.
                self.scrub(replica, &file).await?;
            }
            if stale || !was_open {
                let floor = tail.map(|tail| tail.sequence);
                file.tail_floor
                    .set(floor.unwrap_or_else(|| replica.volume.next_sequence()));
            }
            let header = file.header(
                StoredState::Rbw,
                stamp,
                replica.meta.borrow().durable.min(self.received()),
            );
            self.write_header(replica, &file, header).await?;
            self.drain(replica).await?;
            if stale && was_open {
                // For a replica that was already open, write the header first and remove the
                // truncated bytes afterward. Until the new header is durable, the old one still
                // claims the bytes past the truncation point. Those bytes came from the same
                // writer, so they are harmless in the meantime.
                file.sync().await?;
                self.scrub(replica, &file).await?;
            }
        } else if matches!(replica.meta.borrow().location, Location::Slot(_)) {
            match self.slot_class(replica, self.received()) {
                Some(class) => {
                    self.write_slot(replica, class, StoredState::Rbw, stamp)
                        .await?
                }
                None => {
                    let file = self.ensure_file(replica).await?;
                    self.flush_file(replica, &file).await?;
                    let header =
                        file.header(StoredState::Rbw, stamp, replica.meta.borrow().durable);
                    self.write_header(replica, &file, header).await?;
                    self.drain(replica).await?;
                }
            }
        }
        replica.sync_data().await?;
        let mut meta = replica.meta.borrow_mut();
        meta.stamp = stamp;
        meta.state = ReplicaState::Rbw;
        meta.received = self.received();
        Ok(())
    }

    /// Durably removes the units and checksums past the current length. At startup, the store
    /// accepts any bytes of an open replica that pass verification, so truncated data would
    /// otherwise reappear.
    async fn scrub(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
    ) -> Result<(), StoreError> {
        file.truncate_to(self.received()).await?;
        let end = self.unwritten_from();
        if end > 0 {
            let mut buf = self.acquire(replica, self.front).await?;
            self.fill_head(replica, &mut buf, end);
            let (handle, range) = (
                file.open_meta().await?,
                self.front - self.geometry.head..self.front,
            );
            let offset = self.geometry.head_offset(self.group);
            let write = async move { handle.write_at(buf, range, offset).await };
            self.submit(replica, write, WriteKind::Page).await?;
        }
        self.drain(replica).await?;
        file.sync().await?;
        file.has_stale_trailing_data.set(false);
        Ok(())
    }
}
