//! Deletes inodes, either at once or in steps.

use super::dependencies::Part;
use super::effect::{Cleanup, Effect};
use super::footprint::Charge;
use super::retired::{Retired, Retirement};
use super::usage::Amount;
use super::{NO_PARENT, Tree};
use crate::radix::slot;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_types::{Block, InodeId, Planted};
use rpds::RedBlackTreeSetSync;
use smallvec::SmallVec;

impl Tree {
    /// Deletes a small subtree, except for what snapshots contain. Returns the old parent.
    pub(crate) fn remove(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) -> InodeId {
        let parent = self.detach(id, cleanup);
        // The records of a deleted snapshot can refer to directories that no snapshot contains
        // anymore. No directory is removed until those records are gone.
        if !self.snapshots.has_stale_records() && self.detached.remove_mut(&id.0) {
            self.remove_subtree(id.0, &mut { u64::MAX }, usize::MAX, cleanup);
        }
        parent
    }

    /// Like [`Self::remove`], but [retires](super::retired) the inode if a reader could need it.
    pub(crate) fn retire(
        &mut self,
        id: InodeId,
        time_ms: u64,
        cleanup: &mut Cleanup<'_>,
    ) -> InodeId {
        let inode = self.expect_inode(id);
        let (is_needed, weight) = match inode.file() {
            // An open file's last block would have to be recovered first.
            Some(file) => (!file.is_open && !file.blocks.is_empty(), file.blocks.len()),
            None => (inode.child_count() == 0 && !self.retired.is_empty(), 1),
        };
        if is_needed && !Planted::SkipGracePeriod.is_on() {
            let space = self.own_usage(id).total().space();
            let record = Retirement {
                time_ms,
                parent: InodeId(inode.parent()),
                space,
                weight: u32::try_from(weight).unwrap_or(u32::MAX),
                size: self.retired.size_of(id, space),
            };
            self.retired.insert(id, record);
        }
        self.remove(id, cleanup)
    }

    /// Ends the grace period of a retired inode.
    pub(crate) fn release(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) {
        self.retired.remove(id);
        if !self.snapshots.is_retained(id) {
            let effects_before = cleanup.effects.len();
            self.discard(id, cleanup);
            if Planted::LeakRetiredBlocks.is_on() {
                cleanup.effects.truncate(effects_before);
            }
        } else if !self.expect_inode(id).is_dir() {
            self.settle_file(id, cleanup);
        }
    }

    /// Returns the inodes that are in their grace period.
    pub fn retired(&self) -> &Retired {
        &self.retired
    }

    /// Iterates over the retired inodes that no snapshot retains. They have no parent.
    pub(crate) fn only_retired(&self) -> impl Iterator<Item = InodeId> {
        self.retired
            .ids()
            .filter(|id| !self.snapshots.is_retained(*id))
    }

    /// Deletes a subtree during an import, before there are snapshots or usage counters.
    pub(crate) fn remove_uncounted(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) {
        if self.expect_inode(id).parent() != NO_PARENT.0 {
            self.unlink(id);
        }
        self.remove_subtree(id.0, &mut { u64::MAX }, usize::MAX, cleanup);
    }

    /// Deletes an inode, and leaves its descendants for [`Self::reclaim`]. Returns the old parent.
    pub(crate) fn detach(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) -> InodeId {
        for directory in self.snapshottable_within(id) {
            let begun = self.begin_hidden_change(directory);
            self.snapshots.set_allowed(directory, false);
            self.charge_change(begun);
        }
        let usage = self.usage(id);
        let parent = self.take_out(id, usage, Amount::default());
        self.discard(id, cleanup);
        parent
    }

    /// Returns the directories at or under an inode that allow snapshots.
    pub fn snapshottable_within(&mut self, id: InodeId) -> Vec<InodeId> {
        if !self.snapshots.is_allowed_anywhere() || self.usage(id).snapshottable == 0 {
            return Vec::new();
        }
        self.snapshots
            .directories()
            .filter(|it| self.is_within(*it, id))
            .collect()
    }

    /// Disposes of an unlinked inode: keeps it, queues it for [`Self::reclaim`], or removes it.
    pub(crate) fn discard(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) {
        if self.has_former_entries(id) {
            self.retain(id, cleanup);
        } else if self.retired.get(id).is_some() {
            self.set_parent(id, NO_PARENT);
        } else if self.expect_inode(id).is_dir() {
            self.set_parent(id, NO_PARENT);
            self.detached.insert_mut(id.0);
        } else {
            self.remove_leaf(id.0, &mut 0, cleanup);
        }
    }

    /// Returns whether `reclaim` has work to do.
    #[inline]
    pub fn has_garbage(&self) -> bool {
        !self.detached.is_empty() || self.has_snapshot_garbage()
    }

    /// Frees what deleted snapshots and directories left behind, stopping once the number of inodes
    /// and blocks processed reaches `limit`.
    pub(crate) fn reclaim(&mut self, limit: u64, cleanup: &mut Cleanup<'_>) {
        let mut remaining = limit;
        loop {
            self.collect(&mut remaining, cleanup);
            let Some(top) = self.detached.first().copied() else {
                return;
            };
            if !self.remove_subtree(top, &mut remaining, 2 * PATH_DEPTH_MAX, cleanup) {
                return;
            }
            self.detached.remove_mut(&top);
        }
    }

    pub(crate) fn free_block(&mut self, block: Block, effects: &mut Vec<Effect>) {
        self.counts.blocks -= 1;
        self.groups.release(block.id, effects);
    }

    /// Returns the deleted directories that are waiting for [`Self::reclaim`].
    pub(crate) fn detached(&self) -> &RedBlackTreeSetSync<u64> {
        &self.detached
    }

    /// Restores the set of detached directories from an image.
    ///
    /// # Errors
    /// Returns the first ID that is not a valid detached directory.
    pub(crate) fn set_detached(&mut self, detached: BTreeSet<u64>) -> Result<(), InodeId> {
        let is_detached_root = |id: &u64| {
            let inode = self.inode(*id);
            *id != InodeId::ROOT.0 && inode.is_some_and(|it| it.is_dir() && it.parent() == 0)
        };
        if let Some(invalid) = detached.iter().find(|id| !is_detached_root(id)) {
            return Err(InodeId(*invalid));
        }
        self.detached = detached.into_iter().collect();
        Ok(())
    }

    /// Removes an unlinked inode and its descendants bottom-up, starting with the last entries.
    /// Each inode and each block uses one unit of `remaining`. Returns `false` if the subtree was
    /// not removed completely.
    ///
    /// Nothing reads the usage of a partly removed directory, so its counter is not updated.
    ///
    /// Every call has to descend from the subtree's root again, and renames can make the tree
    /// arbitrarily deep. To bound that cost, the descent stops at `depth_max` and detaches the
    /// lower half of the path as a separate subtree.
    fn remove_subtree(
        &mut self,
        top: u64,
        remaining: &mut u64,
        depth_max: usize,
        cleanup: &mut Cleanup<'_>,
    ) -> bool {
        // The current chain of directories, outermost first. Each is the last entry of its parent.
        let mut path: SmallVec<u64, 8> = SmallVec::from([top]);
        let mut last_ids = Vec::new();
        while let Some(current) = path.last().copied() {
            if *remaining == 0 {
                return false;
            }
            if path.len() > depth_max {
                let lower = InodeId(path[depth_max / 2]);
                self.unlink(lower);
                self.discard(lower, cleanup);
                return false;
            }
            let inode = self
                .inode(current)
                .expect("every directory entry has an inode");
            let Some(children) = inode.children() else {
                self.remove_leaf(current, remaining, cleanup);
                path.pop();
                if let Some(parent) = path.last() {
                    self.drop_last(*parent, 1);
                }
                continue;
            };
            last_ids.clear();
            last_ids.extend(children.last_ids());
            let (mut removed_count, mut survivor) = (0, None);
            for id in last_ids.iter().rev() {
                // A snapshot shows this inode where it was before it moved here.
                if self.has_former_entries(InodeId(*id)) {
                    survivor = Some(InodeId(*id));
                    removed_count += 1;
                    break;
                }
                let child = self.inode(*id).expect("every directory entry has an inode");
                if child.child_count() > 0 {
                    path.push(*id);
                    break;
                }
                if *remaining == 0 {
                    break;
                }
                self.remove_leaf(*id, remaining, cleanup);
                removed_count += 1;
            }
            self.drop_last(current, removed_count);
            if let Some(survivor) = survivor {
                self.retain(survivor, cleanup);
                *remaining = remaining.saturating_sub(1);
            }
        }
        true
    }

    /// Removes an inode that has no children. Does not update its parent's entries.
    fn remove_leaf(&mut self, id: u64, remaining: &mut u64, cleanup: &mut Cleanup<'_>) {
        self.dependencies.stamp(id, Part::Own);
        let page = self
            .inodes
            .page_mut(id)
            .expect("the caller checked that the inode exists");
        let (inode, name) = page
            .raw(slot(id))
            .expect("the caller checked that the inode exists");
        self.ledger.remove(Charge::of(inode, name.len()));
        let mut blocks = 0;
        match inode.file() {
            None => self.counts.directories -= 1,
            Some(file) => {
                blocks = file.blocks.len() as u64;
                self.counts.files -= 1;
                self.counts.blocks -= blocks;
            }
        }
        cleanup.removed(InodeId(id), inode, &mut self.groups);
        if inode.is_dir() && inode.extras().conversion.is_some() {
            self.conversion_rules.remove_mut(&InodeId(id));
        }
        if inode.extras().zone_key.is_some() {
            self.zones.remove_mut(&InodeId(id));
        }
        if inode.extras().has_type_quota() {
            self.type_quotas.remove_mut(&InodeId(id));
        }
        self.features.add(inode.shared_extras(), -1);
        self.counters.forget(InodeId(id), inode.is_dir());
        *remaining = remaining.saturating_sub(1 + blocks);
        page.remove(slot(id));
        self.inodes.prune(id);
        for retained in self.snapshots.forget(InodeId(id)) {
            self.free_block(retained.block, cleanup.effects);
        }
    }

    /// Removes the last `count` entries of a directory.
    fn drop_last(&mut self, directory: u64, count: usize) {
        if count == 0 {
            return;
        }
        let directory = InodeId(directory);
        let children = self.get_mut(directory).children();
        let children = children.expect("the directory has at least `count` entries");
        children.drop_last(count);
        if children.len() == 0 {
            self.get_mut(directory).set_children(None);
        }
    }
}
