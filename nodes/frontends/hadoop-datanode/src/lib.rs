//! The DataNode front end for Hadoop clients: DataTransferProtocol, ClientDatanodeProtocol and
//! short-circuit reads.
//!
//! The front end runs on the DataNode's shards and only translates between protocols. The first
//! shard accepts connections. When an operation refers to a block on another shard, the socket
//! moves to that shard, so block data never crosses threads.
//!
//! Clients present block tokens issued by a NameNode. Anyone who holds a token can use it.
//! [`Options::access`] restricts the addresses that clients may connect from, and
//! [`Options::transfer_sasl`] protects tokens and data on the network.
#![forbid(unsafe_code)]

mod ack_book;
mod checksum;
mod chunker;
mod client;
mod framer;
mod front_end;
mod handshake;
mod operations;
mod options;
mod parts;
mod probe;
mod protected;
mod read;
mod rpc;
mod server;
mod short_circuit;
mod slow_response;
mod status;
mod target;
mod transfer;
mod write;

pub use front_end::FrontEnd;
pub use options::{Options, SuperuserCheck};
pub use server::Server;
pub use short_circuit::DomainSocket;
