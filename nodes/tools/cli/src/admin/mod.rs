//! The admin tools: `dfsadmin`, `haadmin`, `fsck`, `balancer` and `debug`.

pub(crate) mod access;
pub(crate) mod balancer;
pub(crate) mod bucket;
pub(crate) mod crypto;
pub(crate) mod debug;
pub(crate) mod dfsadmin;
pub(crate) mod ec;
pub(crate) mod fsck;
pub(crate) mod haadmin;
pub(crate) mod init;
pub(crate) mod keys;
pub(crate) mod mover;
pub(crate) mod nodes;
pub(crate) mod share;
pub(crate) mod snapshots;
pub(crate) mod storagepolicies;
pub(crate) mod tool;
pub(crate) mod top;
