//! Entry points for calls from clients, DataNodes and operators.

use super::Namesystem;
use crate::authorizer::{Actor, Authorizer};
use crate::caller::Peer;
use crate::conceal::named_as_requested;
use crate::context::Context;
use crate::lease::is_namenode;
use crate::output::{Answer, Event};
use crate::path::names;
use crate::walks::{CallError, CheckedSubtree, PendingCall};
use alloc::format;
use alloc::sync::Arc;
use core::cell::OnceCell;
use core::net::SocketAddr;
use hadal_proto::admin::SafeModeAction;
use hadal_proto::client::{ClientCall, Kind, Reply, Request, Response};
use hadal_proto::erasure::PolicyState;
use hadal_proto::snapshot::SNAPSHOT_DIR;
use hadal_proto::{Fault, FaultClass, JavaException, admin, datanode};
use hadal_types::{ClientId, HaState, Planted, Principal, Tick};

/// Client mutations are rejected while more bytes than this are waiting for the journal. A limit on
/// calls is not enough, because one call can write megabytes.
const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;
/// How long a caller should wait when the journal is behind.
const BUSY_RETRY_MS: u64 = 100;

impl Namesystem {
    /// Handles a client call. Once every edit that the call could have observed is committed,
    /// [`Self::poll_output`] yields the reply, tagged with `ticket`.
    ///
    /// The driver must hold the lease on the active role, and must check the lease after reading
    /// the request. Otherwise, the reply could miss changes made by another active NameNode.
    pub fn handle_client(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: Peer<'_>,
        ticket: u64,
        call: ClientCall,
    ) {
        self.process_client_call(now, wall_ms, peer, ticket, call, None);
    }

    /// Like [`Self::handle_client`]. `checked` is set for a mutation that is resuming after a tree
    /// walk has checked its subtree.
    pub(crate) fn process_client_call(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: Peer<'_>,
        ticket: u64,
        call: ClientCall,
        checked: Option<CheckedSubtree>,
    ) {
        // Service state queries and the rejections below do not depend on the namespace, so they
        // bypass the barrier.
        if matches!(call.request, Request::GetServiceState) {
            let admitted = self.authorizer.check_call(&Actor::new(peer, &call));
            let reply = admitted.map(|()| Reply {
                txid: self.committed(),
                response: self.service_state(),
            });
            return self.barrier.send(ticket, Answer::Client(reply));
        }
        if self.can_serve_as_standby(&call) {
            return self.standby_read(now, wall_ms, peer, ticket, call);
        }
        if let Err(fault) = self.require_active() {
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        if let Some(fault) = self.overloaded().or_else(|| self.backlogged(&call.request)) {
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        self.state.leases.set_now(now);
        // Plain reads do not need the holder ID.
        let cached_holder = match call.request.is_standby_read() {
            true => None,
            false => self.holders.get(&peer.caller.user, call.client),
        };
        let holder = cached_holder.map_or_else(OnceCell::new, OnceCell::from);
        let context =
            Context::new(now, wall_ms, peer, &call, &holder).with_proxied(call.proxied.as_ref());
        let skip_barrier = Planted::SkipCommitBarrier.is_on()
            || (Planted::SkipReadBarrier.is_on() && !call.request.is_mutation());
        let rounds = checked.as_ref().map_or(0, |checked| checked.rounds);
        let opens = matches!(&call.request, Request::GetBlockLocations { opens: true, path, .. }
            if !names(path).any(|name| name == SNAPSHOT_DIR));
        let unwritten = self.unwritten_block(context, &call.request);
        let outcome = self.client_call(context, call.request, checked);
        if cached_holder.is_none()
            && let Some(holder) = holder.get()
        {
            self.holders.keep(&peer.caller.user, call.client, *holder);
        }
        let outcome = match outcome {
            Ok(_) if unwritten.is_some_and(|block| self.hold_for_recovery(now, ticket, block)) => {
                return;
            }
            Ok(reply) => Ok(reply),
            Err(CallError::Fault(fault)) => Err(fault),
            Err(CallError::Unfinished(unfinished)) => {
                let request = unfinished.request;
                let pending = PendingCall::new(ticket, peer, ClientCall { request, ..call });
                return self.begin_walk(pending, unfinished.task, rounds);
            }
            Err(CallError::Restoring { request, group }) => {
                let request = *request;
                let pending = PendingCall::new(ticket, peer, ClientCall { request, ..call });
                return self.hold_for_restore(now, pending, group);
            }
        };
        if skip_barrier {
            return self.barrier.send(ticket, Answer::Client(outcome));
        }
        let observed_txid = self.applied();
        // Update the access time only after reading the applied txid, so that the reply does not
        // wait for the access time edit to commit.
        if opens
            && let Ok(reply) = &outcome
            && let Response::Locations { locations } = &reply.response
        {
            self.record_access(wall_ms, locations.inode);
        }
        self.barrier
            .answer(observed_txid, ticket, Answer::Client(outcome));
    }

    /// Serves a read as of the last committed edit, even if newer edits have been applied. The
    /// reply exposes nothing uncommitted, so it can be sent immediately. Use this while the
    /// JournalNode quorum is unavailable.
    ///
    /// Returns `None` if the call needs the journal or a long walk, if this NameNode is not active,
    /// or if [`NamesystemConfig::alone`] is false.
    pub fn read_committed(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: Peer<'_>,
        call: &ClientCall,
    ) -> Option<Result<Reply, Fault>> {
        let reads_journal = matches!(call.request, Request::GetEvents { .. });
        if call.request.is_mutation() || reads_journal || self.ha != HaState::Active {
            return None;
        }
        let txid = self.committed();
        let mut committed_view = self.committed_view.take()?;
        let mut committed = committed_view.state_at(txid);
        let holder = OnceCell::new();
        let context =
            Context::new(now, wall_ms, peer, call, &holder).with_proxied(call.proxied.as_ref());
        core::mem::swap(&mut self.state, &mut committed);
        let login = self.admit(context).map_err(CallError::from);
        core::mem::swap(&mut self.state, &mut committed);
        let response = login.and_then(|()| match &call.request {
            Request::GetServiceState => Ok(self.service_state()),
            // Apply renewals to the live leases, since renewal times are not journaled.
            Request::RenewLease { files } => {
                let renewed = self.renew_leases(context, files);
                renewed.map_err(CallError::from)
            }
            Request::RenewAllLeases => Ok(self.renew_all_leases(context)),
            request => {
                // All operations read `self.state`, so swap in the committed state for this call.
                core::mem::swap(&mut self.state, &mut committed);
                let response = self.begin_call(context, request.clone(), None);
                core::mem::swap(&mut self.state, &mut committed);
                response
            }
        });
        debug_assert_eq!(
            committed.counters.txid, txid,
            "a read must not modify the state"
        );
        committed_view.keep(committed);
        self.committed_view = Some(committed_view);
        match response {
            Ok(response) => Some(Ok(Reply { txid, response })),
            Err(CallError::Fault(fault)) => Some(Err(fault)),
            Err(CallError::Unfinished(_) | CallError::Restoring { .. }) => None,
        }
    }

    /// Replaces the access rules, which start out as [`Modes`](crate::Modes). Rules are not
    /// journaled, so the driver must pass them to every namespace that it loads, before any call.
    ///
    /// A read whose walk has started finishes under the old rules. Every later edit obeys the new
    /// ones.
    pub fn set_authorizer(&mut self, authorizer: Arc<dyn Authorizer>) {
        self.authorizer = authorizer;
        self.walks.invalidate_checks();
    }

    /// Runs the checks that precede every operation.
    pub(crate) fn admit(&self, context: Context<'_>) -> Result<(), Fault> {
        self.check_token_login(context)?;
        self.authorizer.check_call(&context.actor())
    }

    fn overloaded(&self) -> Option<Fault> {
        (self.barrier.awaiting_commit() >= self.config.awaiting_commit_max).then(|| {
            Fault::new(
                FaultClass::Busy,
                format!(
                    "too many calls ({}) are waiting for the journal; try again",
                    self.barrier.awaiting_commit()
                ),
            )
            .with_value(BUSY_RETRY_MS)
        })
    }

    fn backlogged(&self, request: &Request) -> Option<Fault> {
        let bytes = self.barrier.uncommitted_bytes();
        (bytes > UNCOMMITTED_BYTES_MAX && request.is_mutation()).then(|| {
            let message =
                format!("too many bytes ({bytes}) are waiting for the journal; try again");
            Fault::new(FaultClass::Busy, message).with_value(BUSY_RETRY_MS)
        })
    }

    fn client_call(
        &mut self,
        context: Context<'_>,
        request: Request,
        checked: Option<CheckedSubtree>,
    ) -> Result<Reply, CallError> {
        // This precedes the retry cache, whose responses can include new block tokens.
        self.admit(context)?;
        let (kind, applied_before) = (request.kind(), self.applied());
        if let Kind::Mutation { refusal, retry } = kind {
            if context.client() == ClientId::default() || is_namenode(context.client()) {
                return Err(CallError::Fault(Fault::new(
                    FaultClass::BadRequest,
                    format!(
                        "{} requires a unique client ID, but {} is reserved",
                        request.name(),
                        context.client()
                    ),
                )));
            }
            if let Some(entry) = self.state.retry.get(context.client(), context.call)
                && !Planted::ForgetRetries.is_on()
            {
                let (txid, outcome) = (entry.txid, entry.outcome.clone());
                let time_ms = entry.time_ms;
                let response =
                    self.respond_to_retry(context, time_ms, (retry, outcome), &request)?;
                let response = named_as_requested(&request, response);
                let txid = match response {
                    // The call wrote two edits, one to create the file and one to add its first
                    // block. The cache recorded the first edit, and the second has the next txid.
                    Response::Created { block: Some(_), .. } => txid.next(),
                    _ => txid,
                };
                return Ok(Reply { txid, response });
            }
            // An import that never leaves safe mode is the one most likely to be abandoned.
            if self.blocks.in_safe_mode() && !matches!(request, Request::AbandonImport) {
                // HDFS has a separate call, and a separate message, for each state.
                let refusal = match &request {
                    Request::SetPolicyState {
                        state: PolicyState::Enabled,
                        ..
                    } => "Cannot enable erasure coding policy",
                    Request::SetPolicyState {
                        state: PolicyState::Disabled,
                        ..
                    } => "Cannot disable erasure coding policy",
                    _ => refusal,
                };
                let mut paths = request.paths().into_iter();
                let path = paths.find_map(|path| path.single()).unwrap_or_default();
                return Err(self.safe_mode_fault(&format!("{refusal}{path}")).into());
            }
        }
        let response = self.begin_call(context, request, checked)?;
        if cfg!(debug_assertions)
            && let Kind::Mutation { retry, .. } = kind
            && let Some(entry) = self.state.retry.get(context.client(), context.call)
            && entry.txid > applied_before
        {
            assert!(
                entry.outcome.can_reproduce(retry, &response),
                "the call table specifies {retry:?}, but the response is {response:?}"
            );
        }
        Ok(Reply {
            txid: self.applied(),
            response,
        })
    }

    /// Builds the HDFS error for an operation that safe mode blocks. `summary` is the first
    /// sentence of the message.
    pub(crate) fn safe_mode_fault(&self, summary: &str) -> Fault {
        // Shells print only the first line of an error. If the cause is unusual, keep the
        // explanation on the first line so that the operator sees it.
        let separator = if self.blocks.is_read_only() {
            ' '
        } else {
            '\n'
        };
        let message = format!(
            "{summary}. Name node is in safe mode.{separator}{}",
            self.blocks.safe_mode_summary()
        );
        let ends_automatically = u64::from(self.blocks.safe_mode_ends_automatically());
        let fault = Fault::new(FaultClass::SafeMode, message).with_value(ends_automatically);
        // Hadoop clients only handle a RetriableException when high availability is configured.
        match self.config.alone {
            true => fault.thrown_as(JavaException::SafeMode),
            false => fault,
        }
    }

    /// Records that a DataNode's connection from the address `origin` has ended.
    pub fn handle_datanode_disconnected(&mut self, peer: &Principal, origin: SocketAddr) {
        self.blocks.handle_disconnected(&peer.name, origin);
    }

    /// Handles a DataNode call from the address `origin`. Most calls get an immediate reply,
    /// because the block manager already holds back commands that depend on uncommitted edits. A
    /// call that writes an edit gets its reply once that edit is committed.
    pub fn handle_datanode(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: &Principal,
        origin: SocketAddr,
        ticket: u64,
        request: datanode::Request,
    ) {
        self.state.leases.set_now(now);
        if request.writes_edit() {
            if let Some(fault) = self.require_active().err().or_else(|| self.overloaded()) {
                return self.barrier.send(ticket, Answer::Datanode(Err(fault)));
            }
            let answer = self.edit_for_datanode(wall_ms, request);
            let observed_txid = self.applied();
            self.barrier
                .answer(observed_txid, ticket, Answer::Datanode(answer));
        } else if let datanode::Request::CheckWritable { block, user } = &request {
            let answer = self
                .require_active()
                .and_then(|()| self.check_writable(*block, user));
            self.barrier.send(ticket, Answer::Datanode(answer));
        } else {
            if let datanode::Request::ErrorReport { message } = &request {
                self.event(Event::DatanodeError {
                    name: peer.name.clone(),
                    message: message.clone(),
                });
            }
            let committed = self.committed();
            let answer = self
                .blocks
                .handle_request(now, &peer.name, origin, request, committed);
            self.barrier.send(ticket, Answer::Datanode(answer));
            self.journal_newer_history(wall_ms);
        }
        self.journal_group_edits(now, wall_ms);
        self.drain_block_events();
    }

    fn edit_for_datanode(
        &mut self,
        wall_ms: u64,
        request: datanode::Request,
    ) -> Result<datanode::Response, Fault> {
        match request {
            datanode::Request::CommitBlockSynchronization {
                block,
                recovery_id,
                length,
                nodes,
                delete,
                members,
            } => self
                .commit_synchronization(
                    wall_ms,
                    block,
                    recovery_id,
                    length,
                    (nodes, members),
                    delete,
                )
                .map(|()| datanode::Response::Done),
            datanode::Request::BeginAppend { block } => self.begin_append(wall_ms, block),
            datanode::Request::ConfirmAppend {
                block,
                generation_stamp,
                pipeline,
            } => self.confirm_append(wall_ms, block, generation_stamp, &pipeline),
            other => unreachable!("{} does not write an edit", other.name()),
        }
    }

    /// Handles an admin call. Requests for status, statistics, the DataNode report or safe mode get
    /// an immediate reply. Other requests pass through the barrier like client calls. Requests
    /// related to images, HA state and health are the driver's responsibility, so this method
    /// rejects them with `Unsupported`.
    pub fn handle_admin(&mut self, now: Tick, wall_ms: u64, ticket: u64, request: admin::Request) {
        self.state.leases.set_now(now);
        // Monitoring must keep working while the journal is stuck. These replies can skip the
        // barrier because they expose no namespace state.
        let is_monitoring = matches!(
            request,
            admin::Request::GetStatus
                | admin::Request::NamenodeStats
                | admin::Request::DatanodeReport
                | admin::Request::SafeMode {
                    action: SafeModeAction::Get | SafeModeAction::Enter | SafeModeAction::Leave
                }
        );
        if !is_monitoring && let Some(fault) = self.overloaded() {
            return self.barrier.send(ticket, Answer::Admin(Err(fault)));
        }
        if matches!(request, admin::Request::NamespaceDigest) {
            return self.begin_digest(ticket);
        }
        let answer = Answer::Admin(self.admin_call(now, wall_ms, request));
        if is_monitoring {
            self.barrier.send(ticket, answer);
        } else {
            self.barrier.answer(self.applied(), ticket, answer);
        }
        self.drain_block_events();
    }
}
