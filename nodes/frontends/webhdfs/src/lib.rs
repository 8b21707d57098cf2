//! WebHDFS (`/webhdfs/v1`), the HDFS REST API, for NameNodes and DataNodes.
//!
//! The server runs alongside a node on a tokio runtime and calls the client library with the node's
//! certificate. [`namenode()`] and [`datanode()`] build the routes, and [`serve`] serves them.
//! [`serve_secure`] adds HTTPS and Kerberos. Other routes can be merged in:
//!
//! ```no_run
//! # async fn example(options: hadal_webhdfs::Options) -> std::io::Result<()> {
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:9864").await?;
//! hadal_http::serve(listener, hadal_webhdfs::datanode(vec![options])).await;
//! # Ok(())
//! # }
//! ```
#![forbid(unsafe_code)]

mod attributes;
mod clients;
mod datanode;
mod datanodes;
mod delegation;
mod erasure;
mod json;
mod namenode;
mod namespace;
mod operation;
mod options;
mod quota;
mod request;
mod snapshot;
mod storage_policy;
mod transfer;

pub use datanode::datanode;
pub use hadal_hadoop::access::Access;
pub use namenode::namenode;
pub use options::{DataPath, Options};
