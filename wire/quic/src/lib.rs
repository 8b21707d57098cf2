//! The transport between processes of Hadal.
//!
//! These modules are generic over [`hadal_env::Net`], so the same code runs over QUIC and in the simulator:
//! * [`calls`] and [`answers`]: calls, multiplexed and pipelined over one long-lived stream.
//! * [`append`]: ordered streams of checksummed frames one way, acknowledgements the other.
//! * [`read`]: one request, a stream of frames back.
//! * [`incoming`]: streams that a peer opened, after their prelude and role were checked.
//! * [`ConnectionPool`]: connections that are kept for the next stream; [`KeptStream`]: a call stream that is kept for the next call.
//!
//! The real network:
//! * [`transport`]: [`hadal_env::Net`] on quinn's state machines, mutual TLS 1.3 always, 0-RTT never.
//! * [`identity`]: the certificates of this process, which may change while it runs; [`pki`]: the cluster CA that issues,
//!   renews and revokes them.
//!
//! No future here holds anything bound to a thread across an await. So with a transport whose streams are `Send`,
//! every future is `Send`.
#![forbid(unsafe_code)]

pub mod answers;
pub mod append;
mod call_frame;
pub mod calls;
mod certificate;
pub mod code;
mod conn;
mod connection_counts;
mod connections;
mod credentials;
mod driver;
pub mod identity;
pub mod in_process;
mod incoming;
mod kept_stream;
mod lane;
mod listen;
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
pub use calls::{CallClient, CallError};
pub use connection_counts::{ConnectionCounts, CountedConnection};
pub use identity::{Identity, IdentityError};
pub use incoming::{Incoming, accept, admit, refused_streams};
pub use kept_stream::KeptStream;
pub use path_stats::PathStats;
pub use pki::{ClusterCa, IssuedCertificate, PkiError, Validity};
pub use pool::{ConnectionPool, OpenedPipeline};
pub use read::{ReadResponder, open_read};
pub use relay::{Relayed, Requests};
pub use renewal::holders;
pub use route::{QuicConn, QuicRecv, QuicSend};
pub use transport::{LaneSocket, QuicNet, TransportError, TransportOptions};
