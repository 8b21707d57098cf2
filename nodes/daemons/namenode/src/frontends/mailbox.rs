//! Carries client calls from a network shard to the namespace shard, in batches shared by all of
//! the network shard's clients.
//!
//! Most clients make one call at a time. With a channel and a task per client, every call would pay
//! for its own cross-thread handoff.

use async_channel::{Receiver, Sender};
use event_listener::Event;
use hadal_env::Notify;
use hadal_types::Planted;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The maximum number of calls in one handoff. Each handoff may wake a thread.
const BATCH: usize = 128;
/// The maximum number of batches queued for the other thread.
const BATCHES_MAX: usize = 16;

/// The namespace shard's end of a mailbox. Each stream's calls arrive in the order they were made.
pub(crate) type Batches<T> = Receiver<Vec<T>>;

/// The network shard's end of a mailbox.
pub(crate) struct Mailbox<T> {
    batch_builder: Rc<BatchBuilder<T>>,
    streams: Cell<u64>,
}

/// The batch being built. Only one thread touches it, so no lock is taken until the batch is sent.
struct BatchBuilder<T> {
    calls: RefCell<Vec<T>>,
    /// Notified when the batch gets its first call.
    batch_started: Notify,
    /// Streams wait here while the batch is full, and are woken in FIFO order.
    room: Event,
    batch_tx: Sender<Vec<T>>,
}

impl<T> BatchBuilder<T> {
    /// Adds a call once the batch has room. Returns `false` if the namespace has shut down.
    async fn add(&self, posted: T) -> bool {
        while self.calls.borrow().len() == BATCH {
            self.room.listen().await;
        }
        if self.batch_tx.is_closed() {
            return false;
        }
        if self.calls.borrow().is_empty() {
            self.batch_started.notify();
        }
        self.calls.borrow_mut().push(posted);
        true
    }

    async fn forward_batches(self: Rc<Self>) {
        loop {
            let mark = self.batch_started.mark();
            if self.calls.borrow().is_empty() {
                // The first call wakes this task, but the task runs only after all the streams that
                // are already ready. Their calls therefore join the same batch.
                self.batch_started.changed(mark).await;
            }
            let length = self.calls.borrow().len();
            let batch = self.calls.replace(Vec::with_capacity(length));
            // Wake only as many streams as fit in a batch, since thousands may be waiting.
            self.room.notify_additional(BATCH);
            if Planted::LoseCalls.is_on() {
                continue;
            }
            if self.batch_tx.send(batch).await.is_err() {
                // Release every stream that is waiting for room.
                self.room.notify(usize::MAX);
                return drop(self.calls.take());
            }
        }
    }
}

impl<T> Mailbox<T> {
    /// Returns both ends and a future that moves calls between them. Spawn the future on the
    /// network shard.
    pub(crate) fn new() -> (Self, Batches<T>, impl Future<Output = ()>) {
        let (batch_tx, batches) = async_channel::bounded(BATCHES_MAX);
        let batch_builder = Rc::new(BatchBuilder {
            calls: RefCell::default(),
            batch_started: Notify::new(),
            room: Event::new(),
            batch_tx,
        });
        let (forwarder, streams) = (Rc::clone(&batch_builder).forward_batches(), Cell::new(0));
        (
            Self {
                batch_builder,
                streams,
            },
            batches,
            forwarder,
        )
    }

    /// Returns a number that identifies a new stream within this shard.
    pub(crate) fn add_stream(&self) -> u64 {
        self.streams.replace(self.streams.get() + 1)
    }

    /// Posts a call. Returns `false` if the namespace has shut down.
    pub(crate) fn post(&self, call: T) -> impl Future<Output = bool> {
        self.batch_builder.add(call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream::FuturesUnordered;
    use futures_util::{FutureExt, StreamExt};
    use std::pin::pin;

    #[test]
    fn concurrent_calls_are_batched_in_order() {
        let (mailbox, batches, forwarder) = Mailbox::new();
        let mut forwarder = pin!(forwarder);
        for call in 0..6 {
            assert_eq!(mailbox.post(call).now_or_never(), Some(true));
        }
        assert!(forwarder.as_mut().now_or_never().is_none());
        assert_eq!(batches.try_recv().unwrap(), [0, 1, 2, 3, 4, 5]);
    }

    /// The namespace stops draining the mailbox for a while, and the streams post far more calls
    /// than the mailbox can hold.
    #[test]
    fn full_mailbox_applies_backpressure_without_losing_calls() {
        const STREAMS: usize = 3 * BATCH * BATCHES_MAX;
        for namespace_ends in [false, true] {
            let (mailbox, batches, forwarder) = Mailbox::new();
            let mut forwarder = pin!(forwarder.fuse());
            let post = |call| mailbox.post(call);
            let mut posts: FuturesUnordered<_> = (0..STREAMS).map(post).collect();
            // Returns the number of streams that are still waiting.
            let mut run = || {
                for _ in 0..2 * BATCHES_MAX {
                    while let Some(Some(_)) = posts.next().now_or_never() {}
                    forwarder.as_mut().now_or_never();
                }
                posts.len()
            };
            // In addition to the queued batches, one is being sent and one is being built.
            assert_eq!(run(), STREAMS - (BATCHES_MAX + 2) * BATCH);
            if namespace_ends {
                drop(batches);
                assert_eq!(run(), 0);
                assert_eq!(post(0).now_or_never(), Some(false));
                continue;
            }
            let mut arrived = Vec::new();
            while let Ok(batch) = batches.try_recv() {
                arrived.extend(batch);
                run();
            }
            assert!(arrived.into_iter().eq(0..STREAMS));
        }
    }
}
