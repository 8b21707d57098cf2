//! Entry points for calls from clients, DataNodes and operators.

use super::Namesystem;
use crate::ops::attributes::{opens_file, record_access};
use crate::ops::execute::{admit, client_call};
use crate::ops::held_recoveries::{hold_for_recovery, unwritten_block};
use crate::ops::history::journal_newer_history;
use crate::ops::recovery::{renew_all_leases, renew_leases};
use crate::ops::write::pipeline::check_writable;
use crate::ops::{CallError, begin_call, edit_for_datanode};
use crate::output::{Answer, Event, Limit, Output};
use crate::parked::PendingCall;
use crate::parked::walks::CheckedSubtree;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::sync::Arc;
use core::cell::OnceCell;
use core::net::SocketAddr;
use hadal_namespace::access::authorizer::{Actor, Authorizer};
use hadal_namespace::access::caller::Peer;
use hadal_namespace::access::trail::{DecidingPolicies, Trail};
use hadal_proto::access_key::AccessKeyId;
use hadal_proto::admin::SafeModeAction;
use hadal_proto::client::{ClientCall, Reply, Request};
use hadal_proto::delegation::KeySecret;
use hadal_proto::{Fault, FaultClass, admin, datanode};
use hadal_types::{Planted, Principal, Tick, TxId};

/// How long a caller should wait when the journal is behind.
const BUSY_RETRY_MS: u64 = 100;

/// Returns whether a call changes nothing, and reads nothing that edits to other inodes can change.
/// The reply to any other call waits for all edits.
fn reads_only_inodes(request: &Request) -> bool {
    matches!(
        request,
        Request::GetFileInfo { .. }
            | Request::GetLocatedFileInfo { .. }
            | Request::GetObject { .. }
            | Request::GetListing { .. }
            | Request::GetBatchedListing { .. }
            | Request::GetBlockLocations { .. }
            | Request::GetPreferredBlockSize { .. }
            | Request::IsFileClosed { .. }
            | Request::CheckAccess { .. }
            | Request::GetAclStatus { .. }
            | Request::GetXAttrs { .. }
            | Request::ListXAttrs { .. }
            | Request::GetStoragePolicy { .. }
            | Request::GetErasureCodingPolicy { .. }
            | Request::GetEncryptionZone { .. }
    )
}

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

    /// Returns the memory that the reply to the call just handled takes, and the edit that it waits
    /// for, which is 0 if there is none. Returns `None` if the call was parked.
    #[must_use]
    pub fn reply_bytes(&self, ticket: u64) -> Option<(usize, TxId)> {
        Some(match self.barrier.latest(ticket)? {
            (Answer::Client(Ok(reply)), after) => (reply.response.heap_bytes(), after),
            (_, after) => (0, after),
        })
    }

    /// Like [`Self::handle_client`]. `checked` is set for a mutation that is resuming after a tree
    /// walk has checked its subtree.
    pub(super) fn process_client_call(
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
        if let Err(fault) = self.reader().require_active_for(&call) {
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        let bytes_before = self.barrier.uncommitted_bytes();
        let throttles = &mut self.throttles;
        let meters_bytes = throttles
            .edit_bytes
            .observe(bytes_before > throttles.edit_bytes_max);
        let meters_replies = throttles
            .replies
            .observe(self.barrier.awaiting_commit() >= self.config.awaiting_commit_max);
        if (meters_bytes || meters_replies || self.has_unconfirmed_edits())
            && let Some(fault) = self.throttle(&peer.caller.user, meters_replies, meters_bytes && call.request.is_mutation())
            // Other clients' load must not cost a writer its lease.
            && !(fault.class == FaultClass::Busy
                && matches!(call.request, Request::RenewLease { .. } | Request::RenewAllLeases))
        {
            self.limit_reached(Limit::WaitingCalls, 1);
            return self.barrier.send(ticket, Answer::Client(Err(fault)));
        }
        self.state.leases_for_renewal().set_now(now);
        let trail = Trail::default();
        let peer = peer.with_trail(&trail);
        // Plain reads do not need the holder ID.
        let cached_holder = match call.request.is_standby_read() {
            true => None,
            false => self.holders.get(&peer.caller.user, call.client),
        };
        let holder = cached_holder.map_or_else(OnceCell::new, OnceCell::from);
        let context = Context::new(peer, &call, &holder).with_proxied(call.proxied.as_ref());
        let skip_barrier = Planted::SkipCommitBarrier.is_on()
            || (Planted::SkipReadBarrier.is_on() && !call.request.is_mutation());
        let rounds = checked.as_ref().map_or(0, |checked| checked.rounds);
        let opens = opens_file(&call.request);
        let unwritten = unwritten_block(self.reader(), context, &call.request);
        if self.committed() < self.applied() && reads_only_inodes(&call.request) {
            self.state.tree().dependencies().watch();
        }
        let outcome = client_call(
            &mut self.transaction(now, wall_ms),
            context,
            call.request,
            checked,
        );
        let seen = self.state.tree().dependencies().finish();
        if meters_bytes {
            let added = self.barrier.uncommitted_bytes() - bytes_before;
            self.throttles
                .edit_bytes
                .charge(&peer.caller.user, added as u64);
        }
        self.report_policies(ticket, trail.policies());
        if cached_holder.is_none()
            && let Some(holder) = holder.get()
        {
            self.holders.keep(&peer.caller.user, call.client, *holder);
        }
        let mut outcome = match outcome {
            Ok(_)
                if unwritten.is_some_and(|block| {
                    hold_for_recovery(&mut self.transaction(now, wall_ms), ticket, block)
                }) =>
            {
                return;
            }
            Ok(reply) => Ok(reply),
            Err(CallError::Fault(fault)) => Err(fault),
            Err(CallError::Locating { request, lookup }) => {
                let request = *request;
                let pending = PendingCall::new(ticket, peer, ClientCall { request, ..call });
                return self.hold_for_lookup(pending, lookup);
            }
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
            Err(CallError::NeedsKey { request, key_name }) => {
                let request = *request;
                let pending = PendingCall::new(ticket, peer, ClientCall { request, ..call });
                return self.hold_for_key(now, pending, key_name);
            }
            Err(CallError::NeedsSurvey { request, directory }) => {
                let request = *request;
                let pending = PendingCall::new(ticket, peer, ClientCall { request, ..call });
                return self.hold_for_survey(now, pending, directory);
            }
        };
        if skip_barrier {
            return self.barrier.send(ticket, Answer::Client(outcome));
        }
        let observed_txid = seen.map_or(self.applied(), |it| it.max(self.committed()));
        if let Ok(reply) = &mut outcome {
            // An observer would wait in vain for an edit that a failover has taken back.
            reply.txid = reply.txid.min(observed_txid);
        }
        // The access time comes last, so that the reply does not wait for that edit.
        if opens && let Ok(reply) = &outcome {
            record_access(&mut self.transaction(now, wall_ms), &reply.response);
        }
        self.barrier
            .answer(observed_txid, ticket, Answer::Client(outcome));
    }

    /// Serves a read as of the last committed edit, even if newer edits have been applied. The
    /// reply exposes nothing uncommitted, so it can be sent immediately. Use this while the
    /// JournalNode quorum is unavailable.
    ///
    /// Returns `None` if the call needs the journal or a long walk, if this NameNode is not active,
    /// or if `NamesystemConfig::alone` is false.
    pub fn read_committed(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: Peer<'_>,
        call: &ClientCall,
    ) -> Option<Result<Reply, Fault>> {
        let reads_journal = matches!(call.request, Request::GetEvents { .. });
        if call.request.is_mutation() || reads_journal || self.reader().require_active().is_err() {
            return None;
        }
        let txid = self.committed();
        let mut committed_view = self.log.committed_view.take()?;
        let mut committed = committed_view.state_at(txid);
        let holder = OnceCell::new();
        let context = Context::new(peer, call, &holder).with_proxied(call.proxied.as_ref());
        let ns = Reader {
            state: &committed,
            ..self.reader()
        };
        let login = admit(ns, context, wall_ms, &call.request).map_err(CallError::from);
        let response = login.and_then(|()| match &call.request {
            Request::GetServiceState => Ok(self.service_state()),
            // Apply renewals to the live leases, since renewal times are not journaled.
            Request::RenewLease { files } => {
                let renewed = renew_leases(&mut self.transaction(now, wall_ms), context, files);
                renewed.map_err(CallError::from)
            }
            Request::RenewAllLeases => Ok(renew_all_leases(
                &mut self.transaction(now, wall_ms),
                context,
            )),
            request => {
                // A transaction borrows `self.state`, so swap in the committed state for this call.
                core::mem::swap(&mut self.state, &mut committed);
                self.parked.lookups.must_finish = true;
                let response = begin_call(
                    &mut self.transaction(now, wall_ms),
                    context,
                    request.clone(),
                    None,
                );
                self.parked.lookups.must_finish = false;
                core::mem::swap(&mut self.state, &mut committed);
                response
            }
        });
        debug_assert_eq!(
            committed.counters().txid,
            txid,
            "a read must not modify the state"
        );
        committed_view.keep(committed);
        self.log.committed_view = Some(committed_view);
        match response {
            Ok(response) => Some(Ok(Reply { txid, response })),
            Err(CallError::Fault(fault)) => Some(Err(fault)),
            Err(
                CallError::Unfinished(_)
                | CallError::Locating { .. }
                | CallError::Restoring { .. }
                | CallError::NeedsKey { .. }
                | CallError::NeedsSurvey { .. },
            ) => None,
        }
    }

    /// Replaces the access rules, which start out as [`Modes`](crate::Modes). Rules are not
    /// journaled, so the driver must pass them to every namespace that it loads, before any call.
    ///
    /// A read whose walk has started finishes under the old rules. Every later edit obeys the new
    /// ones.
    pub fn set_authorizer(&mut self, authorizer: Arc<dyn Authorizer>) {
        self.authorizer = authorizer;
        self.parked.walks.invalidate_checks();
    }

    pub(super) fn report_policies(&mut self, ticket: u64, policies: DecidingPolicies) {
        if policies != DecidingPolicies::default() {
            self.barrier.emit(Output::Policies { ticket, policies });
        }
    }

    /// Returns why no more replies can wait for a commit.
    fn overloaded(&self) -> Option<Fault> {
        if self.has_unconfirmed_edits() {
            // The commit may never come.
            return self.reader().require_active().err();
        }
        (self.barrier.awaiting_commit() >= self.throttles.replies_ceiling)
            .then(|| self.journal_is_behind())
    }

    /// Returns why a user's call cannot draw on the reserves that it needs.
    #[cold]
    fn throttle(&mut self, user: &str, needs_reply: bool, needs_bytes: bool) -> Option<Fault> {
        if let Some(fault) = self.overloaded() {
            return Some(fault);
        }
        if (needs_reply && !self.throttles.replies.admits(user))
            || (needs_bytes && !self.throttles.edit_bytes.admits(user))
        {
            return Some(self.journal_is_behind());
        }
        self.throttles.replies.charge(user, needs_reply.into());
        None
    }

    fn journal_is_behind(&self) -> Fault {
        let message = format!(
            "too many calls ({}) or bytes ({}) are waiting for the journal; try again",
            self.barrier.awaiting_commit(),
            self.barrier.uncommitted_bytes()
        );
        Fault::new(FaultClass::Busy, message).with_value(BUSY_RETRY_MS)
    }

    /// Records that a DataNode's connection from the address `origin` has ended.
    pub fn handle_datanode_disconnected(&mut self, peer: &Principal, origin: SocketAddr) {
        self.blocks.handle_disconnected(&peer.name, origin);
        let datanodes = &mut self.parked.datanodes;
        datanodes.dismiss(&mut self.barrier, |it| it == origin);
    }

    /// Handles a DataNode call from the address `origin`. Most calls get an immediate reply,
    /// because the block manager already holds back commands that depend on uncommitted edits. A
    /// call that writes an edit gets its reply once that edit is committed, and `ReportLengths`
    /// once there is another question.
    pub fn handle_datanode(
        &mut self,
        now: Tick,
        wall_ms: u64,
        peer: &Principal,
        origin: SocketAddr,
        ticket: u64,
        request: datanode::Request,
    ) {
        self.state.leases_for_renewal().set_now(now);
        if request.writes_edit() {
            if let Some(fault) = self
                .reader()
                .require_active()
                .err()
                .or_else(|| self.overloaded())
            {
                return self.barrier.send(ticket, Answer::Datanode(Err(fault)));
            }
            let answer = edit_for_datanode(&mut self.transaction(now, wall_ms), request);
            let observed_txid = self.applied();
            self.barrier
                .answer(observed_txid, ticket, Answer::Datanode(answer));
        } else if let datanode::Request::CheckWritable { block, user } = &request {
            let answer = self
                .reader()
                .require_active()
                .and_then(|()| check_writable(self.reader(), *block, user));
            self.barrier.send(ticket, Answer::Datanode(answer));
        } else if let datanode::Request::ReportLengths {
            uuid,
            question,
            replicas,
        } = &request
        {
            if let Err(fault) = self.blocks.check_caller(&peer.name, origin, *uuid) {
                return self.barrier.send(ticket, Answer::Datanode(Err(fault)));
            }
            let (surveys, datanodes) = (&mut self.jobs.lengths, &mut self.parked.datanodes);
            surveys.handle_answer(&self.state, *uuid, *question, replicas);
            datanodes.hold(*uuid, ticket, origin, &mut self.barrier);
        } else {
            if let datanode::Request::ErrorReport { message } = &request {
                self.event(Event::DatanodeError {
                    name: peer.name.clone(),
                    message: message.clone(),
                });
            }
            let committed = self.committed();
            let mut answer = self
                .blocks
                .handle_request(now, &peer.name, origin, request, committed);
            if let Ok(response) = &mut answer {
                self.announce_revocation(response);
            }
            self.barrier.send(ticket, Answer::Datanode(answer));
            journal_newer_history(&mut self.transaction(now, wall_ms));
        }
        let (jobs, mut tx) = self.jobs_and_transaction(now, wall_ms);
        jobs.group_edits.step(&mut tx);
        self.drain_block_events();
    }

    /// Handles an admin call. Requests for status, statistics, the DataNode report or safe mode get
    /// an immediate reply. Other requests pass through the barrier like client calls. Requests
    /// related to images, HA state and health are the driver's responsibility, so this method
    /// rejects them with `Unsupported`.
    pub fn handle_admin(&mut self, now: Tick, wall_ms: u64, ticket: u64, request: admin::Request) {
        self.state.leases_for_renewal().set_now(now);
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
            return self.parked.walks.begin_digest(ticket, self.state.view());
        }
        if matches!(
            request,
            admin::Request::DatanodeReport
                | admin::Request::ListNodes
                | admin::Request::ChangeNodes { .. }
        ) {
            return self.begin_node_call(now, wall_ms, ticket, request);
        }
        let answer = Answer::Admin(self.admin_call(now, wall_ms, request));
        if is_monitoring {
            self.barrier.send(ticket, answer);
        } else {
            self.barrier.answer(self.applied(), ticket, answer);
        }
        self.drain_block_events();
    }

    /// Supplies the secret to use if a new key is due. Call this before each `GetDelegationToken`.
    /// `random` must return cryptographically secure random bits.
    pub fn supply_token_secret(&mut self, random: impl FnMut() -> u64) {
        self.backlog.token_secret = Some(KeySecret::generate(random));
    }

    /// Like [`Self::supply_token_secret`], for `CreateAccessKey` and `CreateRestrictedKey`.
    pub fn supply_access_key(&mut self, mut random: impl FnMut() -> u64) {
        let id = AccessKeyId::from_bits((u128::from(random()) << 64) | u128::from(random()));
        self.backlog.access_key = Some((id, KeySecret::generate(random)));
    }

    /// Returns a number that changes whenever a token is cancelled or removed after expiring.
    #[must_use]
    pub fn token_removal_mark(&self) -> u32 {
        let tokens = self.state.tree().tokens();
        tokens.last_sequence.wrapping_sub(tokens.count() as u32)
    }
}
