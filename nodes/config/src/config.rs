//! Every key of the configuration with its default, which is HDFS's unless the comment says otherwise.

use crate::declare::{Form, SectionText, SettingText, choice, section, sections};
use crate::units::{Duration, Network, Period, Size, Umask};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

sections! {
    /// One host's configuration.
    pub struct Config {
        /// Who belongs to the cluster.
        pub cluster: Cluster,
        /// NameNodes on this host.
        pub namenode: Namenode,
        /// JournalNodes on this host.
        pub journalnode: Journalnode,
        /// DataNodes on this host.
        pub datanode: Datanode,
        /// Access for programs written for HDFS.
        pub hadoop: Hadoop,
        /// The web page, metrics and health of the nodes.
        pub console: Console,
        /// Clients on this host.
        pub client: Client,
        /// The balancer, when it is run on this host.
        pub balancer: Balancer,
        /// The audit log of NameNodes.
        pub audit: Audit,
        /// Certificates.
        pub tls: Tls,
        /// High availability.
        pub ha: Ha,
        /// Fencing of a NameNode that may still be active.
        pub fence: Fence,
    }
}

/// One NameNode or JournalNode of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Node id, the name in its certificate.
    pub id: String,
    /// Its QUIC address.
    pub address: SocketAddr,
    /// Its HTTP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<SocketAddr>,
}

/// A further nameservice.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nameservice {
    /// Its name in URIs.
    pub name: String,
    /// Its NameNodes.
    pub namenodes: Vec<Member>,
    /// Its JournalNodes. They may be those of other nameservices, with other ports.
    #[serde(default)]
    pub journalnodes: Vec<Member>,
}

/// A service that may act for other users. In each list, `"*"` allows everything.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxyUser {
    /// The service's own user name.
    pub name: String,
    /// The addresses, networks and host names from which it may connect.
    pub hosts: Vec<String>,
    /// The users that it may act for.
    #[serde(default)]
    pub users: Vec<String>,
    /// The groups whose members it may act for.
    #[serde(default)]
    pub groups: Vec<String>,
}

section! {
    /// Who belongs to the cluster, the same on every host.
    pub struct Cluster {
        /// The cluster's name in URIs, as in `hdfs://NAME/path` (`dfs.nameservices`). Empty: URIs name one of the
        /// NameNodes.
        pub nameservice: String = String::new(),
        /// All NameNodes.
        pub namenodes: Vec<Member> = Vec::new(),
        /// All JournalNodes.
        pub journalnodes: Vec<Member> = Vec::new(),
        /// Further nameservices whose blocks are on the same DataNodes (federation). Each has a `name`, and `namenodes` and
        /// `journalnodes` like those above. A JournalNode may serve several of them, each on a port of its own.
        pub nameservices: Vec<Nameservice> = Vec::new(),
        /// A directory that all NameNodes see, for the edits in place of JournalNodes (HDFS
        /// `dfs.namenode.shared.edits.dir`); empty: JournalNodes. It needs a fencing command (`fence.command`) and
        /// `ha.automatic = false`.
        pub shared_edits_dir: PathBuf = PathBuf::new(),
        /// The superuser, for whom permissions are not checked.
        pub superuser: String = "hdfs".into(),
        /// Members of this group are superusers too.
        pub supergroup: String = "supergroup".into(),
        /// File with lines `group: user, user`, read again when it changes; empty: the operating system's groups.
        pub groups: PathBuf = PathBuf::new(),
        /// DataNodes let clients read and write a block only with a token that a NameNode signed for them. Must be the same
        /// on all hosts (`dfs.block.access.token.enable`; HDFS: off).
        pub block_tokens: bool = true,
        /// Connections that one user may have open to a NameNode, or to each thread of a DataNode. Nodes may have any number.
        pub user_connections: u32 = 10_000,
        /// A connection on which nothing arrives for this long is lost. Idle connections send a keep-alive at a third of
        /// it.
        pub connection_timeout: Duration = Duration(10_000),
        /// UDP payload per datagram on every path, 1200 to 65507 bytes. 0: start with 1452, discover up to 8900, and use
        /// 65000 between processes of one machine. A path that takes less gets less.
        pub mtu: u16 = 0,
    }
}

section! {
    /// NameNode settings.
    pub struct Namenode {
        /// Directory for identity and images.
        pub dir: PathBuf = "/var/lib/hadal/namenode".into(),
        /// Threads: one for the namespace, and up to 15 more that accept clients and DataNodes for it. With 1, a single
        /// thread does both and writes the journal, which has a thread of its own otherwise. With more, as many threads again help
        /// with large block reports. With peers, the lease of the active role always has one. 0: one per processor that this
        /// process may use, at most 8.
        pub shards: u16 = 0,
        /// Whether permissions are checked.
        pub permissions_enabled: bool = true,
        /// Directories that not even the superuser can delete or rename while they have entries
        /// (`fs.protected.directories`).
        pub protected_directories: Vec<String> = Vec::new(),
        /// Also protect every directory below those (`dfs.protected.subdirectories.enable`).
        pub protect_subdirectories: bool = false,
        /// Most entries in one page of a listing. Other calls wait while a page is made (`dfs.ls.limit`).
        pub listing_limit: u32 = 1_000,
        /// Opening a file updates its access time if that is older than this; 0: never
        /// (`dfs.namenode.accesstime.precision`).
        pub access_time_precision: Duration = Duration(3_600_000),
        /// Default number of replicas of new files.
        pub replication: u16 = 3,
        /// Least replication that a file may ask for, and number of replicas that a block needs before its file can be
        /// closed.
        pub min_replication: u16 = 1,
        /// Highest replication that a file may ask for.
        pub max_replication: u16 = 512,
        /// Default bytes per block.
        pub block_size: Size = Size(128 * MIB),
        /// Fewest bytes per block.
        pub min_block_size: Size = Size(MIB),
        /// Data bytes per checksum (Hadal: 4 KiB; HDFS: 512 B).
        pub bytes_per_checksum: Size = Size(4 * KIB),
        /// The packet size that WebHDFS names among the server defaults. Writers use `client.packet_size`.
        pub packet_size: Size = Size(64 * KIB),
        /// Soft limit of a file's lease: after this long without a renewal, another client may take it over.
        pub lease_soft_limit: Duration = Duration(60_000),
        /// Hard limit of a file's lease: after this long without a renewal, the NameNode closes the file.
        pub lease_hard_limit: Duration = Duration(3_600_000),
        /// How long outcomes stay in the retry cache. Clients do not repeat a call for longer than half of the default.
        pub retry_cache: Duration = Duration(600_000),
        /// A DataNode without a heartbeat for this long is stale.
        pub stale_interval: Duration = Duration(30_000),
        /// A DataNode without a heartbeat for this long is dead.
        pub dead_interval: Duration = Duration(630_000),
        /// Interval at which replication work is handed out.
        pub replication_interval: Duration = Duration(3_000),
        /// Copies ordered in each interval, per live DataNode (`dfs.namenode.replication.work.multiplier.per.iteration`).
        pub replication_work_multiplier: u32 = 2,
        /// Copies that a DataNode sends at once.
        pub max_transfers: u32 = 2,
        /// A copy that is not reported after this long is ordered again.
        pub pending_timeout: Duration = Duration(300_000),
        /// Share of blocks reported before safe mode ends.
        pub safe_mode_threshold: f64 = 0.999,
        /// Live DataNodes required before safe mode ends.
        pub safe_mode_min_datanodes: u64 = 0,
        /// How long safe mode continues after the threshold was reached.
        pub safe_mode_extension: Duration = Duration(30_000),
        /// Full block reports admitted at a time.
        pub report_slots: usize = 6,
        /// Batches of edits in flight to the JournalNodes.
        pub batches_in_flight: usize = 4,
        /// Images kept.
        pub images_retained: usize = 2,
        /// Edits kept in the journal below the oldest kept image.
        pub extra_edits_retained: u64 = 1_000_000,
        /// File of DataNodes that may register, one per line; all when empty (`dfs.hosts`).
        pub hosts: PathBuf = PathBuf::new(),
        /// File of DataNodes to decommission (`dfs.hosts.exclude`). All three are read at start, when they change, and by
        /// `-refreshNodes`.
        pub hosts_exclude: PathBuf = PathBuf::new(),
        /// File of DataNodes in maintenance: one per line, and behind it, if it is to end by itself, when, in milliseconds
        /// since 1970 (`IN_MAINTENANCE` and `maintenanceExpireTimeInMS` of HDFS's hosts file).
        pub hosts_maintenance: PathBuf = PathBuf::new(),
        /// Replicas that a block must have on other DataNodes during maintenance
        /// (`dfs.namenode.maintenance.replication.min`).
        pub maintenance_min_replication: u16 = 1,
        /// A standby writes an image after this many edits.
        pub checkpoint_txns: u64 = 1_000_000,
        /// A standby writes an image after this long, if there were any edits.
        pub checkpoint_period: Duration = Duration(3_600_000),
        /// Interval at which a standby checks whether an image is due.
        pub checkpoint_check_period: Duration = Duration(60_000),
        /// Most bytes per second of one image that a standby writes or a node sends to another; 0 for no limit
        /// (`dfs.image.transfer.bandwidthPerSec`).
        pub image_transfer_rate: Size = Size(64 << 20),
        /// A client's call that takes longer is logged, with where the time went; 0: none is.
        pub slow_call: Duration = Duration(1_000),
    }
}

section! {
    /// JournalNode settings.
    pub struct Journalnode {
        /// Directory for the journal.
        pub dir: PathBuf = "/var/lib/hadal/journalnode".into(),
    }
}

section! {
    /// DataNode settings.
    pub struct Datanode {
        /// Data directories, one storage each.
        pub dirs: Vec<PathBuf> = vec!["/var/lib/hadal/datanode".into()],
        /// Where a DataNode remembers its volumes, so that it notices a disk that is not mounted. Must not be on one of
        /// the disks in `dirs`; several DataNodes may share it. Empty: the volumes remember each other.
        pub state_dir: PathBuf = "/var/lib/hadal/state".into(),
        /// QUIC address of the first shard. Shard k listens k ports above it.
        pub address: SocketAddr = ([127, 0, 0, 1], 9866).into(),
        /// HTTP address.
        pub http: SocketAddr = ([127, 0, 0, 1], 9864).into(),
        /// Threads, each with a UDP port of its own and a share of the blocks. 0: one per processor that this process may
        /// use, at most 16. Changing the number moves no data.
        pub shards: u16 = 0,
        /// Pin each shard to a processor of its own. Leave it off where other programs keep the processors busy.
        pub pin_shards: bool = false,
        /// Rack.
        pub rack: String = "/default-rack".into(),
        /// Interval between heartbeats.
        pub heartbeat_interval: Duration = Duration(3_000),
        /// Interval between block reports.
        pub report_interval: Duration = Duration(6 * 3_600_000),
        /// The first block report is sent at a random time within this.
        pub report_initial_delay: Duration = Duration(0),
        /// Deleted replicas are reported at least this often.
        pub delete_report_interval: Duration = Duration(300_000),
        /// Block reports are digests. Full reports are sent only where a NameNode asks for them.
        pub digest_reports: bool = true,
        /// Clients on this DataNode's host get read-only descriptors of finished replicas over a Unix socket, and read
        /// the files themselves (HDFS `dfs.client.read.shortcircuit`). Small replicas have no files of their own.
        pub local_reads: bool = true,
        /// Pause between two attempts of the handshake.
        pub handshake_retry: Duration = Duration(5_000),
        /// Volumes that may fail before the DataNode stops.
        pub failed_volumes_tolerated: u32 = 0,
        /// A block stream without progress for this long has failed.
        pub stream_timeout: Duration = Duration(60_000),
        /// Open block streams at once.
        pub streams_max: u32 = 4096,
        /// Memory for the buffers of all block streams. 0: 1 MiB for each of `streams_max`, but at most a quarter of the
        /// machine's memory and at least 256 MiB. It is allocated as needed. A stream that gets no buffer in time is
        /// refused.
        pub buffer_pool: Size = Size(0),
        /// After a restart for an upgrade that took no longer than this, writers continue with their open replicas (HDFS
        /// `dfs.datanode.restart.replica.expiration`).
        pub restart_replica_expiration: Duration = Duration(50_000),
        /// If a write or flush of this node's disk takes longer, the node reports itself as slow to its writers. They
        /// replace it when this happens often. 0: never.
        pub slow_write: Duration = Duration(0),
        /// Bytes per second for balancing, sent and received together. `dfsadmin -setBalancerBandwidth` changes it at run
        /// time (`dfs.datanode.balance.bandwidthPerSec`).
        pub balance_bandwidth: Size = Size(100 * MIB),
        /// Copies for the balancer at once (`dfs.datanode.balance.max.concurrent.moves`).
        pub balance_moves_max: u32 = 100,
        /// While clients use this DataNode, copies of lost replicas, copies for the balancer and scans get this percentage of
        /// each volume's time, all together. 100: no limit.
        pub background_share: u16 = 25,
        /// Bytes of each volume that are left free for other uses.
        pub reserved: Size = Size(0),
        /// Most bytes used of each volume, for several DataNodes on one disk; 0: no limit.
        pub volume_capacity: Size = Size(0),
        /// Replicas up to this size share extent files.
        pub small_replica: Size = Size(MIB),
        /// Every replica is read against its checksums once in this time (`dfs.datanode.scan.period.hours`).
        pub scan_period: Duration = Duration(21 * 24 * 3_600_000),
        /// Bytes per second and volume the block scanner reads; 0: only replicas that gave trouble
        /// (`dfs.block.scanner.volume.bytes.per.second`).
        pub scan_rate: Size = Size(MIB),
        /// Interval at which the block scanner saves its position (`dfs.block.scanner.cursor.save.interval.ms`).
        pub scan_cursor_interval: Duration = Duration(600_000),
        /// How often directories are compared with the replicas in memory; 0: never
        /// (`dfs.datanode.directoryscan.interval`).
        pub directory_scan_interval: Duration = Duration(6 * 3_600_000),
    }
}

section! {
    /// Access for programs written for HDFS.
    pub struct Hadoop {
        /// NameNodes and DataNodes also speak Hadoop's own protocols: `hdfs://` on the TCP port with the node's port
        /// number, and WebHDFS on the port of its HTTP address. Clients are believed to be the user they name, as in HDFS
        /// without Kerberos.
        pub enabled: bool = true,
        /// The address on which both listen. For clients on other hosts: `0.0.0.0`, or an address that they can reach.
        pub listen: IpAddr = [127, 0, 0, 1].into(),
        /// Networks from which clients may connect, as in `10.1.0.0/16`; empty: any.
        pub networks: Vec<Network> = Vec::new(),
        /// Further names of this host, as for an alias or a proxy. Browsers must call it by a name that it knows, because a
        /// web site can let its own name point here. Addresses, `localhost` and the system's host name are always known.
        pub host_names: Vec<String> = Vec::new(),
        /// Users that clients may act as; empty: any.
        pub users: Vec<String> = Vec::new(),
        /// Clients on other hosts may act as the superuser.
        pub remote_superuser: bool = false,
        /// Services that may act for other users, such as Hive (`hadoop.proxyuser.*`). Each has a `name`, the `hosts`
        /// (addresses, networks or names) from which it connects, and the `users` or `groups` that it may act for, as in
        /// `[{ name = "hive", hosts = ["10.1.0.0/16"], groups = ["*"] }]`. NameNodes read this when they start.
        pub proxy_users: Vec<ProxyUser> = Vec::new(),
        /// WebHDFS on NameNodes transfers the data itself, for clients that cannot reach DataNodes (HttpFS).
        pub proxy: bool = false,
        /// The Unix socket on which a DataNode hands replicas to Hadoop's clients on its host (short-circuit reads; HDFS
        /// `dfs.domain.socket.path`). `_PORT` stands for the DataNode's port. Empty: those clients read over TCP.
        pub domain_socket: String = "/run/hadal/dn._PORT".into(),
    }
}

impl Hadoop {
    /// The socket for short-circuit reads of the DataNode with this port, unless they are turned off.
    #[must_use]
    pub fn domain_socket_at(&self, port: u16) -> Option<PathBuf> {
        let path = self.domain_socket.replace("_PORT", &port.to_string());
        (!path.is_empty()).then(|| path.into())
    }
}

section! {
    /// The web page of each node, its metrics and its health.
    pub struct Console {
        /// Served on the port of the node's HTTP address, like WebHDFS. `hadoop.listen` and `hadoop.networks` apply here,
        /// too, even if `hadoop.enabled` is off.
        pub enabled: bool = true,
    }
}

section! {
    /// Client settings.
    pub struct Client {
        /// Failed calls are retried for this long.
        pub retry_window: Duration = Duration(15_000),
        /// Which NameNodes answer reads of the namespace: `active`, `observer` (observers, if there are any) or `standby`
        /// (observers and standbys). Reads never show an older state than this client has already seen.
        pub read_from: ReadFrom = ReadFrom::Active,
        /// For reads from observers and standbys: how old the last msync may be when a read begins. `never`: only one
        /// msync, before the first read; `0`: one before each read (HDFS
        /// `dfs.client.failover.observer.auto-msync-period`).
        pub auto_msync_period: Period = Period::Never,
        /// Data bytes per packet of bulk streams.
        pub packet_size: Size = Size(MIB),
        /// Unacknowledged bytes that a block stream may have.
        pub write_window: Size = Size(8 * MIB),
        /// A block stream without an acknowledgement for this long has failed.
        pub stream_timeout: Duration = Duration(60_000),
        /// How long a client waits for a DataNode that announced its restart, if it is the only one of its pipeline or on
        /// this host (HDFS `dfs.client.datanode-restart.timeout`).
        pub datanode_restart_timeout: Duration = Duration(30_000),
        /// How long closing a file waits until its last block's replicas are reported.
        pub close_timeout: Duration = Duration(60_000),
        /// A finished block must be on the disks of all its DataNodes before its end is acknowledged (Hadal: on; HDFS:
        /// off).
        pub sync_on_close: bool = true,
        /// When a failed node of a pipeline is replaced: `never`, `default` or `always`. `default`: with three replicas
        /// or more, if at most half of the nodes are left, or if readers may rely on the bytes already (HDFS
        /// `dfs.client.block.write.replace-datanode-on-failure.policy`).
        pub replace_datanode_policy: ReplaceDatanode = ReplaceDatanode::Default,
        /// If no replacement is available, continue with the remaining nodes instead of failing the write.
        pub replace_datanode_best_effort: bool = false,
        /// Read blocks on this host from their files, if the DataNode allows it (`datanode.local_reads`).
        pub local_reads: bool = true,
        /// Replication of new files; 0: the cluster's default.
        pub replication: u16 = 0,
        /// Bytes per block of new files; 0: the cluster's default.
        pub block_size: Size = Size(0),
        /// Permission bits taken away from new files and directories, octal.
        pub umask: Umask = Umask(0o022),
    }
}

choice! {
    /// Which NameNodes answer reads of the namespace.
    pub enum ReadFrom {
        /// The active one.
        Active = "active",
        /// Observers, if there are any.
        Observer = "observer",
        /// Observers and standbys.
        Standby = "standby",
    }
}

choice! {
    /// When a failed node of a pipeline is replaced.
    pub enum ReplaceDatanode {
        /// Never.
        Never = "never",
        /// If few nodes are left, or readers may rely on the bytes.
        Default = "default",
        /// Always.
        Always = "always",
    }
}

section! {
    /// Settings of `hadal balancer`.
    pub struct Balancer {
        /// Smaller blocks are not moved (`dfs.balancer.getBlocks.min-block-size`).
        pub min_block_size: Size = Size(10 * MIB),
        /// Most bytes moved from or to one DataNode in one iteration (`dfs.balancer.max-size-to-move`).
        pub max_size_to_move: Size = Size(10 << 30),
        /// Copies from or to one DataNode at once (`dfs.datanode.balance.max.concurrent.moves`).
        pub moves_per_datanode: usize = 50,
        /// Copies at once in all (`dfs.balancer.moverThreads`).
        pub moves_max: usize = 1000,
        /// After this long, an iteration starts no more copies (`dfs.balancer.max-iteration-time`).
        pub max_iteration_time: Duration = Duration(20 * 60_000),
    }
}

section! {
    /// The audit log of NameNodes: one line for each operation of a user, in HDFS's format.
    pub struct Audit {
        /// Whether there is one.
        pub enabled: bool = true,
        /// Its directory. The NameNode `nn1` writes `nn1-audit.log`. Other programs may rename or remove the file at any
        /// time.
        pub dir: PathBuf = "/var/log/hadal".into(),
        /// With more bytes, a new file begins (`hdfs.audit.log.maxfilesize`).
        pub max_size: Size = Size(256 * MIB),
        /// Older files that are kept, at least one (`hdfs.audit.log.maxbackupindex`).
        pub old_files: u32 = 20,
        /// While the log is written more slowly than calls come: `wait`, new calls wait (as HDFS's do); or `drop`, lines are
        /// left out, and the next one says how many.
        pub on_full: OnFull = OnFull::Wait,
    }
}

choice! {
    /// What happens while the audit log is written more slowly than calls come.
    pub enum OnFull {
        /// New calls wait.
        Wait = "wait",
        /// Lines are left out.
        Drop = "drop",
    }
}

section! {
    /// Certificates.
    pub struct Tls {
        /// Directory with `ca.pem`, `NAME.pem`, `NAME-key.pem`, and `crl.pem` once certificates were revoked. Nodes notice
        /// changes.
        pub dir: PathBuf = "/etc/hadal/tls".into(),
        /// Name of the certificate that clients use. A daemon uses the one of its node id.
        pub name: String = "client".into(),
    }
}

section! {
    /// High availability.
    pub struct Ha {
        /// NameNodes elect the active one themselves. Off: only `haadmin` changes the active role.
        pub automatic: bool = true,
        /// How long a JournalNode grants the lease of the active role. Must be the same on all hosts.
        pub lease_ttl: Duration = Duration(250),
        /// Interval between renewals of the lease.
        pub renew_interval: Duration = Duration(50),
        /// A NameNode in safe mode does not become active: it does not ask for the lease, and orders to become active are
        /// refused (`dfs.ha.nn.not-become-active-in-safemode`).
        pub not_become_active_in_safe_mode: bool = false,
    }
}

section! {
    /// Fencing of a NameNode that may still be active, by `haadmin -failover`. With JournalNodes it is not needed for
    /// safety: lease and epochs keep the old active from serving and writing.
    pub struct Fence {
        /// Nobody is promoted unless the old active has given up the role, or a fencing command has succeeded.
        pub required: bool = false,
        /// Run by `sh -c` with `HADAL_TARGET_ID`, `HADAL_TARGET_HOST` and `HADAL_TARGET_PORT` in its environment. Exit
        /// code 0 means that the target is fenced. Empty: none.
        pub command: String = String::new(),
        /// A fencing command that runs longer is killed and counts as failed.
        pub timeout: Duration = Duration(30_000),
    }
}
