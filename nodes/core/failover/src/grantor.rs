//! The JournalNode's side of the lease.

use crate::timing::{NOTICE_INTERVAL_MS, NOTICE_LIFETIME_MS, SILENCE_MS};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::election::{
    ActiveView, Call, LeaseRequest, Notice, PeerNotice, Refusal, Request, Response,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, Planted, Principal, Role, Tick};

/// Maximum number of NameNodes whose message order is tracked. Entries are keyed by certificate
/// name, so clients cannot fill the table.
const NAMENODES_MAX: usize = 16;

/// Settings for a [`Grantor`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrantorConfig {
    /// The JournalNode's node ID, used in messages.
    pub name: String,
    /// The duration of a lease or reservation, in milliseconds. This is also the length of the
    /// quiet period after startup, during which nothing is granted. A NameNode must never assume a
    /// longer duration than the JournalNodes grant. To raise the value, change the JournalNodes
    /// first. To lower it, change the NameNodes first.
    pub ttl_ms: u32,
}

/// The state of the journal acceptor in the same process, passed in with each request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Voter {
    /// The value of `NamespaceInfo::namespace_id`, or `None` if the node is unformatted.
    pub namespace_id: Option<u64>,
    /// Whether the node votes. A node that may have lost its promises neither votes nor grants
    /// leases.
    pub votes: bool,
    /// The highest epoch that the node has promised.
    pub promised: Epoch,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Lease {
    holder: String,
    term: u64,
    epoch: Epoch,
    serving: bool,
    expires: Tick,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Reservation {
    to: String,
    expires: Tick,
}

/// The time for which standbys are advised to wait for an active NameNode that stops renewing.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Grace {
    holder: String,
    expires: Tick,
}

/// The notice for a NameNode's last grant, which is sent from the time that the grant expires.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingNotice {
    notice: Notice,
    grant_expires: Tick,
    send_at: Tick,
}

/// The JournalNode's side of the lease. The state is kept only in memory. A restarted node may have
/// forgotten a lease, so it grants nothing until any earlier lease has expired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grantor {
    config: GrantorConfig,
    /// No lease is granted before this time.
    quiet_until: Tick,
    /// Between `quiet_until` and this time, only the NameNode that claimed the last epoch can get
    /// the lease. This keeps a JournalNode outage from changing which NameNode is active.
    owner_priority_until: Tick,
    lease: Option<Lease>,
    reservation: Option<Reservation>,
    grace: Option<Grace>,
    /// The highest (term, seq) pair seen from each NameNode.
    newest: BTreeMap<String, (u64, u64)>,
    /// Has at most the keys of `newest`.
    notices: BTreeMap<String, PendingNotice>,
}

impl Grantor {
    /// Creates a grantor for a process that is starting at `now`.
    #[must_use]
    pub fn new(config: GrantorConfig, now: Tick) -> Self {
        let ttl = u64::from(config.ttl_ms);
        let (quiet_until, owner_priority_until) = if Planted::NoSilence.is_on() {
            (now, now)
        } else {
            (now.after_ms(ttl), now.after_ms(2 * ttl))
        };
        Self {
            config,
            quiet_until,
            owner_priority_until,
            lease: None,
            reservation: None,
            grace: None,
            newest: BTreeMap::new(),
            notices: BTreeMap::new(),
        }
    }

    /// Returns whether the node started too recently to grant a lease.
    #[must_use]
    pub fn is_quiet(&self, now: Tick) -> bool {
        now < self.quiet_until
    }

    /// Handles a request from `from`. `now` comes from the JournalNode's own monotonic clock.
    /// Nothing needs to be persisted before the response is sent.
    ///
    /// # Errors
    /// Returns the fault to respond with. A failed request has no effect.
    pub fn handle_request(
        &mut self,
        now: Tick,
        from: &Principal,
        request: &Request,
        voter: Voter,
    ) -> Result<Response, Fault> {
        self.forget_expired(now);
        if let Call::Ask = request.call {
            // A controller asks only while it is not serving, for example after a restart.
            if from.role == Role::Namenode && voter.namespace_id == Some(request.namespace_id) {
                self.grace.take_if(|it| it.holder == from.name);
                // A late query must not cancel the notice of a grant that is still valid.
                self.notices
                    .retain(|name, it| *name != from.name || it.grant_expires > now);
            }
            let view = self.view(now, from, voter.promised);
            return Ok(Response::View { view });
        }
        self.admit(from, request, voter)?;
        match &request.call {
            Call::Lease { lease } => {
                if lease.ttl_ms > self.config.ttl_ms {
                    return Err(self.lease_too_long(lease.ttl_ms));
                }
                let refusal = self.lease(now, &from.name, lease, voter.promised);
                let view = self.view(now, from, voter.promised);
                Ok(match refusal {
                    None => Response::Granted { view },
                    Some(refusal) => Response::Refused { refusal, view },
                })
            }
            Call::Release { term, seq } => {
                self.release(now, &from.name, (*term, *seq), None);
                let view = self.view(now, from, voter.promised);
                Ok(Response::View { view })
            }
            Call::Reserve { term, seq, to } => {
                self.release(now, &from.name, (*term, *seq), Some(to));
                let view = self.view(now, from, voter.promised);
                Ok(Response::View { view })
            }
            Call::Probe => Err(Fault::new(
                FaultClass::BadRequest,
                "a probe is not a lease call",
            )),
            Call::Ask => unreachable!("handled above"),
        }
    }

    /// Returns this JournalNode's view of the active NameNode, including the earliest time that the
    /// caller could get the lease. This is only a hint, since only a majority of grants is
    /// authoritative.
    #[must_use]
    pub fn view(&self, now: Tick, caller: &Principal, promised: Epoch) -> ActiveView {
        let lease = self.lease.as_ref().filter(|lease| lease.expires > now);
        let reservation = self.reservation.as_ref().filter(|it| it.expires > now);
        let candidate = (caller.role == Role::Namenode).then_some(caller.name.as_str());
        let mut free = self.quiet_until.max(now);
        if let Some(lease) = lease.filter(|lease| Some(lease.holder.as_str()) != candidate) {
            free = free.max(lease.expires);
        }
        if let Some(held) = reservation.filter(|it| Some(it.to.as_str()) != candidate) {
            free = free.max(held.expires);
        }
        let grace = self.grace.as_ref().filter(|it| it.expires > now);
        let notices = self.notices.iter();
        let notices = notices.filter(|(name, _)| candidate.is_some_and(|it| it != *name));
        let notices = notices.map(|(name, it)| PeerNotice {
            namenode: name.clone(),
            notice: it.notice,
        });
        ActiveView {
            holder: lease.map(|lease| lease.holder.clone()).unwrap_or_default(),
            epoch: lease.map(|lease| lease.epoch).unwrap_or_default(),
            serving: lease.is_some_and(|lease| lease.serving),
            left_ms: lease.map_or(0, |lease| ms_until(now, lease.expires)),
            reserved_for: reservation.map(|it| it.to.clone()).unwrap_or_default(),
            free_in_ms: ms_until(now, free),
            owner_first_ms: ms_until(now, self.owner_priority_until),
            promised,
            grace_for: grace.map(|it| it.holder.clone()).unwrap_or_default(),
            grace_ms: grace.map_or(0, |it| ms_until(now, it.expires)),
            notices: notices.collect(),
        }
    }

    /// Returns the notices to send now. Call this at [`Grantor::next_notice_check`], and before
    /// every response, so that a notice always leaves before the grant to a successor.
    pub fn take_due_notices(&mut self, now: Tick) -> Vec<Notice> {
        self.notices
            .retain(|_, it| now < it.grant_expires.after_ms(NOTICE_LIFETIME_MS));
        let mut due = Vec::new();
        for it in self.notices.values_mut().filter(|it| it.send_at <= now) {
            it.send_at = now.after_ms(NOTICE_INTERVAL_MS);
            due.push(it.notice);
        }
        due
    }

    /// Returns the earliest time at which a notice can be due, whatever requests arrive until then.
    #[must_use]
    pub fn next_notice_check(&self, now: Tick) -> Tick {
        let new_grant_expires = now.after_ms(u64::from(self.config.ttl_ms.max(1)));
        let times = self.notices.values().map(|it| it.send_at);
        times.fold(new_grant_expires, Tick::min)
    }

    /// Rejects a state-changing call if the caller is not a NameNode, the namespace does not match,
    /// or this node is not voting.
    fn admit(&self, from: &Principal, request: &Request, voter: Voter) -> Result<(), Fault> {
        let name = &self.config.name;
        if from.role != Role::Namenode {
            let message = format!(
                "{from} is not allowed to call {} on a JournalNode",
                request.call.name()
            );
            return Err(Fault::new(FaultClass::Forbidden, message));
        }
        match voter.namespace_id {
            Some(id) if id == request.namespace_id => {}
            Some(id) => {
                let message = format!(
                    "JournalNode {name} holds the journal for namespace {id}, not {}",
                    request.namespace_id
                );
                return Err(Fault::new(FaultClass::IdentityMismatch, message));
            }
            None => {
                let message = format!(
                    "JournalNode {name} is not formatted; in an existing cluster, it copies the journal from its peers"
                );
                return Err(Fault::new(FaultClass::Learner, message));
            }
        }
        if !voter.votes {
            let message = format!(
                "JournalNode {name} is not voting and cannot grant a lease: it may have lost its promises, or it is waiting for its peers to confirm that it has not"
            );
            return Err(Fault::new(FaultClass::Learner, message));
        }
        if !self.newest.contains_key(&from.name) && self.newest.len() >= NAMENODES_MAX {
            let message = format!(
                "JournalNode {name} already knows {NAMENODES_MAX} NameNodes and cannot accept {}; restart it if the NameNodes were renamed",
                from.name
            );
            return Err(Fault::new(FaultClass::Busy, message));
        }
        Ok(())
    }

    /// Returns the fault for a request whose lease duration is longer than this node grants. A
    /// NameNode that overestimated its lease would keep serving after the lease expired.
    /// Standbys rely on the fault's class and value to learn this node's limit.
    fn lease_too_long(&self, requested: u32) -> Fault {
        let (name, ttl) = (&self.config.name, self.config.ttl_ms);
        Fault::new(
            FaultClass::InvalidArgument,
            format!(
                "JournalNode {name} grants {ttl} ms leases, but the NameNode expects {requested} ms: set ha.lease_ttl to the same value on all hosts"
            ),
        )
        .with_value(u64::from(ttl))
    }

    /// Accepts a message only if it is newer than every other message from the same sender. Without
    /// this check, a late renewal could revive a released lease, and a late release could end a new
    /// one.
    fn check_order(&mut self, from: &str, number: (u64, u64)) -> Result<(), Refusal> {
        if Planted::IgnoreOrder.is_on() {
            return Ok(());
        }
        match self.newest.get_mut(from) {
            Some(newest) if number <= *newest => Err(Refusal::Stale {
                term: newest.0,
                seq: newest.1,
            }),
            Some(newest) => {
                *newest = number;
                Ok(())
            }
            None => {
                self.newest.insert(String::from(from), number);
                Ok(())
            }
        }
    }

    fn lease(
        &mut self,
        now: Tick,
        from: &str,
        requested: &LeaseRequest,
        promised: Epoch,
    ) -> Option<Refusal> {
        if let Err(stale) = self.check_order(from, (requested.term, requested.seq)) {
            return Some(stale);
        }
        if now < self.quiet_until {
            return Some(Refusal::Silence);
        }
        // A renewal with an epoch below the promised one comes from a deposed NameNode. Candidates
        // are not rejected here. They send epoch 0, because they learn their epoch only after
        // acquiring the lease.
        if requested.epoch > Epoch(0)
            && requested.epoch < promised
            && !Planted::AcceptOldRenewals.is_on()
        {
            return Some(Refusal::BelowPromise);
        }
        if !Planted::GrantOverLease.is_on() {
            if self.lease.as_ref().is_some_and(|it| it.holder != from) {
                return Some(Refusal::Held);
            }
            if self.reservation.as_ref().is_some_and(|it| it.to != from) {
                return Some(Refusal::Reserved);
            }
        }
        // A reservation names a specific NameNode, so it overrides the priority given to the last
        // epoch's owner.
        let owner = requested.last_epoch.max(requested.epoch) >= promised;
        let reserved = self.reservation.is_some();
        if now < self.owner_priority_until && !owner && !reserved {
            return Some(Refusal::OwnerFirst);
        }
        self.reservation = None;
        let has_grace = requested.serving && u64::from(self.config.ttl_ms) < SILENCE_MS;
        self.grace = has_grace.then(|| Grace {
            holder: String::from(from),
            expires: now.after_ms(SILENCE_MS),
        });
        let expires = now.after_ms(u64::from(self.config.ttl_ms));
        let pending = requested.notice.map(|notice| PendingNotice {
            notice,
            grant_expires: expires,
            send_at: expires,
        });
        match pending {
            Some(pending) => self.notices.insert(String::from(from), pending),
            None => self.notices.remove(from),
        };
        self.lease = Some(Lease {
            holder: String::from(from),
            term: requested.term,
            epoch: requested.epoch,
            serving: requested.serving,
            expires,
        });
        None
    }

    /// Ends the lease held by `from`, and reserves the next lease for `to` if it is set.
    fn release(&mut self, now: Tick, from: &str, number: (u64, u64), to: Option<&String>) {
        if self.check_order(from, number).is_err() {
            return;
        }
        self.grace.take_if(|it| it.holder == from);
        self.notices.remove(from);
        let ignore_term = Planted::IgnoreOrder.is_on();
        let held = |lease: &Lease| lease.holder == from && (ignore_term || lease.term <= number.0);
        if self.lease.as_ref().is_some_and(held) {
            self.lease = None;
            if let Some(to) = to {
                self.reservation = Some(Reservation {
                    to: to.clone(),
                    expires: now.after_ms(u64::from(self.config.ttl_ms)),
                });
            }
        }
    }

    fn forget_expired(&mut self, now: Tick) {
        self.lease.take_if(|lease| lease.expires <= now);
        self.reservation.take_if(|it| it.expires <= now);
    }
}

/// Returns the number of milliseconds until `then`, rounded up.
fn ms_until(now: Tick, then: Tick) -> u32 {
    let nanos = then.0.saturating_sub(now.0);
    u32::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u32::MAX)
}
