//! Replica locations loaded from an image, called *remembered locations*. They let a restarted
//! NameNode avoid a full report from every storage.
//!
//! A remembered location is only a guess until the storage's digest confirms it. Until then, it is
//! kept outside the block map in a per-storage key list. It is not returned to readers, and safe
//! mode, replication and deletion all ignore it.
//!
//! When a storage listed in the image sends a digest report, the NameNode compares it with the
//! combined digests of that storage's known and remembered replicas. In each range where the
//! digests match, the DataNode has exactly those replicas, so they are added to the map as if they
//! had been reported. A report for a block or a key range replaces any remembered locations that it
//! covers. Digests are computed from each block's current state, so edits applied after the image
//! need no special handling.
//!
//! An *image index* is a storage's position in the image's storage list.

use super::BlockMap;
use crate::datanodes::Registry;
use alloc::vec::Vec;
use core::ops::Range;

/// A block that is remembered on a storage.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C, packed)]
pub(super) struct Location {
    pub(super) key: u64,
    /// Where the entry was in its bucket after loading. Cache misses dominate a large cluster's
    /// restart, and this saves those of a search.
    pub(super) hint: u8,
}

/// The remembered locations of one storage.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    /// The blocks, sorted by key.
    pub(super) keys: Vec<Location>,
    /// The number of staged locations that `keys` has no capacity for yet.
    pub(super) staged: usize,
    /// One bit for each key that has been confirmed or replaced. Empty until there is one.
    dropped: Vec<u64>,
    dropped_count: usize,
}

impl Remembered {
    fn len(&self) -> usize {
        self.keys.len() - self.dropped_count
    }

    pub(super) fn allocated(&self) -> usize {
        self.keys.capacity() * size_of::<Location>() + self.dropped.capacity() * size_of::<u64>()
    }

    pub(super) fn positions(&self, (first, last): (u64, u64)) -> Range<usize> {
        self.keys.partition_point(|it| it.key < first)
            ..self.keys.partition_point(|it| it.key <= last)
    }

    pub(super) fn is_dropped(&self, at: usize) -> bool {
        self.dropped
            .get(at / 64)
            .is_some_and(|bits| bits >> (at % 64) & 1 == 1)
    }

    fn drop_all(&mut self, Range { mut start, end }: Range<usize>) {
        self.dropped.resize(self.keys.len().div_ceil(64), 0);
        while start < end {
            let count = (64 - start % 64).min(end - start);
            let mask = u64::MAX >> (64 - count) << (start % 64);
            let bits = &mut self.dropped[start / 64];
            self.dropped_count += (mask & !*bits).count_ones() as usize;
            *bits |= mask;
            start += count;
        }
    }
}

impl BlockMap {
    pub(super) fn remembered(&self, nodes: &Registry, storage: u32) -> Option<&Remembered> {
        self.remembered
            .get(nodes.storage(storage).remembered? as usize)
    }

    fn remembered_mut(&mut self, nodes: &Registry, storage: u32) -> Option<&mut Remembered> {
        self.remembered
            .get_mut(nodes.storage(storage).remembered? as usize)
    }

    /// Returns the number of locations that the image had for a storage, or 0 once it has reported.
    pub(crate) fn remembered_count(&self, nodes: &Registry, storage: u32) -> usize {
        self.remembered(nodes, storage)
            .map_or(0, |it| it.keys.len())
    }

    /// Returns an upper bound on the number of replicas that a storage is expected to report.
    pub(crate) fn expected_count(&self, nodes: &Registry, storage: u32) -> usize {
        self.holdings(storage).len() + self.remembered(nodes, storage).map_or(0, Remembered::len)
    }

    /// Drops a storage's remembered locations in a range that its DataNode has reported.
    pub(crate) fn forget_remembered(&mut self, nodes: &Registry, storage: u32, keys: (u64, u64)) {
        if let Some(list) = self.remembered_mut(nodes, storage) {
            list.drop_all(list.positions(keys));
        }
    }

    /// Drops all remembered locations for an image index.
    pub(crate) fn forget_image_index(&mut self, image_index: u32) {
        if let Some(list) = self.remembered.get_mut(image_index as usize) {
            *list = Remembered::default();
        }
    }

    /// See [`crate::BlockManager::unconfirmed`].
    pub(crate) fn unconfirmed(&self) -> u64 {
        let staged = self
            .partitions
            .iter()
            .map(|it| it.table.staged_locations().count());
        staged
            .chain(self.remembered.iter().map(Remembered::len))
            .sum::<usize>() as u64
    }
}
