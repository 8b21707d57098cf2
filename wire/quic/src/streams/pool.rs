//! A pool of connections, each shared by all streams to its node.

use crate::streams::append::{AckReceiver, AppendSender, open_append};
use futures_util::lock::Mutex as AsyncMutex;
use hadal_env::{Address, Conn, Expect, Net, NetError, NetErrorKind, Runtime};
use hadal_proto::Protocol;
use hadal_proto::frame::Ack;
use hadal_proto::transfer::{CONNECTION_TRUSTED_MS, TransferProtocol, WriteBlock};
use hadal_types::Tick;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Callers that arrive within this time after a dial (connection attempt) starts share its result.
/// If the dial fails, they all receive the same error. Later callers wait for the next dial
/// instead, because the node may have come back in the meantime.
const SHARED_DIAL_WINDOW_MS: u64 = 500;

/// How often a DataNode calls [`ConnectionPool::evict_unused`]. A connection to another DataNode
/// therefore closes after one or two such periods without a new stream.
pub const PEER_EVICTION_PERIOD_MS: u64 = 15_000;

type ConnOf<R> = <<R as Runtime>::Net as Net>::Conn;
type Peers<R, A> = BTreeMap<Address, Peer<ConnOf<R>, A>>;

/// Keeps one connection per address. `A` is per-connection data that the owner attaches, such as
/// call streams.
pub struct ConnectionPool<R: Runtime, A = ()> {
    runtime: R,
    capacity: usize,
    peers: Mutex<Peers<R, A>>,
}

struct Peer<C, A> {
    conn: Option<C>,
    last_response: Tick,
    /// Whether the connection was requested since the last [`ConnectionPool::evict_unused`].
    is_used: bool,
    attachment: A,
    /// A lock held by the caller that is dialing. If that caller is canceled, the next waiting
    /// caller dials instead.
    dialing: Arc<AsyncMutex<Option<FailedDial>>>,
}

/// The most recent failed dial to an address.
struct FailedDial {
    expect: Expect,
    started: Tick,
    ended: Tick,
    error: NetError,
}

impl FailedDial {
    /// Returns whether this failure also applies to a caller that requested a connection at time
    /// `requested_at`.
    fn covers(&self, requested_at: Tick, expect: &Expect) -> bool {
        // An unreachable address affects every caller, but a rejection may be specific to the name
        // that the dialing caller expected.
        let applies = self.error.kind == NetErrorKind::Unreachable || self.expect == *expect;
        applies
            && requested_at < self.ended
            && requested_at <= self.started.after_ms(SHARED_DIAL_WINDOW_MS)
    }
}

/// An append stream opened by [`ConnectionPool::open_pipeline`].
pub struct OpenedPipeline<C: Conn> {
    /// Sends the frames.
    pub sender: AppendSender<C>,
    /// Receives the acknowledgments that follow `first_ack`.
    pub acks: AckReceiver<C>,
    /// The response to the pipeline setup, if the pool waited for it. It may be a rejection.
    pub first_ack: Option<Ack>,
}

impl<C: Conn, A> Peer<C, A> {
    fn open(&self) -> Option<&C> {
        self.conn.as_ref().filter(|conn| !conn.is_closed())
    }
}

impl<R: Runtime, A: Default + Clone> ConnectionPool<R, A> {
    /// Creates a pool for at most `capacity` addresses. A full pool evicts closed connections
    /// first, and then the one that has been silent the longest. Streams on an evicted connection
    /// keep running.
    pub fn new(runtime: R, capacity: usize) -> Self {
        Self {
            runtime,
            capacity,
            peers: Mutex::default(),
        }
    }

    fn peers(&self) -> MutexGuard<'_, Peers<R, A>> {
        self.peers.lock()
    }

    /// Runs `f` on the entry for `address`, creating the entry if necessary.
    fn with_peer<T>(&self, address: &Address, f: impl FnOnce(&mut Peer<ConnOf<R>, A>) -> T) -> T {
        let mut peers = self.peers();
        if peers.len() >= self.capacity && !peers.contains_key(address) {
            let least_useful = peers.iter().min_by_key(|(_, peer)| {
                let is_closed = peer.conn.as_ref().is_some_and(Conn::is_closed);
                (!is_closed, peer.last_response)
            });
            if let Some(evicted) = least_useful.map(|(address, _)| address.clone()) {
                peers.remove(&evicted);
            }
        }
        f(peers.entry(address.clone()).or_insert_with(|| Peer {
            conn: None,
            last_response: self.runtime.now(),
            is_used: true,
            attachment: A::default(),
            dialing: Arc::default(),
        }))
    }

    fn cached(&self, address: &Address, expect: &Expect) -> Option<ConnOf<R>> {
        let mut peers = self.peers();
        let peer = peers.get_mut(address)?;
        peer.is_used = true;
        let open = peer.open();
        open.filter(|conn| expect.is_met_by(conn.peer())).cloned()
    }

    /// Returns an open connection to the expected node at `address`, dialing if there is none.
    /// Concurrent callers share one dial, so a dead node costs each of them at most two handshake
    /// timeouts, no matter how many callers there are.
    ///
    /// # Errors
    /// See [`Net::connect`].
    pub async fn connect(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<ConnOf<R>, NetError> {
        let address = &address.into();
        if let Some(conn) = self.cached(address, expect) {
            return Ok(conn);
        }
        let requested_at = self.runtime.now();
        let dialing = self.with_peer(address, |peer| Arc::clone(&peer.dialing));
        let mut failed = dialing.lock().await;
        if let Some(conn) = self.cached(address, expect) {
            return Ok(conn);
        }
        if let Some(last) = failed
            .as_ref()
            .filter(|last| last.covers(requested_at, expect))
        {
            return Err(last.error.clone());
        }
        let started = self.runtime.now();
        let dialed = self.runtime.net().connect(address, expect).await;
        let ended = self.runtime.now();
        match &dialed {
            Ok(conn) => self.with_peer(address, |peer| {
                peer.conn = Some(conn.clone());
                peer.last_response = ended;
                peer.attachment = A::default();
            }),
            Err(error) => {
                *failed = Some(FailedDial {
                    expect: expect.clone(),
                    started,
                    ended,
                    error: error.clone(),
                });
            }
        }
        dialed
    }

    /// Opens a block write stream to the DataNode at `address`.
    ///
    /// If the pooled connection has been silent for a while, the node may have been killed and
    /// restarted. Its new process will then reset the connection, which must not count as a node
    /// failure. On a connection that has been silent, this method therefore waits for the first ack
    /// before any frames are sent, and reconnects if the connection fails in the meantime. The
    /// caller is responsible for applying a timeout.
    pub async fn open_pipeline(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
        header: &WriteBlock,
    ) -> Result<OpenedPipeline<ConnOf<R>>, NetError> {
        let address = &address.into();
        if let Some(conn) = self.possibly_stale(address, expect) {
            match open_and_await_ack(&conn, header).await {
                Ok(opened) => {
                    self.record_response(address);
                    return Ok(opened);
                }
                Err(error) if conn.is_closed() => {
                    tracing::debug!("{address}: {error}; reconnecting");
                }
                Err(error) => return Err(error),
            }
        }
        let conn = self.connect(address, expect).await?;
        let (sender, acks) = open_append(&conn, TransferProtocol::ID, header).await?;
        Ok(OpenedPipeline {
            sender,
            acks,
            first_ack: None,
        })
    }

    /// Returns the data attached to the connection to `address`. A new connection starts with the
    /// default value.
    pub fn attachment(&self, address: impl Into<Address>) -> A {
        let address = &address.into();
        self.with_peer(address, |peer| peer.attachment.clone())
    }

    /// Returns whether there is a connection to `address` that is not known to be closed.
    pub fn has_open(&self, address: impl Into<Address>) -> bool {
        let address = &address.into();
        self.peers().get(address).and_then(Peer::open).is_some()
    }

    /// Returns the open connection to `address` if it has been silent for so long that the peer
    /// process may be gone.
    fn possibly_stale(&self, address: &Address, expect: &Expect) -> Option<ConnOf<R>> {
        let last_response = self.peers().get(address)?.last_response;
        let silent_ms = self.runtime.now().ms_since(last_response);
        self.cached(address, expect)
            .filter(|_| silent_ms >= CONNECTION_TRUSTED_MS)
    }

    /// Forces the next caller to redial `address`. Streams on the old connection keep running.
    pub fn forget(&self, address: impl Into<Address>) {
        let address = &address.into();
        if let Some(peer) = self.peers().get_mut(address) {
            peer.conn = None;
        }
    }

    /// Evicts the connections that nobody has requested since the previous call. Each one closes
    /// once its streams have ended and its callers have dropped it, so eviction fails no call. The
    /// listening side could not do this safely, because a new stream may already be on its way.
    pub fn evict_unused(&self) {
        self.peers().retain(|_, it| std::mem::take(&mut it.is_used));
    }

    /// Records that the node at `address` has responded.
    pub fn record_response(&self, address: impl Into<Address>) {
        let address = &address.into();
        if let Some(peer) = self.peers().get_mut(address) {
            peer.last_response = self.runtime.now();
        }
    }

    /// Returns up to `limit` open connections in address order, starting after `address` and
    /// wrapping around.
    pub fn open_after(&self, address: impl Into<Address>, limit: usize) -> Vec<ConnOf<R>> {
        let address = &address.into();
        let peers = self.peers();
        let after = peers.range::<Address, _>((Bound::Excluded(address), Bound::Unbounded));
        let all = after.chain(peers.range::<Address, _>(..address));
        all.filter_map(|(_, peer)| peer.open())
            .take(limit)
            .cloned()
            .collect()
    }

    /// Closes the connection to `address`, if there is one.
    pub fn close(&self, address: impl Into<Address>, code: u64, reason: &str) {
        let address = &address.into();
        let conn = self
            .peers()
            .get_mut(address)
            .and_then(|peer| peer.conn.take());
        if let Some(conn) = conn {
            conn.close(code, reason);
        }
    }

    /// Closes all connections, except any that are still being dialed.
    pub fn close_all(&self, code: u64, reason: &str) {
        let peers = std::mem::take(&mut *self.peers());
        for conn in peers.into_values().filter_map(|peer| peer.conn) {
            conn.close(code, reason);
        }
    }
}

/// Opens a block write stream and waits for the first ack.
async fn open_and_await_ack<C: Conn>(
    conn: &C,
    header: &WriteBlock,
) -> Result<OpenedPipeline<C>, NetError> {
    let (sender, mut acks) = open_append(conn, TransferProtocol::ID, header).await?;
    let ended = || NetError::new(NetErrorKind::Closed, "the stream ended without a response");
    let first_ack = Some(acks.next().await?.ok_or_else(ended)?);
    Ok(OpenedPipeline {
        sender,
        acks,
        first_ack,
    })
}
