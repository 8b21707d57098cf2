//! The audit log: one line for each operation of a user, in HDFS's format.
//!
//! The thread that sends an answer puts the line into [`AuditLog`]. Another thread adds the time and writes it to a file.

mod event;
mod queue;

pub(crate) use event::{Asker, AuditEvent, Origin};
pub use queue::{AuditLog, AuditText};
