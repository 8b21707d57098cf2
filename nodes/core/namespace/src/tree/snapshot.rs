//! Snapshots. The namesystem's `README.md` explains the design and who owns a block.
//!
//! Taking a snapshot records only its ID and the last inode ID. Afterward, just before an inode
//! that a snapshot contains is changed, moved or deleted, its old state goes into the inode's
//! `Past`. Each record in a past names its *holder*, the newest snapshot that needs the record.
//! Deleting a snapshot hands each of its records to the next older snapshot that needs it, or drops
//! the record if there is none.
//!
//! * `lookup` reads the tree as of a snapshot, and finds the snapshots that contain an inode.
//! * `preserve` writes records before a change.
//! * `collect` frees what no snapshot needs anymore.
//! * [`crate::walk::diff`] compares two states of a directory.

mod collect;
mod lookup;
mod preserve;

use super::footprint::{Charge, Ledger, RETAINED_BLOCK, of_record};
use super::usage::Amount;
use crate::inode::FileRef;
use crate::inode::children::name_order;
use crate::inode::page::SavedInode;
use crate::radix::{Radix, Sparse};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Bound;
use hadal_proto::wire_struct;
use hadal_types::{Block, BlockId, InodeId};
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};

/// Snapshots are numbered in order of creation, across the whole namespace.
pub type SnapshotId = u32;

wire_struct! {
    /// A read-only state of a directory and everything under it.
    #[allow(missing_docs)]
    pub struct Snapshot {
        pub id: SnapshotId,
        pub directory: InodeId,
        pub name: String,
        /// When the snapshot was created or last renamed, in milliseconds since the Unix epoch.
        pub modified_ms: u64,
        /// Inodes with higher IDs were created after the snapshot, so they need no record.
        pub last_inode: InodeId,
    }
}

/// Everything that snapshots need to know about an inode beyond its current state.
#[derive(Clone, Default)]
pub(crate) struct Past {
    /// Earlier attributes and block lists, oldest first.
    pub(crate) versions: Vec<Version>,
    /// Earlier locations, oldest first. Their ranges of snapshot IDs do not overlap.
    pub(crate) entries: Vec<FormerEntry>,
    /// The newest snapshot that contains the inode's current directory as it was before the inode
    /// moved in. That snapshot is also the holder of this field.
    pub(crate) arrived_after: Option<SnapshotId>,
    /// Blocks that were truncated off the file but are still needed, sorted by ID.
    pub(crate) blocks: Vec<RetainedBlock>,
    /// The retained block that an unfinished truncate is copying into the file's last block.
    pub(crate) copy_source: Option<BlockId>,
    /// Whether the inode is the top of a deleted subtree that snapshots retain. No directory lists
    /// such an inode. Its parent field names the parent of its newest former entry.
    pub(crate) is_retained: bool,
}

/// An inode's state in the snapshots after the previous version's holder, up to its own holder.
#[derive(Clone)]
pub(crate) struct Version {
    pub(crate) holder: SnapshotId,
    pub(crate) inode: SavedInode,
}

wire_struct! {
    /// An inode's location in the snapshots with IDs in `from..=holder`.
    pub(crate) struct FormerEntry {
        pub from: SnapshotId,
        pub holder: SnapshotId,
        pub parent: InodeId,
        pub name: String,
        /// What `parent` is charged for an inode that has moved away. Only a restore raises it.
        /// This is zero if `parent` is charged for the retained inode itself.
        pub charge: Amount,
    }
}

wire_struct! {
    /// A block that a file still owns, although only its earlier versions list the block.
    pub(crate) struct RetainedBlock {
        /// The block's position in the file, which is the same in every version.
        pub index: u32,
        /// The generation stamp and length that the replicas have.
        pub block: Block,
    }
}

wire_struct! {
    /// The position of a depth-first pass over a retained subtree.
    pub(crate) struct Sweep {
        pub directory: InodeId,
        /// The name of the last entry visited in `directory`, or empty if there is none.
        pub after: String,
    }
}

impl Past {
    fn is_empty(&self) -> bool {
        self.holders().next().is_none() && self.blocks.is_empty() && !self.is_retained
    }

    /// Returns the footprint of everything but the versions and former entries.
    pub(super) fn other_footprint(&self) -> u64 {
        self.blocks.len() as u64 * RETAINED_BLOCK + self.arrived_after.map_or(0, |_| of_record(0))
    }

    /// Iterates over the holder of every record.
    pub(crate) fn holders(&self) -> impl Iterator<Item = SnapshotId> {
        let versions = self.versions.iter().map(|version| version.holder);
        let entries = self.entries.iter().map(|entry| entry.holder);
        versions.chain(entries).chain(self.arrived_after)
    }

    /// Returns the first snapshot ID for which the inode's current location is valid.
    fn linked_from(&self) -> SnapshotId {
        let left_after = self.entries.last().map(|entry| entry.holder);
        left_after.max(self.arrived_after).map_or(0, |id| id + 1)
    }

    /// Iterates over the earlier versions of a file, oldest first.
    pub(crate) fn files(&self) -> impl DoubleEndedIterator<Item = FileRef<'_>> {
        self.versions.iter().filter_map(|it| it.inode.get().file())
    }

    /// Returns whether an earlier version has `block` at position `index`.
    fn lists(&self, index: usize, block: BlockId) -> bool {
        let mut blocks = self.files().rev().filter_map(|file| file.blocks.get(index));
        blocks.any(|other| other.id == block)
    }

    pub(crate) fn retained_block(&self, id: BlockId) -> Option<Block> {
        let at = self.blocks.binary_search_by_key(&id, |it| it.block.id);
        Some(self.blocks[at.ok()?].block)
    }
}

/// A name that sorts like a directory entry.
#[derive(Clone, PartialEq, Eq)]
struct Name(String);

impl Ord for Name {
    fn cmp(&self, other: &Self) -> Ordering {
        name_order(self.0.as_bytes(), other.0.as_bytes())
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The snapshots of one directory.
#[derive(Clone, Default)]
struct Snapshottable {
    ids: Set<SnapshotId>,
    names: Map<Name, SnapshotId>,
}

/// All snapshots and their records. Like the rest of the tree, this is cheap to clone.
#[derive(Clone, Default)]
pub struct Snapshots {
    /// The ID that the next snapshot gets.
    pub next_id: SnapshotId,
    directories: Map<InodeId, Snapshottable>,
    by_id: Map<SnapshotId, Snapshot>,
    pasts: Radix<Sparse<Arc<Past>>>,
    /// The retained subtrees that may contain inodes that no snapshot needs, by their top inode.
    pub(crate) sweeps: Map<InodeId, Sweep>,

    // The remaining fields are indexes over `pasts`, so images do not store them.
    /// (parent, name, inode) for every former entry.
    former: Set<(InodeId, Name, InodeId)>,
    /// (holder, inode) for every record.
    held: Set<(SnapshotId, InodeId)>,
    /// The deleted snapshots that still hold records.
    deleted: Set<SnapshotId>,
    /// (parent, inode) for the top of every retained subtree.
    retained: Set<(InodeId, InodeId)>,
    /// The footprints of the versions.
    pub(super) versions: Ledger,
    /// The footprint of everything else.
    pub(super) footprint: u64,
}

/// Snapshottable directories and their snapshots.
impl Snapshots {
    /// Iterates over the directories that allow snapshots.
    pub fn directories(&self) -> impl ExactSizeIterator<Item = InodeId> {
        self.directories.keys().copied()
    }

    pub(crate) fn is_allowed_anywhere(&self) -> bool {
        !self.directories.is_empty()
    }

    /// Returns whether a directory is snapshottable.
    pub fn is_allowed(&self, directory: InodeId) -> bool {
        self.directories.contains_key(&directory)
    }

    /// Returns whether a directory has a `.snapshot` entry. In HDFS, the root has one even if it
    /// does not allow snapshots.
    pub fn has_snapshot_dir(&self, directory: InodeId) -> bool {
        directory == InodeId::ROOT || self.is_allowed(directory)
    }

    pub(crate) fn set_allowed(&mut self, directory: InodeId, allowed: bool) {
        assert_eq!(
            self.count_of(directory),
            0,
            "inode {directory} has snapshots"
        );
        if allowed {
            self.directories
                .insert_mut(directory, Snapshottable::default());
        } else {
            self.directories.remove_mut(&directory);
        }
    }

    /// Iterates over all snapshots, oldest first.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Snapshot> {
        self.by_id.iter().map(|(_, snapshot)| snapshot)
    }

    /// Returns the number of snapshots taken of this very directory.
    pub fn count_of(&self, directory: InodeId) -> usize {
        self.directories
            .get(&directory)
            .map_or(0, |it| it.ids.size())
    }

    /// Looks up a snapshot by ID.
    pub fn get(&self, id: SnapshotId) -> Option<&Snapshot> {
        self.by_id.get(&id)
    }

    /// Looks up one of a directory's snapshots.
    pub fn named(&self, directory: InodeId, name: &str) -> Option<&Snapshot> {
        let names = &self.directories.get(&directory)?.names;
        self.get(*names.get(&Name(name.into()))?)
    }

    /// Iterates over a directory's snapshots in name order, starting after the name `after`.
    pub fn list<'a>(
        &'a self,
        directory: InodeId,
        after: &str,
    ) -> impl Iterator<Item = &'a Snapshot> + use<'a> {
        let range = |it: &'a Snapshottable| {
            it.names
                .range((Bound::Excluded(Name(after.into())), Bound::Unbounded))
        };
        let names = self.directories.get(&directory).map(range);
        names.into_iter().flatten().map(|(_, id)| &self.by_id[id])
    }

    pub(crate) fn insert(&mut self, snapshot: Snapshot) {
        let (directory, name) = (snapshot.directory, &snapshot.name);
        assert!(
            self.named(directory, name).is_none(),
            "inode {directory} already has a snapshot called {name}"
        );
        let list = self.directories.get_mut(&directory);
        let list = list.unwrap_or_else(|| panic!("inode {directory} does not allow snapshots"));
        list.ids.insert_mut(snapshot.id);
        list.names.insert_mut(Name(name.clone()), snapshot.id);
        self.footprint += of_record(name.len());
        self.deleted.remove_mut(&snapshot.id);
        self.by_id.insert_mut(snapshot.id, snapshot);
    }

    /// Removes a snapshot, and leaves its records for [`collect`].
    pub(crate) fn remove(&mut self, directory: InodeId, name: &str) -> Snapshot {
        let snapshot = self.named(directory, name).cloned();
        let snapshot =
            snapshot.unwrap_or_else(|| panic!("inode {directory} has no snapshot called {name}"));
        let list = self
            .directories
            .get_mut(&directory)
            .expect("the directory has a snapshot");
        list.ids.remove_mut(&snapshot.id);
        list.names.remove_mut(&Name(name.into()));
        self.by_id.remove_mut(&snapshot.id);
        self.footprint -= of_record(name.len());
        if self.first_held_by(snapshot.id).is_some() {
            self.deleted.insert_mut(snapshot.id);
        }
        snapshot
    }
}

/// Records and their indexes.
impl Snapshots {
    pub(crate) fn past(&self, id: InodeId) -> Option<&Past> {
        self.pasts.get(id.0).map(|past| &**past)
    }

    pub(crate) fn pasts(&self) -> impl Iterator<Item = (InodeId, &Past)> {
        self.pasts.range(0).map(|(id, past)| (InodeId(id), &**past))
    }

    /// Changes an inode's past. The caller must update the indexes.
    fn update<R>(&mut self, id: InodeId, change: impl FnOnce(&mut Past) -> R) -> R {
        if self.past(id).is_none() {
            self.pasts.insert(id.0, Arc::default());
        }
        let past = Arc::make_mut(self.pasts.get_mut(id.0).expect("inserted above"));
        self.footprint -= past.other_footprint();
        let result = change(past);
        self.footprint += past.other_footprint();
        if past.is_empty() {
            self.pasts.remove(id.0);
        }
        result
    }

    pub(crate) fn add_version(&mut self, id: InodeId, version: Version) {
        self.hold(version.holder, id);
        self.versions.add(Charge::of_version(version.inode.get()));
        self.update(id, |past| {
            // Most inodes only ever get one record, so do not reserve room for more.
            past.versions.reserve_exact(1);
            past.versions.push(version);
        });
    }

    fn remove_version(&mut self, id: InodeId, at: usize) {
        let version = self.update(id, |past| past.versions.remove(at));
        self.versions
            .remove(Charge::of_version(version.inode.get()));
    }

    pub(crate) fn add_entry(&mut self, id: InodeId, entry: FormerEntry) {
        self.hold(entry.holder, id);
        self.footprint += of_record(entry.name.len());
        self.former
            .insert_mut((entry.parent, Name(entry.name.clone()), id));
        self.update(id, |past| {
            let at = past.entries.partition_point(|it| it.holder < entry.holder);
            past.entries.reserve_exact(1);
            past.entries.insert(at, entry);
        });
    }

    /// Sets the charge of a former entry. The caller must update the usage counters.
    pub(crate) fn set_charge(&mut self, id: InodeId, at: usize, charge: Amount) {
        self.update(id, |past| past.entries[at].charge = charge);
    }

    fn remove_entry(&mut self, id: InodeId, at: usize) -> FormerEntry {
        let entry = self.update(id, |past| past.entries.remove(at));
        self.footprint -= of_record(entry.name.len());
        let mut others = self.past(id).into_iter().flat_map(|past| &past.entries);
        if !others.any(|it| it.parent == entry.parent && it.name == entry.name) {
            self.former
                .remove_mut(&(entry.parent, Name(entry.name.clone()), id));
        }
        self.release(entry.holder, id);
        entry
    }

    pub(crate) fn set_arrived_after(&mut self, id: InodeId, holder: Option<SnapshotId>) {
        let old = self.past(id).and_then(|past| past.arrived_after);
        if old == holder {
            return;
        }
        self.update(id, |past| past.arrived_after = holder);
        if let Some(old) = old {
            self.release(old, id);
        }
        if let Some(holder) = holder {
            self.hold(holder, id);
        }
    }

    pub(crate) fn add_block(&mut self, id: InodeId, retained: RetainedBlock, is_copy_source: bool) {
        self.update(id, |past| {
            if is_copy_source {
                past.copy_source = Some(retained.block.id);
            }
            let at = past
                .blocks
                .partition_point(|it| it.block.id < retained.block.id);
            past.blocks.insert(at, retained);
        });
    }

    /// Marks or unmarks an inode as the top of a retained subtree that is charged to `parent`.
    pub(crate) fn set_retained(&mut self, id: InodeId, parent: InodeId, is_retained: bool) {
        self.update(id, |past| past.is_retained = is_retained);
        if is_retained {
            self.retained.insert_mut((parent, id));
        } else {
            self.retained.remove_mut(&(parent, id));
        }
    }

    pub(crate) fn is_retained(&self, id: InodeId) -> bool {
        self.has_retained() && self.past(id).is_some_and(|past| past.is_retained)
    }

    /// Returns whether an inode was moved and then deleted. Its former entries have their own
    /// charges, so no directory pays for its actual usage.
    pub fn has_fixed_charge(&self, id: InodeId) -> bool {
        let newest = || self.past(id).and_then(|past| past.entries.last());
        self.is_retained(id) && newest().is_some_and(|it| it.charge != Amount::default())
    }

    pub(crate) fn has_retained(&self) -> bool {
        !self.retained.is_empty()
    }

    /// Iterates over (parent, inode) for the top of every retained subtree.
    pub(crate) fn retained(&self) -> impl Iterator<Item = (InodeId, InodeId)> {
        self.retained.iter().copied()
    }

    /// Drops the past of an inode that is being removed, and returns its retained blocks.
    pub(crate) fn forget(&mut self, id: InodeId) -> Vec<RetainedBlock> {
        let Some(past) = self.pasts.remove(id.0) else {
            return Vec::new();
        };
        assert!(past.entries.is_empty(), "inode {id} is still in a snapshot");
        past.holders().for_each(|holder| self.release(holder, id));
        self.footprint -= past.other_footprint();
        for version in &past.versions {
            self.versions
                .remove(Charge::of_version(version.inode.get()));
        }
        past.blocks.clone()
    }

    fn hold(&mut self, holder: SnapshotId, id: InodeId) {
        self.held.insert_mut((holder, id));
        // An image can contain records whose holder has been deleted.
        if self.get(holder).is_none() {
            self.deleted.insert_mut(holder);
        }
    }

    /// Updates the indexes after `holder` has given up one of an inode's records.
    fn release(&mut self, holder: SnapshotId, id: InodeId) {
        if self
            .past(id)
            .is_some_and(|past| past.holders().any(|it| it == holder))
        {
            return;
        }
        self.held.remove_mut(&(holder, id));
        if self.first_held_by(holder).is_none() {
            self.deleted.remove_mut(&holder);
        }
    }

    /// Returns the next (holder, inode) that has a record.
    pub(crate) fn record_after(
        &self,
        last: (SnapshotId, InodeId),
    ) -> Option<(SnapshotId, InodeId)> {
        self.held
            .range((Bound::Excluded(last), Bound::Unbounded))
            .next()
            .copied()
    }

    fn first_held_by(&self, holder: SnapshotId) -> Option<InodeId> {
        let (found, id) = *self.held.range((holder, InodeId(0))..).next()?;
        (found == holder).then_some(id)
    }

    /// Returns whether any records still name a deleted snapshot as their holder.
    pub(crate) fn has_stale_records(&self) -> bool {
        !self.deleted.is_empty()
    }

    /// Iterates over a directory's former entries in name order, starting at the name `from`.
    pub(crate) fn former_entries<'a>(
        &'a self,
        directory: InodeId,
        from: &str,
    ) -> impl Iterator<Item = (InodeId, &'a FormerEntry)> + use<'a> {
        // Iterating over a set allocates, even if the set is empty.
        let keys = (!self.former.is_empty()).then(|| {
            self.former
                .range((directory, Name(from.into()), InodeId(0))..)
        });
        let keys = keys.into_iter().flatten();
        keys.take_while(move |(parent, ..)| *parent == directory)
            .flat_map(|(parent, name, id)| {
                let past = self
                    .past(*id)
                    .expect("the index lists only inodes with a past");
                let entries = past.entries.iter();
                entries
                    .filter(|it| it.parent == *parent && it.name == name.0)
                    .map(|it| (*id, it))
            })
    }
}
