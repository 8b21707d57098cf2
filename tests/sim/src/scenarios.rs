//! The scenarios that the simulator can run.

pub(crate) mod cluster;
pub(crate) mod contention;
pub(crate) mod duel;
pub(crate) mod quic;
pub(crate) mod records;
pub(crate) mod rollout;
