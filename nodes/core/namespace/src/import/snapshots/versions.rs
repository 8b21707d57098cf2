//! Turns diffs, which hold only what changed, into complete versions.

use super::{DirectoryDiff, FileDiff, Problems, SnapshotProblem};
use crate::import::{Attributes, BuildError, DELETED_BLOCK_LEN, FileAttributes, Owner, require};
use crate::inode::page::{InodeRef, SavedInode};
use crate::tree::Tree;
use crate::tree::snapshot::{RetainedBlock, SnapshotId, Version};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, InodeId, U48};

pub(super) fn add_directory(
    tree: &mut Tree,
    id: InodeId,
    diffs: Vec<DirectoryDiff>,
    child_counts: Vec<u64>,
) -> Result<(), BuildError> {
    let mut state = attributes_of(tree.expect_inode(id));
    let mut versions = Vec::new();
    let mut diffs = diffs.into_iter().zip(child_counts).peekable();
    while let Some((diff, child_count)) = diffs.next() {
        state = diff.attributes.unwrap_or(state);
        let older = diffs.peek().map(|(it, _)| it.snapshot);
        // Equal attributes still need a version, or `snapshotDiff` would not look at the entries.
        if let Some(holder) = holder_of(tree, id, older, diff.snapshot) {
            let inode = save(tree, id, state.clone(), child_count)?;
            versions.push(Version { holder, inode });
        }
    }
    add_versions(tree, id, versions);
    Ok(())
}

pub(super) fn add_file(
    tree: &mut Tree,
    id: InodeId,
    diffs: Vec<FileDiff>,
    problems: &mut Problems,
) -> Result<(), BuildError> {
    let current: Vec<Block> = tree.expect_file(id).blocks.iter().collect();
    let mut state = attributes_of(tree.expect_inode(id));
    let (mut newer, mut listed) = (state.clone(), current.clone());
    let mut retained: BTreeMap<(BlockId, u32), Block> = BTreeMap::new();
    let mut versions = Vec::new();
    let mut diffs = diffs.into_iter().peekable();
    while let Some(diff) = diffs.next() {
        state = diff.attributes.unwrap_or(state);
        if !diff.blocks.is_empty() {
            listed = diff.blocks;
        }
        let older = diffs.peek().map(|it| it.snapshot);
        let Some(holder) = holder_of(tree, id, older, diff.snapshot) else {
            continue;
        };
        let (mut blocks, mut remaining) = (Vec::new(), diff.length);
        for (index, block) in listed.iter().enumerate() {
            // HDFS loses blocks if a file is moved out of a snapshot's directory and truncated.
            if remaining == 0 || block.length == DELETED_BLOCK_LEN {
                break;
            }
            // As in HDFS, the newest mention of a block describes its replicas.
            let stored = match current.get(index) {
                Some(same) if same.id == block.id => *same,
                _ => *retained.entry((block.id, index as u32)).or_insert(*block),
            };
            let length = stored.length.min(remaining);
            remaining -= length;
            blocks.push(Block { length, ..stored });
        }
        if remaining > 0 {
            let problem = SnapshotProblem::MissingBytes(diff.length, diff.length - remaining);
            let previous = |it: &SnapshotId| holder_of(tree, id, older, it.checked_sub(1)?);
            for snapshot in core::iter::successors(Some(holder), previous) {
                problems.push((
                    tree.path_in(id, tree.snapshots.get(snapshot)),
                    problem.clone(),
                ));
            }
        }
        state.file = state.file.map(|file| FileAttributes {
            is_open: false,
            blocks,
            ..file
        });
        state.extras.layout = newer.extras.layout;
        // HDFS writes a diff for every file that is renamed or deleted, even if nothing changed.
        if state != newer {
            newer = state.clone();
            let inode = save(tree, id, state.clone(), 0)?;
            versions.push(Version { holder, inode });
        }
    }
    add_versions(tree, id, versions);
    for ((_, index), block) in retained {
        require(
            block.length <= U48::MAX,
            id,
            "has a block with an invalid length in a snapshot",
        )?;
        tree.snapshots
            .add_block(id, RetainedBlock { index, block }, false);
        tree.counts.blocks += 1;
    }
    Ok(())
}

/// Reports the retained blocks that have a second owner. Deleting a snapshot would free them.
pub(super) fn find_shared_blocks(tree: &Tree, problems: &mut Problems) {
    let mut retained: BTreeMap<BlockId, (InodeId, u64)> = BTreeMap::new();
    for (id, past) in tree.snapshots.pasts() {
        retained.extend(past.blocks.iter().map(|it| (it.block.id, (id, 0))));
    }
    if retained.is_empty() {
        return;
    }
    for block in tree.entries().flat_map(|it| tree.owned_blocks(it.id)) {
        if let Some((_, owners)) = retained.get_mut(&block.id) {
            *owners += 1;
        }
    }
    for (block, (id, owners)) in retained {
        if owners > 1 {
            let path = tree.path_in(id, tree.snapshot_with_block(id, block));
            problems.push((path, SnapshotProblem::SharedBlock(block)));
        }
    }
}

/// Returns the newest snapshot that reads an inode from the diff `diff`, which follows `older`.
fn holder_of(
    tree: &Tree,
    id: InodeId,
    older: Option<SnapshotId>,
    diff: SnapshotId,
) -> Option<SnapshotId> {
    let from = older.map_or(Some(0), |it| it.checked_add(1))?;
    tree.newest_snapshot(id, id, from..=diff)
}

fn add_versions(tree: &mut Tree, id: InodeId, newest_first: Vec<Version>) {
    for version in newest_first.into_iter().rev() {
        tree.snapshots.add_version(id, version);
    }
}

fn save(
    tree: &Tree,
    id: InodeId,
    attributes: Attributes,
    child_count: u64,
) -> Result<SavedInode, BuildError> {
    let current = tree.expect_inode(id);
    require(
        attributes.file.is_none() == current.is_dir(),
        id,
        "has another type in a snapshot",
    )?;
    let key = attributes.key();
    let (inode, extras) = attributes.into_inode(id)?;
    let shared = current
        .shared_extras()
        .filter(|it| Some(*it) == extras.as_ref());
    Ok(SavedInode::new(
        inode,
        child_count,
        shared.cloned().or(extras),
        key,
        None,
    ))
}

pub(super) fn attributes_of(inode: InodeRef<'_>) -> Attributes {
    Attributes {
        owner: Owner(inode.owner()),
        permission: inode.permission(),
        modified_ms: inode.modified_ms(),
        accessed_ms: inode.accessed_ms(),
        extras: inode.extras().clone(),
        file: inode.file().map(|file| FileAttributes {
            replication: file.replication,
            block_size: file.block_size,
            is_open: file.is_open,
            blocks: file.blocks.iter().collect(),
            key: inode.key().copied(),
        }),
    }
}
