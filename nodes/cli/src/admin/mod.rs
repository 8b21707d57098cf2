//! The admin tools: `dfsadmin`, `haadmin`, `fsck`, `balancer` and `debug`.

mod datanode;
pub(crate) mod debug;
pub(crate) mod dfsadmin;
pub(crate) mod dfsadmin_help;
mod fence;
mod fetch_image;
pub(crate) mod haadmin;
mod replica_files;
mod report;
mod rolling_upgrade;
