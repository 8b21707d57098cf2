//! Turns the bytes that were read from a slot, a file or a write buffer into a [`ReadPart`].

use crate::layout::geometry::round_up;
use crate::replica::Replica;
use crate::{ReadPart, StoreError};
use bytes::Bytes;
use hadal_env::{Disk, DiskBuf};
use std::ops::Range;
use store_record::checksum::crc32c;

/// The contents of a published write buffer. Readers use them, so that they never wait for a write.
pub(crate) struct Published {
    /// The offset in the block, which is a whole number of units.
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
    pub(crate) checksums: Vec<u32>,
}

impl Published {
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.data.len() as u64
    }

    /// Returns the first part of a range that starts on a chunk boundary in this buffer.
    pub(crate) fn read<D: Disk>(
        &self,
        replica: &Replica<D>,
        Range { start, end }: Range<u64>,
    ) -> Result<ReadPart, StoreError> {
        let geometry = &replica.geometry;
        let stop = round_up(end, geometry.bytes_per_checksum as u64).min(self.end());
        let [from, to] = [start, stop].map(|it| (it - self.offset) as usize);
        let checksums = self.checksums[geometry.chunks(from)..geometry.chunks(to)].to_vec();
        visible_part(replica, self.data.slice(from..to), start, end, checksums)
    }
}

/// Builds the error for a replica that no longer contains the requested range.
pub(crate) fn truncated_error<D: Disk>(
    replica: &Replica<D>,
    position: u64,
    end: u64,
) -> StoreError {
    StoreError::OutOfRange {
        id: replica.id,
        offset: position,
        length: end - position,
        visible: replica.visible(),
    }
}

/// Builds a [`ReadPart`] from a buffer. `buf[at..]` holds bytes `position..stop` of the block, but
/// only the bytes before `end` are visible to readers.
pub(super) fn part<D: Disk>(
    replica: &Replica<D>,
    buf: D::Buf,
    at: usize,
    (position, stop, end): (u64, u64, u64),
    checksums: Vec<u32>,
) -> Result<ReadPart, StoreError> {
    let data = buf.into_bytes(at..at + (stop - position) as usize);
    visible_part(replica, data, position, end, checksums)
}

fn visible_part<D: Disk>(
    replica: &Replica<D>,
    mut data: Bytes,
    position: u64,
    end: u64,
    mut checksums: Vec<u32>,
) -> Result<ReadPart, StoreError> {
    if end < position + data.len() as u64 {
        // The last chunk is only partly visible, so the visible portion needs its own checksum.
        // Verify the whole chunk first, or the new checksum could mask corruption.
        let chunk = replica.geometry.bytes_per_checksum as u64;
        let last = (end.saturating_sub(1) / chunk * chunk - position) as usize;
        let crc = checksums.last_mut().expect("a part has at least one chunk");
        if crc32c(&data[last..]) != *crc {
            return Err(StoreError::bad_checksum(replica.id));
        }
        data.truncate((end - position) as usize);
        *crc = crc32c(&data[last..]);
    }
    let checksums: Vec<u8> = checksums.iter().flat_map(|crc| crc.to_le_bytes()).collect();
    Ok(ReadPart {
        offset: position,
        data,
        checksums: checksums.into(),
    })
}
