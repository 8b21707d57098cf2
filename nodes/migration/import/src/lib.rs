//! Takes over an HDFS cluster in place.
#![forbid(unsafe_code)]

pub mod accounting;
mod disks;
mod executor;
pub mod index;
pub mod namespace;
pub mod rehearsal;
pub mod sharing;
pub mod site;
pub mod takeover;
pub mod verify;

pub use store_hdfs::{durable, privilege};
