//! A DataNode's decision logic: which NameNode to obey, what to report to each NameNode and when,
//! and what can be acknowledged on a block stream. This is a pure crate, with no clock, sockets or
//! files. See `nodes/daemons/datanode/README.md` for the rules.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod ack_tracker;
pub mod actor;
pub mod cell_crcs;
mod crc_math;
pub mod disk_turns;
pub mod drain;
mod error_reports;
pub mod fingerprints;
pub mod flushes;
pub mod group;
pub mod isolation;
pub mod offer_service;
pub mod opened;
pub mod pauses;
pub mod pending_reports;
pub mod readiness;
pub mod receiver;
pub mod recent_latency;
pub mod recovery;
pub mod scanner;
pub mod schedule;
pub mod sharing;
pub mod stream_budget;

pub use actor::{Actor, ActorConfig, ActorOutput, Failure};
pub use disk_turns::WorkClass;
pub use isolation::Isolation;
pub use offer_service::{Admission, ClaimOutcome, IdentityError, OfferService};
pub use opened::OpenedBlocks;
pub use pending_reports::PendingReports;
pub use receiver::{BlockReceiver, PipelineError};
pub use recent_latency::RecentLatency;
pub use scanner::{BlockScanner, ScannerConfig};
pub use schedule::ReportSchedule;
