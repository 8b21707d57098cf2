//! Decides what the balancer moves: from which DataNodes to which, how much, and which blocks (HDFS's `Balancer` and
//! `Dispatcher`). It is pure: `hadal balancer` carries the moves out.
//!
//! * [`plan`]: the tasks of one iteration, from how full the DataNodes are.
//! * [`Dispatch`]: the blocks to move for those tasks, with a limit on moves at a time. No DataNode gets a second replica of a
//!   block, no block is on fewer racks than before, and each move makes the DataNodes more even ([`Levels`]). So the balancer
//!   ends, and a second run finds nothing to do.
//!
//! Nothing here deletes a replica. A move is a copy with a hint which replica may go. Once the copy is reported, the NameNode
//! deletes one replica. So a block never has fewer good replicas than before, whatever happens meanwhile.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod dispatch;
mod levels;
mod plan;

pub use dispatch::{Candidate, Dispatch, Limits, Move};
pub use levels::Levels;
pub use plan::{NodeUsage, Plan, PlanOptions, Policy, Task, plan};
