//! The NameNode daemon. It drives the namesystem, the journal writer, and the failover controller,
//! which do no I/O themselves.
//!
//! A single task, the *role loop* ([`role`]), tails the journal as a standby, claims the journal
//! when this NameNode wins the election, catches up, serves, and starts over when it loses the
//! role. All other tasks only pass requests in and responses out. [`node::Node::turn`] is the only
//! place that executes the outputs of the namesystem and the journal writer.
//!
//! # Modules
//!
//! From the top layer to the bottom. A module imports only from modules listed below it.
//!
//! * `standalone`: the journal's write path alone, for benchmarks.
//! * `setup`: startup options that prepare or repair a NameNode, such as `-format`.
//! * `start`: assembles the components and starts their threads.
//! * `frontends`: accepts calls over QUIC and from the Hadoop front ends.
//! * `role`: the role loop, including tailing the journal and catching up.
//! * `checkpoint`: loads the namespace at startup, and saves and fetches images.
//! * `format_check`: opens the directory, unless the cluster's format is too old.
//! * `node`: the first shard's state, health checks, call dispatch, and event loop.
//! * `journal`: writes the edit log to JournalNodes or to a shared directory.
//! * `election`: the failover controller and the thread that renews the lease.
//! * `journal_latency`: how quickly each JournalNode responds.
//! * `calls`: tracks outstanding calls, and logs and sends their responses.
//! * `images`: stores, encodes, decodes, and transfers image files.
//! * `identity`: the namespace identity in the `VERSION` file.
//! * `connection`: connections to JournalNodes.
//! * `config`: NameNode settings.
//! * `audit`: formats and queues audit log lines.
//! * `error`: error types.
#![forbid(unsafe_code)]

mod audit;
mod calls;
mod checkpoint;
mod config;
mod connection;
mod election;
mod error;
mod format_check;
mod frontends;
mod identity;
mod images;
mod journal;
mod journal_latency;
mod node;
mod role;
mod setup;
mod standalone;
mod start;

pub use audit::{AuditLog, AuditText, ContextLimits};
pub use calls::accounts::{Account, Charge, Purpose, SMALL_REQUEST_BYTES, STALL_MS};
pub use calls::groups::PROBE_USER_PREFIX;
pub use calls::log::CallLog;
pub use calls::log::CallNotes;
pub use calls::log::ClientPeer;
pub use checkpoint::lending::{Loan, ViewBorrower, ViewRequests};
pub use checkpoint::{ImageContents, read_image};
pub use config::{
    GroupLookup, HaSettings, HostLookup, JournalnodePeer, KeySource, KmsSettings, MemoryUse,
    NamenodeConfig, NamenodePeer, PolicySource, PolicyState, Refreshes,
};
pub use election::lease_keeper::LeaseKeeper;
pub use election::peers::{PeerPort, PortCheck};
pub use election::stop::GracefulStop;
pub use error::{
    BootstrapError, ConvertError, EXIT_REFUSED, FetchError, FormatError, InitializeError,
    RecoverError, RollbackError, RunError,
};
pub use format_check::check_format;
pub use frontends::local::LocalCalls;
pub use frontends::local::LocalStream;
pub use frontends::local::StartFrontEnd;
pub use frontends::quic::Arrival;
pub use frontends::quic::receive;
pub use frontends::receive_window::USER_WINDOW_BYTES;
pub use hadal_config::config::OnFull;
pub use images::fetch::Description;
pub use images::fetch::Fetched;
pub use images::fetch::describe;
pub use images::fetch::fetch_image;
pub use images::loading::ImageLoading;
pub use images::loading::namesystem_of;
pub use images::saving::ImageSaving;
pub use journal::keeper::JournalKeeper;
pub use setup::bootstrap::Bootstrapped;
pub use setup::bootstrap::bootstrap_standby;
pub use setup::convert::{Converted, convert};
pub use setup::export::{FinalNamespace, ReadNamespaceError, final_namespace, recent_namespace};
pub use setup::first_start::{FirstStart, FirstStartError, first_start};
pub use setup::format::FormatOptions;
pub use setup::format::format;
pub use setup::import::{CheckedImport, ImportError};
pub use setup::initialize::Initialized;
pub use setup::initialize::initialize_shared_edits;
pub use setup::recover::Damage;
pub use setup::recover::Recovered;
pub use setup::recover::recover;
pub use setup::rollback::roll_back;
pub use standalone::StandaloneJournal;
pub use start::{Start, Threads, run, run_with};
pub use store_fsimage::image_name;
