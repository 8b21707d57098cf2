//! The state of the network: endpoints, connections, streams and links.

use super::NetConfig;
use super::notices::NoticeBuffer;
use super::pipe::Pipe;
use crate::node::NodeId;
use crate::rng::{Rng, Stream as Salt};
use hadal_env::NetError;
use hadal_types::{FormatRange, FormatVersion, Principal};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;

/// Identifies a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ConnKey {
    index: u32,
    generation: u32,
}

/// Identifies a stream by its slot in the connection and the slot's generation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StreamKey {
    pub(super) index: u32,
    pub(super) generation: u32,
}

/// A network event. `side` is 0 for the node that dialed and 1 for the node that accepted.
#[derive(Debug)]
pub(crate) enum NetEvent {
    /// Bytes sent by `side` arrive.
    Deliver {
        conn: ConnKey,
        stream: StreamKey,
        side: usize,
    },
    /// `side` receives flow control credit for bytes that it sent earlier.
    Credit {
        conn: ConnKey,
        stream: StreamKey,
        side: usize,
        bytes: usize,
    },
    /// `side`, the sender, receives the reader's stop request.
    Stop {
        conn: ConnKey,
        stream: StreamKey,
        side: usize,
        code: u64,
    },
    /// The peer's close message arrives at `side`.
    Close {
        conn: ConnKey,
        side: usize,
        error: NetError,
    },
    /// The idle timer fires for `side`, which has received nothing since the time `since`.
    Idle {
        conn: ConnKey,
        side: usize,
        since: u64,
    },
    /// A reset arrives at `side` because the peer's process does not recognize the connection.
    Unknown { conn: ConnKey, side: usize },
    /// The peer closes the connection because it no longer accepts the certificate of `side`.
    Refused { conn: ConnKey, side: usize },
}

pub(super) struct Endpoint {
    pub(super) node: NodeId,
    pub(super) addr: SocketAddr,
    pub(super) accept: VecDeque<ConnKey>,
    /// TCP connections waiting to be accepted, or `None` if the process is not listening on TCP.
    pub(super) tcp_backlog: Option<VecDeque<(ConnKey, StreamKey)>>,
    pub(super) waiting: Vec<Waker>,
}

/// One side of a connection.
pub(super) struct Side {
    pub(super) node: NodeId,
    pub(super) incarnation: u32,
    pub(super) endpoint: usize,
    pub(super) principal: Principal,
    /// The expiration time of the certificate that this side connected with, in ms since the Unix
    /// epoch.
    pub(super) valid_until: u64,
    pub(super) ended: Option<NetError>,
    /// Whether this side has dropped all its handles or its process has exited.
    pub(super) released: bool,
    pub(super) silent_since: Option<u64>,
    /// Streams opened by this side that the peer has not seen yet, oldest first.
    pub(super) unannounced: VecDeque<StreamKey>,
    /// Streams opened by the peer that are waiting to be accepted.
    pub(super) accept: VecDeque<StreamKey>,
    /// Number of streams that this side currently has open.
    pub(super) open_streams: usize,
    /// Tasks that are waiting to accept a stream, to open a stream, or for the connection to close.
    pub(super) waiting: Vec<Waker>,
}

pub(super) struct StreamState {
    pub(super) opener: usize,
    /// The data in each direction, indexed by the sending side.
    pub(super) pipes: [Pipe; 2],
    /// The number of stream halves (out of four) that are still in use or waiting to be accepted.
    pub(super) halves: u8,
}

pub(super) struct StreamSlot {
    pub(super) generation: u32,
    pub(super) stream: Option<StreamState>,
}

pub(super) struct ConnState {
    pub(super) sides: [Side; 2],
    /// The format version that both sides agreed on.
    pub(super) version: FormatVersion,
    /// Whether this is a TCP connection, which has no certificates and still delivers in-flight
    /// data after a close.
    pub(super) is_tcp: bool,
    pub(super) streams: Vec<StreamSlot>,
    free: Vec<u32>,
}

impl ConnState {
    pub(super) fn stream(&mut self, key: StreamKey) -> Option<&mut StreamState> {
        let slot = self.streams.get_mut(key.index as usize)?;
        if slot.generation == key.generation {
            slot.stream.as_mut()
        } else {
            None
        }
    }

    pub(super) fn add_stream(&mut self, opener: usize) -> StreamKey {
        let index = self.free.pop().unwrap_or_else(|| {
            self.streams.push(StreamSlot {
                generation: 0,
                stream: None,
            });
            (self.streams.len() - 1) as u32
        });
        let slot = &mut self.streams[index as usize];
        slot.stream = Some(StreamState {
            opener,
            pipes: [Pipe::default(), Pipe::default()],
            halves: 4,
        });
        let key = StreamKey {
            index,
            generation: slot.generation,
        };
        self.sides[opener].open_streams += 1;
        self.sides[opener].unannounced.push_back(key);
        key
    }

    /// Releases one of the stream's four halves. Returns true if that frees the stream.
    pub(super) fn release_half(&mut self, key: StreamKey) -> bool {
        let Some(stream) = self.stream(key) else {
            return false;
        };
        stream.halves -= 1;
        // Keep the stream until all four halves are released, so that a remaining reader still
        // receives the data that was written.
        stream.halves == 0 && self.drop_stream(key)
    }

    fn drop_stream(&mut self, key: StreamKey) -> bool {
        let slot = &mut self.streams[key.index as usize];
        let Some(stream) = slot.stream.take() else {
            return false;
        };
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(key.index);
        let opener = &mut self.sides[stream.opener];
        opener.open_streams -= 1;
        opener.unannounced.retain(|other| *other != key);
        self.sides[1 - stream.opener]
            .accept
            .retain(|other| *other != key);
        true
    }
}

struct ConnSlot {
    generation: u32,
    conn: Option<ConnState>,
}

/// The state of the link from one node to another.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Link {
    pub(super) cut: bool,
    /// Whether the cut is a firewall that makes ports look closed.
    pub(super) rejects: bool,
    pub(super) extra_ns: u64,
    pub(super) loss_ppm: u32,
}

/// Counters for network events.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct NetCounters {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) connections: u64,
    pub(super) refused: u64,
    pub(super) lost: u64,
    pub(super) cuts: u64,
    pub(super) stalls: u64,
}

/// The state of the entire network.
pub(crate) struct NetState {
    pub(super) config: NetConfig,
    pub(super) rng: Rng,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) by_addr: BTreeMap<SocketAddr, usize>,
    conns: Vec<ConnSlot>,
    free: Vec<u32>,
    links: Vec<Vec<Link>>,
    pub(super) counters: NetCounters,
    /// Nodes whose certificates are revoked.
    pub(super) revoked: Vec<NodeId>,
    /// Certificate expiration times, in ms since the Unix epoch. Nodes without an entry have
    /// certificates that never expire.
    pub(super) certificates: BTreeMap<NodeId, u64>,
    /// Format version overrides for nodes that do not use the released versions.
    pub(super) formats: BTreeMap<NodeId, FormatRange>,
    /// The nodes that have not restarted since a power failure. Their hosts refuse nothing.
    pub(crate) powered_off: Vec<NodeId>,
    /// The number of upcoming dials to each node that will fail.
    pub(super) refusals: BTreeMap<NodeId, u32>,
    pub(super) dns: super::dns::Dns,
    /// The notice port of each NameNode's latest process.
    pub(super) notice_ports: BTreeMap<NodeId, Arc<NoticeBuffer>>,
}

impl NetState {
    pub(crate) fn new(seed: u64, config: NetConfig) -> Self {
        Self {
            config,
            rng: Salt::Network.rng(seed, 0),
            endpoints: Vec::new(),
            by_addr: BTreeMap::new(),
            conns: Vec::new(),
            free: Vec::new(),
            links: Vec::new(),
            counters: NetCounters::default(),
            revoked: Vec::new(),
            certificates: BTreeMap::new(),
            formats: BTreeMap::new(),
            refusals: BTreeMap::new(),
            powered_off: Vec::new(),
            dns: Default::default(),
            notice_ports: BTreeMap::new(),
        }
    }

    pub(crate) fn add_endpoints(&mut self, node: NodeId, addrs: &[SocketAddr]) -> Vec<usize> {
        let size = node.index() + 1;
        self.links.resize_with(size.max(self.links.len()), Vec::new);
        for row in &mut self.links {
            row.resize(size.max(row.len()), Link::default());
        }
        addrs
            .iter()
            .map(|addr| {
                let index = self.endpoints.len();
                let old = self.by_addr.insert(*addr, index);
                assert!(old.is_none(), "the address {addr} is already in use");
                self.endpoints.push(Endpoint {
                    node,
                    addr: *addr,
                    accept: VecDeque::new(),
                    tcp_backlog: None,
                    waiting: Vec::new(),
                });
                index
            })
            .collect()
    }

    /// Returns the format versions that a node supports.
    pub(super) fn formats_of(&self, node: NodeId) -> FormatRange {
        self.formats.get(&node).copied().unwrap_or_default()
    }

    /// Returns when a node's certificate expires, in ms since the Unix epoch.
    pub(super) fn valid_until(&self, node: NodeId) -> u64 {
        self.certificates.get(&node).copied().unwrap_or(u64::MAX)
    }

    pub(super) fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        &mut self.links[from.index()][to.index()]
    }

    pub(super) fn all_links(&mut self) -> impl Iterator<Item = &mut Link> {
        self.links.iter_mut().flatten()
    }

    pub(super) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.links[from.index()][to.index()].cut
    }

    /// Returns the time it takes to send `bytes` from one node to another, in nanoseconds.
    pub(super) fn delay(&mut self, from: NodeId, to: NodeId, bytes: usize) -> u64 {
        let link = self.links[from.index()][to.index()];
        let config = &self.config;
        let (low, high) = if from == to {
            config.local_us
        } else {
            config.latency_us
        };
        let mut delay = self.rng.range(low * 1000, high * 1000)
            + bytes as u64 * 1000 / config.bytes_per_us.max(1);
        let draw = self.rng.next_u64();
        if config.hiccup_one_in > 0 && draw.is_multiple_of(config.hiccup_one_in) {
            delay += self.rng.range(2_000_000, 30_000_000);
        }
        if link.loss_ppm > 0 && self.rng.chance(u64::from(link.loss_ppm), 1_000_000) {
            delay += self.rng.range(20_000_000, 300_000_000);
        }
        delay + link.extra_ns
    }

    /// Returns the pipe that carries the data sent by `side`.
    pub(super) fn pipe(
        &mut self,
        conn: ConnKey,
        stream: StreamKey,
        side: usize,
    ) -> Option<&mut Pipe> {
        let stream = self.conn(conn)?.stream(stream)?;
        Some(&mut stream.pipes[side])
    }

    pub(super) fn conn(&mut self, key: ConnKey) -> Option<&mut ConnState> {
        let slot = &mut self.conns[key.index as usize];
        if slot.generation == key.generation {
            slot.conn.as_mut()
        } else {
            None
        }
    }

    pub(super) fn add_conn(
        &mut self,
        dialer: Side,
        listener: Side,
        version: FormatVersion,
    ) -> ConnKey {
        let index = self.free.pop().unwrap_or_else(|| {
            self.conns.push(ConnSlot {
                generation: 0,
                conn: None,
            });
            (self.conns.len() - 1) as u32
        });
        let slot = &mut self.conns[index as usize];
        slot.conn = Some(ConnState {
            sides: [dialer, listener],
            version,
            is_tcp: false,
            streams: Vec::new(),
            free: Vec::new(),
        });
        self.counters.connections += 1;
        ConnKey {
            index,
            generation: slot.generation,
        }
    }

    /// Removes a connection once neither side holds it.
    pub(super) fn remove_if_released(&mut self, key: ConnKey) {
        let Some(conn) = self.conn(key) else { return };
        if conn.sides.iter().all(|side| side.released) {
            let slot = &mut self.conns[key.index as usize];
            slot.generation = slot.generation.wrapping_add(1);
            slot.conn = None;
            self.free.push(key.index);
        }
    }

    /// Returns the connections between two nodes.
    pub(super) fn between(&mut self, a: NodeId, b: NodeId) -> Vec<ConnKey> {
        let mut keys = self.keys();
        keys.retain(|key| {
            let ends = self
                .conn(*key)
                .map(|conn| (conn.sides[0].node, conn.sides[1].node));
            ends == Some((a, b)) || ends == Some((b, a))
        });
        keys
    }

    pub(super) fn keys(&self) -> Vec<ConnKey> {
        let slots = self
            .conns
            .iter()
            .enumerate()
            .filter(|(_, slot)| slot.conn.is_some());
        slots
            .map(|(index, slot)| ConnKey {
                index: index as u32,
                generation: slot.generation,
            })
            .collect()
    }
}

impl Side {
    pub(super) fn new(
        node: NodeId,
        incarnation: u32,
        endpoint: usize,
        principal: Principal,
        valid_until: u64,
    ) -> Self {
        Self {
            node,
            incarnation,
            endpoint,
            principal,
            valid_until,
            ended: None,
            released: false,
            silent_since: None,
            unannounced: VecDeque::new(),
            accept: VecDeque::new(),
            open_streams: 0,
            waiting: Vec::new(),
        }
    }
}
