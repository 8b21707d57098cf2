//! Acquires, renews and releases the lease.

use super::command::Pending;
use super::lease::{Link, Sent};
use super::output::{CallTag, Jn, Output, StepDownReason};
use super::{Controller, Phase};
use crate::timing::LeaseFit;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use hadal_proto::election::{Call, LeaseRequest, Request};
use hadal_types::{Epoch, Planted, Tick};

impl Controller {
    pub(super) fn step_down(&mut self, now: Tick, epoch: Epoch, reason: StepDownReason) {
        self.note_end_of_service(now);
        self.phase = Phase::Resigning {
            epoch,
            handover: None,
            until: now,
        };
        self.outputs.push_back(Output::StepDown { reason });
    }

    /// Returns whether the lease should be renewed. Incoming grants are accepted only while this is
    /// true.
    pub(super) fn wants_renewal(&self, now: Tick) -> bool {
        match self.phase {
            Phase::Asking { .. } | Phase::Claiming { .. } | Phase::Serving { .. } => true,
            Phase::Resigning {
                handover, until, ..
            } => handover.is_some() && now < until,
            Phase::Follower => false,
        }
    }

    /// Acts on the current time and the latest responses. Every `handle_*` method calls this last.
    pub(super) fn advance(&mut self, now: Tick) {
        self.advance_suspension(now);
        self.note_reachable(now);
        self.note_successor(now);
        self.advance_command(now);
        self.advance_handover(now);
        match self.phase {
            Phase::Follower => {
                self.check_overdue_holder(now);
                self.ready_at = if self.wants_role(now) {
                    self.free_at(now)
                } else {
                    Tick::NEVER
                };
                if self.ready_at <= now {
                    self.ready_at = Tick::NEVER;
                    self.request_lease(now);
                }
            }
            Phase::Asking { until } => self.count_grants(now, until),
            Phase::Claiming { .. } | Phase::Serving { .. } | Phase::Resigning { .. } => {}
        }
        self.advance_health(now);
        self.advance_stop(now);
        if self.config.leaseless() {
            return;
        }
        if self.wants_renewal(now) && self.renew_at <= now {
            self.send_leases(now);
        }
        if matches!(
            self.phase,
            Phase::Follower | Phase::Resigning { .. } | Phase::Asking { .. }
        ) && self.ask_at <= now
        {
            let interval = self.config.renew_interval_ms;
            // During a handover, the successor polls more often so that it sees its lease
            // reservation as soon as possible.
            let poll_fast = self.is_activating();
            self.ask_at = now.after_ms(if poll_fast {
                interval.div_ceil(5)
            } else {
                interval
            });
            for jn in 0..self.lease.links.len() {
                self.call(now, jn, Call::Ask);
            }
        }
    }

    /// Tracks how long a majority of JournalNodes has been reachable and how long the lease has
    /// been free.
    fn note_reachable(&mut self, now: Tick) {
        if self.journal_reachable(now) {
            self.reachable_since.get_or_insert(now);
        } else {
            self.reachable_since = None;
        }
        let is_self_or_empty = |name: &str| name.is_empty() || name == self.config.name;
        let vacant = self.lease.fresh(now, self.ttl()).filter(|(at, view)| {
            self.grace_end(*at, view).is_none()
                && is_self_or_empty(&view.holder)
                && is_self_or_empty(&view.reserved_for)
        });
        let has_majority = vacant.count() >= self.lease.majority();
        if has_majority && matches!(self.phase, Phase::Follower | Phase::Asking { .. }) {
            self.vacant_since.get_or_insert(now);
        } else {
            self.vacant_since = None;
        }
    }

    /// Returns whether the lease has been free for two lease durations, which suggests that no
    /// other NameNode wants it.
    pub(super) fn is_vacant(&self, now: Tick) -> bool {
        self.vacant_since
            .is_some_and(|since| since.after_ms(2 * self.ttl()) <= now)
    }

    /// Returns whether this NameNode should stand for election.
    fn wants_role(&self, now: Tick) -> bool {
        // A NameNode whose serving thread is hung would hold the lease without ever using it.
        if !self.ready || self.stop.is_some() || self.barred.is_some() || self.is_hung(now) {
            return false;
        }
        match &self.pending {
            Some(Pending::Activate { .. }) => return true,
            Some(Pending::Handover { .. } | Pending::Demote { .. }) => return false,
            Some(Pending::Check { .. }) | None => {}
        }
        if self.observer {
            return false;
        }
        if self.config.shared_directory {
            return false;
        }
        if self.config.alone {
            return true;
        }
        if !self.config.automatic {
            return self.manually_activated;
        }
        let is_first_choice =
            self.is_healthy() && self.yielded_until <= now && !self.defers_to_peer(now);
        // After a failed handover, do not wait for the lease to become vacant. That never happens
        // if the successor keeps acquiring the lease and then failing to claim the journal.
        is_first_choice || self.is_able() && (self.is_reclaiming || self.is_vacant(now))
    }

    /// Returns when a majority is expected to grant the lease, or [`Tick::NEVER`] if no majority is
    /// responding.
    fn free_at(&self, now: Tick) -> Tick {
        if self.config.leaseless() {
            return self.backoff_until;
        }
        let Some(since) = self.reachable_since else {
            return Tick::NEVER;
        };
        let promised = self.lease.promised();
        let reserved = |(_, view): (Tick, &hadal_proto::election::ActiveView)| {
            view.reserved_for == self.config.name
        };
        let has_priority =
            promised <= self.last_epoch || self.lease.fresh(now, self.ttl()).any(reserved);
        let mut free: Vec<Tick> = self
            .lease
            .fresh(now, self.ttl())
            .map(|(at, view)| {
                let owner_first = if has_priority { 0 } else { view.owner_first_ms };
                let free = at.after_ms(u64::from(view.free_in_ms.max(owner_first)));
                self.grace_end(at, view).map_or(free, |end| end.max(free))
            })
            .collect();
        free.sort_unstable();
        let Some(free) = free.get(self.lease.majority() - 1) else {
            return Tick::NEVER;
        };
        // After an outage, the NameNode that claimed the last epoch requests the lease first, so
        // that the active role does not move.
        let earliest_request = if has_priority {
            since
        } else {
            since.after_ms(self.ttl())
        };
        (*free).max(earliest_request).max(self.backoff_until)
    }

    fn request_lease(&mut self, now: Tick) {
        if self.config.leaseless() {
            self.start_claim();
            return;
        }
        self.next_term_above(self.term);
        self.phase = Phase::Asking {
            until: now.after_ms(self.timing(now).election_timeout_ms()),
        };
        self.send_leases(now);
    }

    pub(super) fn next_term_above(&mut self, term: u64) {
        self.term = term + 1;
        self.lease.start_term();
    }

    fn count_grants(&mut self, now: Tick, until: Tick) {
        if self.lease_is_valid(now) {
            self.start_claim();
            return;
        }
        let nodes = self.lease.links.len();
        let majority_impossible = self.lease.refusals() > nodes - self.lease.majority();
        if majority_impossible && until > now && self.wants_role(now) && self.lease.came_too_early()
        {
            // The JournalNodes' clocks are slightly slower than ours, so our request arrived before
            // they considered the old lease expired. No other candidate is competing, so a random
            // backoff would only prolong the failover. The responses say when to retry.
            self.release(now, None);
            self.phase = Phase::Follower;
        } else if !self.wants_role(now) {
            self.stop_requesting_lease(now);
        } else if majority_impossible || until <= now {
            let reason = self.election_summary(now);
            self.outputs.push_back(Output::ElectionFailed { reason });
            self.stop_requesting_lease(now);
        }
    }

    /// Describes how each JournalNode answered the current term's lease requests.
    fn election_summary(&self, now: Tick) -> String {
        let answer = |(name, link): (&String, &Link)| {
            let holder = link.last_response.as_ref().map(|(_, view)| &view.holder);
            match (&link.last_error, holder) {
                _ if link.acked.is_some() => format!("{name} granted it"),
                (Some(error), _) => format!("{name} failed ({error})"),
                (None, Some(holder)) if link.refused && !holder.is_empty() => {
                    format!("{name} has granted it to {holder}")
                }
                _ if link.refused => format!("{name} refused"),
                _ => format!("{name} did not respond in time"),
            }
        };
        let links = self.config.journalnodes.iter().zip(&self.lease.links);
        let answers = links.map(answer).collect::<Vec<_>>().join(", ");
        match self.timing(now) {
            timing if timing.fit() == LeaseFit::Ample => answers,
            timing => format!("{answers}; {timing}"),
        }
    }

    fn start_claim(&mut self) {
        self.phase = Phase::Claiming {
            epoch: Epoch(0),
            claimed: false,
        };
        self.outputs.push_back(Output::StartClaim);
    }

    /// Delays the next attempt by a random time of up to one lease duration, so that two candidates
    /// do not collide again.
    pub(super) fn back_off(&mut self, now: Tick) {
        let wait = self.random.next_u64() % self.ttl().max(1);
        self.backoff_until = now.after_ms(wait + 1);
        self.ask_at = self.ask_at.min(now.after_ms(1));
    }

    fn send_leases(&mut self, now: Tick) {
        let timing = self.timing(now);
        self.renew_at = now.after_ms(timing.renew_interval_ms(self.config.renew_interval_ms));
        let (epoch, serving) = match self.phase {
            Phase::Claiming { epoch, .. } => (epoch, false),
            Phase::Serving { epoch, .. } => (epoch, true),
            Phase::Resigning { epoch, .. } => (epoch, false),
            Phase::Follower | Phase::Asking { .. } => (Epoch(0), false),
        };
        self.send_notices(now);
        for jn in 0..self.lease.links.len() {
            let lease = LeaseRequest {
                term: self.term,
                seq: self.next_tag,
                ttl_ms: self.config.lease_ttl_ms,
                epoch,
                last_epoch: self.last_epoch,
                serving,
                notice: None,
            };
            self.call(now, jn, Call::Lease { lease });
        }
    }

    /// Releases all grants for this term. If `to` is set, also reserves the lease for that
    /// NameNode. The message goes to every JournalNode that was sent a lease request, because a
    /// node may have granted the lease even though its response has not arrived.
    pub(super) fn release(&mut self, now: Tick, to: Option<&str>) {
        if self.config.leaseless() {
            return;
        }
        for jn in 0..self.lease.links.len() {
            if !self.lease.links[jn].requested {
                continue;
            }
            let (term, seq) = (self.term, self.next_tag);
            let call = match to {
                Some(to) => Call::Reserve {
                    term,
                    seq,
                    to: to.to_string(),
                },
                None => Call::Release { term, seq },
            };
            self.call(now, jn, call);
        }
        if !Planted::ServeWhileReleasing.is_on() {
            self.lease.start_term();
        }
    }

    /// Queues a call to a JournalNode. The call's tag doubles as the sequence number in lease
    /// messages, which is why callers read `next_tag` first.
    fn call(&mut self, now: Tick, jn: Jn, call: Call) {
        let id = CallTag(self.next_tag);
        self.next_tag += 1;
        let sent = Sent {
            jn,
            term: self.term,
            at: now,
            lease: matches!(call, Call::Lease { .. }),
        };
        self.lease.note_sent(id, sent);
        let request = Request {
            namespace_id: self.config.namespace_id,
            call,
        };
        self.outputs.push_back(Output::Call { jn, id, request });
    }
}
