//! Digests of replica sets, which reduce the block report for an unchanged storage to a single
//! hash.
//!
//! A set's digest is the sum, modulo 2^128, of a keyed hash of each member's
//! `{block id, generation stamp, length}`. Adding or removing a member therefore costs one hash,
//! and order does not matter.
//!
//! A storage's FINALIZED replicas form a tree. The leading bits of [`mix`] assign each replica to
//! one of [`DIGEST_LEAVES`] leaves. Above the leaves are [`DIGEST_FAN_OUT`] inner nodes and then
//! the root, each of which is the sum of its [`DIGEST_FAN_OUT`] children. DataNodes and NameNodes
//! must compute identical digests, so this module defines the format.

use crate::{Block, BlockId, NamespaceInfo, mix};
use alloc::boxed::Box;
use core::fmt;

/// How many leading bits of the key select the leaf.
pub const DIGEST_LEAF_BITS: u32 = 12;
/// The number of leaves in a tree. In a storage with 10 million replicas, each leaf covers about
/// 2,400.
pub const DIGEST_LEAVES: usize = 1 << DIGEST_LEAF_BITS;
/// The number of children of the root, and the number of leaves under each child.
pub const DIGEST_FAN_OUT: usize = 64;

const _: () = assert!(DIGEST_FAN_OUT * DIGEST_FAN_OUT == DIGEST_LEAVES);

/// Returns the leaf that a block belongs to, given its key, [`mix`]`(id)`.
#[must_use]
pub const fn digest_leaf(key: u64) -> usize {
    (key >> (64 - DIGEST_LEAF_BITS)) as usize
}

/// Returns the first and last keys in a leaf.
#[must_use]
pub const fn digest_leaf_keys(leaf: usize) -> (u64, u64) {
    let first = (leaf as u64) << (64 - DIGEST_LEAF_BITS);
    (first, first | (u64::MAX >> DIGEST_LEAF_BITS))
}

/// The digest of a set of replicas. The digest of the empty set is zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Digest(pub u128);

impl Digest {
    /// The size on the wire, in bytes. Digests are encoded as little-endian.
    pub const LEN: usize = 16;

    /// Adds the digest of a replica or of another set.
    pub fn add(&mut self, other: Self) {
        self.0 = self.0.wrapping_add(other.0);
    }

    /// Removes the digest of a replica or of another set.
    pub fn subtract(&mut self, other: Self) {
        self.0 = self.0.wrapping_sub(other.0);
    }
}

impl core::iter::Sum for Digest {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        let mut sum = Self::default();
        all.for_each(|digest| sum.add(digest));
        sum
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The hash key. Each block pool has its own fixed key, so that digests from different clusters
/// never match by accident. It is not a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DigestKey(u64, u64);

impl DigestKey {
    /// Derives a block pool's key from the namespace ID and the pool name. Both inputs are hashed
    /// with `finalize` to produce each half of the key, using a different seed per half.
    #[must_use]
    pub fn new(info: &NamespaceInfo) -> Self {
        let run = |seed: u64| {
            let bytes = info.block_pool_id.0.bytes();
            bytes.fold(finalize(seed ^ info.namespace_id), |sum, byte| {
                finalize(sum ^ u64::from(byte))
            })
        };
        Self(run(0x6a09_e667_f3bc_c908), run(0xbb67_ae85_84ca_a73b))
    }

    /// Computes the digest of one replica. Each half of the result starts from one half of the key,
    /// and mixes in the ID, generation stamp and length using XOR and a bijective 64-bit finalizer.
    /// The first half of the key produces the high bits.
    #[must_use]
    #[inline]
    pub const fn hash(&self, block: &Block) -> Digest {
        let high = half(self.0, block);
        let low = half(self.1, block);
        Digest(((high as u128) << 64) | low as u128)
    }
}

#[inline]
const fn half(key: u64, block: &Block) -> u64 {
    let sum = finalize(key ^ block.id.0);
    let sum = finalize(sum ^ block.generation_stamp.0);
    finalize(sum ^ block.length)
}

/// Stafford's variant 13 of the MurmurHash3 finalizer.
const fn finalize(x: u64) -> u64 {
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// A DataNode's digest tree for one storage. Only the leaves are stored, which takes 64 KiB. The
/// higher levels take microseconds to compute and are needed only once per report.
#[derive(Clone, Debug)]
pub struct DigestTree {
    key: DigestKey,
    leaves: Option<Box<[Digest; DIGEST_LEAVES]>>,
    replicas: u64,
}

impl DigestTree {
    /// Creates the tree for an empty storage.
    #[must_use]
    pub const fn new(key: DigestKey) -> Self {
        Self {
            key,
            leaves: None,
            replicas: 0,
        }
    }

    /// Adds a FINALIZED replica.
    pub fn insert(&mut self, block: &Block) {
        let digest = self.key.hash(block);
        self.leaf_mut(block.id).add(digest);
        self.replicas += 1;
    }

    /// Removes a replica that was deleted or is no longer FINALIZED. The replica must be in the
    /// tree.
    pub fn remove(&mut self, block: &Block) {
        let digest = self.key.hash(block);
        self.leaf_mut(block.id).subtract(digest);
        self.replicas -= 1;
    }

    fn leaf_mut(&mut self, id: BlockId) -> &mut Digest {
        let leaves = self
            .leaves
            .get_or_insert_with(|| Box::new([Digest::default(); DIGEST_LEAVES]));
        &mut leaves[digest_leaf(mix(id))]
    }

    /// Adds the replicas from another tree for the same block pool. The two trees must be disjoint.
    pub fn merge(&mut self, other: &Self) {
        if let Some(leaves) = &other.leaves {
            let ours = self
                .leaves
                .get_or_insert_with(|| Box::new([Digest::default(); DIGEST_LEAVES]));
            for (ours, theirs) in ours.iter_mut().zip(&leaves[..]) {
                ours.add(*theirs);
            }
        }
        self.replicas += other.replicas;
    }

    /// The number of replicas in the tree.
    #[must_use]
    pub const fn replicas(&self) -> u64 {
        self.replicas
    }

    /// Returns all leaves, or an empty slice if no replica has ever been inserted.
    fn all(&self) -> &[Digest] {
        self.leaves.as_ref().map_or(&[], |leaves| &leaves[..])
    }

    /// The digest of the whole storage.
    #[must_use]
    pub fn root(&self) -> Digest {
        self.all().iter().copied().sum()
    }

    /// The children of the root, in order.
    #[must_use]
    pub fn nodes(&self) -> [Digest; DIGEST_FAN_OUT] {
        let mut nodes = [Digest::default(); DIGEST_FAN_OUT];
        for (node, leaves) in nodes.iter_mut().zip(self.all().chunks(DIGEST_FAN_OUT)) {
            *node = leaves.iter().copied().sum();
        }
        nodes
    }

    /// Returns the leaves under a child of the root, in order. They are all zero if `node` is out
    /// of range.
    #[must_use]
    pub fn leaves(&self, node: usize) -> [Digest; DIGEST_FAN_OUT] {
        let mut leaves = [Digest::default(); DIGEST_FAN_OUT];
        if let Some(found) = self.all().chunks(DIGEST_FAN_OUT).nth(node) {
            leaves.copy_from_slice(found);
        }
        leaves
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BlockPoolId, GenerationStamp};
    use alloc::vec::Vec;

    fn key() -> DigestKey {
        DigestKey::new(&NamespaceInfo {
            namespace_id: 7,
            block_pool_id: BlockPoolId("BP-a".into()),
            ..NamespaceInfo::default()
        })
    }

    fn block(id: u64, stamp: u64, length: u64) -> Block {
        Block {
            id: BlockId(id),
            generation_stamp: GenerationStamp(stamp),
            length,
        }
    }

    /// If this value changes, NameNodes and DataNodes on different versions will disagree about
    /// every storage.
    #[test]
    fn hash_is_stable() {
        let digest = key().hash(&block(1_073_741_824, 1001, 134_217_728));
        assert_eq!(
            digest,
            Digest(0x8695_cec2_7b5e_f716_d42e_59fa_0068_4776),
            "{digest:?}"
        );
    }

    #[test]
    fn hash_depends_on_every_field_and_the_pool() {
        let a = block(5, 6, 7);
        let mut seen: Vec<Digest> = [a, block(6, 6, 7), block(5, 7, 7), block(5, 6, 8)]
            .iter()
            .chain([block(6, 5, 7), block(5, 7, 6)].iter())
            .map(|block| key().hash(block))
            .collect();
        let other = DigestKey::new(&NamespaceInfo {
            namespace_id: 7,
            block_pool_id: BlockPoolId("BP-b".into()),
            ..NamespaceInfo::default()
        });
        seen.push(other.hash(&a));
        for (at, digest) in seen.iter().enumerate() {
            assert!(!seen[..at].contains(digest) && digest.0 != 0);
        }
    }

    #[test]
    fn digest_ignores_order_and_removal_undoes_insertion() {
        let blocks: Vec<Block> = (0..5_000).map(|id| block(id, id % 9, id * 3)).collect();
        let (mut forward, mut backward) = (DigestTree::new(key()), DigestTree::new(key()));
        blocks.iter().for_each(|block| forward.insert(block));
        blocks.iter().rev().for_each(|block| backward.insert(block));
        assert_eq!(forward.root(), backward.root());
        assert_eq!(forward.replicas(), 5_000);
        let nodes = forward.nodes();
        assert_eq!(nodes.iter().copied().sum::<Digest>(), forward.root());
        for (at, node) in nodes.iter().enumerate() {
            assert_eq!(forward.leaves(at).iter().copied().sum::<Digest>(), *node);
        }
        backward.remove(&blocks[77]);
        let differing: Vec<usize> = (0..DIGEST_FAN_OUT)
            .filter(|node| backward.nodes()[*node] != nodes[*node])
            .collect();
        let leaf = digest_leaf(mix(blocks[77].id));
        assert_eq!(differing, [leaf / DIGEST_FAN_OUT]);
        let (first, last) = digest_leaf_keys(leaf);
        assert!((first..=last).contains(&mix(blocks[77].id)));
        let (mut odd, mut even) = (DigestTree::new(key()), DigestTree::new(key()));
        for block in &blocks {
            if block.id.0 % 2 == 0 {
                &mut even
            } else {
                &mut odd
            }
            .insert(block);
        }
        odd.merge(&even);
        assert_eq!((odd.root(), odd.replicas()), (forward.root(), 5_000));
        blocks.iter().for_each(|block| forward.remove(block));
        assert_eq!((forward.root(), forward.replicas()), (Digest::default(), 0));
        assert_eq!(DigestTree::new(key()).leaves(3), forward.leaves(3));
    }
}
