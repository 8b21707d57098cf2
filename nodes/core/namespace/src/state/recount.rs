//! Decides when the charge for a moved inode is counted: within an edit, or in the background.

use super::State;
use crate::tree::Tree;
use crate::tree::effect::Effect;
use crate::tree::usage::{Amount, COUNT_BUDGET, EntryKey, MoveCount, SnapshotCount};
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_proto::edit::EditOp;
use hadal_types::{BlockId, FormatVersion, InodeId, Planted};

/// Maximum number of waiting entries. Beyond this limit, a sweep of all entries replaces them.
const WAITING_MAX: usize = 100_000;
/// Maximum number of counts that are kept for renames that have yet to finish.
const COUNTED_MAX: usize = 64;

/// A change to the charge of a former entry.
#[allow(missing_docs)]
pub struct Raise {
    key: EntryKey,
    pub payer: InodeId,
    pub growth: Amount,
}

impl State {
    /// Returns whether charges are lowered. Edits of version 6 are replayed without that.
    pub fn recounts_moves(&self) -> bool {
        self.format.version >= FormatVersion::V7 && !Planted::OverchargeMoves.is_on()
    }

    /// Returns the charges that grow if a converted group is restored. Once a moved inode has been
    /// deleted, only its old parent is left to pay for the replicas.
    pub fn raises_for_restore(&self, group: BlockId) -> Vec<Raise> {
        let (tree, mut raises, mut budget) = (&self.tree, Vec::new(), COUNT_BUDGET);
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
                // If the file was converted after the move, the charge includes its replicas
                // already.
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
        let mut budget = COUNT_BUDGET;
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
pub struct Recounts {
    current: Option<(EntryKey, SnapshotCount)>,
    waiting: BTreeSet<EntryKey>,
    /// The last record visited by a sweep of all snapshot records.
    sweep: Option<EntryKey>,
    /// The results of the latest [`MoveCount`]s, newest first.
    counted: VecDeque<(EntryKey, Amount)>,
}

impl Recounts {
    /// Queues the counts that were too large for an edit to carry out itself.
    pub fn after_edit(&mut self, state: &State, op: &EditOp, effects: &[Effect]) {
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
    pub fn of_all(state: &State) -> Self {
        let has_work = state.recounts_moves() && state.tree.snapshots.is_allowed_anywhere();
        Self {
            sweep: has_work.then_some((0, InodeId(0))),
            ..Self::default()
        }
    }

    /// Keeps the result of a [`MoveCount`] until its rename runs again.
    pub fn remember(&mut self, key: EntryKey, shown: Amount) {
        self.counted.push_front((key, shown));
        self.counted.truncate(COUNTED_MAX);
    }

    /// Returns whether nothing is left to count.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty() && self.sweep.is_none()
    }

    fn next_key(&mut self, tree: &Tree) -> Option<EntryKey> {
        self.waiting.pop_first().or_else(|| {
            self.sweep = tree.snapshots.record_after(self.sweep?);
            self.sweep
        })
    }

    /// Works on one entry, and returns an edit if its charge turns out to be too high.
    pub fn advance(&mut self, tree: &Tree, budget: &mut u64) -> Option<EditOp> {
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

    /// Returns what an inode's parent would be charged if the inode moved away, or else the count
    /// that has to finish first.
    pub fn charge_after_move(
        &mut self,
        state: &mut State,
        key @ (holder, id): EntryKey,
    ) -> Result<Amount, Box<MoveCount>> {
        let usage = state.tree.usage(id).total();
        if !state.recounts_moves() {
            return Ok(usage);
        }
        let (tree, counted, mut budget) = (&state.tree, &mut self.counted, COUNT_BUDGET);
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
}
