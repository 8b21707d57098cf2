//! Rides out a short pause or cut. The active NameNode suspends service when its lease lapses, and
//! resumes in the same epoch. Meanwhile, the standbys wait for it unless its process is gone.

use super::output::{CallTag, Output, StepDownReason};
use super::{Controller, Phase};
use crate::timing::SILENCE_MS;
use hadal_proto::election::ActiveView;
use hadal_types::{Planted, Tick};

/// The window over which lease expirations are counted, so that frequent expirations can be
/// reported to the operator. On a CPU-starved host, the lease expires repeatedly, and only an
/// operator can fix that.
const LAPSE_WINDOW_MS: u64 = 600_000;
/// The shortest time for which a NameNode tries to resume. Standbys do not wait beyond a long
/// lease, but they may have been paused too.
const SUSPENSION_MIN_MS: u64 = 500;

/// The state of an active NameNode whose lease has lapsed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Suspension {
    lapsed_at: Tick,
    /// When to give up and step down.
    pub(super) until: Tick,
    /// The first call since the lease became valid again, or `None` while it is not valid.
    confirmation: Option<CallTag>,
}

/// Counts lease expirations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lapses {
    total: u64,
    in_window: u32,
    window_start: Tick,
}

impl Lapses {
    fn count(&mut self, now: Tick) {
        if self.total == 0 || now.ms_since(self.window_start) >= LAPSE_WINDOW_MS {
            (self.in_window, self.window_start) = (0, now);
        }
        self.in_window += 1;
        self.total += 1;
    }
}

impl Controller {
    /// Suspends service or voids a claim if the lease has expired. Every `handle_*` method calls
    /// this first. Without that check, a grant that arrives after the expiration would extend the
    /// lease, even though another NameNode may have been active in between.
    pub(super) fn check_lease_expiry(&mut self, now: Tick) {
        if self.lease_is_valid(now) || Planted::ResumeAfterLapse.is_on() {
            return;
        }
        let limit_ms = SILENCE_MS.saturating_sub(self.ttl()).max(SUSPENSION_MIN_MS);
        match &mut self.phase {
            Phase::Serving {
                suspension: Some(it),
                ..
            } => it.confirmation = None,
            Phase::Serving { suspension, .. } if !Planted::StepDownOnLapse.is_on() => {
                *suspension = Some(Suspension {
                    lapsed_at: self.lease.end().unwrap_or(now),
                    // Counted from now, since a paused process has had no chance to renew.
                    until: now.after_ms(limit_ms),
                    confirmation: None,
                });
                self.lapses.count(now);
            }
            &mut (Phase::Claiming { epoch, .. } | Phase::Serving { epoch, .. }) => {
                self.lapses.count(now);
                self.step_down(now, epoch, self.lapse_reason(now));
            }
            Phase::Follower | Phase::Asking { .. } | Phase::Resigning { .. } => {}
        }
    }

    /// Resumes service, or steps down if this NameNode has been replaced or has waited too long.
    pub(super) fn advance_suspension(&mut self, now: Tick) {
        let Phase::Serving {
            epoch,
            since,
            suspension: Some(mut it),
        } = self.phase
        else {
            return;
        };
        let cause = self.lapse_reason(now);
        if self.lease.promised() > epoch || it.until <= now {
            return self.step_down(now, epoch, cause);
        }
        if !self.lease_is_valid(now) {
            return;
        }
        // These grants exclude other NameNodes from now on, but one may have come and gone between
        // two of them. It left its epoch on a majority, which a second round cannot miss.
        let first = *it.confirmation.get_or_insert_with(|| {
            self.renew_at = now;
            CallTag(self.next_tag)
        });
        let is_confirmed = self.lease.is_granted_since(first) || Planted::ResumeUnconfirmed.is_on();
        if is_confirmed {
            let after_ms = now.ms_since(it.lapsed_at);
            self.outputs.push_back(Output::Resumed { after_ms, cause });
        }
        let suspension = (!is_confirmed).then_some(it);
        self.phase = Phase::Serving {
            epoch,
            since,
            suspension,
        };
    }

    fn lapse_reason(&self, now: Tick) -> StepDownReason {
        StepDownReason::LeaseLapsed {
            times: self.lapses.in_window,
            timing: self.timing(now),
        }
    }

    /// Returns how often this process's lease has expired.
    #[must_use]
    pub fn lease_lapses(&self) -> u64 {
        self.lapses.total
    }

    /// Returns whether this NameNode is active but must not serve until it has its lease back. The
    /// driver should hold calls, because it resumes or steps down within [`SILENCE_MS`].
    #[must_use]
    pub fn is_suspended(&self, now: Tick) -> bool {
        self.serving_epoch()
            .is_some_and(|epoch| !self.may_serve(now, epoch))
    }

    /// Records that a peer's host has refused or reset a connection. A firewall can do the same, so
    /// this only ends the grace period, and never shortens the lease.
    pub fn handle_peer_gone(&mut self, now: Tick, peer: &str) {
        self.check_lease_expiry(now);
        if let Some(it) = self.peers.iter_mut().find(|it| it.name == peer) {
            it.gone_at = Some(now);
        }
        self.advance(now);
    }

    /// Returns until when to wait for the active NameNode, going by a view that arrived at `at`.
    pub(super) fn grace_end(&self, at: Tick, view: &ActiveView) -> Option<Tick> {
        let peer = self.peers.iter().find(|it| it.name == view.grace_for)?;
        let end = at.after_ms(u64::from(view.grace_ms));
        // A renewal disproves any earlier report.
        let is_gone = peer.gone_at.is_some_and(|at| at.after_ms(SILENCE_MS) > end);
        let waits = !is_gone && !self.is_activating() && !Planted::NoGraceForSilence.is_on();
        waits.then_some(end)
    }

    /// Has the driver check on an active NameNode that has missed two renewals, so that the result
    /// is known by the time that its lease expires.
    pub(super) fn check_overdue_holder(&mut self, now: Tick) {
        if now < self.check_at || self.observer || !self.config.automatic {
            return;
        }
        let interval_ms = self.config.renew_interval_ms;
        let views = self.lease.fresh(now, self.ttl());
        let ends =
            views.filter_map(|(at, view)| Some((self.grace_end(at, view)?, &view.grace_for)));
        if let Some((end, peer)) = ends.max()
            && SILENCE_MS.saturating_sub(end.ms_since(now)) >= interval_ms * 5 / 2
        {
            self.outputs
                .push_back(Output::CheckPeer { peer: peer.clone() });
            self.check_at = now.after_ms(interval_ms / 2);
        }
    }
}
