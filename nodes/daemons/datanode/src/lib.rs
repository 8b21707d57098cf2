//! The DataNode daemon, which executes the decisions of `hadal-blockpool` against the replica store
//! and the network. See `nodes/daemons/datanode/README.md` for an overview.
//!
//! A shard is a thread that owns a subset of the blocks and handles them all the way from its own
//! port to the disk:
//!
//! * `serve` accepts streams and hands each one to `receive`, `read`, or `calls`.
//! * Front ends for other protocols run on the same thread and reach these modules through
//!   `local_shard`.
//! * `shard` holds the replica store and the state that these modules share.
//!
//! The first shard also runs the `block_pool_service`, which manages the volumes and the NameNode
//! connections (`actors`, `answers`). The service sends closures to the shards (`jobs`), and the
//! shards send events back (`notice`, `handle_notices`). All shards share counters, budgets, and
//! keys (`common`). No module depends on a module that is closer to the network.
//!
//! With multiple nameservices, each has its own service and shards, but they share the same
//! threads, ports, and disks (`pools`).
#![forbid(unsafe_code)]

mod common;
mod config;
mod error;
mod frontends;
mod service;
mod shard;
mod start;
mod transfer;
mod volumes;

pub use config::{DatanodeConfig, NamenodeList, NamenodePeer};
pub use error::{EXIT_EPOCH_RECORD, EXIT_REFUSED, EXIT_VOLUMES_FAILED, RunError};
pub use frontends::local::LocalShard;
pub use hadal_blockpool::PipelineError;
pub use shard::short_circuit::LocalReads;
pub use start::{FirstShard, OtherShard, federated_shards, run, shards};
pub use transfer::read::BlockRead;
pub use transfer::upstream::AckSink;
pub use transfer::upstream::FrameSource;
pub use volumes::known::accept_volume;
