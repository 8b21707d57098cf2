//! Translates HDFS's snapshot diffs into [`Past`](crate::tree::snapshot::Past) records.
//!
//! HDFS reads an inode in snapshot `s` by undoing all of its diffs with an ID of at least `s`. A
//! diff's ID need not be that of a snapshot that contains the inode, so it cannot serve as a holder.
//! The translation therefore has three steps:
//!
//! 1. [`locations`] works out which snapshots show each directory entry.
//! 2. [`versions`] turns the diffs into versions. The tree can name their holders by then.
//! 3. Unlisted inodes are retained as if they had just been deleted. [`reclaim_unlisted`] then runs
//!    the NameNode's own cleanup, which reduces them to what snapshots need.

mod locations;
#[cfg(test)]
mod tests;
mod versions;

use super::{Attributes, BuildError, Builder, require};
use crate::lease::Leases;
use crate::tree::effect::Cleanup;
use crate::tree::snapshot::Snapshot;
use crate::tree::usage::SnapshotCount;
use crate::tree::{NO_PARENT, Tree};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, InodeId};
use locations::Locations;
use thiserror::Error;

/// Everything that an HDFS image says about snapshots, without the omitted inodes.
#[derive(Clone, Default, Debug)]
pub struct SnapshotHistory {
    /// The ID of the next snapshot.
    pub next_id: u32,
    /// The directories that allow snapshots.
    pub snapshottable: Vec<InodeId>,
    /// The snapshots, in any order.
    pub snapshots: Vec<ImportedSnapshot>,
    /// The diffs of each directory, newest first.
    pub directories: BTreeMap<InodeId, Vec<DirectoryDiff>>,
    /// The diffs of each file, newest first.
    pub files: BTreeMap<InodeId, Vec<FileDiff>>,
}

/// A snapshot. The attributes of its top directory are in that directory's diff with the same ID.
#[derive(Clone, Debug)]
pub struct ImportedSnapshot {
    /// Snapshots are numbered in order of creation, across the whole namespace.
    pub id: u32,
    /// The snapshottable directory.
    pub directory: InodeId,
    /// The name under the directory's `.snapshot`.
    pub name: String,
    /// When the snapshot was created or last renamed, in milliseconds since the Unix epoch.
    pub modified_ms: u64,
}

/// The changes to a directory between a snapshot and the directory's next diff.
#[derive(Clone, Default, Debug)]
pub struct DirectoryDiff {
    /// The highest snapshot ID that the diff applies to.
    pub snapshot: u32,
    /// The old attributes, if they changed.
    pub attributes: Option<Attributes>,
    /// The names that were created or moved in.
    pub created: Vec<String>,
    /// The inodes that were deleted or moved out, with their old names if they were renamed.
    pub deleted: Vec<(InodeId, Option<String>)>,
}

/// The changes to a file between a snapshot and the file's next diff.
#[derive(Clone, Default, Debug)]
pub struct FileDiff {
    /// The highest snapshot ID that the diff applies to.
    pub snapshot: u32,
    /// The old attributes, if they changed. Their block list is ignored.
    pub attributes: Option<Attributes>,
    /// The old length in bytes.
    pub length: u64,
    /// The old blocks if the file was truncated, or else empty. Appends may have extended them.
    pub blocks: Vec<Block>,
}

/// Something about HDFS's snapshots that Hadal cannot represent.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum SnapshotProblem {
    /// Old versions of HDFS let a rename nest snapshottable directories.
    #[error("the directory allows snapshots, and so does its ancestor {0}")]
    Nested(String),
    /// HDFS recorded only half of a rename.
    #[error(
        "the snapshot shows inode {0}, last named {1:?}, at a location that conflicts with another"
    )]
    ConflictingLocations(InodeId, String),
    /// Renames have made the tree deeper than any path.
    #[error("the snapshot contains directories that are nested too deeply for any path")]
    TooDeep,
    /// A block has exactly one owner and position in Hadal.
    #[error("block {0} also belongs to another file, or to another position in this file")]
    SharedBlock(BlockId),
    /// The file is imported at the length of its blocks.
    #[error("the snapshot records a length of {0} bytes, but the file's blocks hold only {1}")]
    MissingBytes(u64, u64),
}

impl SnapshotProblem {
    /// Returns what the operator can do in HDFS.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Nested(_) => {
                "delete the snapshots of one of the two directories, and run `hdfs dfsadmin -disallowSnapshot` on it"
            }
            _ => {
                "copy what you need out of the snapshot, and delete it with `hdfs dfs -deleteSnapshot`"
            }
        }
    }

    /// Returns whether the namespace is usable in spite of the problem.
    #[must_use]
    pub fn is_tolerable(&self) -> bool {
        matches!(self, Self::MissingBytes(..))
    }
}

/// Problems by path.
type Problems = Vec<(String, SnapshotProblem)>;

impl Builder {
    /// Adds all snapshots, and returns the problems by path. The namespace must not be used unless
    /// all of them are [tolerable](SnapshotProblem::is_tolerable).
    ///
    /// # Errors
    /// Returns a [`BuildError`] if the history contradicts itself or the inodes.
    pub fn add_snapshots(
        &mut self,
        history: SnapshotHistory,
    ) -> Result<Vec<(String, SnapshotProblem)>, BuildError> {
        translate(&mut self.tree, history)
    }
}

fn translate(tree: &mut Tree, history: SnapshotHistory) -> Result<Problems, BuildError> {
    history.check_diffs(tree)?;
    history.register(tree)?;
    let mut problems = nested_directories(tree);
    if !problems.is_empty() {
        return Ok(problems);
    }
    let mut locations = Locations::default();
    let mut child_counts = Vec::new();
    for (id, diffs) in &history.directories {
        child_counts.push(locations.undo(tree, *id, diffs)?);
    }
    if let Err(problems) = locations.record(tree) {
        return Ok(problems);
    }
    for ((id, diffs), counts) in history.directories.into_iter().zip(child_counts) {
        versions::add_directory(tree, id, diffs, counts)?;
    }
    for (id, diffs) in history.files {
        versions::add_file(tree, id, diffs, &mut problems)?;
    }
    versions::find_shared_blocks(tree, &mut problems);
    charge_and_retain(tree);
    Ok(problems)
}

impl SnapshotHistory {
    fn check_diffs(&self, tree: &Tree) -> Result<(), BuildError> {
        let check = |id: InodeId, is_dir: bool, is_sorted: bool| {
            let matches = tree.inode(id.0).is_some_and(|it| it.is_dir() == is_dir);
            require(
                matches,
                id,
                "has snapshot diffs, but is missing or of another type",
            )?;
            require(is_sorted, id, "has snapshot diffs that are out of order")
        };
        for (id, diffs) in &self.directories {
            check(
                *id,
                true,
                diffs.is_sorted_by(|a, b| a.snapshot >= b.snapshot),
            )?;
        }
        for (id, diffs) in &self.files {
            check(
                *id,
                false,
                diffs.is_sorted_by(|a, b| a.snapshot >= b.snapshot),
            )?;
        }
        Ok(())
    }

    /// Adds the snapshots themselves. [`Locations::record`] sets their last inode IDs.
    fn register(&self, tree: &mut Tree) -> Result<(), BuildError> {
        let fits = i32::try_from(self.next_id).is_ok();
        require(fits, InodeId::ROOT, "has an invalid snapshot counter")?;
        tree.snapshots.next_id = self.next_id;
        for &id in &self.snapshottable {
            let is_dir = tree.inode(id.0).is_some_and(|it| it.is_dir());
            require(is_dir, id, "allows snapshots, but is not a directory")?;
            if tree.is_within(id, InodeId::ROOT) {
                tree.snapshots.set_allowed(id, true);
            }
        }
        let snapshots = &mut tree.snapshots;
        for snapshot in self.snapshots.iter().cloned() {
            let ImportedSnapshot {
                id,
                directory,
                name,
                modified_ms,
            } = snapshot;
            require(
                snapshots.is_allowed(directory),
                directory,
                "has a snapshot, but is deleted or does not allow snapshots",
            )?;
            let is_new = snapshots.get(id).is_none() && snapshots.named(directory, &name).is_none();
            require(
                is_new && id < self.next_id,
                directory,
                "has a snapshot with an invalid ID or a duplicate name",
            )?;
            snapshots.insert(Snapshot {
                id,
                directory,
                name,
                modified_ms,
                last_inode: directory,
            });
        }
        Ok(())
    }
}

fn nested_directories(tree: &Tree) -> Problems {
    let nested = tree.snapshots.directories().filter_map(|id| {
        let mut ancestors = tree.self_and_ancestors(id).skip(1);
        let outer = ancestors.find(|it| tree.snapshots.is_allowed(*it))?;
        Some((
            tree.full_path_of(id),
            SnapshotProblem::Nested(tree.full_path_of(outer)),
        ))
    });
    nested.collect()
}

/// Charges directories for their former entries, and retains the unlisted inodes that have any.
fn charge_and_retain(tree: &mut Tree) {
    let (mut charges, mut deleted) = (Vec::new(), Vec::new());
    for (id, past) in tree.snapshots.pasts() {
        let mut moves = past.entries.iter();
        // The newest entry of a deleted inode is charged with what is actually retained.
        if tree.expect_inode(id).parent() == NO_PARENT.0 && moves.next_back().is_some() {
            deleted.push(id);
        }
        for (at, entry) in moves.enumerate() {
            let shown = SnapshotCount::at_once(tree, (entry.holder, id), &mut { u64::MAX });
            charges.push((id, at, shown.expect("the holder exists")));
        }
    }
    for (id, at, charge) in charges {
        tree.snapshots.set_charge(id, at, charge);
    }
    for id in deleted {
        tree.snapshots.set_retained(id, NO_PARENT, true);
    }
}

/// Builds the usage counters, and frees whatever neither the root nor a snapshot leads to. This is
/// the last change to an imported tree. Every open file must have a lease.
pub(super) fn reclaim_unlisted(tree: &mut Tree, leases: &mut Leases) {
    // There is no block manager to notify yet.
    let cleanup = &mut Cleanup {
        keeps_charges: true,
        leases,
        effects: &mut Vec::new(),
    };
    let unlisted = tree
        .entries()
        .filter(|it| it.id != InodeId::ROOT && it.inode.parent() == NO_PARENT.0);
    let (retained, leaked): (Vec<InodeId>, Vec<InodeId>) = unlisted
        .map(|it| it.id)
        .partition(|id| tree.has_former_entries(*id));
    for id in leaked {
        tree.discard(id, cleanup);
    }
    // Every inode is now under the root, a detached directory or a retained one, so all are counted.
    tree.rebuild_usage();
    for id in retained {
        tree.retain(id, cleanup);
    }
    while tree.has_garbage() {
        tree.reclaim(u64::MAX, cleanup);
    }
    tree.flush_usage();
}
