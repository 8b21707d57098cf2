//! The charge for an inode that has moved away from where a snapshot shows it.
//!
//! As in HDFS, the old parent pays for what the snapshot shows. Snapshots have no counters, so the
//! charge starts out as the inode's usage at the time of the move, and is lowered once the snapshot
//! has been counted. An edit counts small subtrees itself. The active NameNode counts large ones in
//! the background and journals the result, so all NameNodes agree at every txid. If a quota
//! applies, a large rename waits for the count instead, and the result is journaled along with it.

use super::{Amount, Usage};
use crate::effect::Effect;
use crate::namesystem::Namesystem;
use crate::snapshot::{Snapshot, SnapshotId, Snapshots};
use crate::state::State;
use crate::striping::stored_bytes;
use crate::tree::Tree;
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_proto::edit::EditOp;
use hadal_proto::storage::StoragePolicy;
use hadal_types::{BlockId, FormatVersion, HaState, InodeId, Planted, Tick, TxId};

/// The number of inodes and blocks that one edit or one background step counts. It affects the
/// result of applying an edit, so changing it requires a new format version.
const BUDGET: u64 = 4_096;
/// The pause between background steps, which lets calls run.
const STEP_PAUSE_MS: u64 = 2;
/// The budget that journaling a result uses.
const EDIT_COST: u64 = 32;
/// Maximum number of waiting entries. Beyond this limit, a sweep of all entries replaces them.
const WAITING_MAX: usize = 100_000;
/// Maximum number of counts that are kept for renames that have yet to finish.
const COUNTED_MAX: usize = 64;

/// Identifies a former entry by its holder and its inode.
pub(crate) type EntryKey = (SnapshotId, InodeId);

/// Adds up a subtree as of a snapshot. The tree may change between steps.
#[derive(Default)]
pub(crate) struct SnapshotCount {
    total: Amount,
    /// The unfinished directories, each with its policy and the last name visited.
    stack: Vec<(InodeId, Option<StoragePolicy>, String)>,
}

impl SnapshotCount {
    fn new(tree: &Tree, top: InodeId, snapshot: &Snapshot, budget: &mut u64) -> Self {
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
    fn run(&mut self, tree: &Tree, snapshot: &Snapshot, budget: &mut u64) -> Option<Amount> {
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
pub(crate) struct MoveCount {
    pub(crate) key: EntryKey,
    count: SnapshotCount,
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
    fn charged_entry(&self, (holder, id): EntryKey) -> Option<(usize, Amount)> {
        let entries = &self.snapshots.past(id)?.entries;
        let at = entries.binary_search_by_key(&holder, |it| it.holder).ok()?;
        (entries[at].charge != Amount::default()).then_some((at, entries[at].charge))
    }

    /// Lowers the charge of a former entry to at most `limit`.
    pub(crate) fn lower_charge(&mut self, key: EntryKey, limit: Amount) {
        self.change_charge(key, |old| old.capped_at(limit));
    }

    /// Returns the edit that lowers a charge to what its snapshot shows, unless it is that low already.
    pub(crate) fn edit_to_lower(
        &self,
        key @ (holder, inode): EntryKey,
        shown: Amount,
    ) -> Option<EditOp> {
        let (_, old) = self.charged_entry(key)?;
        let charge = old.capped_at(shown);
        (charge != old).then_some(EditOp::LowerCharge {
            inode,
            holder,
            charge,
        })
    }

    fn change_charge(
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

/// A change to the charge of a former entry.
pub(crate) struct Raise {
    key: EntryKey,
    pub(crate) payer: InodeId,
    pub(crate) growth: Amount,
}

impl State {
    /// Returns whether charges are lowered. NameNodes that know only version 6 would not do that.
    pub(crate) fn recounts_moves(&self) -> bool {
        self.format.version >= FormatVersion::V7 && !Planted::OverchargeMoves.is_on()
    }

    /// Returns the charges that grow if a converted group is restored. Once a moved inode has been
    /// deleted, only its old parent is left to pay for the replicas.
    pub(crate) fn raises_for_restore(&self, group: BlockId) -> Vec<Raise> {
        let (tree, mut raises, mut budget) = (&self.tree, Vec::new(), BUDGET);
        let Some(converted) = tree.groups.get(group).filter(|_| self.recounts_moves()) else {
            return raises;
        };
        let (file, encoded) = (converted.inode, converted.encoded());
        let mut members = Amount::in_groups(encoded.stored);
        let mut replicas =
            members + encoded.savings(tree.replication_of(file, tree.expect_file(file)));
        let ancestors =
            core::iter::successors(tree.get(file), |it| tree.get(InodeId(it.inode.parent())));
        for ancestor in ancestors.take(PATH_DEPTH_MAX + 1) {
            let policy = ancestor.inode.extras().storage_policy;
            (members, replicas) = (members.under(policy), replicas.under(policy));
            if tree.snapshots.has_fixed_charge(ancestor.id) {
                let entry = tree.newest_entry(ancestor.id);
                let key = (entry.holder, ancestor.id);
                let raised = entry.charge.combine(members, u64::saturating_sub) + replicas;
                // If the file was converted after the move, the charge includes its replicas already.
                let shown = SnapshotCount::at_once(tree, key, &mut budget);
                let growth = raised.capped_at(shown.unwrap_or(raised)) - entry.charge;
                raises.push(Raise {
                    key,
                    payer: entry.parent,
                    growth,
                });
            }
        }
        raises
    }

    /// Applies [`Self::raises_for_restore`] to a group that is still encoded.
    pub(crate) fn charge_for_restore(&mut self, group: BlockId, effects: &mut Vec<Effect>) {
        for Raise { key, growth, .. } in self.raises_for_restore(group) {
            self.tree.change_charge(key, |old| old + growth);
            let (holder, inode) = key;
            effects.push(Effect::Recount { holder, inode });
        }
    }

    /// Carries out and removes as many of an edit's [`Effect::Recount`]s as the budget allows.
    pub(crate) fn recount_small_moves(&mut self, effects: &mut Vec<Effect>) {
        let mut budget = BUDGET;
        effects.retain(|effect| {
            let Effect::Recount { holder, inode } = *effect else {
                return true;
            };
            let key = (holder, inode);
            if !self.recounts_moves() || self.tree.charged_entry(key).is_none() {
                return false;
            }
            let Some(shown) = SnapshotCount::at_once(&self.tree, key, &mut budget) else {
                return true;
            };
            self.tree.lower_charge(key, shown);
            false
        });
    }
}

/// The former entries that the active NameNode has yet to count.
#[derive(Default)]
pub(crate) struct Recounts {
    current: Option<(EntryKey, SnapshotCount)>,
    waiting: BTreeSet<EntryKey>,
    /// The last record visited by a sweep of all snapshot records.
    sweep: Option<EntryKey>,
    /// The results of the latest [`MoveCount`]s, newest first.
    counted: VecDeque<(EntryKey, Amount)>,
    next_step: Tick,
    last_edit: TxId,
}

impl Recounts {
    pub(crate) fn after_edit(&mut self, state: &State, op: &EditOp, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Recount { holder, inode } = *effect {
                self.waiting.insert((holder, inode));
            }
        }
        if matches!(op, EditOp::FinishUpgrade { .. }) || self.waiting.len() > WAITING_MAX {
            *self = Self::of_all(state);
        }
    }

    /// Starts a sweep, which finds what a previous active or an older version left uncounted.
    pub(crate) fn of_all(state: &State) -> Self {
        let has_work = state.recounts_moves() && state.tree.snapshots.is_allowed_anywhere();
        Self {
            sweep: has_work.then_some((0, InodeId(0))),
            ..Self::default()
        }
    }

    pub(crate) fn remember(&mut self, key: EntryKey, shown: Amount) {
        self.counted.push_front((key, shown));
        self.counted.truncate(COUNTED_MAX);
    }

    fn is_idle(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty() && self.sweep.is_none()
    }

    fn next_key(&mut self, tree: &Tree) -> Option<EntryKey> {
        self.waiting.pop_first().or_else(|| {
            self.sweep = tree.snapshots.record_after(self.sweep?);
            self.sweep
        })
    }

    /// Works on one entry, and returns an edit if its charge turns out to be too high.
    fn advance(&mut self, tree: &Tree, budget: &mut u64) -> Option<EditOp> {
        let (key @ (holder, inode), count) = match self.current.take() {
            Some((key, count)) => (key, Some(count)),
            None => (self.next_key(tree)?, None),
        };
        tree.charged_entry(key)?;
        // If the snapshot has been deleted, handing the entry over queues it again.
        let snapshot = tree.snapshots.get(holder)?;
        let mut count = count.unwrap_or_else(|| SnapshotCount::new(tree, inode, snapshot, budget));
        let Some(shown) = count.run(tree, snapshot, budget) else {
            self.current = Some((key, count));
            return None;
        };
        tree.edit_to_lower(key, shown)
    }
}

impl Namesystem {
    /// Returns what an inode's parent would be charged if the inode moved away, or else the count
    /// that has to finish first.
    pub(crate) fn charge_after_move(
        &mut self,
        key @ (holder, id): EntryKey,
    ) -> Result<Amount, Box<MoveCount>> {
        let usage = self.state.tree.usage(id).total();
        if !self.state.recounts_moves() {
            return Ok(usage);
        }
        let (tree, counted, mut budget) = (&self.state.tree, &mut self.recounts.counted, BUDGET);
        let snapshot = tree
            .snapshots
            .get(holder)
            .expect("the holder was just looked up");
        let mut count = SnapshotCount::new(tree, id, snapshot, &mut budget);
        let shown = count.run(tree, snapshot, &mut budget).or_else(|| {
            let at = counted.iter().position(|it| it.0 == key)?;
            Some(counted.remove(at)?.1)
        });
        shown
            .map(|it| usage.capped_at(it))
            .ok_or_else(|| Box::new(MoveCount { key, count }))
    }

    pub(crate) fn recount_timeout(&self) -> Option<Tick> {
        let can_run = !self.recounts.is_idle()
            && self.ha == HaState::Active
            && self.committed() >= self.recounts.last_edit
            && !self.blocks.in_safe_mode();
        can_run.then_some(self.recounts.next_step)
    }

    /// Runs one background step if it is due.
    pub(crate) fn recount_moves(&mut self, now: Tick, wall_ms: u64) {
        if self.recount_timeout().is_none_or(|due| due > now) {
            return;
        }
        self.recounts.next_step = now.after_ms(STEP_PAUSE_MS);
        let mut budget = BUDGET;
        while budget > 0 && !self.recounts.is_idle() {
            budget -= 1;
            if let Some(op) = self.recounts.advance(&self.state.tree, &mut budget) {
                self.recounts.last_edit = self.internal_edit(wall_ms, op);
                budget = budget.saturating_sub(EDIT_COST);
            }
        }
    }
}
