//! Keeps deleted inodes while snapshots contain them, and frees them afterward.
//!
//! A deleted subtree that a snapshot contains stays in the inode table as it is, so deleting it
//! takes no extra memory. The remaining work is done in bounded steps, by `Reclaim` edits:
//!
//! 1. The records of deleted snapshots are handed over or dropped.
//! 2. Retained subtrees are swept for inodes that are newer than the last snapshot of the subtree.
//! 3. Retained subtrees that no directory is charged for are assigned to one.
//!
//! Each phase relies on the earlier ones being complete. Until then, the tree keeps too much but
//! never too little, so snapshots read the same at every step.

use super::{FormerEntry, Snapshot, SnapshotId, Sweep};
use crate::tree::effect::{Cleanup, Effect};
use crate::tree::usage::Amount;
use crate::tree::{Entry, NO_PARENT, Tree};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_types::{InodeId, Planted};

/// The number of entries that a sweep may skip for one unit of its budget.
const SWEEP_BATCH: usize = 16;

/// The budget that one inode's records use, relative to removing a plain inode.
const RECORD_COST: u64 = 2;

impl Tree {
    /// Returns whether a snapshot may show an inode at a former location.
    pub(crate) fn has_former_entries(&self, id: InodeId) -> bool {
        self.snapshots
            .past(id)
            .is_some_and(|past| !past.entries.is_empty())
    }

    /// Makes an unlinked inode that [has former entries](Self::has_former_entries) the top of a
    /// retained subtree.
    pub(crate) fn retain(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) {
        self.snapshots.set_arrived_after(id, None);
        self.set_parent(id, NO_PARENT);
        self.recharge_entries(id, |it| it.set_retained(id, NO_PARENT, true));
        self.assign_to_former_parent(id, cleanup);
        if self.expect_inode(id).is_dir() {
            let sweep = Sweep {
                directory: id,
                after: String::new(),
            };
            self.snapshots.sweeps.insert_mut(id, sweep);
        } else {
            self.settle_file(id, cleanup);
        }
        if Planted::FreeSnapshotBlocks.is_on() {
            let blocks = self.owned_blocks(id);
            cleanup
                .effects
                .extend(blocks.map(|it| Effect::Removed { block: it.id }));
        }
    }

    pub(crate) fn newest_entry(&self, id: InodeId) -> &FormerEntry {
        let entry = self.snapshots.past(id).and_then(|past| past.entries.last());
        entry.expect("a retained inode has a former entry")
    }

    /// Charges a retained subtree to the directory that contains it in its newest snapshot. Returns
    /// `false` if that directory has since been moved into the subtree and not yet swept out.
    fn assign_to_former_parent(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) -> bool {
        let parent = self.newest_entry(id).parent;
        let parent_of = |at: &InodeId| Some(InodeId(self.inode(at.0)?.parent()));
        if core::iter::successors(Some(parent), parent_of).any(|at| at == id) {
            return false;
        }
        let usage = self.usage(id);
        self.snapshots.set_retained(id, NO_PARENT, false);
        self.snapshots.set_retained(id, parent, true);
        self.set_parent(id, parent);
        cleanup.effects.push(Effect::Reparented { inode: id });
        if !cleanup.keeps_charges {
            self.recharge_entries(id, |snapshots| {
                snapshots.update(id, |past| {
                    past.entries.last_mut().expect("read above").charge = Amount::default();
                });
            });
        }
        self.charge(parent, self.share_of_parent(id, usage));
        true
    }

    /// Undoes [`Self::retain`], and leaves the inode unlinked.
    fn stop_retaining(&mut self, id: InodeId) {
        let usage = self.usage(id);
        let parent = InodeId(self.expect_inode(id).parent());
        self.charge(parent, -self.share_of_parent(id, usage));
        self.set_parent(id, NO_PARENT);
        self.recharge_entries(id, |it| it.set_retained(id, parent, false));
        self.snapshots.sweeps.remove_mut(&id);
    }

    /// Returns whether `collect` has work to do.
    #[inline]
    pub fn has_snapshot_garbage(&self) -> bool {
        let snapshots = &self.snapshots;
        snapshots.has_stale_records()
            || !snapshots.sweeps.is_empty()
            || self.first_unassigned().is_some()
    }

    fn first_unassigned(&self) -> Option<InodeId> {
        let (parent, id) = *self.snapshots.retained.first()?;
        (parent == NO_PARENT).then_some(id)
    }

    /// Frees what snapshots no longer need, until `budget` is used up.
    pub(crate) fn collect(&mut self, budget: &mut u64, cleanup: &mut Cleanup<'_>) {
        while *budget > 0 {
            let effects_before = cleanup.effects.len();
            let cost = if let Some(&deleted) = self.snapshots.deleted.first() {
                let id = self
                    .snapshots
                    .first_held_by(deleted)
                    .expect("the snapshot holds a record");
                self.hand_over(deleted, id, cleanup);
                RECORD_COST
            } else if let Some((&top, sweep)) = self.snapshots.sweeps.first() {
                self.sweep(top, sweep.clone(), cleanup)
            } else if let Some(id) = self.first_unassigned() {
                let is_assigned = self.assign_to_former_parent(id, cleanup);
                assert!(
                    is_assigned,
                    "retained inode {id} still contains its former parent"
                );
                RECORD_COST
            } else {
                return;
            };
            let blocks = (cleanup.effects.len() - effects_before) as u64;
            *budget = budget.saturating_sub(cost + blocks);
        }
    }

    /// Hands the records that a deleted snapshot holds for one inode to older snapshots, and drops
    /// the records that no snapshot needs.
    fn hand_over(&mut self, deleted: SnapshotId, id: InodeId, cleanup: &mut Cleanup<'_>) {
        let past = self.snapshots.past(id).expect("the inode has a record");
        let entry = past.entries.iter().position(|it| it.holder == deleted);
        let version = past.versions.iter().position(|it| it.holder == deleted);
        let version =
            version.map(|at| (at, past.versions[..at].last().map_or(0, |it| it.holder + 1)));
        let loses_newest_entry = past.is_retained && self.newest_entry(id).holder == deleted;

        if past.arrived_after == Some(deleted) {
            let parent = InodeId(self.expect_inode(id).parent());
            let holder = self.newest_snapshot(parent, id, 0..=deleted);
            self.snapshots.set_arrived_after(id, holder);
        }
        if let Some((at, from)) = version {
            if let Some(holder) = self.newest_snapshot(id, id, from..=deleted) {
                self.snapshots
                    .update(id, |past| past.versions[at].holder = holder);
                self.snapshots.hold(holder, id);
            } else {
                self.prune_after(id, cleanup.effects, |tree| {
                    tree.snapshots.remove_version(id, at);
                });
            }
            self.snapshots.release(deleted, id);
        }
        if loses_newest_entry {
            self.stop_retaining(id);
        }
        if let Some(at) = entry {
            let entry = self.snapshots.remove_entry(id, at);
            match self.newest_snapshot(entry.parent, id, entry.from..=deleted) {
                Some(holder) => {
                    // Effects use up the budget, so version 6 must not get additional ones.
                    if cleanup.keeps_charges && entry.charge != Amount::default() {
                        cleanup.effects.push(Effect::Recount { holder, inode: id });
                    }
                    self.snapshots
                        .add_entry(id, FormerEntry { holder, ..entry });
                }
                None => self.charge(entry.parent, -self.entry_usage(id, entry.charge)),
            }
        }
        if loses_newest_entry {
            let effects_before = cleanup.effects.len();
            self.discard(id, cleanup);
            if Planted::LeakSnapshotBlocks.is_on() {
                cleanup.effects.truncate(effects_before);
            }
        }
    }

    /// Advances the sweep of a retained subtree by one step, and returns the step's cost.
    fn sweep(&mut self, top: InodeId, mut sweep: Sweep, cleanup: &mut Cleanup<'_>) -> u64 {
        // Nothing moves within a deleted subtree. An inode that is not there in the subtree's newest
        // snapshot is therefore not there in any older one.
        let snapshot = &self.snapshots.by_id[&self.newest_entry(top).holder];
        let mut cost = 1;
        match self.next_to_sweep(&sweep, snapshot) {
            None if sweep.directory == top => {
                self.snapshots.sweeps.remove_mut(&top);
                return cost;
            }
            None => {
                let finished = self.expect(sweep.directory);
                sweep = Sweep {
                    directory: InodeId(finished.inode.parent()),
                    after: finished.name().into(),
                };
            }
            Some(child) => {
                let id = child.id;
                sweep.after = child.name().into();
                if !self.is_linked_in(id, snapshot) {
                    self.detach(id, cleanup);
                    cost = RECORD_COST;
                } else if child.inode.is_dir() {
                    sweep = Sweep {
                        directory: id,
                        after: String::new(),
                    };
                } else {
                    self.settle_file(id, cleanup);
                }
            }
        }
        self.snapshots.sweeps.insert_mut(top, sweep);
        cost
    }

    /// Returns the first entry of the next batch that may need work, or else the batch's last entry.
    fn next_to_sweep(&self, sweep: &Sweep, snapshot: &Snapshot) -> Option<Entry<'_>> {
        let mut last = None;
        let ids = self.child_ids_after(self.expect_inode(sweep.directory), &sweep.after);
        for child in ids.take(SWEEP_BATCH).map(|id| self.expect(id)) {
            last = Some(child);
            let is_closed_file = child.inode.file().is_some_and(|file| !file.is_open);
            if !is_closed_file
                || child.id > snapshot.last_inode
                || self.snapshots.past(child.id).is_some()
            {
                break;
            }
        }
        last
    }

    /// Reduces a deleted file to what its snapshots need.
    pub(crate) fn settle_file(&mut self, id: InodeId, cleanup: &mut Cleanup<'_>) {
        if self.expect_file(id).is_open {
            // Snapshots may need part of the last block, which cannot be replicated until recovery
            // has finalized it. Closing the file prunes it.
            cleanup.revoke_lease(id);
        } else if self.snapshots.past(id).is_some() {
            self.prune_after(id, cleanup.effects, |_| {});
        }
    }

    /// Updates the past of a file that has just been closed.
    pub(crate) fn prune_closed(&mut self, id: InodeId, effects: &mut Vec<Effect>) {
        if self.snapshots.past(id).is_none() {
            return;
        }
        let last = self.expect_file(id).blocks.last();
        self.prune_after(id, effects, |tree| {
            tree.snapshots.update(id, |past| {
                past.copy_source = None;
                // A snapshot can capture a length that was never synced, and a power failure can then
                // lose those bytes. The snapshot must not show what a later append puts in their place.
                if let Some(last) = last {
                    past.versions
                        .iter_mut()
                        .for_each(|it| it.inode.shorten_to(last));
                }
            });
        });
    }

    /// Runs `change`, and then frees the blocks and replicas that no version of the inode needs.
    fn prune_after(
        &mut self,
        id: InodeId,
        effects: &mut Vec<Effect>,
        change: impl FnOnce(&mut Self),
    ) {
        let Some(file) = self.expect_inode(id).file() else {
            return change(self);
        };
        let (replication, is_open) = (self.replication_of(id, file), file.is_open);
        let begun = self.begin_hidden_change(id);
        change(self);
        let unneeded = self.snapshots.update(id, |past| {
            let blocks = core::mem::take(&mut past.blocks).into_iter();
            let unneeded: Vec<_>;
            (past.blocks, unneeded) = blocks.partition(|it| {
                past.copy_source == Some(it.block.id) || past.lists(it.index as usize, it.block.id)
            });
            unneeded
        });
        for retained in unneeded {
            self.free_block(retained.block, effects);
        }
        if !is_open
            && self.is_detached(id)
            && self.holder_of_state(id).is_none()
            && self.retired.get(id).is_none()
        {
            self.drop_final_state(id, effects);
        }
        if self.replication_of(id, self.expect_file(id)) != replication {
            self.announce_replication(id, effects);
        }
        self.charge_change(begun);
    }

    /// Frees the retained blocks of a closed file that no snapshot contains anymore.
    pub(crate) fn free_retained_blocks(&mut self, id: InodeId, effects: &mut Vec<Effect>) {
        for retained in self
            .snapshots
            .update(id, |past| core::mem::take(&mut past.blocks))
        {
            self.free_block(retained.block, effects);
        }
    }

    /// Drops the blocks and the replication factor that a deleted file got after its last snapshot.
    fn drop_final_state(&mut self, id: InodeId, effects: &mut Vec<Effect>) {
        let Some(past) = self.snapshots.past(id) else {
            return;
        };
        let Some(replication) = past.files().next_back().map(|file| file.replication) else {
            return;
        };
        let blocks = self.expect_file(id).blocks.iter().enumerate();
        let unlisted = blocks.skip_while(|(index, block)| past.lists(*index, block.id));
        for _ in 0..unlisted.count() {
            self.pop_block(id, false, effects);
        }
        self.resize_file(id, |it| it.set_replication(replication));
    }
}
