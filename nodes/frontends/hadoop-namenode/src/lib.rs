//! The NameNode's front end for Hadoop RPC, so that unmodified Hadoop clients can use `hdfs://` URIs.
//!
//! It runs on the NameNode's network shards and only translates: each call becomes a request of
//! [`hadal_proto::client`], made for the user that the client names, and goes to the namespace through the
//! same mailbox as the calls of native clients.
#![forbid(unsafe_code)]

mod answer;
mod buffers;
mod cluster;
mod connection;
mod default_state;
mod front_end;
mod methods;
mod namespace;
mod options;
mod rpc_call;
mod server;
mod small_protocols;
mod writing;

pub use front_end::FrontEnd;
pub use options::Options;
pub use server::Server;
