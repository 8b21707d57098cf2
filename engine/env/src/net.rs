//! Connections between verified peers, and ordered streams of [`Bytes`] on them.

use bytes::Bytes;
use core::future::Future;
use core::time::Duration;
use hadal_types::{FormatRange, FormatVersion, LogLimit, Principal, Role};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// Why a network operation failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NetErrorKind {
    /// No connection could be made: nobody there, or no answer in time.
    Unreachable,
    /// The peer's certificate was refused, or it refused ours.
    Untrusted,
    /// There is no version that both sides speak.
    Incompatible,
    /// The peer, or this side, closed the connection.
    Closed,
    /// The connection was lost (idle time-out, reset).
    Lost,
    /// The other side reset or stopped this stream, with its code.
    Reset(u64),
}

/// A failed network operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetError {
    /// The reason, for programs.
    pub kind: NetErrorKind,
    /// The peer and the message of the transport, for people.
    pub detail: String,
}

impl NetError {
    /// Both are nodes of Hadal, but one of them is too old for the other.
    #[must_use]
    pub fn no_common_version(ours: FormatRange, theirs: FormatRange) -> Self {
        let older = if theirs.newest < ours.oldest {
            "the peer"
        } else {
            "this side"
        };
        Self::new(
            NetErrorKind::Incompatible,
            format!("this side speaks {ours}, the peer {theirs}: upgrade {older}"),
        )
    }

    /// An error of this kind, with details for people.
    #[must_use]
    pub fn new(kind: NetErrorKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
        }
    }
}

impl fmt::Display for NetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            NetErrorKind::Unreachable => "unreachable",
            NetErrorKind::Untrusted => "certificate refused",
            NetErrorKind::Incompatible => "no common version",
            NetErrorKind::Closed => "connection closed",
            NetErrorKind::Lost => "connection lost",
            NetErrorKind::Reset(code) => {
                return write!(f, "stream reset with code {code}: {}", self.detail);
            }
        };
        write!(f, "{kind}: {}", self.detail)
    }
}

impl std::error::Error for NetError {}

/// Which peer must answer at an address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expect {
    /// The role in its certificate.
    pub role: Role,
    /// The name in its certificate, if it is known beforehand.
    pub name: Option<String>,
    /// The connection should outlast a pause of the peer's process, if the peer allows that. The
    /// caller then needs its own timeout, because a dead peer is noticed much later.
    pub may_pause: bool,
}

impl Expect {
    /// Any node of this role.
    #[must_use]
    pub fn role(role: Role) -> Self {
        Self {
            role,
            name: None,
            may_pause: false,
        }
    }

    /// This node.
    #[must_use]
    pub fn node(role: Role, name: impl Into<String>) -> Self {
        Self {
            name: Some(name.into()),
            ..Self::role(role)
        }
    }

    /// Whether this is the expected peer.
    #[must_use]
    pub fn is_met_by(&self, peer: &Principal) -> bool {
        peer.role == self.role && self.name.as_ref().is_none_or(|name| *name == peer.name)
    }
}

/// One endpoint: dials and, in daemons, listens.
pub trait Net: Clone + 'static {
    /// A connection.
    type Conn: Conn;

    /// Connects to `addr` and verifies the peer. Fails after the transport's handshake time-out at the latest.
    fn connect(
        &self,
        addr: SocketAddr,
        expect: &Expect,
    ) -> impl Future<Output = Result<Self::Conn, NetError>>;

    /// The next incoming, verified connection; `None` once the endpoint is closed. Handshakes run
    /// concurrently, so a slow peer does not delay the next one.
    fn accept(&self) -> impl Future<Output = Option<Self::Conn>>;

    /// Where this endpoint listens.
    fn local_addr(&self) -> SocketAddr;

    /// The versions that this node speaks, reads and can write. Each connection speaks the newest one that the peer knows, too.
    fn formats(&self) -> FormatRange;
}

/// A connection between two verified peers. Clones share it; it closes when the last one is dropped.
pub trait Conn: Clone + 'static {
    /// Sending half of a stream.
    type Send: SendStream;
    /// Receiving half of a stream.
    type Recv: RecvStream;

    /// Who the peer is, from its certificate.
    fn peer(&self) -> &Principal;

    /// The peer's present address.
    fn remote_addr(&self) -> SocketAddr;

    /// The version of everything that is said on this connection.
    fn version(&self) -> FormatVersion;

    /// Opens a stream. The peer sees it only after the first write.
    fn open(&self) -> impl Future<Output = Result<(Self::Send, Self::Recv), NetError>>;

    /// The next stream the peer opened.
    fn accept(&self) -> impl Future<Output = Result<(Self::Send, Self::Recv), NetError>>;

    /// Closes the connection and all its streams at once.
    fn close(&self, code: u64, reason: &str);

    /// Resolves when the connection has ended, with the reason.
    fn closed(&self) -> impl Future<Output = NetError>;

    /// Whether the connection has ended.
    fn is_closed(&self) -> bool;

    /// The time for a datagram to the peer and its acknowledgement, as the transport estimates it. `None` if it does not.
    fn round_trip(&self) -> Option<Duration> {
        None
    }

    /// Limits the lines about what the peers of this endpoint are refused, by [`uptime`](crate::uptime). `None`: each refusal has
    /// one, as in the simulator, where tests look for them.
    fn refusal_limit(&self) -> Option<Arc<LogLimit>> {
        None
    }
}

/// Sending half of an ordered, reliable stream. Dropping it without [`SendStream::finish`] resets it.
pub trait SendStream: 'static {
    /// Sends `chunk`, without a copy outside the transport. Waits for flow-control credit. Not
    /// cancel-safe: part of the chunk may have been sent, so a dropped call leaves the stream unusable.
    fn write_chunk(&mut self, chunk: Bytes) -> impl Future<Output = Result<(), NetError>>;

    /// As [`SendStream::write_chunk`], for several chunks in order. Leaves `Bytes` in `chunks` empty once they are sent.
    fn write_chunks(&mut self, chunks: &mut [Bytes]) -> impl Future<Output = Result<(), NetError>>;

    /// No more will be sent. What was written is still delivered.
    fn finish(&mut self);

    /// Gives up the stream: undelivered bytes are discarded.
    fn reset(&mut self, code: u64);
}

/// Receiving half of an ordered, reliable stream.
pub trait RecvStream: 'static {
    /// The next bytes in order, at most `max`; `None` at the end. Cancel-safe.
    fn read_chunk(&mut self, max: usize) -> impl Future<Output = Result<Option<Bytes>, NetError>>;

    /// The next bytes in order, in the pieces in which they arrived. Fills `pieces` from its start and returns how many it
    /// set, or `None` at the end. Cancel-safe. For small pieces this is cheaper than [`RecvStream::read_chunk`].
    ///
    /// # Panics
    /// When `pieces` is empty.
    fn read_pieces(
        &mut self,
        pieces: &mut [Bytes],
    ) -> impl Future<Output = Result<Option<usize>, NetError>> {
        async {
            let next = self.read_chunk(usize::MAX).await?;
            Ok(next.map(|piece| {
                pieces[0] = piece;
                1
            }))
        }
    }

    /// Tells the sender to stop: what it sends is not wanted.
    fn stop(&mut self, code: u64);
}
