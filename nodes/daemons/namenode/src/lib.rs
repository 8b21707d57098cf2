//! The NameNode daemon. It drives the namesystem, the journal writer and the failover controller, which do no I/O themselves.
//!
//! One task, the *role loop* ([`role`]), follows the journal as a standby, claims it when this NameNode wins the election,
//! catches up, serves, and starts over when it loses the role. All other tasks only pass requests in and answers out.
//! [`node::Node::turn`] is the one place where outputs of the namesystem and the journal writer are carried out.
#![forbid(unsafe_code)]

mod active_role;
mod answers;
mod audit;
mod awaiting_role;
mod bootstrap;
mod call_log;
mod call_times;
mod calls;
mod catch_up;
mod checkpoint;
mod checkpointer;
mod client_calls;
mod config;
mod connection;
mod controller;
mod dispatch;
mod edit_log;
mod election;
mod error;
mod fair_share;
mod fetch;
mod format;
mod groups;
mod health;
mod history;
mod identity;
mod images;
#[cfg(test)]
mod images_tests;
mod initialize;
mod journal_keeper;
mod lease_keeper;
mod links;
mod loading;
mod local_calls;
mod mailbox;
mod member;
mod metasave;
mod node;
mod open_call;
mod outbox;
mod peers;
mod recover;
mod role;
mod rollback;
mod rollback_image;
mod saving;
mod segments;
mod serve;
mod shared;
mod shared_writer;
mod start;
mod tail;
mod tokens;
mod transfer;
mod turn;
mod upgrade;
mod upload;

pub use audit::{AuditLog, AuditText};
pub use bootstrap::{Bootstrapped, bootstrap_standby};
pub use call_log::{CallLog, CallNotes, ClientPeer};
pub use call_times::CallTimes;
pub use checkpoint::{ImageContents, read_image};
pub use config::{
    GroupLookup, HaSettings, HostLookup, JournalnodePeer, NamenodeConfig, NamenodePeer, Refreshes,
};
pub use error::{
    BootstrapError, EXIT_REFUSED, FetchError, FormatError, InitializeError, RecoverError,
    RollbackError, RunError,
};
pub use fetch::{Description, Fetched, describe, fetch_image};
pub use format::{FormatOptions, format};
pub use initialize::{Initialized, initialize_shared_edits};
pub use journal_keeper::JournalKeeper;
pub use lease_keeper::LeaseKeeper;
pub use loading::{ImageLoading, namesystem_of};
pub use local_calls::{LocalCalls, LocalStream, StartFrontEnd};
pub use recover::{Damage, Recovered, recover};
pub use rollback::roll_back;
pub use saving::ImageSaving;
pub use serve::{Arrival, receive};
pub use start::{Start, Threads, run, run_with};
pub use store_fsimage::image_name;
