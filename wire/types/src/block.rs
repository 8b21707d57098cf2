//! Blocks, and the key that assigns each block to a partition and shard.

use crate::{BlockId, GenerationStamp};
use core::fmt;

/// A block or replica, as identified in block reports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Block {
    /// The block ID, which is unique within its pool.
    pub id: BlockId,
    /// The version of the block.
    pub generation_stamp: GenerationStamp,
    /// The length, in bytes.
    pub length: u64,
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}_{}({} bytes)",
            self.id, self.generation_stamp, self.length
        )
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The number of partitions in a block pool. This must never change, because shards, reports and
/// on-disk data are split and sorted by partition.
pub const PARTITION_COUNT: usize = 256;

const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the key by which blocks are sorted and partitioned. The mapping is bijective and spreads
/// sequential IDs evenly across partitions.
#[must_use]
pub const fn mix(id: BlockId) -> u64 {
    let x = id.0.wrapping_mul(MULTIPLIER);
    let x = x ^ (x >> 32);
    x.wrapping_mul(MULTIPLIER)
}

/// Returns the salt that is XORed into the stored checksum of chunk number `chunk` in a block. The
/// salt depends on the chunk's position, so a chunk that the disk writes to the wrong location
/// fails verification. This function must never change, because replica files and short-circuit
/// readers depend on it.
#[must_use]
pub const fn chunk_salt(id: BlockId, chunk: u64) -> u32 {
    let spread = chunk.wrapping_mul(0xd6e8_feb8_6659_fd93);
    (mix(BlockId(id.0.wrapping_add(spread))) >> 32) as u32
}

/// The inverse of [`mix`].
#[must_use]
pub const fn unmix(key: u64) -> BlockId {
    // Invert the odd multiplier modulo 2^64 by Newton's method. Each round doubles the number of
    // correct bits.
    let mut inverse: u64 = MULTIPLIER;
    let mut round = 0;
    while round < 6 {
        inverse = inverse.wrapping_mul(2u64.wrapping_sub(MULTIPLIER.wrapping_mul(inverse)));
        round += 1;
    }
    let x = key.wrapping_mul(inverse);
    let x = x ^ (x >> 32);
    BlockId(x.wrapping_mul(inverse))
}

/// Returns which of the [`PARTITION_COUNT`] partitions holds a block, based on the top eight bits
/// of its key.
#[must_use]
pub const fn partition_of(id: BlockId) -> usize {
    (mix(id) >> 56) as usize
}

/// Returns which of a node's `shards` owns a block. Whole partitions are divided evenly among the
/// shards.
#[must_use]
pub const fn shard_of(id: BlockId, shards: u16) -> u16 {
    let shards = if shards == 0 { 1 } else { shards };
    (partition_of(id) * shards as usize / PARTITION_COUNT) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mix_is_bijective_and_spreads_sequential_ids() {
        let mut counts = [0u32; PARTITION_COUNT];
        for id in (0..100_000).chain([u64::MAX, u64::MAX / 2]) {
            assert_eq!(unmix(mix(BlockId(id))), BlockId(id));
            counts[partition_of(BlockId(id))] += 1;
        }
        let (smallest, largest) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
        assert!(
            *smallest > 300 && *largest < 480,
            "partition sizes are uneven: {smallest}..{largest}"
        );
    }
}
