//! The NameNode's block map. It tracks which blocks exist, where their replicas are, what must be
//! replicated or deleted, which DataNodes are alive, and which commands to send them. This is a
//! pure crate: the time, the random seed and the committed txid are all passed in as arguments. See
//! `README.md` in this directory for how it works.
//!
//! # How a namesystem drives it
//!
//! 1. At startup, call [`BlockManager::new`], then [`BlockManager::load`] for each block in the
//!    image, or [`BlockManager::load_remembered`] if the image also stores locations. [`Staged`]
//!    and [`Sorting`] do the same work on several threads. Next, follow step 2 for each replayed
//!    edit, and call [`BlockManager::start`] to begin safe mode accounting.
//! 2. For every applied edit, call the method that matches its effect on blocks
//!    ([`BlockManager::allocated`], [`BlockManager::committed`], [`BlockManager::completed`],
//!    [`BlockManager::updated`], [`BlockManager::reopened`], [`BlockManager::removed`],
//!    [`BlockManager::replication_changed`], [`BlockManager::moved`]). Then call
//!    [`BlockManager::applied`] with the updated counters. Every resulting effect is tagged with
//!    the edit's txid.
//! 3. Pass DataNode requests to [`BlockManager::handle_request`], along with the last txid known to
//!    be committed. A command is sent only after the edit that caused it is committed. If a
//!    deletion were sent earlier and its edit were then lost in a failover, a file that still
//!    exists would lose a replica.
//! 4. Call [`BlockManager::handle_timeout`] at the time returned by [`BlockManager::poll_timeout`],
//!    and call [`BlockManager::poll_event`] to get events to log.
//! 5. After each DataNode message, check [`BlockManager::datanodes_report_newer_metadata`]. If it returns
//!    true, the metadata is stale, and the namesystem must record that in the journal.
//! 6. On role changes, call [`BlockManager::become_active`] or [`BlockManager::become_standby`].
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod api;
mod backlog;
#[path = "manager/balance.rs"]
mod balance;
#[path = "datanodes/commands.rs"]
mod commands;
mod config;
#[path = "manager/requests.rs"]
mod datanodes;
mod decommission;
mod departures;
#[path = "reports/digest.rs"]
mod digest_reports;
#[path = "map/digests.rs"]
mod digests;
#[path = "map/entry.rs"]
mod entry;
#[path = "map/failed_copies.rs"]
mod failed_copies;
#[path = "group_table.rs"]
mod groups;
#[path = "map/helpers.rs"]
mod helpers;
#[path = "datanodes/impairments.rs"]
mod impairments;
#[path = "status/import.rs"]
mod import;
#[path = "status/lineage.rs"]
mod lineage;
#[path = "map/loading.rs"]
mod loading;
mod manager;
#[path = "map/merge.rs"]
mod merge;
#[path = "manager/metasave.rs"]
mod metasave;
#[path = "replication/moves.rs"]
mod moves;
#[path = "map/partition.rs"]
mod partition;
#[path = "datanodes/pipeline.rs"]
mod pipeline;
mod placement;
#[path = "placement/error.rs"]
mod placement_error;
mod recovery;
#[path = "map/redundancy.rs"]
mod redundancy;
#[path = "datanodes/refusals.rs"]
mod refused_datanodes;
#[path = "datanodes/registration.rs"]
mod registration;
#[path = "datanodes.rs"]
mod registry;
#[path = "map/remembered.rs"]
mod remembered;
#[path = "map/replicas.rs"]
mod replicas;
mod reports;
#[path = "replication.rs"]
mod rounds;
#[path = "status/safe_mode.rs"]
mod safe_mode;
#[path = "reports/session.rs"]
mod session;
#[path = "datanodes/slow_nodes.rs"]
mod slow_nodes;
#[path = "status/stale_metadata.rs"]
mod stale_metadata;
#[path = "manager/stats.rs"]
mod stats;
#[path = "manager/jobs.rs"]
mod steps;
#[path = "placement/demand.rs"]
mod storage_types;
#[path = "map/table.rs"]
mod table;
#[path = "map/under_construction.rs"]
mod under_construction;
#[path = "status/upgrade.rs"]
mod upgrade;
#[path = "map/view.rs"]
mod view;

pub use api::{BlockEvent, BlockStats, PlacementRequest, RecoveryError, StoredBlock};
pub use config::BlockConfig;
pub use decommission::{BlockingBlock, HostLists};
pub use entry::REPLICAS_MAX;
pub use groups::{ConversionPhase, Topology};
pub use helpers::{Helpers, Piece};
pub use lineage::Lineage;
pub use loading::{Sorted, Sorting, Staged};
pub use manager::BlockManager;
pub use pipeline::{PIPELINE_MAX, Pipeline};
pub use placement_error::{NotEnoughTargets, Reason, SkippedNodes};
pub use stale_metadata::DiscardedMetadata;
