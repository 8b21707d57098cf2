//! The JournalNode side of the protocol, for a single journal.
//!
//! The acceptor processes every request immediately against its in-memory state, which can be ahead
//! of the state on disk. It emits the resulting changes as an ordered series of [`StoreOp`]s, and
//! holds each reply until all earlier changes are durable. A reply therefore describes the state at
//! the time the request was processed, and that state is on disk by the time the reply is sent.

mod admit;
mod confirmation;
mod learn;
mod output;
mod read;
mod record;
mod recover;
mod segments;
mod sync;
mod wait;
mod write;

pub use output::{FetchId, Output, QueryId, StoreOp, StreamKey, Ticket, WriteId};
pub use record::{Accepted, AcceptorRecord};
pub use segments::LoadedSegment;

use crate::DigestFn;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use confirmation::Confirmation;
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{
    Call, CommitMark, Incarnation, JournalState, JournalStream, Request, Response, SegmentState,
    Standing,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, NamespaceInfo, Planted, Principal, Random, Role, Tick, TxId};
use learn::Learning;
use recover::PendingFetch;
use segments::{Segment, Segments};
use sync::SegmentSync;
use wait::Waiter;

/// Settings for an [`Acceptor`].
#[derive(Clone, Debug)]
pub struct AcceptorConfig {
    /// This node's ID.
    pub name: String,
    /// IDs of the other JournalNodes in the quorum. Empty for a quorum of one.
    pub peers: Vec<String>,
    /// The function used to compute digests.
    pub digest: DigestFn,
    /// How often the count in this node's [`Incarnation`] is incremented while the node is
    /// acknowledging batches.
    pub count_interval_ms: u64,
    /// How long to wait before retrying a count exchange with an unreachable peer.
    pub peer_retry_ms: u64,
    /// How often to ask a peer for finalized segments that this node is missing. Peers are queried
    /// round-robin.
    pub sync_interval_ms: u64,
    /// Seed for the random identity generated at format time.
    pub seed: u64,
}

impl AcceptorConfig {
    /// Creates a configuration with default intervals. `seed` must be unpredictable, because new
    /// identities are generated from it.
    #[must_use]
    pub fn new(name: String, peers: Vec<String>, digest: DigestFn, seed: u64) -> Self {
        Self {
            name,
            peers,
            digest,
            count_interval_ms: 1_000,
            peer_retry_ms: 1_000,
            sync_interval_ms: 2_000,
            seed,
        }
    }
}

/// The state found on disk at startup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Loaded {
    /// The promise record, or `None` on a fresh disk. The driver must stop if the record is
    /// unreadable, because the promises would be lost.
    pub record: Option<AcceptorRecord>,
    /// The segments on disk. The store has already zeroed any data that follows a gap.
    pub segments: Vec<LoadedSegment>,
}

/// An output that is held back until all earlier writes are durable.
#[derive(Clone, PartialEq, Eq, Debug)]
enum HeldBack {
    Output(Output),
    /// A reply to the writer of the given epoch. If the node promises a higher epoch before the
    /// reply is sent, the reply is replaced with a rejection.
    ToWriter(Epoch, Output),
}

/// The JournalNode side of the protocol, for a single journal.
#[derive(Clone, Debug)]
pub struct Acceptor {
    config: AcceptorConfig,
    random: Random,
    record: AcceptorRecord,
    segments: Segments,
    /// The segment that is currently accepting batches.
    open: Option<TxId>,
    confirmation: Confirmation,
    fetch: Option<PendingFetch>,
    /// Calls that are waiting for more edits to be committed.
    waiters: Vec<Waiter>,
    sync: SegmentSync,
    learning: Learning,
    next_query: u64,
    next_ticket: u64,
    next_fetch: u64,
    /// Sequence numbers of the last write issued and the last write known to be durable.
    issued: u64,
    stored: u64,
    held_back: VecDeque<(u64, HeldBack)>,
    outputs: VecDeque<Output>,
    /// Whether a batch has been acknowledged since the count was last incremented.
    acked: bool,
    increment_at: Option<Tick>,
    stopped: bool,
}

impl Acceptor {
    /// Creates an acceptor from the state on disk. Outputs may be available immediately, because
    /// the acceptor starts by asking its peers to confirm its incarnation count.
    #[must_use]
    pub fn new(config: AcceptorConfig, loaded: Loaded, now: Tick) -> Self {
        let record = loaded.record.unwrap_or_default();
        let mut segments = Segments::default();
        for loaded in loaded.segments {
            let mut state = loaded.state;
            if !loaded.header_readable {
                // The segment's epoch is unreadable. Assume the last writer's epoch, which is an
                // upper bound.
                state.epoch = record.writer;
            }
            segments.put(Segment::new(state, loaded.damaged));
        }
        segments.note_mark(record.mark);
        let open = segments
            .newest()
            .filter(|segment| !segment.state.finalized)
            .map(|segment| segment.state.first);
        let mut acceptor = Self {
            random: Random::new(config.seed),
            confirmation: Confirmation::default(),
            config,
            record,
            segments,
            open,
            fetch: None,
            waiters: Vec::new(),
            sync: SegmentSync::default(),
            learning: Learning::default(),
            next_query: 0,
            next_ticket: 0,
            next_fetch: 0,
            issued: 0,
            stored: 0,
            held_back: VecDeque::new(),
            outputs: VecDeque::new(),
            acked: false,
            increment_at: None,
            stopped: false,
        };
        acceptor.start_learning();
        acceptor.start_confirming(now);
        acceptor.start_sync(now);
        acceptor
    }

    /// Handles an incoming call. The reply is emitted as an [`Output::Reply`] or [`Output::Read`]
    /// with the returned ticket.
    pub fn handle_call(&mut self, now: Tick, from: &Principal, request: Request) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        if let Call::NewEpoch { info, .. } = &request.call
            && from.role == Role::Namenode
        {
            self.reset_if_rolled_back(now, info);
        }
        if let Err(fault) = self.admit(from, request.namespace_id, &request.call) {
            self.reply(ticket, Err(fault));
            return ticket;
        }
        match request.call {
            Call::GetState => {
                let state = self.state();
                self.reply(ticket, Ok(Response::State { state }));
            }
            Call::RequestFormat { info } => {
                if self.record.info.is_none() && self.record.requested.is_none() {
                    self.record.requested = Some(info.into());
                    self.persist();
                }
                let state = self.state();
                self.reply(ticket, Ok(Response::State { state }));
            }
            Call::Format {
                info,
                initial,
                force,
            } => {
                let outcome = self.format(now, info, initial, force);
                self.reply(ticket, outcome);
            }
            Call::NewEpoch { info, epoch, claim } => {
                self.new_epoch(now, ticket, &info, epoch, claim);
            }
            Call::StartSegment {
                epoch,
                first,
                digest_before,
            } => {
                let outcome = self.start_segment(now, epoch, first, digest_before);
                self.reply_done(ticket, epoch, outcome);
            }
            Call::FinalizeSegment {
                epoch,
                first,
                last,
                digest,
            } => {
                let outcome = self.finalize_segment(epoch, first, last, digest);
                self.reply_done(ticket, epoch, outcome);
            }
            Call::PrepareRecovery { epoch, first } => {
                let outcome = self.prepare_recovery(epoch, first);
                self.reply_to_writer(ticket, epoch, outcome);
            }
            Call::AcceptRecovery {
                epoch,
                segment,
                source,
            } => self.accept_recovery(ticket, epoch, &segment, source),
            Call::GetManifest { from, in_progress } => {
                let manifest = self.manifest(from, in_progress);
                self.reply(ticket, Ok(Response::Manifest { manifest }));
            }
            Call::ReadEdits {
                from,
                max_bytes,
                durable,
            } => self.read_edits(ticket, from, max_bytes, durable),
            Call::ReadSegment {
                first,
                from,
                max_bytes,
            } => self.read_segment(ticket, first, from, max_bytes),
            Call::Purge { epoch, below } => {
                let outcome = self.purge(epoch, below);
                self.reply_done(ticket, epoch, outcome);
            }
            Call::CommitMark { epoch, mark } => {
                let outcome = self.check_epoch(epoch);
                if outcome.is_ok() {
                    self.note_mark(mark);
                }
                self.reply_done(ticket, epoch, outcome);
            }
            Call::ExchangeCounts {
                name,
                incarnation,
                standing: _,
                known,
            } => self.exchange_counts(ticket, &name, incarnation, &known),
            Call::EndLearning {
                epoch,
                segment,
                upto,
            } => self.end_learning(now, ticket, epoch, segment, upto),
            Call::AwaitCommitted {
                after,
                wait_ms,
                max_bytes,
            } => self.await_committed(now, ticket, after, wait_ms, max_bytes),
        }
        self.serve_waiters(now);
        ticket
    }

    /// Handles the completion of a store operation. Operations must complete in the order they were
    /// issued.
    ///
    /// # Panics
    /// Panics if `write` completes out of order.
    pub fn handle_stored(&mut self, write: WriteId, outcome: Result<(), String>) {
        if self.stopped {
            return;
        }
        assert_eq!(
            write.0,
            self.stored + 1,
            "store operations must complete in order"
        );
        self.stored = write.0;
        if let Err(reason) = outcome {
            self.stopped = true;
            self.held_back.clear();
            self.outputs.clear();
            self.outputs.push_back(Output::Stop { reason });
            return;
        }
        self.release();
    }

    /// Runs any timers that have expired.
    pub fn handle_timeout(&mut self, now: Tick) {
        if self.stopped {
            return;
        }
        if self.increment_at.is_some_and(|at| at <= now) {
            self.increment_at = None;
            if self.acked {
                self.acked = false;
                self.increment_count();
                self.persist();
                self.gossip();
            }
        }
        self.retry_confirming(now);
        self.run_sync(now);
        self.serve_waiters(now);
    }

    /// Returns when [`Acceptor::handle_timeout`] must be called next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Tick> {
        if self.stopped {
            return None;
        }
        self.increment_at
            .into_iter()
            .chain(self.confirmation.retry_at)
            .chain(self.next_waiter())
            .chain(self.sync.at)
            .min()
    }

    /// Returns the next action for the driver, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Checks whether the peer may open an append stream with this header. Each batch is checked
    /// again when it arrives.
    ///
    /// # Errors
    /// Returns the fault with which to reject the stream.
    pub fn check_stream(&self, from: &Principal, header: &JournalStream) -> Result<(), Fault> {
        if from.role != Role::Namenode {
            return Err(forbidden(from, "write"));
        }
        self.check_namespace(header.namespace_id)?;
        self.check_writer(header.epoch)
    }

    /// Returns a summary of this node's state.
    #[must_use]
    pub fn state(&self) -> JournalState {
        JournalState {
            name: self.config.name.clone(),
            info: self.record.info.clone(),
            standing: self.standing(),
            promised: self.record.promised,
            writer: self.record.writer,
            committed: self.record.mark,
            last: self.segments.last(),
            incarnation: self.record.incarnation(),
            hdfs_journals: Vec::new(),
            requested: self.record.requested.clone(),
        }
    }

    /// Returns this node's standing: voter, learner, unconfirmed or unformatted.
    #[must_use]
    pub fn standing(&self) -> Standing {
        if self.record.info.is_none() {
            Standing::Unformatted
        } else if self.record.learner {
            Standing::Learner
        } else if self.confirmation.confirmed {
            Standing::Voter
        } else {
            Standing::Unconfirmed
        }
    }

    /// Iterates over the segments in txid order, as they will be once all issued writes are
    /// durable.
    pub fn segments(&self) -> impl Iterator<Item = SegmentState> + '_ {
        self.segments.iter().map(|segment| segment.state)
    }

    /// Returns the namespace that this journal belongs to, or `None` if it is unformatted.
    #[must_use]
    pub fn info(&self) -> Option<&NamespaceInfo> {
        self.record.info.as_ref()
    }

    /// Returns the highest commit mark whose digest matches the local log.
    #[must_use]
    pub fn committed(&self) -> CommitMark {
        self.segments.committed()
    }

    /// Returns the record as it will be once all issued writes are durable.
    #[must_use]
    pub fn record(&self) -> &AcceptorRecord {
        &self.record
    }

    /// Returns whether the acceptor has stopped after a disk failure.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// Hashes all state that affects future behavior, for state space exploration. Two acceptors
    /// with the same hash and no pending writes behave identically, except for exact timing and the
    /// order in which they ask peers for segments.
    pub fn fingerprint(&self, hasher: &mut impl core::hash::Hasher) {
        use core::hash::Hash;
        self.record.hash(hasher);
        self.segments.hash(hasher);
        self.open.hash(hasher);
        self.confirmation.hash(hasher);
        self.learning.hash(hasher);
        self.sync.hash(hasher);
        (self.acked, self.stopped, self.increment_at.is_some()).hash(hasher);
    }

    fn note_mark(&mut self, mark: CommitMark) {
        if mark.txid > self.record.mark.txid {
            self.record.mark = mark;
        }
        self.segments.note_mark(mark);
    }

    /// Formats this node for a namespace. Without `force`, an existing journal for the same
    /// namespace is left unchanged, and a journal for a different namespace is an error.
    fn format(
        &mut self,
        now: Tick,
        info: NamespaceInfo,
        initial: bool,
        force: bool,
    ) -> Result<Response, Fault> {
        match &self.record.info {
            Some(existing) if !force && *existing == info => {}
            Some(existing) if !force => {
                return Err(Fault::new(
                    FaultClass::AlreadyExists,
                    format!(
                        "JournalNode {} already holds the journal for namespace {} ({})",
                        self.config.name, existing.namespace_id, existing.cluster_id
                    ),
                ));
            }
            _ => self.reset_journal(now, info, initial),
        }
        Ok(Response::Done)
    }

    /// Resets this node to an empty journal for the given namespace.
    fn reset_journal(&mut self, now: Tick, info: NamespaceInfo, initial: bool) {
        let namespace_id = info.namespace_id;
        let count = self.record.count + 1;
        let known = core::mem::take(&mut self.record.known);
        // The request outlives the format that it asked for, so that the NameNode can repeat that
        // format after a crash.
        let requested = self.record.requested.take_if(|it| initial && **it == info);
        // Mark the record as unformatted until the old segments are gone. That way, a crash during
        // the format leaves an unformatted node, rather than a formatted node that has old segments
        // but no promises.
        self.record = AcceptorRecord {
            count,
            known,
            requested,
            ..AcceptorRecord::default()
        };
        self.segments.clear();
        self.open = None;
        self.fetch = None;
        self.sync.reset();
        self.persist();
        self.store(StoreOp::Format { namespace_id });
        let high = self.random.next_u64();
        let low = self.random.next_u64();
        self.record.info = Some(info);
        self.record.uuid = (u128::from(high) << 64) | u128::from(low);
        self.record.learner = !initial;
        self.persist();
        self.start_learning();
        self.confirm_fresh(now);
    }

    fn increment_count(&mut self) {
        self.record.count += 1;
    }

    fn store(&mut self, op: StoreOp) {
        self.issued += 1;
        let write = WriteId(self.issued);
        self.outputs.push_back(Output::Store { write, op });
    }

    fn persist(&mut self) {
        let record = self.record.clone();
        self.store(StoreOp::Record(record));
    }

    /// Holds back an output until all writes issued so far are durable.
    fn hold_back(&mut self, output: HeldBack) {
        let barrier = if Planted::AckBeforePersist.is_on() {
            0
        } else {
            self.issued
        };
        self.held_back.push_back((barrier, output));
        self.release();
    }

    fn release(&mut self) {
        while let Some((barrier, _)) = self.held_back.front()
            && *barrier <= self.stored
        {
            let (_, output) = self
                .held_back
                .pop_front()
                .expect("the queue was just checked to be non-empty");
            let output = match output {
                HeldBack::ToWriter(epoch, output)
                    if epoch < self.record.promised && !Planted::SkipEpochCheck.is_on() =>
                {
                    self.reject_deposed(epoch, output)
                }
                HeldBack::Output(output) | HeldBack::ToWriter(_, output) => output,
            };
            self.outputs.push_back(output);
        }
    }

    /// Turns a reply to a deposed writer into a rejection, even if the edits being acknowledged are
    /// now durable. This node has already reported its log to the newer writer, which may have
    /// completed recovery without those edits.
    fn reject_deposed(&self, epoch: Epoch, output: Output) -> Output {
        let fault = fenced(epoch, self.record.promised);
        match output {
            Output::Reply { ticket, .. } => Output::Reply {
                ticket,
                outcome: Err(fault),
            },
            Output::Ack { stream, ack } => Output::Ack {
                stream,
                ack: Ack { offset: 0, ..ack }.with_fault(fault),
            },
            other => other,
        }
    }

    fn reply(&mut self, ticket: Ticket, outcome: Result<Response, Fault>) {
        self.hold_back(HeldBack::Output(Output::Reply { ticket, outcome }));
    }

    fn reply_to_writer(&mut self, ticket: Ticket, epoch: Epoch, outcome: Result<Response, Fault>) {
        self.hold_back(HeldBack::ToWriter(epoch, Output::Reply { ticket, outcome }));
    }

    fn reply_done(&mut self, ticket: Ticket, epoch: Epoch, outcome: Result<(), Fault>) {
        self.reply_to_writer(ticket, epoch, outcome.map(|()| Response::Done));
    }

    fn incarnation(&self) -> Incarnation {
        self.record.incarnation()
    }
}

fn fenced(epoch: Epoch, promised: Epoch) -> Fault {
    Fault::new(
        FaultClass::Fenced,
        format!(
            "epoch {epoch} is lower than epoch {promised}, which was promised to a newer writer"
        ),
    )
    .with_value(promised.0)
}

fn forbidden(from: &Principal, action: &str) -> Fault {
    Fault::new(
        FaultClass::Forbidden,
        format!("{from} is not allowed to {action} on a JournalNode"),
    )
}

fn out_of_sync(expected: TxId, message: impl ToString) -> Fault {
    Fault::new(FaultClass::OutOfSync, message.to_string()).with_value(expected.0)
}
