//! Orders the writes of all shards to a rotational volume. Writers take turns, and closes gather in
//! batches. See `replica::write::writeback` for what they do in a turn.
//!
//! Everything here is a guard, so a caller that fails or is canceled holds up nobody. The queue has
//! at most two entries per open replica, and a turn waits for nothing but the disk.

use futures_util::future::select;
use hadal_env::Notify;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

/// One volume's queue. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct WriteQueue {
    state: Arc<Mutex<QueueState>>,
    changed: Notify,
}

impl std::fmt::Debug for WriteQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteQueue").finish_non_exhaustive()
    }
}

#[derive(Default)]
struct QueueState {
    /// The last ticket issued. Tickets record the order of arrival.
    ticket: u64,
    /// The rank and ticket of each request for a turn. The lowest goes next.
    waiting: BTreeSet<(u64, u64)>,
    current: Option<(u64, u64)>,
    /// The tickets of the writers that may be about to close.
    expected: BTreeSet<u64>,
    /// The tickets of the writers that have written back a run.
    streaming: BTreeSet<u64>,
    /// The batch that still takes members.
    gathering: Option<Arc<Batch>>,
}

impl QueueState {
    fn next_ticket(&mut self) -> u64 {
        self.ticket += 1;
        self.ticket
    }
}

impl WriteQueue {
    fn with<T>(&self, action: impl FnOnce(&mut QueueState) -> T) -> T {
        action(&mut self.state.lock())
    }

    /// Registers a writer that will sync on close.
    pub(crate) fn register(&self) -> QueuedWriter {
        let ticket = self.with(|state| {
            let ticket = state.next_ticket();
            state.expected.insert(ticket);
            ticket
        });
        QueuedWriter {
            queue: self.clone(),
            ticket,
        }
    }

    /// Waits for a turn to write `bytes`. Short turns go first, but a request is overtaken by at
    /// most one later request per MiB of its size.
    pub(crate) async fn turn(&self, bytes: u64) -> Turn {
        let key = self.with(|state| {
            let ticket = state.next_ticket();
            let key = (ticket + (bytes >> 20), ticket);
            if *state.current.get_or_insert(key) != key {
                state.waiting.insert(key);
            }
            key
        });
        let turn = Turn {
            queue: self.clone(),
            key,
        };
        self.changed
            .until(|| self.with(|state| state.current == Some(key)))
            .await;
        turn
    }
}

/// The right to write to the disk, or a place in the queue for it.
pub(crate) struct Turn {
    queue: WriteQueue,
    key: (u64, u64),
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queue.with(|state| {
            if !state.waiting.remove(&self.key) {
                debug_assert_eq!(state.current, Some(self.key));
                state.current = state.waiting.pop_first();
            }
        });
        self.queue.changed.notify();
    }
}

/// A writer that will sync on close.
pub(crate) struct QueuedWriter {
    queue: WriteQueue,
    ticket: u64,
}

impl QueuedWriter {
    /// Stops batches from waiting for this writer.
    pub(crate) fn stay_open(&self) {
        if self.queue.with(|state| state.expected.remove(&self.ticket)) {
            self.queue.changed.notify();
        }
    }

    /// Marks this as a bulk writer, and returns how many the volume has.
    pub(crate) fn stream(&self) -> u64 {
        self.stay_open();
        self.queue.with(|state| {
            state.streaming.insert(self.ticket);
            state.streaming.len() as u64
        })
    }

    /// Joins the next batch of closes.
    pub(crate) fn join_batch(&self) -> Member {
        let member = self.queue.with(|state| {
            let is_leader = state.gathering.is_none();
            let batch = state.gathering.get_or_insert_default().clone();
            batch.unwritten.fetch_add(1, SeqCst);
            batch.horizon.store(state.ticket, SeqCst);
            Member {
                queue: self.queue.clone(),
                batch,
                is_leader,
                has_written: false,
            }
        });
        self.stay_open();
        member
    }
}

impl Drop for QueuedWriter {
    fn drop(&mut self) {
        self.queue
            .with(|state| state.streaming.remove(&self.ticket));
        self.stay_open();
    }
}

/// Closes that share a turn and a directory sync.
#[derive(Default)]
struct Batch {
    /// The batch waits for the writers up to this ticket, which were open when a member joined.
    horizon: AtomicU64,
    /// Held until the last member leaves, so that no flush queues behind other writers' data.
    turn: OnceLock<Turn>,
    /// The number of members that have yet to call [`Member::commit`].
    unwritten: AtomicUsize,
    /// Set when the directory has been synced, or when the leader has left.
    is_over: AtomicBool,
    is_committed: AtomicBool,
}

/// One close in a batch. The first to join leads the batch.
pub(crate) struct Member {
    queue: WriteQueue,
    batch: Arc<Batch>,
    is_leader: bool,
    has_written: bool,
}

impl Member {
    /// Waits for the batch's turn. Before that, the batch waits for the writers that may be about
    /// to close, until `linger` resolves.
    pub(crate) async fn gather(&self, linger: impl Future<Output = ()>) {
        let Self { queue, batch, .. } = self;
        if !self.is_leader {
            let has_begun = || batch.turn.get().is_some() || batch.is_over.load(SeqCst);
            return queue.changed.until(has_begun).await;
        }
        let horizon = || batch.horizon.load(SeqCst);
        let first_horizon = horizon();
        let is_complete = || queue.with(|it| it.expected.range(..=horizon()).next().is_none());
        select(pin!(queue.changed.until(is_complete)), pin!(linger)).await;
        // A writer that let the whole wait pass delays no other batch.
        queue.with(|state| state.expected.retain(|ticket| *ticket > first_horizon));
        let turn = queue.turn(0).await;
        queue.with(|state| state.gathering = None);
        batch.turn.get_or_init(|| turn);
        queue.changed.notify();
    }

    /// Once every member has called this, the leader runs `sync`. Returns whether it succeeded, in
    /// which case it began after this member had joined. Only the leader gets its error.
    pub(crate) async fn commit<E>(
        &mut self,
        sync: impl Future<Output = Result<(), E>>,
    ) -> Result<bool, E> {
        self.mark_written();
        let (batch, changed) = (&self.batch, &self.queue.changed);
        if self.is_leader {
            assert!(batch.turn.get().is_some(), "the batch still takes members");
            changed.until(|| batch.unwritten.load(SeqCst) == 0).await;
            sync.await?;
            batch.is_committed.store(true, SeqCst);
            batch.is_over.store(true, SeqCst);
            changed.notify();
        }
        changed.until(|| batch.is_over.load(SeqCst)).await;
        Ok(batch.is_committed.load(SeqCst))
    }

    fn mark_written(&mut self) {
        if !std::mem::replace(&mut self.has_written, true)
            && self.batch.unwritten.fetch_sub(1, SeqCst) == 1
        {
            self.queue.changed.notify();
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.mark_written();
        if self.is_leader && !self.batch.is_over.swap(true, SeqCst) {
            self.queue
                .with(|state| state.gathering.take_if(|it| Arc::ptr_eq(it, &self.batch)));
            self.queue.changed.notify();
        }
    }
}
