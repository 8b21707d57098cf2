//! Tells bit rot from torn writes.

use store_record::checksum::crc32c;

/// CRC32C's polynomial, with its bits reversed.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const SECTOR: usize = 512;

/// Returns whether a chunk fails its checksum because of one wrong byte, in the data or in the
/// checksum. A torn write leaves whole sectors stale, and passes for this about once in 4,000 times
/// with 4 KiB chunks. That is too often to correct the byte, so the result only decides whether
/// a block is shortened or reported as corrupt.
pub(crate) fn is_bit_rot(data: &[u8], checksum: u32) -> bool {
    let mut error = crc32c(data) ^ checksum;
    let wrong_bytes = error.to_le_bytes().into_iter().filter(|it| *it != 0);
    if wrong_bytes.count() <= 1 {
        return error != 0;
    }
    // The stale sector may hold the same chunk from before a very short write.
    let recent = if data.len().is_multiple_of(SECTOR) {
        0
    } else {
        4
    };
    // A CRC is linear, so running it backward shrinks the error to one byte at that byte's position.
    data.iter().rev().enumerate().any(|(distance, byte)| {
        for _ in 0..8 {
            error = if error >> 31 == 1 {
                ((error ^ POLYNOMIAL) << 1) | 1
            } else {
                error << 1
            };
        }
        // Space that was never written reads as zeros.
        error <= 0xff && *byte != 0 && distance >= recent
    })
}

/// Returns whether every sector of a data file's chunk has been written. A data file never reuses
/// space, so a sector that a power failure left behind is zero from some point to its end.
pub(crate) fn has_all_sectors(chunk: &[u8]) -> bool {
    chunk.chunks(SECTOR).all(|it| it.last() != Some(&0))
}

/// How far a replica's data is usable, in bytes. Each field is at least as large as the one before.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Integrity {
    /// The prefix that matches its checksums.
    pub(crate) verified: u64,
    /// The prefix whose only damage is bit rot.
    pub(crate) written: u64,
    /// Like `written`, but extends to the last intact chunk, whatever precedes it.
    pub(crate) reach: u64,
}

impl Integrity {
    /// Examines the next chunks, which start at `offset`. `was_written` may vouch that a damaged
    /// chunk is not torn, given its offset, data and checksum.
    pub(crate) fn add(
        mut self,
        mut offset: u64,
        chunk: usize,
        data: &[u8],
        checksums: &[u32],
        was_written: impl Fn(u64, &[u8], u32) -> bool,
    ) -> Self {
        for (piece, crc) in data.chunks(chunk).zip(checksums) {
            let (end, is_intact) = (offset + piece.len() as u64, crc32c(piece) == *crc);
            if self.verified == offset && is_intact {
                self.verified = end;
            }
            if self.written == offset
                && (is_intact || was_written(offset, piece, *crc) || is_bit_rot(piece, *crc))
            {
                self.written = end;
            }
            if is_intact || self.written == end {
                self.reach = end;
            }
            offset = end;
        }
        self
    }
}
