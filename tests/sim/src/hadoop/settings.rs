//! The part of a Java client's configuration that the simulated client follows.

use hadal_config::hadoop_clients::{DATANODES, FAILOVER};

/// The default of `dfs.client.socket-timeout`.
pub(super) const SOCKET_TIMEOUT_MS: u64 = 60_000;

/// The settings that `hadal client-config` writes.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub(crate) socket_timeout_ms: u64,
    pub(crate) rpc_timeout_ms: u64,
    /// The shortest pipeline that a writer continues with if it cannot replace a DataNode.
    pub(crate) pipeline_min: usize,
}

impl Settings {
    /// Reads them from the tables that the command uses.
    #[must_use]
    pub fn generated() -> Self {
        let number = |name: &str| -> u64 {
            let mut properties = FAILOVER.iter().chain(DATANODES);
            let (_, value) = properties.find(|it| it.0 == name).expect(name);
            // In a failover proxy, a leading variable expands to 0.
            let digits = value.split_once('}').map_or(*value, |it| it.1);
            digits.parse().expect(name)
        };
        let defaults = hadal_config::Config::default().client;
        Self {
            socket_timeout_ms: number("dfs.client.socket-timeout"),
            rpc_timeout_ms: number("ipc.client.rpc-timeout.ms"),
            pipeline_min: defaults.replace_datanode_min_replication as usize,
        }
    }
}
