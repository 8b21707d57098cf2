//! The NameNode daemon. It drives the namesystem, the journal writer, and the failover controller,
//! which do no I/O themselves.
//!
//! A single task, the *role loop* ([`role`]), tails the journal as a standby, claims the journal
//! when this NameNode wins the election, catches up, serves, and starts over when it loses the
//! role. All other tasks only pass requests in and responses out. [`node::Node::turn`] is the only
//! place that executes the outputs of the namesystem and the journal writer.
#![forbid(unsafe_code)]

mod audit;
mod calls;
mod checkpoint;
mod config;
mod connection;
mod election;
mod error;
mod frontends;
mod identity;
mod images;
mod journal;
mod node;
mod role;
mod setup;
mod start;

pub use audit::{AuditLog, AuditText};
pub use calls::latency::CallTimes;
pub use calls::log::CallLog;
pub use calls::log::CallNotes;
pub use calls::log::ClientPeer;
pub use checkpoint::{ImageContents, read_image};
pub use config::{
    GroupLookup, HaSettings, HostLookup, JournalnodePeer, NamenodeConfig, NamenodePeer, Refreshes,
};
pub use election::lease_keeper::LeaseKeeper;
pub use error::{
    BootstrapError, EXIT_REFUSED, FetchError, FormatError, InitializeError, RecoverError,
    RollbackError, RunError,
};
pub use frontends::local::LocalCalls;
pub use frontends::local::LocalStream;
pub use frontends::local::StartFrontEnd;
pub use frontends::quic::Arrival;
pub use frontends::quic::receive;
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
pub use setup::format::FormatOptions;
pub use setup::format::format;
pub use setup::initialize::Initialized;
pub use setup::initialize::initialize_shared_edits;
pub use setup::recover::Damage;
pub use setup::recover::Recovered;
pub use setup::recover::recover;
pub use setup::rollback::roll_back;
pub use start::{Start, Threads, run, run_with};
pub use store_fsimage::image_name;
