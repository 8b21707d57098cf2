//! The NameNode's block map: which blocks exist, where their replicas are, what must be copied or deleted, which
//! DataNodes are alive and which commands they get. It is pure: time, the random seed and the committed txid are
//! arguments. `README.md` in this directory explains how it works.
//!
//! # How a namesystem drives it
//!
//! 1. Start-up: [`BlockManager::new`], then [`BlockManager::load`] for each block of the image, or
//!    [`BlockManager::load_remembered`] if the image also has its locations. [`Staged`] and [`Sorting`] do that on several
//!    threads. Then the methods of step 2 for each replayed edit, and [`BlockManager::start`]: safe mode begins to count.
//! 2. For every applied edit: the method of what it does to blocks ([`BlockManager::allocated`],
//!    [`BlockManager::committed`], [`BlockManager::completed`], [`BlockManager::updated`], [`BlockManager::reopened`],
//!    [`BlockManager::removed`], [`BlockManager::replication_changed`], [`BlockManager::moved`]), then
//!    [`BlockManager::applied`] with the counters after it. Every effect these cause carries the edit's txid.
//! 3. DataNodes: [`BlockManager::handle_request`], with the txid known to be committed. A command leaves only when the
//!    edit that caused it is committed: if that edit were lost in a failover, a deletion would have destroyed a replica
//!    of a file that still exists.
//! 4. [`BlockManager::handle_timeout`] at [`BlockManager::poll_timeout`]; [`BlockManager::poll_event`] for what to log.
//! 5. [`BlockManager::datanodes_know_newer`] after each message of a DataNode: if it is true, the metadata were set back, and
//!    the namesystem journals that.
//! 6. Role changes: [`BlockManager::become_active`], [`BlockManager::become_standby`].
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod api;
mod backlog;
mod balance;
mod commands;
mod config;
mod datanodes;
mod decommission;
mod departures;
mod digest_reports;
mod digests;
mod entry;
mod failed_copies;
mod helpers;
mod loading;
mod manager;
mod merge;
mod metasave;
mod partition;
mod pipeline;
mod placement;
mod placement_error;
mod recovery;
mod redundancy;
mod refused_datanodes;
mod registration;
mod registry;
mod remembered;
mod replicas;
mod reports;
mod rounds;
mod safe_mode;
mod session;
mod set_back;
mod slow_nodes;
mod stats;
mod steps;
mod table;
mod under_construction;
mod upgrade;
mod view;

pub use api::{BlockEvent, BlockStats, PlacementRequest, RecoveryError, StoredBlock};
pub use config::BlockConfig;
pub use decommission::{HeldBlock, HostLists};
pub use entry::REPLICAS_MAX;
pub use helpers::{Helpers, Piece};
pub use loading::{Sorted, Sorting, Staged};
pub use manager::BlockManager;
pub use pipeline::{PIPELINE_MAX, Pipeline};
pub use placement_error::{LeftOut, NotEnoughTargets, Reason};
pub use set_back::GivenUpMetadata;
