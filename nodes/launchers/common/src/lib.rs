//! Runs nodes as processes, turning a configuration into a daemon that runs until SIGTERM.
//!
//! The node crates are generic over their environment so that they can run in the simulator. This
//! crate instantiates them for the real environment, so that all binaries and tests share a single
//! instantiation.

mod audit;
mod bind;
mod client_racks;
mod data_dirs;
mod datanode;
mod descriptors;
mod disk_host;
mod domain_socket;
pub mod export;
pub mod groups;
mod hadoop;
pub mod helpers;
mod host_names;
mod hosts;
mod http;
mod https;
pub mod import;
mod journalnode;
mod kms;
mod listed_names;
mod namenode;
mod preflight;
mod probes;
mod process;
mod proxy_users;
mod rack;
mod ranger;
mod rule_hosts;
mod security;
mod service_acls;
mod startup_options;
pub mod write_buffers;

pub use audit::AuditLines;
pub use bind::{bind_address, datanode_bind_address};
pub use data_dirs::data_dirs;
pub use datanode::{accept_volumes, datanode, datanode_shards};
pub use hadal_client_core::principal::{default_realm, host_name};
pub use journalnode::journalnode;
pub use namenode::namenode;
pub use preflight::{check_settings, preflight};
pub use process::{apply_disk_backend, endpoint, transport};
pub use rack::datanode_rack;
pub use security::{
    datanode_principal, http_principal, name_rules, namenode_login, namenode_principal, reachable,
};
pub use service_acls::read_policy;
pub use startup_options::{
    FormatArgs, bootstrap_standby, convert, first_start, format, initialize_shared_edits, prompt,
    recover, roll_back,
};

use std::path::PathBuf;

/// Selects the configuration and the node for a daemon command.
#[derive(Clone, Debug, Default)]
pub struct NodeArgs {
    /// The path to the configuration file.
    pub config: Option<PathBuf>,
    /// The node ID. May be omitted if the configuration lists only one node with this role.
    pub id: Option<String>,
    /// Configuration overrides from the command line, as key-value pairs.
    pub set: Vec<(String, String)>,
}
