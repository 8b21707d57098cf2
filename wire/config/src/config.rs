//! Every configuration key and its default. Defaults match HDFS unless the comment says otherwise.

pub use crate::audit::{Audit, OnFull};
use crate::cpu_list::CpuList;
use crate::declare::{Form, SectionText, SettingText, choice, section, sections};
pub use crate::ha::{Fence, Ha};
use crate::import::Import;
use crate::kms::Kms;
pub use crate::memory::Memory;
use crate::ranger::Ranger;
use crate::s3::S3;
use crate::security::Security;
use crate::units::{AutoDuration, AutoSize, BindHost, Duration, Network, Period, Size, Umask};
use crate::web_origin::WebOrigin;
use hadal_env::Address;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::PathBuf;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

sections! {
    /// One host's configuration.
    pub struct Config {
        /// Cluster membership and cluster-wide settings.
        pub cluster: Cluster,
        /// NameNodes on this host.
        pub namenode: Namenode,
        /// JournalNodes on this host.
        pub journalnode: Journalnode,
        /// DataNodes on this host.
        pub datanode: Datanode,
        /// Disk I/O on this host.
        pub disk: Disk,
        /// The memory of each node on this host.
        pub memory: Memory,
        /// Access for Hadoop clients.
        pub hadoop: Hadoop,
        /// Kerberos authentication, delegation tokens and encryption for Hadoop clients.
        pub security: Security,
        /// Each node's web UI, metrics and health endpoint.
        pub console: Console,
        /// Clients on this host.
        pub client: Client,
        /// The balancer, when it runs on this host.
        pub balancer: Balancer,
        /// The NameNode audit log.
        pub audit: Audit,
        /// TLS certificates.
        pub tls: Tls,
        /// The Key Management Server for encryption zones.
        pub kms: Kms,
        /// High availability.
        pub ha: Ha,
        /// Fencing of a NameNode that may still be active.
        pub fence: Fence,
        /// Apache Ranger's path policies.
        pub ranger: Ranger,
        /// The S3 gateway on this host.
        pub s3: S3,
        /// The HDFS cluster to take over.
        pub import: Import,
    }
}

/// A NameNode or JournalNode in the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// The node ID, which is also the name in the node's certificate.
    pub id: String,
    /// The QUIC address at which other nodes and clients reach the node.
    pub address: Address,
    /// The node's HTTP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<Address>,
}

/// An additional nameservice in a federated cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Nameservice {
    /// The name used in URIs.
    pub name: String,
    /// The NameNodes that serve this nameservice.
    pub namenodes: Vec<Member>,
    /// The JournalNodes for this nameservice. A JournalNode can also serve other nameservices,
    /// using a separate port for each.
    #[serde(default)]
    pub journalnodes: Vec<Member>,
}

/// The TCP ports on which Hadoop's admin tools look for a NameNode.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminPorts {
    /// The NameNode's ID.
    pub namenode: String,
    /// The port in `dfs.namenode.servicerpc-address`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<u16>,
    /// The port in `dfs.ha.zkfc.port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zkfc: Option<u16>,
}

/// A user whose groups are never looked up.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StaticGroups {
    /// The name after `security.auth_to_local` has been applied.
    pub user: String,
    /// All of the user's groups. May be empty.
    pub groups: Vec<String>,
}

/// A service that may impersonate other users. In each list, `"*"` allows everything.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProxyUser {
    /// The service's own user name.
    pub name: String,
    /// The addresses, networks and host names that the service may connect from.
    pub hosts: Vec<String>,
    /// The users that the service may impersonate.
    #[serde(default)]
    pub users: Vec<String>,
    /// The groups whose members the service may impersonate.
    #[serde(default)]
    pub groups: Vec<String>,
}

section! {
    /// Cluster membership and cluster-wide settings. This section must be the same on every host.
    pub struct Cluster {
        /// The cluster's name in URIs, as in `hdfs://NAME/path`. If empty, URIs use the address of
        /// a NameNode instead.
        #[hadoop("dfs.nameservices")]
        pub nameservice: String = String::new(),
        /// The cluster's NameNodes, each with an `id`, an `address` and an optional `http` address.
        pub namenodes: Vec<Member> = Vec::new(),
        /// The cluster's JournalNodes, in the same format as `namenodes`.
        pub journalnodes: Vec<Member> = Vec::new(),
        /// Additional nameservices that store their blocks on the same DataNodes (federation). Each
        /// has a `name` and its own `namenodes` and `journalnodes`, in the same format as above. A
        /// JournalNode can serve several nameservices, each on a separate port.
        pub nameservices: Vec<Nameservice> = Vec::new(),
        /// A shared directory that stores the edit log, as an alternative to JournalNodes (HDFS
        /// `dfs.namenode.shared.edits.dir`). All NameNodes must have access to it. Requires a
        /// fencing command (`fence.command`) and `ha.automatic = false`. Leave empty to use
        /// JournalNodes.
        pub shared_edits_dir: PathBuf = PathBuf::new(),
        /// The superuser, who bypasses permission checks.
        pub superuser: String = "hdfs".into(),
        /// Members of this group are also superusers.
        #[hadoop("dfs.permissions.superusergroup", Text)]
        pub supergroup: String = "supergroup".into(),
        /// A file that maps groups to users, with lines of the form `group: user, "a user"`. The
        /// file is reloaded when it changes. If none is set, the operating system's groups are used.
        pub groups: PathBuf = PathBuf::new(),
        /// Users whose groups are fixed, whatever `groups` or the operating system says
        /// (`hadoop.user.group.static.mapping.overrides`). For example:
        /// `[{ user = "hive", groups = ["hadoop"] }]`. If a user is listed twice, the last entry
        /// applies. Nodes read this setting at startup.
        pub static_groups: Vec<StaticGroups> = Vec::new(),
        /// Treat a lookup that finds no groups as failed, because a directory service can report
        /// an outage as "no such user". Turn this on if any rule denies access to a group. Users
        /// who have no groups must then be listed in `static_groups`.
        pub require_groups: bool = false,
        /// Whether clients need a token signed by a NameNode to read or write a block on a
        /// DataNode. Must be the same on all hosts (`dfs.block.access.token.enable`; off by default
        /// in HDFS).
        pub block_tokens: bool = true,
        /// Maximum number of connections that one user can have open to a NameNode or to each
        /// DataNode thread. The limit does not apply to cluster nodes.
        pub user_connections: u32 = 10_000,
        /// Maximum number of streams on a user's QUIC connection. Further streams wait. A DataNode
        /// allows `datanode.streams_max` more, for blocks.
        pub user_streams: u32 = 64,
        /// Maximum number of QUIC handshakes in progress on one port. Further peers are refused,
        /// and try again.
        pub handshakes_max: u32 = 4096,
        /// A connection is considered lost if nothing is received for this long. Idle connections
        /// send a keepalive after a third of this time.
        pub connection_timeout: Duration = Duration(10_000),
        /// Maximum UDP payload size for all connections, from 1200 to 65507 bytes. A connection
        /// falls back to a smaller size if the network cannot carry packets this large. 0 selects
        /// the size automatically: connections between hosts start at 1452 bytes, or less if
        /// their route requires it, and probe for sizes up to 8900. Connections within a host use
        /// 65000.
        pub mtu: u16 = 0,
        /// Whether blocks and images may travel in large QUIC packets that span several datagrams,
        /// which saves CPU time. This is Hadal's own extension of QUIC. A connection uses it only
        /// if both ends allow it.
        pub large_packets: bool = true,
    }
}

section! {
    /// NameNode settings.
    pub struct Namenode {
        /// Directory for the node's identity and fsimages.
        #[hadoop("dfs.namenode.name.dir")]
        pub dir: PathBuf = "/var/lib/hadal/namenode".into(),
        /// The IP address to listen on for QUIC (`dfs.namenode.rpc-bind-host`). By default, the
        /// NameNode binds its address from `cluster.namenodes`. If that address is a host name or
        /// does not belong to this host, the NameNode listens on all interfaces.
        pub bind_host: BindHost = BindHost(None),
        /// Number of shards, which are the threads that serve requests. 0 means one per available
        /// CPU, up to 8, and at most one per 128 MiB of memory. Cgroup CPU and memory limits are
        /// taken into account. The first shard manages the namespace, and the others (at most 15)
        /// handle client and DataNode connections. With only one shard, that shard does both jobs
        /// and also writes the journal. With more than one, the NameNode starts a separate journal
        /// thread, plus one helper thread per extra shard for large block reports. In a cluster with
        /// several NameNodes, each one also runs a thread that maintains the active lease (see
        /// `ha.lease_ttl`).
        pub shards: u16 = 0,
        /// The CPUs to pin the shards to, one each and in order. Empty leaves them unpinned. If
        /// `shards` is 0, there is one for each of these CPUs, up to 16.
        pub cpus: CpuList = CpuList::default(),
        /// Whether permissions are checked.
        #[hadoop("dfs.permissions.enabled", Flag)]
        pub permissions_enabled: bool = true,
        /// Directories that cannot be deleted or renamed unless they are empty, even by the
        /// superuser.
        #[hadoop("fs.protected.directories", List)]
        pub protected_directories: Vec<String> = Vec::new(),
        /// Users who get ten times the default weight, unless `hadal share` sets another.
        pub service_users: Vec<String> = Vec::new(),
        /// Also protect every subdirectory of the protected directories.
        #[hadoop("dfs.protected.subdirectories.enable", Flag)]
        pub protect_subdirectories: bool = false,
        /// Maximum number of entries per page of a directory listing. Other calls wait while a page
        /// is being built.
        #[hadoop("dfs.ls.limit", Number)]
        pub listing_limit: u32 = 1_000,
        /// Ignore the client's umask in directories that have a default ACL, as POSIX requires.
        #[hadoop("dfs.namenode.posix.acl.inheritance.enabled", Flag)]
        pub posix_acl_inheritance: bool = true,
        /// Maximum length in bytes of a new file, directory or snapshot name. 0 means no limit
        /// other than that on paths. Lowering it does not affect existing names.
        #[hadoop("dfs.namenode.fs-limits.max-component-length", Number)]
        pub max_component_length: u32 = 255,
        /// Maximum number of entries in a directory. 0 means no limit.
        #[hadoop("dfs.namenode.fs-limits.max-directory-items", Number)]
        pub max_directory_items: u32 = 0,
        /// Maximum number of `user` and `trusted` extended attributes per file or directory, up to
        /// 128.
        #[hadoop("dfs.namenode.fs-limits.max-xattrs-per-inode", UpTo(128))]
        pub max_xattrs_per_inode: u32 = 32,
        /// Maximum combined size of an extended attribute's name and value, up to 32 KiB.
        #[hadoop("dfs.namenode.fs-limits.max-xattr-size", BytesUpTo(32_768))]
        pub max_xattr_size: Size = Size(16 * KIB),
        /// Opening a file updates its access time if the stored time is older than this. 0 disables
        /// the updates.
        #[hadoop("dfs.namenode.accesstime.precision", Milliseconds)]
        pub access_time_precision: Duration = Duration(3_600_000),
        /// How long running reads can continue after a file is replaced by a staged file or deleted
        /// as an object. Its space is freed afterward, or sooner if DataNodes run low.
        pub grace_period: Duration = Duration(600_000),
        /// How long `dfs -rm` keeps files in the trash. 0 turns the trash off. `auto` means 24
        /// hours, or 0 in a cluster that was imported from HDFS.
        #[hadoop("fs.trash.interval", Minutes)]
        pub trash_interval: AutoDuration = AutoDuration(None),
        /// How often the active NameNode makes trash checkpoints and deletes expired ones.
        /// `trash_interval` is used instead if it is shorter or if this is 0.
        #[hadoop("fs.trash.checkpoint.interval", Minutes)]
        pub trash_checkpoint_interval: Duration = Duration(3_600_000),
        /// Default replication factor for new files.
        #[hadoop("dfs.replication", Number)]
        pub replication: u16 = 3,
        /// Minimum replication factor for a file. This is also the number of replicas that a block
        /// needs before its file can be closed.
        #[hadoop("dfs.namenode.replication.min", Number)]
        pub min_replication: u16 = 1,
        /// How many DataNodes must have a file's bytes before a flush or close succeeds: 2, or 1 to
        /// accept a single copy. One is always enough if the file's replication factor is 1, or if
        /// only one DataNode is in service. Dead DataNodes count until they are decommissioned.
        pub min_write_replicas: u16 = 2,
        /// Maximum replication factor for a file.
        #[hadoop("dfs.replication.max", Number)]
        pub max_replication: u16 = 512,
        /// Default block size.
        #[hadoop("dfs.blocksize", Bytes)]
        pub block_size: Size = Size(128 * MIB),
        /// Minimum block size.
        #[hadoop("dfs.namenode.fs-limits.min-block-size", Bytes)]
        pub min_block_size: Size = Size(MIB),
        /// Number of data bytes covered by each checksum. The HDFS default is 512 bytes.
        pub bytes_per_checksum: Size = Size(4 * KIB),
        /// The packet size that WebHDFS reports as the server default. Hadal clients use
        /// `client.packet_size` instead.
        pub packet_size: Size = Size(64 * KIB),
        /// Soft limit for file leases. If a lease is not renewed for this long, another client can
        /// take it over.
        pub lease_soft_limit: Duration = Duration(60_000),
        /// Hard limit for file leases. If a lease is not renewed for this long, the NameNode closes
        /// the file.
        #[hadoop("dfs.namenode.lease-hard-limit-sec", Seconds)]
        pub lease_hard_limit: Duration = Duration(3_600_000),
        /// How long the NameNode keeps a multipart upload that gets no new parts.
        pub upload_expiry: Duration = Duration(7 * 24 * 3_600_000),
        /// Maximum number of multipart uploads that one user can have in progress.
        pub max_uploads_per_user: usize = 100_000,
        /// Maximum memory for one user's staged files and multipart uploads. The default is enough
        /// for about 400,000 parts. At most an eighth of the namespace's memory applies.
        pub max_staging_memory_per_user: Size = Size(256 * MIB),
        /// How long the NameNode remembers the result of a call, so that a retried call is not
        /// executed twice. Clients retry a call for at most 5 minutes, and the default is twice
        /// that.
        #[hadoop("dfs.namenode.retrycache.expirytime.millis", Milliseconds)]
        pub retry_cache: Duration = Duration(600_000),
        /// Maximum number of results that the NameNode remembers, at 100 to 250 bytes each. Beyond
        /// that, or if memory is short, it drops the heaviest users' results, and rejects retries
        /// of those calls.
        pub retry_cache_entries: u32 = 2_000_000,
        /// Maximum number of blocks in a file. One response may have to list the locations of all
        /// of them, so prefer larger blocks to a much higher limit.
        #[hadoop("dfs.namenode.fs-limits.max-blocks-per-file", Number)]
        pub max_blocks_per_file: u32 = 10_000,
        /// Maximum number of calls that wait for the journal, for a failover to finish, or for a
        /// standby to catch up. Further calls are told to retry.
        pub max_waiting_calls: u32 = 65_536,
        /// A DataNode is marked stale after this long without a heartbeat.
        #[hadoop("dfs.namenode.stale.datanode.interval", Milliseconds)]
        pub stale_interval: Duration = Duration(30_000),
        /// A DataNode is marked dead after this long without a heartbeat.
        pub dead_interval: Duration = Duration(630_000),
        /// How long a writer waits for a restarting DataNode if no other DataNode can take its
        /// place in the pipeline. 0 disables the wait.
        pub datanode_restart_timeout: Duration = Duration(120_000),
        /// How often the NameNode looks for new replication work and retries failed transfers. This
        /// does not limit the rate: a DataNode gets its next transfer as soon as it finishes one.
        pub replication_interval: Duration = Duration(3_000),
        /// Maximum number of outstanding block transfers from a DataNode, for each of its volumes.
        /// A block under 64 MiB counts as a fraction of a transfer, down to one sixteenth. The
        /// limit is doubled for blocks with only one replica left
        /// (`dfs.namenode.replication.max-streams`, which HDFS applies to the whole DataNode).
        pub max_transfers: u32 = 2,
        /// Percentage of each volume's capacity that stays free for writes and re-replication when
        /// blocks move to satisfy their storage policies. A value of 100 stops such moves.
        pub move_reserve_percent: u32 = 10,
        /// A block transfer is rescheduled if the new replica is not reported within this time. The
        /// limit is ten times as long while the source is busy with transfers.
        pub pending_timeout: Duration = Duration(300_000),
        /// How long after a striped block group is written a DataNode checks its parity. The delay
        /// keeps the check from competing with the write, and spares short-lived files.
        pub parity_check_delay: Duration = Duration(30_000),
        /// How replicas are spread. `availability_zones` spreads them over the zones in
        /// `/ZONE/RACK` names, and then over racks. `racks` ignores zones, like HDFS's default.
        /// `rack_fault_tolerant` is like `availability_zones`, but uses as many racks as possible,
        /// like HDFS's `BlockPlacementPolicyRackFaultTolerant`.
        pub placement: Placement = Placement::AvailabilityZones,
        /// Whether erasure-coded data must keep its ability to survive the loss of a rack. If
        /// false, files are converted even if the racks are too few or too uneven for the policy,
        /// and groups get no extra replicas to make up for a crowded rack.
        pub keep_rack_tolerance: bool = true,
        /// Whether reads and lease recovery may use replicas that were changed under discarded
        /// metadata, if no others are left. Turn this on only to salvage open or closed files after a
        /// restore or `namenode -recover`.
        pub salvage_open_files: bool = false,
        /// Fraction of blocks that must be reported before the NameNode leaves safe mode.
        #[hadoop("dfs.namenode.safemode.threshold-pct", Fraction)]
        pub safe_mode_threshold: f64 = 0.999,
        /// Number of live DataNodes required before the NameNode leaves safe mode.
        #[hadoop("dfs.namenode.safemode.min.datanodes", Number)]
        pub safe_mode_min_datanodes: u64 = 0,
        /// How long the NameNode stays in safe mode after the threshold is reached.
        #[hadoop("dfs.namenode.safemode.extension", Milliseconds)]
        pub safe_mode_extension: Duration = Duration(30_000),
        /// Maximum number of concurrent block reports. Up to 64 small storages share one slot.
        pub report_slots: usize = 6,
        /// Maximum number of replica reports that a standby queues until it has applied their
        /// edits. A DataNode whose report exceeds the limit must register and report again.
        pub max_queued_reports: usize = 1_000_000,
        /// Maximum number of edit batches that can be awaiting acknowledgment from the
        /// JournalNodes.
        pub batches_in_flight: usize = 4,
        /// Number of fsimages to retain.
        #[hadoop("dfs.namenode.num.checkpoints.retained", Number)]
        pub images_retained: usize = 2,
        /// Number of edits to keep in the journal in addition to those needed to restart from the
        /// oldest retained fsimage.
        #[hadoop("dfs.namenode.num.extra.edits.retained", Number)]
        pub extra_edits_retained: u64 = 1_000_000,
        /// File that lists the DataNodes allowed to register, one per line. If no file is set, any
        /// DataNode can register (`dfs.hosts`).
        pub hosts: PathBuf = PathBuf::new(),
        /// File that lists the DataNodes to decommission (`dfs.hosts.exclude`). This file, `hosts`
        /// and `hosts_maintenance` are read at startup, whenever they change, and on
        /// `-refreshNodes`.
        pub hosts_exclude: PathBuf = PathBuf::new(),
        /// File that lists the DataNodes in maintenance, one per line. Each entry can be followed
        /// by an expiration time in milliseconds since the Unix epoch (`IN_MAINTENANCE` and
        /// `maintenanceExpireTimeInMS` in the HDFS hosts file).
        pub hosts_maintenance: PathBuf = PathBuf::new(),
        /// Minimum number of replicas that a block must have on other DataNodes while a DataNode
        /// that stores it is in maintenance.
        #[hadoop("dfs.namenode.maintenance.replication.min", Number)]
        pub maintenance_min_replication: u16 = 1,
        /// Whether this NameNode writes checkpoints while it is a standby. If no standby does, the
        /// active NameNode writes them. Observers never write checkpoints
        /// (`dfs.ha.standby.checkpoints`).
        pub standby_checkpoints: bool = true,
        /// A checkpoint is due after this many edits.
        #[hadoop("dfs.namenode.checkpoint.txns", Number)]
        pub checkpoint_txns: u64 = 1_000_000,
        /// A checkpoint is due after this long, if there have been any edits.
        #[hadoop("dfs.namenode.checkpoint.period", Seconds)]
        pub checkpoint_period: Duration = Duration(3_600_000),
        /// How often a NameNode checks whether a checkpoint is due.
        #[hadoop("dfs.namenode.checkpoint.check.period", Seconds)]
        pub checkpoint_check_period: Duration = Duration(60_000),
        /// Bandwidth limit for fsimages, in bytes per second. It applies when a NameNode writes a
        /// checkpoint and when an fsimage is sent to another node. 0 means no limit.
        #[hadoop("dfs.image.transfer.bandwidthPerSec", Bytes)]
        pub image_transfer_rate: Size = Size(64 << 20),
        /// Client calls that take longer than this are logged with a timing breakdown. 0 disables
        /// this logging.
        pub slow_call: Duration = Duration(1_000),
    }
}

section! {
    /// JournalNode settings.
    pub struct Journalnode {
        /// Directory for the journal.
        #[hadoop("dfs.journalnode.edits.dir")]
        pub dir: PathBuf = "/var/lib/hadal/journalnode".into(),
        /// The IP address to listen on for QUIC (`dfs.journalnode.rpc-bind-host`). By default, the
        /// JournalNode binds its address from `cluster.journalnodes`. If that address is a host
        /// name or does not belong to this host, the JournalNode listens on all interfaces.
        pub bind_host: BindHost = BindHost(None),
    }
}

section! {
    /// DataNode settings.
    pub struct Datanode {
        /// Data directories. Each one is a separate volume. A prefix sets the storage type, as in
        /// `[SSD]/data/1` or `[ARCHIVE]/data/2`. The default type is DISK. `dfsadmin -reconfig`
        /// applies changes without a restart.
        #[hadoop("dfs.datanode.data.dir")]
        pub dirs: Vec<PathBuf> = vec!["/var/lib/hadal/datanode".into()],
        /// Directory where a DataNode records its list of volumes, so that it can detect an
        /// unmounted disk. Several DataNodes can share this directory. It must not be on any of the
        /// disks in `dirs`. If no directory is set, the list is stored on the volumes themselves.
        pub state_dir: PathBuf = "/var/lib/hadal/state".into(),
        /// The QUIC (UDP) address at which others reach the DataNode. The first shard uses this
        /// port, and additional shards use the ports that follow it. If the host is `0.0.0.0` or
        /// `[::]`, the DataNode registers the address from which it reaches the NameNodes
        /// (`dfs.datanode.address`).
        pub address: Address = ([127, 0, 0, 1], 9866).into(),
        /// The host name in block locations. Spark, YARN and HBase compare it with their own to
        /// find local data. By default, it is the name in `datanode.address`, or else this host's
        /// canonical name.
        #[hadoop("dfs.datanode.hostname", Text)]
        pub hostname: String = String::new(),
        /// The IP address to listen on for QUIC. By default, the DataNode binds
        /// `datanode.address`. If that address is a host name or does not belong to this host, the
        /// DataNode listens on all interfaces.
        pub bind_host: BindHost = BindHost(None),
        /// The HTTP address at which clients reach the DataNode. If the host is a wildcard or
        /// loopback address, the host from `datanode.address` is used instead. The server listens
        /// on `hadoop.listen`.
        pub http: Address = ([127, 0, 0, 1], 9864).into(),
        /// Number of shards. Each shard is a thread that has its own UDP port and manages a subset
        /// of the blocks. 0 means one per available CPU, up to 16, and at most one per 128 MiB of
        /// memory. Cgroup CPU and memory limits are taken into account. Changing this setting does
        /// not move any data.
        pub shards: u16 = 0,
        /// Pin each shard to its own CPU, preferring those that no other node on this host has
        /// taken. Leave this off if other programs keep the CPUs busy.
        pub pin_shards: bool = false,
        /// The CPUs to pin the shards to, one each and in order, whatever `pin_shards` is. If
        /// `shards` is 0, there is one for each of these CPUs, even beyond 16.
        pub cpus: CpuList = CpuList::default(),
        /// The rack that this DataNode is in. `/ZONE/RACK` also names its availability zone.
        pub rack: String = "/default-rack".into(),
        /// A file in which the DataNode looks up its rack at startup, so that all hosts can share
        /// one configuration. Each line has a host name, IP address or subnet, followed by a rack.
        /// A host that is not listed uses `rack`. NameNodes look up their clients in the same file
        /// (`net.topology.table.file.name`).
        pub rack_table: PathBuf = PathBuf::new(),
        /// A program that prints the rack of the IP address in its argument. The DataNode runs it
        /// at startup, and NameNodes run it for their clients. Overrides `rack` and `rack_table`
        /// (`net.topology.script.file.name`).
        pub rack_script: PathBuf = PathBuf::new(),
        /// Interval between heartbeats.
        #[hadoop("dfs.heartbeat.interval", Seconds)]
        pub heartbeat_interval: Duration = Duration(3_000),
        /// Interval between block reports.
        #[hadoop("dfs.blockreport.intervalMsec", Milliseconds)]
        pub report_interval: Duration = Duration(6 * 3_600_000),
        /// The first block report is delayed by a random time up to this value.
        pub report_initial_delay: Duration = Duration(0),
        /// Deleted replicas are reported at least this often. Until then, the DataNode cannot
        /// receive those blocks again.
        pub delete_report_interval: Duration = Duration(5_000),
        /// Send block reports as compact digests of each volume's replicas. Full reports are sent
        /// only when a NameNode requests them.
        pub digest_reports: bool = true,
        /// Let clients on the same host read finalized replicas directly, using read-only file
        /// descriptors passed over a Unix socket (HDFS `dfs.client.read.shortcircuit`). This does
        /// not apply to small replicas, which do not have their own files.
        pub local_reads: bool = true,
        /// How long to wait before retrying a failed handshake with a NameNode.
        pub handshake_retry: Duration = Duration(5_000),
        /// Number of volumes that can fail before the DataNode shuts down.
        #[hadoop("dfs.datanode.failed.volumes.tolerated", Number)]
        pub failed_volumes_tolerated: u32 = 0,
        /// The kind of disk to tune I/O for: `auto`, `rotational` or `solid_state`. `auto` asks the
        /// kernel about each volume. It treats virtual disks, ZFS, Btrfs and network file systems
        /// as solid-state, so set `rotational` if they are backed by spinning disks.
        pub disk_kind: DiskKind = DiskKind::Auto,
        /// A volume is considered hung if a read, write or sync takes this long. On a busy disk
        /// that is making progress, it may take up to six times as long. A hung volume gets no new
        /// replicas, and its writers continue on other DataNodes, or wait if fewer than two healthy
        /// replicas would remain. The volume returns to service
        /// automatically, and does not count as failed. 0 disables the check.
        pub disk_timeout: Duration = Duration(5_000),
        /// How often a DataNode checks whether it can reach other DataNodes. If it cannot reach
        /// most, it gets no new replicas until connectivity is restored. 0 disables the check.
        pub peer_check_interval: Duration = Duration(3_000),
        /// A block stream fails if it makes no progress for this long. A pipeline drops a node that
        /// does not even answer probes after about a twelfth of this time, but at least 6 s.
        pub stream_timeout: Duration = Duration(60_000),
        /// Maximum number of block streams (block reads and writes) that can be open at once.
        #[hadoop("dfs.datanode.max.transfer.threads", Number)]
        pub streams_max: u32 = 4096,
        /// Maximum memory for block stream buffers, which are allocated on demand. If 0, the limit
        /// is `streams_max` times 1 MiB, with a minimum of 256 MiB. The result is then capped at a
        /// quarter of the machine's memory (or of the cgroup limit). A stream is rejected if it
        /// times out waiting for a buffer. Up to half is reserved for individual disks, so that a
        /// hung one cannot take it all. Each volume gets at least 4 MiB per shard, even beyond the
        /// limit.
        pub buffer_pool: Size = Size(0),
        /// Where to keep write buffers, which let `hflush` return without a disk write. This must
        /// be a private directory on tmpfs that outlives the process. `auto` uses the directory
        /// that the systemd unit or `hadal dev` provides, and otherwise means `off`. The buffers
        /// take a quarter of `buffer_pool` at startup, up to 256 MiB.
        pub write_buffer_dir: String = "auto".into(),
        /// If a DataNode restarts within this time after SIGTERM or a shutdown for an upgrade,
        /// clients can resume the writes that were in progress (HDFS
        /// `dfs.datanode.restart.replica.expiration`).
        pub restart_replica_expiration: Duration = Duration(120_000),
        /// If a disk write or flush takes longer than this, the DataNode reports itself as slow to
        /// the clients that are writing to it. If this happens often, they replace the DataNode in
        /// their pipelines. 0 disables the check.
        pub slow_write: Duration = Duration(0),
        /// Bandwidth limit for balancing, in bytes per second. Sent and received data both count
        /// toward the limit. Use `dfsadmin -setBalancerBandwidth` to change it at runtime.
        #[hadoop("dfs.datanode.balance.bandwidthPerSec", Bytes)]
        pub balance_bandwidth: Size = Size(100 * MIB),
        /// Maximum number of concurrent block moves for the balancer.
        #[hadoop("dfs.datanode.balance.max.concurrent.moves", Number)]
        pub balance_moves_max: u32 = 100,
        /// Percentage of each volume's disk time that background work (re-replication, balancing
        /// and scanning) can use while clients are active on this DataNode. 100 means no limit.
        pub background_share: u16 = 25,
        /// Space to leave free on each volume for other uses. `auto` is 5% of its file system, up
        /// to 2 GiB.
        #[hadoop("dfs.datanode.du.reserved", Bytes)]
        pub reserved: AutoSize = AutoSize(None),
        /// Maximum space to use on each volume, which is useful when several DataNodes share a
        /// disk. 0 means no limit.
        pub volume_capacity: Size = Size(0),
        /// Replicas up to this size do not get their own files. They are packed together into
        /// larger files, called extents.
        pub small_replica: Size = Size(MIB),
        /// How often the block scanner verifies each replica against its checksums
        /// (`dfs.datanode.scan.period.hours`).
        pub scan_period: Duration = Duration(21 * 24 * 3_600_000),
        /// Block scanner read rate, in bytes per second per volume. If 0, only suspect replicas are
        /// scanned.
        #[hadoop("dfs.block.scanner.volume.bytes.per.second", Bytes)]
        pub scan_rate: Size = Size(MIB),
        /// How often the block scanner saves its position
        /// (`dfs.block.scanner.cursor.save.interval.ms`).
        pub scan_cursor_interval: Duration = Duration(600_000),
        /// How often the data directories are compared with the in-memory list of replicas. 0
        /// disables the scan.
        #[hadoop("dfs.datanode.directoryscan.interval", Seconds)]
        pub directory_scan_interval: Duration = Duration(6 * 3_600_000),
    }
}

section! {
    /// Access for Hadoop clients.
    pub struct Hadoop {
        /// Whether NameNodes and DataNodes also serve the Hadoop protocols. A node serves `hdfs://`
        /// over TCP, using the same port number as for QUIC, and serves WebHDFS on its HTTP port.
        /// Unless `security.kerberos` is on, nodes trust the user name that a client sends.
        pub enabled: bool = true,
        /// The address that the Hadoop RPC and WebHDFS servers listen on. To accept clients from
        /// other hosts, use `0.0.0.0` or an address that they can reach.
        pub listen: IpAddr = [127, 0, 0, 1].into(),
        /// Further TCP ports on which NameNodes serve Hadoop RPC, for `hdfs haadmin` with an
        /// existing `dfs.namenode.servicerpc-address` or `dfs.ha.zkfc.port`. For example:
        /// `[{ namenode = "nn1", service = 8022, zkfc = 8019 }]`. Either port can be omitted.
        pub admin_ports: Vec<AdminPorts> = Vec::new(),
        /// Networks that clients can connect from, such as `10.1.0.0/16`. If empty, all networks
        /// are allowed.
        pub networks: Vec<Network> = Vec::new(),
        /// Additional names for this host, such as an alias or a proxy's name. Browser requests
        /// that use an unknown host name are rejected to prevent DNS rebinding, in which a website
        /// points its own domain at this host. IP addresses, `localhost` and the system's host name
        /// are always accepted.
        pub host_names: Vec<String> = Vec::new(),
        /// Websites whose pages can use WebHDFS and the web UI's API with their visitor's login,
        /// such as `https://knox.example.org:8443` or `https://*.example.org`
        /// (`hadoop.http.cross-origin.allowed-origins`). The NameNodes' own pages can too. All
        /// other sites are refused.
        pub allowed_origins: Vec<WebOrigin> = Vec::new(),
        /// Users that clients can act as. If empty, all users are allowed.
        pub users: Vec<String> = Vec::new(),
        /// Whether every unauthenticated client can act as the superuser, and see the log and the
        /// settings in the web UI. Otherwise, only root and the node's account can, on the node's
        /// host. Has no effect if `security.kerberos` is on.
        pub remote_superuser: bool = false,
        /// Services, such as Hive, that can impersonate other users (`hadoop.proxyuser.*`). Each
        /// entry gives the service's `name`, the `hosts` (addresses, networks or host names) that
        /// the service connects from, and the `users` or `groups` that it can impersonate. For
        /// example: `[{ name = "hive", hosts = ["10.1.0.0/16"], groups = ["*"] }]`. NameNodes reload
        /// this setting on SIGHUP and on `dfsadmin -refreshSuperUserGroupsConfiguration`.
        pub proxy_users: Vec<ProxyUser> = Vec::new(),
        /// The users that Hadoop's Routers run as. NameNodes trust them to report each client's
        /// address and call IDs. They also need an entry in `hadoop.proxy_users`.
        #[hadoop("dfs.namenode.ip-proxy-users", List)]
        pub ip_proxy_users: Vec<String> = Vec::new(),
        /// A `hadoop-policy.xml` with service ACLs, which restrict the users and hosts of every
        /// protocol, including Hadal's own. NameNodes and DataNodes need the file to start, and
        /// reload it when it changes. If empty, service ACLs are off.
        pub policy_file: PathBuf = PathBuf::new(),
        /// Whether NameNodes relay WebHDFS reads and writes, as HttpFS does. This is useful for
        /// clients that cannot reach the DataNodes.
        pub proxy: bool = false,
        /// The Unix socket that a DataNode uses for short-circuit reads by Hadoop clients on the
        /// same host. `_PORT` is replaced with the DataNode's port. If empty, those clients read
        /// over TCP.
        #[hadoop("dfs.domain.socket.path", Text)]
        pub domain_socket: String = "/run/hadal/dn._PORT".into(),
        /// Maximum number of Hadoop RPC connections to a NameNode. Above seven eighths of this,
        /// idle connections are closed, and hosts that have many get no more. The open file limit
        /// also applies, and is the only limit if this is 0.
        #[hadoop("ipc.server.max.connections", Number)]
        pub namenode_connections_max: u32 = 100_000,
        /// Maximum number of unfinished Kerberos and token logins on a NameNode's RPC port. Beyond
        /// this, the host with the most loses its oldest one.
        pub logins_max: u32 = 16_384,
        /// Maximum number of TCP connections from Hadoop clients to a DataNode. One host can use
        /// half of them, and an eighth can be idle. The short-circuit socket allows a quarter as
        /// many. The open file limit also applies, and is the only limit if this is 0.
        pub datanode_connections_max: u32 = 16_384,
        /// Maximum number of WebHDFS connections that a node serves at once. As many again can wait
        /// for their turn, and as many again can use the web UI, metrics and health checks.
        pub http_connections_max: u32 = 4096,
    }
}

impl Hadoop {
    /// Returns the entry in `admin_ports` for the NameNode `id`.
    #[must_use]
    pub fn admin_ports_of(&self, id: &str) -> Option<&AdminPorts> {
        self.admin_ports.iter().find(|it| it.namenode == id)
    }

    /// Returns the short-circuit read socket for the DataNode on `port`, or `None` if short-circuit
    /// reads are disabled.
    #[must_use]
    pub fn domain_socket_at(&self, port: u16) -> Option<PathBuf> {
        let path = self.domain_socket.replace("_PORT", &port.to_string());
        (!path.is_empty()).then(|| path.into())
    }
}

section! {
    /// Each node's web UI, metrics and health endpoint.
    pub struct Console {
        /// Whether to serve the console (web UI, metrics and health endpoint) on the node's HTTP
        /// port, alongside WebHDFS. `hadoop.listen` and `hadoop.networks` apply to the console even
        /// if `hadoop.enabled` is off.
        pub enabled: bool = true,
    }
}

section! {
    /// Client settings.
    pub struct Client {
        /// Failed calls are retried for this long.
        pub retry_window: Duration = Duration(15_000),
        /// Which NameNodes serve namespace reads: `active`, `observer` (observers, if there are
        /// any) or `standby` (observers and standbys). A read never returns state that is older
        /// than what the client has already seen.
        pub read_from: ReadFrom = ReadFrom::Active,
        /// Before reading from an observer or standby, the client calls msync if its last msync is
        /// older than this. With `never`, the client calls msync only once, before its first read.
        /// With `0`, it calls msync before every read (HDFS
        /// `dfs.client.failover.observer.auto-msync-period`).
        pub auto_msync_period: Period = Period::Never,
        /// Number of data bytes in each packet of a block stream.
        pub packet_size: Size = Size(MIB),
        /// Maximum number of unacknowledged bytes per block stream.
        pub write_window: Size = Size(8 * MIB),
        /// Memory that all of a client's streams share for read-ahead and unacknowledged writes.
        /// When it runs out, further streams transfer one packet at a time.
        pub memory_budget: Size = Size(1024 * MIB),
        /// Maximum number of UDP sockets for file data, each of which can keep one core busy. 0
        /// uses one per thread of the client, up to four.
        pub sockets: u16 = 0,
        /// Maximum number of a file's blocks that `dfs -get` and the library's large reads fetch at
        /// once. With 1 or 0, `-get` writes the local file in order.
        pub parallel_blocks: u16 = 4,
        /// A block stream fails if it receives no acknowledgment for this long.
        pub stream_timeout: Duration = Duration(60_000),
        /// If a replica sends no data for this long, a reader also requests the data from another
        /// replica and uses the first response. 0 disables hedged reads (HDFS
        /// `dfs.client.hedged.read.threshold.millis`).
        pub hedged_read_threshold: Duration = Duration(200),
        /// How long a client waits for a DataNode that has announced a restart. Applies only if the
        /// DataNode is on this host or is the only one in the pipeline (HDFS
        /// `dfs.client.datanode-restart.timeout`).
        pub datanode_restart_timeout: Duration = Duration(30_000),
        /// How long to wait for the last block's replicas to be reported when closing a file.
        pub close_timeout: Duration = Duration(60_000),
        /// Require all DataNodes in the pipeline to sync a finished block to disk before its last
        /// packet is acknowledged. For Hadoop's clients, the DataNode's value applies. WebHDFS
        /// uploads always sync. HDFS does not sync by default.
        #[hadoop("dfs.datanode.synconclose", Flag)]
        pub sync_on_close: bool = true,
        /// When to replace a failed DataNode in a pipeline: `never`, `default` or `always`. With
        /// `default`, a node is replaced if no more than half of the nodes remain, or if the block
        /// has been flushed or appended to (HDFS
        /// `dfs.client.block.write.replace-datanode-on-failure.policy`).
        pub replace_datanode_policy: ReplaceDatanode = ReplaceDatanode::Default,
        /// If a failed DataNode in a pipeline cannot be replaced, continue as long as this many
        /// nodes remain. With 0, the write fails, which is the default in HDFS. 2 also accepts one
        /// node if `namenode.min_write_replicas` does.
        /// `hadal client-config` passes this on to Hadoop.
        pub replace_datanode_min_replication: u16 = 2,
        /// If a failed DataNode in a pipeline cannot be replaced, continue without waiting, unless
        /// the NameNode refuses (`namenode.min_write_replicas`).
        /// `hadal client-config` passes this on to Hadoop.
        pub replace_datanode_best_effort: bool = false,
        /// Read local blocks directly from their files if the DataNode allows it
        /// (`datanode.local_reads`).
        pub local_reads: bool = true,
        /// Connect to DataNodes by `datanode.hostname` instead of by IP address, as clients outside
        /// the cluster's network may have to. `hadal client-config` passes this on to Hadoop.
        /// On a NameNode, it makes WebHDFS redirect clients to these names.
        #[hadoop("dfs.client.use.datanode.hostname", Flag)]
        pub use_datanode_hostname: bool = false,
        /// Replication factor for new files. 0 uses the cluster default.
        #[hadoop("dfs.replication")]
        pub replication: u16 = 0,
        /// Block size for new files. 0 uses the cluster default.
        #[hadoop("dfs.blocksize")]
        pub block_size: Size = Size(0),
        /// Permission bits to clear on new files and directories, in octal.
        #[hadoop("fs.permissions.umask-mode", Umask)]
        pub umask: Umask = Umask(0o022),
        /// A label for this client's calls in the audit log and in traces, such as a job ID.
        pub caller_context: String = String::new(),
    }
}

choice! {
    /// How replicas are spread.
    pub enum Placement {
        /// Over availability zones, and over at least two racks.
        AvailabilityZones = "availability_zones",
        /// Over at least two racks.
        Racks = "racks",
        /// Over availability zones, and over as many racks as possible.
        RackFaultTolerant = "rack_fault_tolerant",
    }
}

choice! {
    /// Which NameNodes serve namespace reads.
    pub enum ReadFrom {
        /// Only the active NameNode.
        Active = "active",
        /// Observers, if there are any.
        Observer = "observer",
        /// Observers and standbys.
        Standby = "standby",
    }
}

choice! {
    /// When to replace a failed DataNode in a pipeline.
    pub enum ReplaceDatanode {
        /// Never replace a failed node.
        Never = "never",
        /// Replace a failed node if few nodes remain or if readers may depend on the data.
        Default = "default",
        /// Always replace a failed node.
        Always = "always",
    }
}

section! {
    /// Settings for `hadal balancer`.
    pub struct Balancer {
        /// Blocks smaller than this are not moved.
        #[hadoop("dfs.balancer.getBlocks.min-block-size", Bytes)]
        pub min_block_size: Size = Size(10 * MIB),
        /// Maximum number of bytes moved to or from one DataNode per iteration.
        #[hadoop("dfs.balancer.max-size-to-move", Bytes)]
        pub max_size_to_move: Size = Size(10 << 30),
        /// Maximum number of concurrent moves to or from one DataNode
        /// (`dfs.datanode.balance.max.concurrent.moves`).
        pub moves_per_datanode: usize = 50,
        /// Maximum total number of concurrent moves (`dfs.balancer.moverThreads`).
        pub moves_max: usize = 1000,
        /// No new moves are started once an iteration has run for this long
        /// (`dfs.balancer.max-iteration-time`).
        pub max_iteration_time: Duration = Duration(20 * 60_000),
    }
}

section! {
    /// Disk I/O for all nodes and for the import.
    pub struct Disk {
        /// How to perform disk I/O: `auto`, `io_uring` or `threads`. `auto` uses io_uring where it
        /// works, and threads elsewhere. With `io_uring`, a node that cannot use it does not start.
        pub backend: DiskBackend = DiskBackend::Auto,
    }
}

choice! {
    /// The kind of disk that a DataNode tunes its I/O for.
    pub enum DiskKind {
        /// Detect the kind of each volume.
        Auto = "auto",
        /// Spinning disks, on which seeks are slow.
        Rotational = "rotational",
        /// Disks that do not seek.
        SolidState = "solid_state",
    }
}

choice! {
    /// How to perform disk I/O.
    pub enum DiskBackend {
        /// Use io_uring if it works, and threads otherwise.
        Auto = "auto",
        /// Use io_uring, or fail.
        IoUring = "io_uring",
        /// Use threads, without trying io_uring.
        Threads = "threads",
    }
}

section! {
    /// TLS certificates.
    pub struct Tls {
        /// Directory that contains the certificates and keys. Nodes pick up changes automatically.
        /// If this is not set, a client first looks in `tls` next to its configuration file.
        pub dir: PathBuf = "/etc/hadal/tls".into(),
        /// The file with the trusted CA certificates, relative to `dir`. If any certificates have
        /// been revoked, put `crl.pem` next to it.
        pub ca_file: String = "ca.pem".into(),
        /// The certificate file, relative to `dir`. `_NAME` stands for the node ID or for `name`.
        pub certificate_file: String = "_NAME.pem".into(),
        /// The private key file, in the same format as `certificate_file`.
        pub key_file: String = "_NAME-key.pem".into(),
        /// Name of the certificate that clients use. A daemon uses the certificate named after its
        /// node ID. If empty, clients need a Kerberos ticket.
        pub name: String = "client".into(),
        /// With `security.kerberos`, log in with the user's ticket if there is one, instead of
        /// using the certificate `name`. Setting `name` with `-D` or in the environment turns this
        /// off.
        pub prefer_ticket: bool = true,
    }
}

impl Tls {
    /// Returns the path of the trusted CA certificates.
    #[must_use]
    pub fn ca_path(&self) -> PathBuf {
        self.dir.join(&self.ca_file)
    }

    /// Returns the path of the certificate for a node ID or user name.
    #[must_use]
    pub fn certificate_path(&self, name: &str) -> PathBuf {
        self.dir.join(self.certificate_file.replace("_NAME", name))
    }

    /// Returns the path of the private key for a node ID or user name.
    #[must_use]
    pub fn key_path(&self, name: &str) -> PathBuf {
        self.dir.join(self.key_file.replace("_NAME", name))
    }
}
