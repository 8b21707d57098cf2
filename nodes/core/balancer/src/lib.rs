//! Decides which blocks the balancer moves, and between which DataNodes (HDFS's `Balancer` and
//! `Dispatcher`). This is a pure crate: `hadal balancer` performs the moves.
//!
//! * [`plan`] computes the tasks for one iteration from DataNode utilization.
//! * [`Dispatch`] picks the blocks for those tasks and limits the number of concurrent moves. No
//!   DataNode gets a second replica of a block, no block ends up on fewer racks, and every move
//!   improves the balance ([`Levels`]). As a result, the balancer always terminates, and a second
//!   run finds nothing to do.
//!
//! This crate never deletes a replica. A move is a copy plus a hint about which replica to remove,
//! and the NameNode deletes a replica only after the new one is reported. A move therefore never
//! reduces the number of good replicas, no matter what fails along the way.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod dispatch;
mod levels;
mod plan;

pub use dispatch::{Candidate, Dispatch, Limits, Move};
pub use levels::Levels;
pub use plan::{NodeUsage, Plan, PlanOptions, Policy, Task, plan};
