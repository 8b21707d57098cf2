//! Queues the calls of DataNodes, and the expensive calls of operators.
//!
//! One task serves each queue, for a limited time before it yields. A client's call therefore
//! waits no longer for thousands of DataNodes than for one.

use async_channel::{Receiver, Sender};
use hadal_env::Env;
use hadal_proto::admin::{self, AdminProtocol};
use hadal_proto::datanode::{self, DatanodeProtocol};
use hadal_quic::Responder;
use hadal_types::Principal;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long a queue is served before its task yields.
const TIME_SLICE: Duration = Duration::from_millis(4);
/// The maximum number of calls in a time slice. Sending their responses takes time too.
const SLICE_CALLS_MAX: usize = 512;
/// How often a queue that is on hold checks whether it may continue.
const HOLD_POLL_MS: u64 = 5;
/// The capacity of each queue. Further DataNodes wait for room.
const QUEUED_MAX: usize = 4_096;
/// The maximum number of root digests that a DataNode can queue in one turn.
const TURN_ROOTS_MAX: usize = 16;

/// A bounded queue that any thread can add to.
pub(crate) struct Queue<T> {
    pub(crate) tx: Sender<T>,
    rx: Receiver<T>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        let (tx, rx) = async_channel::bounded(QUEUED_MAX);
        Self { tx, rx }
    }
}

impl<T> Queue<T> {
    /// Handles the queued calls in order, forever, except while `is_on_hold` returns true.
    pub(crate) async fn serve(
        &self,
        env: &impl Env,
        is_on_hold: impl Fn() -> bool,
        mut handle: impl FnMut(T),
    ) {
        while let Ok(first) = self.rx.recv().await {
            while is_on_hold() {
                env.sleep_until(env.now().after_ms(HOLD_POLL_MS)).await;
            }
            let end = env.now() + TIME_SLICE;
            handle(first);
            let mut count = 1;
            while count < SLICE_CALLS_MAX
                && env.now() < end
                && let Ok(next) = self.rx.try_recv()
            {
                handle(next);
                count += 1;
            }
            env.yield_now().await;
        }
    }
}

/// The DataNode at the other end of a stream.
pub(crate) struct DatanodePeer {
    pub(crate) principal: Principal,
    pub(crate) origin: SocketAddr,
    /// The shard that accepted the stream.
    pub(crate) shard: u16,
}

/// The next event on a DataNode's stream.
pub(crate) struct DatanodeCall {
    pub(crate) peer: Arc<DatanodePeer>,
    /// Streams are numbered in the order in which they were opened.
    stream: u64,
    /// `None` if the stream has ended.
    pub(crate) call: Option<(datanode::Request, Responder<DatanodeProtocol>)>,
    /// The stream does not get its next turn until this is dropped.
    pub(crate) receipt: Sender<Infallible>,
}

#[derive(Default)]
pub(crate) struct Queues {
    /// Full block reports and digests.
    pub(crate) reports: Queue<Box<DatanodeCall>>,
    /// All other calls of DataNodes. These overtake the reports of other DataNodes, because a
    /// writer cannot close its file until an incremental report has been processed.
    pub(crate) datanodes: Queue<Box<DatanodeCall>>,
    /// Each call comes with the number of the shard that accepted it.
    pub(crate) admin: Queue<Box<(u16, admin::Request, Responder<AdminProtocol>)>>,
    streams: AtomicU64,
    /// The address and the stream of each DataNode's latest registration.
    registrations: Mutex<HashMap<Principal, (SocketAddr, u64)>>,
}

impl Queues {
    /// Returns `false` if the DataNode has registered on a newer stream while this call was queued.
    /// Sequence numbers restart at a registration, so an old report could pass for a new one.
    pub(crate) fn admit(&self, event: &DatanodeCall) -> bool {
        let DatanodePeer {
            principal, origin, ..
        } = &*event.peer;
        let mut registrations = self.registrations.lock();
        // The block manager deals with calls from other addresses, which may come from a clone.
        if registrations
            .get(principal)
            .is_some_and(|(from, stream)| from == origin && *stream > event.stream)
        {
            return false;
        }
        if let Some((datanode::Request::Register { .. }, _)) = event.call {
            registrations.insert(principal.clone(), (*origin, event.stream));
        }
        true
    }

    /// Queues the calls that `next` returns, and then the end of their stream.
    pub(crate) async fn post(
        &self,
        peer: DatanodePeer,
        mut next: impl AsyncFnMut() -> Option<(datanode::Request, Responder<DatanodeProtocol>)>,
    ) {
        use datanode::DigestRound::Root;
        use datanode::Request::{BlockReport, DigestReport};
        let (peer, mut previous) = (Arc::new(peer), None);
        let stream = self.streams.fetch_add(1, Ordering::Relaxed);
        let mut roots = 0;
        loop {
            let call = next().await;
            // Consecutive roots share a turn, so that their responses can share a packet.
            let is_root = matches!(&call, Some((DigestReport { report }, _)) if matches!(report.round, Root { .. }));
            roots = if is_root {
                roots % TURN_ROOTS_MAX + 1
            } else {
                0
            };
            // Waiting for the previous call keeps a DataNode's calls in order across both queues,
            // and makes the DataNodes take turns.
            let (receipt, handled) = async_channel::bounded(1);
            if let Some(previous) = previous.replace(handled)
                && roots <= 1
            {
                let _closed = previous.recv().await;
            }
            let queue = match call {
                Some((BlockReport { .. } | DigestReport { .. }, _)) => &self.reports,
                _ => &self.datanodes,
            };
            let (peer, has_ended) = (Arc::clone(&peer), call.is_none());
            let call = Box::new(DatanodeCall {
                peer,
                stream,
                call,
                receipt,
            });
            if queue.tx.send(call).await.is_err() || has_ended {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use hadal_proto::datanode::Request;
    use hadal_types::{DatanodeUuid, Epoch, Role, StorageUuid};
    use sim::World;
    use std::cell::Cell;
    use std::pin::pin;

    /// Guarantee: a flood of calls from DataNodes leaves room for clients, and each DataNode's
    /// calls stay in order.
    #[test]
    fn flood_is_served_in_slices() {
        let world = World::new(1);
        let env = world.env_of(world.add_client("nn1"));
        let (queue, handled) = (Queue::default(), Cell::new(0));
        while queue.tx.try_send(()).is_ok() {}
        let mut serving = pin!(queue.serve(&env, || false, |()| handled.update(|it| it + 1)));
        while !queue.tx.is_empty() {
            serving.as_mut().now_or_never();
            assert_eq!(handled.take(), SLICE_CALLS_MAX);
        }
    }

    fn peer() -> DatanodePeer {
        DatanodePeer {
            principal: Principal {
                role: Role::Datanode,
                name: "dn1".into(),
            },
            origin: ([10, 0, 0, 1], 1).into(),
            shard: 0,
        }
    }

    #[test]
    fn registration_supersedes_the_calls_of_older_streams() {
        let registration = datanode::Registration {
            uuid: DatanodeUuid(1),
            name: "dn1".into(),
            address: peer().origin,
            http_address: Default::default(),
            host_name: String::new(),
            shards: 1,
            rack: String::new(),
            formats: Default::default(),
            info: Default::default(),
            software: String::new(),
            storages: Vec::new(),
            newest: Default::default(),
            registered_epoch: Epoch(0),
        };
        let queues = Queues::default();
        let [old, register, new] = [
            Request::VersionRequest,
            Request::Register { registration },
            Request::VersionRequest,
        ]
        .map(|request| {
            let next = async || Some((request.clone(), Responder::local().0));
            queues.post(peer(), next).now_or_never();
            queues.datanodes.rx.try_recv().unwrap()
        });
        let admitted = [&old, &register, &old, &new].map(|it| queues.admit(it));
        assert_eq!(admitted, [true, true, false, true]);
    }

    #[test]
    fn only_consecutive_roots_share_a_turn_up_to_a_limit() {
        let request = |round| Request::DigestReport {
            report: datanode::DigestReport {
                uuid: DatanodeUuid(1),
                storage: StorageUuid(1),
                report_id: 1,
                includes: 0,
                acknowledged: Epoch(1),
                round,
                open: Vec::new(),
            },
        };
        let root = request(datanode::DigestRound::Root {
            replicas: 0,
            digest: Default::default(),
        });
        let nodes = request(datanode::DigestRound::Nodes {
            digests: Vec::new(),
        });
        let roots = std::iter::repeat_n(root.clone(), TURN_ROOTS_MAX + 2);
        let mut requests = roots.chain([Request::VersionRequest, root, nodes]);
        let next = async || Some((requests.next()?, Responder::local().0));
        let queues = Queues::default();
        let mut posting = pin!(queues.post(peer(), next));
        for turn in [[TURN_ROOTS_MAX, 0], [2, 0], [0, 1], [1, 0], [1, 0]] {
            assert!(posting.as_mut().now_or_never().is_none());
            let queued = [&queues.reports, &queues.datanodes]
                .map(|it| std::iter::from_fn(|| it.rx.try_recv().ok()).count());
            assert_eq!(queued, turn);
        }
    }

    #[test]
    fn calls_of_one_datanode_stay_in_order_across_queues() {
        let queues = Queues::default();
        let report = Request::BlockReport {
            report: datanode::BlockReport {
                uuid: DatanodeUuid(1),
                storage: StorageUuid(1),
                report_id: 1,
                part: 0,
                parts: 1,
                includes: 0,
                acknowledged: Epoch(1),
                finalized: bytes::Bytes::new(),
                open: Vec::new(),
            },
        };
        let mut requests = [report, Request::VersionRequest].into_iter();
        let next = async || Some((requests.next()?, Responder::local().0));
        let mut posting = pin!(queues.post(peer(), next));
        let Queues {
            reports, datanodes, ..
        } = &queues;
        for (queue, is_end) in [(reports, false), (datanodes, false), (datanodes, true)] {
            assert_eq!(posting.as_mut().now_or_never().is_some(), is_end);
            assert_eq!(queue.rx.try_recv().unwrap().call.is_none(), is_end);
            assert!(reports.rx.is_empty() && datanodes.rx.is_empty());
        }
    }
}
