//! One port for several threads, each with a socket and an endpoint of its own.
//!
//! The kernel picks the socket for a datagram: the first byte of its connection id, modulo the number of sockets
//! (`hadal_shard::udp::bind_lanes`). Each endpoint issues only ids that lead to its own socket. So a connection stays with its thread
//! when the peer's address changes, which it would not if the kernel went by addresses.

use crate::options::PathKind;
use quinn::{ConnectionId, ConnectionIdGenerator};
use quinn_proto::{HashedConnectionIdGenerator, InvalidCid, RandomConnectionIdGenerator};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::num::NonZeroU8;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// Length of the id that a connection begins with: the most that QUIC allows, as in quinn.
const FIRST_ID_BYTES: usize = 20;

/// The end of the first id on a long path. A listener must announce its windows before it has learned
/// anything else from the peer.
const LONG_PATH_MARK: &[u8] = b"long";

/// One of the sockets on a port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lane {
    /// From 0 on, in the order in which the sockets were bound.
    pub(crate) number: u8,
    pub(crate) count: NonZeroU8,
}

impl Lane {
    /// A socket that has its port for itself.
    pub(crate) const ONLY: Self = Self {
        number: 0,
        count: NonZeroU8::MIN,
    };

    fn receives(self, id: &ConnectionId) -> bool {
        id.first()
            .is_some_and(|first| *first % self.count == self.number)
    }
}

/// The connection ids of one lane.
pub(crate) struct LaneIds {
    pub(crate) lane: Lane,
    /// Those of the whole port.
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

    /// Only valid ids are answered with a stateless reset. A datagram can come to the wrong lane, when the kernel has joined it to one of
    /// another connection between the same two sockets. That must not end its connection.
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

/// The id with which to begin a connection to this address. It decides the lane at the other end.
///
/// A process begins with a random lane, and its further connections to that address take the lanes in turn. So a service with a few
/// busy connections does not put them all on one thread by bad luck.
pub(crate) fn first_id(to: SocketAddr, path: PathKind) -> ConnectionId {
    /// Addresses with the same hash share a counter, so that the table stays small.
    static DIALS: [AtomicU8; 1024] = [const { AtomicU8::new(0) }; 1024];
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let [start, low, high, ..] = HASHER.hash_one(to).to_le_bytes();
    let dials = &DIALS[usize::from(u16::from_le_bytes([low, high])) % DIALS.len()];
    let mut id = RandomConnectionIdGenerator::new(FIRST_ID_BYTES).generate_cid();
    id[0] = start.wrapping_add(dials.fetch_add(1, Ordering::Relaxed));
    if path == PathKind::Long {
        id[FIRST_ID_BYTES - LONG_PATH_MARK.len()..].copy_from_slice(LONG_PATH_MARK);
    }
    id
}

/// Whether the peer that began a connection with this id asks for the windows of a long path.
pub(crate) fn is_marked_long(first_id: &ConnectionId) -> bool {
    first_id.ends_with(LONG_PATH_MARK)
}
