//! The NameNode's side of the election, which acquires, renews and hands over the lease.
//!
//! The driver reports events through the `handle_*` methods, executes every [`Output`] in order,
//! and calls [`Controller::handle_timeout`] at the time returned by [`Controller::poll_timeout`].
//! The active role goes through these stages:
//!
//! 1. [`Output::StartClaim`] means that a majority granted the lease. The driver claims the
//!    journal, calling [`Controller::handle_claiming`] and then [`Controller::handle_claimed`].
//! 2. The driver calls [`Controller::handle_serving`] once all edits are applied. From then on,
//!    [`Controller::may_serve`] returns true for as long as the lease is valid.
//! 3. On [`Output::StepDown`] or [`Output::Handover`], the driver stops and calls
//!    [`Controller::handle_resigned`]. It does the same if it loses the role for another reason,
//!    such as being fenced by a newer writer.
//!
//! If the lease expires during a claim, the claim is void. If it expires later, the NameNode is
//! [suspended](Controller::is_suspended) until it knows whether another one has been active.

mod command;
mod config;
mod election;
mod health;
mod hiccup;
mod lease;
mod notice;
mod output;
mod stop;

pub use config::{ControllerConfig, LEASE_TTL_MS, RENEW_INTERVAL_MS};
pub use health::{Condition, SafeMode, takeover_obstacle};
pub use output::{
    ActiveHint, CallTag, Command, CommandError, CommandId, Jn, Output, StepDownReason,
};

use crate::reachability::Reachability;
use crate::timing::LeaseTiming;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use command::Pending;
use hadal_proto::Fault;
use hadal_proto::election::{ActiveView, Refusal, Response};
use hadal_types::{Epoch, HaState, Planted, Random, Tick};
use health::Peer;
use hiccup::{Lapses, Suspension};
use lease::Lease;

/// The controller's state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// Holds no lease. The controller requests one when it wants to be active and the lease may be
    /// free.
    Follower,
    /// Has requested the lease and is waiting for a majority of grants.
    Asking { until: Tick },
    /// Holds the lease while the driver claims the journal. The epoch is 0 until the first claim
    /// message is sent.
    Claiming { epoch: Epoch, claimed: bool },
    /// Has the active role, and serves requests unless it is suspended.
    Serving {
        epoch: Epoch,
        since: Tick,
        suspension: Option<Suspension>,
    },
    /// The driver has been told to stop but has not confirmed yet. If `handover` is set, the role
    /// goes to that peer, and the lease is renewed in the meantime so that no other NameNode takes
    /// it.
    Resigning {
        epoch: Epoch,
        handover: Option<usize>,
        until: Tick,
    },
}

/// A NameNode's failover controller.
#[derive(Clone, Debug)]
pub struct Controller {
    config: ControllerConfig,
    phase: Phase,
    lease: Lease,
    /// Identifies the current attempt to acquire the lease. It keeps increasing across restarts.
    term: u64,
    next_tag: u64,
    random: Random,
    observer: bool,
    /// Whether the driver could start a claim now.
    ready: bool,
    /// The reason that this NameNode must not become active, if any.
    barred: Option<String>,
    /// In manual mode, whether an operator made this NameNode active. If so, it stands for election
    /// again after an outage.
    manually_activated: bool,
    /// The last epoch that this process claimed.
    last_epoch: Epoch,
    peers: Vec<Peer>,
    reachability: Reachability,
    /// The number of consecutive failed health checks.
    bad_probes: u32,
    /// When this NameNode last went from healthy to unhealthy.
    unhealthy_since: Tick,
    /// Whether the last health check found that this NameNode could serve if it had to.
    can_serve: bool,
    /// Whether an automatic handover has failed and no NameNode has served since.
    is_reclaiming: bool,
    /// The number of responsive DataNodes at the last health check.
    datanodes: u64,
    /// While a peer has more than twice as many, the time from which that is an impairment.
    short_of_datanodes_at: Option<Tick>,
    /// The time of the first health check since the namespace was loaded.
    loaded_at: Option<Tick>,
    /// Whether this NameNode has had as many DataNodes as the active since `loaded_at`.
    has_had_all_datanodes: bool,
    /// When the driver last reported this NameNode's health.
    probed_at: Tick,
    /// Why the last health check failed, or an empty string if it passed.
    reason: String,
    /// After stepping down, this NameNode does not stand for election until this time.
    yielded_until: Tick,
    /// Whether this NameNode stepped down on command rather than because it was unhealthy.
    yielded_on_command: bool,
    /// The number of consecutive times that this NameNode stepped down because it was unhealthy.
    yields: u32,
    /// The earliest time to request the lease again after a failed attempt.
    backoff_until: Tick,
    /// When to next ask the JournalNodes which NameNode is active.
    ask_at: Tick,
    /// When to next renew the lease.
    renew_at: Tick,
    /// When this NameNode should request the lease while it is a follower, or `NEVER` if it does
    /// not want the role.
    ready_at: Tick,
    /// When a majority of JournalNodes became reachable, or `None` if no majority is reachable now.
    reachable_since: Option<Tick>,
    /// When a majority started reporting the lease as free, or `None` if no majority reports it as
    /// free now.
    vacant_since: Option<Tick>,
    /// When another NameNode last renewed its lease, according to the JournalNodes.
    other_renewed: Option<Tick>,
    lapses: Lapses,
    peer_notices: notice::PeerNotices,
    /// The earliest time for the next [`Output::CheckPeer`].
    check_at: Tick,
    safe_mode: SafeMode,
    /// Since when this NameNode has been active in startup safe mode while a peer was ready.
    peer_ahead_since: Option<Tick>,
    /// The number of consecutive health checks that found this NameNode active and cut off.
    cut_off_checks: u32,
    pending: Option<Pending>,
    stop: Option<stop::Stop>,
    outputs: VecDeque<Output>,
}

impl Controller {
    /// Creates a controller for a process that is starting at `now`. `seed` randomizes the backoff.
    ///
    /// # Panics
    /// Panics if the configuration has no JournalNodes.
    #[must_use]
    pub fn new(config: ControllerConfig, seed: u64, now: Tick) -> Self {
        assert!(
            !config.journalnodes.is_empty(),
            "the configuration must list at least one JournalNode"
        );
        let lease = Lease::new(config.journalnodes.len(), config.lease_ttl_ms);
        let peers = config.peers.iter().cloned().map(Peer::new).collect();
        let mut controller = Self {
            phase: Phase::Follower,
            lease,
            term: config.starts << 32,
            next_tag: 0,
            random: Random::new(seed),
            observer: config.starts_as_observer,
            ready: true,
            barred: None,
            manually_activated: false,
            last_epoch: Epoch(0),
            peers,
            reachability: Reachability::new(config.name.clone(), config.journalnodes.len()),
            bad_probes: 0,
            unhealthy_since: now,
            can_serve: true,
            is_reclaiming: false,
            datanodes: 0,
            short_of_datanodes_at: None,
            loaded_at: None,
            has_had_all_datanodes: false,
            probed_at: now,
            reason: String::new(),
            yielded_until: Tick(0),
            yielded_on_command: false,
            yields: 0,
            backoff_until: now,
            ask_at: now,
            renew_at: Tick::NEVER,
            ready_at: Tick::NEVER,
            reachable_since: None,
            vacant_since: None,
            other_renewed: None,
            lapses: Lapses::default(),
            peer_notices: notice::PeerNotices::new(),
            check_at: now,
            safe_mode: SafeMode::Off,
            peer_ahead_since: None,
            cut_off_checks: 0,
            pending: None,
            stop: None,
            outputs: VecDeque::new(),
            config,
        };
        controller.advance(now);
        controller
    }

    /// Handles a JournalNode's response.
    pub fn handle_reply(
        &mut self,
        now: Tick,
        jn: Jn,
        id: CallTag,
        outcome: Result<Response, Fault>,
    ) {
        self.check_lease_expiry(now);
        let Some(sent) = self.lease.take(jn, id) else {
            return;
        };
        let is_current_request = sent.lease && sent.term == self.term;
        match outcome {
            Ok(response) => {
                let (granted, refusal, view) = match response {
                    Response::Granted { view } => (true, None, view),
                    Response::Refused { refusal, view } => (false, Some(refusal), view),
                    Response::View { view } => (false, None, view),
                    // The controller sends no probes, so this answers none of its calls.
                    Response::Probed { .. } => return self.advance(now),
                };
                self.note_renewal(now, &view);
                self.note_peer_notices(now, jn, &view);
                if is_current_request && !view.holder.is_empty() && view.holder != self.config.name
                {
                    // The clock has stopped if that grant still counts, and the notice is lost.
                    self.lease.superseded(jn, id);
                    self.check_lease_expiry(now);
                }
                let too_early = refusal.as_ref().is_some_and(|it| is_too_early(it, &view));
                let link = &mut self.lease.links[jn];
                if is_current_request {
                    link.too_early = too_early;
                }
                link.note_round_trip(now, sent.at);
                link.last_response = Some((now, view));
                link.last_error = None;
                if granted && is_current_request && self.wants_renewal(now) {
                    let granted_at = if Planted::CountFromReceive.is_on() {
                        now
                    } else {
                        sent.at
                    };
                    self.lease.granted(jn, id, granted_at);
                }
                if let Some(refusal) = refusal {
                    self.refused(jn, is_current_request, refusal);
                }
            }
            Err(fault) => {
                let link = &mut self.lease.links[jn];
                link.last_error = Some(fault.message);
                link.last_response = None;
                link.refused |= is_current_request;
            }
        }
        self.advance(now);
    }

    /// Infers when another NameNode last renewed its lease from the time remaining on that lease.
    fn note_renewal(&mut self, now: Tick, view: &ActiveView) {
        if !view.holder.is_empty() && view.holder != self.config.name {
            let age_ms = u64::from(self.config.lease_ttl_ms.saturating_sub(view.left_ms));
            let renewed = Tick(now.0.saturating_sub(age_ms * 1_000_000));
            self.other_renewed = self.other_renewed.max(Some(renewed));
        }
    }

    /// Returns when another NameNode last renewed its lease, or `None` if no other NameNode has
    /// held it. After a failover, this is logged as an estimate of when the old active died.
    #[must_use]
    pub fn other_renewed(&self) -> Option<Tick> {
        self.other_renewed
    }

    /// Handles a rejection from a JournalNode. `is_current_request` is true if the request was for
    /// the lease in the current term.
    fn refused(&mut self, jn: Jn, is_current_request: bool, refusal: Refusal) {
        if let Refusal::Stale { term, .. } = refusal {
            if term > self.term {
                // The durable start count was lost, so the current term is lower than one that this
                // NameNode used earlier. Skip past the earlier term, or the JournalNodes would
                // ignore this NameNode forever.
                self.lease.links[jn].refused = true;
                if matches!(self.phase, Phase::Follower | Phase::Asking { .. }) {
                    self.next_term_above(term);
                }
            }
            return;
        }
        if is_current_request {
            self.lease.links[jn].refused = true;
        }
    }

    /// Handles a call that could not be sent or got no response.
    pub fn handle_call_failed(&mut self, now: Tick, jn: Jn, id: CallTag, reason: &str) {
        self.check_lease_expiry(now);
        if let Some(sent) = self.lease.take(jn, id) {
            let link = &mut self.lease.links[jn];
            link.last_error = Some(reason.to_string());
            link.refused |= sent.lease && sent.term == self.term;
        }
        self.advance(now);
    }

    /// Handles the passage of time.
    pub fn handle_timeout(&mut self, now: Tick) {
        self.check_lease_expiry(now);
        self.advance(now);
    }

    /// Records that the driver is about to ask the JournalNodes to promise `epoch`. Call this
    /// before sending the first message, because every renewal must carry the epoch from then on.
    /// Call it again if the claim proposes a higher epoch. Repeated calls with the same epoch have
    /// no effect.
    pub fn handle_claiming(&mut self, now: Tick, epoch: Epoch) {
        self.check_lease_expiry(now);
        if let Phase::Claiming {
            epoch: current_epoch,
            ..
        } = self.phase
            && epoch > current_epoch
        {
            self.phase = Phase::Claiming {
                epoch,
                claimed: false,
            };
            self.renew_at = now;
        }
        self.advance(now);
    }

    /// Records that a majority has promised `epoch` and the end of the log has been recovered. The
    /// driver then applies the missing edits.
    pub fn handle_claimed(&mut self, now: Tick, epoch: Epoch) {
        self.check_lease_expiry(now);
        if let Phase::Claiming {
            epoch: current_epoch,
            ..
        } = self.phase
            && (current_epoch == epoch || self.config.leaseless())
        {
            self.phase = Phase::Claiming {
                epoch,
                claimed: true,
            };
            self.last_epoch = epoch;
        }
        self.advance(now);
    }

    /// Handles a failure to claim the journal or apply the missing edits. The lease is released
    /// immediately so that another NameNode can try.
    pub fn handle_claim_failed(&mut self, now: Tick, reason: &str) {
        self.check_lease_expiry(now);
        if let Phase::Claiming { .. } = self.phase {
            self.abandon_claim(now, reason);
        }
        self.advance(now);
    }

    fn abandon_claim(&mut self, now: Tick, reason: &str) {
        self.release(now, None);
        self.phase = Phase::Follower;
        self.back_off(now);
        self.activation_failed(reason);
    }

    /// Records that all edits have been applied. From now on, calls can be served in `epoch` while
    /// [`Controller::may_serve`] returns true. Returns false if the lease expired during the claim,
    /// in which case the driver must not serve and an [`Output::StepDown`] is pending.
    pub fn handle_serving(&mut self, now: Tick, epoch: Epoch) -> bool {
        self.check_lease_expiry(now);
        let claimed = Phase::Claiming {
            epoch,
            claimed: true,
        };
        let serves = self.phase == claimed;
        if serves {
            self.phase = Phase::Serving {
                epoch,
                since: now,
                suspension: None,
            };
            self.renew_at = now;
            self.activated();
        } else if let Phase::Claiming { .. } = self.phase {
            // The driver never reported this epoch as claimed, so it must not serve in it.
            self.abandon_claim(now, "it was about to serve in an epoch it had not claimed");
        }
        self.advance(now);
        serves
    }

    /// Records that the driver has stopped serving and writing, either on its own or in response to
    /// [`Output::StepDown`] or [`Output::Handover`]. The lease is not released until this is
    /// called.
    pub fn handle_resigned(&mut self, now: Tick) {
        self.check_lease_expiry(now);
        let handover = match self.phase {
            Phase::Resigning { handover, .. } => handover,
            Phase::Claiming { .. } | Phase::Serving { .. } => None,
            Phase::Follower | Phase::Asking { .. } => return,
        };
        let to = handover.map(|peer| self.peers[peer].name.clone());
        self.release(now, to.as_deref());
        self.phase = Phase::Follower;
        self.back_off(now);
        self.resigned(now, handover);
        self.advance(now);
    }

    /// Returns when to call [`Controller::handle_timeout`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Tick {
        let phase = match self.phase {
            _ if self.config.leaseless() => match self.phase {
                Phase::Follower => self.ready_at,
                _ => Tick::NEVER,
            },
            Phase::Follower => self.ask_at.min(self.ready_at),
            Phase::Asking { until } => self.ask_at.min(until).min(self.renew_at),
            Phase::Serving {
                suspension: Some(it),
                ..
            } => self.renew_at.min(it.until),
            Phase::Claiming { .. } | Phase::Serving { .. } => {
                let end = self.lease.end().unwrap_or(Tick(0));
                if Planted::ResumeAfterLapse.is_on() {
                    self.renew_at
                } else {
                    self.renew_at.min(end)
                }
            }
            Phase::Resigning {
                handover: Some(_),
                until,
                ..
            } if self.renew_at < until => self.ask_at.min(self.renew_at),
            Phase::Resigning { .. } => self.ask_at,
        };
        let handover = match self.phase {
            Phase::Resigning {
                handover: Some(_),
                until,
                ..
            } => until,
            _ => Tick::NEVER,
        };
        phase
            .min(handover)
            .min(self.health_timeout())
            .min(self.command_timeout())
    }

    /// Returns the next output for the driver.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns whether this NameNode holds the lease at `now`. This is always true for a NameNode
    /// that has the role and needs no lease.
    #[must_use]
    pub fn holds_lease(&self, now: Tick) -> bool {
        match self.phase {
            Phase::Claiming { .. } | Phase::Serving { .. } => self.lease_is_valid(now),
            Phase::Follower | Phase::Asking { .. } | Phase::Resigning { .. } => false,
        }
    }

    /// Returns whether a call can be served in `epoch`.
    ///
    /// Check this after reading the request and then [the notices](Controller::has_notice). If it
    /// holds, no other NameNode had written anything when the request was sent. Then evaluate the
    /// request without an intervening `await`, during which the role could change. The response
    /// itself can be sent later.
    #[must_use]
    pub fn may_serve(&self, now: Tick, epoch: Epoch) -> bool {
        match self.phase {
            Phase::Serving {
                epoch: current_epoch,
                suspension,
                ..
            } => current_epoch == epoch && suspension.is_none() && self.lease_is_valid(now),
            Phase::Resigning {
                epoch: current_epoch,
                ..
            } => {
                Planted::ServeWhileReleasing.is_on()
                    && current_epoch == epoch
                    && self.lease_is_valid(now)
            }
            Phase::Follower | Phase::Asking { .. } | Phase::Claiming { .. } => false,
        }
    }

    /// Returns whether this NameNode is a candidate, meaning that it is requesting the lease or
    /// claiming the journal.
    #[must_use]
    pub fn is_candidate(&self) -> bool {
        matches!(self.phase, Phase::Asking { .. } | Phase::Claiming { .. })
    }

    /// Returns whether calls are waiting for an election or a suspension to end, as of the last
    /// event. The driver must look at them again when this changes.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        self.is_candidate()
            || matches!(
                self.phase,
                Phase::Serving {
                    suspension: Some(_),
                    ..
                }
            )
    }

    /// Returns the epoch that this NameNode is serving in, or `None` if it is not serving. The
    /// lease may have expired since the last event, so check [`Controller::may_serve`] before
    /// responding to a call.
    #[must_use]
    pub fn serving_epoch(&self) -> Option<Epoch> {
        match self.phase {
            Phase::Serving { epoch, .. } => Some(epoch),
            _ => None,
        }
    }

    /// Returns the time on the local clock until which the lease can be relied on.
    #[must_use]
    pub fn lease_end(&self) -> Option<Tick> {
        match self.phase {
            Phase::Claiming { .. } | Phase::Serving { .. } if self.config.leaseless() => {
                Some(Tick::NEVER)
            }
            Phase::Claiming { .. } | Phase::Serving { .. } => self.lease.end(),
            Phase::Follower | Phase::Asking { .. } | Phase::Resigning { .. } => None,
        }
    }

    /// Returns this NameNode's HA state. It is active only while serving.
    #[must_use]
    pub fn state(&self) -> HaState {
        match self.phase {
            Phase::Serving { .. } => HaState::Active,
            _ if self.observer => HaState::Observer,
            _ => HaState::Standby,
        }
    }

    /// Returns whether a majority of JournalNodes has responded within the last lease duration.
    #[must_use]
    pub fn journal_reachable(&self, now: Tick) -> bool {
        self.lease.fresh(now, self.ttl()).count() >= self.lease.majority()
    }

    /// Returns the lease duration and the measured round-trip time. The round-trip time is 0 while
    /// no majority of JournalNodes is responding.
    #[must_use]
    pub fn timing(&self, now: Tick) -> LeaseTiming {
        LeaseTiming {
            ttl_ms: self.ttl(),
            round_trip_ms: self.lease.round_trip_ms(now, self.ttl()).unwrap_or(0),
        }
    }

    /// Returns the settings that this controller was created with.
    #[must_use]
    pub fn config(&self) -> &ControllerConfig {
        &self.config
    }

    /// Returns the name of each JournalNode that has not responded within the last lease duration,
    /// along with the reason.
    #[must_use]
    pub fn silent_journalnodes(&self, now: Tick) -> Vec<(String, String)> {
        let fresh = |at: Tick| now < at.after_ms(self.ttl());
        let links = self.config.journalnodes.iter().zip(&self.lease.links);
        links
            .filter(|(_, link)| {
                !link
                    .last_response
                    .as_ref()
                    .is_some_and(|(at, _)| fresh(*at))
            })
            .map(|(name, link)| {
                let reason = link.last_error.clone();
                (name.clone(), reason.unwrap_or_else(|| "no response".into()))
            })
            .collect()
    }

    /// Returns the active NameNode according to the JournalNodes' latest responses. If they
    /// disagree, the newest epoch wins.
    #[must_use]
    pub fn active_hint(&self, now: Tick) -> Option<ActiveHint> {
        if let Phase::Serving { epoch, .. } = self.phase
            && self.may_serve(now, epoch)
        {
            return Some(ActiveHint {
                name: self.config.name.clone(),
                epoch,
                serving: true,
            });
        }
        self.other_active(now)
    }

    /// Like [`Controller::active_hint`], but considers only other NameNodes.
    fn other_active(&self, now: Tick) -> Option<ActiveHint> {
        let is_held_by_other = |(at, view): &(Tick, &hadal_proto::election::ActiveView)| {
            !view.holder.is_empty()
                && view.holder != self.config.name
                && now < at.after_ms(u64::from(view.left_ms))
        };
        let views = self.lease.fresh(now, self.ttl()).filter(is_held_by_other);
        let newest = views.max_by_key(|(at, view)| (view.epoch, view.serving, *at));
        newest.map(|(_, view)| ActiveHint {
            name: view.holder.clone(),
            epoch: view.epoch,
            serving: view.serving,
        })
    }

    /// Returns a one-line summary of this NameNode's state and the reason for it, for operators.
    #[must_use]
    pub fn state_line(&self, now: Tick) -> String {
        let lease_status = |controller: &Self| {
            let end = controller.lease_end().unwrap_or(Tick(0));
            match end {
                Tick::NEVER if self.config.alone => "no lease needed (only NameNode)".to_string(),
                Tick::NEVER => "no lease (shared edits directory)".to_string(),
                end => format!("lease expires in {} ms", end.ms_since(now)),
            }
        };
        let mut line = match self.phase {
            Phase::Serving { epoch, .. } if self.is_suspended(now) => {
                format!("suspended in epoch {epoch} until its lease is renewed")
            }
            Phase::Serving { epoch, .. } => {
                format!("active in epoch {epoch}, {}", lease_status(self))
            }
            Phase::Claiming { epoch, .. } => {
                format!(
                    "claiming the journal in epoch {epoch}, {}",
                    lease_status(self)
                )
            }
            Phase::Resigning { .. } => "leaving the active role".to_string(),
            Phase::Asking { .. } => "asking the JournalNodes for the active lease".to_string(),
            Phase::Follower if self.observer => "observer".to_string(),
            Phase::Follower => "standby".to_string(),
        };
        if !matches!(self.phase, Phase::Serving { .. }) {
            match self.other_active(now) {
                Some(active) if active.serving => line += &format!(", {} is active", active.name),
                Some(active) => line += &format!(", {} is becoming active", active.name),
                None => line += ", no active NameNode is known",
            }
        }
        if !self.is_healthy() {
            line += &format!(", unhealthy: {}", self.reason);
        }
        if let Some(reason) = &self.barred {
            line += &format!(", cannot become active: {reason}");
        }
        let silent = self.silent_journalnodes(now);
        if !self.config.leaseless() && !silent.is_empty() {
            line += ", unreachable JournalNodes:";
            for (name, reason) in silent {
                line += &format!(" {name} ({reason})");
            }
        }
        line
    }

    fn ttl(&self) -> u64 {
        u64::from(self.config.lease_ttl_ms)
    }

    fn lease_is_valid(&self, now: Tick) -> bool {
        self.config.leaseless() || self.lease.end().is_some_and(|end| now < end)
    }
}

/// Returns whether a request was rejected only because it came too early, while an old active's
/// lease, a reservation or the startup quiet period was still in effect. A lease held by a NameNode
/// that is not serving does not count, because it belongs to a competing candidate.
fn is_too_early(refusal: &Refusal, view: &ActiveView) -> bool {
    let is_temporary = match refusal {
        Refusal::Held => view.serving,
        Refusal::Reserved | Refusal::Silence => true,
        Refusal::OwnerFirst | Refusal::BelowPromise | Refusal::Stale { .. } => false,
    };
    is_temporary && view.free_in_ms > 0
}
