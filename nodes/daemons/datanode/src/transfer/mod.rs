//! The data path: receives, serves, copies and recovers blocks on the shard that owns them.

pub(crate) mod admission;
mod batch;
pub(crate) mod block_checksum;
pub(crate) mod calls;
mod catch_up;
pub(crate) mod closing;
pub(crate) mod copy;
pub(crate) mod downstream;
pub(crate) mod group;
pub(crate) mod group_checksum;
pub(crate) mod incoming;
pub(crate) mod kept_stamp;
mod patches;
pub(crate) mod read;
mod read_memory;
pub(crate) mod receive;
pub(crate) mod recovery;
pub(crate) mod relocate;
mod reopening;
mod repair;
mod stages;
pub(crate) mod truncate_copy;
pub(crate) mod upstream;
pub(crate) mod write_memory;
