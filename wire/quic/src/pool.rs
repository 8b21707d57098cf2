//! Connections that are kept and shared by all streams to a node.

use hadal_env::{Conn, Expect, Net, NetError, Runtime};
use hadal_proto::transfer::CONNECTION_TRUSTED_MS;
use hadal_types::Tick;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

type ConnOf<R> = <<R as Runtime>::Net as Net>::Conn;
type Peers<R, A> = BTreeMap<SocketAddr, Peer<ConnOf<R>, A>>;

/// One connection for each address. `A` is what the owner keeps with each address, such as call streams.
pub struct ConnectionPool<R: Runtime, A = ()> {
    runtime: R,
    capacity: usize,
    peers: Mutex<Peers<R, A>>,
}

struct Peer<C, A> {
    conn: Option<C>,
    last_answer: Tick,
    attachment: A,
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
        }))
    }

    /// The open connection to this address. Dials if there is none.
    ///
    /// # Errors
    /// As [`Net::connect`].
    pub async fn connect(
        &self,
        address: SocketAddr,
        expect: &Expect,
    ) -> Result<ConnOf<R>, NetError> {
        let kept = self.peers().get(&address).and_then(Peer::open).cloned();
        if let Some(conn) = kept {
            return Ok(conn);
        }
        let conn = self.runtime.net().connect(address, expect).await?;
        self.with_peer(address, |peer| {
            peer.conn = Some(conn.clone());
            peer.last_answer = self.runtime.now();
        });
        Ok(conn)
    }

    /// What the owner keeps with this address. It outlasts a connection.
    pub fn attachment(&self, address: SocketAddr) -> A {
        self.with_peer(address, |peer| peer.attachment.clone())
    }

    /// Whether there is a connection to this address that is not known to be closed.
    pub fn has_open(&self, address: SocketAddr) -> bool {
        self.peers().get(&address).and_then(Peer::open).is_some()
    }

    /// Whether the open connection to this address has been silent for so long that the process at its other end may be gone.
    /// `false` if there is none.
    pub fn may_be_stale(&self, address: SocketAddr) -> bool {
        self.peers().get(&address).is_some_and(|peer| {
            let silent_ms = self.runtime.now().ms_since(peer.last_answer);
            peer.open().is_some() && silent_ms >= CONNECTION_TRUSTED_MS
        })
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

    /// Closes all connections. One that is being dialled is left alone.
    pub fn close_all(&self, code: u64, reason: &str) {
        let peers = std::mem::take(&mut *self.peers());
        for conn in peers.into_values().filter_map(|peer| peer.conn) {
            conn.close(code, reason);
        }
    }
}
