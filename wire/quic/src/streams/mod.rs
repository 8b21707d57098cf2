//! Calls, appends and reads, and the reuse of their connections.
//!
//! These modules are generic over [`hadal_env::Net`], so the same code runs over QUIC and in the
//! simulator.

pub mod answers;
pub mod append;
pub(crate) mod batch;
pub(crate) mod cached_stream;
pub(crate) mod call_frame;
pub mod calls;
pub mod code;
pub(crate) mod dial_log;
pub(crate) mod incoming;
pub(crate) mod liveness;
pub(crate) mod pool;
pub mod read;
pub(crate) mod reader;
pub(crate) mod refusals;
pub(crate) mod relay;
