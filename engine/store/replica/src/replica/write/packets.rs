//! Verifies the packets of an open replica and gathers their bytes into buffers for writing.

use super::Body;
use crate::StoreError;
use crate::layout::format::extend;
use crate::replica::Replica;
use bytes::Bytes;
use hadal_env::{Disk, DiskBuf};
use std::ops::Range;
use store_record::checksum::{crc32c, crc32c_append};

/// A shorter packet is not worth keeping a whole gather buffer from being reused.
const SHARED_BYTES_MIN: u64 = 8 << 10;

/// A read cursor over a packet's slices.
struct PacketCursor<'a> {
    data: &'a [Bytes],
    index: usize,
    at: usize,
    /// The bytes so far, in a few large slices, if the caller wants to forward them.
    shared: Option<Vec<Bytes>>,
}

impl<'a> PacketCursor<'a> {
    fn share(&mut self, buf: &mut impl DiskBuf, range: Range<usize>) {
        if let Some(shared) = &mut self.shared {
            shared.push(buf.share(range));
        }
    }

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

/// Copies the first `length` bytes of a packet into one slice, or none.
fn copy_prefix(data: &[Bytes], length: usize) -> Vec<Bytes> {
    let mut prefix = Vec::with_capacity(length);
    for slice in data {
        prefix.extend_from_slice(&slice[..slice.len().min(length - prefix.len())]);
    }
    Vec::from_iter((length > 0).then(|| prefix.into()))
}

impl<D: Disk> Body<D> {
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

    /// Appends a packet; see [`crate::ReplicaWriter::write`]. With `shares`, returns its bytes from
    /// the gather buffer, unless it is short.
    pub(crate) async fn write(
        &mut self,
        replica: &Replica<D>,
        inherited: u64,
        offset: u64,
        data: &[Bytes],
        checksums: &[u8],
        shares: bool,
    ) -> Result<Option<Vec<Bytes>>, StoreError> {
        self.check_usable(replica)?;
        let total = data.iter().map(|slice| slice.len() as u64).sum();
        let end = self.check_packet(replica, offset, total, checksums.len())?;
        let resent = self.received().min(end) - offset;
        self.recent = (self.recent + total as usize).min(self.geometry.group);
        if self.reserved.is_some() && resent < total && !self.is_reserved(end) {
            Box::pin(self.reserve(replica, end)).await?;
        }
        let id = replica.id;
        let chunk = self.geometry.bytes_per_checksum as u64;
        let first = offset / chunk;
        let mut cursor = PacketCursor {
            data,
            index: 0,
            at: 0,
            // Resent bytes are not gathered, and may differ from the replica's.
            shared: (shares && total >= SHARED_BYTES_MIN)
                .then(|| copy_prefix(data, resent as usize)),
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
        }
        Ok(cursor.shared)
    }

    /// Returns where in the gather buffer the next bytes go: `bytes` of them, or as many as fit in
    /// one group.
    async fn next_range(
        &mut self,
        replica: &Replica<D>,
        bytes: usize,
    ) -> Result<Range<usize>, StoreError> {
        if self.marks.room() == 0 {
            Box::pin(self.close_group(replica)).await?;
        }
        let bytes = bytes.min(self.marks.room());
        if !self.has_room(bytes) {
            Box::pin(self.make_room(replica, bytes)).await?;
        }
        Ok(self.span(self.received()..self.received() + bytes as u64))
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
        let chunk = self.geometry.bytes_per_checksum;
        let range = self.next_range(replica, expected.len() * chunk).await?;
        let before = self.checksums.len();
        let buf = self.gather.as_mut().expect("there is room");
        let target = buf.range_mut(range.clone());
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
        if mismatch.is_none() {
            cursor.share(buf, range);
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
        self.marks.receive(bytes);
        replica.meta.borrow_mut().received = self.received();
        let counters = &replica.volume.counters;
        counters.update(|c| c.bytes_copied += bytes as u64);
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
        let range = self.next_range(replica, bytes).await?;
        let chunk = self.geometry.bytes_per_checksum;
        let chunk_offset = (self.received() % chunk as u64) as usize;
        let before = if chunk_offset == 0 {
            0
        } else {
            *self
                .checksums
                .last()
                .expect("a partial chunk has a checksum")
        };
        let buf = self.gather.as_mut().expect("there is room");
        let target = buf.range_mut(range.clone());
        cursor.copy_to(target);
        let crc = crc32c_append(prefix_crc.unwrap_or(before), target);
        if crc != expected {
            // The marks have not advanced, so the copied bytes are discarded.
            return Ok(crc);
        }
        let whole = if prefix_crc.is_some() && chunk_offset > 0 {
            extend(before, chunk_offset, target)
        } else {
            crc
        };
        cursor.share(buf, range);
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
