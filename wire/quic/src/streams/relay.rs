//! Relays requests from the thread that decodes them to the thread that handles them.

use crate::streams::answers::{CallRequests, Responder};
use futures_util::FutureExt;
use hadal_env::Conn;
use hadal_proto::Protocol;
use std::future::poll_fn;
use std::task::Poll;
use std::{mem, vec};

/// The maximum number of requests in a burst. Requests are relayed in bursts because each handoff
/// may wake a thread.
const BURST: usize = 64;
/// No more requests are added to a burst once it reaches this many bytes.
const BURST_BYTES: usize = 256 << 10;
/// The maximum number of bursts queued for the other thread. The limit on outstanding requests also
/// applies.
const BURSTS_MAX: usize = 16;

type Request<P> = (<P as Protocol>::Request, Responder<P>);

/// The requests on a call stream, regardless of which thread reads them.
pub enum Requests<P: Protocol, C: Conn> {
    /// The requests are read by the thread that consumes them.
    Local(CallRequests<P, C>),
    /// The requests are read and decoded by another thread.
    Relayed(Relayed<Request<P>>),
}

impl<P: Protocol, C: Conn> Requests<P, C> {
    /// See [`CallRequests::next`].
    pub async fn next(&mut self) -> Option<Request<P>> {
        match self {
            Self::Local(requests) => requests.next().await,
            Self::Relayed(requests) => requests.next().await,
        }
    }
}

/// Requests read by another thread, in the order they were sent.
pub struct Relayed<T> {
    bursts: async_channel::Receiver<Vec<T>>,
    burst: vec::IntoIter<T>,
}

impl<T> Relayed<T> {
    /// Returns the next request, or `None` once the stream has ended.
    pub async fn next(&mut self) -> Option<T> {
        loop {
            if let Some(request) = self.burst.next() {
                return Some(request);
            }
            self.burst = self.bursts.recv().await.ok()?.into_iter();
        }
    }
}

/// Lets the other tasks on this thread run, on any runtime.
pub(crate) async fn yield_now() {
    let mut yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl<P: Protocol, C: Conn> CallRequests<P, C> {
    /// Relays the requests to another thread. The returned future reads and decodes them, and must
    /// be spawned on the current thread.
    pub fn relay(mut self) -> (Relayed<Request<P>>, impl Future<Output = ()>) {
        let (sender, bursts) = async_channel::bounded(BURSTS_MAX);
        let relayed = Relayed {
            bursts,
            burst: Vec::new().into_iter(),
        };
        let reading = async move {
            while let Some(first) = self.next().await {
                let mut burst = vec![first];
                // The tasks that read other streams then relay their bursts at about the same time,
                // and the handling thread wakes up once instead of once per stream.
                yield_now().await;
                while burst.len() < BURST
                    && self.read_bytes < BURST_BYTES
                    && let Some(Some(next)) = self.next().now_or_never()
                {
                    burst.push(next);
                }
                self.read_bytes = 0;
                if sender.send(burst).await.is_err() {
                    return;
                }
            }
        };
        (relayed, reading)
    }
}
