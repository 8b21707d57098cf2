//! The audit log, which has one line per user operation in HDFS's format.
//!
//! The thread that sends a response adds the line to [`AuditLog`]. Another thread adds the
//! timestamp and writes the line to a file.

mod context;
mod event;
mod queue;

pub use context::ContextLimits;
pub(crate) use event::{AuditEvent, AuditUser, Origin};
pub use queue::{AuditLog, AuditText};
