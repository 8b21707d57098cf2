//! Accepts streams over QUIC and from the Hadoop front ends.

pub(crate) mod local;
pub(crate) mod quic;
