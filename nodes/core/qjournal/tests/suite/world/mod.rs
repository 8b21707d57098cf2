//! Runs real JournalNode and writer code on a single thread. The test controls every message and
//! every disk operation.

pub mod disk;
pub mod framing;
pub mod standby;
mod writers;

use bytes::Bytes;
use disk::{Disk, DiskSegment};
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{BatchHead, Call, Edits, LogDigest, Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::acceptor::{self, Acceptor, AcceptorConfig, StreamKey, Ticket};
use hadal_qjournal::tail::TailCallId;
use hadal_qjournal::writer::{Event, RequestId, StreamId, Writer};
use hadal_types::{BlockPoolId, ClusterId, Epoch, NamespaceInfo, Principal, Role, Tick, TxId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub fn info() -> NamespaceInfo {
    NamespaceInfo {
        namespace_id: 7,
        cluster_id: ClusterId("CID-test".into()),
        block_pool_id: BlockPoolId("BP-test".into()),
        created_ms: 1,
    }
}

pub fn namenode() -> Principal {
    Principal {
        role: Role::Namenode,
        name: "nn1".into(),
    }
}

/// Returns a digest for the log before txid `first`. This is the real digest if `first` is 1, and
/// an arbitrary one otherwise.
pub fn digest_before(first: u64) -> LogDigest {
    if first == 1 {
        LogDigest::default()
    } else {
        LogDigest([first as u8; 16])
    }
}

pub fn name(jn: usize) -> String {
    format!("jn{jn}")
}

pub fn request_for(call: Call) -> Request {
    let namespace_id = info().namespace_id;
    Request { namespace_id, call }
}

pub fn epoch_call(info: NamespaceInfo, epoch: Epoch, claim: u64) -> Call {
    Call::NewEpoch { info, epoch, claim }
}

/// Formats a founding member, which votes immediately.
pub fn format_call(info: NamespaceInfo, force: bool) -> Call {
    Call::Format {
        info,
        initial: true,
        force,
    }
}

pub fn await_call(after: TxId, wait_ms: u32, max_bytes: u32) -> Call {
    Call::AwaitCommitted {
        after,
        wait_ms,
        max_bytes,
    }
}

/// A message in flight between a writer and a JournalNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wire {
    Call(RequestId, Request),
    Reply(RequestId, Result<Response, Fault>),
    Frame(StreamId, u64, BatchHead, Bytes),
    Ack(StreamId, Ack),
}

impl Wire {
    pub fn is_request(&self) -> bool {
        matches!(self, Self::Call(..) | Self::Frame(..))
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    pub writer: usize,
    pub jn: usize,
    pub wire: Wire,
}

/// What the simulated network does with a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    Deliver,
    /// Drops the message and breaks the connection. Both sides notice and reconnect.
    Break,
    /// Drops the message without either side noticing.
    Swallow,
    /// Fails the call with a non-retryable error. Applies to calls only.
    Refuse,
}

/// Decides what happens to a message, given the number of earlier messages in the same direction.
pub type DeliveryPolicy = Box<dyn FnMut(&Message, usize) -> Delivery>;

/// The point at which a JournalNode loses power.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cut {
    /// Before the nth disk operation takes effect.
    Before,
    /// In the middle of an append, leaving a torn record.
    Torn,
    /// After the operation takes effect, but before it is acknowledged.
    After,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Caller {
    Writer(usize, RequestId),
    Tail(TailCallId),
    Direct,
}

#[derive(Clone)]
pub struct Node {
    pub acceptor: Option<Acceptor>,
    pub disk: Disk,
    /// Whether the node is reachable while it is running.
    pub up: bool,
    callers: BTreeMap<Ticket, Caller>,
    direct: Option<(Ticket, Result<Response, Fault>)>,
    streams: BTreeSet<(usize, StreamId)>,
    /// The number of disk operations so far.
    pub operations: usize,
    pub cut: Option<(usize, Cut)>,
}

pub struct World {
    pub nodes: Vec<Node>,
    pub writers: Vec<Writer>,
    pub events: Vec<VecDeque<Event>>,
    sequences: BTreeMap<(usize, StreamId), u64>,
    pub wire: VecDeque<Message>,
    pub now: Tick,
    pub catch_up: bool,
    /// Decides what happens to each message. Messages are counted from 0, per JournalNode and
    /// direction (request or reply).
    pub delivery: Option<DeliveryPolicy>,
    pub counts: BTreeMap<(usize, bool), usize>,
    /// Whether to restart JournalNodes that lost power once there is nothing else to do.
    pub auto_restart: bool,
    /// Records that at least one writer saw committed.
    pub acked: BTreeMap<TxId, Bytes>,
    /// The longest log produced by any recovery so far.
    pub decided: Vec<Bytes>,
    pub sent: Vec<BTreeMap<TxId, Bytes>>,
    pub log: Vec<String>,
    /// A standby that tails the log.
    pub standby: Option<standby::Standby>,
    with_peers: bool,
    seed: u64,
}

impl World {
    /// Creates `n` formatted JournalNodes that do not exchange incarnation counts with their peers.
    pub fn new(n: usize) -> Self {
        Self::with(n, false)
    }

    pub fn with(n: usize, with_peers: bool) -> Self {
        let mut world = Self::unformatted(n, with_peers);
        for jn in 0..n {
            world
                .call(jn, format_call(info(), false))
                .expect("the format should succeed");
        }
        world
    }

    pub fn unformatted(n: usize, with_peers: bool) -> Self {
        let mut world = Self {
            nodes: Vec::new(),
            writers: Vec::new(),
            events: Vec::new(),
            sequences: BTreeMap::new(),
            wire: VecDeque::new(),
            now: Tick::from_ms(1),
            catch_up: true,
            delivery: None,
            counts: BTreeMap::new(),
            auto_restart: true,
            acked: BTreeMap::new(),
            decided: Vec::new(),
            sent: Vec::new(),
            log: Vec::new(),
            standby: None,
            with_peers,
            seed: 1,
        };
        for _ in 0..n {
            world.nodes.push(Node {
                acceptor: None,
                disk: Disk::default(),
                up: true,
                callers: BTreeMap::new(),
                direct: None,
                streams: BTreeSet::new(),
                operations: 0,
                cut: None,
            });
        }
        for jn in 0..n {
            world.start(jn);
        }
        world
    }

    pub fn names(&self) -> Vec<String> {
        (0..self.nodes.len()).map(name).collect()
    }

    // --- JournalNodes ---

    /// Starts a JournalNode process from the contents of its disk.
    pub fn start(&mut self, jn: usize) {
        assert!(self.nodes[jn].acceptor.is_none());
        let peers = if self.with_peers {
            let others = (0..self.nodes.len()).filter(|other| *other != jn);
            others.map(name).collect()
        } else {
            Vec::new()
        };
        self.seed += 1;
        let config = AcceptorConfig::new(name(jn), peers, framing::digest, self.seed);
        let loaded = self.nodes[jn].disk.load();
        self.nodes[jn].acceptor = Some(Acceptor::new(config, loaded, self.now));
        self.run_acceptor(jn);
        self.reconnect(jn);
    }

    fn reconnect(&mut self, jn: usize) {
        if self.nodes[jn].up && self.nodes[jn].acceptor.is_some() {
            for w in 0..self.writers.len() {
                self.writers[w].handle_connected(self.now, jn);
                self.drain_writer(w);
            }
        }
    }

    /// Simulates a power failure. Only durable state survives.
    pub fn crash(&mut self, jn: usize) {
        let node = &mut self.nodes[jn];
        node.acceptor = None;
        node.callers.clear();
        node.disk.fetched.clear();
        self.disconnect(jn);
    }

    pub fn restart(&mut self, jn: usize) {
        if self.nodes[jn].acceptor.is_some() {
            self.crash(jn);
        }
        self.start(jn);
    }

    /// Restarts the process with an empty disk.
    pub fn wipe(&mut self, jn: usize) {
        self.crash(jn);
        self.nodes[jn].disk = Disk::default();
        self.start(jn);
    }

    /// Restarts a node with the edit `bad` unreadable in the segment that starts at `first`.
    pub fn rot(&mut self, jn: usize, first: TxId, bad: TxId) {
        self.crash(jn);
        self.nodes[jn].disk.segments.get_mut(&first).unwrap().bad = Some(bad);
        self.start(jn);
    }

    fn disconnect(&mut self, jn: usize) {
        self.nodes[jn].streams.clear();
        self.wire.retain(|message| message.jn != jn);
        for w in 0..self.writers.len() {
            self.writers[w].handle_disconnected(self.now, jn);
            self.drain_writer(w);
        }
    }

    /// Disconnects a running node from the network, or reconnects it.
    pub fn set_up(&mut self, jn: usize, up: bool) {
        if self.nodes[jn].up == up {
            return;
        }
        self.nodes[jn].up = up;
        if up {
            self.reconnect(jn);
        } else {
            self.disconnect(jn);
        }
    }

    /// Makes the given nodes reachable and all others unreachable.
    pub fn only(&mut self, up: &[usize]) {
        for jn in 0..self.nodes.len() {
            self.set_up(jn, up.contains(&jn));
        }
    }

    pub fn acceptor(&self, jn: usize) -> &Acceptor {
        self.nodes[jn]
            .acceptor
            .as_ref()
            .expect("the node should be running")
    }

    /// Processes all pending outputs of an acceptor.
    fn run_acceptor(&mut self, jn: usize) {
        while let Some(output) = self.nodes[jn]
            .acceptor
            .as_mut()
            .and_then(Acceptor::poll_output)
        {
            match output {
                acceptor::Output::Store { write, op } => {
                    let node = &mut self.nodes[jn];
                    let number = node.operations;
                    node.operations += 1;
                    if let Some((_, cut)) = node.cut.take_if(|(at, _)| *at == number) {
                        match cut {
                            Cut::Before => {}
                            Cut::Torn => node.disk.tear(op),
                            Cut::After => node.disk.apply(op),
                        }
                        self.crash(jn);
                        return;
                    }
                    node.disk.apply(op);
                    let acceptor = node.acceptor.as_mut().expect("the node should be running");
                    acceptor.handle_stored(write, Ok(()));
                }
                acceptor::Output::Reply { ticket, outcome } => {
                    self.route_reply(jn, ticket, outcome)
                }
                acceptor::Output::Ack { stream, ack } => {
                    let found = self.nodes[jn]
                        .streams
                        .iter()
                        .find(|(w, s)| key(*w, *s) == stream)
                        .copied();
                    if let Some((writer, stream)) = found {
                        if ack.fault.is_some() {
                            self.nodes[jn].streams.remove(&(writer, stream));
                        }
                        self.post(writer, jn, Wire::Ack(stream, ack));
                    }
                }
                acceptor::Output::Read {
                    ticket,
                    segment,
                    from,
                    upto,
                    max_bytes,
                    committed,
                    held,
                } => {
                    let segment = &self.nodes[jn].disk.segments[&segment];
                    let mut last = from;
                    while last < upto
                        && segment.slice(from, last.next()).len() <= max_bytes as usize
                    {
                        last = last.next();
                    }
                    let edits = Edits {
                        first: from,
                        count: (last.0 - from.0 + 1) as u32,
                        records: segment.slice(from, last),
                        digest_before: segment.digest_at(TxId(from.0 - 1)),
                        digest_end: segment.digest_at(last),
                        committed,
                        held,
                    };
                    self.route_reply(jn, ticket, Ok(Response::Edits { edits }));
                }
                acceptor::Output::Fetch {
                    fetch,
                    source,
                    segment,
                } => {
                    let source = (0..self.nodes.len())
                        .find(|other| name(*other) == source)
                        .expect("the source is a known peer");
                    let outcome = self.fetch(source, &segment).map(|copy| {
                        self.nodes[jn].disk.fetched.insert(fetch, copy);
                    });
                    if let Some(acceptor) = self.nodes[jn].acceptor.as_mut() {
                        acceptor.handle_fetched(self.now, fetch, outcome);
                    }
                }
                acceptor::Output::QueryPeer {
                    query,
                    peer,
                    request,
                } => {
                    let outcome = self.call_peer(jn, &peer, request);
                    if let Some(acceptor) = self.nodes[jn].acceptor.as_mut() {
                        acceptor.handle_peer_response(self.now, query, outcome);
                    }
                }
                acceptor::Output::Exchange { peer, request } => {
                    let counts = match self.call_peer(jn, &peer, request) {
                        Ok(Response::Counts { counts }) => Some(counts),
                        _ => None,
                    };
                    if let Some(acceptor) = self.nodes[jn].acceptor.as_mut() {
                        acceptor.handle_counts(&peer, counts);
                    }
                }
                acceptor::Output::Stop { reason } => panic!("jn{jn} stopped: {reason}"),
            }
        }
    }

    fn fetch(
        &mut self,
        source: usize,
        target: &hadal_proto::qjournal::SegmentState,
    ) -> Result<DiskSegment, Fault> {
        let mut records = Vec::new();
        let mut next = target.first;
        while next <= target.last {
            let call = Call::ReadSegment {
                first: target.first,
                from: next,
                max_bytes: 100,
            };
            let Response::Edits { edits } = self.call(source, call)? else {
                panic!("expected an edits response");
            };
            for record in framing::split(&edits.records) {
                if next <= target.last {
                    records.push(record);
                    next = next.next();
                }
            }
        }
        let copy = DiskSegment {
            first: target.first,
            epoch: target.epoch,
            finalized: false,
            digest_before: target.digest_before,
            records,
            bad: None,
        };
        if copy.digest_at(target.last) == target.digest_end {
            Ok(copy)
        } else {
            Err(Fault::new(
                FaultClass::Corrupt,
                "the fetched segment has the wrong digest",
            ))
        }
    }

    fn route_reply(&mut self, jn: usize, ticket: Ticket, outcome: Result<Response, Fault>) {
        match self.nodes[jn].callers.remove(&ticket) {
            Some(Caller::Writer(writer, id)) => self.post(writer, jn, Wire::Reply(id, outcome)),
            Some(Caller::Tail(id)) => {
                if let Some(standby) = &mut self.standby {
                    standby.replies.push_back((id, outcome));
                }
            }
            Some(Caller::Direct) => self.nodes[jn].direct = Some((ticket, outcome)),
            None => {}
        }
    }

    /// Puts a message in flight.
    fn post(&mut self, writer: usize, jn: usize, wire: Wire) {
        self.wire.push_back(Message { writer, jn, wire });
    }

    /// Calls a JournalNode synchronously, acting as a NameNode.
    pub fn call(&mut self, jn: usize, call: Call) -> Result<Response, Fault> {
        let request = request_for(call);
        self.call_as(jn, &namenode(), request)
    }

    /// Makes a call from one JournalNode to another.
    fn call_peer(&mut self, jn: usize, peer: &str, request: Request) -> Result<Response, Fault> {
        let other = self.names().iter().position(|name| name == peer);
        let from = Principal {
            role: Role::Journalnode,
            name: name(jn),
        };
        self.call_as(other.expect("the peer is known"), &from, request)
    }

    pub fn call_as(
        &mut self,
        jn: usize,
        from: &Principal,
        request: Request,
    ) -> Result<Response, Fault> {
        let down = || Fault::new(FaultClass::Retry, "unreachable");
        if !self.nodes[jn].up {
            return Err(down());
        }
        let now = self.now;
        let acceptor = self.nodes[jn].acceptor.as_mut().ok_or_else(down)?;
        let ticket = acceptor.handle_call(now, from, request);
        self.nodes[jn].callers.insert(ticket, Caller::Direct);
        self.run_acceptor(jn);
        match self.nodes[jn].direct.take() {
            Some((found, outcome)) if found == ticket => outcome,
            _ => Err(down()),
        }
    }

    /// Passes a frame to a JournalNode and returns the acknowledged txid.
    pub fn frame(
        &mut self,
        jn: usize,
        stream: StreamKey,
        head: &BatchHead,
        records: Bytes,
    ) -> Result<u64, Fault> {
        let now = self.now;
        let node = &mut self.nodes[jn];
        let acceptor = node.acceptor.as_mut().expect("the node should be running");
        acceptor.handle_batch(now, stream, 0, head, records);
        let mut outcome = None;
        while let Some(output) = acceptor.poll_output() {
            match output {
                acceptor::Output::Store { write, op } => {
                    node.disk.apply(op);
                    acceptor.handle_stored(write, Ok(()));
                }
                acceptor::Output::Ack { ack, .. } => {
                    outcome = Some(ack.fault.map_or(Ok(ack.offset), Err));
                }
                other => panic!("{other:?}"),
            }
        }
        outcome.expect("every frame is acknowledged or rejected")
    }

    // --- messages ---

    /// Delivers one message. Returns false if none was in flight.
    pub fn step(&mut self) -> bool {
        let Some(message) = self.wire.pop_front() else {
            return false;
        };
        let counted = self
            .counts
            .entry((message.jn, message.wire.is_request()))
            .or_default();
        let index = *counted;
        *counted += 1;
        let delivery = match &mut self.delivery {
            Some(delivery) => delivery(&message, index),
            None => Delivery::Deliver,
        };
        match (delivery, &message.wire) {
            (Delivery::Deliver, _) => self.deliver(message),
            (Delivery::Swallow, _) => {}
            (Delivery::Refuse, Wire::Call(id, _)) | (Delivery::Refuse, Wire::Reply(id, _)) => {
                let fault = Fault::new(FaultClass::Internal, "injected");
                let id = *id;
                self.writers[message.writer].handle_reply(self.now, message.jn, id, Err(fault));
                self.drain_writer(message.writer);
            }
            (Delivery::Break | Delivery::Refuse, _) => {
                self.break_connection(message.writer, message.jn)
            }
        }
        true
    }

    /// Breaks the connection between a writer and a node, then reconnects them.
    pub fn break_connection(&mut self, w: usize, jn: usize) {
        self.wire.retain(|m| m.writer != w || m.jn != jn);
        self.nodes[jn].streams.retain(|(writer, _)| *writer != w);
        self.nodes[jn]
            .callers
            .retain(|_, caller| !matches!(caller, Caller::Writer(writer, _) if *writer == w));
        self.writers[w].handle_disconnected(self.now, jn);
        self.drain_writer(w);
        if self.nodes[jn].up && self.nodes[jn].acceptor.is_some() {
            self.writers[w].handle_connected(self.now, jn);
            self.drain_writer(w);
        }
    }

    pub fn deliver(&mut self, message: Message) {
        let Message { writer, jn, wire } = message;
        let now = self.now;
        match wire {
            Wire::Call(id, request) => {
                if let Some(acceptor) = self.nodes[jn].acceptor.as_mut() {
                    let ticket = acceptor.handle_call(now, &namenode(), request);
                    self.nodes[jn]
                        .callers
                        .insert(ticket, Caller::Writer(writer, id));
                    self.run_acceptor(jn);
                }
            }
            Wire::Frame(stream, sequence, head, records) => {
                if self.nodes[jn].streams.contains(&(writer, stream))
                    && let Some(acceptor) = self.nodes[jn].acceptor.as_mut()
                {
                    acceptor.handle_batch(now, key(writer, stream), sequence, &head, records);
                    self.run_acceptor(jn);
                }
            }
            Wire::Reply(id, outcome) => {
                self.writers[writer].handle_reply(now, jn, id, outcome);
                self.drain_writer(writer);
            }
            Wire::Ack(stream, ack) => {
                self.writers[writer].handle_ack(now, jn, stream, &ack);
                self.drain_writer(writer);
            }
        }
    }

    /// Delivers all messages in flight, then advances the clock to the next deadline. Repeats until
    /// `done` returns true or there is nothing left to do.
    pub fn run(&mut self, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now.after_ms(60_000);
        for _ in 0..200_000 {
            self.pump_standby();
            if done(self) {
                return true;
            }
            if self.step() {
                continue;
            }
            if self.auto_restart {
                let dead = (0..self.nodes.len()).find(|jn| self.nodes[*jn].acceptor.is_none());
                if let Some(jn) = dead {
                    self.start(jn);
                    continue;
                }
            }
            let writers = self.writers.iter().filter_map(Writer::poll_timeout);
            let nodes = self
                .nodes
                .iter()
                .filter_map(|n| n.acceptor.as_ref()?.poll_timeout());
            let tail = self.standby.iter().filter_map(|s| s.tail.poll_timeout());
            let Some(next) = writers.chain(nodes).chain(tail).min() else {
                return false;
            };
            if next > end {
                return false;
            }
            self.now = self.now.max(next);
            if let Some(standby) = &mut self.standby {
                standby.tail.handle_timeout(self.now);
            }
            for w in 0..self.writers.len() {
                self.writers[w].handle_timeout(self.now);
                self.drain_writer(w);
            }
            for jn in 0..self.nodes.len() {
                if let Some(acceptor) = self.nodes[jn].acceptor.as_mut() {
                    acceptor.handle_timeout(self.now);
                    self.run_acceptor(jn);
                }
            }
        }
        panic!("the simulation did not terminate: {:?}", self.wire);
    }

    /// Fires a JournalNode's timer.
    pub fn fire_timer(&mut self, jn: usize) {
        if let Some(acceptor) = self.nodes[jn].acceptor.as_mut() {
            acceptor.handle_timeout(self.now);
            self.run_acceptor(jn);
        }
    }

    /// Delivers all messages in flight without advancing the clock.
    pub fn quiesce(&mut self) {
        while self.step() {}
    }

    /// Returns the last txid of the newest non-empty segment on each disk.
    pub fn ends(&self) -> Vec<u64> {
        self.nodes
            .iter()
            .map(|n| n.disk.segments.values().map(|s| s.last().0).max())
            .map(Option::unwrap_or_default)
            .collect()
    }

    pub fn promised(&self, jn: usize) -> Epoch {
        self.acceptor(jn).record().promised
    }
}

fn key(writer: usize, stream: StreamId) -> StreamKey {
    StreamKey(((writer as u64) << 32) | stream.0)
}
