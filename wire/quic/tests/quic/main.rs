//! The transport over real loopback UDP. What is generic also runs over connections in memory.

mod append;
mod calls;
mod common;
mod decode;
mod endpoint;
mod flow_control;
mod identity;
mod lanes;
mod memory;
mod renewal;
mod roles;
mod trust;
