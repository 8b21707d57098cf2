//! Dispatches calls from clients, DataNodes and operators to the namesystem, if the NameNode's role
//! allows it, and routes the responses back.

use super::Node;
use crate::audit::{AuditEvent, AuditLog, Origin};
use crate::calls::Waiting;
use crate::calls::open_call::OpenCall;
use crate::calls::queues::{DatanodeCall, DatanodePeer};
use crate::calls::responses::CompletedCall;
use hadal_env::Env;
use hadal_namesystem::{Answer, Caller, Limit, Namesystem, Trail};
use hadal_proto::activity::NamenodeActivity;
use hadal_proto::admin::{self, AdminProtocol, JournalLag};
use hadal_proto::client::{self, ClientCall, Cost, Reply};
use hadal_proto::datanode::{self, DatanodeProtocol};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::writer::Writer;
use hadal_quic::Responder;
use hadal_types::{HaState, Principal, Role, Tick, TxId};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long to process waiting calls before yielding to other tasks.
const TIME_SLICE: Duration = Duration::from_millis(2);
/// A standby or observer that has had a backlog of edits for longer than this redirects all reads.
const READ_LAG_MAX_MS: u64 = 1_000;

impl<E: Env> Node<E> {
    /// Handles a client call that arrived on the given shard, and returns the time that it took.
    pub(crate) fn client_call(
        &self,
        shard: u16,
        mut call: Box<ClientCall>,
        open: Box<OpenCall>,
    ) -> Duration {
        let caller = self
            .supply_explained_groups(&mut call.request, &open)
            .and_then(|()| self.known_user(open.user()));
        let caller = match caller {
            Ok(caller) => caller,
            Err(fault) => {
                open.answer(Err(fault));
                return Duration::ZERO;
            }
        };
        let (share, account) = (&self.calls.share, open.charge.account());
        let lister = (call.request.cost() == Cost::Listing).then(|| Arc::clone(account));
        let is_check = matches!(
            call.request,
            client::Request::GetServiceState
                | client::Request::GatewayHeartbeat { .. }
                | client::Request::LookUpAccessKey { .. }
                | client::Request::LookUpDelegationToken { .. }
        );
        let user = (!is_check).then_some(account.id);
        let elapsed = share.take(&self.env, user, |now| {
            self.evaluate_client_call(now, &caller, shard, *call, open);
        });
        if let Some(account) = lister {
            share.note_listing(&self.env, &account, elapsed);
        }
        elapsed
    }

    /// See [`Namesystem::poll_returned_read`].
    pub(super) fn queue_returned_reads(&self) {
        let mut slot = self.namesystem.borrow_mut();
        while let Some((ticket, call)) = slot.as_mut().and_then(Namesystem::poll_returned_read) {
            if let Some((shard, Waiting::Client(open))) = self.calls.take_waiting(ticket) {
                self.calls
                    .queue
                    .borrow_mut()
                    .push_resumed(shard, call, open);
            }
        }
    }

    fn known_user(&self, user: &str) -> Result<Rc<Caller>, Fault> {
        self.calls.groups.caller(user).ok_or_else(|| {
            // The lookup failed or timed out, or the groups were evicted while the call waited.
            let fault = Fault::new(FaultClass::Retry, self.calls.groups.why_unknown(user));
            match self.is_follower() {
                true => self.redirect(fault),
                false => fault,
            }
        })
    }

    /// Returns the other user whose groups an `ExplainAccess` call needs. A caller whom the
    /// namesystem is going to refuse does not get to trigger a lookup.
    pub(crate) fn explained_user<'a>(
        &self,
        request: &'a client::Request,
        open: &OpenCall,
    ) -> Option<&'a str> {
        let client::Request::ExplainAccess {
            user, groups: None, ..
        } = request
        else {
            return None;
        };
        let caller = self.calls.groups.caller(open.user())?;
        let may_ask = caller.superuser || !self.config.namesystem.permissions_enabled;
        (may_ask && *user != caller.user).then_some(user.as_str())
    }

    fn supply_explained_groups(
        &self,
        request: &mut client::Request,
        open: &OpenCall,
    ) -> Result<(), Fault> {
        let subject = self
            .explained_user(request, open)
            .map(|it| self.known_user(it));
        if let (Some(subject), client::Request::ExplainAccess { groups, .. }) = (subject, request) {
            *groups = Some(subject?.groups.clone());
        }
        Ok(())
    }

    /// Evaluates a client call. The current time is passed in as `now`, because reading the clock
    /// is a noticeable part of the cost of a short call.
    fn evaluate_client_call(
        &self,
        now: Tick,
        caller: &Caller,
        shard: u16,
        mut call: ClientCall,
        mut open: Box<OpenCall>,
    ) {
        if self.policies.block(&call.request) {
            let message = format!(
                "{} has no Ranger policies yet; see `hadal status`",
                self.config.name
            );
            return open.answer(Err(self.redirect(Fault::new(FaultClass::Retry, message))));
        }
        let mutation = call.request.is_mutation();
        let is_state_query = matches!(call.request, client::Request::GetServiceState);
        let reads_namespace = call.request.is_standby_read() && !checks_credentials(&call.request);
        if call.from_standby && reads_namespace && open.is_hadoop_rpc {
            // Some clients always send a state ID, and stay with a NameNode until it refuses a call.
            call.from_standby =
                self.namesystem.borrow().as_ref().map(Namesystem::state) == Some(HaState::Observer);
        }
        let standby_read = call.from_standby && call.request.is_standby_read();
        // Calls wait for a role change to finish, except for reads that a standby can serve.
        if !is_state_query && self.is_changing_role() && !(standby_read && self.is_follower()) {
            match self.calls.awaiting_role.push(shard, call, open) {
                Ok(()) => return,
                Err(full) => (call, open) = full,
            }
            self.calls.limits.reached(now, Limit::WaitingCalls, 1);
        }
        // A read's txid must cover every edit that the journal thread has already acknowledged.
        let lags = |it: &Namesystem| it.committed() < it.applied();
        if !mutation && self.namesystem.borrow().as_ref().is_some_and(lags) {
            self.note_commits();
        }
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            let fault = self.starting();
            return open.answer(Err(if is_state_query {
                fault
            } else {
                self.redirect(fault)
            }));
        };
        if namesystem.state() == HaState::Active {
            self.role.read_notices_since(open.notes.arrived, now);
            if !self.role.may_serve(now, namesystem.epoch()) && !is_state_query {
                // The lease has lapsed, but is likely to be back in a moment.
                if self.role.controller.read().serving_epoch().is_some() {
                    match self.calls.awaiting_role.push(shard, call, open) {
                        Ok(()) => return self.kick(),
                        Err(full) => (_, open) = full,
                    }
                    self.calls.limits.reached(now, Limit::WaitingCalls, 1);
                }
                let fault = self.majority_lost_with_peers();
                return open.answer(Err(fault.unwrap_or_else(|| self.standby_fault())));
            }
            if call
                .proxied
                .as_ref()
                .is_some_and(client::ProxiedUser::is_key_holder)
                && !is_state_query
                && let Err(fault) = namesystem.check_revocations_reported()
            {
                return open.answer(Err(fault));
            }
        } else {
            if let Some(fault) = self.majority_lost_with_peers()
                && !is_state_query
                && !standby_read
            {
                return open.answer(Err(fault));
            }
            let hint = self.role.active_hint(now, &self.config.name);
            if standby_read && reads_namespace && !self.is_current(now) {
                let message = format!(
                    "{} cannot confirm with the journal that its namespace is current; use the active NameNode",
                    self.config.name
                );
                return open.answer(Err(Fault::new(FaultClass::Standby, message).with_hint(hint)));
            }
            namesystem.set_active_hint(hint);
        }
        if self.config.audit.is_some() {
            open.notes.note_buckets(namesystem, &call.request);
        }
        let effective = self.admit(caller, &call, &mut open);
        // While the journal has no quorum, reads continue but see only committed edits, because
        // waiting for newer ones would hang. All other calls fail.
        if let Some(fault) = self.edit_log.unavailable() {
            let trail = Trail::default();
            let read = effective.and_then(|caller| {
                let peer = caller.at(open.notes.address).with_trail(&trail);
                let read = namesystem.read_committed(now, self.env.wall_ms(), peer, &call);
                read.unwrap_or(Err(fault))
            });
            open.notes.note_policies(trail.policies());
            return self.respond_immediately(shard, open, read);
        }
        if mutation && let Some(fault) = self.edit_log.majority_lost() {
            return open.answer(Err(fault));
        }
        let caller = match effective {
            Ok(caller) => caller,
            Err(fault) => return self.respond_immediately(shard, open, Err(fault)),
        };
        let wall_ms = self.env.wall_ms();
        let ticket = self.calls.ticket();
        let newest_before = namesystem.newest_inode();
        let trace = hadal_trace::context_of(&open.notes.span).or(call.trace);
        let before = namesystem.applied();
        let random = || self.env.random_u64();
        match call.request {
            client::Request::GetDelegationToken { .. } => namesystem.supply_token_secret(random),
            client::Request::CreateAccessKey { .. }
            | client::Request::CreateRestrictedKey { .. } => namesystem.supply_access_key(random),
            client::Request::GatewayHeartbeat {
                port,
                ref shortages,
                ..
            } => self
                .sharing
                .note_gateway(now, open.notes.address, port, shortages),
            _ => {}
        }
        let operation = open.notes.user_operation().filter(|_| !is_state_query);
        let mut usage = self.sharing.calls.borrow_mut();
        if let Some(operation) = operation {
            usage.begin(now, &caller.user, open.notes.address, operation, &call);
        }
        namesystem.handle_client(now, wall_ms, caller.at(open.notes.address), ticket, call);
        if let Some(trace) = trace.filter(|it| it.is_sampled && namesystem.applied() > before) {
            self.edit_log.writer.trace(namesystem.applied(), trace);
        }
        let evaluated = self.env.now();
        if namesystem.applied() > before {
            self.activity.counters().edits.total_us += evaluated.since(now).as_micros() as u64;
        }
        let audited = self.config.audit.is_some();
        let audited = audited.then_some((&*namesystem, newest_before));
        open.notes.note_evaluated(now, evaluated, wall_ms, audited);
        if operation.is_some() {
            usage.end(now, evaluated);
            let newest = namesystem.newest_inode();
            if newest > newest_before {
                usage.created(newest_before, newest, |it| namesystem.next_open_file(it));
            }
        }
        // The next call must find this response charged.
        if let Some((bytes, after)) = namesystem.reply_bytes(ticket) {
            self.calls.note_response(&mut open, bytes, after);
        }
        self.calls
            .times
            .borrow_mut()
            .record(open.notes.arrived, now, evaluated);
        self.calls.wait(ticket, shard, Waiting::Client(open));
        self.kick();
    }

    /// Responds to a call that has no ticket and does not wait for a commit.
    pub(super) fn respond_immediately(
        &self,
        shard: u16,
        open: Box<OpenCall>,
        outcome: Result<Reply, Fault>,
    ) {
        let answered = CompletedCall::Client(open, outcome);
        self.calls.send(&self.env, shard, TxId(0), answered);
        self.kick();
    }

    /// Returns whether this NameNode is taking over or handing over the active role.
    pub(crate) fn is_changing_role(&self) -> bool {
        let slot = self.namesystem.borrow();
        let standby = slot
            .as_ref()
            .is_some_and(|namesystem| namesystem.state() == HaState::Standby);
        let is_replaying = slot
            .as_ref()
            .is_some_and(|it| it.blocks().is_replaying_reports());
        is_replaying
            || self.role.is_handing_over()
            || standby && self.role.controller.read().is_candidate()
    }

    /// Returns whether this NameNode follows the journal closely enough to serve reads.
    fn is_current(&self, now: Tick) -> bool {
        // The tail asks one JournalNode at a time, so the controller notices a cut sooner.
        let is_cut_off = self.role.controller.read().lacks_grantors(now);
        self.edit_log.current_until.get() >= Some(now)
            && self.edit_log.behind_ms(now) <= READ_LAG_MAX_MS
            && !is_cut_off
    }

    /// See [`hadal_failover::Controller::is_suspended`].
    fn is_suspended(&self) -> bool {
        self.role.controller.read().is_suspended(self.env.now())
    }

    /// Returns whether this NameNode is a standby or observer and has loaded its namespace.
    fn is_follower(&self) -> bool {
        let slot = self.namesystem.borrow();
        let state = slot.as_ref().map(Namesystem::state);
        matches!(state, Some(HaState::Standby | HaState::Observer))
    }

    /// Handles a call from a DataNode, or the end of its stream.
    fn datanode_event(&self, event: DatanodeCall) {
        if !self.calls.queues.admit(&event) {
            return;
        }
        let DatanodeCall {
            peer,
            call,
            receipt,
            ..
        } = event;
        if let Some((request, responder)) = call {
            self.env.name_work(request.name());
            self.calls.requests_of(peer.shard).update(|count| count + 1);
            self.datanode_call(&peer, request, responder);
        } else if let Some(namesystem) = self.namesystem.borrow_mut().as_mut() {
            namesystem.handle_datanode_disconnected(&peer.principal, peer.origin);
        }
        drop(receipt);
    }

    fn datanode_call(
        &self,
        peer: &DatanodePeer,
        mut request: datanode::Request,
        responder: Responder<DatanodeProtocol>,
    ) {
        // Process new commits first. The response includes the last committed txid, and commands
        // are only sent once their edits have committed.
        self.note_commits();
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            return responder.answer(Err(self.starting()));
        };
        // Do not respond without the lease. The response could carry commands that conflict with
        // decisions another NameNode has made since the lease expired.
        self.role.controller.read_notices(self.env.now());
        if !self.may_edit(namesystem) {
            return responder.answer(Err(self.leaving_fault()));
        }
        let ticket = self.calls.ticket();
        let (now, wall_ms) = (self.env.now(), self.env.wall_ms());
        let needs_shares = match &mut request {
            datanode::Request::Heartbeat { heartbeat } => {
                self.sharing
                    .note_heartbeat(now, &peer.principal.name, heartbeat)
            }
            _ => false,
        };
        let began = match request {
            datanode::Request::BlockReport { .. } | datanode::Request::DigestReport { .. } => {
                Some(now)
            }
            datanode::Request::IncrementalReport { .. } => {
                self.activity.counters().incremental_reports += 1;
                None
            }
            _ => None,
        };
        let waiting = Waiting::Datanode {
            responder,
            began,
            needs_shares,
        };
        if matches!(request, datanode::Request::ReportLengths { .. }) {
            self.calls.wait_idly(ticket, peer.shard, waiting);
        } else {
            self.calls.wait(ticket, peer.shard, waiting);
        }
        namesystem.handle_datanode(now, wall_ms, &peer.principal, peer.origin, ticket, request);
        self.kick();
    }

    /// Handles an admin call that the namesystem can answer.
    pub(crate) fn admin_call(
        &self,
        shard: u16,
        request: admin::Request,
        responder: Responder<AdminProtocol>,
    ) {
        self.note_commits();
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            return responder.answer(Err(self.starting()));
        };
        let edits = matches!(
            request,
            admin::Request::RollEdits
                | admin::Request::ChangeNodes { .. }
                | admin::Request::ChangeShare { .. }
                | admin::Request::RollingUpgrade { .. }
                | admin::Request::SafeMode {
                    action: admin::SafeModeAction::ForceExit
                }
        );
        if edits && self.is_suspended() {
            return self.queue_admin_call(shard, request, responder);
        }
        if edits && !self.may_edit(namesystem) {
            return responder.answer(Err(self.leaving_fault()));
        }
        let ticket = self.calls.ticket();
        self.calls.wait(ticket, shard, Waiting::Admin(responder));
        self.env.name_work(request.name());
        let is_about_safe_mode = matches!(request, admin::Request::SafeMode { .. });
        namesystem.handle_admin(self.env.now(), self.env.wall_ms(), ticket, request);
        if is_about_safe_mode {
            self.report_safe_mode(namesystem);
        }
        self.kick();
    }

    /// Like [`Self::admin_call`], for a call that takes milliseconds in a large cluster.
    pub(crate) fn queue_admin_call(
        &self,
        shard: u16,
        request: admin::Request,
        responder: Responder<AdminProtocol>,
    ) {
        let call = Box::new((shard, request, responder));
        if let Err(full) = self.calls.queues.admin.tx.try_send(call) {
            self.calls
                .limits
                .reached(self.env.now(), Limit::LongCalls, 1);
            let (_, request, responder) = *full.into_inner();
            let message = format!(
                "too many calls such as {} are queued; try again",
                request.name()
            );
            responder.answer(Err(Fault::new(FaultClass::Busy, message)));
        }
    }

    fn leaving_fault(&self) -> Fault {
        Fault::new(
            FaultClass::Retry,
            format!("{} is leaving the active role; try again", self.config.name),
        )
    }

    /// Returns the fault for calls to a formerly active NameNode that no longer holds the lease.
    fn standby_fault(&self) -> Fault {
        let hint = self.role.active_hint(self.env.now(), &self.config.name);
        Fault::new(
            FaultClass::Standby,
            format!(
                "{} does not currently hold the active lease; try the active NameNode",
                self.config.name
            ),
        )
        .with_hint(hint)
    }

    /// Makes a fault from a NameNode that is not serving send the client to another NameNode, if
    /// there is one. Clients retry every other class of fault on the same NameNode.
    fn redirect(&self, fault: Fault) -> Fault {
        if self.config.peers.is_empty() {
            return fault;
        }
        Fault::new(FaultClass::Standby, fault.message)
    }

    /// If a majority of JournalNodes is unreachable and this NameNode has peers, returns a fault
    /// that lists the missing JournalNodes. A peer may still reach them. Returns `None` for a
    /// NameNode without peers, so that it keeps serving reads.
    fn majority_lost_with_peers(&self) -> Option<Fault> {
        if self.config.peers.is_empty() {
            return None;
        }
        self.edit_log
            .majority_lost()
            .map(|fault| self.redirect(fault))
    }

    /// Fails the waiting client calls when the journal has lost quorum. Their edits are still in
    /// flight and may commit, in which case a retry of the call finds its outcome in the retry
    /// cache.
    pub(crate) fn fail_waiting_calls(&self) {
        let Some(fault) = self.edit_log.unavailable() else {
            return;
        };
        self.calls.fail_clients(&fault);
    }

    /// Responds to the call with this ticket, but not before the edit `after` is committed.
    pub(crate) fn answer(self: &Rc<Self>, ticket: u64, answer: Answer, after: TxId) {
        // If the ticket is missing, the call was answered before its outcome was known. See
        // `fail_waiting_calls`.
        let Some((shard, waiting)) = self.calls.take_waiting(ticket) else {
            return;
        };
        let answered = match (waiting, answer) {
            (Waiting::Client(open), Answer::Client(Ok(reply))) if open.is_revocation => {
                return self.answer_revocation(shard, open, reply);
            }
            (Waiting::Client(open), Answer::Client(outcome)) => {
                if let Ok(reply) = &outcome
                    && let client::Response::Events { page } = &reply.response
                    && page.first <= page.committed
                {
                    return self.queue_feed_call(shard, open, page);
                }
                if let Ok(reply) = &outcome
                    && let client::Response::Listing {
                        listing: Some(page),
                    } = &reply.response
                {
                    self.activity.counters().entries_listed += page.count() as u64;
                }
                CompletedCall::Client(open, outcome)
            }
            (
                Waiting::Datanode {
                    responder,
                    began,
                    needs_shares,
                },
                Answer::Datanode(mut outcome),
            ) => {
                if let Ok(datanode::Response::Heartbeat { claim, shares, .. }) = &mut outcome
                    && needs_shares
                    && claim.state == HaState::Active
                {
                    *shares = Some(self.sharing.shares.borrow().clone());
                }
                if let Some(began) = began {
                    let elapsed = self.env.now().since(began);
                    self.activity.counters().block_reports.record(elapsed);
                }
                CompletedCall::Datanode(responder, outcome)
            }
            (Waiting::Admin(responder), Answer::Admin(outcome)) => {
                let outcome = outcome.map(|response| self.add_runtime_stats(response));
                CompletedCall::Admin(responder, outcome)
            }
            _ => unreachable!("a response uses the same protocol as its call"),
        };
        self.calls.send(&self.env, shard, after, answered);
    }

    /// Adds the statistics that only the journal writer, checkpointer, and controller know.
    fn add_runtime_stats(&self, response: admin::Response) -> admin::Response {
        let admin::Response::NamenodeStats { mut stats } = response else {
            return response;
        };
        let lags = self.edit_log.writer.read(Writer::lags).into_iter();
        stats.journal_lag = lags
            .map(|lag| JournalLag {
                name: lag.journalnode,
                behind: lag.behind,
            })
            .collect();
        stats.behind_txids = self.edit_log.behind_txids();
        stats.automatic_failover = Some(self.config.ha.automatic);
        stats.behind_ms = self.edit_log.behind_ms(self.env.now());
        stats.checkpoints_cancelled = self.images.policy.borrow().cancelled();
        stats.lease_left_ms = match self.role.controller.read().lease_end() {
            // Without automatic failover, the active role never expires.
            Some(Tick::NEVER) => None,
            Some(end) => Some(end.ms_since(self.env.now())),
            None => Some(0),
        };
        stats.has_rollback_image = self.upgrade.has(stats.upgrade);
        stats.lost_audit_lines = self.config.audit.as_ref().map_or(0, AuditLog::lost);
        stats.activity = Some(NamenodeActivity {
            syncs: self.edit_log.writer.syncs(),
            ..*self.activity.counters()
        });
        stats.promotions = self.role.promotions();
        stats.elections = self.role.elections.get();
        stats.shortages = self.worst_shortages(stats.state);
        stats.shortages.extend(self.sharing.disks.shortage());
        stats.lease_lapses = self.role.controller.read().lease_lapses();
        stats.namespace_reloads = self.role.reloads.get();
        stats.ranger_policy_version = self.policies.state().version;
        stats.journal_latency = self.edit_log.writer.latency.report(self.env.now());
        self.activity.add_discarded(&mut stats);
        self.calls.add_stats(self.env.now(), &mut stats);
        admin::Response::NamenodeStats { stats }
    }

    /// Writes an operator's request to the audit log. Requests that a node makes on behalf of a
    /// user are not logged here. The node first asks the namespace to check that user's permission,
    /// and that call is audited instead.
    pub(crate) fn log_operator(
        &self,
        peer: &Principal,
        origin: Origin<'_>,
        request: &admin::Request,
    ) {
        if let Some(audit) = &self.config.audit
            && peer.role == Role::Admin
            && let Some(event) =
                AuditEvent::for_admin_request(self.env.wall_ms(), &peer.name, origin, request)
        {
            audit.push(&event);
        }
    }
}

/// Returns whether a request only establishes who the caller is. Operators must be able to log in
/// to a NameNode in any role, especially when the journal is down.
fn checks_credentials(request: &client::Request) -> bool {
    matches!(
        request,
        client::Request::CheckSuperuser { .. } | client::Request::LookUpDelegationToken { .. }
    )
}

/// Starts the tasks that serve the [queues](crate::calls::queues).
pub(crate) fn serve_queues<E: Env>(node: &Rc<Node<E>>) {
    let (env, [datanodes, reports, admin]) = (&node.env, [node; 3].map(Rc::clone));
    env.spawn("namenode datanode calls", async move {
        let (node, queue) = (&datanodes, &datanodes.calls.queues.datanodes);
        queue
            .serve(
                &node.env,
                || node.is_suspended(),
                |it| node.datanode_event(*it),
            )
            .await;
    });
    env.spawn("namenode block reports", async move {
        let (node, queue) = (&reports, &reports.calls.queues.reports);
        queue
            .serve(
                &node.env,
                || node.is_suspended(),
                |it| node.datanode_event(*it),
            )
            .await;
    });
    env.spawn("namenode queued admin calls", async move {
        let (node, queue) = (&admin, &admin.calls.queues.admin);
        queue
            .serve(
                &node.env,
                || node.is_suspended(),
                |it| node.admin_call(it.0, it.1, it.2),
            )
            .await;
    });
}

/// Queues the waiting calls once the role change has finished, whether or not this NameNode
/// became active.
pub(crate) fn release_waiting_calls<E: Env>(node: &Rc<Node<E>>) {
    if node.calls.awaiting_role.is_empty() || node.is_changing_role() || node.is_suspended() {
        return;
    }
    let until = node.env.now() + TIME_SLICE;
    while let Some(first) = node.calls.awaiting_role.pop() {
        let mut queue = node.calls.queue.borrow_mut();
        queue.push_resumed(first.shard, first.call, first.responder);
        if node.env.now() >= until {
            return node.kick();
        }
    }
}
