//! Where calls come in: QUIC listeners, and the in-process entry point for the Hadoop front ends.

pub(crate) mod client_calls;
pub(crate) mod local;
pub(crate) mod mailbox;
pub(crate) mod metasave;
pub(crate) mod quic;
