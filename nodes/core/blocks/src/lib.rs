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
//!
//! # Layers
//!
//! Each module imports only the modules listed after it.
//!
//! * `manager`: the public API, the routing of calls, and the scheduler for background work.
//! * `stop_check`: finds the blocks that depend on DataNodes that an operator wants to stop.
//! * `decommission`: recounts and checks the blocks of DataNodes that leave service.
//! * `departures`: removes the replicas of dead DataNodes and failed storages.
//! * `replication`: works through the replication queues.
//! * `groups`: reviews, repairs and restores erasure coding groups.
//! * `transfers`: starts a transfer within the DataNodes' windows.
//! * `recovery`: plans and starts block recoveries.
//! * `reports`: the protocols for incremental, full and digest reports.
//! * `sweeps`: cleans up after a demotion, and after changes of racks or storage types.
//! * `backlog`: the deferred parts of large edits.
//! * `editor`: changes blocks, and applies the effects to the layers below.
//! * `locations`: where readers find a block.
//! * `reader`: queries that combine the layers below.
//! * `placement`: chooses storages for new replicas.
//! * `group_table`: erasure coding groups and their counters.
//! * `map`: blocks, replicas, digests and replication queues.
//! * `datanodes`: DataNodes, storages, racks and queued commands.
//! * `status`: the role, the applied edits, safe mode, upgrades and other histories.
//! * `schedule`: timers, wait lists, requests for background work, and its budget.
//! * `events`: the queue of events for the driver.
//! * `api`: arguments, results and events.
//! * `config`: settings.

#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod api;
mod backlog;
mod config;
mod datanodes;
mod decommission;
mod departures;
mod editor;
mod events;
mod group_table;
mod groups;
mod locations;
mod manager;
mod map;
mod placement;
mod reader;
mod recovery;
mod replication;
mod reports;
mod schedule;
mod status;
mod stop_check;
mod sweeps;
mod transfers;

pub use api::{BlockEvent, BlockStats, PlacementRequest, RecoveryError, StoredBlock, ZoneExposure};
pub use config::{BlockConfig, PlacementPolicy};
pub use datanodes::{HostLists, PIPELINE_MAX, Pipeline, Topology};
pub use decommission::{BlockingBlock, Shortage, StrandedSearch};
pub use group_table::ConversionPhase;
pub use manager::{BlockManager, MetasaveCursor};
pub use map::{Helpers, Piece, REPLICAS_MAX, Sorted, Sorting, Staged};
pub use placement::{NotEnoughTargets, Reason, SkippedNodes};
pub use status::{DiscardedMetadata, Lineage, SafeModeHistory};
pub use stop_check::StopCheck;
