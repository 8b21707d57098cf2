//! The charge for an inode that has moved away from where a snapshot shows it.
//!
//! As in HDFS, the old parent pays for what the snapshot shows. Snapshots have no counters, so the
//! charge starts out as the inode's usage at the time of the move, and is lowered once the snapshot
//! has been counted. An edit counts small subtrees itself. The active NameNode counts large ones in
//! the background and journals the result, so all NameNodes agree at every txid. If a quota
//! applies, a large rename waits for the count instead, and the result is journaled along with it.

use super::{Amount, Usage};
use crate::inode::striping::stored_bytes;
use crate::tree::Tree;
use crate::tree::snapshot::{Snapshot, SnapshotId, Snapshots};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_proto::edit::EditOp;
use hadal_proto::storage::StoragePolicy;
use hadal_types::InodeId;

/// The number of inodes and blocks that one edit or one background step counts. It affects the
/// result of applying an edit, so changing it requires a new format version.
pub const COUNT_BUDGET: u64 = 4_096;

/// Identifies a former entry by its holder and its inode.
pub type EntryKey = (SnapshotId, InodeId);

/// Adds up a subtree as of a snapshot. The tree may change between steps.
#[derive(Default)]
pub(crate) struct SnapshotCount {
    total: Amount,
    /// The unfinished directories, each with its policy and the last name visited.
    stack: Vec<(InodeId, Option<StoragePolicy>, String)>,
}

impl SnapshotCount {
    pub(crate) fn new(tree: &Tree, top: InodeId, snapshot: &Snapshot, budget: &mut u64) -> Self {
        let mut count = Self::default();
        *budget = budget.saturating_sub(count.add(tree, top, snapshot, None));
        count
    }

    /// Counts in a single step. Returns `None` if `budget` runs out first.
    pub(crate) fn at_once(
        tree: &Tree,
        (holder, top): EntryKey,
        budget: &mut u64,
    ) -> Option<Amount> {
        let snapshot = tree.snapshots.get(holder).filter(|_| *budget > 0)?;
        Self::new(tree, top, snapshot, budget).run(tree, snapshot, budget)
    }

    /// Returns the total, or `None` if `budget` runs out first.
    pub(crate) fn run(
        &mut self,
        tree: &Tree,
        snapshot: &Snapshot,
        budget: &mut u64,
    ) -> Option<Amount> {
        'directories: while let Some((directory, policy, after)) = self.stack.last().cloned() {
            let depth = self.stack.len();
            // Snapshots do not preserve directories that are too deep for any path.
            if depth <= PATH_DEPTH_MAX && tree.inode(directory.0).is_some() {
                if *budget == 0 {
                    return None;
                }
                for (name, child) in tree.names_in(directory, &after, Some(snapshot)) {
                    let cost = child.map_or(1, |it| self.add(tree, it.id, snapshot, policy));
                    *budget = budget.saturating_sub(cost);
                    if self.stack.len() > depth || *budget == 0 {
                        self.stack[depth - 1].2 = name.into();
                        continue 'directories;
                    }
                }
            }
            self.stack.pop();
        }
        Some(self.total)
    }

    /// Counts one inode, and returns the cost.
    fn add(
        &mut self,
        tree: &Tree,
        id: InodeId,
        snapshot: &Snapshot,
        inherited: Option<StoragePolicy>,
    ) -> u64 {
        // As in HDFS, the current policy applies, not the one in the snapshot.
        let policy = tree.expect_inode(id).extras().storage_policy.or(inherited);
        let Some(file) = tree.inode_in(id, Some(snapshot)).file() else {
            self.total.directories += 1;
            self.stack.push((id, policy, String::new()));
            return 1;
        };
        let striping = tree.striping(id);
        let bytes = file
            .blocks
            .iter()
            .map(|it| stored_bytes(striping, it))
            .sum();
        let amount = Amount {
            files: 1,
            length: file.blocks.length(),
            ..Amount::in_file(bytes, file.replication, striping)
        };
        self.total = self.total + amount.under(policy);
        1 + file.blocks.len() as u64
    }
}

/// A count that a rename is waiting for. It runs on a clone of the tree.
pub struct MoveCount {
    pub(crate) key: EntryKey,
    pub(crate) count: SnapshotCount,
}

impl MoveCount {
    /// Returns the total, or `None` if `budget` runs out first.
    pub(crate) fn run(&mut self, tree: &Tree, mut budget: u64) -> Option<Amount> {
        let snapshot = tree
            .snapshots
            .get(self.key.0)
            .expect("the tree does not change");
        self.count.run(tree, snapshot, &mut budget)
    }
}

impl Tree {
    /// Returns what one of an inode's former entries adds to the usage of its directory.
    pub(crate) fn entry_usage(&self, id: InodeId, charge: Amount) -> Usage {
        let mut usage = Usage {
            retained: charge,
            weight: 1,
            ..Usage::default()
        };
        // In HDFS, an inode that was moved and then deleted has no parent. It still counts toward
        // type quotas, but inherits no policy in a content summary.
        if self.snapshots.has_fixed_charge(id) {
            usage.surplus = Amount {
                first_replicas: charge.first_replicas,
                other_replicas: charge.other_replicas,
                members: charge.members,
                ..Amount::default()
            };
        }
        usage
    }

    /// Makes a change that may affect the [usage](Self::entry_usage) of all of an inode's entries.
    pub(crate) fn recharge_entries(&mut self, id: InodeId, change: impl FnOnce(&mut Snapshots)) {
        let usages = |tree: &Self| -> Vec<_> {
            let entries = tree
                .snapshots
                .past(id)
                .into_iter()
                .flat_map(|it| &it.entries);
            entries
                .map(|it| (it.parent, tree.entry_usage(id, it.charge)))
                .collect()
        };
        let before = usages(self);
        change(&mut self.snapshots);
        for ((parent, old), (_, new)) in before.into_iter().zip(usages(self)) {
            if new != old {
                self.charge(parent, new - old);
            }
        }
    }

    /// Returns the position and the charge of a former entry, if it exists and has a charge.
    pub(crate) fn charged_entry(&self, (holder, id): EntryKey) -> Option<(usize, Amount)> {
        let entries = &self.snapshots.past(id)?.entries;
        let at = entries.binary_search_by_key(&holder, |it| it.holder).ok()?;
        (entries[at].charge != Amount::default()).then_some((at, entries[at].charge))
    }

    /// Lowers the charge of a former entry to at most `limit`.
    pub(crate) fn lower_charge(&mut self, key: EntryKey, limit: Amount) {
        self.change_charge(key, |old| old.capped_at(limit));
    }

    /// Returns the edit that lowers a charge to what its snapshot shows, unless it is that low
    /// already.
    pub fn edit_to_lower(&self, key @ (holder, inode): EntryKey, shown: Amount) -> Option<EditOp> {
        let (_, old) = self.charged_entry(key)?;
        let charge = old.capped_at(shown);
        (charge != old).then_some(EditOp::LowerCharge {
            inode,
            holder,
            charge,
        })
    }

    pub(crate) fn change_charge(
        &mut self,
        key @ (holder, id): EntryKey,
        change: impl FnOnce(Amount) -> Amount,
    ) {
        let Some((at, old)) = self.charged_entry(key) else {
            panic!("inode {id} has no charge in snapshot {holder}");
        };
        let new = change(old);
        let parent = self.snapshots.past(id).expect("found above").entries[at].parent;
        self.snapshots.set_charge(id, at, new);
        self.charge(
            parent,
            self.entry_usage(id, new) - self.entry_usage(id, old),
        );
    }
}
