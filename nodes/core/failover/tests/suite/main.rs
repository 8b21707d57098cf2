//! Tests for the controller and the grantor, covering individual rules, known counterexamples and
//! randomized runs with faults.
#![allow(
    unreachable_pub,
    reason = "these modules are only used within this test binary"
)]

mod durations;
mod explore;
mod fencing;
mod model;
mod notices;
mod roles;
mod table;
mod world;
