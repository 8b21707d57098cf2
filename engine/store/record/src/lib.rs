//! Small durable records, and the checksum everything durable uses.
//!
//! A [`Record`] holds what a node must never forget in part: a promised epoch, an accepted recovery, an identity. It
//! fits into one block and is replaced as a whole. A read tells three cases apart, because each needs a different
//! reaction: never written, readable, and written but lost ([`Contents`]).
#![forbid(unsafe_code)]

pub mod block;
pub mod checksum;
mod record;
mod slot;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use record::{Contents, Record, RecordError, peek};
pub use slot::{Decision, PAYLOAD_MAX, Pair, RECOVERY, Row, SLOT_LEN, Take, Why};
