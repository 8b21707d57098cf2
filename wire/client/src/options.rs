//! Settings of a client.

use hadal_datastream::{FailoverOptions, ReadFrom, ReplaceOptions};
use hadal_proto::client::ProxiedUser;
use std::net::{IpAddr, SocketAddr};

/// One NameNode: its node id (the name in its certificate) and where it listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamenodeAddress {
    /// Node id (`nn1`).
    pub name: String,
    /// Its QUIC address.
    pub address: SocketAddr,
}

/// Settings of a client; [`ClientOptions::new`] gives the defaults.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientOptions {
    /// All NameNodes of the name service.
    pub namenodes: Vec<NamenodeAddress>,
    /// Retries and failover.
    pub failover: FailoverOptions,
    /// Which NameNodes answer reads of the namespace.
    pub read_from: ReadFrom,
    /// For reads from observers and standbys: an msync precedes a read when the last one is older than this, in ms
    /// (HDFS `dfs.client.failover.observer.auto-msync-period`). 0: before each read; `None`: only before the first.
    pub auto_msync_ms: Option<u64>,
    /// Data bytes per packet of a block stream, up to 1 MiB.
    pub packet_bytes: u32,
    /// Unacknowledged bytes a block stream may have, at least one packet.
    pub write_window_bytes: usize,
    /// A block stream without an acknowledgement for this long has failed, in ms.
    pub stream_timeout_ms: u64,
    /// How long the client waits for a DataNode that announced its restart, in ms, if it is the only one of its
    /// pipeline or on this client's host (HDFS `dfs.client.datanode-restart.timeout`).
    pub datanode_restart_timeout_ms: u64,
    /// The address of this client's host, if it is known. DataNodes there are preferred.
    pub host: Option<IpAddr>,
    /// How long `close` waits for the last block's replicas to be reported, in ms.
    pub close_timeout_ms: u64,
    /// Whether failed nodes of a pipeline are replaced by others.
    pub replacement: ReplaceOptions,
    /// Whether a finished block must be on the disks of all its DataNodes before its end is acknowledged.
    pub sync_on_close: bool,
    /// A connection on which nothing arrives for this long is lost, in ms.
    pub connection_timeout_ms: u32,
    /// UDP payload per datagram, in bytes: the initial and the largest size. `None`: as the path allows
    /// (`hadal_quic::TransportOptions`).
    pub mtu: Option<u16>,
    /// Whether blocks on this host are read from the DataNodes' files, where those allow it.
    pub local_reads: bool,
    /// For how many bytes of a file a reader asks for block locations at once.
    pub locations_span: u64,
    /// The user for whom the client acts when it is part of a node: a node's certificate names no user.
    pub proxied: Option<ProxiedUser>,
}

impl ClientOptions {
    /// Settings for a name service with these NameNodes (name, address).
    pub fn new<N: Into<String>>(namenodes: impl IntoIterator<Item = (N, SocketAddr)>) -> Self {
        Self {
            namenodes: namenodes
                .into_iter()
                .map(|(name, address)| NamenodeAddress {
                    name: name.into(),
                    address,
                })
                .collect(),
            failover: FailoverOptions::default(),
            read_from: ReadFrom::Active,
            auto_msync_ms: None,
            packet_bytes: 1 << 20,
            write_window_bytes: 8 << 20,
            stream_timeout_ms: 30_000,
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

/// How a file is created. `None` means the cluster's default.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateOptions {
    /// Permission bits. The caller has applied the umask.
    pub permission: u16,
    /// Replace an existing file.
    pub overwrite: bool,
    /// Fail if there is no file to replace.
    pub must_exist: bool,
    /// Create missing directories above it.
    pub create_parent: bool,
    /// Number of replicas.
    pub replication: Option<u16>,
    /// Bytes per block.
    pub block_size: Option<u64>,
    /// Allocates the first block together with the file, which saves a call. For writers whose data follow at once:
    /// if the writer dies, lease recovery has to look for the block, and closing the file without writing costs one
    /// more call, to give the block back.
    pub first_block: bool,
}

impl Default for CreateOptions {
    fn default() -> Self {
        Self {
            permission: 0o644,
            overwrite: false,
            must_exist: false,
            create_parent: true,
            replication: None,
            block_size: None,
            first_block: false,
        }
    }
}

/// How a file is opened for append.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AppendOptions {
    /// Begin a new block even if the last one is not full.
    pub new_block: bool,
}

/// An append that keeps the generation stamp, by what it does if its pipeline cannot be set up. With
/// these, tests imitate other clients of HDFS.
#[doc(hidden)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeepStamp {
    /// It recovers the pipeline under a new stamp, as hdfs-native does.
    OrRecover,
    /// It closes the file at its old length and fails, as the Go client does.
    OrClose,
}

/// What `hsync` does besides making bytes durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncOptions {
    /// The NameNode records the new length, so that a file status shows it.
    pub update_length: bool,
    /// The block ends here, and later bytes go into a new one.
    pub end_block: bool,
}
