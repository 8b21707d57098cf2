//! Runs nodes as processes: from a configuration to a daemon that runs until SIGTERM.
//!
//! The crates of the nodes are generic over their environment, for the simulator. This crate instantiates them for
//! the real one, once for all programs and tests.

mod audit;
mod client;
mod datanode;
mod domain_socket;
pub mod groups;
mod hadoop;
mod helpers;
mod host_names;
mod hosts;
mod http;
mod journalnode;
mod namenode;
mod process;
mod proxy_users;
mod startup_options;
mod watch;

pub use audit::AuditLines;
pub use client::client_options;
pub use datanode::{accept_volumes, datanode, datanode_shards};
pub use journalnode::journalnode;
pub use namenode::namenode;
pub use process::{endpoint, transport};
pub use startup_options::{
    FormatArgs, bootstrap_standby, format, initialize_shared_edits, recover, roll_back,
};

use std::path::PathBuf;

/// Which configuration and node a daemon command refers to.
#[derive(Clone, Debug, Default)]
pub struct NodeArgs {
    /// Configuration file.
    pub config: Option<PathBuf>,
    /// Node id. May be omitted if the file names only one node of the role.
    pub id: Option<String>,
    /// Keys set on the command line.
    pub set: Vec<(String, String)>,
}
