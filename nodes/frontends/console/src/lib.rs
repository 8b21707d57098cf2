//! What operators see of the nodes: a web page, metrics, Hadoop's JMX beans and health checks.
//!
//! The routes run on the HTTP server beside a node, which also serves WebHDFS. They query the node through its
//! administrative interface, as operators do, so they cannot block it. [`namenode()`], [`datanode()`] and
//! [`journalnode()`] return the routes:
//!
//! | Path | What |
//! |---|---|
//! | `/` | the page |
//! | `/metrics` | OpenMetrics, for Prometheus |
//! | `/jmx` | numbers under the names that HDFS gives them |
//! | `/isActive` | 200 on the active NameNode, 405 on others |
//! | `/healthz` | 200 while the node is well, 503 when it is not |
//! | `/api/…` | what the page is made of; it may change with every version |
#![forbid(unsafe_code)]

mod access_control;
mod api;
mod assets;
mod datanode;
mod health;
mod history;
mod jmx;
mod journalnode;
mod json;
mod log;
mod metrics;
mod namenode;
mod node;
mod options;
mod process;
mod query;
mod snapshot;
mod watch;

pub use datanode::datanode;
pub use journalnode::journalnode;
pub use namenode::namenode;
pub use options::{Cluster, Member, Options, Setting};
