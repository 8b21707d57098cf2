//! Options for the client and for individual file operations.

use hadal_datastream::{FailoverOptions, ReadFrom, ReplaceOptions};
use hadal_env::Address;
use hadal_proto::client::{ProxiedUser, REPLICATION_POLICY};
use hadal_proto::erasure::EcPolicy;
use std::net::IpAddr;

/// The name and address of a NameNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodeAddress {
    /// The node ID, such as `nn1`. It must match the name in the NameNode's certificate.
    pub name: String,
    /// The address on which the NameNode accepts QUIC connections. A host name is resolved again
    /// for every new connection.
    pub address: Address,
}

/// Client configuration. Use [`ClientOptions::new`] to start from the defaults.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientOptions {
    /// All NameNodes of the nameservice. Must not be empty.
    pub namenodes: Vec<NamenodeAddress>,
    /// How calls to the NameNodes are retried and failed over.
    pub failover: FailoverOptions,
    /// Which NameNodes serve namespace reads. Defaults to the active NameNode.
    pub read_from: ReadFrom,
    /// How often to run [`msync`](crate::DistributedFileSystem::msync) automatically when reading
    /// from observers or standbys, in milliseconds.
    ///
    /// Before each read, the client runs an msync if the last msync is older than this. `Some(0)`
    /// runs an msync before every read. `None`, the default, runs one only before the first read.
    /// Corresponds to `dfs.client.failover.observer.auto-msync-period` in HDFS.
    pub auto_msync_ms: Option<u64>,
    /// The number of data bytes per packet when writing a block. Defaults to 1 MiB, which is also
    /// the maximum.
    pub packet_bytes: u32,
    /// The maximum number of unacknowledged bytes in flight when writing a block. Must be at least
    /// one packet. Defaults to 8 MiB. In a striped file, each internal block has its own window.
    pub write_window_bytes: usize,
    /// How long a block stream may go without an acknowledgment before it is considered failed, in
    /// milliseconds. Defaults to 30 seconds.
    pub stream_timeout_ms: u64,
    /// How long a reader waits for a replica before it also requests the data from another one, in
    /// milliseconds. `None` disables hedged reads. Defaults to 200 ms.
    ///
    /// Corresponds to `dfs.client.hedged.read.threshold.millis` in HDFS.
    pub hedged_read_threshold_ms: Option<u64>,
    /// How long a writer waits for a DataNode that has announced a restart, in milliseconds.
    /// Defaults to 30 seconds.
    ///
    /// The writer waits only if the DataNode is the only one in the pipeline or runs on this
    /// client's host. Corresponds to `dfs.client.datanode-restart.timeout` in HDFS.
    pub datanode_restart_timeout_ms: u64,
    /// The address of this client's host, if known. DataNodes on that host are preferred. If this
    /// is `None` and the NameNodes have host names, the client uses the address from which it
    /// reaches them.
    pub host: Option<IpAddr>,
    /// How long `close` waits for the last block's replicas to be reported to the NameNode, in
    /// milliseconds. Defaults to 60 seconds.
    pub close_timeout_ms: u64,
    /// When and how failed DataNodes in a write pipeline are replaced.
    pub replacement: ReplaceOptions,
    /// Whether every DataNode must sync a finished block to disk before acknowledging the end of
    /// the block. Defaults to `true`.
    pub sync_on_close: bool,
    /// How long a connection may be silent before it is considered lost, in milliseconds. Defaults
    /// to 10 seconds.
    pub connection_timeout_ms: u32,
    /// A fixed UDP payload size in bytes, used as both the initial and the maximum datagram size.
    /// With `None`, the default, the size adapts to the network path (see
    /// `hadal_quic::TransportOptions`).
    pub mtu: Option<u16>,
    /// Whether to use short-circuit reads, which read blocks directly from the files of local
    /// DataNodes that allow it. Defaults to `true`.
    pub local_reads: bool,
    /// The size in bytes of the file range that each block location request covers. Defaults to 10
    /// GiB.
    pub locations_span: u64,
    /// The user on whose behalf the client acts. Needed when the client runs inside a node, because
    /// a node's certificate does not name a user.
    pub proxied: Option<ProxiedUser>,
}

impl ClientOptions {
    /// Returns the default options for a nameservice with the given NameNodes, specified as
    /// `(name, address)` pairs.
    pub fn new<N: Into<String>, A: Into<Address>>(
        namenodes: impl IntoIterator<Item = (N, A)>,
    ) -> Self {
        Self {
            namenodes: namenodes
                .into_iter()
                .map(|(name, address)| NamenodeAddress {
                    name: name.into(),
                    address: address.into(),
                })
                .collect(),
            failover: FailoverOptions::default(),
            read_from: ReadFrom::Active,
            auto_msync_ms: None,
            packet_bytes: 1 << 20,
            write_window_bytes: 8 << 20,
            stream_timeout_ms: 30_000,
            hedged_read_threshold_ms: Some(200),
            datanode_restart_timeout_ms: 30_000,
            host: None,
            close_timeout_ms: 60_000,
            replacement: ReplaceOptions::default(),
            sync_on_close: true,
            connection_timeout_ms: 10_000,
            mtu: None,
            local_reads: true,
            locations_span: 10 << 30,
            proxied: None,
        }
    }
}

/// Options for [`DistributedFileSystem::create`](crate::DistributedFileSystem::create).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateOptions {
    /// The file's permission bits. They are used as given, so the caller must apply any umask.
    /// Defaults to `0o644`.
    pub permission: u16,
    /// The permission bits before the umask was applied. If the directory has a default ACL, they
    /// are used instead of `permission`. Defaults to `None`.
    pub unmasked: Option<u16>,
    /// Whether to replace an existing file. Defaults to `false`.
    pub overwrite: bool,
    /// Whether to fail if there is no existing file to replace. Defaults to `false`.
    pub must_exist: bool,
    /// Whether to create missing parent directories. Defaults to `true`.
    pub create_parent: bool,
    /// The replication factor, or `None` to use the cluster's default.
    pub replication: Option<u16>,
    /// The block size in bytes, or `None` to use the cluster's default.
    pub block_size: Option<u64>,
    /// Whether to allocate the first block together with the file, which saves one NameNode call.
    /// Defaults to `false`.
    ///
    /// Use this only if you will write data right away. If the writer dies, lease recovery has to
    /// search for the block, and closing the file without writing anything costs an extra call to
    /// release the block.
    pub first_block: bool,
    /// Whether and how to stripe the file, or `None` to use the directory's policy.
    pub ec_policy: Option<EcChoice>,
}

impl Default for CreateOptions {
    fn default() -> Self {
        Self {
            permission: 0o644,
            unmasked: None,
            overwrite: false,
            must_exist: false,
            create_parent: true,
            replication: None,
            block_size: None,
            first_block: false,
            ec_policy: None,
        }
    }
}

/// The layout of a new file, which overrides its directory's erasure coding policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EcChoice {
    /// Replicated blocks, which support `hflush`, `hsync`, append and truncate.
    Replicated,
    /// Striped groups. The policy must be enabled.
    Policy(EcPolicy),
}

impl EcChoice {
    pub(crate) fn policy_name(self) -> String {
        match self {
            Self::Replicated => REPLICATION_POLICY.into(),
            Self::Policy(policy) => policy.to_string(),
        }
    }
}

/// Options for [`DistributedFileSystem::append`](crate::DistributedFileSystem::append).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppendOptions {
    /// Whether to start a new block even if the last block is not full. Defaults to `false`.
    /// Appending to a striped file requires this.
    pub new_block: bool,
}

/// How to handle a pipeline setup failure in an append that keeps the block's generation stamp.
/// Tests use this to imitate other HDFS clients.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeepStamp {
    /// Recover the pipeline under a new generation stamp, as hdfs-native does.
    OrRecover,
    /// Close the file at its old length and fail, as the Go client does.
    OrClose,
}

/// Additional actions for [`DfsOutputStream::hsync_with`](crate::DfsOutputStream::hsync_with) to
/// take after making the data durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncOptions {
    /// Whether to record the new length on the NameNode, so that it appears in the file's status.
    pub update_length: bool,
    /// Whether to end the current block, so that subsequent writes go to a new block.
    pub end_block: bool,
}
