//! Decides which NameNode is active. This crate consists of pure state machines, with no clock,
//! disk or network access. See `README.md` for the protocol.
//!
//! * [`Grantor`] is the JournalNode's side. It grants the lease, except during a quiet period after
//!   startup.
//! * [`controller`] is the NameNode's side. It handles elections, renewals, handovers, health
//!   checks and operator commands.
//! * [`Reachability`] judges from the JournalNodes' probes whether clients can connect.
//! * [`fence`] implements the steps of `haadmin -failover`.
//! * [`stop_check`] decides whether NameNodes and JournalNodes can be stopped.
//! * [`zone_check`] applies those rules to the loss of each availability zone.
//!
//! The lease prevents two NameNodes from serving at the same time. The quorum journal's epoch
//! prevents two from writing, even if the lease fails. Both mechanisms are needed.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod controller;
pub mod fence;
mod grantor;
mod reachability;
pub mod stop_check;
mod timing;
pub mod zone_check;

pub use controller::{
    ActiveHint, Command, CommandError, CommandId, Condition, Controller, ControllerConfig,
    LEASE_TTL_MS, Output, RENEW_INTERVAL_MS, SafeMode, StepDownReason, takeover_obstacle,
};
pub use grantor::{Grantor, GrantorConfig, Voter};
pub use reachability::{PROBE_TIMEOUT_MS, Reachability};
pub use timing::{LeaseFit, LeaseTiming, SILENCE_MS};
