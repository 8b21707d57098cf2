//! Black-box tests of the block manager, from the perspective of a namesystem and its DataNodes.

mod balance;
mod barrier;
mod costs;
mod datanodes;
mod decommission;
mod digest;
mod failed_copies;
mod fairness;
mod groups;
mod impairments;
mod import;
mod maintenance;
mod placement;
mod recovery;
mod redundancy;
mod reports;
mod restart;
mod safe_mode;
mod slow_nodes;
mod states;
mod steps;
mod storage_types;
mod suspects;
mod upgrade;
mod windows;
mod world;
