//! The operator's view of the nodes: a web UI, metrics, Hadoop's JMX beans, and health checks.
//!
//! The routes run on each node's HTTP server, which also serves WebHDFS. They cannot block the
//! node, because they query it through its admin interface like any other client. [`namenode()`],
//! [`datanode()`], and [`journalnode()`] return the routes:
//!
//! | Path | Description |
//! |---|---|
//! | `/` | the web UI |
//! | `/metrics` | OpenMetrics, for Prometheus |
//! | `/jmx` | metrics under their HDFS names |
//! | `/conf`, `/logLevel`, `/topology` | as in HDFS |
//! | `/imagetransfer` | the namespace as an HDFS image, from [`image_transfer()`] |
//! | `/isActive` | 200 on the active NameNode, 405 on the others |
//! | `/healthz` | 200 if the node is healthy, 503 if it is not |
//! | `/readyz` | 200 if a rolling restart can move on to the next node, 503 if it must wait |
//! | `/api/…` | the data for the web UI, which may change in any version |
#![forbid(unsafe_code)]

mod access_control;
mod api;
mod assets;
mod datanode;
mod health;
mod history;
mod history_file;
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
mod service_acl;
mod servlets;
mod session;
mod snapshot;
mod usage;
mod watch;

pub use datanode::{ActivitySource, FlushSource, datanode};
pub use journalnode::{DiskProblemSource, journalnode};
pub use namenode::namenode;
pub use options::{Cluster, Member, Options, Profile, Setting, SuperuserCheck};
pub use servlets::image_transfer::{BorrowedNamespace, NamespaceSource, image_transfer};
