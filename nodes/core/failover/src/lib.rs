//! Decides which NameNode is active. Pure state machines: no clock, no disk, no network. `README.md` explains the protocol.
//!
//! * [`Grantor`]: the JournalNode's side. It grants the lease, and grants nothing for a while after its start.
//! * [`controller`]: the NameNode's side: election, renewal, hand-over, health, operators' commands.
//! * [`fence`]: the steps of `haadmin -failover`.
//!
//! The lease keeps two NameNodes from serving at the same time. The epoch of the quorum journal keeps two from writing, even if
//! the lease failed. Neither replaces the other.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod controller;
pub mod fence;
mod grantor;

pub use controller::{
    ActiveHint, Command, CommandError, CommandId, Controller, ControllerConfig, LEASE_TTL_MS,
    Output, RENEW_INTERVAL_MS, StepDownReason,
};
pub use grantor::{Grantor, GrantorConfig, Voter};
