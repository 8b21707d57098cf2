//! Flags the blocks that may need work, so that a failover does not have to look at the others.
//!
//! Every NameNode keeps the flags current, whatever its role. A needless flag is harmless, but a
//! missing one would hide a block from the next active. So anything that affects
//! [`Partition::is_in_order`] must be followed by [`Partition::reconsider`].

use super::entry::Entry;
use super::partition::Partition;
use super::redundancy::MISPLACED;
use super::view::{Context, Effect, View};
use crate::datanodes::Standing;
use alloc::vec::Vec;
use hadal_proto::storage::PolicyFit;
use hadal_types::Planted;

impl Partition {
    /// Returns whether a block has exactly the replicas that it needs, in the right places.
    pub(super) fn is_in_order(&self, entry: &Entry, view: &View<'_>) -> bool {
        if !entry.is_complete() {
            return true;
        }
        if entry.is_member() {
            // The group table tracks the work. The flag only helps to find missing blocks.
            return entry.count > 0;
        }
        if !entry.is_plain() || usize::from(entry.count) != entry.target() {
            return false;
        }
        let (nodes, key, inline) = (view.nodes, entry.key, entry.inline());
        let spilled = (inline.len() < entry.target()).then(|| self.table.replicas(key));
        let replicas = spilled.as_deref().unwrap_or(&inline).iter().copied();
        let is_leaving = |storage| nodes.owner(storage).standing(key) != Standing::InService;
        let types = replicas.clone().map(|it| nodes.type_of(it));
        let needs_move = |policy| PolicyFit::new(policy, entry.target(), types).needs_move();
        // Racks count even while they are down, so that the flags are still valid when they return.
        let goal = nodes.goal(entry.target());
        !((nodes.leaving() > 0 && replicas.clone().any(is_leaving))
            || (goal.racks > 0 && nodes.attained(goal, replicas) < goal)
            || ((self.has_policies || nodes.has_tiers()) && entry.policy.is_some_and(needs_move))
            || self.postponed.contains(&key)
            || self.levels.0[MISPLACED].contains(&key))
    }

    /// Evaluates a block if this NameNode may make decisions, and updates the block's flag.
    pub(crate) fn reconsider(&mut self, key: u64, cx: &mut Context<'_>) {
        let Ok(slot) = self.table.find(key) else {
            return;
        };
        if cx.view.populated || self.table.at(slot).is_member() {
            self.evaluate(key, cx);
        }
        let is_in_order = self.is_in_order(self.table.at(slot), cx.view)
            || (!cx.view.active && Planted::SkipStandbyFlags.is_on());
        self.table.set_flag(slot, !is_in_order);
    }

    /// Evaluates up to `limit` flagged blocks from key `from` on, or only those among them that
    /// lack replicas. Returns their number, and the key at which to resume if there may be more.
    pub(crate) fn scan(
        &mut self,
        from: u64,
        limit: usize,
        only_repairs: bool,
        cx: &mut Context<'_>,
    ) -> (usize, Option<u64>) {
        if only_repairs && self.counters.under == 0 {
            return (0, None);
        }
        let (mut keys, mut count, mut next) = (Vec::new(), 0, None);
        for entry in self.table.flagged(from) {
            if count == limit {
                next = Some(entry.key);
                break;
            }
            count += 1;
            // Groups have their own scan, which visits each group once.
            if !entry.is_member() && (!only_repairs || self.live(entry) < entry.target()) {
                keys.push(entry.key);
            }
        }
        for key in keys {
            self.reconsider(key, cx);
        }
        (count, next)
    }

    /// Postpones the deletions for a block until `storage` has reported or is readable again.
    pub(super) fn postpone(&mut self, key: u64, storage: u32, cx: &mut Context<'_>) {
        self.postponed.insert(key);
        cx.effects.push(Effect::Postponed { storage, key });
    }

    /// Returns whether every block that may need work is flagged. This scans the whole partition.
    pub(crate) fn flags_are_consistent(&self, view: &View<'_>) -> bool {
        let unflagged = || self.table.iter().filter(|it| !it.is_flagged());
        unflagged().all(|it| self.is_in_order(it, view))
            && unflagged().count() + self.table.flagged(0).count() == self.table.iter().count()
    }
}
