//! Handles operator commands and handovers, including automatic handovers.

use super::output::{CallTag, Command, CommandError, CommandId, Output, StepDownReason};
use super::{Controller, Phase};
use alloc::format;
use alloc::string::{String, ToString};
use hadal_proto::ha::Request;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, HaState, Planted, Tick};

/// The role change in progress. Only one can run at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Pending {
    /// This NameNode is trying to become active. `id` is `None` if the attempt was triggered by a
    /// peer's handover.
    Activate {
        id: Option<CommandId>,
        since: Tick,
        until: Tick,
    },
    /// Waiting for a health check of the peer that will receive the role.
    Check {
        id: CommandId,
        peer: usize,
        force: bool,
        probe: CallTag,
        /// Whether one probe has already failed. If so, the next failure is not retried.
        failed: bool,
        until: Tick,
    },
    /// The role is being handed over to the peer. `id` is `None` if no operator requested the
    /// handover.
    Handover {
        id: Option<CommandId>,
        peer: usize,
        /// The tag of the call that asks the peer to stand for election, or `None` if the call has
        /// not been sent yet.
        stand_call: Option<CallTag>,
        /// The previous value of `Controller::manually_activated`, which is restored if the
        /// handover fails.
        manually_activated: bool,
        until: Tick,
    },
    /// This NameNode is becoming a standby and is waiting for the driver to resign.
    Demote { id: CommandId },
}

impl Controller {
    /// Starts an operator command. The result is delivered as an [`Output::CommandDone`] with the
    /// same ID.
    pub fn handle_command(&mut self, now: Tick, id: CommandId, command: Command) {
        self.check_lease_expiry(now);
        match self.begin(now, id, command) {
            Ok(true) => self.finish_command(Some(id), Ok(())),
            Ok(false) => {}
            Err(error) => self.finish_command(Some(id), Err(error)),
        }
        self.advance(now);
    }

    /// Handles a handover from peer `from` by standing for election immediately, even in manual
    /// mode.
    ///
    /// # Errors
    /// Returns the fault to respond with if this NameNode cannot take over.
    pub fn handle_stand(&mut self, now: Tick, from: &str) -> Result<(), Fault> {
        self.check_lease_expiry(now);
        let name = &self.config.name;
        if self.observer {
            let message = format!("{name} cannot take over from {from} because it is an observer");
            return Err(Fault::new(FaultClass::Unsupported, message));
        }
        if self.stop.is_some() {
            let message = format!("{name} cannot take over from {from} because it is stopping");
            return Err(Fault::new(FaultClass::Retry, message));
        }
        if let Some(reason) = &self.barred {
            let message = format!("{name} cannot take over from {from}: {reason}");
            return Err(Fault::new(FaultClass::Retry, message));
        }
        if !self.is_able() {
            let message = format!(
                "{name} is unhealthy and cannot take over from {from}: {}",
                self.reason
            );
            return Err(Fault::new(FaultClass::Retry, message));
        }
        match &self.pending {
            None if matches!(self.phase, Phase::Serving { .. }) => {}
            None => {
                self.activate(now, None);
                self.advance(now);
            }
            // This is a duplicate request.
            Some(Pending::Activate { .. }) => {}
            Some(_) => {
                let message = format!("{name} is already changing roles, so {from} must wait");
                return Err(Fault::new(FaultClass::Busy, message));
            }
        }
        Ok(())
    }

    /// Starts the command. Returns `Ok(true)` if it has already finished.
    fn begin(&mut self, now: Tick, id: CommandId, command: Command) -> Result<bool, CommandError> {
        if self.pending.is_some() {
            return Err(CommandError::Busy);
        }
        match command {
            Command::TransitionToActive { force } => self.transition_to_active(now, id, force),
            Command::TransitionToStandby => Ok(self.transition_to_standby(now, id)),
            Command::TransitionToObserver => match self.phase {
                _ if self.observer => Ok(true),
                Phase::Follower => {
                    if let Some(reason) = self.barred.clone() {
                        return Err(CommandError::CannotObserve { reason });
                    }
                    self.observer = true;
                    self.manually_activated = false;
                    let state = HaState::Observer;
                    self.outputs.push_back(Output::Follow { state });
                    Ok(true)
                }
                _ => Err(CommandError::Transition {
                    from: HaState::Active,
                    to: HaState::Observer,
                }),
            },
            // Without JournalNodes, this NameNode has no way to learn that the peer has become
            // active, so `haadmin` demotes and promotes in two separate steps.
            Command::FailoverTo { .. } if self.config.shared_directory => {
                Err(CommandError::SharedDirectory)
            }
            Command::FailoverTo { peer, force_active } => {
                let Some(index) = self.peers.iter().position(|it| it.name == peer) else {
                    return Err(CommandError::UnknownPeer { peer });
                };
                if self.state() != HaState::Active {
                    return Err(self.not_active(now));
                }
                let probe = self.probe(now, index);
                self.pending = Some(Pending::Check {
                    id,
                    peer: index,
                    force: force_active,
                    probe,
                    failed: false,
                    until: now.after_ms(self.config.command_timeout_ms),
                });
                Ok(false)
            }
        }
    }

    fn transition_to_active(
        &mut self,
        now: Tick,
        id: CommandId,
        force: bool,
    ) -> Result<bool, CommandError> {
        let not_ready = |reason: &str| {
            Err(CommandError::NotReady {
                peer: self.config.name.clone(),
                reason: reason.to_string(),
            })
        };
        match (self.state(), &self.barred) {
            (HaState::Active, _) => return Ok(true),
            (from @ HaState::Observer, _) => {
                let to = HaState::Active;
                return Err(CommandError::Transition { from, to });
            }
            _ if self.config.automatic && !self.config.alone && !force => {
                return Err(CommandError::Automatic);
            }
            (_, Some(reason)) => return not_ready(reason),
            _ if !self.is_able() && !force => return not_ready(&self.reason),
            _ => {}
        }
        self.activate(now, Some(id));
        Ok(false)
    }

    /// Returns whether this NameNode is already a standby. If not, the command finishes once the
    /// driver has resigned.
    fn transition_to_standby(&mut self, now: Tick, id: CommandId) -> bool {
        self.manually_activated = false;
        if self.observer {
            self.observer = false;
            let state = HaState::Standby;
            self.outputs.push_back(Output::Follow { state });
            return true;
        }
        if self.config.automatic {
            self.yield_on_command(now);
        }
        match self.phase {
            Phase::Follower => return true,
            Phase::Asking { .. } => {
                self.stop_requesting_lease(now);
                return true;
            }
            Phase::Claiming { epoch, .. } | Phase::Serving { epoch, .. } => {
                self.step_down(now, epoch, StepDownReason::Ordered);
            }
            Phase::Resigning { .. } => {}
        }
        self.pending = Some(Pending::Demote { id });
        false
    }

    fn not_active(&self, now: Tick) -> CommandError {
        CommandError::NotActive {
            name: self.config.name.clone(),
            active: self.active_hint(now).map(|hint| hint.name),
        }
    }

    fn activate(&mut self, now: Tick, id: Option<CommandId>) {
        self.pending = Some(Pending::Activate {
            id,
            since: now,
            until: now.after_ms(self.config.command_timeout_ms),
        });
        self.yielded_until = now;
        self.backoff_until = self.backoff_until.min(now);
        self.ask_at = now;
    }

    fn finish_command(&mut self, id: Option<CommandId>, outcome: Result<(), CommandError>) {
        if let Some(command) = id {
            self.outputs
                .push_back(Output::CommandDone { command, outcome });
        }
    }

    /// Completes any pending activation after this NameNode has become active.
    pub(super) fn activated(&mut self) {
        self.is_reclaiming = false;
        if let Some(Pending::Activate { id, .. }) = self.pending {
            self.pending = None;
            self.manually_activated = !self.config.automatic;
            self.finish_command(id, Ok(()));
        }
    }

    /// Fails any pending activation because this NameNode did not become active.
    pub(super) fn activation_failed(&mut self, reason: &str) {
        if let Some(Pending::Activate { id, .. }) = self.pending {
            self.pending = None;
            let name = self.config.name.clone();
            let reason = reason.to_string();
            self.finish_command(id, Err(CommandError::ClaimFailed { name, reason }));
        }
    }

    pub(super) fn start_handover(
        &mut self,
        now: Tick,
        id: Option<CommandId>,
        peer: usize,
        reason: String,
    ) {
        let Phase::Serving { epoch, .. } = self.phase else {
            unreachable!("only the active NameNode can start a handover");
        };
        self.note_end_of_service(now);
        self.hand_over_to(now, id, peer, epoch);
        let to = self.peers[peer].name.clone();
        if Planted::ServeWhileReleasing.is_on() {
            self.release(now, Some(&to));
        }
        self.outputs.push_back(Output::Handover { to, reason });
    }

    /// Begins handing the role to `peer`. Once the driver has resigned, the controller reserves the
    /// lease for the peer and asks it to stand for election.
    pub(super) fn hand_over_to(
        &mut self,
        now: Tick,
        id: Option<CommandId>,
        peer: usize,
        epoch: Epoch,
    ) {
        let until = now.after_ms(self.config.command_timeout_ms);
        self.pending = Some(Pending::Handover {
            id,
            peer,
            stand_call: None,
            manually_activated: self.manually_activated,
            until,
        });
        self.manually_activated = false;
        self.phase = Phase::Resigning {
            epoch,
            handover: Some(peer),
            until,
        };
    }

    /// Continues the pending role change after the driver has resigned and the lease has been
    /// released or reserved.
    pub(super) fn resigned(&mut self, now: Tick, handover: Option<usize>) {
        match self.pending {
            Some(Pending::Demote { id }) => {
                self.pending = None;
                self.finish_command(Some(id), Ok(()));
            }
            Some(Pending::Handover {
                id,
                peer,
                manually_activated,
                ..
            }) if handover.is_some() => {
                match id {
                    Some(_) => self.yield_on_command(now),
                    None => self.yield_for_health(now),
                }
                let from = self.config.name.clone();
                let stand_call = self.peer_call(peer, Request::Stand { from });
                self.pending = Some(Pending::Handover {
                    id,
                    peer,
                    stand_call: Some(stand_call),
                    manually_activated,
                    until: now.after_ms(self.config.command_timeout_ms),
                });
            }
            Some(Pending::Check { id, .. }) => {
                self.pending = None;
                let error = self.not_active(now);
                self.finish_command(Some(id), Err(error));
            }
            Some(Pending::Activate { .. }) => {
                self.activation_failed(
                    "the active lease expired, or a newer writer claimed the journal",
                );
            }
            Some(Pending::Handover { .. }) | None => {}
        }
    }

    /// Handles the result of a peer's health probe by resuming the command that was waiting for it.
    pub(super) fn peer_probed(&mut self, now: Tick, probe: CallTag) {
        let Some(Pending::Check {
            id,
            peer,
            force,
            probe: expected,
            failed,
            until,
        }) = self.pending
        else {
            return;
        };
        if probe != expected {
            return;
        }
        if !self.has_responded(peer) && !failed && !force {
            // Allow one retry, because the probe may have used a stale connection to a peer that
            // just restarted, for example during an upgrade.
            self.pending = Some(Pending::Check {
                id,
                peer,
                force,
                probe,
                failed: true,
                until,
            });
            return;
        }
        self.pending = None;
        if !matches!(self.phase, Phase::Serving { .. }) {
            let error = self.not_active(now);
            self.finish_command(Some(id), Err(error));
        } else if let Some(reason) = self.ineligibility_reason(now, peer).filter(|_| !force) {
            let peer = self.peers[peer].name.clone();
            self.finish_command(Some(id), Err(CommandError::NotReady { peer, reason }));
        } else {
            self.start_handover(now, Some(id), peer, "requested by an operator".to_string());
        }
    }

    /// Cancels a requested handover that has not started yet, because the controller needs to
    /// change roles on its own.
    pub(super) fn cancel_check(&mut self) {
        if let Some(Pending::Check { id, .. }) = self.pending {
            self.pending = None;
            self.finish_command(Some(id), Err(CommandError::Busy));
        }
    }

    /// Returns whether this NameNode has been told to become active, and therefore expects the
    /// lease to be free soon.
    pub(super) fn is_activating(&self) -> bool {
        matches!(self.pending, Some(Pending::Activate { .. }))
    }

    /// Handles a peer's refusal to stand for election.
    pub(super) fn stand_refused(&mut self, now: Tick, call: CallTag, reason: &str) {
        if let Some(Pending::Handover {
            stand_call: Some(stand_call),
            ..
        }) = self.pending
            && stand_call == call
        {
            self.handover_failed(now, reason);
        }
    }

    /// Abandons the handover and stands for election again. This NameNode does so even if it
    /// stepped down because it was unhealthy, since the cluster needs an active.
    fn handover_failed(&mut self, now: Tick, reason: &str) {
        let Some(Pending::Handover {
            id,
            peer,
            manually_activated,
            ..
        }) = self.pending
        else {
            return;
        };
        self.pending = None;
        self.manually_activated = manually_activated;
        self.yielded_until = now;
        if id.is_none() {
            self.note_failed_yield(now, peer);
        }
        let peer = self.peers[peer].name.clone();
        let reason = reason.to_string();
        self.finish_command(id, Err(CommandError::PeerFailed { peer, reason }));
    }

    pub(super) fn advance_command(&mut self, now: Tick) {
        let other = self.other_active(now);
        if self.manually_activated
            && matches!(self.phase, Phase::Follower)
            && other
                .as_ref()
                .is_some_and(|it| it.serving && it.epoch > self.last_epoch)
        {
            // An operator made another NameNode active while this one was unreachable.
            self.manually_activated = false;
        }
        match self.pending {
            Some(Pending::Activate { id, since, until }) => {
                let lease_holder = other.filter(|it| it.serving).filter(|_| {
                    matches!(self.phase, Phase::Follower)
                        && since.after_ms(2 * self.ttl()) <= now
                        && id.is_some()
                });
                let error = if let Some(active) = lease_holder {
                    CommandError::HeldByOther {
                        active: active.name,
                        name: self.config.name.clone(),
                    }
                } else if until <= now {
                    CommandError::TimedOut {
                        after_ms: self.config.command_timeout_ms,
                        reason: self.state_line(now),
                    }
                } else {
                    return;
                };
                let timed_out = matches!(error, CommandError::TimedOut { .. });
                self.pending = None;
                self.finish_command(id, Err(error));
                if timed_out {
                    self.abandon_activation(now);
                }
            }
            Some(Pending::Handover {
                id,
                peer,
                stand_call,
                until,
                ..
            }) => {
                let name = &self.peers[peer].name;
                if stand_call.is_some() && other.is_some_and(|it| it.serving && it.name == *name) {
                    self.pending = None;
                    self.finish_command(id, Ok(()));
                } else if stand_call.is_some() && self.is_vacant(now) {
                    self.handover_failed(
                        now,
                        "it did not acquire the lease that was reserved for it",
                    );
                } else if stand_call.is_some() && until <= now {
                    self.handover_failed(now, "it did not confirm in time that it was serving");
                }
            }
            Some(Pending::Check { id, until, .. }) if until <= now => {
                self.pending = None;
                let error = CommandError::TimedOut {
                    after_ms: self.config.command_timeout_ms,
                    reason: "the peer did not respond to the health check".to_string(),
                };
                self.finish_command(Some(id), Err(error));
            }
            Some(Pending::Check { .. } | Pending::Demote { .. }) | None => {}
        }
    }

    /// Aborts an activation whose failure has already been reported to the operator. The operator
    /// now assumes that this NameNode is a standby and may activate another NameNode.
    fn abandon_activation(&mut self, now: Tick) {
        match self.phase {
            _ if self.config.alone => {}
            Phase::Claiming { epoch, .. } => self.step_down(now, epoch, StepDownReason::Ordered),
            Phase::Asking { .. } => self.stop_requesting_lease(now),
            Phase::Follower | Phase::Serving { .. } | Phase::Resigning { .. } => {}
        }
    }

    /// Stops requesting the lease and releases the grants received so far.
    pub(super) fn stop_requesting_lease(&mut self, now: Tick) {
        self.release(now, None);
        self.phase = Phase::Follower;
        self.back_off(now);
    }

    /// Abandons a handover if its final edits were not committed in time. The driver stops, and
    /// this NameNode stands for election again.
    pub(super) fn advance_handover(&mut self, now: Tick) {
        if let Phase::Resigning {
            epoch,
            handover: Some(_),
            until,
        } = self.phase
            && until <= now
        {
            self.step_down(now, epoch, StepDownReason::JournalStalled);
            self.handover_failed(now, "the last edits were not committed in time");
        }
    }

    pub(super) fn command_timeout(&self) -> Tick {
        match self.pending {
            Some(Pending::Activate { until, .. } | Pending::Check { until, .. }) => until,
            Some(Pending::Handover {
                stand_call: Some(_),
                until,
                ..
            }) => until,
            Some(
                Pending::Handover {
                    stand_call: None, ..
                }
                | Pending::Demote { .. },
            )
            | None => Tick::NEVER,
        }
    }
}
