//! Reopens an on-disk replica for writing.

use super::Body;
use super::marks::Marks;
use crate::StoreError;
use crate::layout::format::{Found, SlotHeader, TailRecord, verified};
use crate::layout::geometry::PAGE;
use crate::replica::file::{ReplicaFile, TailRef};
use crate::replica::{Location, Replica};
use crate::volume::lent_checksums::LentChecksums;
use crate::volume::slot_lease::SlotLease;
use hadal_env::Disk;
use std::ops::Range;
use std::rc::Rc;
use store_record::checksum::crc32c;

impl<D: Disk> Body<D> {
    /// Builds the write state for the first `length` bytes of the replica, so that writing can
    /// continue from there. Reads and verifies the bytes that will be rewritten: the data in a
    /// slot, or the incomplete last unit of a file. Does not modify the replica.
    pub(crate) async fn load(replica: &Replica<D>, length: u64) -> Result<Self, StoreError> {
        Self::load_with(replica, length, false).await
    }

    /// Like [`Self::load`]. With `keeps_damage`, a checksum mismatch is preserved instead of being
    /// an error.
    pub(crate) async fn load_with(
        replica: &Replica<D>,
        length: u64,
        keeps_damage: bool,
    ) -> Result<Self, StoreError> {
        let small = replica.volume.options.small_bytes as usize;
        let mut body = Self::new(replica.geometry, small, 0);
        body.prefer_cache();
        let (location, on_disk) = {
            let meta = replica.meta.borrow();
            (meta.location.clone(), meta.on_disk)
        };
        assert!(
            length <= on_disk,
            "{}: cannot load {length} bytes, only {on_disk} are on disk",
            replica.id
        );
        let chunks = length / replica.geometry.bytes_per_checksum as u64;
        LentChecksums(&replica.volume)
            .suspend(replica.id, chunks)
            .await?;
        let read = match location {
            Location::Memory => 0..0,
            Location::Adopted(_) => unreachable!("an adopted replica is copied before it changes"),
            Location::Slot(lease) => body.load_slot(replica, &lease, on_disk, length).await?,
            Location::File(file) => body.load_file(replica, file, on_disk, length).await?,
        };
        if !body.trim_loaded(read) && !keeps_damage {
            return Err(StoreError::bad_checksum(replica.id));
        }
        replica.begin_change().await?;
        Ok(body)
    }

    /// Drops the checksums past the received bytes, and returns whether those bytes are intact.
    /// `read` is the part of the block that is in the gather buffer.
    fn trim_loaded(&mut self, read: Range<u64>) -> bool {
        let Some(buf) = &self.gather else {
            return true;
        };
        let (chunk, length) = (self.geometry.bytes_per_checksum, self.received());
        let (data, kept) = (
            &buf.as_ref()[self.span(read.clone())],
            (length - read.start) as usize,
        );
        let intact = verified(chunk, data, self.checksums_from(read.start));
        self.checksums
            .truncate(self.geometry.chunks(self.marks.in_group(length)));
        if let Some(partial) = self.checksums.last_mut().filter(|_| kept % chunk > 0) {
            // If the stored checksum does not match the whole chunk, the new one must not match either.
            let last = &data[kept - kept % chunk..];
            *partial ^= crc32c(&last[..last.len().min(chunk)]) ^ crc32c(&last[..kept % chunk]);
        }
        intact >= kept
    }

    async fn load_slot(
        &mut self,
        replica: &Replica<D>,
        lease: &SlotLease<D>,
        on_disk: u64,
        length: u64,
    ) -> Result<Range<u64>, StoreError> {
        let (id, header) = (replica.id, lease.extent.class.header());
        let start = self.front - header;
        let buf = replica
            .volume
            .disk
            .buf(self.buffer_size(on_disk as usize))
            .await;
        let end = self.front + (on_disk as usize).next_multiple_of(PAGE);
        let buf = replica
            .volume
            .read(id, lease.file().await?, buf, start..end, lease.offset())
            .await?;
        let found = SlotHeader::decode(lease.slot_location(), &buf.as_ref()[start..self.front]);
        let Found::Valid(slot) = found else {
            return Err(StoreError::corrupt(id, "invalid slot header"));
        };
        if slot.id != id || slot.length < on_disk {
            return Err(StoreError::corrupt(
                id,
                "slot does not hold the expected replica",
            ));
        }
        self.checksums = slot.checksums;
        self.marks = Marks::gathered(&self.geometry, length);
        self.gather = Some(buf);
        Ok(0..on_disk)
    }

    async fn load_file(
        &mut self,
        replica: &Replica<D>,
        file: Rc<ReplicaFile<D>>,
        on_disk: u64,
        length: u64,
    ) -> Result<Range<u64>, StoreError> {
        let (id, geometry) = (replica.id, self.geometry);
        let handles = file.open().await?;
        self.marks = Marks::stored(&geometry, length);
        let (start, whole) = (self.marks.group_start(), self.marks.submitted());
        let mut read = whole..whole;
        if whole == length {
            self.checksums = file.read_checksums(start..whole).await?;
        } else {
            let at = self.front;
            let buf = replica
                .volume
                .disk
                .buf(self.buffer_size(geometry.unit))
                .await;
            let (buf, unit) = if whole + geometry.unit as u64 <= geometry.whole(on_disk) {
                let end = whole + geometry.unit as u64;
                self.checksums = file.read_checksums(start..end).await?;
                let buf = file.read_units(buf, at..at + geometry.unit, whole).await?;
                self.cut_inside_unit = Some(length);
                (buf, geometry.unit)
            } else {
                self.checksums = file.read_checksums(start..whole).await?;
                let tail = file
                    .tail
                    .get()
                    .filter(|tail| tail.unit == whole / geometry.unit as u64);
                let tail = tail.ok_or(StoreError::corrupt(id, "missing tail record"))?;
                let (buf, record) = read_tail(&file, tail, buf, at - PAGE).await?;
                self.checksums.extend(record.checksums);
                (buf, tail.bytes as usize)
            };
            read.end += unit as u64;
            self.gather = Some(buf);
        }
        if length < on_disk {
            file.has_stale_trailing_data.set(true);
            self.cut = true;
        }
        self.file = Some(file);
        self.handles = Some(handles);
        Ok(read)
    }
}

/// Reads a tail record into `buf[at..]`, with the header page first and the data after it. The
/// caller verifies the data. Returns [`StoreError::Corrupt`] if another record has since
/// overwritten the slot.
pub(crate) async fn read_tail<D: Disk>(
    file: &ReplicaFile<D>,
    tail: TailRef,
    buf: D::Buf,
    at: usize,
) -> Result<(D::Buf, TailRecord), StoreError> {
    let end = at + PAGE + (tail.bytes as usize).next_multiple_of(PAGE);
    let offset = file.geometry.tail_offset(tail.slot);
    let buf = file
        .volume
        .read(file.id, &*file.open_meta().await?, buf, at..end, offset)
        .await?;
    let record = TailRecord::decode(&file.geometry, &buf.as_ref()[at..at + PAGE])
        .filter(|record| (record.id, record.unit) == (file.id, tail.unit))
        .filter(|record| (record.sequence, record.bytes) == (tail.sequence, tail.bytes))
        .ok_or(StoreError::corrupt(file.id, "invalid tail record"))?;
    Ok((buf, record))
}
