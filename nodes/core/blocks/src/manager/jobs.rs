//! The scheduler for all background work.
//!
//! One DataNode can hold millions of blocks, and clients must not have to wait until all of them
//! are processed. Every [`Job`] therefore runs in short steps. The parts own their queues and
//! cursors; only this module decides which of them runs next.

use super::BlockManager;
use crate::groups::continue_reviews;
use crate::replication::{recheck_postponed, scan_step};
use crate::schedule::{Budget, Timer};
use hadal_types::Tick;

/// The jobs that run before the timers, each limited by `scan_batch` instead of the budget.
const SCANS: [Job; 2] = [Job::Scan, Job::Postponed];
/// The jobs that share the budget of a step. Each one that has work gets an equal part, so that
/// none can starve another.
const STEPS: [Job; 10] = [
    Job::Round,
    Job::Replication,
    Job::Backlog,
    Job::Reviews,
    Job::Departures,
    Job::Recounts,
    Job::Checks,
    Job::Sweeps,
    Job::DropReports,
    Job::Garbage,
];

#[derive(Clone, Copy, Debug)]
enum Job {
    Scan,
    Postponed,
    Round,
    Replication,
    Backlog,
    Reviews,
    Departures,
    Recounts,
    Checks,
    Sweeps,
    DropReports,
    Garbage,
}

impl BlockManager {
    /// Runs periodic work. This marks silent DataNodes as stale or dead, schedules replication,
    /// handles timeouts, continues background scans and ends safe mode. Call it at the time
    /// returned by [`Self::poll_timeout`].
    pub fn handle_timeout(&mut self, now: Tick) {
        self.status.advance(now);
        if self.is_replaying_reports() {
            return self.replay_reports();
        }
        // Jobs wait, so that they do not copy blocks to a DataNode that is about to leave.
        if self.continue_host_lists() {
            return;
        }
        if self.schedule.is_due(Timer::Health, now) {
            if let Some(next) = self.nodes.check_health(now, &mut self.events) {
                self.schedule.set(Timer::Health, next);
            } else {
                self.schedule.stop(Timer::Health);
            }
        }
        self.step(&SCANS);
        if self.schedule.is_due(Timer::Round, now) {
            self.begin_round(now);
        }
        if self.schedule.is_due(Timer::Refill, now) {
            self.replication.begin_refill(&mut editor!(self));
        }
        self.step(&STEPS);
        self.editor().check_safe_mode();
    }

    /// Returns when to call [`Self::handle_timeout`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        let has_work = |job: &Job| self.has_work(*job);
        if self.holds_back_jobs() || SCANS.iter().any(has_work) || STEPS.iter().any(has_work) {
            return Some(self.status.now());
        }
        // If the safe mode extension has expired but the safe block count has fallen below the
        // threshold again, check again in the next round.
        let safe_mode = self.status.safe_mode().deadline(self.status.config());
        let safe_mode = safe_mode.filter(|deadline| *deadline > self.status.now());
        let timers = [Timer::Round, Timer::Refill, Timer::Health].map(|it| self.schedule.get(it));
        timers.into_iter().flatten().chain(safe_mode).min()
    }

    /// Frees a collection of any size over the next calls to [`Self::handle_timeout`], in any role.
    pub fn free_in_steps(
        &mut self,
        items: impl IntoIterator<Item: 'static, IntoIter: Send + Sync + 'static>,
    ) {
        self.schedule.garbage.add(items);
    }

    fn holds_back_jobs(&self) -> bool {
        self.is_replaying_reports() || !self.awaiting_hosts.is_empty()
    }

    fn has_work(&self, job: Job) -> bool {
        match job {
            Job::Scan => self.schedule.scan().is_some() && self.status.is_populated(),
            Job::Postponed => self.schedule.wants_recheck() && self.status.is_populated(),
            Job::Round => self.replication.is_in_round() && self.status.is_populated(),
            Job::Replication => self.replication.is_running() && self.status.is_populated(),
            Job::Backlog => self.has_backlog(),
            Job::Reviews => self.groups.has_reviews(&self.status),
            Job::Departures => self.departures.len() > 0,
            Job::Recounts => self.decommission.recounts() > 0,
            Job::Checks => self.decommission.has_checks() && !self.status.is_promoting(),
            Job::Sweeps => self.sweeps.has_work(),
            Job::DropReports => !self.schedule.dropping.is_empty(),
            Job::Garbage => !self.schedule.garbage.is_empty(),
        }
    }

    /// Runs one step of each of the `jobs` that has work.
    fn step(&mut self, jobs: &[Job]) {
        let busy = jobs.iter().filter(|it| self.has_work(**it)).count();
        for &job in jobs {
            if !self.has_work(job) {
                continue;
            }
            let editor = &mut editor!(self);
            let budget = &mut Budget::for_step().share(busy);
            match job {
                Job::Scan => scan_step(editor),
                Job::Postponed => recheck_postponed(editor),
                Job::Round => self.replication.continue_round(editor, budget),
                Job::Replication => self.replication.step(editor, &self.placement, budget),
                Job::Backlog => self.backlog.step(editor, budget),
                Job::Reviews => continue_reviews(editor, budget),
                Job::Departures => {
                    self.departures.step(editor, budget);
                    if self.departures.len() == 0 {
                        editor.schedule.refill_soon(editor.now());
                    }
                }
                Job::Recounts => self.decommission.continue_recounts(
                    editor,
                    &mut self.reports,
                    &mut self.departures,
                    budget,
                ),
                Job::Checks => self.decommission.continue_checks(editor, budget),
                Job::Sweeps => {
                    self.sweeps.step(editor, budget);
                    self.try_finish_promotion();
                }
                Job::DropReports => editor.continue_dropping(budget),
                Job::Garbage => editor.schedule.garbage.step(budget),
            }
        }
    }

    /// Checks the DataNodes and starts the periodic jobs.
    fn begin_round(&mut self, now: Tick) {
        let editor = &mut editor!(self);
        let (reports, departures) = (&mut self.reports, &mut self.departures);
        if !departures.check_heartbeats(editor, reports)
            || !self
                .decommission
                .end_maintenance(editor, reports, departures)
        {
            // The timer is still due.
            return;
        }
        self.nodes.compare_nodes();
        if self.status.is_populated() {
            self.groups.admit_imported_groups(&self.status, &self.nodes);
            self.replication.begin_round();
        }
        if self.schedule.is_due(Timer::Registration, now) {
            self.schedule.stop(Timer::Registration);
            self.drop_unregistered_storages();
        }
        self.decommission.begin_checks(&self.nodes);
        let next_round = now.after_ms(self.status.config().replication_interval_ms);
        self.schedule.set(Timer::Round, next_round);
    }

    /// Drops the remembered locations of storages that still have not registered. Some never will,
    /// such as those on decommissioned nodes.
    fn drop_unregistered_storages(&mut self) {
        for image_index in self.nodes.forget_absent() {
            self.map.forget_image_index(image_index);
        }
    }

    /// Returns the number of jobs in progress that remove lost replicas or recount a DataNode's
    /// replicas.
    fn in_progress(&self) -> usize {
        self.departures.len() + self.decommission.recounts()
    }

    /// Runs `begin`, then runs the first step of any work that `begin` started. If there are few
    /// blocks, this single step finishes the work.
    pub(super) fn with_first_step<R>(&mut self, begin: impl FnOnce(&mut Self) -> R) -> R {
        let before = self.in_progress();
        let result = begin(self);
        if self.in_progress() > before && !self.holds_back_jobs() {
            self.step(&STEPS);
        }
        result
    }
}
