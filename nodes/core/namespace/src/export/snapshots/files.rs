//! Turns the versions of a file into diffs.

use crate::inode::page::InodeRef;
use crate::tree::Tree;
use crate::tree::snapshot::SnapshotId;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use hadal_types::{Block, BlockId, InodeId};

/// The state of a file in the snapshots after the previous diff's, up to `snapshot`.
pub struct FileDiff<'a> {
    /// The newest snapshot that the diff applies to.
    pub snapshot: SnapshotId,
    /// The version of the inode that these snapshots show.
    pub inode: InodeRef<'a>,
    /// In bytes.
    pub length: u64,
    /// The blocks as the DataNodes have them, so the last one may extend beyond `length`. If this is
    /// empty, HDFS reads the blocks of the next diff that has any, or else the current ones.
    pub blocks: Vec<Block>,
}

/// Returns a diff for each of `snapshots`, newest first, or `None` if HDFS cannot represent the
/// blocks. The inode itself is written with the blocks `current`. For a live file that has moved,
/// `left` is the last snapshot of its previous location.
pub(super) fn diffs<'a>(
    tree: &'a Tree,
    id: InodeId,
    current: Vec<Block>,
    snapshots: &BTreeSet<SnapshotId>,
    left: Option<SnapshotId>,
) -> Option<Vec<FileDiff<'a>>> {
    let is_striped = tree.expect_inode(id).extras().ec_policy().is_some();
    let mut truncated: BTreeMap<BlockId, Block> = tree
        .owned_blocks(id)
        .skip(current.len())
        .map(|it| (it.id, it))
        .collect();
    let (mut newer, mut diffs) = (current, Vec::new());
    for &snapshot in snapshots.iter().rev() {
        let inode = tree.inode_in(id, tree.snapshots.get(snapshot));
        let shown = inode.file()?.blocks;
        let length = shown.length();
        let (mut blocks, mut remaining) = (Vec::new(), length);
        for (index, block) in shown.iter().enumerate() {
            if remaining == 0 {
                break;
            }
            // HDFS frees a diff's blocks unless an adjacent diff has them, so a block must not
            // return after a version without it.
            let stored = match newer.get(index) {
                Some(same) if same.id == block.id => *same,
                _ => truncated.remove(&block.id)?,
            };
            // A diff has only a total length, so it can shorten only its last block.
            if block.length != stored.length.min(remaining) {
                return None;
            }
            remaining -= block.length;
            blocks.push(stored);
        }
        let was_truncated = !newer.starts_with(&blocks);
        // HDFS assumes that the blocks in a diff are replicated.
        if was_truncated && is_striped {
            return None;
        }
        // HDFS records nothing for a moved file until a snapshot shows the new location, so a
        // truncate spares only the blocks that are already listed.
        let needs_blocks = was_truncated || (left == Some(snapshot) && !is_striped);
        diffs.push(FileDiff {
            snapshot,
            inode,
            length,
            blocks: if needs_blocks {
                blocks.clone()
            } else {
                Vec::new()
            },
        });
        newer = blocks;
    }
    Some(diffs)
}
