//! Calls of clients, DataNodes and operators, from their arrival at the namespace to their answers.

use crate::answers::{AnswerSender, Answered, NetworkShard};
use crate::audit::AuditLog;
use crate::awaiting_role::AwaitingRole;
use crate::config::NamenodeConfig;
use crate::fair_share::FairShare;
use crate::groups::Groups;
use crate::node::Node;
use crate::open_call::OpenCall;
use crate::outbox::Outboxes;
use hadal_env::{Clock, Env, Random};
use hadal_namesystem::{Answer, Caller, Namesystem};
use hadal_proto::admin::{self, AdminProtocol, JournalLag, ShardRequests};
use hadal_proto::client::{self, ClientCall, Cost, Reply};
use hadal_proto::datanode::{self, DatanodeProtocol};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::writer::Writer;
use hadal_quic::{PendingWake, Responder};
use hadal_types::{HaState, Principal, Tick, TxId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// Where the answer to a ticket goes.
enum Waiting {
    Client(Box<OpenCall>),
    Datanode(Responder<DatanodeProtocol>),
    Admin(Responder<AdminProtocol>),
}

/// A network shard, and the answers that it gets at the end of the turn.
struct Destination {
    shard: Arc<NetworkShard>,
    /// Each with the last edit that it could have seen.
    answers: Vec<(TxId, Answered)>,
}

/// The calls that are not answered yet, and where their answers go.
pub(crate) struct Calls {
    /// Each with its ticket and the number of the shard that sends its answer, in the order of the tickets.
    waiting: RefCell<VecDeque<(u64, u16, Waiting)>>,
    next_ticket: Cell<u64>,
    sender: Arc<AnswerSender>,
    /// Answers sent here that leave at the end of the turn: each client's stream is woken once.
    wakes: RefCell<Vec<PendingWake>>,
    /// Whether other shards accept the connections and send the answers.
    pub(crate) are_relayed: Cell<bool>,
    /// These shards, by their numbers.
    destinations: RefCell<BTreeMap<u16, Destination>>,
    /// Client calls that wait until a change of the active role is over.
    pub(crate) awaiting_role: AwaitingRole,
    pub(crate) groups: Groups,
    pub(crate) share: FairShare,
    /// Requests accepted by each shard; the index is its number.
    requests: RefCell<Vec<Rc<Cell<u64>>>>,
    leases_recovered: Cell<u64>,
}

impl Calls {
    pub(crate) fn new<E: Clock + Random>(env: &E, config: &NamenodeConfig) -> Self {
        Self {
            waiting: RefCell::default(),
            next_ticket: Cell::new(1),
            sender: Arc::new(AnswerSender::new(env, config)),
            wakes: RefCell::default(),
            are_relayed: Cell::new(false),
            destinations: RefCell::default(),
            awaiting_role: AwaitingRole::default(),
            groups: Groups::new(config),
            share: FairShare::default(),
            requests: RefCell::default(),
            leases_recovered: Cell::new(0),
        }
    }

    fn ticket(&self) -> u64 {
        let ticket = self.next_ticket.get();
        self.next_ticket.set(ticket + 1);
        ticket
    }

    fn wait(&self, ticket: u64, shard: u16, waiting: Waiting) {
        self.waiting
            .borrow_mut()
            .push_back((ticket, shard, waiting));
    }

    fn take_waiting(&self, ticket: u64) -> Option<(u16, Waiting)> {
        let mut waiting = self.waiting.borrow_mut();
        // Nearly all calls are answered in the order of their arrival.
        let (_, shard, call) = if waiting.front()?.0 == ticket {
            waiting.pop_front()?
        } else {
            let at = waiting.binary_search_by_key(&ticket, |(ticket, ..)| *ticket);
            waiting.remove(at.ok()?)?
        };
        Some((shard, call))
    }

    /// Adds a network shard. Its answers wait for the commits that `outboxes` tell of.
    pub(crate) fn add_shard(&self, shard: &Arc<NetworkShard>, outboxes: &Outboxes<Answered>) {
        let first = shard.sender.set(Arc::clone(&self.sender));
        debug_assert!(first.is_ok(), "a network shard belongs to one NameNode");
        outboxes.add(Arc::clone(&shard.outbox));
        let destination = Destination {
            shard: Arc::clone(shard),
            answers: Vec::new(),
        };
        let mut destinations = self.destinations.borrow_mut();
        destinations.insert(shard.number, destination);
    }

    /// Sends an answer at the end of the turn, but not before the edit `after` is committed.
    fn send<E: Clock + Random>(&self, env: &E, shard: u16, after: TxId, answered: Answered) {
        if let Some(destination) = self.destinations.borrow_mut().get_mut(&shard) {
            return destination.answers.push((after, answered));
        }
        debug_assert_eq!(after, TxId(0), "the namesystem holds these answers back");
        let wake = self.sender.send(env, answered);
        if !wake.wakes_nobody() {
            self.wakes.borrow_mut().push(wake);
        }
    }

    /// The end of the turn: its answers leave.
    pub(crate) fn flush(&self) {
        self.wakes.borrow_mut().clear();
        for Destination { shard, answers } in self.destinations.borrow_mut().values_mut() {
            if !answers.is_empty() {
                shard.outbox.put(answers.drain(..));
            }
        }
    }

    /// Fails the calls whose answers wait for commits at other shards. Their edits may be committed all the same.
    pub(crate) fn fail_held(&self, fault: &Fault) {
        for Destination { shard, .. } in self.destinations.borrow().values() {
            shard.outbox.give_up(|answered| answered.failed(fault));
        }
    }

    /// Counts a file that the NameNode closed for its writer.
    pub(crate) fn note_lease_recovered(&self) {
        self.leases_recovered.set(self.leases_recovered.get() + 1);
    }

    /// The counter of the requests that this shard accepted.
    pub(crate) fn requests_of(&self, shard: u16) -> Rc<Cell<u64>> {
        let (mut requests, at) = (self.requests.borrow_mut(), usize::from(shard));
        if requests.len() <= at {
            requests.resize_with(at + 1, Rc::default);
        }
        Rc::clone(&requests[at])
    }
}

impl<E: Env> Node<E> {
    /// A client's call arrived, at this shard.
    pub(crate) fn client_call(&self, shard: u16, call: ClientCall, open: Box<OpenCall>) {
        let Some(caller) = self.calls.groups.caller(open.user()) else {
            // They were known when the call arrived, but may have been forgotten while it waited.
            let message = format!(
                "the groups of {} are being looked up; try again",
                open.user()
            );
            return open.answer(Err(Fault::new(FaultClass::Retry, message)));
        };
        let (share, lists) = (&self.calls.share, call.request.cost() == Cost::Listing);
        let took = share.take(&self.env, &caller.user, |now| {
            self.answer_client(now, &caller, shard, call, open);
        });
        if lists {
            share.note_listing(&self.env, &caller.user, took);
        }
    }

    /// `now` is the present time. It is handed on, because reading the clock takes a noticeable part of a short call.
    fn answer_client(
        &self,
        now: Tick,
        caller: &Caller,
        shard: u16,
        mut call: ClientCall,
        mut open: Box<OpenCall>,
    ) {
        let mutation = call.request.is_mutation();
        let asks_for_state = matches!(call.request, client::Request::GetServiceState);
        let standby_read = call.from_standby && call.request.is_standby_read();
        // While the role changes, calls wait for its end. Reads that a standby answers need not.
        if !asks_for_state && self.is_changing_role() && !(standby_read && self.follows()) {
            match self.calls.awaiting_role.push(shard, call, open) {
                Ok(()) => return,
                Err(full) => (call, open) = full,
            }
        }
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            return open.answer(Err(self.starting()));
        };
        if namesystem.state() == HaState::Active {
            if !self.role.may_serve(now, namesystem.epoch()) && !asks_for_state {
                let fault = self.majority_lost_with_peers();
                return open.answer(Err(fault.unwrap_or_else(|| self.standby_fault())));
            }
        } else {
            if let Some(fault) = self.majority_lost_with_peers()
                && !asks_for_state
                && !standby_read
            {
                return open.answer(Err(fault));
            }
            let hint = self.role.active_hint(now, &self.config.name);
            namesystem.set_active_hint(hint);
        }
        let effective = namesystem
            .config()
            .effective_caller(caller, call.proxied.as_ref());
        // While no majority of JournalNodes answers, reads go on but show only committed edits: a read that waited for newer ones
        // would hang. Everything else fails.
        if let Some(fault) = self.edit_log.unavailable() {
            let read = effective.and_then(|caller| {
                let read = namesystem.read_committed(now, &caller, &call);
                read.unwrap_or(Err(fault))
            });
            return self.answer_at_once(shard, open, read);
        }
        if mutation && let Some(fault) = self.edit_log.majority_lost() {
            return open.answer(Err(fault));
        }
        let caller = match effective {
            Ok(caller) => caller,
            Err(fault) => return self.answer_at_once(shard, open, Err(fault)),
        };
        let wall_ms = self.env.wall_ms();
        let ticket = self.calls.ticket();
        let newest_before = namesystem.newest_inode();
        let trace = hadal_trace::context_of(&open.notes.span).or(call.trace);
        let before = namesystem.applied();
        namesystem.handle_client(now, wall_ms, &caller, ticket, call);
        if let Some(trace) = trace.filter(|it| it.is_sampled && namesystem.applied() > before) {
            self.edit_log.writer.trace(namesystem.applied(), trace);
        }
        let audited = self.config.audit.is_some();
        let audited = audited.then_some((&*namesystem, newest_before));
        open.notes
            .note_evaluated(now, self.env.now(), wall_ms, audited);
        self.calls.wait(ticket, shard, Waiting::Client(open));
        self.kick();
    }

    /// Answers a call that the namesystem gave no ticket.
    fn answer_at_once(&self, shard: u16, open: Box<OpenCall>, outcome: Result<Reply, Fault>) {
        let answered = Answered::Client(open, outcome);
        self.calls.send(&self.env, shard, TxId(0), answered);
        self.kick();
    }

    /// Whether it is a standby or observer with its namespace loaded.
    fn follows(&self) -> bool {
        let slot = self.namesystem.borrow();
        let state = slot.as_ref().map(Namesystem::state);
        matches!(state, Some(HaState::Standby | HaState::Observer))
    }

    /// A DataNode's call arrived.
    pub(crate) fn datanode_call(
        &self,
        shard: u16,
        peer: &Principal,
        origin: SocketAddr,
        request: datanode::Request,
        responder: Responder<DatanodeProtocol>,
    ) {
        // The answer names the last commit, and commands wait for theirs.
        self.note_commits();
        let mut slot = self.namesystem.borrow_mut();
        let Some(namesystem) = slot.as_mut() else {
            return responder.answer(Err(self.starting()));
        };
        // The answer could carry commands, and after the lease lapsed another NameNode may have decided otherwise.
        if !self.may_edit(namesystem) {
            return responder.answer(Err(self.leaving()));
        }
        let ticket = self.calls.ticket();
        self.calls.wait(ticket, shard, Waiting::Datanode(responder));
        let (now, wall_ms) = (self.env.now(), self.env.wall_ms());
        namesystem.handle_datanode(now, wall_ms, peer, origin, ticket, request);
        self.kick();
    }

    /// An operator's call arrived that the namesystem can answer.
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
                | admin::Request::RollingUpgrade { .. }
                | admin::Request::SafeMode {
                    action: admin::SafeModeAction::ForceExit
                }
        );
        if edits && !self.may_edit(namesystem) {
            return responder.answer(Err(self.leaving()));
        }
        let ticket = self.calls.ticket();
        self.calls.wait(ticket, shard, Waiting::Admin(responder));
        namesystem.handle_admin(self.env.now(), self.env.wall_ms(), ticket, request);
        self.kick();
    }

    fn leaving(&self) -> Fault {
        Fault::new(
            FaultClass::Retry,
            format!("{} is leaving the active role; try again", self.config.name),
        )
    }

    /// The fault for calls to a NameNode that was active and does not hold the lease now.
    fn standby_fault(&self) -> Fault {
        let hint = self.role.active_hint(self.env.now(), &self.config.name);
        Fault::new(
            FaultClass::Standby,
            format!(
                "{} holds no active lease at the moment; ask the active NameNode",
                self.config.name
            ),
        )
        .with_hint(hint)
    }

    /// With peers, no NameNode can be active without a majority of JournalNodes. Clients are then told which JournalNodes are
    /// missing. A NameNode without peers goes on answering reads.
    fn majority_lost_with_peers(&self) -> Option<Fault> {
        if self.config.peers.is_empty() {
            return None;
        }
        self.edit_log.majority_lost()
    }

    /// Fails the client calls that wait for a majority that does not answer. Their edits are still in flight and may commit; a
    /// retry of the same call then finds its outcome in the retry cache.
    pub(crate) fn fail_waiting_calls(&self) {
        let Some(fault) = self.edit_log.unavailable() else {
            return;
        };
        self.calls.fail_held(&fault);
        for (ticket, shard, call) in self.calls.waiting.take() {
            match call {
                Waiting::Client(open) => open.answer(Err(fault.clone())),
                other => self.calls.wait(ticket, shard, other),
            }
        }
    }

    /// Answers the call with this ticket, but not before the edit `after` is committed.
    pub(crate) fn answer(&self, ticket: u64, answer: Answer, after: TxId) {
        // A missing ticket was answered before its outcome was known, see `fail_waiting_calls`.
        let Some((shard, waiting)) = self.calls.take_waiting(ticket) else {
            return;
        };
        let answered = match (waiting, answer) {
            (Waiting::Client(open), Answer::Client(outcome)) => Answered::Client(open, outcome),
            (Waiting::Datanode(responder), Answer::Datanode(outcome)) => {
                Answered::Datanode(responder, outcome)
            }
            (Waiting::Admin(responder), Answer::Admin(outcome)) => {
                let outcome = outcome.map(|response| self.with_journal(response));
                Answered::Admin(responder, outcome)
            }
            _ => unreachable!("an answer is of the protocol its call came in"),
        };
        self.calls.send(&self.env, shard, after, answered);
    }

    /// Adds the numbers that only the journal writer, the checkpointer and the controller know.
    fn with_journal(&self, response: admin::Response) -> admin::Response {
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
        stats.behind_ms = self.edit_log.behind_ms(self.env.now());
        stats.checkpoints_cancelled = self.images.policy.borrow().cancelled();
        stats.lease_left_ms = match self.role.controller.read().lease_end() {
            // Without automatic failover the active role has no end.
            Some(Tick::NEVER) => None,
            Some(end) => Some(end.ms_since(self.env.now())),
            None => Some(0),
        };
        stats.calls = self.calls.sender.log.times.report();
        stats.has_rollback_image = self.upgrade.has(stats.upgrade);
        stats.lost_audit_lines = self.config.audit.as_ref().map_or(0, AuditLog::lost);
        stats.leases_recovered = self.calls.leases_recovered.get();
        stats.promotions = self.role.promotions();
        let requests = self.calls.requests.borrow();
        let requests = (0..).zip(requests.iter());
        stats.requests = requests
            .map(|(shard, requests)| ShardRequests {
                shard,
                requests: requests.get(),
            })
            .collect();
        admin::Response::NamenodeStats { stats }
    }
}
