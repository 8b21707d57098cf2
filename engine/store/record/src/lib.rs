//! Small durable records, and the checksum used for all durable data.
//!
//! A [`Record`] holds state that must never be left partially written, such as a promised epoch, an
//! accepted recovery or an identity. It fits in one block and is replaced atomically. A read
//! distinguishes three cases, because each needs different handling: the record was never written,
//! it is readable, or it was written but has been lost (see [`Contents`]).
#![forbid(unsafe_code)]

pub mod block;
pub mod checksum;
pub mod file;
mod record;
mod slot;

pub use record::{Contents, Record, RecordError, peek};
pub use slot::{PAYLOAD_MAX, SLOT_LEN};
