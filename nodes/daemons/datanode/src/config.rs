//! DataNode settings, which `nodes/launchers` builds from the configuration file.

use futures_util::future::LocalBoxFuture;
use hadal_admission::ServiceAcls;
use hadal_blockpool::{ActorConfig, ScannerConfig};
use hadal_env::{Address, IoWatch};
use hadal_proto::admin::SettingChange;
use hadal_proto::storage::StorageType;
use std::any::Any;
use std::path::{Path, PathBuf};
use store_replica::StoreOptions;

/// A NameNode to serve.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodePeer {
    /// The node ID, which is also the name in the NameNode's certificate.
    pub name: String,
    /// The NameNode's QUIC address.
    pub address: Address,
}

/// Reloads the NameNodes of the named nameservice for `dfsadmin -refreshNamenodes`. On failure,
/// returns a description of the configuration error.
pub type NamenodeList =
    std::rc::Rc<dyn Fn(String) -> LocalBoxFuture<'static, Result<Vec<NamenodePeer>, String>>>;

/// What a DataNode needs from its process in order to manage its disks.
pub trait DiskHost {
    /// Prepares the process to use a data directory, or explains why it must not. The future may
    /// wait for the disk, but must not block the thread. `watch` shows whether the disk is hung.
    fn admit(
        &self,
        _dir: &Path,
        _watch: &IoWatch,
    ) -> LocalBoxFuture<'_, Result<Admission, String>> {
        Box::pin(async { Ok(Admission::default()) })
    }

    /// Reloads the configuration for `dfsadmin -reconfig`. Returns the disks, and the other
    /// settings that have changed since startup.
    ///
    /// # Errors
    /// Describes what is wrong with the configuration.
    fn reload(&self) -> LocalBoxFuture<'_, Result<Reloaded, String>>;
}

/// The result of [`DiskHost::reload`].
pub type Reloaded = (Vec<DiskConfig>, Vec<SettingChange>);

/// Permission to use a data directory.
#[derive(Default)]
pub struct Admission {
    /// The namespace IDs of the imports from HDFS that were rolled back in the directory.
    pub left_imports: Vec<u64>,
    /// Dropped once the DataNode has stopped using the directory.
    pub guard: Option<Box<dyn Any + Send>>,
}

/// One entry of `datanode.dirs`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskConfig {
    /// The data directory of each nameservice, in order. The first one identifies the disk.
    pub dirs: Vec<PathBuf>,
    /// The type that the NameNodes are told.
    pub storage_type: StorageType,
}

/// A DataNode's settings for one nameservice.
#[derive(Clone, Debug)]
pub struct DatanodeConfig {
    /// The node ID, which is also the name in the DataNode's certificate.
    pub name: String,
    /// The nameservice that these settings apply to. Empty if the nameservice is unnamed.
    pub nameservice: String,
    /// The data directories at startup, each of which holds one storage.
    pub dirs: Vec<PathBuf>,
    /// The type of each directory in `dirs`. Directories beyond the end of this list are DISK.
    pub storage_types: Vec<StorageType>,
    /// A directory on a separate disk that holds an extra copy of the volume list. This lets the
    /// DataNode detect missing volumes even if all of its data disks are missing.
    pub state_dir: Option<PathBuf>,
    /// The buffers that each volume has to itself on each shard, in bytes, in addition to the
    /// shard's pool. They keep the volume working while a hung disk ties up the pool.
    pub volume_buffer_bytes: usize,
    /// The address at which others reach the first shard. Shard k listens on this port plus k. A
    /// wildcard stands for the address from which this DataNode reaches the NameNodes.
    pub address: Address,
    /// The host name that block locations show.
    pub host_name: String,
    /// The number of shards. At least 1.
    pub shards: u16,
    /// Address of the HTTP server, if there is one.
    pub http_address: Option<Address>,
    /// The DataNode's rack. Defaults to `/default-rack`.
    pub rack: String,
    /// All NameNodes of the nameservice.
    pub namenodes: Vec<NamenodePeer>,
    /// Intervals and limits for heartbeats and reports.
    pub actor: ActorConfig,
    /// Replica store settings.
    pub store: StoreOptions,
    /// Block scanner settings.
    pub scanner: ScannerConfig,
    /// The number of volumes that may fail without stopping the process (HDFS
    /// `dfs.datanode.failed.volumes.tolerated`, default 0). The process always exits when the last
    /// volume fails.
    pub failed_volumes_tolerated: u32,
    /// How long a disk may go without making progress before its volume counts as hung, in
    /// milliseconds. 0 disables the check.
    pub disk_timeout_ms: u64,
    /// The interval between checks that other DataNodes are reachable, in milliseconds. 0 disables
    /// the check.
    pub peer_check_interval_ms: u64,
    /// How long to wait for the peer on a block stream to respond before considering it failed.
    pub stream_timeout_ms: u64,
    /// The maximum number of open block streams (writes, reads, and transfers). Additional streams
    /// are rejected (HDFS `dfs.datanode.max.transfer.threads`).
    pub streams_max: u32,
    /// The memory for connections and open streams, on all shards.
    pub stream_memory_bytes: usize,
    /// The memory for the receive windows of writers, on all shards.
    pub window_memory_bytes: usize,
    /// The memory for the frames and buffers of streams, on all shards.
    pub buffer_memory_bytes: usize,
    /// The receive window of a QUIC stream, in bytes.
    pub stream_window: usize,
    /// How long writers can still resume their open replicas after a restart for an upgrade, in
    /// milliseconds. If the restart takes longer, the replicas cannot be resumed.
    pub restart_replica_expiration_ms: u64,
    /// If a write or flush takes longer than this many milliseconds, the DataNode reports itself as
    /// slow to the writer. 0 disables these reports.
    pub slow_write_ms: u64,
    /// The balancer bandwidth in bytes per second, until a NameNode sets a different limit. At
    /// least 1.
    pub balance_bytes_per_s: u64,
    /// The percentage of each volume's I/O time that re-replication, balancer moves, and scans may
    /// use while clients are using this DataNode. 100 means no limit.
    pub background_percent: u8,
    /// The maximum number of concurrent balancer moves, as either source or target. Additional
    /// moves are rejected.
    pub balance_moves_max: u32,
    /// Whether clients need a token from a NameNode to access a block.
    pub block_tokens: bool,
    /// The operators and hosts that may send commands.
    pub service_acls: ServiceAcls,
    /// The software version shown by `dfsadmin -report`.
    pub software: String,
}

impl DatanodeConfig {
    /// Returns the interval between ticks of a disk's [`IoWatch`], in milliseconds.
    pub(crate) fn disk_tick_ms(&self) -> u64 {
        self.disk_timeout_ms.div_ceil(IoWatch::TICKS_PER_TIMEOUT)
    }
}

/// Returns the replica store's directory inside a data directory.
pub fn volume_dir(dir: &Path) -> PathBuf {
    dir.join("current")
}
