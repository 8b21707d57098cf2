//! DataTransferProtocol on a DataNode: unmodified Hadoop clients write and read blocks.
//!
//! The server runs beside the DataNode and stores nothing itself. It speaks TCP to Hadoop's clients, and
//! [`hadal_proto::transfer`], the protocol of Hadal's clients, to the DataNode. A block that is written goes to this
//! node first, which forwards it to the others.
//!
//! Clients send the block tokens that a NameNode gave them, and the DataNode checks them. This server cannot tell who the
//! clients are, so whoever has a token can use it. [`Options::access`] limits where clients may come from.
//!
//! ```no_run
//! # async fn example(identity: &hadal_quic::Identity) -> Result<(), Box<dyn std::error::Error>> {
//! use hadal_hadoop_datanode::{Options, Server};
//! // The DataNode listens on UDP port 9866, this on the TCP port of that number.
//! let address = "127.0.0.1:9866".parse()?;
//! Server::bind(Options::new(address), identity).await?.run().await;
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

mod ack_book;
mod answer;
mod checksum;
mod chunker;
mod client;
mod datanode;
mod forward;
mod operations;
mod options;
mod parts;
mod probe;
mod read;
mod rpc;
mod server;
mod status;
mod target;
mod transfer;
mod waiting;
mod write;

pub use options::{Options, SuperuserCheck};
pub use server::{Server, StartError};
