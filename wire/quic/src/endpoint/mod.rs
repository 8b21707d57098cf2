//! The real network: [`hadal_env::Net`] on top of quinn's state machines.

pub(crate) mod congestion;
pub(crate) mod conn;
pub(crate) mod connection_counts;
pub(crate) mod driver;
pub mod host;
pub mod in_process;
pub(crate) mod lane;
pub(crate) mod large_packets;
pub(crate) mod limit;
pub(crate) mod listen;
pub(crate) mod options;
pub(crate) mod path_stats;
pub(crate) mod route;
pub(crate) mod stateless_reset;
pub mod transport;
