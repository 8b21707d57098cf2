//! Decides what a DataNode sends to one NameNode, and when: the handshake, heartbeats and reports.
//! This is the counterpart of HDFS's `BPServiceActor`. Each NameNode has its own actor, so a slow
//! or dead NameNode does not delay the others.

mod config;
mod output;
mod root_batch;

pub use config::ActorConfig;
pub use output::ActorOutput;

use crate::error_reports::ErrorReports;
use crate::pending_reports::PendingReports;
use crate::readiness::Contact;
use crate::schedule::ReportSchedule;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{ChangeKind, DigestRequest, ReplicaChange};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, DatanodeUuid, Planted, Random, StorageUuid, Tick};
use root_batch::RootBatch;

/// A full report, or a round of a digest report, that was sent with a report slot.
#[derive(Clone, Copy, Debug)]
struct SentReport {
    report_id: u64,
    is_first_round: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    /// Phase 1: requesting the NameNode's version and identity. The request is sent at `at` unless
    /// one is already in flight.
    Handshake { at: Tick, in_flight: bool },
    /// Phase 2: registering. The request is sent at `at` unless one is already in flight.
    Register { at: Tick, in_flight: bool },
    /// Registered.
    Serving,
    /// The NameNode rejected this DataNode. The actor retries at `at`.
    Refused { at: Tick, reason: String },
}

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure<'a> {
    /// The NameNode responded with a fault.
    Fault(&'a Fault),
    /// The connection was lost before the response arrived. The NameNode may have processed the
    /// request.
    Lost,
}

/// The state of a DataNode's communication with one NameNode.
#[derive(Clone, Debug)]
pub struct Actor {
    config: ActorConfig,
    phase: Phase,
    schedule: ReportSchedule,
    pending: PendingReports,
    error_reports: ErrorReports,
    storages: Vec<StorageUuid>,
    /// Storages that still need to be reported.
    due_reports: BTreeSet<StorageUuid>,
    /// The storage for which the NameNode has granted a report slot. Cleared when that report
    /// starts.
    granted: Option<StorageUuid>,
    /// The ID of each unfinished digest report, and what the NameNode requested for its next round.
    next_rounds: VecDeque<(StorageUuid, u64, DigestRequest)>,
    roots: RootBatch,
    /// Storages whose next report must be a full report because an operator requested one.
    needs_full_report: BTreeSet<StorageUuid>,
    report_in_flight: Option<SentReport>,
    report_id: u64,
    heartbeat_in_flight: bool,
    /// Whether the address or the storages have changed since the last registration was sent.
    is_registration_stale: bool,
    /// Whether the last attempt to reach the NameNode failed.
    is_unreachable: bool,
    /// How far the first reports after a registration have come. Periodic reports do not affect it.
    progress: Contact,
    /// The end of the current pause. Until then, only handshake messages are sent.
    pause_until: Tick,
    /// The earliest time to send the next error report after a failure.
    error_reports_after: Tick,
    /// The deadline for reporting pending deletions.
    deletes_due: Tick,
    random: Random,
}

impl Actor {
    /// Creates an actor for a DataNode with the given storages. `seed` randomizes the report times.
    #[must_use]
    pub fn new(config: ActorConfig, storages: Vec<StorageUuid>, seed: u64) -> Self {
        let schedule = ReportSchedule::new(config.heartbeat_interval_ms, config.report_interval_ms);
        Self {
            phase: Phase::Handshake {
                at: Tick(0),
                in_flight: false,
            },
            schedule,
            pending: PendingReports::new(config.pending_max),
            error_reports: ErrorReports::default(),
            config,
            storages,
            due_reports: BTreeSet::new(),
            granted: None,
            next_rounds: VecDeque::new(),
            roots: RootBatch::default(),
            needs_full_report: BTreeSet::new(),
            report_in_flight: None,
            report_id: 0,
            heartbeat_in_flight: false,
            is_registration_stale: false,
            is_unreachable: false,
            progress: Contact::Joining,
            pause_until: Tick(0),
            error_reports_after: Tick(0),
            deletes_due: Tick::NEVER,
            random: Random::new(seed),
        }
    }

    /// Sets the storages in use. Call this once the volumes are open, which happens after the first
    /// handshake, and again whenever a volume fails. Storages that are not listed are no longer
    /// reported.
    pub fn set_storages(&mut self, storages: Vec<StorageUuid>) {
        self.storages = storages;
        let storages = &self.storages;
        self.due_reports
            .retain(|storage| storages.contains(storage));
        self.granted = self.granted.filter(|storage| storages.contains(storage));
        self.next_rounds
            .retain(|(storage, ..)| storages.contains(storage));
        self.roots.retain(storages);
    }

    /// Returns whether the DataNode is registered with this NameNode.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Returns whether the DataNode is registered and has delivered all of its pending block
    /// reports.
    #[must_use]
    pub fn has_reported(&self) -> bool {
        self.is_registered() && self.due_reports.is_empty()
    }

    /// Returns what the NameNode knows about this DataNode.
    #[must_use]
    pub fn contact(&self, now: Tick) -> Contact {
        match self.refusal() {
            // A refusal can close the connection, so it counts until the next attempt.
            Some((reason, retry_at)) if now < retry_at => Contact::Refused(reason.into()),
            _ if self.is_unreachable => Contact::Unreachable,
            _ => self.progress.clone(),
        }
    }

    fn note_progress(&mut self) {
        if self.has_reported() && !self.is_registration_stale {
            self.progress = Contact::Reported;
        }
    }

    /// Returns the reason this NameNode rejected the DataNode and the time of the next retry, or
    /// `None` if the DataNode is not currently rejected.
    #[must_use]
    pub fn refusal(&self) -> Option<(&str, Tick)> {
        match &self.phase {
            Phase::Refused { at, reason } => Some((reason, *at)),
            _ => None,
        }
    }

    /// Records that this NameNode and this DataNode cannot work together. This happens if their
    /// cluster, namespace or block pool differs, if their versions are incompatible, or if the
    /// NameNode does not allow this DataNode. Other NameNodes are not affected.
    pub fn handle_refused(&mut self, now: Tick, reason: impl Into<String>) {
        // Add jitter, because a misconfigured NameNode rejects all DataNodes at the same time.
        let wait = self.config.refused_retry_ms
            + self.random.next_u64() % self.config.refused_retry_ms.max(1);
        self.progress = Contact::Joining;
        self.phase = Phase::Refused {
            at: now.after_ms(wait),
            reason: reason.into(),
        };
        self.heartbeat_in_flight = false;
        self.abandon_report();
    }

    /// If the NameNode has rejected this DataNode, retries immediately in case the cause has been
    /// fixed.
    pub fn retry_refused(&mut self, now: Tick) {
        if let Phase::Refused { at, .. } = &mut self.phase {
            *at = now;
        }
    }

    /// Abandons any granted or in-progress report. The storage still needs to be reported.
    fn abandon_report(&mut self) {
        self.report_in_flight = None;
        self.granted = None;
        self.next_rounds.clear();
        self.roots.reset();
    }

    /// Changes that this NameNode has not acknowledged.
    #[must_use]
    pub fn pending(&self) -> &PendingReports {
        &self.pending
    }

    /// Handles a lost connection to the NameNode, which fails every outstanding call.
    pub fn handle_disconnected(&mut self, now: Tick) {
        match self.phase {
            Phase::Handshake {
                in_flight: true, ..
            } => self.handle_version_failed(now),
            Phase::Register {
                in_flight: true, ..
            } => self.handle_register_failed(now),
            _ => {}
        }
        self.heartbeat_in_flight = false;
        self.pending.handle_failed();
        self.error_reports.handle_disconnected();
        self.roots = RootBatch::default();
        self.is_unreachable = true;
        self.abandon_report();
    }

    /// Moves on to registration after the NameNode's version and identity have been accepted.
    pub fn handle_version(&mut self, now: Tick) {
        self.is_unreachable = false;
        self.phase = Phase::Register {
            at: now,
            in_flight: false,
        };
    }

    /// Schedules a retry after a failed version request. Retries continue indefinitely. This avoids
    /// a problem seen in HDFS, where one failed handshake made a DataNode ignore the NameNode until
    /// the DataNode was restarted.
    pub fn handle_version_failed(&mut self, now: Tick) {
        self.defer_handshake(now);
        self.is_unreachable = true;
    }

    /// Repeats a deferred or failed handshake now.
    pub fn resume_handshake(&mut self, now: Tick) {
        if let Phase::Handshake { at, .. } = &mut self.phase {
            *at = now;
        }
    }

    /// Schedules another handshake, because the NameNode responded before the volumes were open.
    pub fn defer_handshake(&mut self, now: Tick) {
        self.is_unreachable = false;
        // Add jitter so that the cluster's DataNodes do not all retry at the same time.
        let wait = self.config.handshake_retry_ms * 3 / 4
            + self.random.next_u64() % (self.config.handshake_retry_ms / 2).max(1);
        self.phase = Phase::Handshake {
            at: now.after_ms(wait),
            in_flight: false,
        };
    }

    /// Handles a successful registration. Pending changes are dropped because every storage is
    /// about to be reported.
    pub fn handle_registered(&mut self, now: Tick) {
        self.is_unreachable = false;
        self.phase = Phase::Serving;
        self.pending.clear();
        self.deletes_due = Tick::NEVER;
        self.heartbeat_in_flight = false;
        self.abandon_report();
        let random = self.random.next_u64();
        self.schedule
            .start(now, self.config.report_initial_delay_ms, random);
        self.due_reports = self.storages.iter().copied().collect();
    }

    /// Schedules a retry after a failed registration.
    pub fn handle_register_failed(&mut self, now: Tick) {
        self.is_unreachable = false;
        self.phase = Phase::Register {
            at: now.after_ms(self.config.register_retry_ms),
            in_flight: false,
        };
    }

    /// Handles a REGISTER command. The version request is repeated as well, because the NameNode
    /// may have been upgraded.
    pub fn handle_register_command(&mut self, now: Tick) {
        if Planted::IgnoreRegister.is_on() {
            return;
        }
        if self.progress == Contact::Reported {
            self.progress = Contact::Rejoining;
        }
        self.phase = Phase::Handshake {
            at: now,
            in_flight: false,
        };
        self.heartbeat_in_flight = false;
        self.abandon_report();
    }

    /// Handles a change of this DataNode's address. The DataNode re-registers so that the NameNode
    /// learns the new address.
    pub fn handle_moved(&mut self) {
        self.progress = Contact::Joining;
        self.is_registration_stale = true;
    }

    /// Like [`Self::set_storages`], but after a volume was added or removed. The DataNode repeats
    /// the handshake: only a registration removes a storage, and a returning volume may have missed
    /// a rollback.
    pub fn handle_storages_changed(&mut self, storages: Vec<StorageUuid>) {
        self.set_storages(storages);
        self.is_registration_stale = true;
    }

    /// Handles a heartbeat response. If the NameNode granted a report slot, `slot` is the storage
    /// that may use it.
    pub fn handle_heartbeat(&mut self, slot: Option<StorageUuid>) {
        self.is_unreachable = false;
        // The last storage that had to report may have failed.
        self.note_progress();
        self.heartbeat_in_flight = false;
        if let Some(storage) =
            slot.filter(|it| self.due_reports.contains(it) && self.roots.is_idle())
        {
            self.granted = Some(storage);
        }
    }

    /// Handles the acknowledgment of an incremental report.
    pub fn handle_incremental(&mut self, sequence: u64) {
        self.pending.handle_acknowledged(sequence);
        if !self.pending.has_unsent() {
            self.deletes_due = Tick::NEVER;
        }
    }

    /// Handles the response to a round of a digest report. The report is complete if the NameNode
    /// requests nothing more.
    pub fn handle_digest(&mut self, now: Tick, storage: StorageUuid, ask: Option<DigestRequest>) {
        if self.roots.awaits(storage) {
            match (self.roots.handle_response(storage), ask) {
                (Some(_), None) => self.note_reported(now, storage),
                (Some(id), Some(ask)) => self.next_rounds.push_back((storage, id, ask)),
                (None, _) => self.request_next_slot(now),
            }
            return;
        }
        match (self.report_in_flight.take(), ask) {
            (sent, None) => {
                if sent.is_some_and(|it| it.is_first_round) {
                    let due = self.due_reports.difference(&self.needs_full_report);
                    self.roots.start(due.copied().filter(|it| *it != storage));
                }
                self.note_reported(now, storage);
            }
            (Some(sent), Some(ask)) => self.next_rounds.push_front((storage, sent.report_id, ask)),
            // This is a late response to a report that has since been abandoned.
            (None, Some(_)) => {}
        }
    }

    /// Records that the NameNode received a complete block report.
    pub fn handle_report_done(&mut self, now: Tick, storage: StorageUuid) {
        self.report_in_flight = None;
        self.note_reported(now, storage);
    }

    fn note_reported(&mut self, now: Tick, storage: StorageUuid) {
        self.needs_full_report.remove(&storage);
        self.due_reports.remove(&storage);
        self.note_progress();
        if self.due_reports.is_empty() {
            let random = self.random.next_u64();
            self.schedule.handle_report_sent(now, random);
            self.roots.reset();
        }
        self.request_next_slot(now);
    }

    fn request_next_slot(&mut self, now: Tick) {
        if !self.due_reports.is_empty() && !self.is_reporting() {
            self.schedule.heartbeat_now(now);
        }
    }

    /// Handles a rejected or lost block report. The storage still needs to be reported, so the next
    /// heartbeat requests another slot.
    pub fn handle_report_failed(&mut self, now: Tick, storage: StorageUuid, fault: Option<&Fault>) {
        if self.roots.awaits(storage) {
            // Without a slot, a rejection is routine and must not delay incremental reports. If the
            // cause is more serious, the heartbeat fails too.
            self.roots.handle_response(storage);
            return self.request_next_slot(now);
        }
        self.report_in_flight = None;
        if let Some(fault) = fault {
            self.handle_fault(now, fault);
        }
    }

    /// Handles a fault response to a call.
    pub fn handle_fault(&mut self, now: Tick, fault: &Fault) {
        self.heartbeat_in_flight = false;
        self.pending.handle_failed();
        match fault.class {
            FaultClass::UnregisteredNode => self.handle_register_command(now),
            FaultClass::IdentityMismatch | FaultClass::IncorrectVersion | FaultClass::Forbidden => {
                self.handle_refused(now, fault.to_string())
            }
            FaultClass::Busy => self.pause(now, fault.value.clamp(1, 10_000)),
            _ => self.pause(now, self.config.heartbeat_interval_ms.min(1_000)),
        }
    }

    /// Stops sending for `ms` milliseconds. If a handshake or registration was in flight, schedules
    /// a retry.
    fn pause(&mut self, now: Tick, ms: u64) {
        match self.phase {
            Phase::Handshake {
                in_flight: true, ..
            } => self.handle_version_failed(now),
            Phase::Register {
                in_flight: true, ..
            } => self.handle_register_failed(now),
            _ => {}
        }
        self.pause_until = now.after_ms(ms);
    }

    /// Queues a replica change. The caller must pass each change to every actor.
    pub fn push_change(&mut self, now: Tick, change: ReplicaChange) {
        if Planted::ForgetReceived.is_on() && change.kind == ChangeKind::Received {
            return;
        }
        if self.pending.push(change) {
            self.report_now(now);
            return;
        }
        let due = now.after_ms(self.config.delete_report_interval_ms);
        self.deletes_due = self.deletes_due.min(due);
    }

    /// Queues a corrupt replica, to be reported once the DataNode is registered.
    pub fn push_bad(&mut self, bad: BadReplica) {
        self.error_reports.push_bad(bad);
    }

    /// Queues an error message for operators.
    pub fn push_error(&mut self, message: String) {
        self.error_reports.push_error(message);
    }

    /// Queues a failure report for a transfer that this NameNode requested. The report is sent
    /// after any corrupt replica reports.
    pub fn push_failed_copy(&mut self, block: Block, target: DatanodeUuid) {
        self.error_reports.push_failed_copy(block, target);
    }

    /// Records that a transfer requested by this NameNode has succeeded. The NameNode schedules a
    /// new transfer whenever one finishes, so the actor fetches the new commands early.
    pub fn handle_copied(&mut self, now: Tick) {
        self.schedule.expect_work(now);
    }

    /// Sends a heartbeat soon, to find out whether this NameNode has become active.
    pub fn expect_failover(&mut self, now: Tick) {
        self.schedule.expect_failover(now);
    }

    /// Applies the `early_gap_ms` of a heartbeat response.
    pub fn set_early_gap(&mut self, gap_ms: u64) {
        self.schedule.set_early_gap(gap_ms);
    }

    /// Handles the result of reporting a failed transfer. `None` means success.
    pub fn handle_transfer_failed(&mut self, now: Tick, failure: Option<&Failure<'_>>) {
        self.error_reports.handle_transfer_failed(failure);
        self.note_failure(now, failure);
    }

    /// Handles the result of reporting corrupt replicas. `None` means success.
    pub fn handle_bad_blocks(&mut self, now: Tick, failure: Option<&Failure<'_>>) {
        self.error_reports.handle_bad_blocks(failure);
        self.note_failure(now, failure);
    }

    /// Handles the result of an error report. `None` means success.
    pub fn handle_error_report(&mut self, now: Tick, failure: Option<&Failure<'_>>) {
        self.error_reports.handle_error_report(failure);
        self.note_failure(now, failure);
    }

    fn note_failure(&mut self, now: Tick, failure: Option<&Failure<'_>>) {
        if let Some(Failure::Fault(fault)) = failure
            && fault.class == FaultClass::UnregisteredNode
        {
            self.handle_register_command(now);
        }
        if failure.is_some() {
            self.error_reports_after = now.after_ms(self.config.heartbeat_interval_ms.min(1_000));
        }
    }

    /// Returns whether an error report or heartbeat is still waiting to be sent or answered. A
    /// DataNode waits for these before it shuts down.
    #[must_use]
    pub fn has_unanswered_reports(&self, now: Tick) -> bool {
        self.is_registered()
            && (self.error_reports.has_errors()
                || self.heartbeat_in_flight
                || self.schedule.heartbeat_due(now))
    }

    /// Sends a full report for every storage as soon as the NameNode grants a slot, even if the
    /// digests match (`dfsadmin -triggerBlockReport`).
    pub fn full_report_now(&mut self, now: Tick) {
        self.needs_full_report = self.storages.iter().copied().collect();
        self.report_now(now);
    }

    /// Reports every storage as soon as the NameNode grants a slot.
    pub fn report_now(&mut self, now: Tick) {
        let random = self.random.next_u64();
        self.schedule.schedule_report(now, 0, random);
        // The roots in flight may predate the reason for this report, such as a failover.
        self.roots.reset();
        self.due_reports = self.storages.iter().copied().collect();
        self.schedule.heartbeat_now(now);
    }

    /// Sends a heartbeat at the next opportunity.
    pub fn heartbeat_now(&mut self, now: Tick) {
        self.schedule.heartbeat_now(now);
    }

    /// Returns the next message to send. Call this until it returns `None`.
    pub fn poll_output(&mut self, now: Tick) -> Option<ActorOutput> {
        if let Phase::Refused { at, .. } = self.phase
            && now >= at
        {
            self.phase = Phase::Handshake {
                at,
                in_flight: false,
            };
        }
        match &mut self.phase {
            Phase::Handshake { at, in_flight } if !*in_flight && now >= *at => {
                *in_flight = true;
                return Some(ActorOutput::SendVersionRequest);
            }
            Phase::Register { at, in_flight } if !*in_flight && now >= *at => {
                *in_flight = true;
                self.is_registration_stale = false;
                return Some(ActorOutput::SendRegister);
            }
            Phase::Serving if self.is_registration_stale => {
                self.is_registration_stale = false;
                self.handle_register_command(now);
                return self.poll_output(now);
            }
            Phase::Serving => {}
            _ => return None,
        }
        if now < self.pause_until {
            return None;
        }
        // The change that flags a replica as damaged goes first. Without it, the NameNode would
        // delete the replica instead of having it repaired.
        if now >= self.error_reports_after
            && !self.holds_error_reports()
            && let Some(output) = self.error_reports.poll_output()
        {
            return Some(output);
        }
        // Send all changes before a block report. The NameNode compares the report with its own
        // records and would mistake an unreported change for a mismatch.
        if !self.pending.is_in_flight()
            && (self.pending.is_urgent()
                || (self.pending.has_unsent() && (self.has_report() || now >= self.deletes_due)))
            && let Some((sequence, changes)) = self.pending.take_batch(self.config.batch_max)
        {
            return Some(ActorOutput::SendIncremental { sequence, changes });
        }
        if !self.pending.has_unsent()
            && let Some(output) = self.poll_report()
        {
            return Some(output);
        }
        if !self.heartbeat_in_flight && self.schedule.heartbeat_due(now) {
            self.heartbeat_in_flight = true;
            self.schedule.handle_heartbeat_sent(now);
            if self.schedule.report_due(now) && self.due_reports.is_empty() {
                self.due_reports = self.storages.iter().copied().collect();
            }
            let needs_slot = self.schedule.report_due(now) && !self.is_reporting();
            let wants_report = if needs_slot {
                self.due_reports.iter().copied().collect()
            } else {
                Vec::new()
            };
            return Some(ActorOutput::SendHeartbeat { wants_report });
        }
        None
    }

    fn holds_error_reports(&self) -> bool {
        self.error_reports.has_bad() && self.pending.is_urgent()
    }

    /// Returns whether a block report, or its next round, can be sent.
    fn has_report(&self) -> bool {
        self.report_in_flight.is_none()
            && (self.granted.is_some() || !self.next_rounds.is_empty() || self.roots.has_unsent())
    }

    fn is_reporting(&self) -> bool {
        self.report_in_flight.is_some() || self.has_report() || !self.roots.is_idle()
    }

    fn poll_report(&mut self) -> Option<ActorOutput> {
        if !self.has_report() {
            return None;
        }
        let includes = self.pending.sequence();
        let (granted, new_id) = (self.granted.take(), self.report_id + 1);
        if let Some(storage) = self.roots.poll(new_id) {
            self.report_id = new_id;
            return Some(ActorOutput::SendDigest {
                storage,
                report_id: new_id,
                includes,
                ask: None,
            });
        }
        // All rounds of a digest report share one report ID. A full report that follows them gets a
        // new ID.
        let (storage, report_id, ask) = match self.next_rounds.pop_front() {
            Some((storage, _, DigestRequest::Full)) => (storage, new_id, Some(DigestRequest::Full)),
            Some((storage, id, ask)) => (storage, id, Some(ask)),
            None => (granted?, new_id, None),
        };
        self.report_id = self.report_id.max(report_id);
        self.report_in_flight = Some(SentReport {
            report_id,
            is_first_round: ask.is_none(),
        });
        let is_full = ask == Some(DigestRequest::Full)
            || (ask.is_none()
                && (self.needs_full_report.contains(&storage) || !self.config.digest_reports));
        Some(if is_full {
            ActorOutput::SendReport {
                storage,
                report_id,
                includes,
            }
        } else {
            ActorOutput::SendDigest {
                storage,
                report_id,
                includes,
                ask,
            }
        })
    }

    /// Returns when to call [`Actor::poll_output`] again if nothing else happens first, or `None`
    /// if the actor is only waiting for a response.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        match self.phase {
            Phase::Handshake { at, in_flight } | Phase::Register { at, in_flight } => {
                (!in_flight).then_some(at)
            }
            Phase::Refused { at, .. } => Some(at),
            Phase::Serving => {
                let mut due = Tick::NEVER;
                if self.error_reports.has_unsent() && !self.holds_error_reports() {
                    due = due.min(self.error_reports_after);
                }
                if !self.heartbeat_in_flight {
                    due = due.min(self.schedule.next_heartbeat());
                }
                if self.pending.has_unsent() && !self.pending.is_in_flight() {
                    due = due.min(if self.pending.is_urgent() || self.has_report() {
                        Tick(0)
                    } else {
                        self.deletes_due
                    });
                }
                if self.has_report() && !self.pending.has_unsent() {
                    due = Tick(0);
                }
                (due != Tick::NEVER).then(|| due.max(self.pause_until))
            }
        }
    }
}

#[cfg(test)]
mod tests;
