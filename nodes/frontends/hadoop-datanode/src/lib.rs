//! The DataNode's front end for Hadoop's clients: DataTransferProtocol, ClientDatanodeProtocol and
//! short-circuit reads.
//!
//! It runs on the DataNode's shards, and only translates. The first shard accepts connections. When
//! an operation names a block of another shard, the socket moves there, so a block's bytes never
//! change threads.
//!
//! Clients send the block tokens that a NameNode gave them. They are not authenticated, so anyone who
//! has a token can use it. [`Options::access`] limits where clients may come from.
#![forbid(unsafe_code)]

mod ack_book;
mod checksum;
mod chunker;
mod client;
mod framer;
mod front_end;
mod operations;
mod options;
mod parts;
mod probe;
mod read;
mod rpc;
mod server;
mod short_circuit;
mod status;
mod target;
mod transfer;
mod waiting;
mod write;

pub use front_end::FrontEnd;
pub use options::{Options, SuperuserCheck};
pub use server::Server;
pub use short_circuit::DomainSocket;
