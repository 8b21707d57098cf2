//! Fetches the next bytes of a block, and also tries a second replica if the first one is slow.
//! [`Hedging`] decides when to do so.

use super::source::{ReadFailure, Source, Verified};
use crate::dfs::ClientInner;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use hadal_datastream::{Hedging, ReplicaChoice};
use hadal_env::{Runtime, within};
use hadal_proto::client::{LocatedBlock, ReplicaTarget};
use hadal_types::{BlockPoolId, DatanodeUuid};
use parking_lot::{Mutex, MutexGuard};
use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

/// The hedging state of a client.
#[derive(Default)]
pub(crate) struct SharedHedging {
    /// The total number of fetches. This counter is outside the lock, so that only slow fetches
    /// have to take the lock.
    pub(super) fetches: AtomicU64,
    hedging: Mutex<Hedging>,
}

impl SharedHedging {
    pub(super) fn lock(&self) -> MutexGuard<'_, Hedging> {
        self.hedging.lock()
    }
}

/// The bytes that a replica sent, and the stream that supplies the remaining bytes.
type Fetched<R> = Result<(Source<R>, Verified), ReadFailure>;

/// A request for the first bytes of `range`, which is an offset range within `block`.
pub(super) struct Fetch<'a, R: Runtime> {
    pub(super) shared: &'a ClientInner<R>,
    pub(super) pool: &'a BlockPoolId,
    pub(super) block: &'a LocatedBlock,
    pub(super) range: Range<u64>,
    pub(super) choice: &'a ReplicaChoice,
}

impl<'a, R: Runtime> Fetch<'a, R> {
    /// Returns the best replica that has not failed and is not in `tried`.
    pub(super) fn choose(&self, tried: &[DatanodeUuid]) -> Option<&'a ReplicaTarget> {
        let (hedging, now) = (self.shared.hedging.lock(), self.shared.runtime.now());
        self.block
            .locations
            .iter()
            .filter(|node| {
                !self.choice.has_failed(node.datanode) && !tried.contains(&node.datanode)
            })
            .min_by_key(|node| hedging.is_slow(now, node.datanode))
    }

    /// Fetches from `node`, using `source` if its stream is already open. Only errors from `node`
    /// are returned. Errors from hedged reads of other replicas are ignored.
    pub(super) async fn run(&self, node: &ReplicaTarget, source: Option<Source<R>>) -> Fetched<R> {
        let ClientInner {
            runtime,
            options,
            hedging,
            ..
        } = self.shared;
        let mut first = pin!(self.fetch_from(node, source));
        let Some(threshold_ms) = options.hedged_read_threshold_ms else {
            return first.await;
        };
        hedging.fetches.fetch_add(1, Relaxed);
        match within(runtime, threshold_ms, &mut first).await {
            Some(fetched) => fetched,
            // Boxed, so that the rare case does not enlarge every read's future.
            None => Box::pin(self.race(first, node.datanode, threshold_ms)).await,
        }
    }

    /// Races `first`, which has already taken `threshold_ms`, against the other replicas. More than
    /// one replica may be slow, so replicas keep being added to the race, one at a time.
    async fn race(
        &self,
        mut first: impl Future<Output = Fetched<R>> + Unpin,
        slow_node: DatanodeUuid,
        threshold_ms: u64,
    ) -> Fetched<R> {
        let ClientInner {
            runtime, hedging, ..
        } = self.shared;
        let mut hedges = FuturesUnordered::new();
        let mut tried = vec![slow_node];
        let mut thresholds = 0;
        loop {
            thresholds += 1;
            if let Some(node) = self.choose(&tried)
                && hedging
                    .lock()
                    .admit(runtime.now(), hedging.fetches.load(Relaxed), thresholds)
            {
                runtime.count_event("hedged reads");
                tried.push(node.datanode);
                hedges.push(self.fetch_from(node, None));
                thresholds = 0;
            }
            let hedge = poll_fn(|context| {
                while let Poll::Ready(Some(fetched)) = hedges.poll_next_unpin(context) {
                    if fetched.is_ok() {
                        return Poll::Ready(fetched);
                    }
                }
                Poll::Pending
            });
            match within(runtime, threshold_ms.max(1), select(&mut first, hedge)).await {
                Some(Either::Left((fetched, _))) => {
                    if fetched.is_ok() && tried.len() > 1 {
                        hedging.lock().handle_lost(runtime.now());
                    }
                    return fetched;
                }
                Some(Either::Right((fetched, _))) => {
                    hedging.lock().handle_won(runtime.now(), slow_node);
                    return fetched;
                }
                None => {}
            }
        }
    }

    async fn fetch_from(&self, node: &ReplicaTarget, source: Option<Source<R>>) -> Fetched<R> {
        let mut source = match source {
            Some(source) => source,
            None => {
                Source::open(self.shared, self.pool, self.block, node, self.range.clone()).await?
            }
        };
        let verified = source.next(self.shared).await?;
        Ok((source, verified))
    }
}
