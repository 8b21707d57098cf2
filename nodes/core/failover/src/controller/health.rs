//! Tracks the health of this NameNode and its peers. An unhealthy active hands its role over to a
//! healthy peer.

use super::command::Pending;
use super::output::{CallTag, Jn, Output, StepDownReason};
use super::{Controller, Phase};
use crate::reachability::Reachability;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::admin::MANUAL_SAFE_MODE;
use hadal_proto::election::Port;
use hadal_proto::ha::{Health, Request, Response};
use hadal_types::{HaState, Planted, Tick};

/// The maximum time by which a standby may lag behind the journal and still accept a handover.
const LAG_MAX_MS: u64 = 2_000;
/// How long the NameNodes may disagree about the number of DataNodes. This covers the time that
/// DataNodes need to reconnect after a restart.
const DATANODE_GRACE_MS: u64 = 20_000;
/// The same after this NameNode has lost DataNodes. If they are down, its peers notice within a
/// heartbeat.
const DATANODE_LOSS_GRACE_MS: u64 = 3_000;
/// How long an active NameNode stays in startup safe mode after a peer has become ready. NameNodes
/// that start together get their block reports up to a heartbeat apart.
const SAFE_MODE_SKEW_MS: u64 = 3_000;

/// Whether a NameNode is in safe mode, and why.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SafeMode {
    /// The NameNode accepts writes if it is active.
    Off,
    /// The NameNode is waiting for block reports, so a peer that is ready should be active instead.
    Startup,
    /// An operator entered safe mode, or the metadata is stale. A handover must not end this.
    Held,
}

/// The result of a NameNode's health check, with the reason if it failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Condition {
    /// The NameNode has no problem that a failover would fix.
    Healthy,
    /// The NameNode is degraded and may be unable to serve. It yields to a healthy peer, and takes
    /// the active role only if no other NameNode wants it.
    Impaired(String),
    /// The NameNode cannot serve. It yields to a healthy peer and does not stand for election.
    Failed(String),
}

/// Returns why the NameNode that reported `health` must not be handed the active role, or `None` if
/// it is ready. Automatic and manual failovers both use this rule, regardless of where the journal
/// is stored.
#[must_use]
pub fn takeover_obstacle(health: &Health) -> Option<String> {
    if health.state != HaState::Standby {
        Some(alloc::format!("it is {}", health.state))
    } else if !health.healthy {
        Some(health.reason.clone())
    } else if !health.ready {
        Some(health.not_ready.clone())
    } else if health.lag_ms > LAG_MAX_MS {
        let (lag_ms, applied) = (health.lag_ms, health.applied);
        Some(alloc::format!(
            "it is {lag_ms} ms behind the journal, at txid {applied}"
        ))
    } else {
        None
    }
}

/// Another NameNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Peer {
    pub(super) name: String,
    /// The peer's last health response and when it arrived.
    health: Option<(Tick, Health)>,
    /// The last reported [`Health::namespace_share`]. A peer that is down must be able to restart.
    namespace_share: Option<u64>,
    /// When the peer last reported that it was unhealthy.
    unhealthy_at: Option<Tick>,
    /// The earliest time at which to yield to the peer again after it failed to take over.
    retry_at: Tick,
    /// Why there is no health response.
    last_error: String,
    /// The probe in flight and its deadline.
    pending_probe: Option<(CallTag, Tick)>,
    probe_at: Tick,
    /// When the last probe succeeded or failed.
    pub(super) probed_at: Tick,
    /// When the peer's host last said that the process is gone.
    pub(super) gone_at: Option<Tick>,
}

impl Peer {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            health: None,
            namespace_share: None,
            unhealthy_at: None,
            retry_at: Tick(0),
            last_error: "no response yet".to_string(),
            pending_probe: None,
            probe_at: Tick(0),
            probed_at: Tick(0),
            gone_at: None,
        }
    }
}

impl Controller {
    /// Handles the driver's report of this NameNode's health, which arrives about once a second.
    /// Failures count only while a majority of JournalNodes is reachable. Every NameNode looks
    /// unhealthy during a JournalNode outage, and the outage must not affect which NameNode is
    /// active afterward.
    pub fn handle_health(&mut self, now: Tick, condition: Condition) {
        self.check_lease_expiry(now);
        self.probed_at = now;
        self.can_serve = !matches!(condition, Condition::Failed(_));
        match condition {
            Condition::Healthy => {
                self.bad_probes = 0;
                self.reason.clear();
            }
            Condition::Impaired(reason) | Condition::Failed(reason) => {
                if self.is_healthy() {
                    self.unhealthy_since = now;
                }
                if self.config.leaseless() || self.journal_reachable(now) {
                    self.bad_probes = self.bad_probes.saturating_add(1);
                }
                self.reason = reason;
            }
        }
        self.advance(now);
    }

    /// Sets whether the driver is ready to claim the journal immediately. The default is true. A
    /// NameNode that is still loading the namespace is not ready, and must not take the lease while
    /// a ready NameNode could use it. This has no effect on a NameNode that already has the active
    /// role.
    pub fn handle_ready(&mut self, now: Tick, ready: bool) {
        self.check_lease_expiry(now);
        self.ready = ready;
        self.advance(now);
    }

    /// Sets the reason that this NameNode must not become active, even by force
    /// (`ha.not_become_active_in_safe_mode`). Pass `None` to lift the restriction. This has no
    /// effect on a NameNode that already has the active role or is claiming it.
    pub fn handle_barred(&mut self, now: Tick, reason: Option<String>) {
        self.check_lease_expiry(now);
        self.barred = reason;
        self.advance(now);
    }

    /// Records whether this NameNode is in safe mode. Call this with every health check, and as soon
    /// as an operator changes it.
    pub fn handle_safe_mode(&mut self, now: Tick, safe_mode: SafeMode) {
        self.check_lease_expiry(now);
        self.safe_mode = safe_mode;
        self.advance(now);
    }

    /// Returns whether this NameNode is in safe mode, and should let a ready peer win the election.
    pub(super) fn defers_to_peer(&self, now: Tick) -> bool {
        let defers = match self.safe_mode {
            SafeMode::Off => false,
            SafeMode::Startup => true,
            // The last active comes back after an outage, and so does its safe mode.
            SafeMode::Held => self.lease.promised() > self.last_epoch,
        };
        defers && self.eligible_peers(now).next().is_some()
    }

    /// Returns whether there have been fewer than [`super::ControllerConfig::bad_probes`]
    /// consecutive failed health checks.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.bad_probes < self.config.bad_probes
    }

    /// Returns whether this NameNode is healthy or merely [impaired](Condition::Impaired).
    pub(super) fn is_able(&self) -> bool {
        self.is_healthy() || self.can_serve
    }

    /// Returns whether the driver has stopped reporting its health. Always returns `false` in
    /// leaseless mode, where a hang triggers no action.
    pub(super) fn is_hung(&self, now: Tick) -> bool {
        !self.config.leaseless() && now >= self.probed_at.after_ms(self.config.hang_ms)
    }

    /// Why the last health check failed, or an empty string if it passed.
    #[must_use]
    pub fn health_reason(&self) -> &str {
        &self.reason
    }

    /// Records how many DataNodes are sending heartbeats to this NameNode. Pass `None` while the
    /// namespace is loading. Call this before each health check.
    pub fn handle_datanodes(&mut self, now: Tick, count: Option<u64>) {
        let is_short = count.is_some_and(|count| 2 * count < self.peer_datanodes());
        let had_enough = 2 * self.datanodes >= self.peer_datanodes();
        let grace_ms = if had_enough {
            DATANODE_LOSS_GRACE_MS
        } else {
            DATANODE_GRACE_MS
        };
        let at = self.short_of_datanodes_at.unwrap_or(now.after_ms(grace_ms));
        self.short_of_datanodes_at = is_short.then_some(at);
        self.datanodes = count.unwrap_or(0);
        self.loaded_at = count.map(|_| self.loaded_at.unwrap_or(now));
        self.has_had_all_datanodes = count.is_some_and(|count| {
            self.has_had_all_datanodes || self.active_datanodes().is_some_and(|it| count >= it)
        });
    }

    /// Returns the number of responsive DataNodes according to an active peer that is healthy and
    /// out of safe mode. A starting standby that has as many has nothing more to wait for.
    #[must_use]
    pub fn active_datanodes(&self) -> Option<u64> {
        let mut reports = self.peers.iter().filter_map(|peer| peer.health.as_ref());
        let (_, active) =
            reports.find(|(_, it)| it.state == HaState::Active && it.healthy && it.ready)?;
        Some(active.datanodes).filter(|count| *count > 0)
    }

    /// Returns whether this NameNode has just started, and the active may have more than its
    /// `count` DataNodes.
    #[must_use]
    pub fn awaits_datanodes(&self, now: Tick, count: u64) -> bool {
        let limit_ms = match self.active_datanodes() {
            Some(expected) if count < expected => DATANODE_GRACE_MS,
            // The first health probe usually fails, because it precedes the connection. Leave time
            // for the answer to the second.
            None if self.peers.iter().any(|it| it.health.is_none()) => {
                self.config.probe_interval_ms * 3 / 2
            }
            _ => return false,
        };
        !self.has_had_all_datanodes && self.loaded_at.is_none_or(|at| now.ms_since(at) < limit_ms)
    }

    /// Returns the bytes of the largest namespace that every peer is known to have memory for.
    #[must_use]
    pub fn peer_namespace_budget(&self) -> Option<u64> {
        let budget = |peer: &Peer| {
            let ceiling = peer.health.as_ref().and_then(|it| it.1.namespace_ceiling);
            ceiling.or(peer.namespace_share)
        };
        let smallest = self.peers.iter().filter_map(budget).min();
        smallest.filter(|_| !Planted::IgnorePeerMemory.is_on())
    }

    /// Returns the largest number of responsive DataNodes that any peer reports.
    #[must_use]
    pub fn peer_datanodes(&self) -> u64 {
        let reports = self.peers.iter().filter_map(|peer| peer.health.as_ref());
        reports
            .map(|(_, health)| health.datanodes)
            .max()
            .unwrap_or(0)
    }

    /// Returns whether this NameNode is cut off from most of the DataNodes that a peer
    /// reaches. Only this comparison can reveal DataNodes that have never registered here.
    #[must_use]
    pub fn is_short_of_datanodes(&self, now: Tick) -> bool {
        self.short_of_datanodes_at.is_some_and(|at| at <= now)
    }

    /// Returns the evidence for [`Controller::connection_problem`], for the driver to update.
    pub fn reachability(&mut self) -> &mut Reachability {
        &mut self.reachability
    }

    /// Describes the problem if new clients cannot connect to this NameNode, but can to a peer.
    #[must_use]
    pub fn connection_problem(&self) -> Option<String> {
        let ports = self.reachability.silent_ports().map(|port| match port {
            Port::Quic => "QUIC",
            Port::HadoopRpc => "Hadoop RPC",
            Port::Http => "HTTP",
        });
        let ports = ports.collect::<Vec<_>>().join(" and ");
        (!ports.is_empty()).then(|| {
            alloc::format!(
                "it does not answer new {ports} connections from most JournalNodes, but another NameNode does; check its firewall, clock, certificate and load"
            )
        })
    }

    /// Returns whether a [connection problem](Controller::connection_problem) should only be
    /// reported, because a failover is unlikely to cure it. Otherwise, it is an impairment.
    #[must_use]
    pub fn tolerates_connection_problem(&self, now: Tick) -> bool {
        self.serving_epoch().is_some() && self.reachability.is_excused(now)
    }

    /// Records the longest lease that a JournalNode grants, which is that node's `ha.lease_ttl`.
    pub fn handle_lease_limit(&mut self, jn: Jn, limit_ms: u64) {
        self.lease.links[jn].limit_ms = Some(limit_ms);
    }

    /// Returns an error message if this NameNode requests a longer lease than a majority of
    /// JournalNodes will grant.
    #[must_use]
    pub fn lease_mismatch(&self) -> Option<String> {
        let (ttl_ms, limit_ms) = (self.ttl(), self.lease.limit_ms());
        (ttl_ms > limit_ms).then(|| {
            alloc::format!(
                "it needs a {ttl_ms} ms lease, but the JournalNodes grant only {limit_ms} ms: set ha.lease_ttl to the same value on all hosts"
            )
        })
    }

    /// Returns whether too few JournalNodes are available to grant the lease. A node is available
    /// if it responds and allows the requested lease duration. Unlike
    /// [`Controller::journal_reachable`], this waits for a full call timeout, so that a node that
    /// is merely slow under load still counts as available.
    #[must_use]
    pub fn lacks_grantors(&self, now: Tick) -> bool {
        let timeout_ms = self.config.call_timeout_ms();
        let grantors = self.lease.links.iter().filter(|link| {
            let response = link.last_response.as_ref();
            response.is_some_and(|(at, _)| now < at.after_ms(timeout_ms))
                && link.limit_ms.is_none_or(|limit_ms| self.ttl() <= limit_ms)
        });
        !self.config.leaseless() && grantors.count() < self.lease.majority()
    }

    /// Handles a peer's response to a call.
    pub fn handle_peer_reply(
        &mut self,
        now: Tick,
        peer: &str,
        id: CallTag,
        outcome: Result<Response, Fault>,
    ) {
        self.check_lease_expiry(now);
        match outcome {
            Ok(response) => {
                if matches!(&response, Response::Health { health } if health.state != HaState::Active)
                {
                    self.forget_peer_notices(peer);
                }
                if let Some(it) = self.peers.iter_mut().find(|it| it.name == peer)
                    && it
                        .pending_probe
                        .is_some_and(|(pending_probe, _)| pending_probe == id)
                {
                    it.pending_probe = None;
                    it.probed_at = now;
                    if let Response::Health { health } = response {
                        if !health.healthy && health.state != HaState::Initializing {
                            it.unhealthy_at = Some(now);
                        }
                        it.namespace_share = health.namespace_share;
                        it.health = Some((now, health));
                        it.last_error.clear();
                    }
                    self.peer_probed(now, id);
                }
            }
            Err(fault) => self.peer_failed(now, peer, id, &fault.message),
        }
        self.advance(now);
    }

    /// Handles a call that failed because the peer was unreachable or did not respond.
    pub fn handle_peer_failed(&mut self, now: Tick, peer: &str, id: CallTag, reason: &str) {
        self.check_lease_expiry(now);
        self.peer_failed(now, peer, id, reason);
        self.advance(now);
    }

    fn peer_failed(&mut self, now: Tick, peer: &str, id: CallTag, reason: &str) {
        let Some(it) = self.peers.iter_mut().find(|it| it.name == peer) else {
            return;
        };
        if it
            .pending_probe
            .is_some_and(|(pending_probe, _)| pending_probe == id)
        {
            it.pending_probe = None;
            it.probed_at = now;
            it.health = None;
            it.last_error = reason.to_string();
            self.peer_probed(now, id);
        }
        self.stand_refused(now, id, reason);
    }

    /// Returns whether the peer responded to the last health probe.
    pub(super) fn has_responded(&self, peer: usize) -> bool {
        self.peers[peer].health.is_some()
    }

    /// Returns why the peer cannot take over right now, or `None` if it can.
    pub(super) fn ineligibility_reason(&self, now: Tick, peer: usize) -> Option<String> {
        let it = &self.peers[peer];
        let window = 3 * self.config.probe_interval_ms;
        match &it.health {
            Some((at, health)) if now < at.after_ms(window) => takeover_obstacle(health),
            _ => Some(it.last_error.clone()),
        }
    }

    /// Sends a health probe to a peer and returns the call's tag.
    pub(super) fn probe(&mut self, now: Tick, peer: usize) -> CallTag {
        let id = self.peer_call(peer, Request::GetHealth);
        let interval = self.config.probe_interval_ms;
        let it = &mut self.peers[peer];
        it.pending_probe = Some((id, now.after_ms(2 * interval)));
        it.probe_at = now.after_ms(interval);
        if let Some(Pending::Check {
            peer: checked,
            probe,
            ..
        }) = &mut self.pending
            && *checked == peer
        {
            *probe = id;
        }
        id
    }

    pub(super) fn peer_call(&mut self, peer: usize, request: Request) -> CallTag {
        let id = CallTag(self.next_tag);
        self.next_tag += 1;
        let peer = self.peers[peer].name.clone();
        self.outputs
            .push_back(Output::CallPeer { peer, id, request });
        id
    }

    pub(super) fn advance_health(&mut self, now: Tick) {
        if let Phase::Claiming { epoch, .. } | Phase::Serving { epoch, .. } = self.phase
            && self.is_hung(now)
        {
            self.step_down(now, epoch, StepDownReason::Hung);
        }
        for peer in 0..self.peers.len() {
            if let Some((id, until)) = self.peers[peer].pending_probe
                && until <= now
            {
                let it = &mut self.peers[peer];
                it.pending_probe = None;
                it.probed_at = now;
                it.health = None;
                it.last_error = "no response".to_string();
                self.peer_probed(now, id);
            }
            if self.peers[peer].pending_probe.is_none() && self.peers[peer].probe_at <= now {
                self.probe(now, peer);
            }
        }
        self.consider_yielding(now);
    }

    /// Records whether most DataNodes are silent. Call this with every health check.
    ///
    /// If the standbys are silent too, this NameNode may be on the wrong side of a partition that
    /// spares the JournalNodes, with nobody to hand over to. It then releases the lease once, and
    /// takes it back if no other NameNode does.
    pub fn handle_datanode_loss(&mut self, now: Tick, are_most_silent: bool) {
        self.check_lease_expiry(now);
        let states = || {
            self.peers
                .iter()
                .map(|it| it.health.as_ref().map(|it| it.1.state))
        };
        let is_cut_off = are_most_silent
            && states().any(|it| it.is_none())
            && states().flatten().all(|it| it == HaState::Observer);
        if !is_cut_off {
            self.cut_off_checks = 0;
        } else if let Phase::Serving {
            epoch,
            suspension: None,
            ..
        } = self.phase
            && self.config.automatic
            && !self.config.leaseless()
            && self.pending.is_none()
            && self.safe_mode != SafeMode::Held
            && !Planted::NeverYield.is_on()
        {
            self.cut_off_checks = self.cut_off_checks.saturating_add(1);
            if self.cut_off_checks == self.config.bad_probes {
                self.step_down(now, epoch, StepDownReason::CutOff);
                self.yield_for_health(now);
            }
        }
        self.advance(now);
    }

    /// Hands the active role to a peer that can serve, if this NameNode cannot.
    fn consider_yielding(&mut self, now: Tick) {
        let ahead_since = self.peer_ahead_since.take().unwrap_or(now);
        if !matches!(
            self.phase,
            Phase::Serving {
                suspension: None,
                ..
            }
        ) || self.pending.is_some()
            || Planted::NeverYield.is_on()
        {
            return;
        }
        if !self.is_healthy()
            && let Some(peer) = self.spared_peer(now)
        {
            let reason = alloc::format!("unhealthy: {}", self.reason);
            self.reachability.handle_yield(now);
            self.start_handover(now, None, peer, reason);
        } else if self.safe_mode == SafeMode::Startup && !Planted::KeepRoleInSafeMode.is_on() {
            let ready = self
                .eligible_peers(now)
                .find(|it| self.peers[*it].retry_at <= now);
            self.peer_ahead_since = ready.map(|_| ahead_since);
            if let Some(peer) = ready.filter(|_| now.ms_since(ahead_since) >= SAFE_MODE_SKEW_MS) {
                self.start_handover(now, None, peer, "this NameNode is in safe mode".into());
            }
        }
    }

    /// Returns the peers that can take over without an operator command. In manual mode, there are
    /// none.
    pub(super) fn eligible_peers(&self, now: Tick) -> impl Iterator<Item = usize> {
        (0..self.peers.len()).filter(move |peer| {
            self.config.automatic && self.ineligibility_reason(now, *peer).is_none()
        })
    }

    /// Returns the peers that this NameNode may yield to without ending an operator's safe mode.
    fn successors(&self, now: Tick) -> impl Iterator<Item = usize> {
        (0..self.peers.len()).filter(move |peer| {
            let obstacle = self.ineligibility_reason(now, *peer);
            let is_suitable = if self.safe_mode == SafeMode::Held {
                // If safe mode bars this NameNode from becoming active, it bars the peer too.
                self.barred.is_none() && obstacle.is_some_and(|it| it.contains(MANUAL_SAFE_MODE))
            } else {
                obstacle.is_none()
            };
            self.config.automatic && is_suitable
        })
    }

    /// Returns a successor that evidently does not share the fault that made this NameNode
    /// unhealthy. The peer must have responded since this NameNode became unhealthy, and must not
    /// have been unhealthy recently.
    fn spared_peer(&self, now: Tick) -> Option<usize> {
        self.successors(now).find(|peer| {
            let it = &self.peers[*peer];
            let settled_at = it
                .unhealthy_at
                .map(|at| at.after_ms(self.config.peer_settle_ms));
            it.health
                .as_ref()
                .is_some_and(|(at, _)| *at > self.unhealthy_since)
                && settled_at.is_none_or(|at| at <= now)
                && it.retry_at <= now
        })
    }

    /// Handles a stalled journal: the JournalNodes keep renewing the lease, but no edit has been
    /// acknowledged by a majority for a long time. The role is handed to a healthy peer, which may
    /// have better connectivity to the JournalNodes. If there is no such peer, this NameNode steps
    /// down and stands for election again. A NameNode that needs no lease stays active.
    pub fn handle_journal_stalled(&mut self, now: Tick) {
        self.check_lease_expiry(now);
        if let Phase::Serving { epoch, .. } = self.phase
            && !self.config.leaseless()
        {
            // While this NameNode is serving, the only command that can be pending is a handover
            // that has not started.
            self.cancel_check();
            let peer = self.successors(now).next();
            self.step_down(now, epoch, StepDownReason::JournalStalled);
            if let Some(peer) = peer {
                self.hand_over_to(now, None, peer, epoch);
            }
        }
        self.advance(now);
    }

    /// After a command to step down, keeps this NameNode out of elections until another NameNode is
    /// serving or `rejoin_ms` has passed.
    pub(super) fn yield_on_command(&mut self, now: Tick) {
        self.yielded_on_command = true;
        self.is_reclaiming = false;
        self.yielded_until = now.after_ms(self.config.rejoin_ms);
    }

    /// Lets a NameNode that stepped down on command rejoin elections as soon as another NameNode is
    /// serving. Waiting any longer would delay a failover if the new active failed soon afterward.
    pub(super) fn note_successor(&mut self, now: Tick) {
        let is_serving_successor = |it: super::ActiveHint| it.serving && it.epoch > self.last_epoch;
        if self.is_reclaiming && self.other_active(now).is_some_and(is_serving_successor) {
            self.is_reclaiming = false;
        }
        if self.yielded_on_command
            && self.yielded_until > now
            && self.other_active(now).is_some_and(is_serving_successor)
        {
            self.yielded_until = now;
        }
    }

    /// Stays out of elections for a while after stepping down because of poor health. The delay
    /// grows each time, so that an intermittently unhealthy NameNode does not keep taking the role
    /// back.
    pub(super) fn yield_for_health(&mut self, now: Tick) {
        self.yielded_on_command = false;
        self.yielded_until = now.after_ms(self.yield_delay_ms());
        self.yields = self.yields.saturating_add(1);
    }

    /// Takes the role back from a peer that reported itself ready but did not take over. Every
    /// handover attempt interrupts service, so the next attempt is delayed.
    pub(super) fn note_failed_yield(&mut self, now: Tick, peer: usize) {
        self.is_reclaiming = true;
        self.peers[peer].retry_at = now.after_ms(self.yield_delay_ms());
    }

    fn yield_delay_ms(&self) -> u64 {
        self.config
            .rejoin_ms
            .saturating_mul(1 << self.yields.min(16))
            .min(self.config.rejoin_max_ms)
    }

    /// Resets the rejoin delay to its minimum if this NameNode has been active for a long time.
    pub(super) fn note_end_of_service(&mut self, now: Tick) {
        if let Phase::Serving { since, .. } = self.phase
            && now.ms_since(since) >= self.config.rejoin_max_ms
        {
            self.yields = 0;
        }
    }

    pub(super) fn health_timeout(&self) -> Tick {
        let due = |peer: &Peer| match peer.pending_probe {
            Some((_, until)) => until,
            None => peer.probe_at,
        };
        self.peers.iter().map(due).min().unwrap_or(Tick::NEVER)
    }
}
