//! What it takes to run any node as a process: its configuration, certificate, ports and signals.
//!
//! The node crates are generic over their environment so that they can run in the simulator. Each
//! role has a launcher that instantiates it for the real environment. They are separate crates, so
//! that they compile in parallel.

pub mod bind;
pub mod data_dirs;
pub mod descriptors;
pub mod groups;
pub mod hadoop;
pub mod host_names;
pub mod http;
pub mod https;
pub mod import;
pub mod lists;
pub mod pinning;
pub mod process;
pub mod rack;
pub mod rule_hosts;
pub mod security;
pub mod service_acls;

pub use hadal_client_core::principal::{default_realm, host_name};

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
