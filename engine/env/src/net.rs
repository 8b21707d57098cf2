//! Connections between verified peers, and ordered streams of [`Bytes`] on them.

use crate::address::{Address, Repr};
use bytes::Bytes;
use core::future::Future;
use core::time::Duration;
use hadal_types::{FormatRange, FormatVersion, LogLimit, Principal, Role};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Why a network operation failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NetErrorKind {
    /// The connection could not be established, because nothing is listening or the attempt timed
    /// out.
    Unreachable,
    /// We rejected the peer's certificate, or the peer rejected ours.
    Untrusted,
    /// The two sides have no version in common.
    Incompatible,
    /// Either side closed the connection.
    Closed,
    /// The connection was lost because of an idle timeout or a reset.
    Lost,
    /// The peer reset or stopped this stream with the given code.
    Reset(u64),
}

/// A failed network operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NetError {
    /// The machine-readable cause.
    pub kind: NetErrorKind,
    /// A human-readable description that includes the peer and the transport's message.
    pub detail: String,
}

impl NetError {
    /// Creates the error for a version mismatch, where one Hadal node is too old to talk to the
    /// other.
    #[must_use]
    pub fn no_common_version(ours: FormatRange, theirs: FormatRange) -> Self {
        let remedy = if theirs.newest < ours.oldest {
            "upgrade the peer, or convert its whole cluster with `hadal namenode -upgrade`"
        } else {
            "upgrade this side"
        };
        Self::new(
            NetErrorKind::Incompatible,
            format!("this side supports {ours}, but the peer supports {theirs}: {remedy}"),
        )
    }

    /// Creates an error of the given kind, with human-readable details.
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
            NetErrorKind::Untrusted => "certificate rejected",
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

/// The identity that the peer at an address must have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Expect {
    /// The role that the peer's certificate must have.
    pub role: Role,
    /// The name that the peer's certificate must have, if known in advance.
    pub name: Option<String>,
    /// Whether to keep the connection open while the peer's process is paused. The peer must allow
    /// this too. With this option set, a dead peer takes much longer to detect, so the caller needs
    /// its own timeout.
    pub may_pause: bool,
}

impl Expect {
    /// Expects any node with this role.
    #[must_use]
    pub fn role(role: Role) -> Self {
        Self {
            role,
            name: None,
            may_pause: false,
        }
    }

    /// Expects the node with this role and name.
    #[must_use]
    pub fn node(role: Role, name: impl Into<String>) -> Self {
        Self {
            name: Some(name.into()),
            ..Self::role(role)
        }
    }

    /// Returns whether `peer` is the expected peer.
    #[must_use]
    pub fn is_met_by(&self, peer: &Principal) -> bool {
        peer.role == self.role && self.name.as_ref().is_none_or(|name| *name == peer.name)
    }
}

/// A network endpoint. It opens outgoing connections and, in daemons, also accepts incoming ones.
pub trait Net: Clone + 'static {
    /// The connection type.
    type Conn: Conn;

    /// Connects to `address` and verifies the peer. A host name is resolved on every call; see
    /// [`connect`](crate::connect).
    fn connect(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> impl Future<Output = Result<Self::Conn, NetError>>;

    /// Connects to one IP address and verifies the peer. Gives up after the transport's handshake
    /// timeout.
    fn dial(
        &self,
        addr: SocketAddr,
        expect: &Expect,
    ) -> impl Future<Output = Result<Self::Conn, NetError>>;

    /// Returns the IP addresses of a host name, or the last known ones if DNS fails or is slow.
    /// Never blocks the thread, and gives up after a few seconds.
    fn lookup(&self, name: &str) -> impl Future<Output = Result<Vec<IpAddr>, NetError>>;

    /// Returns the socket addresses that `address` resolves to, using [`Net::lookup`] for a name.
    fn resolve(
        &self,
        address: &Address,
    ) -> impl Future<Output = Result<Vec<SocketAddr>, NetError>> {
        async move {
            match address.repr() {
                Repr::Ip(address) => Ok(vec![*address]),
                Repr::Name(name, port) => {
                    let found = self.lookup(name).await?.into_iter();
                    Ok(found.map(|ip| SocketAddr::new(ip, *port)).collect())
                }
            }
        }
    }

    /// Resolves after `ms` milliseconds on the transport's own clock.
    fn delay(&self, ms: u64) -> impl Future<Output = ()>;

    /// Returns the local IP address from which this endpoint reaches `peer`, or `None` if there is
    /// no route.
    fn source_ip(&self, peer: SocketAddr) -> Option<IpAddr>;

    /// Waits for the next verified incoming connection, or returns `None` once the endpoint is
    /// closed. Handshakes run concurrently, so a slow peer does not delay others.
    fn accept(&self) -> impl Future<Output = Option<Self::Conn>>;

    /// Returns how often this endpoint's port has ignored new connections because it is overloaded.
    fn overloads(&self) -> u64 {
        0
    }

    /// The address that this endpoint listens on.
    fn local_addr(&self) -> SocketAddr;

    /// The versions that this node can speak, read and write. Each connection uses the newest
    /// version that both sides support.
    fn formats(&self) -> FormatRange;
}

/// A connection between two verified peers. Clones share the connection, which closes when the last
/// clone is dropped.
pub trait Conn: Clone + 'static {
    /// Sending half of a stream.
    type Send: SendStream;
    /// Receiving half of a stream.
    type Recv: RecvStream;

    /// The peer's identity, taken from its certificate.
    fn peer(&self) -> &Principal;

    /// Returns whether the peer got its certificate by logging in with a Kerberos ticket.
    fn peer_used_kerberos(&self) -> bool {
        false
    }

    /// When the certificate that the peer connected with expires, in seconds since the Unix epoch.
    fn peer_not_after_s(&self) -> Option<i64> {
        None
    }

    /// Returns how many times larger than configured the receive window of each stream is.
    fn window_factor(&self) -> usize {
        1
    }

    /// The peer's current address.
    fn remote_addr(&self) -> SocketAddr;

    /// The format version of all messages on this connection.
    fn version(&self) -> FormatVersion;

    /// Opens a stream. The peer sees it only after the first write.
    fn open(&self) -> impl Future<Output = Result<(Self::Send, Self::Recv), NetError>>;

    /// Waits for the peer to open a stream.
    fn accept(&self) -> impl Future<Output = Result<(Self::Send, Self::Recv), NetError>>;

    /// Closes the connection and all its streams immediately.
    fn close(&self, code: u64, reason: &str);

    /// Waits until the connection closes, and returns the reason.
    fn closed(&self) -> impl Future<Output = NetError>;

    /// Returns whether the connection has closed.
    fn is_closed(&self) -> bool;

    /// Returns the transport's estimate of the round-trip time, or `None` if it does not have one.
    fn round_trip(&self) -> Option<Duration> {
        None
    }

    /// Sets how many unread bytes the peer may have on all streams together.
    fn set_receive_window(&self, _bytes: usize) {}

    /// Returns the rate limiter for log messages about requests that this endpoint rejects. The
    /// limiter uses [`uptime`](crate::uptime) as its clock. `None` means that every rejection is
    /// logged. The simulator returns `None`, because its tests search the log for these messages.
    fn refusal_limit(&self) -> Option<Arc<LogLimit>> {
        None
    }
}

/// Sending half of an ordered, reliable stream. Dropping it without [`SendStream::finish`] resets
/// it.
pub trait SendStream: 'static {
    /// Sends `chunk`, waiting for flow-control credit as needed. The data is not copied outside the
    /// transport. Not cancel-safe: part of the chunk may already have been sent, so dropping the
    /// future leaves the stream unusable.
    fn write_chunk(&mut self, chunk: Bytes) -> impl Future<Output = Result<(), NetError>>;

    /// Like [`SendStream::write_chunk`], but sends several chunks in order. Each `Bytes` in
    /// `chunks` is left empty once it has been sent.
    fn write_chunks(&mut self, chunks: &mut [Bytes]) -> impl Future<Output = Result<(), NetError>>;

    /// Signals that no more data will be sent. Data that was already written is still delivered.
    fn finish(&mut self);

    /// Aborts the stream and discards any undelivered data.
    fn reset(&mut self, code: u64);
}

/// Receiving half of an ordered, reliable stream.
pub trait RecvStream: 'static {
    /// Reads up to `max` bytes in order, or returns `None` at the end of the stream. Cancel-safe.
    fn read_chunk(&mut self, max: usize) -> impl Future<Output = Result<Option<Bytes>, NetError>>;

    /// Reads the next bytes in order, preserving the boundaries between received chunks. Fills
    /// `pieces` from the front and returns the number of entries filled, or `None` at the end of
    /// the stream. Cancel-safe. For small chunks, this is cheaper than [`RecvStream::read_chunk`].
    ///
    /// # Panics
    /// Panics if `pieces` is empty.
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

    /// Asks the sender to stop sending, because the data is no longer needed.
    fn stop(&mut self, code: u64);
}
