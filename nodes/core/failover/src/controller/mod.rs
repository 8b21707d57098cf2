//! The NameNode's side of the election: asks for the lease, renews it, hands it over.
//!
//! The driver reports events with `handle_*`, carries out every [`Output`] in order, and calls
//! [`Controller::handle_timeout`] at [`Controller::poll_timeout`]. From the election to the end of the active role:
//!
//! 1. [`Output::StartClaim`]: a majority granted the lease. The driver claims the journal and reports
//!    [`Controller::handle_claiming`] and [`Controller::handle_claimed`].
//! 2. [`Controller::handle_serving`]: everything is applied. From now on [`Controller::may_serve`] is true while the lease runs.
//! 3. [`Output::StepDown`] or [`Output::HandOver`]: the driver stops and reports [`Controller::handle_resigned`]. It also does so
//!    when it loses the role by itself, as when a newer writer fenced it.
//!
//! A lapsed lease is never continued. Another NameNode may have been active since, so the promises and the recovery of the claim
//! are void, and the next lease needs a new claim with a new epoch.

mod command;
mod config;
mod election;
mod health;
mod lease;
mod output;

pub use config::{ControllerConfig, LEASE_TTL_MS, RENEW_INTERVAL_MS};
pub use output::{
    ActiveHint, CallTag, Command, CommandError, CommandId, Jn, Output, StepDownReason,
};

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use command::Pending;
use hadal_proto::Fault;
use hadal_proto::election::{ActiveView, Refusal, Response};
use hadal_types::{Epoch, HaState, Planted, Random, Tick};
use health::Peer;
use lease::Lease;

/// The controller's state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// Has no lease. Asks for it when it wants to be active and the lease may be free.
    Follower,
    /// Has asked for the lease and waits for a majority of grants.
    Asking { until: Tick },
    /// Holds the lease while the driver claims the journal. The epoch is 0 until the first claim message is sent.
    Claiming { epoch: Epoch, claimed: bool },
    /// Holds the lease and serves.
    Serving { epoch: Epoch, since: Tick },
    /// The driver was told to stop and has not confirmed it. With `hand_over` the role goes to that peer, and the lease is renewed
    /// until then so that nobody else takes it.
    Resigning {
        epoch: Epoch,
        hand_over: Option<usize>,
        until: Tick,
    },
}

/// A NameNode's failover controller.
#[derive(Clone, Debug)]
pub struct Controller {
    config: ControllerConfig,
    phase: Phase,
    lease: Lease,
    /// Number of the present attempt to get the lease. It rises over restarts, too.
    term: u64,
    next_tag: u64,
    random: Random,
    observer: bool,
    /// The driver could start a claim now.
    ready: bool,
    /// Why this NameNode must not become active, if it must not.
    barred: Option<String>,
    /// Manual mode: an operator made this NameNode active, so it stands again after an outage.
    ordered: bool,
    /// The last epoch that this process claimed.
    last_epoch: Epoch,
    peers: Vec<Peer>,
    /// How many health checks in a row have failed.
    bad_probes: u32,
    /// When the driver last reported this NameNode's health.
    probed_at: Tick,
    /// Why the last health check failed; empty if it did not.
    reason: String,
    /// After giving the role up it does not stand for election before this time.
    yielded_until: Tick,
    /// It gave the role up by order, not for ill health.
    yielded_by_order: bool,
    /// How often in a row it gave the role up for ill health.
    yields: u32,
    /// After a failed attempt it does not ask for the lease again before this time.
    backoff_until: Tick,
    /// When the JournalNodes are next asked who is active.
    ask_at: Tick,
    /// When the lease is next renewed.
    renew_at: Tick,
    /// When a follower that wants the role should ask for the lease; `NEVER` if it does not want it.
    ready_at: Tick,
    /// Since when a majority of JournalNodes has answered without a break.
    reachable_since: Option<Tick>,
    /// Since when a majority says that nobody holds the lease.
    vacant_since: Option<Tick>,
    /// When another NameNode last renewed its lease, according to the JournalNodes.
    other_renewed: Option<Tick>,
    /// How often the lease lapsed, and from when on that is counted.
    lapses: (u32, Tick),
    pending: Option<Pending>,
    outputs: VecDeque<Output>,
}

impl Controller {
    /// A controller in a process that starts now. `seed` randomises its back-offs.
    ///
    /// # Panics
    /// When the configuration names no JournalNode.
    #[must_use]
    pub fn new(config: ControllerConfig, seed: u64, now: Tick) -> Self {
        assert!(!config.journalnodes.is_empty(), "no JournalNodes");
        let lease = Lease::new(config.journalnodes.len(), config.lease_ttl_ms);
        let peers = config.peers.iter().cloned().map(Peer::new).collect();
        let mut controller = Self {
            phase: Phase::Follower,
            lease,
            term: config.starts << 32,
            next_tag: 0,
            random: Random::new(seed),
            observer: false,
            ready: true,
            barred: None,
            ordered: false,
            last_epoch: Epoch(0),
            peers,
            bad_probes: 0,
            probed_at: now,
            reason: String::new(),
            yielded_until: Tick(0),
            yielded_by_order: false,
            yields: 0,
            backoff_until: now,
            ask_at: now,
            renew_at: Tick::NEVER,
            ready_at: Tick::NEVER,
            reachable_since: None,
            vacant_since: None,
            other_renewed: None,
            lapses: (0, now),
            pending: None,
            outputs: VecDeque::new(),
            config,
        };
        controller.advance(now);
        controller
    }

    /// A JournalNode answered.
    pub fn handle_reply(
        &mut self,
        now: Tick,
        jn: Jn,
        id: CallTag,
        outcome: Result<Response, Fault>,
    ) {
        self.note_lapse(now);
        let Some(sent) = self.lease.take(jn, id) else {
            return;
        };
        let asked_now = sent.lease && sent.term == self.term;
        match outcome {
            Ok(response) => {
                let (granted, refusal, view) = match response {
                    Response::Granted { view } => (true, None, view),
                    Response::Refused { refusal, view } => (false, Some(refusal), view),
                    Response::View { view } => (false, None, view),
                };
                self.note_renewal(now, &view);
                let too_early = refusal.as_ref().is_some_and(|it| is_too_early(it, &view));
                let link = &mut self.lease.links[jn];
                if asked_now {
                    link.too_early = too_early;
                }
                link.heard = Some((now, view));
                link.trouble = None;
                if granted && asked_now && self.wants_renewal(now) {
                    let counted = if Planted::CountFromReceive.is_on() {
                        now
                    } else {
                        sent.at
                    };
                    self.lease.granted(jn, counted);
                }
                if let Some(refusal) = refusal {
                    self.refused(jn, asked_now, refusal);
                }
            }
            Err(fault) => {
                let link = &mut self.lease.links[jn];
                link.trouble = Some(fault.message);
                link.heard = None;
                link.refused |= asked_now;
            }
        }
        self.advance(now);
    }

    /// Derives the time of another NameNode's last renewal from the time its lease has left.
    fn note_renewal(&mut self, now: Tick, view: &ActiveView) {
        if !view.holder.is_empty() && view.holder != self.config.name {
            let age_ms = u64::from(self.config.lease_ttl_ms.saturating_sub(view.left_ms));
            let renewed = Tick(now.0.saturating_sub(age_ms * 1_000_000));
            self.other_renewed = self.other_renewed.max(Some(renewed));
        }
    }

    /// When another NameNode last renewed its lease, so about when it died. For logs; `None` when no other held the lease.
    #[must_use]
    pub fn other_renewed(&self) -> Option<Tick> {
        self.other_renewed
    }

    /// A JournalNode refused a request. With `asked_now` it was one for the lease, in the present term.
    fn refused(&mut self, jn: Jn, asked_now: bool, refusal: Refusal) {
        if let Refusal::Stale { term, .. } = refusal {
            if term > self.term {
                // The durable start count was lost, so this term is below an earlier one. Continue above it, or the JournalNodes
                // would ignore this NameNode for ever.
                self.lease.links[jn].refused = true;
                if matches!(self.phase, Phase::Follower | Phase::Asking { .. }) {
                    self.next_term_above(term);
                }
            }
            return;
        }
        if asked_now {
            self.lease.links[jn].refused = true;
        }
    }

    /// A call could not be sent, or was not answered.
    pub fn handle_call_failed(&mut self, now: Tick, jn: Jn, id: CallTag, reason: &str) {
        self.note_lapse(now);
        if let Some(sent) = self.lease.take(jn, id) {
            let link = &mut self.lease.links[jn];
            link.trouble = Some(reason.to_string());
            link.refused |= sent.lease && sent.term == self.term;
        }
        self.advance(now);
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Tick) {
        self.note_lapse(now);
        self.advance(now);
    }

    /// The claim is about to ask JournalNodes to promise `epoch`. Call this before the first message is sent, because every renewal
    /// must carry the epoch from then on, and again if the claim proposes a higher one. Repeated calls change nothing.
    pub fn handle_claiming(&mut self, now: Tick, epoch: Epoch) {
        self.note_lapse(now);
        if let Phase::Claiming { epoch: ours, .. } = self.phase
            && epoch > ours
        {
            self.phase = Phase::Claiming {
                epoch,
                claimed: false,
            };
            self.renew_at = now;
        }
        self.advance(now);
    }

    /// A majority promised `epoch`, and the end of the log is recovered. The driver now applies the missing edits.
    pub fn handle_claimed(&mut self, now: Tick, epoch: Epoch) {
        self.note_lapse(now);
        if let Phase::Claiming { epoch: ours, .. } = self.phase
            && (ours == epoch || self.config.leaseless())
        {
            self.phase = Phase::Claiming {
                epoch,
                claimed: true,
            };
            self.last_epoch = epoch;
        }
        self.advance(now);
    }

    /// The claim failed, or the missing edits could not be applied. The lease is released at once, so that another NameNode can try.
    pub fn handle_claim_failed(&mut self, now: Tick, reason: &str) {
        self.note_lapse(now);
        if let Phase::Claiming { .. } = self.phase {
            self.give_up_claim(now, reason);
        }
        self.advance(now);
    }

    fn give_up_claim(&mut self, now: Tick, reason: &str) {
        self.release(now, None);
        self.phase = Phase::Follower;
        self.back_off(now);
        self.activation_failed(reason);
    }

    /// All edits are applied: calls may be answered in `epoch` from now on, while [`Controller::may_serve`] is true. Returns false
    /// when the lease lapsed meanwhile. Then this claim must not serve, and an [`Output::StepDown`] is waiting.
    pub fn handle_serving(&mut self, now: Tick, epoch: Epoch) -> bool {
        self.note_lapse(now);
        let claimed = Phase::Claiming {
            epoch,
            claimed: true,
        };
        let serves = self.phase == claimed;
        if serves {
            self.phase = Phase::Serving { epoch, since: now };
            self.renew_at = now;
            self.activated();
        } else if let Phase::Claiming { .. } = self.phase {
            // The driver did not report this epoch as claimed, so it must not serve in it.
            self.give_up_claim(now, "it was about to serve in an epoch it had not claimed");
        }
        self.advance(now);
        serves
    }

    /// The driver has stopped serving and writing: after [`Output::StepDown`] or [`Output::HandOver`], or by itself. Only now the
    /// lease is released.
    pub fn handle_resigned(&mut self, now: Tick) {
        self.note_lapse(now);
        let hand_over = match self.phase {
            Phase::Resigning { hand_over, .. } => hand_over,
            Phase::Claiming { .. } | Phase::Serving { .. } => None,
            Phase::Follower | Phase::Asking { .. } => return,
        };
        let to = hand_over.map(|peer| self.peers[peer].name.clone());
        self.release(now, to.as_deref());
        self.phase = Phase::Follower;
        self.back_off(now);
        self.resigned(now, hand_over);
        self.advance(now);
    }

    /// When [`Controller::handle_timeout`] must be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Tick {
        let phase = match self.phase {
            _ if self.config.leaseless() => match self.phase {
                Phase::Follower => self.ready_at,
                _ => Tick::NEVER,
            },
            Phase::Follower => self.ask_at.min(self.ready_at),
            Phase::Asking { until } => self.ask_at.min(until).min(self.renew_at),
            Phase::Claiming { .. } | Phase::Serving { .. } => {
                let end = self.lease.end().unwrap_or(Tick(0));
                if Planted::ResumeAfterLapse.is_on() {
                    self.renew_at
                } else {
                    self.renew_at.min(end)
                }
            }
            Phase::Resigning {
                hand_over: Some(_),
                until,
                ..
            } if self.renew_at < until => self.ask_at.min(self.renew_at),
            Phase::Resigning { .. } => self.ask_at,
        };
        let hand_over = match self.phase {
            Phase::Resigning {
                hand_over: Some(_),
                until,
                ..
            } => until,
            _ => Tick::NEVER,
        };
        phase
            .min(hand_over)
            .min(self.health_timeout())
            .min(self.command_timeout())
    }

    /// The next output for the driver.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Whether this NameNode holds the lease at `now`. Always true for a holder that needs no lease.
    #[must_use]
    pub fn holds_lease(&self, now: Tick) -> bool {
        match self.phase {
            Phase::Claiming { .. } | Phase::Serving { .. } => self.lease_runs(now),
            Phase::Follower | Phase::Asking { .. } | Phase::Resigning { .. } => false,
        }
    }

    /// Whether a call may be answered that is evaluated in serving epoch `epoch`.
    ///
    /// Check it after the request was read, and evaluate the request without an `await` in between. Otherwise the lease can lapse
    /// and another NameNode can write between check and evaluation, and the answer is stale. The answer itself may be sent later.
    #[must_use]
    pub fn may_serve(&self, now: Tick, epoch: Epoch) -> bool {
        match self.phase {
            Phase::Serving { epoch: ours, .. } => ours == epoch && self.lease_runs(now),
            Phase::Resigning { epoch: ours, .. } => {
                Planted::ServeWhileReleasing.is_on() && ours == epoch && self.lease_runs(now)
            }
            Phase::Follower | Phase::Asking { .. } | Phase::Claiming { .. } => false,
        }
    }

    /// Whether it is a candidate: it asks for the lease, or holds it and claims the journal.
    #[must_use]
    pub fn is_candidate(&self) -> bool {
        matches!(self.phase, Phase::Asking { .. } | Phase::Claiming { .. })
    }

    /// The epoch in which it serves; `None` if it does not. The lease may have lapsed since the last event: check
    /// [`Controller::may_serve`] before an answer.
    #[must_use]
    pub fn serving_epoch(&self) -> Option<Epoch> {
        match self.phase {
            Phase::Serving { epoch, .. } => Some(epoch),
            _ => None,
        }
    }

    /// Until when the lease may be relied on, on this machine's clock.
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

    /// The state of this NameNode. It is active only while it serves.
    #[must_use]
    pub fn state(&self) -> HaState {
        match self.phase {
            Phase::Serving { .. } => HaState::Active,
            _ if self.observer => HaState::Observer,
            _ => HaState::Standby,
        }
    }

    /// Whether a majority of JournalNodes answered within the last lease duration.
    #[must_use]
    pub fn journal_reachable(&self, now: Tick) -> bool {
        self.lease.fresh(now, self.ttl()).count() >= self.lease.majority()
    }

    /// The JournalNodes that have not answered for the duration of a lease: name and reason.
    #[must_use]
    pub fn silent_journalnodes(&self, now: Tick) -> Vec<(String, String)> {
        let fresh = |at: Tick| now < at.after_ms(self.ttl());
        let links = self.config.journalnodes.iter().zip(&self.lease.links);
        links
            .filter(|(_, link)| !link.heard.as_ref().is_some_and(|(at, _)| fresh(*at)))
            .map(|(name, link)| {
                let reason = link.trouble.clone();
                (name.clone(), reason.unwrap_or_else(|| "no answer".into()))
            })
            .collect()
    }

    /// The active NameNode according to the latest answers of the JournalNodes. If they disagree, the newest epoch wins.
    #[must_use]
    pub fn active_hint(&self, now: Tick) -> Option<ActiveHint> {
        if let Phase::Serving { epoch, .. } = self.phase
            && self.lease_runs(now)
        {
            return Some(ActiveHint {
                name: self.config.name.clone(),
                epoch,
                serving: true,
            });
        }
        self.other_active(now)
    }

    /// As [`Controller::active_hint`], but only other NameNodes.
    fn other_active(&self, now: Tick) -> Option<ActiveHint> {
        let held = |(at, view): &(Tick, &hadal_proto::election::ActiveView)| {
            !view.holder.is_empty()
                && view.holder != self.config.name
                && now < at.after_ms(u64::from(view.left_ms))
        };
        let views = self.lease.fresh(now, self.ttl()).filter(held);
        let newest = views.max_by_key(|(at, view)| (view.epoch, view.serving, *at));
        newest.map(|(_, view)| ActiveHint {
            name: view.holder.clone(),
            epoch: view.epoch,
            serving: view.serving,
        })
    }

    /// One line for operators: the state of this NameNode and the reason.
    #[must_use]
    pub fn state_line(&self, now: Tick) -> String {
        let left = |controller: &Self| {
            let end = controller.lease_end().unwrap_or(Tick(0));
            match end {
                Tick::NEVER if self.config.alone => "alone, no lease needed".to_string(),
                Tick::NEVER => "without a lease, on a shared directory".to_string(),
                end => format!("{} ms of the lease left", end.ms_since(now)),
            }
        };
        let mut line = match self.phase {
            Phase::Serving { epoch, .. } => format!("active in epoch {epoch}, {}", left(self)),
            Phase::Claiming { epoch, .. } => {
                format!("claiming the journal in epoch {epoch}, {}", left(self))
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
                None => line += ", nobody is known to be active",
            }
        }
        if !self.is_healthy() {
            line += &format!(", unhealthy: {}", self.reason);
        }
        if let Some(reason) = &self.barred {
            line += &format!(", not to become active: {reason}");
        }
        let silent = self.silent_journalnodes(now);
        if !self.config.leaseless() && !silent.is_empty() {
            line += ", JournalNodes not heard:";
            for (name, reason) in silent {
                line += &format!(" {name} ({reason})");
            }
        }
        line
    }

    fn ttl(&self) -> u64 {
        u64::from(self.config.lease_ttl_ms)
    }

    fn lease_runs(&self, now: Tick) -> bool {
        self.config.leaseless() || self.lease.end().is_some_and(|end| now < end)
    }
}

/// Whether the request only came too early: an old active's lease, a reservation or the start-up silence has not ended yet. The
/// lease of a NameNode that does not serve is different: it belongs to another candidate.
fn is_too_early(refusal: &Refusal, view: &ActiveView) -> bool {
    let runs = match refusal {
        Refusal::Held => view.serving,
        Refusal::Reserved | Refusal::Silence => true,
        Refusal::OwnerFirst | Refusal::BelowPromise | Refusal::Stale { .. } => false,
    };
    runs && view.free_in_ms > 0
}
