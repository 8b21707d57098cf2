//! Applies conversion rules. The active NameNode periodically makes a pass over the directories
//! that have a rule, one page of files per step.

use super::page::FilePage;
use crate::namesystem::Namesystem;
use alloc::string::String;
use core::convert::Infallible;
use hadal_proto::erasure::ConversionRule;
use hadal_types::{InodeId, Tick};

/// The pause between steps, which lets calls run.
const STEP_PAUSE_MS: u64 = 10;
/// The pause before a page is revisited because some of its groups got no slot.
const SLOT_PAUSE_MS: u64 = 200;
/// The time between passes is the shortest `after_ms` divided by this, within the limits below.
const PASSES_PER_AGE: u64 = 10;
const PERIOD_MIN_MS: u64 = 1_000;
const PERIOD_MAX_MS: u64 = 3_600_000;
/// The share of the slots that is kept for conversions that a user is waiting for.
const RESERVED_PERCENT: usize = 25;

/// The progress of the current pass. By default, a new pass is due.
pub(super) struct RuleSweep {
    next_step: Tick,
    /// The rules of directories with lower IDs have been applied.
    directory: InodeId,
    /// The cursor within `directory`.
    start_after: String,
    /// The pause after this pass, according to the rules seen so far.
    period_ms: u64,
}

impl Default for RuleSweep {
    fn default() -> Self {
        Self {
            next_step: Tick::default(),
            directory: InodeId::default(),
            start_after: String::new(),
            period_ms: PERIOD_MAX_MS,
        }
    }
}

impl RuleSweep {
    /// Starts a pass now, or right after the current one. Restarting the current pass would let
    /// frequent changes to rules keep it from ever finishing.
    pub(super) fn request_pass(&mut self) {
        if self.directory == InodeId::default() {
            self.next_step = Tick::default();
        } else {
            self.period_ms = 0;
        }
    }
}

impl Namesystem {
    pub(crate) fn rule_sweep_timeout(&self) -> Option<Tick> {
        let can_run = !self.state.tree.conversion_rules.is_empty()
            && self.state.format.upgrade.is_none()
            && self.may_edit_groups();
        can_run.then_some(self.conversions.sweep.next_step)
    }

    /// Runs one step of the sweep, if one is due.
    pub(crate) fn sweep_rules(&mut self, now: Tick, wall_ms: u64) {
        if self.rule_sweep_timeout().is_none_or(|due| due > now) {
            return;
        }
        let (tree, sweep) = (&self.state.tree, &mut self.conversions.sweep);
        let next = tree
            .conversion_rules
            .range(sweep.directory..)
            .next()
            .copied();
        let Some((directory, rule)) = next.and_then(|id| tree.conversion_rule(id)) else {
            *sweep = RuleSweep {
                next_step: now.after_ms(sweep.period_ms.max(PERIOD_MIN_MS)),
                ..RuleSweep::default()
            };
            return;
        };
        if core::mem::replace(&mut sweep.directory, directory) != directory {
            sweep.start_after.clear();
        }
        sweep.period_ms = sweep.period_ms.min(rule.after_ms / PASSES_PER_AGE);

        let page = self.next_cold_files(directory, rule, wall_ms);
        let mut groups = self.plan_conversion(&page.files, rule.policy).groups;
        if !groups.is_empty() {
            let (datanodes, _) = self.blocks.topology();
            groups.retain(|(_, group)| group.members().count() <= datanodes);
        }
        let should_wait = self.start_encoding(now, wall_ms, groups, RESERVED_PERCENT);

        let sweep = &mut self.conversions.sweep;
        if should_wait {
            sweep.next_step = now.after_ms(SLOT_PAUSE_MS);
            return;
        }
        sweep.next_step = now.after_ms(STEP_PAUSE_MS);
        if page.next.is_none() {
            sweep.directory = InodeId(directory.0 + 1);
        }
        sweep.start_after = page.next.unwrap_or_default();
    }

    fn next_cold_files(&self, directory: InodeId, rule: ConversionRule, wall_ms: u64) -> FilePage {
        let tree = &self.state.tree;
        if tree.is_detached(directory) {
            return FilePage::default();
        }
        let (top, budget) = (tree.expect(directory), self.config.inodes_per_step);
        let start_after = &self.conversions.sweep.start_after;
        let Ok(page) = FilePage::read::<Infallible>(tree, top, start_after, budget, |entry| {
            Ok(match entry.inode.is_dir() {
                // A subdirectory that has its own rule gets its own turn.
                true => entry.id == directory || entry.inode.extras().conversion.is_none(),
                false => tree.is_cold(entry.id, rule, wall_ms),
            })
        });
        page
    }
}
