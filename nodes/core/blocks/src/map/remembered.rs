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
//!
//! The digests of remembered locations are summed while the image's blocks are being sorted, so
//! each block is hashed once rather than once per storage. A few blocks may change between loading
//! and the first digest report. Their old versions are recorded so that each comparison can adjust
//! the sums. [`Partition::change_block`] does the recording, so every change must go through it.

use super::BlockMap;
use super::digests::{Leaves, PARTITION_LEAVES};
use super::entry::Entry;
use super::merge::partition_keys;
use super::partition::Partition;
use super::view::{Context, View};
use crate::datanodes::Registry;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, Digest, ReplicaState, digest_leaf, unmix};

/// Maximum number of changed blocks tracked per partition. Beyond this limit, the digests are
/// recomputed for each storage.
const CHANGED_MAX: usize = 256;

/// The remembered locations for one partition.
#[derive(Debug, Default)]
pub(crate) struct Remembered {
    /// For each image index, the sorted keys of the blocks remembered on that storage.
    lists: Vec<Vec<u64>>,
    /// The total number of keys in all lists.
    key_count: usize,
    /// For each image index, the combined digests of the closed blocks that were in that storage's
    /// key list at load time. An entry becomes `None` once any block is removed from the list.
    sums: Vec<Option<Box<Leaves>>>,
    /// The original version of each block that has changed since the image was loaded. The value is
    /// `None` if the block was open at load time.
    changed: BTreeMap<u64, Option<Block>>,
    /// The highest [`BlockId::serial`] in the image. Newer blocks have no remembered locations.
    newest: u64,
}

impl Remembered {
    /// Returns whether no remembered locations remain.
    pub(crate) fn is_empty(&self) -> bool {
        self.key_count == 0
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn allocated(&self) -> usize {
        let lists = self
            .lists
            .iter()
            .map(|list| list.capacity() * size_of::<u64>());
        let sums = self.sums.iter().flatten().count() * size_of::<Leaves>();
        self.lists.capacity() * size_of::<Vec<u64>>()
            + lists.sum::<usize>()
            + self.sums.capacity() * size_of::<Option<Box<Leaves>>>()
            + sums
    }

    /// Records that a block was loaded from the image.
    pub(crate) fn note_loaded(&mut self, block: BlockId) {
        // Internal blocks have no remembered locations.
        if !block.is_grouped() {
            self.newest = self.newest.max(block.serial().0);
        }
    }

    /// Records that a block is about to change. `block` returns its current version, or `None` if
    /// it is open.
    fn note_change(&mut self, key: u64, block: impl FnOnce() -> Option<Block>) {
        let is_loaded = |id: BlockId| !id.is_grouped() && id.serial().0 <= self.newest;
        if self.sums.is_empty() || !is_loaded(unmix(key)) || self.changed.contains_key(&key) {
            return;
        }
        if self.changed.len() < CHANGED_MAX {
            self.changed.insert(key, block());
        } else {
            self.sums = Vec::new();
            self.changed = BTreeMap::new();
        }
    }

    /// Returns the digest sums for an image index, if they still match its list.
    fn sums_of(&self, image_index: u32) -> Option<&Leaves> {
        self.sums.get(image_index as usize)?.as_deref()
    }

    /// Reserves capacity in the key lists. Each item in `image_indices` reserves one slot in that
    /// index's list.
    pub(crate) fn reserve_lists(&mut self, image_indices: impl Iterator<Item = u32>) {
        let mut counts: Vec<usize> = Vec::new();
        for image_index in image_indices {
            let image_index = image_index as usize;
            if counts.len() <= image_index {
                counts.resize(image_index + 1, 0);
            }
            counts[image_index] += 1;
        }
        if self.lists.len() < counts.len() {
            self.lists.resize_with(counts.len(), Vec::new);
        }
        for (list, count) in self.lists.iter_mut().zip(counts) {
            list.reserve_exact(count);
        }
        self.sums.resize_with(self.lists.len(), || None);
    }

    /// Remembers a block at the given image indices. Keys must be added in ascending order, after
    /// calling [`Self::reserve_lists`]. `digest` is `None` for an open block.
    pub(crate) fn fill(&mut self, key: u64, image_indices: &[u32], digest: Option<Digest>) {
        let leaf = digest_leaf(key) % PARTITION_LEAVES;
        for image_index in image_indices {
            let image_index = *image_index as usize;
            let list = &mut self.lists[image_index];
            if list.last() != Some(&key) {
                list.push(key);
                self.key_count += 1;
                let sums = self.sums[image_index].get_or_insert_default();
                if let Some(digest) = digest {
                    sums[leaf].add(digest);
                }
            }
        }
    }

    /// Returns the changed blocks whose keys are in `list`, each with its original version.
    fn changed_in<'a>(
        &'a self,
        list: &'a [u64],
    ) -> impl Iterator<Item = (u64, Option<Block>)> + 'a {
        self.changed
            .iter()
            .filter(|(key, _)| list.binary_search(key).is_ok())
            .map(|(key, original)| (*key, *original))
    }

    fn list(&self, image_index: u32) -> &[u64] {
        self.lists
            .get(image_index as usize)
            .map_or(&[], |list| list.as_slice())
    }

    /// Removes and returns a storage's keys in the given range.
    fn take(&mut self, image_index: u32, (first, last): (u64, u64)) -> Vec<u64> {
        let Some(list) = self.lists.get_mut(image_index as usize) else {
            return Vec::new();
        };
        let from = list.partition_point(|key| *key < first);
        let to = list.partition_point(|key| *key <= last);
        let taken: Vec<u64> = if to - from == list.len() {
            core::mem::take(list)
        } else {
            list.drain(from..to).collect()
        };
        if !taken.is_empty()
            && let Some(sums) = self.sums.get_mut(image_index as usize)
        {
            *sums = None;
        }
        self.key_count -= taken.len();
        if self.key_count == 0 {
            self.lists = Vec::new();
            self.sums = Vec::new();
            self.changed = BTreeMap::new();
        }
        taken
    }
}

impl Partition {
    /// Returns the replicas that a storage would have if its remembered locations were correct.
    /// Skips open blocks, and skips blocks that are already known to have a replica on the storage.
    fn remembered_replicas<'a>(
        &'a self,
        keys: &'a [u64],
        storage: u32,
    ) -> impl Iterator<Item = (u64, Block)> + 'a {
        let entries = self.table.walk(keys);
        entries.filter_map(move |entry| Some((entry.key, self.remembered_replica(entry, storage)?)))
    }

    fn remembered_replica(&self, entry: &Entry, storage: u32) -> Option<Block> {
        let is_unreported = if entry.is_plain() && self.queued.is_empty() {
            !self.table.contains(entry, storage)
        } else {
            self.believed_replica(entry.key, storage).is_none()
        };
        (entry.is_complete() && is_unreported).then(|| entry.block())
    }

    /// Adds the digests of a storage's remembered replicas to `leaves`.
    fn add_remembered_digests(&self, image_index: u32, storage: u32, leaves: &mut Leaves) {
        let list = self.remembered.list(image_index);
        let Some(sums) = self.remembered.sums_of(image_index) else {
            for (key, block) in self.remembered_replicas(list, storage) {
                leaves[digest_leaf(key) % PARTITION_LEAVES].add(self.digests.hash(&block));
            }
            return;
        };
        for (leaf, sum) in leaves.iter_mut().zip(sums) {
            leaf.add(*sum);
        }
        for (key, original) in self.remembered.changed_in(list) {
            let leaf = &mut leaves[digest_leaf(key) % PARTITION_LEAVES];
            if let Some(original) = original {
                leaf.subtract(self.digests.hash(&original));
            }
            let entry = self.table.get(key);
            if let Some(block) = entry.and_then(|entry| self.remembered_replica(entry, storage)) {
                leaf.add(self.digests.hash(&block));
            }
        }
    }

    /// Records that a block is about to change.
    pub(super) fn note_change(&mut self, key: u64) {
        if !self.remembered.is_empty() {
            let table = &self.table;
            self.remembered.note_change(key, || {
                let entry = table.get(key).filter(|entry| entry.is_complete());
                entry.map(Entry::block)
            });
        }
    }

    /// Adds the remembered replicas in a range whose digests match, as if the DataNode had reported
    /// them. Returns the number of replicas added.
    pub(crate) fn confirm(
        &mut self,
        (image_index, storage): (u32, u32),
        keys: (u64, u64),
        cx: &mut Context<'_>,
    ) -> u64 {
        let sums = self.sums_unchanged(image_index);
        let confirmed = self.remembered.take(image_index, keys);
        let whole_partition = keys == partition_keys(self.index);
        let sums = sums.as_ref().filter(|_| whole_partition);
        let (mut replicas, slow_path) = self.merge_keys(storage, &confirmed, sums, cx.view);
        for key in slow_path {
            let entry = self.table.get(key);
            let Some(block) = entry.and_then(|entry| self.remembered_replica(entry, storage))
            else {
                continue;
            };
            replicas += 1;
            self.change_block(key, |partition| {
                partition.reported(storage, block, ReplicaState::Finalized, cx);
            });
        }
        replicas
    }

    /// Returns whether the cached digest sums match the key lists as of load time. This does a full
    /// scan and is intended for tests.
    pub(super) fn sums_are_consistent(&self) -> bool {
        let remembered = &self.remembered;
        let closed = |key: &u64| match remembered.changed.get(key) {
            Some(original) => *original,
            None => {
                let entry = self.table.get(*key).filter(|entry| entry.is_complete());
                entry.map(Entry::block)
            }
        };
        remembered
            .sums
            .iter()
            .enumerate()
            .all(|(image_index, sums)| {
                let Some(sums) = sums else { return true };
                let mut recomputed = Leaves::default();
                for key in &remembered.lists[image_index] {
                    if let Some(block) = closed(key) {
                        recomputed[digest_leaf(*key) % PARTITION_LEAVES]
                            .add(self.digests.hash(&block));
                    }
                }
                recomputed == **sums
            })
    }

    /// Returns the digest sums for an image index, if none of its blocks have changed.
    fn sums_unchanged(&self, image_index: u32) -> Option<Leaves> {
        let sums = self.remembered.sums_of(image_index)?;
        let list = self.remembered.list(image_index);
        let changed = self.remembered.changed_in(list).next();
        changed.is_none().then_some(*sums)
    }

    /// Drops a storage's remembered locations in a range, because the DataNode has fully reported
    /// that range or the storage was lost.
    pub(crate) fn forget_remembered(&mut self, storage: u32, keys: (u64, u64), view: &View<'_>) {
        if !self.remembered.is_empty()
            && let Some(image_index) = view.nodes.storage(storage).remembered
        {
            self.remembered.take(image_index, keys);
        }
    }

    pub(crate) fn has_remembered(&self) -> bool {
        !self.remembered.is_empty()
    }
}

impl BlockMap {
    /// Drops all remembered locations for an image index.
    pub(crate) fn forget_image_index(&mut self, image_index: u32) {
        for partition in &mut self.partitions {
            partition
                .remembered
                .take(image_index, partition_keys(partition.index));
        }
    }

    /// Returns the leaf digests that a storage should have if both its known and its remembered
    /// replicas are correct.
    pub(crate) fn expected_leaves(&self, nodes: &Registry, storage: u32) -> Box<[Digest]> {
        let mut leaves = self.leaves_of(nodes, storage);
        if let Some(image_index) = nodes.storage(storage).remembered {
            let (chunks, _) = leaves.as_chunks_mut::<PARTITION_LEAVES>();
            for (partition, leaves) in self.partitions.iter().zip(chunks) {
                partition.add_remembered_digests(image_index, storage, leaves);
            }
        }
        leaves
    }

    /// See [`crate::BlockManager::unconfirmed`].
    pub(crate) fn unconfirmed(&self) -> u64 {
        self.partitions
            .iter()
            .map(|it| (it.remembered.key_count + it.table.staged_locations()) as u64)
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_types::{GenerationStamp, mix};

    #[test]
    fn sums_match_their_lists_or_are_dropped() {
        let ids = 0..2_000u64;
        let mut keys: Vec<u64> = ids.map(|id| mix(BlockId(id))).collect();
        keys.sort_unstable();
        let mut remembered = Remembered::default();
        remembered.note_loaded(BlockId(1_999));
        remembered.reserve_lists(keys.iter().flat_map(|_| [0, 2, 2]));
        for key in &keys {
            // A duplicate image index counts only once.
            remembered.fill(*key, &[0, 2, 2], Some(Digest(u128::from(*key))));
        }
        assert_eq!(remembered.key_count, 2 * keys.len());
        let sum = |remembered: &Remembered, image_index: u32| -> Option<Digest> {
            Some(remembered.sums_of(image_index)?.iter().copied().sum())
        };
        let all = Some(keys.iter().map(|key| Digest(u128::from(*key))).sum());
        assert_eq!((sum(&remembered, 0), sum(&remembered, 2)), (all, all));
        assert_eq!(sum(&remembered, 1), None);

        assert_eq!(remembered.take(2, (keys[3], keys[3])), [keys[3]]);
        assert_eq!((sum(&remembered, 0), sum(&remembered, 2)), (all, None));

        let block = Block {
            id: BlockId(7),
            generation_stamp: GenerationStamp(1),
            length: 5,
        };
        // A block created after the image has no remembered locations.
        remembered.note_change(mix(BlockId(2_000)), || {
            unreachable!("the block should not be read")
        });
        remembered.note_change(mix(BlockId(7)), || Some(block));
        remembered.note_change(mix(BlockId(7)), || {
            unreachable!("the change is already recorded")
        });
        let changed: Vec<_> = remembered.changed_in(&keys).collect();
        assert_eq!(changed, [(mix(BlockId(7)), Some(block))]);
        assert_eq!(remembered.changed_in(&[]).count(), 0);
        for id in 0..=CHANGED_MAX as u64 {
            remembered.note_change(mix(BlockId(id)), || None);
        }
        assert_eq!(
            (sum(&remembered, 0), remembered.list(0).len()),
            (None, 2_000)
        );
    }
}
