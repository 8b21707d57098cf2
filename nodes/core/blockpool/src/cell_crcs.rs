//! Combines the CRCs of a striped group's cells into the CRC of its data.

use crate::crc_math::{CRC32, CRC32C};
use hadal_proto::erasure::EcPolicy;
use hadal_proto::transfer::BlockChecksum;
use hadal_types::CrcType;

/// Returns the CRC of a group with `length` data bytes, given the cell CRCs of its data blocks in
/// index order. Returns `None` if a CRC is missing.
#[must_use]
pub fn compose(policy: EcPolicy, length: u64, blocks: &[BlockChecksum]) -> Option<u32> {
    let modulus = match blocks.first()?.crc_type {
        CrcType::Crc32 => CRC32,
        CrcType::Crc32c => CRC32C,
        CrcType::Null => return None,
    };
    let (cell_size, width) = (policy.cell_size(), u64::from(policy.data()));
    let whole = modulus.shift_factor(cell_size);
    let partial = modulus.shift_factor(length % cell_size);
    let mut crc = 0;
    for cell in 0..length.div_ceil(cell_size) {
        let (crcs, _) = blocks.get((cell % width) as usize)?.value.as_chunks::<4>();
        let next = u32::from_be_bytes(*crcs.get((cell / width) as usize)?);
        let factor = if cell < length / cell_size {
            whole
        } else {
            partial
        };
        crc = modulus.multiply(crc, factor) ^ next;
    }
    Some(crc)
}
