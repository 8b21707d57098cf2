//! Transport tests over real loopback UDP. The generic code is also tested over in-memory
//! connections, and large packets over a simulated link.

mod append;
mod calls;
mod common;
mod decode;
mod endpoint;
mod flow_control;
mod identity;
mod lanes;
mod large_packets;
mod link;
mod memory;
mod renewal;
mod roles;
mod trust;
