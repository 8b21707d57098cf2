//! Where streams come in: the QUIC listener, and the in-process entry point for the Hadoop front
//! ends.

pub(crate) mod local;
pub(crate) mod quic;
