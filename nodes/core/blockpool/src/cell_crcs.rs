//! Combines the CRCs of a striped group's cells into the CRC of its data.
//!
//! The CRC of A followed by B is `crc(A) * x^(8 * len(B)) + crc(B)`, modulo the CRC's polynomial.
//! The CRC libraries recompute that power of x for every pair, which is too slow for a group with
//! many small cells.

use hadal_proto::erasure::EcPolicy;
use hadal_proto::transfer::BlockChecksum;
use hadal_types::CrcType;

/// The polynomial 1. CRCs keep the constant term in the highest bit.
const ONE: u32 = 1 << 31;

/// Returns the CRC of a group with `length` data bytes, given the cell CRCs of its data blocks in
/// index order. Returns `None` if a CRC is missing.
#[must_use]
pub fn compose(policy: EcPolicy, length: u64, blocks: &[BlockChecksum]) -> Option<u32> {
    let modulus = match blocks.first()?.crc_type {
        CrcType::Crc32 => 0xedb8_8320,
        CrcType::Crc32c => 0x82f6_3b78,
        CrcType::Null => return None,
    };
    let (cell_size, width) = (policy.cell_size(), u64::from(policy.data()));
    let whole = shift_factor(cell_size, modulus);
    let partial = shift_factor(length % cell_size, modulus);
    let mut crc = 0;
    for cell in 0..length.div_ceil(cell_size) {
        let (crcs, _) = blocks.get((cell % width) as usize)?.value.as_chunks::<4>();
        let next = u32::from_be_bytes(*crcs.get((cell / width) as usize)?);
        let factor = if cell < length / cell_size {
            whole
        } else {
            partial
        };
        crc = multiply(crc, factor, modulus) ^ next;
    }
    Some(crc)
}

/// Returns x^(8 * `bytes`).
fn shift_factor(mut bytes: u64, modulus: u32) -> u32 {
    let (mut factor, mut square) = (ONE, ONE >> 8);
    while bytes > 0 {
        if bytes & 1 == 1 {
            factor = multiply(factor, square, modulus);
        }
        square = multiply(square, square, modulus);
        bytes >>= 1;
    }
    factor
}

fn multiply(left: u32, mut right: u32, modulus: u32) -> u32 {
    let mut product = 0;
    for degree in 0..u32::BITS {
        if left & (ONE >> degree) != 0 {
            product ^= right;
        }
        right = (right >> 1) ^ ((right & 1) * modulus);
    }
    product
}
