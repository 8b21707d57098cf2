//! Applies conversion rules. The active NameNode makes passes over the directories that have a
//! rule, one page of files per step. Each rule has its own schedule, so that one user's short
//! `after_ms` does not speed up the passes over other directories.

use super::groups::may_edit_groups;
use crate::backlog::rules::RuleSchedule;
use crate::budget::Level;
use crate::ops::conversion::encode::{obstacle_to, plan_conversion, start_encoding};
use crate::ops::conversion::is_cold;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use alloc::string::String;
use core::convert::Infallible;
use hadal_namespace::walk::page::{FilePage, Scope};
use hadal_proto::erasure::ConversionRule;
use hadal_types::{InodeId, Tick};

/// The pause between steps, which lets calls run.
const STEP_PAUSE_MS: u64 = 10;
/// The pause before a page is revisited because some of its groups got no slot.
const SLOT_PAUSE_MS: u64 = 200;
/// The time between passes is the rule's `after_ms` divided by this, within the limits below.
const PASSES_PER_AGE: u64 = 10;
const PERIOD_MIN_MS: u64 = 1_000;
const PERIOD_MAX_MS: u64 = 3_600_000;
/// The minimum time between passes, for each inode or block that a pass visits and for each rule in
/// the namespace. These keep the sweep mostly idle, however short a rule's `after_ms` is.
const REST_PER_VISIT_MS: u64 = 2;
const REST_PER_RULE_MS: u64 = 20 * STEP_PAUSE_MS;
/// The share of the slots that is kept for conversions that a user is waiting for.
const RESERVED_PERCENT: usize = 25;

/// A pass over the files that one rule applies to.
#[derive(Default)]
struct Pass {
    directory: InodeId,
    start_after: String,
    /// The number of inodes and blocks visited so far.
    visited: u64,
}

#[derive(Default)]
pub(crate) struct RuleSweep {
    next_step: Tick,
    current: Option<Pass>,
}

impl RuleSweep {
    /// Returns the time and the directory of the next step.
    pub(crate) fn next(&self, ns: Reader<'_>, schedule: &RuleSchedule) -> Option<(Tick, InodeId)> {
        let rules = ns.tree().conversion_rules();
        if rules.is_empty()
            || ns.state.format().upgrade.is_some()
            || !may_edit_groups(ns)
            || ns.has_reached(Level::Full)
        {
            return None;
        }
        if let Some(pass) = &self.current {
            return Some((self.next_step, pass.directory));
        }
        schedule.next(ns.tree(), self.next_step)
    }

    /// Runs one step of the sweep.
    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        let Some((_, directory)) = self.next(tx.reader(), &tx.backlog.rules) else {
            return;
        };
        let mut pass = self.current.take().unwrap_or_else(|| {
            tx.backlog.rules.begin(directory);
            Pass {
                directory,
                ..Pass::default()
            }
        });
        let tree = tx.tree();
        self.next_step = tx.now.after_ms(STEP_PAUSE_MS);
        let inode = tree
            .inode(directory.0)
            .filter(|_| !tree.is_detached(directory));
        let Some(rule) = inode.and_then(|it| it.extras().conversion) else {
            return;
        };

        let page = next_cold_files(tx.reader(), &pass, rule, tx.wall_ms);
        let mut groups = plan_conversion(tx, &page.files, rule.policy).groups;
        groups.retain(|(_, group)| obstacle_to(tx.reader(), group).is_none());
        let should_wait = start_encoding(tx, groups, RESERVED_PERCENT);

        if should_wait {
            self.next_step = tx.now.after_ms(SLOT_PAUSE_MS);
            self.current = Some(pass);
            return;
        }
        pass.visited += page.visited;
        if let Some(start_after) = page.next {
            self.current = Some(Pass {
                start_after,
                ..pass
            });
            return;
        }
        let rules = tx.tree().conversion_rules().size() as u64;
        let rest_ms = pass.visited * REST_PER_VISIT_MS + rules * REST_PER_RULE_MS;
        let period_ms = rest_ms
            .max(rule.after_ms / PASSES_PER_AGE)
            .clamp(PERIOD_MIN_MS, PERIOD_MAX_MS);
        let earliest = tx.now.after_ms(rest_ms.min(period_ms));
        tx.backlog
            .rules
            .schedule(directory, earliest, tx.now.after_ms(period_ms));
    }
}

fn next_cold_files(ns: Reader<'_>, pass: &Pass, rule: ConversionRule, wall_ms: u64) -> FilePage {
    let (tree, directory, cursor) = (ns.tree(), pass.directory, &pass.start_after);
    let (top, budget) = (tree.expect(directory), ns.config.inodes_per_step);
    let Ok(page) = FilePage::read::<Infallible>(tree, top, Scope::Live, cursor, budget, |entry| {
        Ok(match entry.inode.is_dir() {
            // A subdirectory that has its own rule gets its own turn.
            true => entry.id == directory || entry.inode.extras().conversion.is_none(),
            false => is_cold(tree, entry.id, rule, wall_ms),
        })
    });
    page
}
