//! Metrics and logging for client calls.

use super::latency::CallTimes;
use crate::audit::{AuditEvent, AuditLog, AuditUser, ContextLimits, Origin};
use hadal_env::Clock;
use hadal_namesystem::{DecidingPolicies, Namesystem};
use hadal_proto::access_key::GATEWAY_USER;
use hadal_proto::client::{CallerContext, ClientCall, ProxiedUser, Reply, Request};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{CallId, ClientId, InodeId, LogLimit, Principal, Role, Tick};
use std::borrow::Cow;
use std::net::IpAddr;
use tracing::Span;
use tracing::field::Empty;

/// The peer on a client call stream, which is either a user, or a node or gateway that calls on
/// behalf of users.
pub struct ClientPeer {
    principal: Principal,
    /// `None` if the peer is a node or a gateway.
    user: Option<AuditUser>,
    /// `None` for a front end in this process.
    address: Option<IpAddr>,
    /// Whether the peer is a front end in the NameNode's own process.
    is_local: bool,
}

impl ClientPeer {
    /// Creates a peer from its certificate and address.
    #[must_use]
    pub fn new(principal: Principal, address: IpAddr) -> Self {
        Self::with_origin(principal, Origin::Certificate(address))
    }

    pub(crate) fn with_origin(principal: Principal, origin: Origin<'_>) -> Self {
        let address = match origin {
            Origin::Certificate(address) | Origin::Kerberos(address) => Some(address),
            Origin::Proxied(_) | Origin::Node => None,
        };
        let is_user = matches!(principal.role, Role::Client | Role::Admin);
        let user = is_user.then(|| AuditUser::new(&principal.name, origin));
        Self {
            principal,
            user,
            address,
            is_local: false,
        }
    }

    /// Creates the peer for a front end in the NameNode's own process.
    pub(crate) fn front_end() -> Self {
        let principal = Principal {
            role: Role::Namenode,
            name: "front end".into(),
        };
        Self {
            principal,
            user: None,
            address: None,
            is_local: true,
        }
    }

    pub(crate) fn is_user(&self) -> bool {
        self.user.is_some()
    }

    /// Checks that this peer may send the request, whichever user it is acting for.
    fn authorize(&self, request: &Request, proxied: Option<&ProxiedUser>) -> Result<(), Fault> {
        let is_own_call = || self.user.is_none() && proxied.is_some_and(|it| it.client.is_none());
        let is_gateway = self.principal.role == Role::Gateway;
        let is_bare_gateway = is_gateway && proxied.is_none();
        let senders = match request {
            Request::GetServiceState
            | Request::GatewayHeartbeat { .. }
            | Request::LookUpAccessKey { .. }
                if is_bare_gateway =>
            {
                return Ok(());
            }
            // A lookup returns the key's secret, and a heartbeat can blame any user.
            Request::GatewayHeartbeat { .. } | Request::LookUpAccessKey { .. } => {
                "gateways, on their own behalf,"
            }
            _ if is_bare_gateway => "users and the holders of access keys",
            // An access key gives no control over the credentials for other protocols.
            Request::GetDelegationToken { .. }
            | Request::RenewDelegationToken { .. }
            | Request::CancelDelegationToken { .. }
            | Request::GetDataEncryptionKey
                if is_gateway =>
            {
                "users and nodes"
            }
            // The response contains the token's password.
            Request::LookUpDelegationToken { .. } if !(self.is_local && is_own_call()) => {
                "the NameNode itself"
            }
            Request::VerifyDelegationToken { .. } if !is_own_call() => "nodes",
            // A stolen DataNode certificate must not yield tokens that outlast its revocation.
            Request::GetDelegationToken { .. } | Request::RenewDelegationToken { .. }
                if self.principal.role == Role::Datanode =>
            {
                "users and NameNodes"
            }
            _ => return Ok(()),
        };
        let (peer, name) = (&self.principal, request.name());
        let message = format!("{peer} cannot send {name}: only {senders} can do that");
        Err(Fault::new(FaultClass::Forbidden, message))
    }

    /// Returns the user making a call, which is either the peer itself or the user that a node is
    /// acting for.
    fn audit_user(&self, proxied: Option<&ProxiedUser>) -> Result<Cow<'_, AuditUser>, Fault> {
        let peer = &self.principal;
        let forbidden = |message| Err(Fault::new(FaultClass::Forbidden, message));
        match (&self.user, proxied) {
            (Some(user), None) => Ok(Cow::Borrowed(user)),
            // The namesystem checks that the key exists and belongs to this user.
            (None, Some(user)) if peer.role == Role::Gateway && !user.is_key_holder() => forbidden(
                format!("{peer} can act only for the holder of an access key"),
            ),
            (None, None) if peer.role == Role::Gateway => {
                Ok(Cow::Owned(AuditUser::new(GATEWAY_USER, Origin::Node)))
            }
            (None, Some(user)) => {
                let origin = user.client.as_ref().map_or(Origin::Node, Origin::Proxied);
                Ok(Cow::Owned(AuditUser::new(&user.name, origin)))
            }
            (None, None) => forbidden(format!(
                "{peer} is a node, not a user: present a user certificate"
            )),
            (Some(_), Some(user)) => forbidden(format!(
                "{peer} cannot act on behalf of {}: only nodes can do that",
                user.name
            )),
        }
    }
}

/// The details recorded for a call until its response is sent.
pub struct CallNotes {
    event: AuditEvent,
    client: ClientId,
    number: CallId,
    context: Option<Box<CallerContext>>,
    /// The address of the peer, which may be a node that relays the call.
    pub(crate) address: Option<IpAddr>,
    /// The request's tag on the wire.
    tag: u8,
    pub(crate) arrived: Tick,
    /// When the namespace started and finished evaluating the call.
    evaluated: Option<(Tick, Tick)>,
    /// The call's tracing span, which ends when the response is sent.
    pub(crate) span: Span,
}

impl CallNotes {
    /// Starts recording a call that arrived from `peer`.
    ///
    /// # Errors
    /// Fails if the peer may not send this request or act for the user it names, or if the peer is
    /// a node and names no user.
    pub fn new(clock: &impl Clock, peer: &ClientPeer, call: &ClientCall) -> Result<Self, Fault> {
        let audit_user = peer.audit_user(call.proxied.as_ref())?;
        peer.authorize(&call.request, call.proxied.as_ref())?;
        let span = match call.request {
            // Health checks would drown out all other traces.
            Request::GetServiceState if call.trace.is_none() => Span::none(),
            _ => hadal_trace::span!(
                call.trace,
                "call",
                otel.name = call.request.name(),
                call = Empty,
                caller_context = Empty,
                txid = Empty,
                otel.status_description = Empty
            ),
        };
        Ok(Self {
            event: AuditEvent::new(&audit_user, &call.request),
            client: call.client,
            number: call.call,
            context: call.context.clone(),
            address: peer.address,
            tag: call.request.tag(),
            arrived: clock.now(),
            evaluated: None,
            span,
        })
    }

    /// Returns the user making the call.
    pub(crate) fn user(&self) -> &str {
        self.event.user()
    }

    /// See [`AuditEvent::user_operation`].
    pub(crate) fn user_operation(&self) -> Option<&'static str> {
        self.event.user_operation()
    }

    /// Logs a bucket as its directory, so that a search for a file's path finds every protocol.
    pub(crate) fn note_buckets(&mut self, namesystem: &Namesystem, request: &Request) {
        self.event
            .replace_paths(request, |path| namesystem.expand_bucket(path));
    }

    /// Records that a service ACL refused the call.
    pub(crate) fn note_refused(&mut self, wall_ms: u64) {
        self.event.at_ms = wall_ms;
        self.event.is_refused = true;
    }

    /// Adds the policies that took part in one step of the call.
    pub(crate) fn note_policies(&mut self, step: DecidingPolicies) {
        self.event.policies = self.event.policies.followed_by(step);
    }

    /// Records when the namespace evaluated the call. If the call is audited, `audited` holds the
    /// namespace and the ID of its newest inode before the call. These are used to look up the
    /// file's resulting ownership. Call this immediately after evaluation, before another call can
    /// change the file.
    pub fn note_evaluated(
        &mut self,
        started: Tick,
        done: Tick,
        wall_ms: u64,
        audited: Option<(&Namesystem, InodeId)>,
    ) {
        self.evaluated = Some((started, done));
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
            // If a call creates inodes, the newest one is the call's target, so no path lookup is
            // needed.
            namesystem.ownership_of(newest)
        } else {
            namesystem.ownership(file)
        };
        if let Some((owner, group, permission)) = ownership {
            event.set_ownership(owner, group, permission);
        }
    }
}

/// Records completed calls in the histograms, the slow call log, and the audit log. Shared by all
/// threads that send responses.
pub struct CallLog {
    pub(crate) times: CallTimes,
    slow_call_ms: u64,
    /// Rate-limits the slow call log, because every call is slow when the journal hangs.
    slow_call_limit: LogLimit,
    audit: Option<AuditLog>,
    contexts: Option<ContextLimits>,
}

impl CallLog {
    /// Creates a log that reports calls taking at least `slow_call_ms`. A value of 0 disables slow
    /// call logging. Without `contexts`, caller contexts are ignored.
    #[must_use]
    pub fn new(
        slow_call_ms: u64,
        audit: Option<AuditLog>,
        contexts: Option<ContextLimits>,
    ) -> Self {
        Self {
            times: CallTimes::default(),
            slow_call_ms,
            slow_call_limit: LogLimit::default(),
            audit,
            contexts,
        }
    }

    /// Records the outcome of a call whose response is about to be sent.
    pub fn answered(
        &self,
        clock: &impl Clock,
        notes: &mut CallNotes,
        outcome: &Result<Reply, Fault>,
    ) {
        let CallNotes {
            address: _,
            ref mut event,
            client,
            number,
            ref context,
            tag,
            arrived,
            evaluated,
            ref span,
        } = *notes;
        let now = clock.now();
        match evaluated {
            Some((started, done)) => {
                event.at_ms += now.ms_since(started);
                self.times.answered(tag, arrived, done, now);
            }
            None => event.at_ms = clock.wall_ms(),
        }
        let is_audited = event.end(outcome);
        if let (Some(context), Some(limits)) = (context, self.contexts) {
            event.context = limits.format(context);
            span.record("caller_context", &event.context);
        }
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
        if let Some((started, done)) = evaluated
            && self.slow_call_ms > 0
            && now.ms_since(arrived) >= self.slow_call_ms
            && let Some(suppressed) = self.slow_call_limit.admit(now)
        {
            tracing::warn!(
                %client,
                call = number.0,
                "a call took {} ms ({} ms queued, {} ms in the namespace, {} ms waiting to respond): {event}{suppressed}",
                now.ms_since(arrived),
                started.ms_since(arrived),
                done.ms_since(started),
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

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::delegation::{DelegationToken, KeySecret};

    #[test]
    fn token_requests_are_limited_by_role() {
        let identifier = bytes::Bytes::new();
        let token = DelegationToken {
            identifier: identifier.clone(),
            password: KeySecret([0; 32]),
        };
        let requests = [
            Request::LookUpDelegationToken { identifier },
            Request::VerifyDelegationToken {
                token: token.clone(),
            },
            Request::RenewDelegationToken { token },
        ];
        let remote = |role| {
            let name = "front end".into();
            ClientPeer::new(Principal { role, name }, [127, 0, 0, 1].into())
        };
        let own = ProxiedUser {
            name: "hdfs".into(),
            may_be_superuser: true,
            client: None,
        };
        for (peer, expected) in [
            (ClientPeer::front_end(), [true, true, true]),
            (remote(Role::Namenode), [false, true, true]),
            (remote(Role::Datanode), [false, true, false]),
            (remote(Role::Admin), [false, false, true]),
            (remote(Role::Client), [false, false, true]),
        ] {
            let allowed = requests
                .each_ref()
                .map(|it| peer.authorize(it, Some(&own)).is_ok());
            assert_eq!(allowed, expected, "{}", peer.principal);
        }
    }
}
