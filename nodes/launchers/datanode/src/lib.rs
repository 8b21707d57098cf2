//! Runs a DataNode as a process.

mod daemon;
mod disk_host;
mod domain_socket;
mod hadoop;
mod http;
pub mod write_buffers;

pub use daemon::{accept_volumes, check_settings, datanode, datanode_shards};
