//! The way from a network shard to the shard of the namespace, for the calls of all its clients.
//!
//! Most clients make one call at a time. With a channel and a task for each of them, every call would pay for a hand-over of
//! its own.

use async_channel::{Receiver, Sender};
use std::cell::Cell;
use std::convert::Infallible;

/// Most calls handed over at once: each hand-over may wake a thread.
const BATCH: usize = 128;
/// Batches that may wait for the other thread.
const BATCHES_MAX: usize = 16;
/// A stream asks for a receipt after so many bytes of requests, and reads no more while two are outstanding. So its calls take
/// bounded memory wherever they wait.
const RECEIPT_BYTES: usize = 256 << 10;

/// The number of a stream among those of its network shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct StreamNumber(u64);

/// A call in the mailbox.
pub(crate) struct Posted<T> {
    pub(crate) stream: StreamNumber,
    pub(crate) call: T,
    /// To be dropped when the call waits no longer.
    pub(crate) receipt: Option<Sender<Infallible>>,
}

/// The end of a mailbox at the shard of the namespace. The calls of a stream come in the order in which they were made.
pub(crate) type Batches<T> = Receiver<Vec<Posted<T>>>;

/// The end of a mailbox at its network shard.
pub(crate) struct Mailbox<T> {
    gathering: Sender<Posted<T>>,
    streams: Cell<u64>,
}

impl<T> Mailbox<T> {
    /// Both ends, and a future that carries calls from one to the other. Spawn that on the network shard.
    pub(crate) fn new() -> (Self, Batches<T>, impl Future<Output = ()>) {
        let (gathering, gathered) = async_channel::bounded(BATCH);
        let (sender, batches) = async_channel::bounded(BATCHES_MAX);
        let carrying = async move {
            // The first call wakes this task, which runs after the tasks of all streams that were ready with it.
            while let Ok(first) = gathered.recv().await {
                let mut batch = Vec::with_capacity(1 + gathered.len());
                batch.push(first);
                batch.extend(std::iter::from_fn(|| gathered.try_recv().ok()));
                if sender.send(batch).await.is_err() {
                    return;
                }
            }
        };
        let streams = Cell::new(0);
        (Self { gathering, streams }, batches, carrying)
    }

    /// Adds a stream.
    pub(crate) fn poster(&self) -> Poster<T> {
        Poster {
            gathering: self.gathering.clone(),
            stream: StreamNumber(self.streams.replace(self.streams.get() + 1)),
            bytes: 0,
            outstanding: None,
        }
    }
}

/// Posts the calls of one stream.
pub(crate) struct Poster<T> {
    gathering: Sender<Posted<T>>,
    stream: StreamNumber,
    /// Bytes of requests since the last receipt was asked for.
    bytes: usize,
    /// Closes when that receipt is dropped.
    outstanding: Option<Receiver<Infallible>>,
}

impl<T> Poster<T> {
    /// Posts a call whose request had so many bytes, and waits until the next one may be read. `false` if the namespace is gone.
    pub(crate) async fn post(&mut self, call: T, bytes: usize) -> bool {
        self.bytes += bytes;
        let (mut receipt, mut earlier) = (None, None);
        if self.bytes >= RECEIPT_BYTES {
            let (sender, receiver) = async_channel::bounded(1);
            (receipt, earlier) = (Some(sender), self.outstanding.replace(receiver));
            self.bytes = 0;
        }
        let posted = Posted {
            stream: self.stream,
            call,
            receipt,
        };
        if self.gathering.send(posted).await.is_err() {
            return false;
        }
        if let Some(earlier) = earlier {
            let Err(_closed) = earlier.recv().await;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::pin::pin;

    #[test]
    fn calls_that_arrive_together_are_handed_over_together_and_in_order() {
        let (mailbox, batches, carrying) = Mailbox::new();
        let mut carrying = pin!(carrying);
        let mut posters = [mailbox.poster(), mailbox.poster()];
        for call in 0..6 {
            assert_eq!(posters[call % 2].post(call, 1).now_or_never(), Some(true));
        }
        assert!(carrying.as_mut().now_or_never().is_none());
        let batch = batches.try_recv().unwrap();
        let batch: Vec<_> = batch.iter().map(|it| (it.stream.0, it.call)).collect();
        assert_eq!(batch, [(0, 0), (1, 1), (0, 2), (1, 3), (0, 4), (1, 5)]);
    }

    #[test]
    fn a_stream_whose_large_calls_wait_reads_no_more_and_holds_up_no_other() {
        let (mailbox, batches, carrying) = Mailbox::new();
        let mut carrying = pin!(carrying);
        let (mut large, mut small) = (mailbox.poster(), mailbox.poster());
        assert_eq!(large.post((), RECEIPT_BYTES).now_or_never(), Some(true));
        let mut second = pin!(large.post((), RECEIPT_BYTES));
        assert_eq!(second.as_mut().now_or_never(), None);
        assert!(carrying.as_mut().now_or_never().is_none());
        let mut waiting = batches.try_recv().unwrap();
        assert_eq!(second.as_mut().now_or_never(), None);
        assert_eq!(small.post((), 1).now_or_never(), Some(true));
        drop(waiting.remove(0));
        assert_eq!(second.now_or_never(), Some(true));
    }
}
