//! Options for the client and for individual file operations.

use crate::encryption::KeySource;
use crate::error::ClientError;
use hadal_config::config::{self, ReplaceDatanode};
use hadal_config::search::search_paths;
use hadal_config::{Config, Period};
use hadal_datastream::{FailoverOptions, ReadFrom, ReplaceOptions, ReplacePolicy};
use hadal_env::Address;
use hadal_kms::Login;
use hadal_proto::client::{
    CallerContext, ProxiedUser, REPLICATION_POLICY, ReplicaTarget, ServerDefaults,
};
use hadal_proto::object::Header;
use hadal_proto::staging::{Destination, FileOptions};
use hadal_quic::host;
use hadal_types::BlockId;
use std::net::IpAddr;

const PACKET_MAX: u32 = 1 << 20;

/// The name and address of a NameNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodeAddress {
    /// The node ID, such as `nn1`. It must match the name in the NameNode's certificate.
    pub name: String,
    /// The address on which the NameNode accepts QUIC connections. A host name is resolved again
    /// for every new connection.
    pub address: Address,
}

/// A function that is called with a user and a number of bytes.
#[derive(Clone)]
#[expect(clippy::type_complexity, reason = "this is the type's name")]
pub struct LocalReadMeter(pub std::sync::Arc<dyn Fn(&ProxiedUser, u64) + Send + Sync>);

impl std::fmt::Debug for LocalReadMeter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("LocalReadMeter").finish_non_exhaustive()
    }
}

/// Client configuration. The defaults are those of the `[client]` settings.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// All NameNodes of the nameservice. Must not be empty.
    pub namenodes: Vec<NamenodeAddress>,
    /// How calls to the NameNodes are retried and failed over.
    pub failover: FailoverOptions,
    /// Which NameNodes serve namespace reads.
    pub read_from: ReadFrom,
    /// How often to run [`msync`](crate::Dfs::msync) automatically when reading
    /// from observers or standbys, in milliseconds.
    ///
    /// Before each read, the client runs an msync if the last msync is older than this. `Some(0)`
    /// runs an msync before every read. `None`, the default, runs one only before the first read.
    /// Corresponds to `dfs.client.failover.observer.auto-msync-period` in HDFS.
    pub auto_msync_ms: Option<u64>,
    /// The number of data bytes per packet when writing a block, at most 1 MiB.
    pub packet_bytes: u32,
    /// The maximum number of unacknowledged bytes in flight when writing a block. Must be at least
    /// one packet. In a striped file, each internal block has its own window.
    pub write_window_bytes: usize,
    /// How long a block stream may go without an acknowledgment before it is considered failed, in
    /// milliseconds.
    pub stream_timeout_ms: u64,
    /// How long a reader waits for a replica before it also requests the data from another one, in
    /// milliseconds. `None` disables hedged reads.
    ///
    /// Corresponds to `dfs.client.hedged.read.threshold.millis` in HDFS.
    pub hedged_read_threshold_ms: Option<u64>,
    /// How long a writer waits for a DataNode that has announced a restart, in milliseconds.
    ///
    /// The writer waits only if the DataNode is the only one in the pipeline or runs on this
    /// client's host. Corresponds to `dfs.client.datanode-restart.timeout` in HDFS.
    pub datanode_restart_timeout_ms: u64,
    /// The address of this client's host, if known. DataNodes on that host are preferred. If this
    /// is `None` and the NameNodes have host names, the client uses the address from which it
    /// reaches them.
    pub host: Option<IpAddr>,
    /// How long `close` waits for the last block's replicas to be reported to the NameNode, in
    /// milliseconds.
    pub close_timeout_ms: u64,
    /// When and how failed DataNodes in a write pipeline are replaced.
    pub replacement: ReplaceOptions,
    /// Whether every DataNode must sync a finished block to disk before acknowledging the end of
    /// the block.
    pub sync_on_close: bool,
    /// How long a connection may be silent before it is considered lost, in milliseconds.
    pub connection_timeout_ms: u32,
    /// A fixed UDP payload size in bytes, used as both the initial and the maximum datagram size.
    /// With `None`, the default, the size adapts to the network path (see
    /// `hadal_quic::TransportOptions`).
    pub mtu: Option<u16>,
    /// Whether blocks may travel in QUIC packets that span several datagrams.
    pub large_packets: bool,
    /// Whether to use short-circuit reads, which read blocks directly from the files of local
    /// DataNodes that allow it.
    pub local_reads: bool,
    /// Learns of the local reads that a node makes for its users, which no DataNode sees.
    pub local_read_meter: Option<LocalReadMeter>,
    /// Whether to connect to DataNodes by host name instead of by IP address.
    pub use_datanode_hostname: bool,
    /// The label for this client's calls in the audit log and in traces.
    pub caller_context: Option<Box<CallerContext>>,
    /// Where the keys of encrypted files come from.
    pub keys: KeySource,
    /// The size in bytes of the file range that each block location request covers.
    pub locations_span: u64,
    /// The user on whose behalf the client acts. Needed when the client runs inside a node, because
    /// a node's certificate does not name a user.
    pub proxied: Option<ProxiedUser>,
    /// The bytes that all streams share for read-ahead and write windows.
    pub memory_budget: usize,
    /// The maximum number of UDP sockets, or 0 to derive it from the runtime's threads.
    pub sockets: u16,
    /// The maximum number of blocks that a [`PartReader`](crate::PartReader) reads at once.
    pub parallel_blocks: u16,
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
            ..Self::from_settings(&Config::default()).expect("the default settings are valid")
        }
    }

    /// Returns the options for the nameservice that `config` describes.
    ///
    /// # Errors
    /// Returns [`ClientError::Setup`] if a value is invalid or no NameNode is configured.
    pub fn from_config(config: &Config) -> Result<Self, ClientError> {
        let Some(first) = config.cluster.namenodes.first() else {
            let paths = search_paths();
            let paths: Vec<_> = paths.iter().map(|it| it.to_string_lossy()).collect();
            return Err(ClientError::Setup(format!(
                "no NameNode is configured (cluster.namenodes is empty): set HADAL_CONFIG to a configuration file, or put the configuration in {}. {}",
                paths.join(" or "),
                crate::login::HOW_TO_JOIN
            )));
        };
        Ok(Self {
            // DataNodes on this host register this same source address.
            host: first.address.socket_addr().and_then(host::source_ip),
            ..Self::from_settings(config)?
        })
    }

    /// Returns where this client reaches the shard of `node` that owns `block`, or `None` if the
    /// address is malformed.
    pub(crate) fn address_of(&self, node: &ReplicaTarget, block: BlockId) -> Option<Address> {
        let address = node.address_for(block)?;
        if self.use_datanode_hostname {
            return format!("{}:{}", node.host(), address.port()).parse().ok();
        }
        Some(address.into())
    }

    fn from_settings(config: &Config) -> Result<Self, ClientError> {
        let (client, cluster) = (&config.client, &config.cluster);
        let Ok(packet_bytes @ 1..=PACKET_MAX) = u32::try_from(client.packet_size.0) else {
            let message = "client.packet_size must be between 1 byte and 1 MiB";
            return Err(ClientError::Setup(message.into()));
        };
        let namenodes = cluster.namenodes.iter().map(|member| NamenodeAddress {
            name: member.id.clone(),
            address: member.address.clone(),
        });
        Ok(Self {
            namenodes: namenodes.collect(),
            failover: FailoverOptions {
                window_ms: client.retry_window.0,
                ..FailoverOptions::default()
            },
            read_from: match client.read_from {
                config::ReadFrom::Active => ReadFrom::Active,
                config::ReadFrom::Observer => ReadFrom::Observer,
                config::ReadFrom::Standby => ReadFrom::Standby,
            },
            auto_msync_ms: match client.auto_msync_period {
                Period::Never => None,
                Period::Every(period) => Some(period.0),
            },
            packet_bytes,
            write_window_bytes: usize::try_from(client.write_window.0).unwrap_or(usize::MAX),
            stream_timeout_ms: client.stream_timeout.0,
            hedged_read_threshold_ms: Some(client.hedged_read_threshold.0).filter(|ms| *ms > 0),
            datanode_restart_timeout_ms: client.datanode_restart_timeout.0,
            host: None,
            close_timeout_ms: client.close_timeout.0,
            replacement: ReplaceOptions {
                policy: match client.replace_datanode_policy {
                    ReplaceDatanode::Never => ReplacePolicy::Never,
                    ReplaceDatanode::Default => ReplacePolicy::Default,
                    ReplaceDatanode::Always => ReplacePolicy::Always,
                },
                min_replication: client.replace_datanode_min_replication,
                best_effort: client.replace_datanode_best_effort,
                ..ReplaceOptions::default()
            },
            sync_on_close: client.sync_on_close,
            connection_timeout_ms: u32::try_from(cluster.connection_timeout.0)
                .unwrap_or(u32::MAX)
                .max(300),
            mtu: (cluster.mtu > 0).then_some(cluster.mtu),
            large_packets: cluster.large_packets,
            local_reads: client.local_reads,
            local_read_meter: None,
            use_datanode_hostname: client.use_datanode_hostname,
            caller_context: CallerContext::new(client.caller_context.as_bytes(), &[]),
            keys: match config.security.kerberos {
                true => KeySource::kms(&config.kms, Login::Ticket),
                false => KeySource::SimpleKms(config.kms.clone()),
            },
            locations_span: 10 << 30,
            proxied: None,
            memory_budget: usize::try_from(client.memory_budget.0).unwrap_or(usize::MAX),
            sockets: client.sockets,
            parallel_blocks: client.parallel_blocks,
        })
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

impl CreateOptions {
    pub(crate) fn to_wire(&self, defaults: &ServerDefaults) -> Box<FileOptions> {
        Box::new(FileOptions {
            permission: self.permission,
            unmasked: self.unmasked,
            replication: self.replication.unwrap_or(defaults.replication),
            block_size: self.block_size.unwrap_or(defaults.block_size),
            storage_policy: None,
            ec_policy: self.ec_policy.as_ref().map(EcChoice::policy_name),
        })
    }
}

/// Options for [`Objects::stage`](crate::Objects::stage).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StageOptions {
    /// The permissions and the layout.
    pub file: CreateOptions,
    /// Takes the place of `overwrite`, `must_exist` and `create_parent` in `file`.
    pub destination: Destination,
    /// The headers to store with the file.
    pub headers: Vec<Header>,
    /// Whether the data comes from a peer that may stall. DataNodes then reserve no space in
    /// advance, and an unfinished stripe counts against the memory budget.
    pub is_relayed: bool,
    /// The expected length in bytes, which lets a short file reserve less than a block of quota.
    pub expected_length: Option<u64>,
    /// Whether to use a temporary name even if the cluster can stage files.
    pub needs_name: bool,
    /// Whether a small file may share a stream with others that are written at the same time.
    pub is_batched: bool,
}

impl StageOptions {
    /// Returns the options for a file without headers.
    #[must_use]
    pub fn new(file: CreateOptions, destination: Destination) -> Self {
        Self {
            file,
            destination,
            headers: Vec::new(),
            is_relayed: false,
            expected_length: None,
            needs_name: false,
            is_batched: false,
        }
    }
}

/// The layout of a new file, which overrides its directory's erasure coding policy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EcChoice {
    /// Replicated blocks, which support `hflush`, `hsync`, append and truncate.
    Replicated,
    /// Striped groups. The named policy must be enabled.
    Policy(String),
}

impl EcChoice {
    pub(crate) fn policy_name(&self) -> String {
        match self {
            Self::Replicated => REPLICATION_POLICY.into(),
            Self::Policy(policy) => policy.clone(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_namenodes_error_lists_search_paths() {
        let error = ClientOptions::from_config(&Config::default())
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("hadal-dev/client.toml") && error.contains("HADAL_CONFIG"),
            "{error}"
        );
    }
}
