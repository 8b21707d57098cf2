//! What a DataNode says to one NameNode, and when: handshake, heartbeats, reports. The counterpart of HDFS's
//! `BPServiceActor`. Each NameNode has an actor of its own, so that a slow or dead one delays nothing for the others.

mod config;
mod output;

pub use config::ActorConfig;
pub use output::ActorOutput;

use crate::error_reports::ErrorReports;
use crate::pending_reports::PendingReports;
use crate::schedule::ReportSchedule;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{ChangeKind, DigestAsk, ReplicaChange};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, DatanodeUuid, Planted, Random, StorageUuid, Tick};

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    /// Phase 1: asks for version and identity, at `at` unless a request is on its way.
    Handshake { at: Tick, in_flight: bool },
    /// Phase 2: registers, at `at` unless a request is on its way.
    Register { at: Tick, in_flight: bool },
    /// Registered.
    Serving,
    /// This NameNode refuses this DataNode. It is asked again at `at`.
    Refused { at: Tick, reason: String },
}

/// Why a call failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Failure<'a> {
    /// The NameNode answered with a fault.
    Fault(&'a Fault),
    /// The connection was lost before the answer came. The NameNode may have done what was asked.
    Lost,
}

/// The state of a DataNode towards one NameNode.
#[derive(Clone, Debug)]
pub struct Actor {
    config: ActorConfig,
    phase: Phase,
    schedule: ReportSchedule,
    pending: PendingReports,
    error_reports: ErrorReports,
    storages: Vec<StorageUuid>,
    /// Storages that must still be reported.
    due_reports: BTreeSet<StorageUuid>,
    /// The NameNode admitted a report of this storage, which has not begun.
    granted: Option<StorageUuid>,
    /// What the NameNode wants in the next round of the digest report that it admitted.
    asked: Option<(StorageUuid, DigestAsk)>,
    /// Storages whose next report must be a full one, because an operator asked for that.
    full: BTreeSet<StorageUuid>,
    report_in_flight: bool,
    report_id: u64,
    heartbeat_in_flight: bool,
    /// Nothing is sent before, except what the handshake needs.
    pause_until: Tick,
    /// If an error report failed, the next one is sent no sooner than this.
    error_reports_after: Tick,
    /// When pending deletions must be sent at the latest.
    deletes_due: Tick,
    random: Random,
}

impl Actor {
    /// An actor for a DataNode with these storages; `seed` randomises its report times.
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
            asked: None,
            full: BTreeSet::new(),
            report_in_flight: false,
            report_id: 0,
            heartbeat_in_flight: false,
            pause_until: Tick(0),
            error_reports_after: Tick(0),
            deletes_due: Tick::NEVER,
            random: Random::new(seed),
        }
    }

    /// Sets the storages in use: once the volumes are open, which is after the first handshake, and whenever one failed. Storages
    /// that are not listed are no longer reported.
    pub fn set_storages(&mut self, storages: Vec<StorageUuid>) {
        self.storages = storages;
        let storages = &self.storages;
        self.due_reports
            .retain(|storage| storages.contains(storage));
        self.granted = self.granted.filter(|storage| storages.contains(storage));
        self.asked = self
            .asked
            .take()
            .filter(|(storage, _)| storages.contains(storage));
    }

    /// Whether the DataNode is registered with this NameNode.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Whether the DataNode is registered and every block report that was due has arrived.
    #[must_use]
    pub fn has_reported(&self) -> bool {
        self.is_registered() && self.due_reports.is_empty()
    }

    /// Why this NameNode refuses this DataNode, and when it will be asked again. `None` if it does not refuse.
    #[must_use]
    pub fn refusal(&self) -> Option<(&str, Tick)> {
        match &self.phase {
            Phase::Refused { at, reason } => Some((reason, *at)),
            _ => None,
        }
    }

    /// This NameNode and this DataNode cannot work together: they are of different clusters, namespaces or block pools, or of
    /// incompatible versions, or the NameNode does not allow this DataNode. Other NameNodes are not affected.
    pub fn handle_refused(&mut self, now: Tick, reason: impl Into<String>) {
        // With jitter: a mistake on the NameNode affects all DataNodes at the same moment.
        let wait = self.config.refused_retry_ms
            + self.random.next_u64() % self.config.refused_retry_ms.max(1);
        self.phase = Phase::Refused {
            at: now.after_ms(wait),
            reason: reason.into(),
        };
        self.heartbeat_in_flight = false;
        self.forget_report();
    }

    /// Asks a NameNode that refuses this DataNode again at once, because the reason may be gone.
    pub fn retry_refused(&mut self, now: Tick) {
        if let Phase::Refused { at, .. } = &mut self.phase {
            *at = now;
        }
    }

    /// Forgets a report that was admitted or begun. It stays due.
    fn forget_report(&mut self) {
        self.report_in_flight = false;
        self.granted = None;
        self.asked = None;
    }

    /// Changes that this NameNode has not acknowledged.
    #[must_use]
    pub fn pending(&self) -> &PendingReports {
        &self.pending
    }

    /// The connection to the NameNode is lost, and with it the answer to every call.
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
        self.forget_report();
    }

    /// Version and identity were accepted.
    pub fn handle_version(&mut self, now: Tick) {
        self.phase = Phase::Register {
            at: now,
            in_flight: false,
        };
    }

    /// The version request failed. It is repeated after a while, for ever: in HDFS a DataNode that missed one handshake ignored
    /// that NameNode until somebody restarted it.
    pub fn handle_version_failed(&mut self, now: Tick) {
        // With jitter, so that all DataNodes of a cluster do not call at the same moment.
        let wait = self.config.handshake_retry_ms * 3 / 4
            + self.random.next_u64() % (self.config.handshake_retry_ms / 2).max(1);
        self.phase = Phase::Handshake {
            at: now.after_ms(wait),
            in_flight: false,
        };
    }

    /// The NameNode accepted the registration. A report of every storage follows, so pending changes are dropped.
    pub fn handle_registered(&mut self, now: Tick) {
        self.phase = Phase::Serving;
        self.pending.clear();
        self.deletes_due = Tick::NEVER;
        self.heartbeat_in_flight = false;
        self.forget_report();
        let random = self.random.next_u64();
        self.schedule
            .start(now, self.config.report_initial_delay_ms, random);
        self.due_reports = self.storages.iter().copied().collect();
    }

    /// The registration failed: it is repeated after a while.
    pub fn handle_register_failed(&mut self, now: Tick) {
        self.phase = Phase::Register {
            at: now.after_ms(self.config.register_retry_ms),
            in_flight: false,
        };
    }

    /// The NameNode ordered REGISTER. The version is asked for again, too: the NameNode may have been upgraded.
    pub fn handle_register_command(&mut self, now: Tick) {
        if Planted::IgnoreRegister.is_on() {
            return;
        }
        self.phase = Phase::Handshake {
            at: now,
            in_flight: false,
        };
        self.heartbeat_in_flight = false;
        self.forget_report();
    }

    /// A heartbeat was answered. The NameNode may have admitted the report of one storage.
    pub fn handle_heartbeat(&mut self, slot: Option<StorageUuid>) {
        self.heartbeat_in_flight = false;
        if let Some(storage) = slot.filter(|storage| self.due_reports.contains(storage)) {
            self.granted = Some(storage);
        }
    }

    /// An incremental report was acknowledged.
    pub fn handle_incremental(&mut self, sequence: u64) {
        self.pending.handle_acknowledged(sequence);
        if !self.pending.has_unsent() {
            self.deletes_due = Tick::NEVER;
        }
    }

    /// A round of a digest report was answered. If the NameNode asks for nothing more, the report is complete.
    pub fn handle_digest(&mut self, now: Tick, storage: StorageUuid, ask: Option<DigestAsk>) {
        match ask {
            None => self.handle_report_done(now, storage),
            Some(ask) if self.report_in_flight => {
                self.report_in_flight = false;
                self.asked = Some((storage, ask));
            }
            // A late answer to a report that was forgotten meanwhile.
            Some(_) => {}
        }
    }

    /// A block report arrived completely.
    pub fn handle_report_done(&mut self, now: Tick, storage: StorageUuid) {
        self.report_in_flight = false;
        self.full.remove(&storage);
        self.due_reports.remove(&storage);
        if self.due_reports.is_empty() {
            let random = self.random.next_u64();
            self.schedule.handle_report_sent(now, random);
        } else {
            self.schedule.heartbeat_now(now);
        }
    }

    /// A block report was refused or lost. It stays due, and the next heartbeat asks for permission again.
    pub fn handle_report_failed(&mut self, now: Tick, fault: Option<&Fault>) {
        self.report_in_flight = false;
        self.asked = None;
        if let Some(fault) = fault {
            self.handle_fault(now, fault);
        }
    }

    /// A call was answered with a fault.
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

    /// Sends nothing for a while. If the fault answered a handshake or registration, that is repeated later.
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

    /// A replica changed. The caller tells every actor.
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

    /// A replica was found corrupt. It is reported once the DataNode is registered.
    pub fn push_bad(&mut self, bad: BadReplica) {
        self.error_reports.push_bad(bad);
    }

    /// Something happened that operators should know of.
    pub fn push_error(&mut self, message: String) {
        self.error_reports.push_error(message);
    }

    /// A copy that this NameNode ordered failed. It is reported after corrupt replicas.
    pub fn push_failed_copy(&mut self, block: Block, target: DatanodeUuid) {
        self.error_reports.push_failed_copy(block, target);
    }

    /// The report of a failed copy succeeded (`None`) or failed.
    pub fn handle_transfer_failed(&mut self, now: Tick, failure: Option<&Failure<'_>>) {
        self.error_reports.handle_transfer_failed(failure);
        self.note_failure(now, failure);
    }

    /// The report of corrupt replicas succeeded (`None`) or failed.
    pub fn handle_bad_blocks(&mut self, now: Tick, failure: Option<&Failure<'_>>) {
        self.error_reports.handle_bad_blocks(failure);
        self.note_failure(now, failure);
    }

    /// An error report succeeded (`None`) or failed.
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

    /// Whether an error report or a heartbeat that is due has not been answered. A DataNode that is about to stop waits for
    /// them.
    #[must_use]
    pub fn has_unanswered_reports(&self, now: Tick) -> bool {
        self.is_registered()
            && (self.error_reports.has_errors()
                || self.heartbeat_in_flight
                || self.schedule.heartbeat_due(now))
    }

    /// Sends a full report of every storage as soon as the NameNode admits it, whatever the digests say (`dfsadmin
    /// -triggerBlockReport`).
    pub fn full_report_now(&mut self, now: Tick) {
        self.full = self.storages.iter().copied().collect();
        self.report_now(now);
    }

    /// Reports every storage as soon as the NameNode admits it.
    pub fn report_now(&mut self, now: Tick) {
        let random = self.random.next_u64();
        self.schedule.schedule_report(now, 0, random);
        self.due_reports = self.storages.iter().copied().collect();
        self.schedule.heartbeat_now(now);
    }

    /// Sends a heartbeat at the next opportunity.
    pub fn heartbeat_now(&mut self, now: Tick) {
        self.schedule.heartbeat_now(now);
    }

    /// What to send now; call until it returns `None`.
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
                return Some(ActorOutput::SendRegister);
            }
            Phase::Serving => {}
            _ => return None,
        }
        if now < self.pause_until {
            return None;
        }
        if now >= self.error_reports_after
            && let Some(output) = self.error_reports.poll_output()
        {
            return Some(output);
        }
        // All changes are sent before a block report. The NameNode compares the report with what it knows, and would take a
        // change it has not heard of for a difference.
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
            let wants =
                self.schedule.report_due(now) && !self.report_in_flight && !self.has_report();
            let wants_report = if wants {
                self.due_reports.iter().copied().collect()
            } else {
                Vec::new()
            };
            return Some(ActorOutput::SendHeartbeat { wants_report });
        }
        None
    }

    /// Whether a block report, or the next round of one, may be sent.
    fn has_report(&self) -> bool {
        !self.report_in_flight && (self.granted.is_some() || self.asked.is_some())
    }

    fn poll_report(&mut self) -> Option<ActorOutput> {
        if !self.has_report() {
            return None;
        }
        let includes = self.pending.sequence();
        let (storage, ask) = match (self.asked.take(), self.granted.take()) {
            (Some((storage, ask)), _) => (storage, Some(ask)),
            (None, storage) => (storage?, None),
        };
        self.report_in_flight = true;
        // The rounds of a digest report share its number; a full report that follows them gets a new one.
        if ask.is_none() || ask == Some(DigestAsk::Full) {
            self.report_id += 1;
        }
        let report_id = self.report_id;
        let is_full = ask == Some(DigestAsk::Full)
            || (ask.is_none() && (self.full.contains(&storage) || !self.config.digest_reports));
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

    /// When to call [`Actor::poll_output`] again if nothing happens before; `None` while only an answer can change something.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        match self.phase {
            Phase::Handshake { at, in_flight } | Phase::Register { at, in_flight } => {
                (!in_flight).then_some(at)
            }
            Phase::Refused { at, .. } => Some(at),
            Phase::Serving => {
                let mut due = Tick::NEVER;
                if self.error_reports.has_unsent() {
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
