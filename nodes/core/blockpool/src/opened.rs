//! Decides which local reads go through the page cache. Only recently opened blocks do.
//!
//! A scan reads each block once, so caching its data wastes time and evicts data that is still
//! needed. The first reader of a block therefore bypasses the page cache, and the next reader uses
//! it. However, if the blocks opened between the two reads would not fit in the cache, the second
//! reader bypasses the cache too, because the block would be evicted before its next use.

use alloc::collections::BTreeMap;

/// Maximum number of blocks to remember, regardless of their size.
const BLOCKS_MAX: usize = 16_384;

/// The most recently opened blocks, up to a total size. `B` must identify a block uniquely on this
/// DataNode, because the same block ID can occur in several block pools.
#[derive(Debug)]
pub struct OpenedBlocks<B> {
    capacity_bytes: u64,
    /// The total length of all remembered blocks.
    bytes: u64,
    /// The sequence number to assign to the next open.
    next: u64,
    /// The sequence number of each block's most recent open, and the block's length in bytes.
    blocks: BTreeMap<B, (u64, u64)>,
    /// The same blocks keyed by sequence number, least recently opened first.
    order: BTreeMap<u64, B>,
}

impl<B: Copy + Ord> OpenedBlocks<B> {
    /// Creates an empty set that remembers up to 16,384 blocks totaling at most `capacity_bytes`, which
    /// should be about the size of the page cache.
    #[must_use]
    pub fn new(capacity_bytes: u64) -> Self {
        Self {
            capacity_bytes,
            bytes: 0,
            next: 0,
            blocks: BTreeMap::new(),
            order: BTreeMap::new(),
        }
    }

    /// Records that a reader opened a block of `length` bytes. Returns true if the block was opened
    /// recently and should therefore be read through the page cache.
    #[must_use]
    pub fn handle_opened(&mut self, block: B, length: u64) -> bool {
        let was_recent = self.forget(block);
        self.blocks.insert(block, (self.next, length));
        self.order.insert(self.next, block);
        self.next += 1;
        self.bytes = self.bytes.saturating_add(length);
        while self.bytes > self.capacity_bytes || self.blocks.len() > BLOCKS_MAX {
            let Some((_, oldest)) = self.order.first_key_value() else {
                break;
            };
            let oldest = *oldest;
            self.forget(oldest);
        }
        was_recent
    }

    fn forget(&mut self, block: B) -> bool {
        let Some((number, length)) = self.blocks.remove(&block) else {
            return false;
        };
        self.order.remove(&number);
        self.bytes = self.bytes.saturating_sub(length);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::BlockId;

    #[test]
    fn reopened_block_is_recognized() {
        let mut opened = OpenedBlocks::new(100);
        assert!(!opened.handle_opened(BlockId(1), 10));
        assert!(!opened.handle_opened(BlockId(2), 10));
        assert!(opened.handle_opened(BlockId(1), 10));
        assert!(opened.handle_opened(BlockId(2), 10));
    }

    #[test]
    fn least_recently_opened_block_is_evicted_first() {
        let mut opened = OpenedBlocks::new(30);
        for block in [1, 2, 3] {
            assert!(!opened.handle_opened(BlockId(block), 10));
        }
        // This makes block 2 the oldest.
        assert!(opened.handle_opened(BlockId(1), 10));
        assert!(!opened.handle_opened(BlockId(4), 10));
        assert!(opened.handle_opened(BlockId(1), 10));
        assert!(opened.handle_opened(BlockId(3), 10));
        assert!(opened.handle_opened(BlockId(4), 10));
        assert!(!opened.handle_opened(BlockId(2), 10));
    }

    #[test]
    fn blocks_are_forgotten_when_capacity_is_exceeded() {
        let mut opened = OpenedBlocks::new(100);
        for _ in 0..3 {
            for block in 0..11 {
                assert!(!opened.handle_opened(BlockId(block), 10));
            }
        }
        // A block that exceeds the total capacity is never remembered, and it does not prevent
        // later blocks from being remembered.
        assert!(!opened.handle_opened(BlockId(50), 101));
        assert!(!opened.handle_opened(BlockId(50), 101));
        assert!(!opened.handle_opened(BlockId(1), 10));
        assert!(opened.handle_opened(BlockId(1), 10));
    }

    #[test]
    fn the_length_of_an_appended_block_counts_once() {
        let mut opened = OpenedBlocks::new(100);
        for length in 0..100 {
            let _ = opened.handle_opened(BlockId(1), length);
        }
        assert_eq!(opened.bytes, 99);
        assert_eq!((opened.blocks.len(), opened.order.len()), (1, 1));
    }

    #[test]
    fn the_number_of_blocks_is_bounded() {
        let mut opened = OpenedBlocks::new(u64::MAX);
        for block in 0..=BLOCKS_MAX as u64 {
            assert!(!opened.handle_opened(BlockId(block), 1));
        }
        assert_eq!(opened.blocks.len(), BLOCKS_MAX);
        assert_eq!(opened.order.len(), BLOCKS_MAX);
        assert_eq!(opened.bytes, BLOCKS_MAX as u64);
        assert!(opened.handle_opened(BlockId(1), 1));
        assert!(!opened.handle_opened(BlockId(0), 1));
    }
}
