//! Runs a JournalNode as a process.

mod daemon;
mod http;
mod probes;

pub use daemon::{journalnode, lease_ttl_ms};
