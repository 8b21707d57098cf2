//! The tests that run in the simulator. They share one binary, because each binary would compile
//! the client library and the daemons again.

mod addresses;
mod client_failover;
mod datanode;
mod erasure;
mod ha;
mod hadoop;
mod quic;
mod streams;
mod world;

/// Replaces the system allocator, which would take about 10% of the run time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
