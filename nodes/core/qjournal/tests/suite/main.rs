//! Quorum journal scenarios, run against the real state machines.
#![allow(
    unreachable_pub,
    reason = "these modules are private to one test binary"
)]

mod explore;
mod faults;
mod first_start;
mod journal;
mod learner;
mod model;
mod quorum;
mod tail;
mod world;
