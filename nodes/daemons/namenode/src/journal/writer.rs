//! The journal writer, shared by the namespace thread and the thread that talks to the
//! JournalNodes.
//!
//! The writer does no I/O and takes the time as an argument, so a mutex is enough to share it. The
//! namespace submits edits without waiting, and the [`crate::JournalKeeper`] handles framing,
//! sending, and acks.

use crate::calls::outbox::Outboxes;
use crate::calls::responses::CompletedCall;
use crate::journal_latency::MemberLatency;
use bytes::Bytes;
use hadal_env::Notify;
use hadal_proto::activity::Timing;
use hadal_proto::qjournal::{BatchHead, LogDigest};
use hadal_qjournal::writer::{AppendError, Batching, EditBatch, Event, Output, Writer};
use hadal_types::{Epoch, Tick, TraceContext, TxId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use store_journal::{BATCH_BYTES_MAX, Batch, RECORD_HEAD_LEN};

/// The maximum number of events queued for the role loop. Each claim and each segment produces a
/// few, and all of them are consumed or dropped before the next claim.
pub(crate) const EVENTS_MAX: usize = 64;

/// The maximum number of traced edits to remember while their batches wait to be sent to the
/// JournalNodes. If an edit is evicted first, its batch is sent without the trace.
const TRACES_MAX: usize = 256;

struct WriterState {
    writer: Writer,
    /// Encoded edits that are waiting for an in-flight batch slot.
    edits: VecDeque<(TxId, Bytes)>,
    /// The last txid of each batch in flight, and its number of edits.
    in_flight: VecDeque<(TxId, usize)>,
    /// When each batch was sent that is not counted in `syncs` yet.
    sent_at: VecDeque<Tick>,
    syncs: Timing,
    batching: Batching,
    batches_max: usize,
    /// The journal's running digest after the last framed edit.
    digest: LogDigest,
    /// The journal's running digest after the last committed edit.
    committed_digest: LogDigest,
    /// Outputs for the keeper to execute, in order.
    outputs: VecDeque<Output>,
}

/// The state that the namespace thread accesses on every event loop iteration. It has its own
/// locks, so the namespace thread never waits while edits are being framed. Code that needs both
/// this and [`WriterState`] must lock [`WriterState`] first.
#[derive(Default)]
struct NamespaceQueues {
    /// Submitted groups of encoded edits, each with its first txid.
    edits: Mutex<Vec<(TxId, Vec<Bytes>)>>,
    /// While a batch is held back, the txid after the edit that fills it. Otherwise 0.
    batch_end: AtomicU64,
    inbox: Mutex<Inbox>,
    /// The trace context of each recent traced call, with the txid of the call's last edit, in txid
    /// order.
    traces: Mutex<VecDeque<(TxId, TraceContext)>>,
}

/// Pending notifications for the role loop.
#[derive(Default)]
struct Inbox {
    /// The writer's events, in order.
    events: VecDeque<Event>,
    /// The newest committed edit, until the namespace consumes it.
    committed: Option<TxId>,
    /// Whether the namespace is waiting for commits. If so, each commit wakes the role loop.
    is_awaited: bool,
}

/// The notifications to send after a change.
#[derive(Default)]
struct Wakeups {
    /// Whether to wake the role loop.
    server: bool,
    /// A new commit point for the outboxes, which hold responses until their edits are committed.
    committed: Option<TxId>,
}

/// A handle to the journal writer. Clones share the writer.
#[derive(Clone)]
pub(crate) struct SharedWriter {
    state: Arc<Mutex<WriterState>>,
    front: Arc<NamespaceQueues>,
    /// Wakes the keeper.
    pub(crate) keeper: Notify,
    /// Wakes the role loop.
    server: Notify,
    /// The outboxes where responses wait for commits on threads other than the namespace thread.
    pub(crate) outboxes: Outboxes<CompletedCall>,
    pub(crate) latency: MemberLatency,
}

impl SharedWriter {
    pub(crate) fn new(writer: Writer, batches_max: usize, server: Notify) -> Self {
        let latency = MemberLatency::new(writer.lags().into_iter().map(|it| it.journalnode));
        Self {
            state: Arc::new(Mutex::new(WriterState {
                writer,
                edits: VecDeque::new(),
                in_flight: VecDeque::new(),
                sent_at: VecDeque::new(),
                syncs: Timing::default(),
                batching: Batching::default(),
                batches_max,
                digest: LogDigest::default(),
                committed_digest: LogDigest::default(),
                outputs: VecDeque::new(),
            })),
            front: Arc::default(),
            keeper: Notify::new(),
            server,
            outboxes: Outboxes::default(),
            latency,
        }
    }

    fn lock(&self) -> MutexGuard<'_, WriterState> {
        self.state.lock()
    }

    /// Modifies the state, routes the writer's outputs to the threads that execute them, and wakes
    /// those threads.
    fn change<T>(&self, change: impl FnOnce(&mut WriterState) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let wakeups = state.route_outputs(&self.front);
        drop(state);
        // Always wake the keeper, because the writer's next timer may have changed.
        self.keeper.notify();
        if let Some(committed) = wakeups.committed {
            self.outboxes.commit(committed);
        }
        if wakeups.server {
            self.server.notify();
        }
        result
    }

    /// Runs a closure with read access to the writer.
    pub(crate) fn read<T>(&self, query: impl FnOnce(&Writer) -> T) -> T {
        query(&self.lock().writer)
    }

    /// Runs a closure that modifies the writer, then dispatches its outputs.
    pub(crate) fn update<T>(&self, update: impl FnOnce(&mut Writer) -> T) -> T {
        self.change(|state| update(&mut state.writer))
    }

    /// Starts claiming the journal with an epoch greater than `above`.
    pub(crate) fn start_claim(&self, now: Tick, above: Epoch) {
        self.change(|state| {
            // Events from an earlier claim must not be mistaken for events from this one.
            self.front.inbox.lock().events.clear();
            state.writer.claim_above(above);
            state.writer.start_claim(now);
        });
    }

    /// Stops writing. The next [`Self::take_committed`] returns the last commit of this term.
    pub(crate) fn resign(&self) {
        self.update(Writer::resign);
    }

    /// Sets the running digest at the end of the journal, which the next batch continues from.
    pub(crate) fn start_log(&self, digest: LogDigest) {
        let mut state = self.lock();
        state.digest = digest;
        state.committed_digest = digest;
        self.front.edits.lock().clear();
        self.front.traces.lock().clear();
        state.edits.clear();
        state.in_flight.clear();
        state.sent_at.clear();
    }

    /// Returns the journal's running digest after the last committed edit.
    pub(crate) fn committed_digest(&self) -> LogDigest {
        self.lock().committed_digest
    }

    /// Returns how many batches have been committed, and how long that took.
    pub(crate) fn syncs(&self) -> Timing {
        self.lock().syncs
    }

    /// Submits edits, starting at txid `first`.
    pub(crate) fn append(&self, first: TxId, records: Vec<Bytes>) {
        let end = first.0 + records.len() as u64;
        self.front.edits.lock().push((first, records));
        if end >= self.front.batch_end.load(SeqCst) {
            self.keeper.notify();
        }
    }

    /// Associates an edit with a trace, so that the JournalNodes' spans for the edit appear in that
    /// trace. Must be called before the edit is submitted.
    pub(crate) fn trace(&self, txid: TxId, trace: TraceContext) {
        let mut traces = self.front.traces.lock();
        if traces.len() == TRACES_MAX {
            traces.pop_front();
        }
        traces.push_back((txid, trace));
    }

    /// Returns the traces that have an edit in this batch.
    pub(crate) fn traces_of(&self, head: &BatchHead) -> Vec<TraceContext> {
        let traces = self.front.traces.lock();
        let from_first = traces.range(traces.partition_point(|(txid, _)| *txid < head.first)..);
        let in_batch = from_first.take_while(|(txid, _)| *txid <= head.last());
        in_batch.map(|(_, trace)| *trace).collect()
    }

    /// Sends waiting edits, up to the limit on batches in flight. Edits held back by that limit
    /// accumulate into larger batches. If [`Batching`] holds edits back, returns when to call again.
    pub(crate) fn send_edits(&self, now: Tick) -> Option<Tick> {
        self.front.batch_end.store(0, SeqCst);
        // Check first, because `change` always wakes the keeper and would make it spin.
        {
            let state = &mut *self.lock();
            state.count_syncs(now);
            state.enqueue_submitted(&self.front);
            let (first, _) = state.edits.front()?;
            if state.in_flight.len() >= state.batches_max || !state.writer.can_append() {
                return None;
            }
            let in_flight = state.in_flight.iter().map(|(_, edits)| edits).sum();
            if let Some(hold) = state.batching.hold(now, state.edits.len(), in_flight) {
                self.front
                    .batch_end
                    .store(first.0 + hold.edits as u64, SeqCst);
                return Some(hold.until);
            }
        }
        self.change(
            |state| {
                while state.in_flight.len() < state.batches_max && state.send_batch(now) {}
            },
        );
        None
    }

    /// Sends all submitted edits, then rolls the current segment.
    pub(crate) fn roll(&self, now: Tick) -> Result<(), AppendError> {
        self.change(|state| {
            state.enqueue_submitted(&self.front);
            while state.send_batch(now) {}
            state.writer.roll(now)
        })
    }

    /// Returns the running digest after all submitted edits, or `None` while some are still waiting
    /// for the writer.
    pub(crate) fn digest_after_submitted(&self, now: Tick) -> Option<LogDigest> {
        self.change(|state| {
            state.enqueue_submitted(&self.front);
            while state.send_batch(now) {}
            state.edits.is_empty().then_some(state.digest)
        })
    }

    /// Returns the newest committed edit if it has advanced since the last call. Later commits wake
    /// the role loop only if `is_awaited` is set.
    pub(crate) fn take_committed(&self, is_awaited: bool) -> Option<TxId> {
        let mut inbox = self.front.inbox.lock();
        inbox.is_awaited = is_awaited;
        inbox.committed.take()
    }

    /// Takes the next event for the role loop.
    pub(crate) fn next_event(&self) -> Option<Event> {
        self.front.inbox.lock().events.pop_front()
    }

    /// Returns the number of events queued for the role loop.
    pub(crate) fn events_waiting(&self) -> usize {
        self.front.inbox.lock().events.len()
    }

    /// Takes the next output for the keeper to execute.
    pub(crate) fn next_output(&self) -> Option<Output> {
        self.lock().outputs.pop_front()
    }
}

impl WriterState {
    /// Counts the newly committed batches. A commit wakes the keeper, which then gets here at once.
    fn count_syncs(&mut self, now: Tick) {
        let committed = self.sent_at.len() - self.in_flight.len();
        for sent in self.sent_at.drain(..committed) {
            self.syncs.record(now.since(sent));
        }
    }

    /// Moves the submitted edits into the send queue.
    fn enqueue_submitted(&mut self, front: &NamespaceQueues) {
        for (first, records) in front.edits.lock().drain(..) {
            self.edits.extend((first.0..).map(TxId).zip(records));
        }
    }

    /// Passes the next batch to the writer. Returns `false` if there are no edits or the writer
    /// cannot accept any.
    fn send_batch(&mut self, now: Tick) -> bool {
        if self.edits.is_empty() || !self.writer.can_append() {
            return false;
        }
        let first = self.edits[0].0;
        let mut bytes = 0;
        let fits = |(_, record): &&(TxId, Bytes)| {
            bytes += record.len() + RECORD_HEAD_LEN;
            bytes <= BATCH_BYTES_MAX
        };
        let slots = self.batches_max.saturating_sub(self.in_flight.len());
        let limit = Batching::batch_edits(self.edits.len(), slots);
        let count = self.edits.iter().take(limit).take_while(fits).count();
        let records = self.edits.range(..count).map(|(_, record)| record);
        let batch = Batch::frame(self.writer.epoch(), first, self.digest.0, records)
            .expect("edits have consecutive txids and are far below the record size limit");
        self.edits.drain(..count);
        self.digest = LogDigest(batch.digest());
        let appended = self.writer.append(
            now,
            EditBatch {
                first,
                count: u32::try_from(count).expect("the batch size is capped"),
                records: batch.bytes().clone(),
                digest_end: self.digest,
            },
        );
        match appended {
            Ok(()) => {
                self.in_flight.push_back((batch.last(), count));
                self.sent_at.push_back(now);
            }
            // The active role was lost. An event notifies the role loop, and the namespace has its
            // own copy of these edits.
            Err(AppendError::NotWriting) => return false,
            Err(error) => unreachable!("`can_append` was checked above: {error}"),
        }
        true
    }

    /// Drains the writer's outputs and routes each one to its consumer.
    fn route_outputs(&mut self, front: &NamespaceQueues) -> Wakeups {
        let mut wakeups = Wakeups::default();
        while let Some(output) = self.writer.poll_output() {
            match output {
                Output::Event(Event::Committed { mark }) => {
                    self.committed_digest = mark.digest;
                    while self
                        .in_flight
                        .front()
                        .is_some_and(|(last, _)| *last <= mark.txid)
                    {
                        self.in_flight.pop_front();
                    }
                    let mut inbox = front.inbox.lock();
                    inbox.committed = inbox.committed.max(Some(mark.txid));
                    wakeups.committed = inbox.committed;
                    wakeups.server |= inbox.is_awaited;
                }
                Output::Event(event) => {
                    front.inbox.lock().events.push_back(event);
                    wakeups.server = true;
                }
                output => self.outputs.push_back(output),
            }
        }
        wakeups
    }
}
