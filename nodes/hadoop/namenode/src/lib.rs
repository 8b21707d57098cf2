//! Hadoop RPC on a NameNode, so that unmodified Hadoop clients can use `hdfs://` URIs.
//!
//! The server runs beside the NameNode and decides nothing itself. It speaks Hadoop RPC over TCP to Hadoop's clients,
//! and [`hadal_proto::client`], the protocol of Hadal's clients, to the NameNode. There it uses the node's certificate
//! and calls for the user that the client names. Where HDFS has another form of answer than Hadal, it is converted
//! here.
//!
//! ```no_run
//! # async fn example(identity: &hadal_quic::Identity) -> Result<(), Box<dyn std::error::Error>> {
//! use hadal_hadoop_namenode::{Options, Server};
//! // The NameNode nn1 listens on UDP port 8020, this on the TCP port of that number.
//! let options = Options::new("nn1", "127.0.0.1:8020".parse()?);
//! Server::bind(options, identity).await?.run().await;
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

mod answer;
mod cluster;
mod connection;
mod default_state;
mod input;
mod methods;
mod namenode;
mod namespace;
mod options;
mod rpc_call;
mod server;
mod small_protocols;
mod writing;

pub use options::{GroupLookup, Options};
pub use server::{Server, StartError};
