//! The JournalNode's side of the lease.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use hadal_proto::election::{ActiveView, Call, LeaseRequest, Refusal, Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, Planted, Principal, Role, Tick};

/// Most NameNodes whose message order is remembered. Names come from certificates, so a client cannot fill this up.
const HOLDERS_CAP: usize = 16;

/// Settings of a [`Grantor`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GrantorConfig {
    /// Node id of the JournalNode, for messages.
    pub name: String,
    /// How long a lease or a reservation lasts, in milliseconds, and how long nothing is granted after the start. A NameNode must
    /// not count on more than this: raise it on all JournalNodes before the NameNodes, lower it on the NameNodes first.
    pub ttl_ms: u32,
}

/// State of the journal's acceptor in the same process, passed with each request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Voter {
    /// `NamespaceInfo::namespace_id`; `None`: unformatted.
    pub namespace_id: Option<u64>,
    /// Whether it votes. A node that may have lost its promises does not vote, and grants no lease either.
    pub votes: bool,
    /// Highest epoch promised.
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

/// The JournalNode's side of the lease. Its state is in memory only. After a restart it may have forgotten a lease, so it grants
/// nothing until any lease it granted before has ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grantor {
    config: GrantorConfig,
    /// Nothing is granted before.
    silent_until: Tick,
    /// From `silent_until` to this time, only the NameNode that claimed the last epoch gets the lease. So an outage of the
    /// JournalNodes does not change which NameNode is active.
    owner_until: Tick,
    lease: Option<Lease>,
    reservation: Option<Reservation>,
    /// Highest (term, seq) seen per NameNode.
    newest: BTreeMap<String, (u64, u64)>,
}

impl Grantor {
    /// A grantor in a process that starts now.
    #[must_use]
    pub fn new(config: GrantorConfig, now: Tick) -> Self {
        let ttl = u64::from(config.ttl_ms);
        let (silent_until, owner_until) = if Planted::NoSilence.is_on() {
            (now, now)
        } else {
            (now.after_ms(ttl), now.after_ms(2 * ttl))
        };
        Self {
            config,
            silent_until,
            owner_until,
            lease: None,
            reservation: None,
            newest: BTreeMap::new(),
        }
    }

    /// Answers a request of `from`. `now` is the JournalNode's own monotonic clock. Nothing has to be durable before the answer is
    /// sent.
    ///
    /// # Errors
    /// The fault to answer with. The request had no effect.
    pub fn handle_request(
        &mut self,
        now: Tick,
        from: &Principal,
        request: &Request,
        voter: Voter,
    ) -> Result<Response, Fault> {
        self.forget_expired(now);
        if let Call::Ask = request.call {
            let view = self.view(now, from, voter.promised);
            return Ok(Response::View { view });
        }
        self.admit(from, request, voter)?;
        match &request.call {
            Call::Lease { lease } => {
                if lease.ttl_ms > self.config.ttl_ms {
                    return Err(self.longer_lease(lease.ttl_ms));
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
            Call::Ask => unreachable!("answered above"),
        }
    }

    /// What this JournalNode knows about the active NameNode, and when the caller could get the lease. Only a hint: what counts is
    /// a majority of grants.
    #[must_use]
    pub fn view(&self, now: Tick, caller: &Principal, promised: Epoch) -> ActiveView {
        let lease = self.lease.as_ref().filter(|lease| lease.expires > now);
        let reservation = self.reservation.as_ref().filter(|it| it.expires > now);
        let candidate = (caller.role == Role::Namenode).then_some(caller.name.as_str());
        let mut free = self.silent_until.max(now);
        if let Some(lease) = lease.filter(|lease| Some(lease.holder.as_str()) != candidate) {
            free = free.max(lease.expires);
        }
        if let Some(held) = reservation.filter(|it| Some(it.to.as_str()) != candidate) {
            free = free.max(held.expires);
        }
        ActiveView {
            holder: lease.map(|lease| lease.holder.clone()).unwrap_or_default(),
            epoch: lease.map(|lease| lease.epoch).unwrap_or_default(),
            serving: lease.is_some_and(|lease| lease.serving),
            left_ms: lease.map_or(0, |lease| ms_until(now, lease.expires)),
            reserved_for: reservation.map(|it| it.to.clone()).unwrap_or_default(),
            free_in_ms: ms_until(now, free),
            owner_first_ms: ms_until(now, self.owner_until),
            promised,
        }
    }

    /// Refuses calls that change something from other roles than NameNodes, for another namespace, or while this node may not
    /// vote.
    fn admit(&self, from: &Principal, request: &Request, voter: Voter) -> Result<(), Fault> {
        let name = &self.config.name;
        if from.role != Role::Namenode {
            let message = format!("{from} may not {} at a JournalNode", request.call.name());
            return Err(Fault::new(FaultClass::Forbidden, message));
        }
        match voter.namespace_id {
            Some(id) if id == request.namespace_id => {}
            Some(id) => {
                let message = format!(
                    "JournalNode {name} holds the journal of namespace {id}, not {}",
                    request.namespace_id
                );
                return Err(Fault::new(FaultClass::IdentityMismatch, message));
            }
            None => {
                let message =
                    format!("JournalNode {name} is not formatted; format it from a NameNode");
                return Err(Fault::new(FaultClass::Learner, message));
            }
        }
        if !voter.votes {
            let message = format!(
                "JournalNode {name} does not vote, so it grants no lease: it may have forgotten promises, or waits for its peers to confirm that it has not"
            );
            return Err(Fault::new(FaultClass::Learner, message));
        }
        if !self.newest.contains_key(&from.name) && self.newest.len() >= HOLDERS_CAP {
            let message = format!(
                "JournalNode {name} knows {HOLDERS_CAP} NameNodes already and refuses {}; restart it if they were renamed",
                from.name
            );
            return Err(Fault::new(FaultClass::Busy, message));
        }
        Ok(())
    }

    /// A NameNode that counts on a longer lease than was granted would go on serving after it ended.
    fn longer_lease(&self, asked: u32) -> Fault {
        let (name, ttl) = (&self.config.name, self.config.ttl_ms);
        Fault::new(
            FaultClass::InvalidArgument,
            format!(
                "JournalNode {name} grants leases of {ttl} ms, the NameNode reckons with {asked} ms: give ha.lease_ttl the same value on all hosts"
            ),
        )
        .with_value(u64::from(ttl))
    }

    /// Accepts a message only if it is newer than all others of its sender. Otherwise a late renewal could take a released lease
    /// back, and a late release could end a new lease.
    fn in_order(&mut self, from: &str, number: (u64, u64)) -> Result<(), Refusal> {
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
        asked: &LeaseRequest,
        promised: Epoch,
    ) -> Option<Refusal> {
        if let Err(stale) = self.in_order(from, (asked.term, asked.seq)) {
            return Some(stale);
        }
        if now < self.silent_until {
            return Some(Refusal::Silence);
        }
        // A renewal below the promise comes from a NameNode that another one has replaced. A candidate asks with epoch 0 and is not
        // refused here: it learns its epoch only after it has the lease.
        if asked.epoch > Epoch(0) && asked.epoch < promised && !Planted::AcceptOldRenewals.is_on() {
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
        // A reservation names its NameNode, so it replaces the rule that the last owner asks first.
        let owner = asked.last_epoch.max(asked.epoch) >= promised;
        let reserved = self.reservation.is_some();
        if now < self.owner_until && !owner && !reserved {
            return Some(Refusal::OwnerFirst);
        }
        self.reservation = None;
        self.lease = Some(Lease {
            holder: String::from(from),
            term: asked.term,
            epoch: asked.epoch,
            serving: asked.serving,
            expires: now.after_ms(u64::from(self.config.ttl_ms)),
        });
        None
    }

    /// Ends the lease of `from`, and reserves the next one for `to` if given.
    fn release(&mut self, now: Tick, from: &str, number: (u64, u64), to: Option<&String>) {
        if self.in_order(from, number).is_err() {
            return;
        }
        let any = Planted::IgnoreOrder.is_on();
        let held = |lease: &Lease| lease.holder == from && (any || lease.term <= number.0);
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

/// Whole milliseconds until `then`, rounded up.
fn ms_until(now: Tick, then: Tick) -> u32 {
    let nanos = then.0.saturating_sub(now.0);
    u32::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u32::MAX)
}
