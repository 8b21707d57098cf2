//! Adds checksums to computed bytes.

use bytes::Bytes;
use hadal_blockpool::fingerprints::RunningCrc;
use std::ops::Range;
use store_replica::{ReadPart, checksums_of};

/// Divides a range of a block into parts that consist of whole chunks.
pub(super) struct Chunker {
    chunk: usize,
    /// The bytes that have not been returned yet. The range starts on a chunk boundary.
    pub(super) remaining: Range<u64>,
    /// The beginning of an incomplete chunk. Always empty if the chunk size is a power of two.
    carried: Bytes,
    /// The CRC of the returned parts, which is known only if they start at offset 0.
    pub(super) running: RunningCrc,
}

impl Chunker {
    pub(super) fn new(bytes_per_checksum: u32, range: Range<u64>) -> Self {
        Self {
            chunk: bytes_per_checksum as usize,
            remaining: range,
            carried: Bytes::new(),
            running: RunningCrc::new(bytes_per_checksum),
        }
    }

    /// Takes the next bytes, and returns the chunks that they complete, if any.
    pub(super) fn push(&mut self, mut data: Bytes) -> Option<ReadPart> {
        let carried = std::mem::take(&mut self.carried);
        if !carried.is_empty() {
            data = [carried, data].concat().into();
        }
        let offset = self.remaining.start;
        if offset + (data.len() as u64) < self.remaining.end {
            self.carried = data.split_off(data.len() / self.chunk * self.chunk);
        }
        if data.is_empty() {
            return None;
        }
        let checksums = checksums_of(&data, self.chunk);
        self.running.add(offset, data.len() as u64, &checksums);
        self.remaining.start += data.len() as u64;
        Some(ReadPart {
            offset,
            data,
            checksums,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use store_record::checksum::crc32c;

    #[test]
    fn only_the_last_part_has_a_partial_chunk() {
        let data: Bytes = (0..4000u32).map(|at| (at % 251) as u8).collect();
        let mut chunker = Chunker::new(1536, 0..4000);
        let parts: Vec<_> = data
            .chunks(1024)
            .filter_map(|piece| chunker.push(data.slice_ref(piece)))
            .map(|part| (part.offset, part.data.len()))
            .collect();
        assert_eq!(parts, [(0, 1536), (1536, 1536), (3072, 928)]);
        assert_eq!(chunker.running.crc(4000), Some(crc32c(&data)));
    }
}
