//! The DataNode daemon: carries out what `hadal-blockpool` decides, on the replica store and the network.
//! `nodes/daemons/datanode/README.md` explains it.
//!
//! A shard is a thread that owns a part of the blocks, and serves them from its own port to the disk:
//!
//! * `serve` accepts streams. `receive`, `read` or `calls` serves each of them.
//! * Front ends for other protocols run on the same thread, and reach these through `local_shard`.
//! * `shard` has what they share, and the replica store.
//!
//! The first shard also has the `block_pool_service`: the connections to the NameNodes (`actors`, `answers`), and the volumes. It sends
//! closures to all shards (`jobs`), and they tell it what happened (`notice`, `handle_notices`). All share counters, budgets and keys (`common`). No
//! module uses one that is nearer to the network.
//!
//! With several nameservices, each has a service and shards of its own, on the same threads, ports and disks (`pools`).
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
