//! The transport between Hadal processes.
//!
//! These modules are generic over [`hadal_env::Net`], so the same code runs over QUIC and in the
//! simulator:
//! * [`calls`] and [`answers`]: calls that are multiplexed and pipelined over one long-lived
//!   stream.
//! * [`append`]: streams that carry ordered, checksummed frames in one direction and
//!   acknowledgments in the other.
//! * [`read`]: a single request, followed by a stream of frames in response.
//! * [`accept`]: accepts streams from a peer after checking their prelude and the peer's role.
//! * [`ConnectionPool`] and [`CachedStream`]: reuse connections and call streams, respectively.
//! * [`Liveness`]: distinguishes a silent DataNode from a slow one.
//!
//! These modules implement the real network:
//! * [`transport`]: [`hadal_env::Net`] on top of quinn's state machines. It always uses mutual TLS
//!   1.3 and never uses 0-RTT.
//! * [`Limit`]: a limit on connections, with its metrics and its log line.
//! * [`host`]: this host's resolver, routes and address families.
//! * [`identity`]: this process's certificates, which may change at runtime.
//! * [`pki`]: the cluster CA that issues, renews and revokes certificates.
//! * [`login`]: the short-lived certificates that NameNodes issue to Kerberos users.
//!
//! No future in this crate holds thread-bound state across an await point, so every future is
//! `Send` as long as the transport's streams are.
#![forbid(unsafe_code)]

mod certificates;
mod endpoint;
mod streams;

pub use certificates::identity::{Identity, IdentityError, WeakIdentity};
pub use certificates::login::{AttestationError, LoginKey};
pub use certificates::pki::{ClusterCa, IssuedCertificate, PkiError, Validity};
pub use certificates::renewal::holders;
pub use certificates::{identity, login, pki};
pub use endpoint::conn::open_connections;
pub use endpoint::connection_counts::{ConnectionCounts, CountedConnection};
pub use endpoint::large_packets::{large_packet_bytes, large_packet_fallbacks};
pub use endpoint::limit::{Limit, LimitUsage};
pub use endpoint::path_stats::PathStats;
pub use endpoint::route::{QuicConn, QuicRecv, QuicSend};
pub use endpoint::transport::{LaneSocket, QuicNet, TransportError, TransportOptions};
pub use endpoint::{host, in_process, transport};
pub use streams::answers::{CallRequests, CallStream, PendingWake, Responder};
pub use streams::append::{
    AckReceiver, AckSender, AppendReceiver, AppendSender, Frame, FrameReceiver, StreamError,
    open_append,
};
pub use streams::batch::{SmallBlock, send_batch};
pub use streams::cached_stream::CachedStream;
pub use streams::calls::{CallClient, CallError};
pub use streams::dial_log::{DialLog, STARTUP_GRACE_MS};
pub use streams::incoming::{Incoming, accept, admit, refused_streams};
pub use streams::liveness::{Liveness, STALL_MS};
pub use streams::pool::{ConnectionPool, OpenedPipeline, PEER_EVICTION_PERIOD_MS};
pub use streams::read::{ReadResponder, open_read};
pub use streams::relay::{Relayed, Requests};
pub use streams::{answers, append, calls, code, read};
