//! What metrics and logs say about the calls of clients.

use super::latency::CallTimes;
use crate::audit::{Asker, AuditEvent, AuditLog, Origin};
use hadal_env::Clock;
use hadal_namesystem::Namesystem;
use hadal_proto::client::{ClientCall, ProxiedUser, Reply, Request};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{CallId, ClientId, InodeId, LogLimit, Principal, Role, Tick};
use std::borrow::Cow;
use std::net::IpAddr;
use tracing::Span;
use tracing::field::Empty;

/// The other end of a stream of clients' calls: a user, or a node that calls for users.
pub struct ClientPeer {
    principal: Principal,
    /// `None` for a node.
    user: Option<Asker>,
}

impl ClientPeer {
    /// The peer with this certificate and address.
    #[must_use]
    pub fn new(principal: Principal, address: IpAddr) -> Self {
        let is_user = matches!(principal.role, Role::Client | Role::Admin);
        let user = is_user.then(|| Asker::new(&principal.name, Origin::Certificate(address)));
        Self { principal, user }
    }

    /// A front end in the NameNode's own process.
    pub(crate) fn front_end() -> Self {
        let principal = Principal {
            role: Role::Namenode,
            name: "front end".into(),
        };
        Self {
            principal,
            user: None,
        }
    }

    /// The user who makes a call: the peer itself, or the user for whom a node makes it.
    fn asker(&self, proxied: Option<&ProxiedUser>) -> Result<Cow<'_, Asker>, Fault> {
        let peer = &self.principal;
        let forbidden = |message| Err(Fault::new(FaultClass::Forbidden, message));
        match (&self.user, proxied) {
            (Some(user), None) => Ok(Cow::Borrowed(user)),
            (None, Some(user)) => {
                let origin = user.client.as_ref().map_or(Origin::Node, Origin::Proxied);
                Ok(Cow::Owned(Asker::new(&user.name, origin)))
            }
            (None, None) => forbidden(format!(
                "{peer} is a node, not a user: present the certificate of a user"
            )),
            (Some(_), Some(user)) => forbidden(format!(
                "{peer} cannot speak for {}: only nodes can",
                user.name
            )),
        }
    }
}

/// What is noted of one call until it is answered.
pub struct CallNotes {
    event: AuditEvent,
    client: ClientId,
    number: CallId,
    /// The request's tag on the wire.
    tag: u8,
    pub(crate) arrived: Tick,
    /// When the namespace began with it, and when it was done.
    evaluated: Option<(Tick, Tick)>,
    /// Ends when the call is answered.
    pub(crate) span: Span,
}

impl CallNotes {
    /// A call that arrived from this peer.
    ///
    /// # Errors
    /// The peer may not speak for the user it names, or is none.
    pub fn new(clock: &impl Clock, peer: &ClientPeer, call: &ClientCall) -> Result<Self, Fault> {
        let asker = peer.asker(call.proxied.as_ref())?;
        let span = match call.request {
            // Health checks would bury all other traces.
            Request::GetServiceState if call.trace.is_none() => Span::none(),
            _ => hadal_trace::span!(
                call.trace,
                "call",
                otel.name = call.request.name(),
                call = Empty,
                txid = Empty,
                otel.status_description = Empty
            ),
        };
        Ok(Self {
            event: AuditEvent::new(&asker, &call.request),
            client: call.client,
            number: call.call,
            tag: call.request.tag(),
            arrived: clock.now(),
            evaluated: None,
            span,
        })
    }

    /// The user who makes the call.
    pub(crate) fn user(&self) -> &str {
        self.event.user()
    }

    /// Notes when the namespace evaluated it, and with `audited` what became of the file: the namespace, and the newest inode
    /// before the call. To be called at once, before another call changes that.
    pub fn note_evaluated(
        &mut self,
        began: Tick,
        done: Tick,
        wall_ms: u64,
        audited: Option<(&Namesystem, InodeId)>,
    ) {
        self.evaluated = Some((began, done));
        let event = &mut self.event;
        event.at_ms = wall_ms;
        let Some((namesystem, newest_before)) = audited else {
            return;
        };
        let Some(file) = event.file() else {
            return;
        };
        let newest = namesystem.newest_inode();
        let ownership = if newest > newest_before {
            // The last inode that a call makes is that of its path, so it need not be looked for.
            namesystem.ownership_of(newest)
        } else {
            namesystem.ownership(file)
        };
        if let Some((owner, group, permission)) = ownership {
            event.set_ownership(owner, group, permission);
        }
    }
}

/// Where a NameNode tells of answered calls: histograms, the log of slow calls, the audit log. All threads that send answers
/// share it.
pub struct CallLog {
    pub(crate) times: CallTimes,
    slow_call_ms: u64,
    /// When the journal hangs, all calls are slow.
    slow_call_limit: LogLimit,
    audit: Option<AuditLog>,
}

impl CallLog {
    /// Calls that take `slow_call_ms` are logged; 0 for none.
    #[must_use]
    pub fn new(slow_call_ms: u64, audit: Option<AuditLog>) -> Self {
        Self {
            times: CallTimes::default(),
            slow_call_ms,
            slow_call_limit: LogLimit::default(),
            audit,
        }
    }

    /// A call has this outcome, and its answer leaves now.
    pub fn answered(
        &self,
        clock: &impl Clock,
        notes: &mut CallNotes,
        outcome: &Result<Reply, Fault>,
    ) {
        let CallNotes {
            ref mut event,
            client,
            number,
            tag,
            arrived,
            evaluated,
            ref span,
        } = *notes;
        let now = clock.now();
        match evaluated {
            Some((began, _)) => {
                event.at_ms += now.ms_since(began);
                self.times.answered(tag, began, now);
            }
            None => event.at_ms = clock.wall_ms(),
        }
        let is_audited = event.end(outcome);
        if !span.is_disabled() {
            span.record("call", tracing::field::display(&*event));
            match outcome {
                Ok(reply) => span.record("txid", reply.txid.0),
                Err(fault) => span.record("otel.status_description", &fault.message),
            };
        }
        match outcome {
            Ok(reply) => tracing::debug!(%client, call = number.0, txid = reply.txid.0, "{event}"),
            Err(fault) => tracing::debug!(%client, call = number.0, "{event}: {fault}"),
        }
        if let Some((began, done)) = evaluated
            && self.slow_call_ms > 0
            && now.ms_since(arrived) >= self.slow_call_ms
            && let Some(left_out) = self.slow_call_limit.admit(now)
        {
            tracing::warn!(
                %client,
                call = number.0,
                "a call took {} ms: {} until the namespace took it, {} there, {} until the answer could leave: {event}{left_out}",
                now.ms_since(arrived),
                began.ms_since(arrived),
                done.ms_since(began),
                now.ms_since(done)
            );
        }
        if let Some(audit) = &self.audit
            && is_audited
        {
            audit.push(event);
        }
    }
}
