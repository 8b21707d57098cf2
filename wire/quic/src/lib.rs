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

pub mod answers;
pub mod append;
mod cached_stream;
mod call_frame;
pub mod calls;
mod certificate;
pub mod code;
mod congestion;
mod conn;
mod connection_counts;
mod connections;
mod credentials;
mod dial_log;
mod driver;
pub mod host;
mod https;
pub mod identity;
pub mod in_process;
mod incoming;
mod lane;
mod large_packets;
mod limit;
mod listen;
mod liveness;
pub mod login;
mod options;
mod path_stats;
pub mod pki;
mod pool;
pub mod read;
mod reader;
mod refusals;
mod relay;
mod reloader;
mod renewal;
mod revocation;
mod route;
mod stateless_reset;
mod tls;
pub mod transport;

pub use answers::{CallRequests, CallStream, PendingWake, Responder};
pub use append::{
    AckReceiver, AckSender, AppendReceiver, AppendSender, Frame, FrameReceiver, StreamError,
    open_append,
};
pub use cached_stream::CachedStream;
pub use calls::{CallClient, CallError};
pub use conn::open_connections;
pub use connection_counts::{ConnectionCounts, CountedConnection};
pub use dial_log::{DialLog, STARTUP_GRACE_MS};
pub use identity::{Identity, IdentityError, WeakIdentity};
pub use incoming::{Incoming, accept, admit, refused_streams};
pub use large_packets::{large_packet_bytes, large_packet_fallbacks};
pub use limit::{Limit, LimitUsage};
pub use liveness::{Liveness, STALL_MS};
pub use login::{AttestationError, LoginKey};
pub use path_stats::PathStats;
pub use pki::{ClusterCa, IssuedCertificate, PkiError, Validity};
pub use pool::{ConnectionPool, OpenedPipeline, PEER_EVICTION_PERIOD_MS};
pub use read::{ReadResponder, open_read};
pub use relay::{Relayed, Requests};
pub use renewal::holders;
pub use route::{QuicConn, QuicRecv, QuicSend};
pub use transport::{LaneSocket, QuicNet, TransportError, TransportOptions};
