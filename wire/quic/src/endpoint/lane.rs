//! Shares one port among several threads. Each thread has its own socket and endpoint, called a
//! lane.
//!
//! The kernel routes each datagram to a socket using the first byte of its connection ID, modulo
//! the number of sockets (`hadal_shard::udp::bind_lanes`). Each endpoint issues only IDs that route
//! to its own socket. A connection therefore stays on the same thread when the peer's address
//! changes, which would not be true if the kernel routed by address.

use crate::endpoint::options::PathKind;
use quinn::{ConnectionId, ConnectionIdGenerator};
use quinn_proto::{HashedConnectionIdGenerator, InvalidCid, RandomConnectionIdGenerator};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// The length of the initial connection ID. As in quinn, this is the maximum that QUIC allows.
const FIRST_ID_BYTES: usize = 20;

/// The suffix that marks an initial connection ID as belonging to a long (high-latency) path. The
/// ID has to carry this hint because a listener must announce its flow control windows before it
/// learns anything else from the peer.
const LONG_PATH_MARK: &[u8] = b"long";
/// Follows the first byte of an initial connection ID if the dialer offers large packets. The
/// handshake authenticates this ID (RFC 9000, 7.3), and ten of its bytes always remain random.
const LARGE_PACKETS_MARK: &[u8] = b"large";

/// One of the sockets on a port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lane {
    /// The zero-based index, in the order in which the sockets were bound.
    pub(crate) number: u8,
    pub(crate) count: NonZeroU8,
}

impl Lane {
    /// The lane of a socket that does not share its port.
    pub(crate) const ONLY: Self = Self {
        number: 0,
        count: NonZeroU8::MIN,
    };

    fn receives(self, id: &ConnectionId) -> bool {
        id.first()
            .is_some_and(|first| *first % self.count == self.number)
    }
}

/// Generates connection IDs for one lane.
pub(crate) struct LaneIds {
    pub(crate) lane: Lane,
    /// The underlying generator for the whole port.
    pub(crate) all: HashedConnectionIdGenerator,
}

impl ConnectionIdGenerator for LaneIds {
    fn generate_cid(&mut self) -> ConnectionId {
        loop {
            let id = self.all.generate_cid();
            if self.lane.receives(&id) {
                return id;
            }
        }
    }

    /// Treats IDs from other lanes as invalid, so that they do not trigger a stateless reset, which
    /// would kill a healthy connection. A datagram can reach the wrong lane if the kernel coalesces
    /// it with a datagram from another connection between the same two sockets.
    fn validate(&self, id: &ConnectionId) -> Result<(), InvalidCid> {
        if !self.lane.receives(id) {
            return Err(InvalidCid);
        }
        self.all.validate(id)
    }

    fn cid_len(&self) -> usize {
        self.all.cid_len()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        self.all.cid_lifetime()
    }
}

/// Returns the initial ID for a connection to `to`. The ID determines the lane at the other end.
///
/// A process picks a random lane for its first connection to an address, and assigns later
/// connections round-robin. With purely random lanes, a service with a few busy connections could
/// end up with all of them on one thread.
pub(crate) fn first_id(to: SocketAddr, path: PathKind, offers_large: bool) -> ConnectionId {
    /// The number of connection attempts to each address, indexed by a hash of the address.
    /// Addresses with the same hash share a counter, which keeps the table small.
    static DIALS: [AtomicU8; 1024] = [const { AtomicU8::new(0) }; 1024];
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let [start, low, high, ..] = HASHER.hash_one(to).to_le_bytes();
    let dials = &DIALS[usize::from(u16::from_le_bytes([low, high])) % DIALS.len()];
    let mut id = RandomConnectionIdGenerator::new(FIRST_ID_BYTES).generate_cid();
    id[0] = start.wrapping_add(dials.fetch_add(1, Ordering::Relaxed));
    if path == PathKind::Long {
        id[FIRST_ID_BYTES - LONG_PATH_MARK.len()..].copy_from_slice(LONG_PATH_MARK);
    }
    if offers_large {
        id[1..][..LARGE_PACKETS_MARK.len()].copy_from_slice(LARGE_PACKETS_MARK);
    }
    id
}

pub(crate) fn offers_large_packets(first_id: &ConnectionId) -> bool {
    first_id.get(1..=LARGE_PACKETS_MARK.len()) == Some(LARGE_PACKETS_MARK)
}

/// Returns whether this initial connection ID requests the larger windows of a long path.
pub(crate) fn is_marked_long(first_id: &ConnectionId) -> bool {
    first_id.ends_with(LONG_PATH_MARK)
}
