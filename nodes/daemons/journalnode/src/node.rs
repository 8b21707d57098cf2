//! The state shared by the driver's tasks, and the loop that executes the acceptor's outputs.

use crate::config::JournalnodeConfig;
use crate::directory::Directory;
use crate::load::Opened;
use crate::records::log_digest;
use crate::witness::Prober;
use crate::{EXIT_DISK_FAILED, fetch, peers, read};
use hadal_env::Notify;
use hadal_env::{Env, Net, Runtime, next_turn};
use hadal_failover::{Grantor, GrantorConfig};
use hadal_proto::admin::Problem;
use hadal_proto::frame::Ack;
use hadal_proto::latency::{RecentLatency, SLOW_JOURNAL_US};
use hadal_proto::qjournal::{BatchHead, QjournalProtocol, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::acceptor::{
    Acceptor, AcceptorConfig, FetchId, Output, StoreOp, StreamKey, Ticket, WriteId,
};
use hadal_quic::Responder;
use hadal_types::{LogLimit, Tick};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

pub(crate) type NetConn<E> = <<E as Runtime>::Net as Net>::Conn;

/// The maximum number of queued writes. This leaves room for in-flight frames from two writers (the
/// current one, and one that does not yet know it was deposed), plus calls and reports from peers.
/// The simulator checks this bound.
const WRITES_MAX: usize = 64;
/// The maximum number of queued acks per append stream: the newest ack and a rejection.
const ACKS_MAX: usize = 2;
/// The disk counts as stuck after this long without finishing a write. This must be well below the
/// writer's `slow_quorum_ms`, after which the active NameNode asks why its edits have not been
/// acknowledged.
const STUCK_AFTER_MS: u64 = 5_000;
/// The interval between checks for a stuck disk.
const DISK_CHECK_MS: u64 = 1_000;

/// The queued acks for one append stream. Acks are cumulative, so the queue keeps only the newest
/// one, plus any rejection that ends the stream.
#[derive(Default)]
pub(crate) struct AckQueue {
    pub(crate) acks: RefCell<VecDeque<Ack>>,
    pub(crate) wake: Notify,
    /// The header of the first batch or commit mark on the stream.
    pub(crate) first_head: OnceCell<BatchHead>,
    /// The tracing spans of batches, each with its frame's sequence number. A span ends when its
    /// frame is acknowledged.
    pub(crate) spans: RefCell<VecDeque<(u64, tracing::Span)>>,
}

impl AckQueue {
    fn push(&self, ack: Ack) {
        self.spans
            .borrow_mut()
            .retain(|(frame, _)| Some(*frame) > ack.sequence);
        let mut acks = self.acks.borrow_mut();
        let last_is_rejection = acks.back().map(|last| last.fault.is_some());
        match (last_is_rejection, &ack.fault) {
            // No ack may follow a rejection.
            (Some(true), _) => return,
            (Some(false), None) => drop(acks.pop_back()),
            (Some(false), Some(_)) | (None, _) => {}
        }
        acks.push_back(ack);
        self.wake.notify();
    }
}

/// One JournalNode process.
pub(crate) struct Node<E: Env> {
    pub(crate) env: E,
    pub(crate) config: JournalnodeConfig,
    pub(crate) acceptor: RefCell<Acceptor>,
    /// Grants the active NameNode's lease.
    pub(crate) grantor: RefCell<Grantor>,
    pub(crate) prober: Prober,
    pub(crate) directory: Directory<E::Disk>,
    /// Writes that have not started yet. The queue is bounded because the numbers of calls and
    /// in-flight frames are bounded.
    pub(crate) writes: RefCell<VecDeque<(WriteId, StoreOp)>>,
    pub(crate) write_wake: Notify,
    /// The number of writes that are queued or in progress.
    unfinished_writes: Cell<usize>,
    /// When a write last finished, or when the disk last went from idle to busy.
    write_progress_at: Cell<Tick>,
    /// How long batches of edits take to reach the disk.
    pub(crate) appends: RefCell<RecentLatency>,
    pub(crate) responders: RefCell<BTreeMap<Ticket, Responder<QjournalProtocol>>>,
    pub(crate) streams: RefCell<BTreeMap<StreamKey, Rc<AckQueue>>>,
    pub(crate) next_stream: Cell<u64>,
    /// The fetch in progress, if any.
    pub(crate) fetching: Cell<Option<FetchId>>,
    pub(crate) peers: Vec<peers::Peer>,
    timer_wake: Notify,
    /// The deadline that the timer task is sleeping until.
    timer_at: Cell<Option<Tick>>,
}

impl<E: Env> Node<E> {
    pub(crate) fn new(
        env: E,
        config: JournalnodeConfig,
        opened: Opened<E::Disk>,
        prober: Prober,
    ) -> Self {
        let names = config.peers.iter().map(|(name, _)| name.clone()).collect();
        let seed = env.random_u64();
        let core = AcceptorConfig::new(config.name.clone(), names, log_digest, seed);
        let acceptor = Acceptor::new(core, opened.loaded, env.now());
        let lease = GrantorConfig {
            name: config.name.clone(),
            ttl_ms: config.lease_ttl_ms,
        };
        let grantor = Grantor::new(lease, env.now());
        let state = acceptor.state();
        tracing::info!(
            "JournalNode {} started (state: {:?}, last promised epoch: {}, last txid: {})",
            state.name,
            state.standing,
            state.promised,
            state.last
        );
        let peers = config
            .peers
            .iter()
            .map(|(name, address)| peers::Peer::new(name.clone(), address.clone()))
            .collect();
        Self {
            unfinished_writes: Cell::new(0),
            write_progress_at: Cell::new(env.now()),
            appends: RefCell::default(),
            env,
            config,
            acceptor: RefCell::new(acceptor),
            grantor: RefCell::new(grantor),
            prober,
            directory: opened.directory,
            writes: RefCell::new(VecDeque::new()),
            write_wake: Notify::new(),
            responders: RefCell::new(BTreeMap::new()),
            streams: RefCell::new(BTreeMap::new()),
            next_stream: Cell::new(0),
            fetching: Cell::new(None),
            peers,
            timer_wake: Notify::new(),
            timer_at: Cell::new(None),
        }
    }

    /// Executes all of the acceptor's pending outputs. Must be called after every call to one of
    /// the acceptor's `handle_*` methods.
    pub(crate) fn pump(self: &Rc<Self>) {
        loop {
            let Some(output) = self.acceptor.borrow_mut().poll_output() else {
                break;
            };
            match output {
                Output::Store { write, op } => {
                    if self.unfinished_writes.get() == 0 {
                        self.write_progress_at.set(self.env.now());
                    }
                    self.unfinished_writes.update(|count| count + 1);
                    let mut writes = self.writes.borrow_mut();
                    writes.push_back((write, op));
                    self.env
                        .queue_length("writes of the journal", writes.len(), WRITES_MAX);
                    drop(writes);
                    self.write_wake.notify();
                }
                Output::Reply {
                    ticket,
                    mut outcome,
                } => {
                    if let Ok(Response::State { state }) = &mut outcome {
                        state.hdfs_journals.clone_from(&self.config.hdfs_journals);
                    }
                    if let Some(responder) = self.responders.borrow_mut().remove(&ticket) {
                        responder.answer(outcome);
                    }
                }
                Output::Ack { stream, ack } => self.acknowledge(stream, ack),
                Output::Read {
                    ticket,
                    segment,
                    from,
                    upto,
                    max_bytes,
                    committed,
                    held,
                } => {
                    let responder = self.responders.borrow_mut().remove(&ticket);
                    if let Some(responder) = responder {
                        let run = read::Run {
                            segment,
                            from,
                            upto,
                            max_bytes,
                            committed,
                            held,
                        };
                        let answer = read::answer(Rc::clone(self), responder, run);
                        self.env.spawn("journalnode read", answer);
                    }
                }
                Output::Fetch {
                    fetch,
                    source,
                    segment,
                } => {
                    self.fetching.set(Some(fetch));
                    let task = fetch::run(Rc::clone(self), fetch, source, segment);
                    self.env.spawn("journalnode fetch", task);
                }
                Output::QueryPeer {
                    query,
                    peer,
                    request,
                } => {
                    let peer_call = peers::query(Rc::clone(self), query, peer, request);
                    self.env.spawn("journalnode question", peer_call);
                }
                Output::Exchange { peer, request } => {
                    if let Some(peer) = self.peers.iter().find(|known| known.name == peer) {
                        peer.queue_exchange(request);
                    }
                }
                Output::Stop { reason } => self.disk_failed(&reason),
            }
        }
        // Wake the timer task only if the deadline moved earlier. It rechecks the deadline whenever
        // it wakes up.
        let next = self.acceptor.borrow().poll_timeout();
        if next.is_some_and(|next| self.timer_at.get().is_none_or(|at| next < at)) {
            self.timer_wake.notify();
        }
    }

    /// Records that a write has finished, whether or not it succeeded.
    pub(crate) fn note_stored(&self) {
        self.unfinished_writes.update(|count| count - 1);
        self.write_progress_at.set(self.env.now());
    }

    /// Returns a stuck-disk problem if writes are waiting and none has finished for several
    /// seconds.
    pub(crate) fn stuck_disk(&self) -> Option<Problem> {
        let waited_ms = self.env.now().ms_since(self.write_progress_at.get());
        (self.unfinished_writes.get() > 0 && waited_ms >= STUCK_AFTER_MS).then(|| {
            let (dir, seconds) = (self.config.dir.display(), waited_ms / 1_000);
            let detail =
                format!("the disk that holds {dir} has not finished a write for {seconds} s");
            Problem::new("disk", detail)
        })
    }

    fn acknowledge(&self, stream: StreamKey, ack: Ack) {
        let Some(queue) = self.streams.borrow().get(&stream).cloned() else {
            return;
        };
        if let Some(fault) = &ack.fault {
            self.count_if_fenced(fault);
        }
        queue.push(ack);
        let length = queue.acks.borrow().len();
        self.env
            .queue_length("acks of an append stream", length, ACKS_MAX);
    }

    /// Increments the "fenced writes" counter if the fault was caused by a newer writer.
    pub(crate) fn count_if_fenced(&self, fault: &Fault) {
        if fault.class == FaultClass::Fenced {
            self.env.count_event("fenced writes");
        }
    }

    /// Stops the process. No further requests are answered.
    pub(crate) fn disk_failed(&self, reason: &str) {
        tracing::error!("JournalNode {} is stopping: {reason}", self.config.name);
        self.env.stop(EXIT_DISK_FAILED, reason);
    }
}

/// Calls the acceptor whenever one of its timers expires.
pub(crate) async fn run_timers<E: Env>(node: Rc<Node<E>>) {
    loop {
        let mark = node.timer_wake.mark();
        let next = node.acceptor.borrow().poll_timeout();
        node.timer_at.set(next);
        let due = next.unwrap_or(Tick::NEVER);
        next_turn(&node.env, due, node.timer_wake.changed(mark)).await;
        let now = node.env.now();
        if due <= now {
            node.acceptor.borrow_mut().handle_timeout(now);
            node.pump();
        }
    }
}

/// Publishes whether the disk is stuck, and logs each change. Also logs that it has become slow.
pub(crate) async fn watch_disk<E: Env>(node: Rc<Node<E>>) {
    let (mut was_stuck, mut was_slow, slow_limit) = (false, false, LogLimit::default());
    loop {
        node.env
            .sleep_until(node.env.now().after_ms(DISK_CHECK_MS))
            .await;
        let problem = node.stuck_disk();
        match (&problem, was_stuck) {
            (Some(problem), false) => tracing::error!("unhealthy: {}", problem.detail),
            (None, true) => tracing::info!("the disk is finishing writes again"),
            _ => {}
        }
        was_stuck = problem.is_some();
        node.config.disk_status.set(problem.map(|it| it.detail));
        let now = node.env.now();
        let slow_us = node
            .appends
            .borrow()
            .median_us(now)
            .filter(|it| *it >= SLOW_JOURNAL_US);
        if let Some(us) = slow_us.filter(|_| !was_slow)
            && let Some(suppressed) = slow_limit.admit(now)
        {
            let (dir, ms) = (node.config.dir.display(), us / 1_000);
            tracing::warn!("the disk that holds {dir} takes {ms} ms to store edits{suppressed}");
        }
        was_slow = slow_us.is_some();
    }
}

/// Releases the ballast if edits arrive while the disk is full, and restores it afterward. Segments
/// are allocated ahead, which bridges the time between checks.
pub(crate) async fn keep_ballast<E: Env>(node: Rc<Node<E>>) {
    const CHECKS_PER_RESTORE: u32 = 30;
    let (env, ballast) = (&node.env, node.config.ballast(node.env.disk()));
    let mut seen = node.write_progress_at.get();
    loop {
        let mut outcome = ballast.restore().await;
        for _ in 0..CHECKS_PER_RESTORE {
            env.sleep_until(env.now().after_ms(DISK_CHECK_MS)).await;
            let written_at = node.write_progress_at.get();
            if std::mem::replace(&mut seen, written_at) != written_at {
                outcome = outcome.and(ballast.release_if_full().await);
            }
        }
        if let Err(error) = outcome {
            tracing::warn!("cannot maintain the ballast file: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ACKS_MAX, AckQueue};
    use hadal_proto::frame::Ack;
    use hadal_proto::{Fault, FaultClass};

    /// Only the newest queued ack is kept, and nothing is queued after a rejection.
    #[test]
    fn queued_acks_are_coalesced() {
        let queue = AckQueue::default();
        for sequence in 1..=1_000 {
            queue.push(Ack::for_frame(sequence, sequence));
        }
        let fenced = Fault::new(FaultClass::Fenced, "a newer writer");
        queue.push(Ack::for_frame(1_000, 1_000).with_fault(fenced));
        queue.push(Ack::for_frame(1_001, 1_001));
        let remaining: Vec<(Option<u64>, bool)> = queue
            .acks
            .borrow()
            .iter()
            .map(|ack| (ack.sequence, ack.fault.is_some()))
            .collect();
        assert_eq!(remaining, [(Some(1_000), false), (Some(1_000), true)]);
        assert_eq!(remaining.len(), ACKS_MAX);
    }
}
