//! Records what snapshots need, just before the tree changes.

use super::{FormerEntry, RetainedBlock, SnapshotId, Version};
use crate::inode::page::SavedInode;
use crate::tree::Tree;
use crate::tree::effect::Effect;
use crate::tree::usage::Amount;
use alloc::vec::Vec;
use hadal_types::{Block, InodeId, Planted};

impl Tree {
    /// Saves an inode's current state if a snapshot shows it. Call this before changing a
    /// directory's entries. Most other changes use [`Self::begin_change`], which calls it.
    pub(crate) fn preserve(&mut self, id: InodeId) {
        if self.snapshots.by_id.is_empty() || Planted::SkipSnapshotCopy.is_on() {
            return;
        }
        if let Some(holder) = self.holder_of_state(id) {
            let inode = SavedInode::of(self.expect_inode(id));
            self.snapshots.add_version(id, Version { holder, inode });
        }
    }

    /// Saves an inode's current location if a snapshot shows it there. Call this before unlinking
    /// the inode.
    pub(crate) fn record_departure(&mut self, id: InodeId, charge: Amount) {
        if let Some(holder) = self.holder_of_location(id) {
            let current = self.expect(id);
            let entry = FormerEntry {
                from: self.linked_from(id),
                holder,
                parent: InodeId(current.inode.parent()),
                name: current.name().into(),
                charge,
            };
            self.charge(entry.parent, self.entry_usage(id, charge));
            self.snapshots.add_entry(id, entry);
        }
        self.snapshots.set_arrived_after(id, None);
    }

    /// Hides an inode that has just moved into `parent` from that directory's existing snapshots.
    pub(crate) fn record_arrival(&mut self, id: InodeId, parent: InodeId) {
        let holder = self.newest_snapshot(parent, id, 0..=SnapshotId::MAX);
        self.snapshots.set_arrived_after(id, holder);
    }

    /// Removes and returns the last block of a file that has been [preserved](Self::preserve). The
    /// block is freed unless an earlier version lists it or a truncate is about to copy it.
    pub(crate) fn pop_block(
        &mut self,
        id: InodeId,
        is_copy_source: bool,
        effects: &mut Vec<Effect>,
    ) -> Block {
        let (block, index) = self.resize_file(id, |it| (it.pop_block(), it.read().blocks.len()));
        let block = block.unwrap_or_else(|| panic!("inode {id} has no blocks"));
        let is_listed = self
            .snapshots
            .past(id)
            .is_some_and(|past| past.lists(index, block.id));
        if is_copy_source || is_listed {
            let index = index as u32;
            self.snapshots
                .add_block(id, RetainedBlock { index, block }, is_copy_source);
        } else {
            self.free_block(block, effects);
        }
        block
    }
}
