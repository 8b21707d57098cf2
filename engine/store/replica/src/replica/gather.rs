//! Verifies the packets of an open replica and gathers their bytes into buffers for writing.
//!
//! In-flight disk writes are owned by the [`Body`], not by the call that started them. If that call
//! is canceled, the next call still waits for those writes.

use super::body::{Body, CompletedWrite, WriteKind};
use super::file::{Access, ReplicaFile};
use super::{Location, Replica};
use crate::StoreError;
use crate::layout::format::extend;
use crate::layout::geometry::{Geometry, SlotClass};
use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use hadal_env::{Disk, DiskError};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use store_record::checksum::{crc32c, crc32c_append};

/// A read cursor over a packet's slices.
struct PacketCursor<'a> {
    data: &'a [Bytes],
    index: usize,
    at: usize,
}

impl<'a> PacketCursor<'a> {
    fn copy_to(&mut self, target: &mut [u8]) {
        let mut at = 0;
        self.for_each_slice(target.len(), |slice| {
            target[at..at + slice.len()].copy_from_slice(slice);
            at += slice.len();
        });
    }

    /// Calls `f` on each slice that makes up the next `bytes` bytes.
    fn for_each_slice(&mut self, mut bytes: usize, mut f: impl FnMut(&'a [u8])) {
        while bytes > 0 {
            let slice = &self.data[self.index][self.at..];
            let take = slice.len().min(bytes);
            f(&slice[..take]);
            bytes -= take;
            self.at += take;
            if self.at == self.data[self.index].len() {
                self.index += 1;
                self.at = 0;
            }
        }
    }
}

impl<D: Disk> Body<D> {
    pub(crate) fn new(geometry: Geometry, small_bytes: usize, expected_length: u64) -> Self {
        let hint = if expected_length == 0 {
            u64::MAX
        } else {
            expected_length
        };
        let class = SlotClass::for_length(hint, geometry.bytes_per_checksum, small_bytes);
        Self {
            geometry,
            front: SlotClass::front(&geometry, small_bytes),
            gather: None,
            gather_bytes: class.map_or(geometry.group, |class| class.data().min(geometry.group)),
            spare: None,
            group: 0,
            fill: 0,
            checksums: Vec::new(),
            submitted: 0,
            file: None,
            handles: None,
            access: Access::Direct,
            writeback: None,
            flushes: 0,
            units_in_flight: BTreeSet::new(),
            in_flight: FuturesUnordered::new(),
            broken: false,
            cut: false,
            cut_inside_unit: None,
            newly_synced: 0,
        }
    }

    pub(crate) fn received(&self) -> u64 {
        self.group_start() + self.fill as u64
    }

    pub(crate) fn group_start(&self) -> u64 {
        self.group * self.geometry.group as u64
    }

    /// Returns an error if the replica is gone, its volume has failed, or an earlier write ran out
    /// of space.
    pub(crate) fn check_usable(&self, replica: &Replica<D>) -> Result<(), StoreError> {
        replica.check_present()?;
        if self.broken {
            return Err(StoreError::OutOfSpace { wanted: 0 });
        }
        Ok(())
    }

    // ---- completed writes

    /// Reclaims the buffer of a completed write, and records where the replica's bytes are now
    /// stored.
    pub(crate) fn completed(
        &mut self,
        replica: &Replica<D>,
        done: CompletedWrite<D>,
    ) -> Result<(), StoreError> {
        let CompletedWrite { result, buf, kind } = done;
        match &kind {
            WriteKind::Units { keep: true, .. }
            | WriteKind::Tail(_)
            | WriteKind::TailCopy
            | WriteKind::Slot { .. } => self.gather = Some(buf),
            WriteKind::Units { keep: false, .. } => self.spare = Some(buf),
            WriteKind::Page => drop(buf),
        }
        // Ignore the error, because closing a replica must succeed on a full disk. The tail is
        // copied to the data file later, when a reader needs it.
        if matches!((&kind, &result), (WriteKind::TailCopy, Err(error)) if error.is_full()) {
            return Ok(());
        }
        if result.is_err() {
            self.broken = true;
        }
        replica.volume.check(result)?;
        match kind {
            WriteKind::Units { from, tail, .. } => {
                self.units_in_flight.remove(&from);
                let file = self.file.clone().expect("units are written to a file");
                file.tail.set(tail.or(file.tail.get()));
                // Writes can complete in any order, so only the bytes before the first in-flight
                // write are known to be in the data file.
                file.in_place.set(
                    self.units_in_flight
                        .first()
                        .copied()
                        .unwrap_or(self.submitted),
                );
                if file.in_place.get() >= replica.meta.borrow().on_disk {
                    self.moved_to_file(replica, &file, file.in_place.get());
                }
            }
            WriteKind::Tail(tail) => self
                .file
                .as_ref()
                .expect("tails are written to a file")
                .tail
                .set(Some(tail)),
            WriteKind::Page | WriteKind::TailCopy => {}
            WriteKind::Slot {
                lease,
                sequence,
                length,
            } => {
                lease.extent.wrote(sequence);
                let mut meta = replica.meta.borrow_mut();
                meta.move_to(Location::Slot(lease), length);
            }
        }
        Ok(())
    }

    /// Records that the replica's data now lives in its own file, which holds `on_disk` bytes. The
    /// file must hold at least as much of the replica as any slot does.
    pub(crate) fn moved_to_file(
        &self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
        on_disk: u64,
    ) {
        let mut meta = replica.meta.borrow_mut();
        meta.move_to(Location::File(file.clone()), on_disk);
    }

    /// Waits for all in-flight writes to finish, and then returns the first error, if any.
    pub(crate) async fn drain(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        let mut first = Ok(());
        while let Some(done) = self.in_flight.next().await {
            let result = self.completed(replica, done);
            first = first.and(result);
        }
        first
    }

    /// Starts a write. The write is polled once here, so that it reaches the kernel in this turn
    /// instead of at the next wait.
    pub(crate) async fn submit(
        &mut self,
        replica: &Replica<D>,
        write: impl Future<Output = (Result<(), DiskError>, D::Buf)> + 'static,
        kind: WriteKind<D>,
    ) -> Result<(), StoreError> {
        self.in_flight.push(Box::pin(async move {
            let (result, buf) = write.await;
            CompletedWrite { result, buf, kind }
        }));
        if let std::task::Poll::Ready(Some(done)) = futures_util::poll!(self.in_flight.next()) {
            self.completed(replica, done)?;
        }
        Ok(())
    }

    // ---- buffers

    /// Returns a buffer from the pool or from a completed write, whichever is available first.
    /// Waiting only on the pool could deadlock, because this body may be holding the very buffers
    /// that the pool needs.
    pub(crate) async fn acquire(
        &mut self,
        replica: &Replica<D>,
        bytes: usize,
    ) -> Result<D::Buf, StoreError> {
        loop {
            if let Some(spare) = self.spare.take_if(|spare| spare.as_ref().len() >= bytes) {
                return Ok(spare);
            }
            if self.in_flight.is_empty() {
                return Ok(replica.volume.disk.buf(bytes).await);
            }
            let done =
                match select(pin!(replica.volume.disk.buf(bytes)), self.in_flight.next()).await {
                    Either::Left((buf, _)) => return Ok(buf),
                    Either::Right((done, _)) => done,
                };
            if let Some(done) = done {
                self.completed(replica, done)?;
            }
        }
    }

    /// Ensures that the gather buffer is available and can hold `min_capacity` bytes of the current
    /// group.
    pub(crate) async fn ensure_gather(
        &mut self,
        replica: &Replica<D>,
        min_capacity: usize,
    ) -> Result<(), StoreError> {
        if self.gather.is_none() && self.fill > 0 {
            self.drain(replica).await?;
        }
        if self.gather.is_none() && self.submitted < self.received() {
            self.reload_buffer(replica).await?;
        }
        if self.gather.is_none() {
            // If there is still no buffer, every received byte must already have been submitted to
            // the data file. This happens after loading a replica that ends on a unit boundary.
            assert!(
                self.submitted == self.received(),
                "gathered bytes went missing"
            );
            let wide = min_capacity > self.gather_bytes || self.group > 0;
            let bytes = if wide {
                self.geometry.group
            } else {
                self.gather_bytes
            };
            self.gather = Some(self.acquire(replica, self.front + bytes).await?);
        }
        let capacity = self
            .gather
            .as_ref()
            .expect("the gather buffer was just allocated")
            .as_ref()
            .len()
            - self.front;
        if capacity < min_capacity {
            let mut wide = self
                .acquire(replica, self.front + self.geometry.group)
                .await?;
            let old = self
                .gather
                .take()
                .expect("the gather buffer was just allocated");
            let range = self.front..self.front + self.fill;
            wide.as_mut()[range.clone()].copy_from_slice(&old.as_ref()[range]);
            replica
                .volume
                .counters
                .update(|c| c.bytes_copied += self.fill as u64);
            self.gather = Some(wide);
        }
        Ok(())
    }

    /// Flushes and frees an idle writer's buffers. [`Self::reload_buffer`] reads the data back when
    /// the writer resumes. A small TEMPORARY replica keeps its buffer, because its data is not
    /// stored anywhere else.
    pub(crate) async fn rest(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        if self.gather.is_some() || !self.in_flight.is_empty() {
            self.flush(replica).await?;
        }
        self.record_sync(replica).await?;
        self.spare = None;
        replica.trim_reservation();
        if replica.meta.borrow().on_disk == self.received() {
            self.gather = None;
        }
        Ok(())
    }

    /// Reads the gathered bytes back after [`Self::rest`] has freed their buffer.
    async fn reload_buffer(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        let loaded = Self::load(replica, self.received()).await?;
        if loaded.checksums != self.checksums {
            return Err(StoreError::corrupt(
                replica.id,
                "data read back differs from what was written",
            ));
        }
        self.gather = loaded.gather;
        Ok(())
    }

    // ---- receiving data

    /// Validates a packet and returns its end offset. Rejects the packet if it is not contiguous
    /// with the data received so far, or has the wrong number of checksum bytes.
    fn check_packet(
        &self,
        replica: &Replica<D>,
        offset: u64,
        length: u64,
        checksum_bytes: usize,
    ) -> Result<u64, StoreError> {
        let (id, received_len) = (replica.id, self.received());
        let chunk = self.geometry.bytes_per_checksum as u64;
        if offset > received_len || (offset != received_len && !offset.is_multiple_of(chunk)) {
            return Err(StoreError::Gap {
                id,
                offset,
                length: received_len,
            });
        }
        let end = offset.saturating_add(length);
        let max = replica.volume.options.block_bytes_max;
        if end > max {
            return Err(StoreError::TooLong {
                id,
                length: end,
                max,
            });
        }
        let needed = match length {
            0 => 0,
            _ => (end.div_ceil(chunk) - offset / chunk) as usize * 4,
        };
        if checksum_bytes != needed {
            return Err(StoreError::ChecksumCount {
                id,
                given: checksum_bytes,
                needed,
            });
        }
        Ok(end)
    }

    /// Appends a packet; see [`crate::ReplicaWriter::write`].
    pub(crate) async fn write(
        &mut self,
        replica: &Replica<D>,
        inherited: u64,
        offset: u64,
        data: &[Bytes],
        checksums: &[u8],
    ) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        let total = data.iter().map(|slice| slice.len() as u64).sum();
        let end = self.check_packet(replica, offset, total, checksums.len())?;
        let id = replica.id;
        let chunk = self.geometry.bytes_per_checksum as u64;
        let first = offset / chunk;
        let mut cursor = PacketCursor {
            data,
            index: 0,
            at: 0,
        };
        let mut position = offset;
        let (checksums, _) = checksums.as_chunks();
        let mut index = 0;
        while index < checksums.len() {
            let whole = ((end - position) / chunk) as usize;
            if whole > 0 && position == self.received() && position.is_multiple_of(chunk) {
                let expected = &checksums[index..index + whole];
                index += self.append_chunks(replica, &mut cursor, expected).await?;
                position = self.received();
                continue;
            }
            let expected = u32::from_le_bytes(checksums[index]);
            let piece_end = ((first + index as u64 + 1) * chunk).min(end);
            let received_len = self.received();
            let mut resent_crc = 0;
            cursor.for_each_slice((piece_end.min(received_len) - position) as usize, |slice| {
                resent_crc = crc32c_append(resent_crc, slice)
            });
            let computed = if piece_end <= received_len {
                resent_crc
            } else {
                let resends_own_bytes = (inherited..received_len).contains(&position);
                self.append_verified(
                    replica,
                    &mut cursor,
                    (piece_end - received_len) as usize,
                    (!resends_own_bytes).then_some(resent_crc),
                    expected,
                )
                .await?
            };
            if computed != expected {
                return Err(StoreError::ChecksumMismatch {
                    id,
                    chunk: first + index as u64,
                    expected,
                    computed,
                });
            }
            position = piece_end;
            index += 1;
            replica.meta.borrow_mut().received = self.received();
        }
        Ok(())
    }

    /// Verifies and appends as many whole chunks as fit in the current group, and returns the
    /// number appended. Bulk data takes this path, because one large copy is faster than one copy
    /// per chunk.
    async fn append_chunks(
        &mut self,
        replica: &Replica<D>,
        cursor: &mut PacketCursor<'_>,
        expected: &[[u8; 4]],
    ) -> Result<usize, StoreError> {
        if self.fill == self.geometry.group {
            self.close_group(replica).await?;
        }
        let chunk = self.geometry.bytes_per_checksum;
        let bytes = (expected.len() * chunk).min(self.geometry.group - self.fill);
        self.ensure_gather(replica, self.fill + bytes).await?;
        let (start, before) = (self.front + self.fill, self.checksums.len());
        let target = &mut self
            .gather
            .as_mut()
            .expect("ensure_gather provided a buffer")
            .as_mut()[start..start + bytes];
        cursor.copy_to(target);
        let mut mismatch = None;
        for (data, expected) in target.chunks(chunk).zip(expected) {
            let (computed, expected) = (crc32c(data), u32::from_le_bytes(*expected));
            if computed != expected {
                mismatch = Some((computed, expected));
                break;
            }
            self.checksums.push(computed);
        }
        let count = self.checksums.len() - before;
        self.record_received(replica, count * chunk);
        match mismatch {
            None => Ok(count),
            Some((computed, expected)) => Err(StoreError::ChecksumMismatch {
                id: replica.id,
                chunk: self.received() / chunk as u64,
                expected,
                computed,
            }),
        }
    }

    /// Accounts for bytes that have been copied into the gather buffer and verified.
    fn record_received(&mut self, replica: &Replica<D>, bytes: usize) {
        self.fill += bytes;
        replica.meta.borrow_mut().received = self.received();
        replica.volume.counters.update(|c| {
            c.bytes_copied += bytes as u64;
            c.bytes_stored += bytes as u64;
        });
    }

    /// Appends `bytes` bytes, all within one chunk, if their checksum matches `expected`. That
    /// checksum continues from `prefix_crc`, or else from the chunk's stored bytes. Returns the
    /// computed checksum.
    async fn append_verified(
        &mut self,
        replica: &Replica<D>,
        cursor: &mut PacketCursor<'_>,
        bytes: usize,
        prefix_crc: Option<u32>,
        expected: u32,
    ) -> Result<u32, StoreError> {
        if self.fill == self.geometry.group {
            self.close_group(replica).await?;
        }
        self.ensure_gather(replica, self.fill + bytes).await?;
        let chunk = self.geometry.bytes_per_checksum;
        let chunk_offset = self.fill % chunk;
        let before = if chunk_offset == 0 {
            0
        } else {
            *self
                .checksums
                .last()
                .expect("a partial chunk has a checksum")
        };
        let start = self.front + self.fill;
        let target = &mut self
            .gather
            .as_mut()
            .expect("ensure_gather provided a buffer")
            .as_mut()[start..start + bytes];
        cursor.copy_to(target);
        let crc = crc32c_append(prefix_crc.unwrap_or(before), target);
        if crc != expected {
            // `fill` has not advanced, so the copied bytes are discarded.
            return Ok(crc);
        }
        let whole = if prefix_crc.is_some() && chunk_offset > 0 {
            extend(before, chunk_offset, target)
        } else {
            crc
        };
        if chunk_offset == 0 {
            self.checksums.push(whole);
        } else {
            *self
                .checksums
                .last_mut()
                .expect("a partial chunk has a checksum") = whole;
        }
        self.record_received(replica, bytes);
        Ok(crc)
    }
}
