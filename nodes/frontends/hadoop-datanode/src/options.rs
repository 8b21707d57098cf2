//! The settings of the server.

use hadal_hadoop::access::Access;
use std::sync::Arc;

/// Says whether a user is a superuser, or why that is unknown. It may block.
pub type SuperuserCheck = Arc<dyn Fn(&str) -> Result<bool, String> + Send + Sync>;

/// Settings of a [`Server`](crate::Server).
#[derive(Clone)]
pub struct Options {
    /// Which clients are accepted. Data transfers state no user, so only the networks apply to them.
    pub access: Access,
    /// Who may make administrative calls. `None`: permissions are disabled, and everybody may.
    pub is_superuser: Option<SuperuserCheck>,
    /// Whether the process has begun to close its connections to other nodes.
    pub is_stopping: fn() -> bool,
    /// Whether complete blocks are durable on every node before the client gets the acknowledgement (HDFS:
    /// `dfs.datanode.synconclose`, off by default there).
    pub sync_on_close: bool,
    /// The DataNode's `datanode.stream_timeout`, in milliseconds. The server waits a little longer for a pipeline, so
    /// that the node next to the failed one reports first.
    pub stream_timeout_ms: u64,
    /// How long a client may read nothing, or pause within a packet, before it is dropped, in milliseconds (HDFS:
    /// `dfs.datanode.socket.write.timeout`).
    pub client_timeout_ms: u64,
    /// How long a new connection may wait with its first operation, in milliseconds.
    pub first_operation_ms: u64,
    /// How long it may wait with the next one, in milliseconds (HDFS: `dfs.datanode.socket.reuse.keepalive`).
    pub next_operation_ms: u64,
    /// The most connections. One host may have half of them.
    pub connections_max: usize,
    /// The most connections that wait without an operation. Above that, those that have waited longest are closed.
    pub waiting_max: usize,
    /// Memory for packets over 1 MiB, for all clients together, in bytes.
    pub large_packets: usize,
}

impl Default for Options {
    /// HDFS's timeouts.
    fn default() -> Self {
        Self {
            access: Access::default(),
            is_superuser: Some(Arc::new(|_| Ok(false))),
            is_stopping: || false,
            sync_on_close: true,
            stream_timeout_ms: 60_000,
            client_timeout_ms: 480_000,
            first_operation_ms: 60_000,
            next_operation_ms: 4_000,
            connections_max: 16_384,
            waiting_max: 1024,
            large_packets: 256 << 20,
        }
    }
}
