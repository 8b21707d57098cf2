//! Tracks calls from arrival to response: fair sharing, group lookup, logging, and block tokens.
//!
//! This file defines the table of calls that are waiting for a response.

pub(crate) mod accounts;
pub(crate) mod awaiting_role;
pub(crate) mod call_queue;
pub(crate) mod fair_share;
pub(crate) mod groups;
pub(crate) mod latency;
pub(crate) mod limits;
pub(crate) mod log;
pub(crate) mod open_call;
pub(crate) mod outbox;
pub(crate) mod queues;
pub(crate) mod responses;
pub(crate) mod tokens;
pub(crate) mod usage;

use crate::config::NamenodeConfig;
use accounts::Accounts;
use awaiting_role::AwaitingRole;
use call_queue::CallQueue;
use fair_share::FairShare;
use groups::Groups;
use hadal_env::{Clock, Random};
use hadal_namesystem::{DecidingPolicies, Namesystem};
use hadal_proto::Fault;
use hadal_proto::activity::CallQueueStats;
use hadal_proto::admin::{AdminProtocol, NamenodeStats, Pauses, ShardRequests};
use hadal_proto::datanode::DatanodeProtocol;
use hadal_quic::{PendingWake, Responder};
use hadal_types::{Tick, TxId};
use latency::EvaluationTimes;
use limits::Limits;
use open_call::OpenCall;
use outbox::Outboxes;
use queues::Queues;
use responses::{CompletedCall, NetworkShard, ResponseSender};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The responder for an outstanding call. Each such call is identified by a ticket number.
pub(crate) enum Waiting {
    Client(Box<OpenCall>),
    Datanode {
        responder: Responder<DatanodeProtocol>,
        /// When the call began, if it is a block report.
        began: Option<Tick>,
        /// Whether the call is a heartbeat from a DataNode whose user shares are out of date.
        needs_shares: bool,
    },
    Admin(Responder<AdminProtocol>),
}

/// A network shard and the responses to pass to it at the end of the current event loop iteration.
struct Destination {
    shard: Arc<NetworkShard>,
    /// The queued responses, each paired with the txid of the last edit that its call could have
    /// observed.
    responses: Vec<(TxId, CompletedCall)>,
}

/// The outstanding calls and the destinations of their responses.
pub(crate) struct Calls {
    /// The outstanding calls in ticket order. Each entry holds the ticket, the number of the shard
    /// that will send the response, and the responder.
    waiting: RefCell<VecDeque<(u64, u16, Waiting)>>,
    /// The calls of DataNodes that wait for a question, by ticket. At the front of `waiting`, they
    /// would slow down every other response.
    idle: RefCell<BTreeMap<u64, (u16, Waiting)>>,
    next_ticket: Cell<u64>,
    sender: Arc<ResponseSender>,
    /// Wakeups for responses sent from this shard. They are deferred to the end of the event loop
    /// iteration, so that each client's stream is woken only once.
    wakes: RefCell<Vec<PendingWake>>,
    /// Whether other shards accept the connections and send the responses.
    pub(crate) are_relayed: Cell<bool>,
    /// The network shards, by number.
    destinations: RefCell<BTreeMap<u16, Destination>>,
    /// Client calls that are waiting for a role change to finish.
    pub(crate) awaiting_role: AwaitingRole,
    pub(crate) groups: Rc<Groups>,
    pub(crate) share: FairShare,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) queue: RefCell<CallQueue>,
    pub(crate) times: RefCell<EvaluationTimes>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) limits: Limits,
    pub(crate) pauses: RefCell<Pauses>,
    /// The number of requests accepted by each shard, indexed by shard number.
    requests: RefCell<Vec<Rc<Cell<u64>>>>,
    leases_recovered: Cell<u64>,
    recovery_lost_bytes: Cell<u64>,
    pub(crate) single_replica_pipelines: Cell<u64>,
    pub(crate) published: Arc<Published>,
    token_removal_mark: Cell<u32>,
}

/// What front ends on any shard can learn about the namespace without a call.
#[derive(Default)]
pub(crate) struct Published {
    /// See [`LocalCalls::tokens_cancelled`](crate::LocalCalls::tokens_cancelled).
    pub(crate) tokens_cancelled: AtomicU64,
    /// See [`Namesystem::txid_before_new_connections`].
    pub(crate) txid_before_new_connections: AtomicU64,
}

impl Calls {
    pub(crate) fn new<E: Clock + Random>(env: &E, config: &NamenodeConfig) -> Self {
        let accounts = Arc::new(Accounts::new(&config.namesystem.memory));
        Self {
            waiting: RefCell::default(),
            idle: RefCell::default(),
            next_ticket: Cell::new(1),
            sender: Arc::new(ResponseSender::new(env, config)),
            wakes: RefCell::default(),
            are_relayed: Cell::new(false),
            destinations: RefCell::default(),
            awaiting_role: AwaitingRole::new(config.namesystem.awaiting_commit_max),
            groups: Rc::new(Groups::new(config)),
            share: FairShare::new(Arc::clone(&accounts.totals)),
            accounts,
            queue: RefCell::default(),
            times: RefCell::default(),
            queues: Arc::default(),
            limits: Limits::default(),
            pauses: RefCell::default(),
            requests: RefCell::default(),
            leases_recovered: Cell::new(0),
            recovery_lost_bytes: Cell::new(0),
            single_replica_pipelines: Cell::new(0),
            published: Arc::default(),
            token_removal_mark: Cell::new(0),
        }
    }

    pub(crate) fn ticket(&self) -> u64 {
        let ticket = self.next_ticket.get();
        self.next_ticket.set(ticket + 1);
        ticket
    }

    pub(crate) fn wait(&self, ticket: u64, shard: u16, waiting: Waiting) {
        self.waiting
            .borrow_mut()
            .push_back((ticket, shard, waiting));
    }

    /// Like [`Self::wait`], for a call that may never get a response.
    pub(crate) fn wait_idly(&self, ticket: u64, shard: u16, waiting: Waiting) {
        self.idle.borrow_mut().insert(ticket, (shard, waiting));
    }

    pub(crate) fn note_policies(&self, ticket: u64, policies: DecidingPolicies) {
        let mut waiting = self.waiting.borrow_mut();
        if let Ok(at) = waiting.binary_search_by_key(&ticket, |(ticket, ..)| *ticket)
            && let (_, _, Waiting::Client(open)) = &mut waiting[at]
        {
            open.notes.note_policies(policies);
        }
    }

    pub(crate) fn take_waiting(&self, ticket: u64) -> Option<(u16, Waiting)> {
        let mut waiting = self.waiting.borrow_mut();
        // Almost all calls are answered in arrival order.
        let (_, shard, call) = if waiting.front().is_some_and(|it| it.0 == ticket) {
            waiting.pop_front()?
        } else if let Ok(at) = waiting.binary_search_by_key(&ticket, |(ticket, ..)| *ticket) {
            waiting.remove(at)?
        } else {
            return self.idle.borrow_mut().remove(&ticket);
        };
        Some((shard, call))
    }

    /// Adds a network shard. Its responses wait for the commits announced through `outboxes`.
    pub(crate) fn add_shard(&self, shard: &Arc<NetworkShard>, outboxes: &Outboxes<CompletedCall>) {
        let first = shard.sender.set(Arc::clone(&self.sender));
        debug_assert!(first.is_ok(), "a network shard belongs to one NameNode");
        outboxes.add(Arc::clone(&shard.outbox));
        let destination = Destination {
            shard: Arc::clone(shard),
            responses: Vec::new(),
        };
        let mut destinations = self.destinations.borrow_mut();
        destinations.insert(shard.number, destination);
    }

    /// Returns whether a network shard has lagged since the last call, or `None` if there are none.
    pub(crate) fn take_shard_lag(&self) -> Option<bool> {
        let destinations = self.destinations.borrow();
        destinations
            .values()
            .map(|it| it.shard.has_lagged.swap(false, Ordering::Relaxed))
            .max()
    }

    /// Charges a response that has just been built, and that waits for the edit `after`.
    pub(crate) fn note_response(&self, open: &mut OpenCall, bytes: usize, after: TxId) {
        let after = (after != TxId(0)).then_some(after);
        self.share
            .note_response(&mut open.charge, open.is_hadoop_rpc, bytes, after);
    }

    /// Sends a response at the end of the event loop iteration, but not before the edit at txid
    /// `after` is committed.
    pub(crate) fn send<E: Clock + Random>(
        &self,
        env: &E,
        shard: u16,
        after: TxId,
        mut answered: CompletedCall,
    ) {
        // Most responses were charged when their calls were evaluated.
        if let CompletedCall::Client(open, outcome) = &mut answered
            && open.charge.in_transit_us() == 0
        {
            let bytes = outcome.as_ref().map_or(0, |it| it.response.heap_bytes());
            self.note_response(open, bytes, after);
        }
        if let Some(destination) = self.destinations.borrow_mut().get_mut(&shard) {
            return destination.responses.push((after, answered));
        }
        debug_assert_eq!(
            after,
            TxId(0),
            "the namesystem holds back these responses itself"
        );
        let wake = self.sender.send(env, answered);
        if !wake.is_noop() {
            self.wakes.borrow_mut().push(wake);
        }
    }

    /// Sends the responses that were queued during this event loop iteration.
    pub(crate) fn flush(&self) {
        self.wakes.borrow_mut().clear();
        for Destination { shard, responses } in self.destinations.borrow_mut().values_mut() {
            if !responses.is_empty() {
                shard.outbox.put(responses.drain(..));
            }
        }
    }

    /// Fails the calls whose responses are being held on network shards until their edits commit.
    /// Those edits may still be committed later.
    pub(crate) fn fail_held(&self, fault: &Fault) {
        self.share.release_held(TxId(u64::MAX));
        for Destination { shard, .. } in self.destinations.borrow().values() {
            shard.outbox.abort_held(|answered| answered.failed(fault));
        }
    }

    /// Fails every client call that is still waiting for its response.
    pub(crate) fn fail_clients(&self, fault: &Fault) {
        self.fail_held(fault);
        for (ticket, shard, call) in self.waiting.take() {
            match call {
                Waiting::Client(open) => open.answer(Err(fault.clone())),
                other => self.wait(ticket, shard, other),
            }
        }
    }

    /// Fills in the call latencies and counters.
    pub(crate) fn add_stats(&self, now: Tick, stats: &mut NamenodeStats) {
        let (answered, times) = (&self.sender.log.times, self.times.borrow());
        stats.calls = answered.report();
        stats.call_phases = vec![
            times.queue.named("queue"),
            times.evaluation.named("evaluation"),
            answered.commit.get().named("commit"),
        ];
        stats.queue_us = times.recent_queue.median_us(now);
        stats.limits = self.limits.report();
        stats.call_queue = Some(CallQueueStats {
            length: (self.queue.borrow().length + self.awaiting_role.len()) as u64,
            waits: (&times.queue).into(),
            memory: self.accounts.totals.bytes(),
        });
        stats.pauses.clone_from(&self.pauses.borrow());
        stats.leases_recovered = self.leases_recovered.get();
        stats.recovery_lost_bytes = self.recovery_lost_bytes.get();
        stats.single_replica_pipelines = self.single_replica_pipelines.get();
        let requests = self.requests.borrow();
        stats.requests = (0..)
            .zip(requests.iter())
            .map(|(shard, requests)| ShardRequests {
                shard,
                requests: requests.get(),
            })
            .collect();
    }

    /// Updates [`Published`].
    pub(crate) fn publish(&self, namesystem: &Namesystem) {
        let txid = namesystem.txid_before_new_connections();
        self.published
            .txid_before_new_connections
            .store(txid.0, Ordering::Relaxed);
        // Front ends get a separate counter, because a reload can restore an earlier mark.
        let mark = namesystem.token_removal_mark();
        if self.token_removal_mark.replace(mark) != mark {
            self.published
                .tokens_cancelled
                .fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a file that the NameNode closed on behalf of its writer.
    pub(crate) fn note_lease_recovered(&self) {
        self.leases_recovered.set(self.leases_recovered.get() + 1);
    }

    /// Counts recorded bytes that block recovery did not find.
    pub(crate) fn note_lost_bytes(&self, bytes: u64) {
        self.recovery_lost_bytes
            .update(|it| it.saturating_add(bytes));
    }

    /// Returns the counter of requests accepted by the given shard.
    pub(crate) fn requests_of(&self, shard: u16) -> Rc<Cell<u64>> {
        let (mut requests, at) = (self.requests.borrow_mut(), usize::from(shard));
        if requests.len() <= at {
            requests.resize_with(at + 1, Rc::default);
        }
        Rc::clone(&requests[at])
    }
}
