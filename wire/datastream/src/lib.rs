//! The client's decision logic, free of I/O: how a block stream recovers from failed DataNodes,
//! which replica to read next, which NameNode to try next, and how long to keep retrying.
//!
//! This crate has no clock, sockets or checksums. The driver (`wire/client-core`) supplies the time and
//! the data, and owns the connections.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod avoided;
pub mod block_stream;
pub mod failover;
pub mod hedging;
pub mod observers;
pub mod packet;
pub mod read_ahead;
pub mod replacement;
pub mod replica_choice;
pub mod seek_window;
pub mod striped_read;
pub mod striped_write;
pub mod suspects;
mod unacked;

pub use avoided::AvoidedNodes;
pub use block_stream::{BlockStream, PipelineError, Recovery};
pub use failover::{Failover, FailoverOptions, FinalError, Verdict};
pub use hedging::Hedging;
pub use observers::{Observers, ReadFrom};
pub use packet::{Packet, Packetizer};
pub use read_ahead::ReadAhead;
pub use replacement::{REPLACEMENT_TRIES_MAX, ReplaceOptions, ReplacePolicy, SlowNodes};
pub use replica_choice::ReplicaChoice;
pub use seek_window::SeekWindow;
pub use striped_read::{MemberBuffer, StripeRead};
pub use striped_write::Striper;
pub use suspects::SuspectReplicas;
