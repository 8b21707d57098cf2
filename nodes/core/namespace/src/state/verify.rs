//! Checks the invariants of snapshots and usage counters.

use super::View;
use crate::inode::striping::is_valid_id;
use crate::tree::snapshot::Past;
use crate::tree::{NO_PARENT, Tree, footprint, staging};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use hadal_types::InodeId;

/// Checks that the snapshot records fit each other and the tree. Every image is checked this way
/// when it is loaded.
///
/// # Errors
/// Returns an inode, and the part of its past that is inconsistent.
pub(crate) fn check_snapshot_records(tree: &Tree) -> Result<(), (InodeId, &'static str)> {
    let mut pasts = tree.snapshots.pasts();
    pasts.try_for_each(|(id, past)| check_past(tree, id, past).map_err(|what| (id, what)))
}

fn check_past(tree: &Tree, id: InodeId, past: &Past) -> Result<(), &'static str> {
    let require = |holds: bool, what| holds.then_some(()).ok_or(what);
    let is_dir = |id: InodeId| tree.inode(id.0).is_some_and(|it| it.is_dir());
    let current = tree.get(id).ok_or("inode")?;
    require(
        past.holders().all(|it| it < tree.snapshots.next_id),
        "snapshot ID",
    )?;
    require(
        past.versions.is_sorted_by(|a, b| a.holder < b.holder),
        "version order",
    )?;
    require(
        past.entries.is_sorted_by(|a, b| a.holder < b.from),
        "entry order",
    )?;
    require(
        past.entries.iter().all(|it| is_dir(it.parent)),
        "former parent",
    )?;
    let mut versions = past.versions.iter();
    require(
        versions.all(|it| it.inode.get().is_dir() == is_dir(id)),
        "version type",
    )?;
    if past.is_retained {
        let parent = InodeId(current.inode.parent());
        let newest = past
            .entries
            .last()
            .filter(|_| id != InodeId::ROOT)
            .ok_or("retained inode")?;
        require(
            parent == NO_PARENT || parent == newest.parent,
            "retained inode's parent",
        )?;
        let listed = tree.child_in(newest.parent, current.name(), None);
        require(
            listed.is_none_or(|it| it.id != id),
            "retained inode's entry",
        )?;
        require(
            tree.snapshots
                .sweeps
                .get(&id)
                .is_none_or(|it| is_dir(it.directory)),
            "sweep",
        )?;
    }
    let owned: BTreeSet<_> = tree.owned_blocks(id).map(|it| it.id).collect();
    let needed = past
        .versions
        .iter()
        .filter(|it| tree.snapshots.get(it.holder).is_some());
    let mut blocks = needed
        .filter_map(|it| it.inode.get().file())
        .flat_map(|it| it.blocks.iter());
    require(blocks.all(|it| owned.contains(&it.id)), "block list")
}

impl View {
    /// Checks that the usage counters equal a recount, that the snapshot records are consistent,
    /// and that every block has one owner. This visits the whole tree, so it is meant for tests.
    ///
    /// # Errors
    /// Returns a description of the first violation.
    pub fn verify(&self) -> Result<(), String> {
        let tree = &self.tree;
        check_snapshot_records(tree).map_err(|(id, what)| {
            format!("the snapshot records of inode {id} have an invalid {what}")
        })?;
        if let Some(id) = tree.clone().find_miscounted() {
            return Err(format!(
                "the usage of {} differs from a recount",
                tree.path_of(id)
            ));
        }
        for entry in tree.entries() {
            let policy = entry.inode.extras().ec_policy();
            let mut owned = tree.owned_blocks(entry.id);
            if let Some(block) = owned.find(|it| !is_valid_id(policy, it.id)) {
                return Err(format!("{block} does not match the layout of its file"));
            }
        }
        if !tree.groups_match_files() {
            return Err("a converted group does not match the blocks of its file".into());
        }
        if !staging::is_consistent(tree) {
            return Err("a staged file or its reservation has leaked".into());
        }
        if !footprint::is_consistent(tree) {
            return Err("the footprint differs from a recount".into());
        }
        if tree.has_leaked_verification() {
            return Err("a verification record has outlived its group".into());
        }
        let mut blocks = BTreeSet::new();
        if let Some(block) = self.blocks().find(|block| !blocks.insert(block.id)) {
            return Err(format!("{block} has two owners"));
        }
        if blocks.len() as u64 != tree.counts.blocks {
            return Err(format!(
                "the tree has {} blocks, but counts {}",
                blocks.len(),
                tree.counts.blocks
            ));
        }
        let is_leaked = |id: &InodeId| {
            tree.is_detached(*id)
                && tree.newest_containing(*id).is_none()
                && tree.retired.get(*id).is_none()
                && tree.staging.file(*id).is_none()
        };
        match tree.entries().map(|entry| entry.id).find(is_leaked) {
            Some(id) if !tree.has_garbage() => Err(format!(
                "inode {id} is neither in the tree nor in a snapshot"
            )),
            _ => Ok(()),
        }
    }
}
