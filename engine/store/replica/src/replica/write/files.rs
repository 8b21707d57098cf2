//! Writes gathered bytes to a replica's own data file and meta file.

use super::Body;
use super::in_flight::WriteKind;
use crate::StoreError;
use crate::layout::format::{FileHeader, StoredState, TailRecord};
use crate::layout::geometry::PAGE;
use crate::replica::file::{Access, ReplicaFile, TailRef};
use crate::replica::{Location, Replica, names};
use futures_util::StreamExt;
use hadal_env::{Disk, DiskBuf, File, WriteAt};
use hadal_types::{GenerationStamp, ReplicaState};
use std::ops::Range;
use std::rc::Rc;

impl<D: Disk> Body<D> {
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

    /// Removes the replica's new files if the data never reached them, since nothing else refers to
    /// them.
    pub(super) async fn remove_unused_files(&mut self, replica: &Replica<D>) {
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
    pub(super) async fn write_header(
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
    pub(super) async fn close_group(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        let file = self.ensure_file(replica).await?;
        while self.in_flight.len() >= replica.volume.options.writes_in_flight.max(1) {
            if let Some(done) = self.in_flight.next().await {
                self.completed(replica, done)?;
            }
        }
        self.ensure_gather(replica).await?;
        if self.marks.unwritten().is_empty() {
            self.gather = None;
        } else {
            self.write_units(replica, &file, false).await?;
        }
        self.marks.next_group();
        self.checksums.clear();
        self.advance_writeback(replica).await
    }

    /// Starts writing the current group's head (its checksums), along with its unwritten whole
    /// units. With `keep`, the gather buffer comes back for more of the same group.
    async fn write_units(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
        keep: bool,
    ) -> Result<(), StoreError> {
        let (geometry, front, access) = (self.geometry, self.front, self.mode.access());
        let stop = self.marks.tail().start;
        replica.release_reservation(file.allocate_data(access, stop, self.expected).await?);
        let (data, meta) = (file.open_data(access).await?, file.open_meta().await?);
        if let (Access::Direct, Some(handles)) = (access, &mut self.handles) {
            handles.direct = Some(data.clone());
        }
        if !keep {
            self.publish_group(replica);
        }
        let mut buf = self.gather.take().expect("gather buffer is present");
        let units = self.marks.submit();
        let (from, units) = (units.start, self.span(units));
        self.fill_head(replica, &mut buf);
        let head_offset = geometry.head_offset(self.marks.group_index());
        file.begin_data_write(access, stop);
        file.begin_meta_write(head_offset + geometry.head as u64);
        let tail = (stop < self.received()).then(|| self.fill_tail(replica, file, &mut buf));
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
        let partial = self.marks.tail();
        let bytes = (partial.end - partial.start) as usize;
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
            checksums: self.checksums_from(partial.start).to_vec(),
        };
        let data = buf.as_ref()[self.span(partial)].to_vec();
        let range = 0..PAGE + bytes.next_multiple_of(PAGE);
        let (header, rest) = buf.range_mut(range.clone()).split_at_mut(PAGE);
        record.encode(&self.geometry, header);
        rest[..bytes].copy_from_slice(&data);
        rest[bytes..].fill(0);
        self.cut = false;
        (tail, range)
    }

    /// Encodes the checksums of the group's submitted units into the buffer, immediately before
    /// the data.
    fn fill_head(&mut self, replica: &Replica<D>, buf: &mut D::Buf) {
        let chunks = self
            .geometry
            .chunks(self.marks.in_group(self.marks.submitted()));
        let first = self.marks.group_start() / self.geometry.bytes_per_checksum as u64;
        let head = buf.range_mut(self.front - self.geometry.head..self.front);
        self.head_encoder
            .encode(replica.id, first, &self.checksums[..chunks], head);
    }

    /// Writes all gathered data to the file. When this returns, the data has reached the kernel but
    /// is not yet durable.
    pub(super) async fn flush_file(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
    ) -> Result<(), StoreError> {
        self.drain(replica).await?;
        // A crash may have left the meta file too short to hold its headers and tail slots.
        file.allocate_meta().await?;
        let partial = self.marks.tail();
        if self.marks.submitted() < partial.start {
            self.ensure_gather(replica).await?;
            self.write_units(replica, file, true).await?;
            self.drain(replica).await?;
        }
        let index = partial.start / self.geometry.unit as u64;
        let bytes = (partial.end - partial.start) as u32;
        let floor = file.tail_floor.get();
        let written = file.tail.get().is_some_and(|tail| {
            (tail.unit, tail.bytes) == (index, bytes) && tail.sequence >= floor && !self.cut
        });
        if bytes > 0 && !written {
            self.write_tail(replica, file, file.open_meta().await?)
                .await?;
        }
        file.in_place.set(self.marks.submitted());
        self.moved_to_file(replica, file, self.received());
        self.retract_if_written(replica);
        Ok(())
    }

    /// Writes a tail record to `meta`, and waits for it.
    async fn write_tail(
        &mut self,
        replica: &Replica<D>,
        file: &ReplicaFile<D>,
        meta: Rc<D::File>,
    ) -> Result<(), StoreError> {
        self.ensure_gather(replica).await?;
        let mut buf = self.gather.take().expect("gather buffer is present");
        let (tail, range) = self.fill_tail(replica, file, &mut buf);
        let offset = self.geometry.tail_offset(tail.slot);
        let write = async move { meta.write_at(buf, range, offset).await };
        self.submit(replica, write, WriteKind::Tail(tail)).await?;
        self.drain(replica).await
    }

    /// Syncs a log whose new bytes all fit in its tail record, with one durable write.
    /// Returns `false` if anything else has to be written or synced.
    pub(super) async fn sync_tail(&mut self, replica: &Replica<D>) -> Result<bool, StoreError> {
        let (tail, durable) = (self.marks.tail(), replica.meta.borrow().durable);
        let is_enough = self.is_synced && tail.contains(&durable);
        let Some(file) = self.file.clone().filter(|_| is_enough) else {
            return Ok(false);
        };
        self.check_usable(replica)?;
        assert_eq!(tail.start, self.marks.submitted());
        let meta = match self.durable_meta.clone() {
            Some(meta) => meta,
            None => Box::pin(file.open_durable_meta()).await?,
        };
        self.durable_meta = Some(meta.clone());
        self.write_tail(replica, &file, meta).await?;
        replica.volume.counters.update(|c| c.syncs += 1);
        file.durable_tail.set(file.tail.get().map(|it| it.slot));
        self.moved_to_file(replica, &file, tail.end);
        replica.meta.borrow_mut().durable = tail.end;
        self.retract_if_written(replica);
        Ok(true)
    }

    /// Copies the incomplete last unit to the data file, so that the file contains the entire
    /// block.
    async fn copy_tail(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
    ) -> Result<(), StoreError> {
        let Range {
            start: from,
            end: length,
        } = self.marks.unwritten();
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
        let range = self.span(from..length);
        let buf = self.gather.take().expect("gather buffer is present");
        file.begin_data_write(Access::Cached, length);
        let write = async move { data.write_at(buf, range, from).await };
        self.submit(replica, write, WriteKind::TailCopy).await?;
        self.drain(replica).await
    }

    pub(super) async fn finish_file(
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
        Box::pin(self.sync_on_close(replica, Some(file), durable)).await?;
        if durable {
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

    /// Durably removes the units and checksums past the current length. At startup, the store
    /// accepts any bytes of an open replica that pass verification, so truncated data would
    /// otherwise reappear.
    pub(super) async fn scrub(
        &mut self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
    ) -> Result<(), StoreError> {
        file.truncate_to(self.received()).await?;
        if self.marks.submitted() > self.marks.group_start() {
            let mut buf = self.acquire(replica, self.front).await?;
            self.fill_head(replica, &mut buf);
            let (handle, range) = (
                file.open_meta().await?,
                self.front - self.geometry.head..self.front,
            );
            let offset = self.geometry.head_offset(self.marks.group_index());
            let write = async move { handle.write_at(buf, range, offset).await };
            self.submit(replica, write, WriteKind::Page).await?;
        }
        self.drain(replica).await?;
        file.sync().await?;
        file.has_stale_trailing_data.set(false);
        Ok(())
    }
}
