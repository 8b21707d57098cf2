//! Blocks, and the key that assigns each block to a partition and shard.

use crate::{BlockId, GenerationStamp, U48};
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

/// The maximum number of data and parity blocks in an erasure coding group. Hadoop's clients take a
/// block's index from the lowest four bits of its ID.
pub const GROUP_WIDTH_MAX: u8 = 16;

const INDEX_BITS: u32 = GROUP_WIDTH_MAX.ilog2();

/// Where the IDs of groups begin, as in HDFS.
const GROUP_BASE: u64 = 1 << 63;

/// The IDs of erasure coding groups and their internal blocks. One counter numbers both groups and
/// replicated blocks. A group's ID has the top bit set, followed by the counter's value and four
/// zero bits. An internal block has its index in those four bits.
impl BlockId {
    /// Returns the ID of the group that is allocated when the counter has this value.
    #[must_use]
    pub const fn to_group(self) -> Self {
        assert!(self.0 <= U48::MAX, "not a value of the block counter");
        Self(GROUP_BASE | self.0 << INDEX_BITS)
    }

    /// Returns whether this is the ID of a group or of an internal block.
    #[must_use]
    pub const fn is_grouped(self) -> bool {
        (self.0 ^ GROUP_BASE) >> INDEX_BITS <= U48::MAX
    }

    /// Returns the value that the counter had when this ID was allocated. Use this instead of the
    /// ID to determine which of two blocks is newer. Legacy IDs predate the counter and return 0.
    ///
    /// HDFS counts groups separately, so an imported group may share its serial with a replicated
    /// block. Serials are unique only among groups.
    #[must_use]
    pub const fn serial(self) -> Self {
        if self.is_grouped() {
            Self((self.0 ^ GROUP_BASE) >> INDEX_BITS)
        } else if self.is_legacy() {
            Self(0)
        } else {
            self
        }
    }

    /// Returns the number that users see, which is negative for groups and internal blocks.
    #[must_use]
    pub const fn signed(self) -> i64 {
        self.0.cast_signed()
    }

    /// The inverse of [`Self::signed`].
    #[must_use]
    pub const fn from_signed(number: i64) -> Self {
        Self(number.cast_unsigned())
    }

    /// Splits the ID of an internal block into its group's ID and its index.
    #[must_use]
    pub const fn split(self) -> Option<(Self, u8)> {
        let index = self.0 as u8 % GROUP_WIDTH_MAX;
        if self.is_grouped() {
            Some((Self(self.0 - index as u64), index))
        } else {
            None
        }
    }

    /// Returns the ID of one of this group's internal blocks.
    #[must_use]
    pub const fn internal(self, index: u8) -> Self {
        Self(self.0 | (index % GROUP_WIDTH_MAX) as u64)
    }
}

/// No HDFS cluster has counted this many blocks, so an ID with a higher serial is random.
const HDFS_SERIAL_LIMIT: u64 = 1 << 40;

/// Legacy IDs. Hadoop 1 gave blocks random 64-bit IDs, which they keep through every upgrade.
impl BlockId {
    /// Returns whether this ID lies outside the ranges of both counted blocks and groups.
    #[must_use]
    pub const fn is_legacy(self) -> bool {
        self.0 > U48::MAX && !self.is_grouped()
    }

    /// Returns the ID under which Hadal knows an HDFS block. That is the same number, except for
    /// about one random ID in 4,000, which would pass for a group or for a block that has not been
    /// allocated yet. Such an ID is moved into the legacy range.
    #[must_use]
    pub const fn from_hdfs(number: i64) -> Self {
        let id = Self::from_signed(number);
        if id.serial().0 >= HDFS_SERIAL_LIMIT {
            Self(id.0 ^ (1 << 62))
        } else {
            id
        }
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
    fn counted_hdfs_ids_are_kept() {
        for (number, serial) in [(1 << 30, 1 << 30), (i64::MIN + 18, 1)] {
            let id = BlockId::from_hdfs(number);
            assert_eq!((id.signed(), id.serial().0), (number, serial));
            assert!(!id.is_legacy());
        }
    }

    #[test]
    fn random_hdfs_ids_are_neither_groups_nor_newer_than_any_block() {
        let kept = [-1, i64::MAX, 1 << 48, i64::MIN + (1 << 52)];
        let moved = [1 << 40, (1 << 48) - 1, i64::MIN + (1 << 44)];
        for number in kept.into_iter().chain(moved) {
            let id = BlockId::from_hdfs(number);
            assert!(id.is_legacy() && id.split().is_none(), "{number}");
            assert_eq!(id.serial(), BlockId(0));
            assert_eq!(id.signed() == number, kept.contains(&number));
        }
    }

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
