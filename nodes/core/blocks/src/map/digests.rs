//! Digests of what each storage is believed to hold, updated on every change to the block map.
//!
//! A storage is *believed* to hold the FINALIZED replicas that its full report would list. These
//! are good replicas, corrupt replicas, replicas of open blocks, and replicas in reports that are
//! waiting for edits (where the latest report for each block wins). If these sources conflict, the
//! good replica takes precedence. Equal digests therefore mean that a full report would change
//! nothing.
//!
//! Orphaned replicas, which belong to no block, are not included. They must cause a digest
//! mismatch, or the NameNode would never discover and delete them. Orphans that are already
//! scheduled for deletion are added when the digests are compared.

use super::BlockMap;
use super::partition::Partition;
use crate::datanodes::Registry;
use alloc::boxed::Box;
use alloc::vec::Vec;
use hadal_types::{
    Block, DIGEST_LEAVES, Digest, DigestKey, PARTITION_COUNT, ReplicaState, digest_leaf,
    partition_of,
};
use smallvec::SmallVec;

/// The number of leaves of a storage's digest tree that fall in each partition.
pub(crate) const PARTITION_LEAVES: usize = DIGEST_LEAVES / PARTITION_COUNT;

/// The leaf digests for one partition, in order.
pub(crate) type Leaves = [Digest; PARTITION_LEAVES];

/// The storages believed to hold a FINALIZED replica of one block. Each storage appears at most
/// once.
type Believed = SmallVec<[(u32, Block); 4]>;

/// One partition's leaf digests for each storage.
#[derive(Debug)]
pub(crate) struct PartitionDigests {
    key: DigestKey,
    /// The leaves, indexed by storage. Each storage with replicas in this partition takes 256
    /// bytes.
    leaves: Vec<Option<Box<Leaves>>>,
}

impl PartitionDigests {
    pub(crate) fn new(key: DigestKey) -> Self {
        Self {
            key,
            leaves: Vec::new(),
        }
    }

    /// Returns a storage's leaves, in order.
    pub(crate) fn of(&self, storage: u32) -> Leaves {
        let leaves = self.leaves.get(storage as usize).and_then(Option::as_ref);
        leaves.map_or([Digest::default(); PARTITION_LEAVES], |leaves| **leaves)
    }

    fn leaves_mut(&mut self, storage: u32) -> &mut Leaves {
        let at = storage as usize;
        if self.leaves.len() <= at {
            self.leaves.resize_with(at + 1, || None);
        }
        self.leaves[at].get_or_insert_default()
    }

    fn leaf_mut(&mut self, storage: u32, key: u64) -> &mut Digest {
        &mut self.leaves_mut(storage)[digest_leaf(key) % PARTITION_LEAVES]
    }

    pub(crate) fn add(&mut self, storage: u32, key: u64, block: &Block) {
        let digest = self.key.hash(block);
        self.leaf_mut(storage, key).add(digest);
    }

    /// Adds many replicas at once. `sums` holds their combined digest for each leaf.
    pub(crate) fn add_leaves(&mut self, storage: u32, sums: &Leaves) {
        for (leaf, sum) in self.leaves_mut(storage).iter_mut().zip(sums) {
            leaf.add(*sum);
        }
    }

    fn subtract(&mut self, storage: u32, key: u64, block: &Block) {
        let digest = self.key.hash(block);
        self.leaf_mut(storage, key).subtract(digest);
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn allocated(&self) -> usize {
        let slot = size_of::<Option<Box<Leaves>>>();
        let used = self.leaves.iter().flatten().count();
        self.leaves.capacity() * slot + used * size_of::<Leaves>()
    }

    /// Resets a storage's digests to empty.
    pub(crate) fn forget(&mut self, storage: u32) {
        if let Some(leaves) = self.leaves.get_mut(storage as usize) {
            *leaves = None;
        }
    }

    pub(crate) fn hash(&self, block: &Block) -> Digest {
        self.key.hash(block)
    }
}

impl Partition {
    /// Modifies a block with `f` and updates the digests of the storages believed to hold it. Every
    /// change to a block's generation stamp, length, state or replicas must go through this method.
    pub(crate) fn change_block<R>(&mut self, key: u64, f: impl FnOnce(&mut Self) -> R) -> R {
        self.note_change(key);
        let before = self.believed(key);
        let result = f(self);
        let after = self.believed(key);
        if before != after {
            for (storage, block) in before.iter().filter(|it| !after.contains(it)) {
                self.digests.subtract(*storage, key, block);
            }
            for (storage, block) in after.iter().filter(|it| !before.contains(it)) {
                self.digests.add(*storage, key, block);
            }
        }
        result
    }

    /// Returns the FINALIZED replica of a block that `storage` is believed to hold, if any.
    pub(crate) fn believed_replica(&self, key: u64, storage: u32) -> Option<Block> {
        let believed = self.believed(key);
        let mut on_storage = believed.into_iter().filter(|(of, _)| *of == storage);
        on_storage.next().map(|(_, block)| block)
    }

    fn believed(&self, key: u64) -> Believed {
        let mut believed = Believed::new();
        let mut note = |storage: u32, block: Option<Block>| {
            believed.retain(|(of, _)| *of != storage);
            believed.extend(block.map(|block| (storage, block)));
        };
        if let Some(entry) = self.table.get(key) {
            if entry.has_corrupt() {
                for replica in self.corrupt.get(&key).into_iter().flatten() {
                    // While the block is open, a replica marked corrupt may still turn out to be
                    // good. Leave it out, so that the digests differ and the DataNode reports the
                    // replica again.
                    let settled =
                        entry.is_final() || replica.block.generation_stamp.0 < entry.stamp();
                    let is_believed = replica.finalized && settled;
                    note(replica.storage, is_believed.then_some(replica.block));
                }
            }
            if !entry.is_complete() {
                let open = self.open.get(&key).into_iter();
                for replica in open.flat_map(|open| &open.reported) {
                    // Leave out a replica with an older generation stamp, so that the DataNode
                    // reports it again. The NameNode then detects that the replica is stale.
                    let is_finalized = replica.state == ReplicaState::Finalized
                        && replica.block.generation_stamp.0 >= entry.stamp();
                    note(replica.storage, is_finalized.then_some(replica.block));
                }
            }
        }
        if !self.queued.is_empty() {
            for report in self.queued.get(&key).into_iter().flatten() {
                let is_finalized = report.state == Some(ReplicaState::Finalized);
                note(report.storage, is_finalized.then_some(report.block));
            }
        }
        // Add good replicas last so that they override the other sources. They must be part of the
        // digest, because a report that omitted one would change the map.
        if let Some(entry) = self.table.get(key).filter(|entry| entry.count > 0) {
            for storage in self.table.replicas(key) {
                note(storage, Some(entry.block()));
            }
        }
        believed
    }

    /// Returns whether the digests match the block map, and whether the cached digest sums for the
    /// replica locations loaded from the image are correct. This scans the whole partition and is
    /// intended for tests.
    pub(crate) fn digests_are_consistent(&self) -> bool {
        if !self.sums_are_consistent() {
            return false;
        }
        let mut recomputed = PartitionDigests::new(self.digests.key);
        let listed = self.table.iter().map(|entry| entry.key);
        let waiting = self.queued.keys().copied();
        for key in listed.chain(waiting.filter(|key| self.table.get(*key).is_none())) {
            for (storage, block) in self.believed(key) {
                recomputed.add(storage, key, &block);
            }
        }
        let storages = recomputed.leaves.len().max(self.digests.leaves.len()) as u32;
        (0..storages).all(|storage| recomputed.of(storage) == self.digests.of(storage))
    }
}

impl BlockMap {
    /// Returns the per-leaf digests of what this NameNode believes a storage holds. They combine
    /// the partitions' digests with any orphaned replicas whose deletion has not been confirmed
    /// yet.
    pub(crate) fn leaves_of(&self, nodes: &Registry, storage: u32) -> Box<[Digest]> {
        let mut leaves: Vec<Digest> = Vec::with_capacity(DIGEST_LEAVES);
        for partition in &self.partitions {
            leaves.extend(partition.digests.of(storage));
        }
        for (key, block) in nodes.owner(storage).deletions.of(storage) {
            let partition = &self.partitions[partition_of(block.id)];
            if partition.table.get(key).is_none()
                && partition.believed_replica(key, storage).is_none()
            {
                leaves[digest_leaf(key)].add(partition.digests.hash(block));
            }
        }
        leaves.into()
    }

    /// See [`crate::BlockManager::digests_are_consistent`].
    pub(crate) fn digests_are_consistent(&self) -> bool {
        self.partitions.len() == PARTITION_COUNT
            && self
                .partitions
                .iter()
                .all(|partition| partition.digests_are_consistent())
    }
}
