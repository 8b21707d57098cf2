//! The memory that a namespace needs, which is called its footprint.
//!
//! The footprint is computed from the contents, not measured. It is therefore the same on every
//! NameNode, falls as soon as something is deleted, and already includes the replicas that have yet
//! to be reported. The sizes allow for spare capacity and for the peak while an image is loaded.
//! `bench/tests/memory.rs` compares them with an allocator's count.

use super::Tree;
use crate::inode::page::InodeRef;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A page of inodes with the spare capacity that it may keep.
const PAGE: u64 = 768;
/// An inode's record, its directory entry, and its part of the page's shared attributes.
const INODE: u64 = 56;
/// A list of entries, and its copy while an image is loaded.
const DIRECTORY: u64 = 112;
/// A lease, a pipeline, and the state of a block under construction.
const OPEN_FILE: u64 = 1_024;
/// An entry in the block map.
const BLOCK: u64 = 48;
/// An entry in the list of a file that has several blocks.
const LISTED_BLOCK: u64 = 40;
/// An entry in a storage's index, and the location that an image remembers.
const REPLICA: u64 = 14;
/// The block map keeps the replicas beyond the third in a side table.
const REPLICA_LIST: u64 = 96;
/// An entry in the block manager's table of groups.
const GROUP: u64 = 256;
/// A record in a persistent map with its index entries, such as a token or a snapshot.
const RECORD: u64 = 640;
/// A block that only earlier versions of its file list.
pub(super) const RETAINED_BLOCK: u64 = 256;

/// The highest replication factor in common use, which MapReduce gives a job's files.
pub const ORDINARY_REPLICATION: u16 = 10;

/// Footprints by the number of the owner. Clones are cheap.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    total: u64,
    high_replication: u64,
    by_owner: Arc<Vec<u64>>,
}

/// The part of the footprint that goes away with one inode.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Charge {
    pub(crate) owner: u32,
    pub(crate) bytes: u64,
    /// The part of `bytes` that is for replicas beyond [`ORDINARY_REPLICATION`].
    pub(crate) high_replication: u64,
}

impl Ledger {
    pub(crate) fn add(&mut self, charge: Charge) {
        let (all, owner) = (Arc::make_mut(&mut self.by_owner), charge.owner as usize);
        if all.len() <= owner {
            all.resize(owner + 1, 0);
        }
        all[owner] += charge.bytes;
        self.total += charge.bytes;
        self.high_replication += charge.high_replication;
    }

    pub(super) fn remove(&mut self, charge: Charge) {
        Arc::make_mut(&mut self.by_owner)[charge.owner as usize] -= charge.bytes;
        self.total -= charge.bytes;
        self.high_replication -= charge.high_replication;
    }

    fn charges(&self) -> impl Iterator<Item = (u32, u64)> {
        (0..)
            .zip(self.by_owner.iter().copied())
            .filter(|it| it.1 > 0)
    }
}

/// Adds what the allocator's size classes waste on average.
fn allocated(bytes: usize) -> u64 {
    (bytes + bytes / 8) as u64
}

/// Returns the footprint of a record whose strings are also the keys of indexes.
pub(super) fn of_record(text_len: usize) -> u64 {
    RECORD + 2 * allocated(text_len)
}

impl Charge {
    /// Returns the charge for an inode in the tree.
    #[inline]
    pub(crate) fn of(inode: InodeRef<'_>, name_len: usize) -> Self {
        Self::sharing_with(inode, name_len, usize::MAX)
    }

    /// Like [`Self::of`], as if the page had only its first `neighbors` inodes besides this one.
    #[inline(always)]
    fn sharing_with(inode: InodeRef<'_>, name_len: usize, neighbors: usize) -> Self {
        let mut high_replication = 0;
        let body = inode.file().map_or(DIRECTORY, |file| {
            let (blocks, replicas) = (file.blocks.len() as u64, u64::from(file.replication));
            let block = match inode.extras().ec_policy() {
                Some(policy) => GROUP + u64::from(policy.width()) * (BLOCK + REPLICA),
                None if replicas <= 3 => BLOCK + replicas * REPLICA,
                None => {
                    high_replication = of_replicas(
                        blocks,
                        file.replication.saturating_sub(ORDINARY_REPLICATION),
                    );
                    BLOCK + replicas * REPLICA + REPLICA_LIST
                }
            };
            blocks * (block + u64::from(blocks > 1) * LISTED_BLOCK)
                + u64::from(file.is_open) * OPEN_FILE
        });
        Self {
            owner: inode.owner(),
            bytes: INODE + body + allocated(name_len) + inode.optional_bytes(neighbors) as u64,
            high_replication,
        }
    }

    /// Returns the charge for an earlier version of an inode.
    pub(super) fn of_version(inode: InodeRef<'_>) -> Self {
        let blocks = inode.file().map_or(0, |file| file.blocks.len() as u64);
        Self {
            owner: inode.owner(),
            bytes: RECORD + blocks * LISTED_BLOCK + inode.optional_bytes(0) as u64,
            high_replication: 0,
        }
    }
}

/// Returns the footprint in bytes. This takes constant time.
#[inline]
pub fn total(tree: &Tree) -> u64 {
    tree.ledger.total
        + tree.inodes.page_count() * PAGE
        + tree.snapshots.versions.total
        + tree.snapshots.footprint
        + tree.owners.footprint
        + tree.tokens.footprint
        + tree.buckets.footprint
        + tree.staging.footprint as u64
        + (tree.access_keys.count() + tree.retired.count()) as u64 * RECORD
        // The block manager has its own record of each group, and entries for the parity blocks.
        + 3 * tree.groups.heap_bytes as u64
}

/// Returns the footprint of `replicas` more replicas of each block.
pub fn of_replicas(blocks: u64, replicas: u16) -> u64 {
    blocks * u64::from(replicas) * REPLICA
}

/// Returns the footprint of all replicas beyond [`ORDINARY_REPLICATION`].
pub fn of_high_replication(tree: &Tree) -> u64 {
    tree.ledger.high_replication
}

/// Returns the footprint of the table of owners if this pair would have to be added to it.
pub fn of_owners_with_new(tree: &Tree, owner: &str, group: &str) -> Option<u64> {
    let is_new = tree.owners.find(owner, group).is_none();
    is_new.then_some(tree.owners.footprint)
}

/// Returns the user whose inodes, earlier versions, uploads and tokens have the largest footprint.
pub fn largest_owner(tree: &Tree) -> Option<(&str, u64)> {
    let inodes = tree
        .ledger
        .charges()
        .chain(tree.snapshots.versions.charges());
    let inodes = inodes.filter_map(|(owner, bytes)| Some((tree.owners.get(owner)?.0, bytes)));
    let tokens = tree
        .tokens
        .counts()
        .map(|(user, count)| (user, count * RECORD));
    let mut users = BTreeMap::<&str, u64>::new();
    for (user, bytes) in inodes.chain(tokens).chain(tree.staging.footprints()) {
        *users.entry(user).or_default() += bytes;
    }
    users.into_iter().max_by_key(|it| it.1)
}

/// Returns whether the ledgers equal a recount.
pub(crate) fn is_consistent(tree: &Tree) -> bool {
    let (mut inodes, mut versions) = (Ledger::default(), Ledger::default());
    for entry in tree.entries() {
        inodes.add(Charge::sharing_with(
            entry.inode,
            entry.name.len(),
            entry.inode.index(),
        ));
    }
    let mut records: u64 = tree
        .snapshots
        .all()
        .map(|it| of_record(it.name.len()))
        .sum();
    for (_, past) in tree.snapshots.pasts() {
        for version in &past.versions {
            versions.add(Charge::of_version(version.inode.get()));
        }
        records += past
            .entries
            .iter()
            .map(|it| of_record(it.name.len()))
            .sum::<u64>();
        records += past.other_footprint();
    }
    inodes.charges().eq(tree.ledger.charges())
        && inodes.high_replication == tree.ledger.high_replication
        && versions.charges().eq(tree.snapshots.versions.charges())
        && records == tree.snapshots.footprint
}
