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
use std::convert::Infallible;
use std::rc::Rc;

/// The maximum number of calls in one handoff. Each handoff may wake a thread.
const BATCH: usize = 128;
/// The maximum number of batches queued for the other thread.
const BATCHES_MAX: usize = 16;
/// A stream attaches a receipt to one call for every `RECEIPT_BYTES` bytes of requests. The receipt
/// is dropped once that call is no longer queued, and the stream stops reading while two receipts
/// are outstanding. This bounds the memory used by the stream's queued calls.
const RECEIPT_BYTES: usize = 256 << 10;

/// Identifies a stream within its network shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct StreamNumber(u64);

/// A call in the mailbox.
pub(crate) struct Posted<T> {
    pub(crate) stream: StreamNumber,
    pub(crate) call: T,
    /// The call's receipt, if its stream attached one. Drop it when the call is no longer queued,
    /// which lets the stream continue reading.
    pub(crate) receipt: Option<Sender<Infallible>>,
}

/// The namespace shard's end of a mailbox. Each stream's calls arrive in the order they were made.
pub(crate) type Batches<T> = Receiver<Vec<Posted<T>>>;

/// The network shard's end of a mailbox.
pub(crate) struct Mailbox<T> {
    batch_builder: Rc<BatchBuilder<T>>,
    streams: Cell<u64>,
}

/// The batch being built. Only one thread touches it, so no lock is taken until the batch is sent.
struct BatchBuilder<T> {
    calls: RefCell<Vec<Posted<T>>>,
    /// Notified when the batch gets its first call.
    batch_started: Notify,
    /// Streams wait here while the batch is full, and are woken in FIFO order.
    room: Event,
    batch_tx: Sender<Vec<Posted<T>>>,
}

impl<T> BatchBuilder<T> {
    /// Adds a call once the batch has room. Returns `false` if the namespace has shut down.
    async fn add(&self, posted: Posted<T>) -> bool {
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
                // Release every stream that is waiting for room or for a receipt.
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

    pub(crate) fn add_stream(&self) -> StreamNumber {
        StreamNumber(self.streams.replace(self.streams.get() + 1))
    }

    /// Posts a call from a stream that does its own flow control. The call is dropped if the
    /// namespace has shut down.
    pub(crate) async fn post(&self, stream: StreamNumber, call: T) {
        self.batch_builder
            .add(Posted {
                stream,
                call,
                receipt: None,
            })
            .await;
    }

    /// Adds a stream and returns its poster, which applies backpressure while too many of the
    /// stream's calls are queued.
    pub(crate) fn poster(&self) -> Poster<T> {
        Poster {
            batch_builder: Rc::clone(&self.batch_builder),
            stream: self.add_stream(),
            bytes: 0,
            outstanding: None,
        }
    }
}

/// Posts the calls of one stream.
pub(crate) struct Poster<T> {
    batch_builder: Rc<BatchBuilder<T>>,
    stream: StreamNumber,
    /// The number of request bytes since the last receipt was requested.
    bytes: usize,
    /// A channel that closes when the most recently requested receipt is dropped.
    outstanding: Option<Receiver<Infallible>>,
}

impl<T> Poster<T> {
    /// Posts a call with the given request size, and waits until the next one may be read. Returns
    /// `false` if the namespace has shut down.
    pub(crate) async fn post(&mut self, call: T, bytes: usize) -> bool {
        self.bytes += bytes;
        let (mut receipt, mut previous_receipt) = (None, None);
        if self.bytes >= RECEIPT_BYTES {
            let (sender, receiver) = async_channel::bounded(1);
            (receipt, previous_receipt) = (Some(sender), self.outstanding.replace(receiver));
            self.bytes = 0;
        }
        let stream = self.stream;
        if !self
            .batch_builder
            .add(Posted {
                stream,
                call,
                receipt,
            })
            .await
        {
            return false;
        }
        if let Some(previous_receipt) = previous_receipt {
            let Err(_closed) = previous_receipt.recv().await;
        }
        true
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
        let mut posters = [mailbox.poster(), mailbox.poster()];
        for call in 0..6 {
            assert_eq!(posters[call % 2].post(call, 1).now_or_never(), Some(true));
        }
        assert!(forwarder.as_mut().now_or_never().is_none());
        let batch = batches.try_recv().unwrap();
        let batch: Vec<_> = batch.iter().map(|it| (it.stream.0, it.call)).collect();
        assert_eq!(batch, [(0, 0), (1, 1), (0, 2), (1, 3), (0, 4), (1, 5)]);
    }

    /// The namespace stops draining the mailbox for a while, and the streams post far more calls
    /// than the mailbox can hold.
    #[test]
    fn full_mailbox_applies_backpressure_without_losing_calls() {
        const STREAMS: usize = 3 * BATCH * BATCHES_MAX;
        for namespace_ends in [false, true] {
            let (mailbox, batches, forwarder) = Mailbox::new();
            let mut forwarder = pin!(forwarder.fuse());
            let post = |call| {
                let mut poster = mailbox.poster();
                async move { poster.post(call, 1).await }
            };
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
                arrived.extend(batch.into_iter().map(|posted| posted.call));
                run();
            }
            assert!(arrived.into_iter().eq(0..STREAMS));
        }
    }

    #[test]
    fn large_waiting_calls_block_only_their_own_stream() {
        let (mailbox, batches, forwarder) = Mailbox::new();
        let mut forwarder = pin!(forwarder);
        let (mut large, mut small) = (mailbox.poster(), mailbox.poster());
        assert_eq!(large.post((), RECEIPT_BYTES).now_or_never(), Some(true));
        let mut second = pin!(large.post((), RECEIPT_BYTES));
        assert_eq!(second.as_mut().now_or_never(), None);
        assert!(forwarder.as_mut().now_or_never().is_none());
        let mut waiting = batches.try_recv().unwrap();
        assert_eq!(second.as_mut().now_or_never(), None);
        assert_eq!(small.post((), 1).now_or_never(), Some(true));
        drop(waiting.remove(0));
        assert_eq!(second.now_or_never(), Some(true));
    }
}
