//! Closes the files of writers that have disappeared.

use crate::ops::held_recoveries::expire_held_recoveries;
use crate::ops::recovery::release_lease;
use crate::transaction::Transaction;
use crate::transaction::reader::Reader;
use hadal_types::{InodeId, Tick};

/// Maximum number of client leases that the lease monitor checks per run.
const LEASES_PER_RUN: usize = 1_000;
/// Delay between lease monitor runs while there is a backlog, in milliseconds. The pause lets other
/// calls proceed.
const BUSY_PAUSE_MS: u64 = 2;

#[derive(Default)]
pub(crate) struct LeaseCheck {
    next_check: Tick,
}

impl LeaseCheck {
    pub(crate) fn start(ns: Reader<'_>, now: Tick) -> Self {
        let next_check = now.after_ms(ns.config.lease_check_ms);
        Self { next_check }
    }

    pub(crate) fn deadline(&self, ns: Reader<'_>) -> Option<Tick> {
        (ns.role.is_active() && self.next_check < Tick::NEVER).then_some(self.next_check)
    }

    /// Runs the lease monitor, which recovers files past the hard limit and retries recoveries in
    /// progress.
    pub(crate) fn step(&mut self, tx: &mut Transaction<'_>) {
        self.next_check = tx.now.after_ms(tx.config.lease_check_ms);
        expire_held_recoveries(tx);
        // In safe mode, DataNodes have not reported yet, so the set of replicas is unknown.
        if tx.blocks.in_safe_mode() {
            return;
        }
        tx.adopt_recoveries();
        let max_files = tx.config.lease_checks_max.max(1);
        let limit_ms = tx.config.lease_hard_limit_ms;
        let mut due = tx.backlog.lease_monitor.due(tx.now, max_files);
        let now = tx.now;
        let (expired, mut has_more) =
            tx.leases_for_renewal()
                .expired(now, limit_ms, LEASES_PER_RUN);
        let expired = expired.into_iter();
        let is_new = |inode: &InodeId| !tx.backlog.lease_monitor.contains(*inode);
        due.extend(expired.filter(is_new).take(max_files - due.len()));
        has_more |= due.len() == max_files;
        for inode in due {
            if tx.state().leases().holder(inode).is_none() {
                tx.backlog.lease_monitor.remove(inode);
                continue;
            }
            // An error only means that the file cannot be closed yet.
            if release_lease(tx, inode).is_err() {
                tx.backlog.lease_monitor.back_off(tx.now, inode);
            }
        }
        if has_more {
            self.next_check = tx.now.after_ms(BUSY_PAUSE_MS);
        }
    }
}
