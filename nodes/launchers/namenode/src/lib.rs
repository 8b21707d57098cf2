//! Runs a NameNode as a process.

pub mod audit;
mod client_racks;
mod daemon;
mod hadoop;
pub mod helpers;
mod hosts;
mod http;
mod kms;
mod listed_names;
mod probes;
mod proxy_users;
pub mod ranger;

pub use daemon::{cpus, namenode, namenode_config};
