//! Connections that are kept and shared by all streams to a node.

use crate::append::{AckReceiver, AppendSender, open_append};
use futures_util::lock::Mutex as AsyncMutex;
use hadal_env::{Conn, Expect, Net, NetError, NetErrorKind, Runtime};
use hadal_proto::Protocol;
use hadal_proto::frame::Ack;
use hadal_proto::transfer::{CONNECTION_TRUSTED_MS, TransferProtocol, WriteBlock};
use hadal_types::Tick;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Whoever asks for a connection so soon after a dial began shares its failure. For later callers the dial proves too little:
/// the node may have come back meanwhile. They share the next one.
const TOGETHER_MS: u64 = 500;

type ConnOf<R> = <<R as Runtime>::Net as Net>::Conn;
type Peers<R, A> = BTreeMap<SocketAddr, Peer<ConnOf<R>, A>>;

/// One connection for each address. `A` is what the owner keeps with each connection, such as call streams.
pub struct ConnectionPool<R: Runtime, A = ()> {
    runtime: R,
    capacity: usize,
    peers: Mutex<Peers<R, A>>,
}

struct Peer<C, A> {
    conn: Option<C>,
    last_answer: Tick,
    attachment: A,
    /// Whoever dials holds this lock. If that caller gives up, the next one in line dials.
    dialling: Arc<AsyncMutex<Option<FailedDial>>>,
}

/// The last dial of an address that failed.
struct FailedDial {
    expect: Expect,
    began: Tick,
    ended: Tick,
    error: NetError,
}

impl FailedDial {
    /// Whether this is also the outcome for a caller that asked at that time.
    fn covers(&self, asked: Tick, expect: &Expect) -> bool {
        // A refusal may be about the name that the other caller expected.
        let applies = self.error.kind == NetErrorKind::Unreachable || self.expect == *expect;
        applies && asked < self.ended && asked <= self.began.after_ms(TOGETHER_MS)
    }
}

/// An append stream from [`ConnectionPool::open_pipeline`].
pub struct OpenedPipeline<C: Conn> {
    /// For the frames.
    pub sender: AppendSender<C>,
    /// For the acknowledgements after `first_ack`.
    pub acks: AckReceiver<C>,
    /// The answer to the set-up, if it was waited for. It may be a refusal.
    pub first_ack: Option<Ack>,
}

impl<C: Conn, A> Peer<C, A> {
    fn open(&self) -> Option<&C> {
        self.conn.as_ref().filter(|conn| !conn.is_closed())
    }
}

impl<R: Runtime, A: Default + Clone> ConnectionPool<R, A> {
    /// A pool for at most `capacity` addresses. When it is full, closed connections go first, then the one that has been silent
    /// longest. Streams on that one go on.
    pub fn new(runtime: R, capacity: usize) -> Self {
        Self {
            runtime,
            capacity,
            peers: Mutex::default(),
        }
    }

    fn peers(&self) -> MutexGuard<'_, Peers<R, A>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `f` on the entry of this address, which is added if it is new.
    fn with_peer<T>(&self, address: SocketAddr, f: impl FnOnce(&mut Peer<ConnOf<R>, A>) -> T) -> T {
        let mut peers = self.peers();
        if peers.len() >= self.capacity && !peers.contains_key(&address) {
            let least_useful = peers.iter().min_by_key(|(_, peer)| {
                let is_closed = peer.conn.as_ref().is_some_and(Conn::is_closed);
                (!is_closed, peer.last_answer)
            });
            if let Some((&address, _)) = least_useful {
                peers.remove(&address);
            }
        }
        f(peers.entry(address).or_insert_with(|| Peer {
            conn: None,
            last_answer: self.runtime.now(),
            attachment: A::default(),
            dialling: Arc::default(),
        }))
    }

    fn kept(&self, address: SocketAddr, expect: &Expect) -> Option<ConnOf<R>> {
        let peers = self.peers();
        let open = peers.get(&address)?.open();
        open.filter(|conn| expect.is_met_by(conn.peer())).cloned()
    }

    /// The open connection to this address. Dials if there is none to the expected node. Callers that come together
    /// share one dial, so a dead node costs each of them two handshake time-outs at most, however many they are.
    ///
    /// # Errors
    /// As [`Net::connect`].
    pub async fn connect(
        &self,
        address: SocketAddr,
        expect: &Expect,
    ) -> Result<ConnOf<R>, NetError> {
        if let Some(conn) = self.kept(address, expect) {
            return Ok(conn);
        }
        let asked = self.runtime.now();
        let dialling = self.with_peer(address, |peer| Arc::clone(&peer.dialling));
        let mut failed = dialling.lock().await;
        if let Some(conn) = self.kept(address, expect) {
            return Ok(conn);
        }
        if let Some(last) = failed.as_ref().filter(|last| last.covers(asked, expect)) {
            return Err(last.error.clone());
        }
        let began = self.runtime.now();
        let dialled = self.runtime.net().connect(address, expect).await;
        let ended = self.runtime.now();
        match &dialled {
            Ok(conn) => self.with_peer(address, |peer| {
                peer.conn = Some(conn.clone());
                peer.last_answer = ended;
                peer.attachment = A::default();
            }),
            Err(error) => {
                *failed = Some(FailedDial {
                    expect: expect.clone(),
                    began,
                    ended,
                    error: error.clone(),
                });
            }
        }
        dialled
    }

    /// Opens the stream of a block to the DataNode at this address.
    ///
    /// A connection that was silent for a while may lead to a process that was killed, and the node's new process then resets
    /// it. The node must not be blamed for that. So on such a connection this waits for the first answer, before any frame is
    /// sent, and replaces the connection if it breaks until then. The caller limits the time.
    ///
    /// # Errors
    /// The dial's, the connection's or the stream's.
    pub async fn open_pipeline(
        &self,
        address: SocketAddr,
        expect: &Expect,
        header: &WriteBlock,
    ) -> Result<OpenedPipeline<ConnOf<R>>, NetError> {
        if let Some(conn) = self.doubtful(address, expect) {
            match open_answered(&conn, header).await {
                Ok(opened) => {
                    self.note_answer(address);
                    return Ok(opened);
                }
                Err(error) if conn.is_closed() => {
                    tracing::debug!("{address}: {error}; connecting again");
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

    /// What the owner keeps with the connection to this address. A new connection begins with the default.
    pub fn attachment(&self, address: SocketAddr) -> A {
        self.with_peer(address, |peer| peer.attachment.clone())
    }

    /// Whether there is a connection to this address that is not known to be closed.
    pub fn has_open(&self, address: SocketAddr) -> bool {
        self.peers().get(&address).and_then(Peer::open).is_some()
    }

    /// The open connection to this address, if it has been silent for so long that the process at its other end may be gone.
    fn doubtful(&self, address: SocketAddr, expect: &Expect) -> Option<ConnOf<R>> {
        let last_answer = self.peers().get(&address)?.last_answer;
        let silent_ms = self.runtime.now().ms_since(last_answer);
        self.kept(address, expect)
            .filter(|_| silent_ms >= CONNECTION_TRUSTED_MS)
    }

    /// Makes the next caller dial this address again. Streams on the old connection continue.
    pub fn forget(&self, address: SocketAddr) {
        if let Some(peer) = self.peers().get_mut(&address) {
            peer.conn = None;
        }
    }

    /// Notes that the node at this address answered.
    pub fn note_answer(&self, address: SocketAddr) {
        if let Some(peer) = self.peers().get_mut(&address) {
            peer.last_answer = self.runtime.now();
        }
    }

    /// Up to `most` open connections in the order of their addresses, which begins after `address` and wraps around.
    pub fn open_after(&self, address: SocketAddr, most: usize) -> Vec<ConnOf<R>> {
        let peers = self.peers();
        let after = peers.range((Bound::Excluded(address), Bound::Unbounded));
        let all = after.chain(peers.range(..address));
        all.filter_map(|(_, peer)| peer.open())
            .take(most)
            .cloned()
            .collect()
    }

    /// Closes the connection to `address`, if there is one.
    pub fn close(&self, address: SocketAddr, code: u64, reason: &str) {
        let conn = self.peers().get_mut(&address).and_then(|it| it.conn.take());
        if let Some(conn) = conn {
            conn.close(code, reason);
        }
    }

    /// Closes all connections. One that is being dialled is left alone.
    pub fn close_all(&self, code: u64, reason: &str) {
        let peers = std::mem::take(&mut *self.peers());
        for conn in peers.into_values().filter_map(|peer| peer.conn) {
            conn.close(code, reason);
        }
    }
}

/// Opens the stream of a block, and waits for the first answer.
async fn open_answered<C: Conn>(
    conn: &C,
    header: &WriteBlock,
) -> Result<OpenedPipeline<C>, NetError> {
    let (sender, mut acks) = open_append(conn, TransferProtocol::ID, header).await?;
    let ended = || NetError::new(NetErrorKind::Closed, "the stream ended without an answer");
    let first_ack = Some(acks.next().await?.ok_or_else(ended)?);
    Ok(OpenedPipeline {
        sender,
        acks,
        first_ack,
    })
}
