//! The journal's writer, shared by the thread of the namespace and the one that talks to the JournalNodes.
//!
//! The writer does no I/O and takes the time as an argument, so a mutex is all it takes to share it. The namespace hands in edits
//! and goes on; framing, sending and acknowledgements are for the [`crate::JournalKeeper`].

use crate::calls::outbox::Outboxes;
use crate::calls::responses::Answered;
use bytes::Bytes;
use hadal_env::Notify;
use hadal_proto::qjournal::{BatchHead, LogDigest};
use hadal_qjournal::writer::{AppendError, EditBatch, Event, Output, Writer};
use hadal_types::{Epoch, Tick, TraceContext, TxId};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use store_journal::{BATCH_BYTES_MAX, Batch, RECORD_HEAD_LEN};

/// Most events that wait for the role loop. Each claim and each segment makes a few, and all are taken or dropped before the next
/// claim.
pub(crate) const EVENTS_MAX: usize = 64;

/// Traced edits that are remembered for the JournalNodes. A batch that is sent later goes untraced.
const TRACES_MAX: usize = 256;

struct State {
    writer: Writer,
    /// Encoded edits that wait for a place among the batches in flight.
    edits: VecDeque<(TxId, Bytes)>,
    /// Last txid of each batch in flight.
    in_flight: VecDeque<TxId>,
    batches_max: usize,
    /// The journal's running digest after the last framed edit.
    digest: LogDigest,
    /// What the keeper must carry out, in this order.
    outputs: VecDeque<Output>,
}

/// What the thread of the namespace looks at in each turn. It has locks of its own, so that this thread never waits while edits are
/// framed. Whoever locks these and [`State`] locks that first.
#[derive(Default)]
struct Front {
    /// Encoded edits that were handed in, with the txid of the first.
    edits: Mutex<Vec<(TxId, Vec<Bytes>)>>,
    inbox: Mutex<Inbox>,
    /// The last edit of each recent traced call, in order.
    traces: Mutex<VecDeque<(TxId, TraceContext)>>,
}

/// What the role loop must know.
#[derive(Default)]
struct Inbox {
    /// In this order.
    events: VecDeque<Event>,
    /// The newest committed edit, until the namespace took note of it.
    committed: Option<TxId>,
    /// Something waits at the namespace for commits, so they wake the role loop.
    is_awaited: bool,
}

/// Who has to hear of a change.
#[derive(Default)]
struct News {
    /// The role loop.
    server: bool,
    /// Those who hold back answers until edits are committed.
    committed: Option<TxId>,
}

/// Clones share the writer.
#[derive(Clone)]
pub(crate) struct SharedWriter {
    state: Arc<Mutex<State>>,
    front: Arc<Front>,
    /// Wakes the keeper.
    pub(crate) keeper: Notify,
    /// Wakes the role loop.
    server: Notify,
    /// Where answers wait for commits on other threads than that of the namespace.
    pub(crate) outboxes: Outboxes<Answered>,
}

impl SharedWriter {
    pub(crate) fn new(writer: Writer, batches_max: usize, server: Notify) -> Self {
        Self {
            state: Arc::new(Mutex::new(State {
                writer,
                edits: VecDeque::new(),
                in_flight: VecDeque::new(),
                batches_max,
                digest: LogDigest::default(),
                outputs: VecDeque::new(),
            })),
            front: Arc::default(),
            keeper: Notify::new(),
            server,
            outboxes: Outboxes::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Changes the state, sorts what the writer wants by who carries it out, and wakes them.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        let news = state.sort_outputs(&self.front);
        drop(state);
        // Always: the writer's next timer may be another one.
        self.keeper.notify();
        if let Some(committed) = news.committed {
            self.outboxes.commit(committed);
        }
        if news.server {
            self.server.notify();
        }
        result
    }

    /// Asks the writer something.
    pub(crate) fn read<T>(&self, ask: impl FnOnce(&Writer) -> T) -> T {
        ask(&self.lock().writer)
    }

    /// Tells the writer something.
    pub(crate) fn tell<T>(&self, tell: impl FnOnce(&mut Writer) -> T) -> T {
        self.change(|state| tell(&mut state.writer))
    }

    /// Begins a claim of the journal, in an epoch above `above`.
    pub(crate) fn start_claim(&self, now: Tick, above: Epoch) {
        self.change(|state| {
            // Events of an earlier claim must not be taken for this one's.
            lock(&self.front.inbox).events.clear();
            state.writer.claim_above(above);
            state.writer.start_claim(now);
        });
    }

    /// Stops writing. What was committed and not taken note of counts as not committed.
    pub(crate) fn resign(&self) {
        self.change(|state| {
            state.writer.resign();
            state.sort_outputs(&self.front);
            lock(&self.front.inbox).committed = None;
        });
    }

    /// Sets the end of the journal that the next batch builds on.
    pub(crate) fn start_log(&self, digest: LogDigest) {
        let mut state = self.lock();
        state.digest = digest;
        lock(&self.front.edits).clear();
        lock(&self.front.traces).clear();
        state.edits.clear();
        state.in_flight.clear();
    }

    /// The journal's running digest after the last edit that was handed to the writer.
    pub(crate) fn digest(&self) -> LogDigest {
        self.lock().digest
    }

    /// Hands in edits; `first` is the txid of the first of them.
    pub(crate) fn append(&self, first: TxId, records: Vec<Bytes>) {
        lock(&self.front.edits).push((first, records));
        self.keeper.notify();
    }

    /// Makes the JournalNodes' work on this edit part of a trace. Call it before handing the edit in.
    pub(crate) fn trace(&self, txid: TxId, trace: TraceContext) {
        let mut traces = lock(&self.front.traces);
        if traces.len() == TRACES_MAX {
            traces.pop_front();
        }
        traces.push_back((txid, trace));
    }

    /// The traces that have an edit in this batch.
    pub(crate) fn traces_of(&self, head: &BatchHead) -> Vec<TraceContext> {
        let traces = lock(&self.front.traces);
        let from_first = traces.range(traces.partition_point(|(txid, _)| *txid < head.first)..);
        let in_batch = from_first.take_while(|(txid, _)| *txid <= head.last());
        in_batch.map(|(_, trace)| *trace).collect()
    }

    /// Sends edits that wait, as far as the limit of batches in flight allows. Those that wait longer form larger batches (group
    /// commit).
    pub(crate) fn send_edits(&self, now: Tick) {
        // Asked first, because a change wakes the caller again.
        let can_send = {
            let mut state = self.lock();
            state.take_in(&self.front);
            let has_room = state.in_flight.len() < state.batches_max;
            has_room && !state.edits.is_empty() && state.writer.can_append()
        };
        if can_send {
            self.change(|state| {
                while state.in_flight.len() < state.batches_max && state.send_batch(now) {}
            });
        }
    }

    /// Ends the present segment behind all edits handed in.
    pub(crate) fn roll(&self, now: Tick) -> Result<(), AppendError> {
        self.change(|state| {
            state.take_in(&self.front);
            while state.send_batch(now) {}
            state.writer.roll(now)
        })
    }

    /// The running digest after all edits handed in; `None` while some wait for the writer.
    pub(crate) fn digest_of_all(&self, now: Tick) -> Option<LogDigest> {
        self.change(|state| {
            state.take_in(&self.front);
            while state.send_batch(now) {}
            state.edits.is_empty().then_some(state.digest)
        })
    }

    /// The newest committed edit, if there is a newer one than at the last call. Later ones wake the role loop only if
    /// `is_awaited`.
    pub(crate) fn take_committed(&self, is_awaited: bool) -> Option<TxId> {
        let mut inbox = lock(&self.front.inbox);
        inbox.is_awaited = is_awaited;
        inbox.committed.take()
    }

    /// The next event for the role loop.
    pub(crate) fn next_event(&self) -> Option<Event> {
        lock(&self.front.inbox).events.pop_front()
    }

    /// How many events wait for the role loop.
    pub(crate) fn events_waiting(&self) -> usize {
        lock(&self.front.inbox).events.len()
    }

    /// The next thing for the keeper to carry out.
    pub(crate) fn next_output(&self) -> Option<Output> {
        self.lock().outputs.pop_front()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl State {
    /// Takes the edits that were handed in.
    fn take_in(&mut self, front: &Front) {
        for (first, records) in lock(&front.edits).drain(..) {
            self.edits.extend((first.0..).map(TxId).zip(records));
        }
    }

    /// Hands the next batch to the writer; `false` when there is none or it cannot take any.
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
        let count = self.edits.iter().take_while(fits).count();
        let records: Vec<Bytes> = self
            .edits
            .drain(..count)
            .map(|(_, record)| record)
            .collect();
        let batch = Batch::frame(self.writer.epoch(), first, self.digest.0, &records)
            .expect("edits are numbered without gaps and far below the cap of a record");
        self.digest = LogDigest(batch.digest());
        let appended = self.writer.append(
            now,
            EditBatch {
                first,
                count: u32::try_from(count).expect("a batch is capped"),
                records: batch.bytes().clone(),
                digest_end: self.digest,
            },
        );
        match appended {
            Ok(()) => self.in_flight.push_back(batch.last()),
            // The role is lost: an event tells the role loop, which drops the tree with these edits.
            Err(AppendError::NotWriting) => return false,
            Err(error) => unreachable!("asked before whether it can take edits: {error}"),
        }
        true
    }

    /// Takes everything out of the writer.
    fn sort_outputs(&mut self, front: &Front) -> News {
        let mut news = News::default();
        while let Some(output) = self.writer.poll_output() {
            match output {
                Output::Event(Event::Committed { mark }) => {
                    while self
                        .in_flight
                        .front()
                        .is_some_and(|last| *last <= mark.txid)
                    {
                        self.in_flight.pop_front();
                    }
                    let mut inbox = lock(&front.inbox);
                    inbox.committed = inbox.committed.max(Some(mark.txid));
                    news.committed = inbox.committed;
                    news.server |= inbox.is_awaited;
                }
                Output::Event(event) => {
                    lock(&front.inbox).events.push_back(event);
                    news.server = true;
                }
                output => self.outputs.push_back(output),
            }
        }
        news
    }
}
