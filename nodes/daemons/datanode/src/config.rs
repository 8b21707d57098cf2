//! The settings of a DataNode. `nodes/launcher` makes them from the configuration file.

use hadal_blockpool::{ActorConfig, ScannerConfig};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use store_replica::StoreOptions;

/// A NameNode to serve.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodePeer {
    /// Node id, the name in its certificate.
    pub name: String,
    /// Its QUIC address.
    pub address: SocketAddr,
}

/// Reads again which NameNodes the nameservice of this name has, for `dfsadmin -refreshNamenodes`. The error says what is wrong with the
/// configuration.
pub type NamenodeList = std::rc::Rc<dyn Fn(&str) -> Result<Vec<NamenodePeer>, String>>;

/// Settings of a DataNode for one nameservice.
#[derive(Clone, Debug)]
pub struct DatanodeConfig {
    /// Node id, the name in its certificate.
    pub name: String,
    /// The nameservice that it serves with them. Empty if that has no name.
    pub nameservice: String,
    /// Data directories, one storage each.
    pub dirs: Vec<PathBuf>,
    /// A directory on another disk, where it also remembers its volumes. So it notices when all its disks are missing.
    pub state_dir: Option<PathBuf>,
    /// Address of the first shard, as others connect to it. Shard k listens on that port plus k.
    pub address: SocketAddr,
    /// How many shards it has, at least one.
    pub shards: u16,
    /// Address of the HTTP server, if there is one.
    pub http_address: Option<SocketAddr>,
    /// Rack, `/default-rack` unless configured.
    pub rack: String,
    /// All NameNodes of the nameservice.
    pub namenodes: Vec<NamenodePeer>,
    /// Periods and limits of heartbeats and reports.
    pub actor: ActorConfig,
    /// Settings of the replica store.
    pub store: StoreOptions,
    /// Settings of the scanners.
    pub scanner: ScannerConfig,
    /// Volumes that may fail before the process ends (HDFS `dfs.datanode.failed.volumes.tolerated`, default 0). It always ends when
    /// the last one fails.
    pub failed_volumes_tolerated: u32,
    /// How long a peer of a block stream may take to answer before it counts as failed.
    pub stream_timeout_ms: u64,
    /// Limit of open block streams (writes, reads, copies). Further ones are refused (HDFS
    /// `dfs.datanode.max.transfer.threads`).
    pub streams_max: u32,
    /// After a restart for an upgrade, writers can continue their open replicas if it took no longer than this.
    pub restart_replica_expiration_ms: u64,
    /// If a write or flush takes longer, this node tells the writer that it is slow. 0: never.
    pub slow_write_ms: u64,
    /// Bytes per second that the balancer may use, until a NameNode orders another limit. At least 1.
    pub balance_bytes_per_s: u64,
    /// The share of each volume's time, in percent, that copies of lost replicas, copies for the balancer and scans get while clients
    /// use this DataNode. 100: no limit.
    pub background_percent: u8,
    /// Limit of copies for the balancer that run at once, as source or target. Further ones are refused.
    pub balance_moves_max: u32,
    /// Whether clients need a token of a NameNode to access a block.
    pub block_tokens: bool,
    /// Software version, for `dfsadmin -report`.
    pub software: String,
}

/// The directory of the replica store in a data directory.
pub(crate) fn volume_dir(dir: &Path) -> PathBuf {
    dir.join("current")
}
