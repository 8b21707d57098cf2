//! The tests that run in the simulator. They share one binary, because each binary would compile
//! the client library and the daemons again.

mod addresses;
mod client_failover;
mod datanode;
mod ha;
mod hadoop;
mod quic;
mod streams;
mod world;
