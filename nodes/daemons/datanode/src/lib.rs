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

mod actors;
mod admin;
mod answers;
mod background;
mod balance;
mod block_checksum;
mod block_pool_service;
mod calls;
mod closing;
mod commands;
mod common;
mod config;
mod copy;
mod downstream;
mod error;
mod eviction;
mod failed_volumes;
mod handle_notices;
mod heartbeat;
mod incoming;
mod info;
mod jobs;
mod kept_stamp;
mod known_volumes;
mod local;
mod local_shard;
mod notice;
mod pools;
mod read;
mod receive;
mod recovery;
mod reports;
mod restart_meta;
mod scanner;
mod serve;
mod shard;
mod shutdown;
mod start;
mod timeouts;
mod tokens;
mod trash;
mod upstream;
mod volumes;

pub use config::{DatanodeConfig, NamenodeList, NamenodePeer};
pub use error::{EXIT_EPOCH_RECORD, EXIT_REFUSED, EXIT_VOLUMES_FAILED, RunError};
pub use hadal_blockpool::PipelineError;
pub use known_volumes::accept_volume;
pub use local::LocalReads;
pub use local_shard::LocalShard;
pub use read::BlockRead;
pub use start::{FirstShard, OtherShard, federated_shards, run, shards};
pub use upstream::{AckSink, FrameSource};
