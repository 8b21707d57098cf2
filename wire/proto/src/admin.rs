//! AdminProtocol: the requests that operators and cluster tests can send to any node.

mod access;

use crate::activity::NamenodeActivity;
use crate::client::{FsStats, ReplicaTarget};
use crate::datanode::{HttpAddress, Impairment, StorageReport};
use crate::erasure::GroupStats;
use crate::nodes::{NodeAction, NodeEntry};
use crate::protocol::{Protocol, ProtocolId};
use crate::sharing::{NodeShortage, ShareChange, TopReport, UserShares};
use crate::upgrade::{OpenUpgrade, UpgradeAction, UpgradeStatus};
use crate::usage::{Capacity, LoadWindow, Traffic};
use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, BlockPoolId, DatanodeUuid, Epoch, FormatVersion, HaState, NamespaceInfo,
    ReplicaState, StorageUuid, TxId,
};

pub use crate::latency::{CALL_TIME_BUCKETS, CallTimes, Histogram, ReportTimes};
pub use crate::nodes::DatanodeState;

/// The protocol between operators and nodes.
pub struct AdminProtocol;

impl Protocol for AdminProtocol {
    const ID: ProtocolId = ProtocolId::Admin;
    /// The DataNode report takes about 1 KiB for a node with 12 disks.
    const RESPONSE_CAP: usize = 1 << 30;
    type Request = Request;
    type Response = Response;
}

/// Text that appears in the safe mode message if the metadata has been restored from an old backup.
///
/// `fsck` searches for this text, so it is part of the protocol and must not be reworded.
pub const STALE_METADATA: &str = "The metadata is stale";

/// Text that appears in the safe mode message if an operator entered safe mode.
/// `haadmin -failover` searches for it, so it must not be reworded either.
pub const MANUAL_SAFE_MODE: &str = "It was turned on manually";

wire_enum! {
    /// An operator's request. The documentation of each variant starts with the kind of node that
    /// handles it. Other nodes respond with `Unsupported`.
    pub enum Request {
        /// Any node: report whether it is up, along with its role and state.
        0 => GetStatus,
        /// NameNode: query, enter or leave safe mode.
        1 => SafeMode { action: SafeModeAction },
        /// NameNode: write an image now. Only allowed in safe mode.
        2 => SaveNamespace,
        /// NameNode: finalize the current segment and start a new one.
        3 => RollEdits,
        /// NameNode: describe each DataNode in detail.
        4 => DatanodeReport,
        /// NameNode: reload the include and exclude files.
        5 => RefreshNodes,
        /// Active NameNode: list the administrative state of each DataNode.
        @since(7) 200 => ListNodes,
        /// Active NameNode: apply `action` to all of these DataNodes, or to none. With `dry_run`,
        /// only check that it is possible.
        @since(7) 201 => ChangeNodes { names: Vec<String>, action: NodeAction, dry_run: bool },
        /// NameNode: report statistics for tests.
        6 => NamenodeStats,
        /// NameNode: report the users who have made the most calls recently.
        @since(7) 190 => TopUsers,
        /// NameNode: report calls, bytes, streams and open files by user, host and caller context.
        @since(8) 220 => Top,
        /// Active NameNode: list the users who have their own weight or limit.
        @since(8) 221 => ListShares,
        /// Active NameNode: change a user's weight or limit.
        @since(8) 222 => ChangeShare { user: String, change: ShareChange },
        /// NameNode: report the digest of the tree and the txid that it reflects.
        7 => NamespaceDigest,
        /// JournalNode: report segments and epochs.
        8 => JournalStats,
        /// DataNode: list one page of the replicas in a block pool. Replicas are ordered by the
        /// `hadal_types::mix` of their block ID, and the page starts after the key `after`. `pool`
        /// defaults to the first nameservice's pool.
        9 => Replicas { pool: Option<BlockPoolId>, after: u64, limit: u32 },
        /// DataNode: send a full block report to all NameNodes now.
        10 => TriggerBlockReport,
        /// DataNode: send a heartbeat now.
        11 => TriggerHeartbeat,
        /// NameNode: become active or standby (manual mode).
        12 => Transition { to: HaState, force: bool },
        /// NameNode: hand over the active role to a peer. If `to` is the NameNode itself, it waits
        /// until it is ready, and then asks the active NameNode for the role.
        13 => Failover { to: String, force_fence: bool, force_active: bool },
        /// NameNode: report whether it is healthy and, if not, why.
        14 => CheckHealth,
        /// DataNode: reload the list of NameNodes, start serving new ones, and disconnect from
        /// those that were removed.
        15 => RefreshNamenodes,
        /// NameNode: limit the bandwidth that each live DataNode uses for balancing. The limit
        /// lasts until the DataNode restarts.
        16 => SetBalancerBandwidth { bytes_per_s: u64 },
        /// DataNode: report the balancing bandwidth limit.
        17 => GetBalancerBandwidth,
        /// NameNode: list one page of the blocks that the balancer may move off a DataNode.
        18 => GetBlocks {
            datanode: DatanodeUuid,
            /// Where the previous page ended, or `None` for the first page.
            after: Option<u64>,
            /// Blocks smaller than this are skipped.
            min_bytes: u64,
            /// The maximum number of blocks to return. The NameNode caps this at 1000.
            limit: u32,
        },
        /// DataNode: shut down. With `for_upgrade`, the DataNode tells writers that it is
        /// restarting. If it comes back quickly, the writers keep it in their pipelines.
        19 => ShutdownDatanode { for_upgrade: bool },
        /// DataNode: force all writers to drop this node from their pipelines.
        20 => EvictWriters,
        /// DataNode: report which of these blocks it serves from HDFS's files.
        @since(7) 130 => AdoptedReplicas { pool: BlockPoolId, blocks: Vec<BlockId> },
        /// DataNode: list one page of the replicas that it no longer serves, but holds for HDFS.
        /// The first `skip` are omitted, and an empty page ends the list.
        @since(7) 131 => HeldReplicas { pool: BlockPoolId, skip: u64 },
        /// DataNode: list those of HDFS's data directories that it serves from healthy disks.
        @since(7) 132 => AdoptedDisks { pool: BlockPoolId },
        /// DataNode: reload the configuration, and apply [`DATA_DIRS_SETTING`] in the background.
        @since(7) 170 => StartReconfiguration,
        /// DataNode: describe the latest reconfiguration.
        @since(7) 171 => GetReconfiguration,
        /// Active NameNode: look for blocks that cannot be read or written without `datanodes`.
        @since(7) 180 => CheckStop {
            /// Node IDs.
            datanodes: Vec<String>,
            /// The age of the check. Only DataNodes that have sent a heartbeat since it began count
            /// as running.
            elapsed_ms: u64,
            from: StopCursor,
        },
        /// NameNode: reload the user-to-group mappings.
        21 => RefreshUserToGroupsMappings,
        /// NameNode: reload the service ACLs.
        @since(7) 210 => RefreshServiceAcl,
        /// NameNode: reload the proxy user rules.
        @since(7) 211 => RefreshProxyUsers,
        /// Active NameNode: dump the state of blocks and DataNodes to `file` in the log directory.
        22 => MetaSave { file: String },
        /// Active NameNode: find the file that a block belongs to.
        23 => FindBlock { block: BlockId },
        /// Active NameNode: prepare, query or finalize a rolling upgrade.
        24 => RollingUpgrade { action: UpgradeAction },
        /// DataNode: send a full block report now, but only to the NameNode at this address.
        25 => TriggerBlockReportTo { namenode: SocketAddr },
        /// Any node: report its problems, and whether it is ready.
        26 => Diagnose,
        /// Active NameNode: attach a note to the namespace, which `NamenodeStats` then shows. This
        /// call exists only in the next format version, for use in upgrade tests.
        @since(FormatVersion::NEXT.0, cfg(debug_assertions))
        255 => SetNote { text: String },
    }
}

wire_enum! {
    /// A safe mode command.
    #[derive(Copy)]
    pub enum SafeModeAction {
        /// Query whether safe mode is on.
        0 => Get,
        /// Enter safe mode manually. It stays on until an operator turns it off.
        1 => Enter,
        /// Leave safe mode. Rejected while the metadata is known to be stale.
        2 => Leave,
        /// Leave safe mode even though the metadata is stale. Any newer metadata is abandoned.
        13 => ForceExit,
    }
}

wire_enum! {
    /// The response to an operator's request.
    pub enum Response {
        /// The request succeeded and has no result.
        0 => Done,
        /// Response to `GetStatus`.
        1 => Status { status: NodeStatus },
        /// Response to `SafeMode`: whether safe mode is on, and why.
        2 => SafeMode { on: bool, message: String },
        /// Response to `SaveNamespace` and `RollEdits`: the txid of the image or of the new
        /// segment.
        3 => AtTxid { txid: TxId },
        /// Response to `DatanodeReport`.
        4 => Datanodes { stats: FsStats, nodes: Vec<DatanodeStatus> },
        /// Response to `ListNodes`, sorted by name. `under_replicated` counts blocks on all nodes.
        @since(7) 200 => Nodes { nodes: Vec<NodeEntry>, under_replicated: u64 },
        /// Response to `ChangeNodes`: the DataNodes for which the action was not a repetition.
        @since(7) 201 => ChangedNodes { names: Vec<String> },
        /// Response to `NamenodeStats`.
        5 => NamenodeStats { stats: Box<NamenodeStats> },
        /// Response to `TopUsers`, with the shortest window first.
        @since(7) 190 => TopUsers { windows: Vec<LoadWindow> },
        /// Response to `Top`.
        @since(8) 220 => Top { report: Box<TopReport> },
        /// Response to `ListShares` and `ChangeShare`.
        @since(8) 221 => Shares { shares: UserShares },
        /// Response to `NamespaceDigest`.
        6 => Digest { txid: TxId, digest: [u8; 16] },
        /// Response to `JournalStats`.
        7 => JournalStats { stats: JournalStats },
        /// Response to `Replicas`.
        8 => Replicas { replicas: Vec<ReplicaStatus>, more: bool },
        /// Response to `AdoptedReplicas` and `HeldReplicas`.
        @since(7) 130 => Originals { replicas: Vec<Block> },
        /// Response to `AdoptedDisks`.
        @since(7) 132 => AdoptedDisks { paths: Vec<String> },
        /// Response to `CheckStop`.
        @since(7) 180 => StopCheck { step: StopStep },
        /// Response to `CheckHealth`.
        9 => Health { healthy: bool, reason: String },
        /// Response to `GetBalancerBandwidth`.
        10 => BalancerBandwidth { bytes_per_s: u64 },
        /// Response to `GetBlocks`.
        11 => Blocks { page: BlocksPage },
        /// Response to `MetaSave`: the path of the dump on the NameNode's host.
        12 => Saved { path: String },
        /// Response to `FindBlock`: the path of the file.
        13 => BlockOf { path: String },
        /// Response to `RollingUpgrade`.
        14 => RollingUpgrade { status: UpgradeStatus },
        /// Response to `Diagnose`.
        15 => Diagnosis { diagnosis: Diagnosis },
        /// Response to `GetReconfiguration`. `None` if there has been none since startup.
        @since(7) 170 => Reconfiguration { latest: Option<Reconfiguration> },
    }
}

wire_struct! {
    /// A position in the scan of a `CheckStop`. The default is the start.
    #[derive(Copy, Default)]
    pub struct StopCursor {
        /// An index into the request's DataNodes.
        pub datanode: u32,
        /// The `hadal_types::mix` of the next block ID.
        pub key: u64,
    }
}

wire_enum! {
    /// The outcome of one step of a `CheckStop`.
    pub enum StopStep {
        /// Some DataNodes have yet to be heard from. Repeat the request shortly.
        0 => Wait,
        /// No block is at risk so far.
        1 => Continue { from: StopCursor },
        /// No block is at risk.
        2 => Safe,
        /// Describes a few of the blocks that are at risk, each with its file.
        3 => Unsafe { examples: Vec<String> },
    }
}

/// The only setting that a running DataNode can change.
pub const DATA_DIRS_SETTING: &str = "datanode.dirs";

wire_struct! {
    /// The progress and outcome of `dfsadmin -reconfig`.
    pub struct Reconfiguration {
        /// When it started, in milliseconds since the Unix epoch.
        pub started_ms: u64,
        /// When it ended, or `None` while it is running.
        pub ended_ms: Option<u64>,
        /// The settings that differed from those in use. Empty while it is running.
        pub changes: Vec<SettingChange>,
    }
}

wire_struct! {
    /// A setting whose configured value differed from the one in use.
    pub struct SettingChange {
        /// The full key, as `section.key`.
        pub key: String,
        /// The value that was in use.
        pub from: String,
        /// The configured value.
        pub to: String,
        /// Why the change did not take effect, or did so only in part.
        pub error: Option<String>,
    }
}

wire_struct! {
    /// The results of a node's self-checks.
    #[derive(Default)]
    pub struct Diagnosis {
        /// The checks that failed, most serious first. Empty if the node is healthy.
        pub problems: Vec<Problem>,
        /// Why a rolling restart must still wait for this node, or empty if it is ready. A standby
        /// is ready if it could take over.
        pub not_ready: String,
        /// The availability zone of a NameNode's or JournalNode's host, such as `/east`, if known.
        @since(8, None) pub availability_zone: Option<String>,
        /// How long a JournalNode's disk has recently taken to store edits, in microseconds.
        @since(9, None) pub append_us: Option<u64>,
    }
}

impl Diagnosis {
    /// Returns the details of all problems on one line, or `None` if the node is healthy.
    #[must_use]
    pub fn summary(&self) -> Option<String> {
        let details: Vec<&str> = self.problems.iter().map(|it| it.detail.as_str()).collect();
        (!details.is_empty()).then(|| details.join("; "))
    }
}

wire_struct! {
    /// A failed self-check.
    pub struct Problem {
        /// The name of the check, such as `audit_log`. It is used as a metric label.
        pub cause: String,
        /// A human-readable description of the problem.
        pub detail: String,
    }
}

impl Problem {
    /// Creates a problem found by the check named `cause`.
    pub fn new(cause: &str, detail: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            detail: detail.into(),
        }
    }
}

wire_struct! {
    /// A brief summary of a node's state.
    pub struct NodeStatus {
        /// The node ID, such as `nn1`.
        pub name: String,
        /// The HA state. Only meaningful for NameNodes.
        pub state: HaState,
        /// Whether the node is still starting up or in safe mode.
        pub safe_mode: bool,
        /// The namespace whose data the node stores.
        pub info: NamespaceInfo,
        /// The version of the running binary.
        pub software: String,
        /// The node's wall-clock time, in milliseconds since the Unix epoch.
        pub wall_ms: u64,
    }
}

wire_struct! {
    /// One page of movable blocks. Each has a healthy replica on the requested DataNode and is
    /// neither under- nor over-replicated.
    #[derive(Default)]
    pub struct BlocksPage {
        /// All replica locations that the blocks in this page refer to.
        pub holders: Vec<ReplicaTarget>,
        /// The blocks, each with its locations.
        pub blocks: Vec<BlockHolders>,
        /// Where the next page starts, or `None` if this is the last page.
        pub next: Option<u64>,
    }
}

wire_struct! {
    /// A block and the DataNodes that store it.
    pub struct BlockHolders {
        /// The block's ID, generation stamp and length.
        pub block: Block,
        /// Indices into the page's `holders`.
        pub holders: Vec<u32>,
        /// If the block is a member of an erasure coding group, the holders of the other members.
        pub siblings: Vec<u32>,
    }
}

wire_struct! {
    /// A NameNode's view of a DataNode.
    pub struct DatanodeStatus {
        /// The DataNode's persistent identity.
        pub uuid: DatanodeUuid,
        /// The node ID, such as `dn1`.
        pub name: String,
        /// The address of shard 0.
        pub address: SocketAddr,
        /// The address of the HTTP server.
        pub http_address: HttpAddress,
        /// The rack, such as `/default-rack`.
        pub rack: String,
        /// The liveness and administrative state.
        pub state: DatanodeState,
        /// Milliseconds since the last heartbeat.
        pub last_contact_ms: u64,
        /// The number of open block streams.
        pub streams: u32,
        /// The number of failed volumes.
        pub failed_volumes: u32,
        /// Usage statistics for each storage.
        pub storages: Vec<StorageReport>,
        /// The version of the running binary.
        pub software: String,
        /// Explains what is blocking the DataNode. For a node that is leaving service, lists some
        /// of the blocks that it is waiting for, one per line. For a rejected node, gives the
        /// reason for the rejection.
        pub held_up: Vec<String>,
        /// The number of shards.
        pub shards: u16,
        /// The reasons this DataNode is considered much slower than its peers. Empty if it is not
        /// slow.
        pub slow: Vec<String>,
        /// See [`crate::client::ReplicaTarget::host_name`].
        @since(7, String::new()) pub host_name: String,
        /// The number of replicas that the block map records for this DataNode. The counts in
        /// `storages` can lag by up to one heartbeat.
        pub replicas: u64,
        /// The conditions that currently prevent the DataNode from being fully operational.
        pub impairments: Vec<Impairment>,
        /// `None` if the DataNode was refused, or if the NameNode is too old to say.
        @since(8, None) pub health: Option<crate::nodes::Health>,
        /// Milliseconds since a storage last completed a block report. `None` if none has, or if
        /// the NameNode is too old to say.
        @since(8, None) pub last_report_ms: Option<u64>,
    }
}

/// Space and block totals across all of a DataNode's storages.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// Total disk capacity, in bytes.
    pub capacity: u64,
    /// Bytes used by replicas in all block pools.
    pub used: u64,
    /// Bytes used by replicas in this block pool.
    pub pool_used: u64,
    /// Bytes available for new replicas.
    pub remaining: u64,
    /// The number of blocks stored.
    pub blocks: u64,
}

impl DatanodeStatus {
    /// Returns whether work should go to other DataNodes if possible.
    #[must_use]
    pub fn is_avoided(&self) -> bool {
        let is_isolated = |it| matches!(it, &Impairment::Isolated { .. });
        self.state != DatanodeState::Live
            || match self.health {
                Some(health) => health > crate::nodes::Health::Busy,
                None => self.impairments.iter().any(is_isolated),
            }
    }

    /// See [`crate::client::ReplicaTarget::host`].
    #[must_use]
    pub fn host(&self) -> String {
        crate::client::host_or_ip(&self.host_name, self.address)
    }

    /// Returns the totals across all storages.
    #[must_use]
    pub fn space(&self) -> Space {
        let mut space = Space::default();
        for storage in &self.storages {
            space.capacity += storage.capacity;
            space.used += storage.used;
            space.pool_used += storage.pool_used;
            space.remaining += storage.remaining;
            space.blocks += storage.blocks;
        }
        space
    }
}

wire_struct! {
    /// The statistics shown by `debug nn-stats`.
    #[derive(Default)]
    pub struct NamenodeStats {
        /// The NameNode's current role.
        pub state: HaState,
        /// The epoch in which the NameNode writes.
        pub epoch: Epoch,
        /// Whether safe mode is on.
        pub safe_mode: bool,
        /// Blocks that count toward leaving safe mode.
        pub safe_blocks: u64,
        /// Complete blocks.
        pub total_blocks: u64,
        /// Blocks with fewer replicas than their replication factor.
        pub under_replicated: u64,
        /// Blocks with a corrupt replica.
        pub corrupt: u64,
        /// Blocks with no healthy replica.
        pub missing: u64,
        /// Replications in progress.
        pub pending_replication: u64,
        /// Over-replicated blocks whose cleanup is postponed until block reports are fresh.
        pub postponed: u64,
        /// Replicas waiting to be deleted.
        pub pending_deletion: u64,
        /// DataNode messages that are waiting for edits to be applied.
        pub pending_datanode_messages: u64,
        /// The number of files and directories.
        pub inodes: u64,
        /// Files that are open for writing.
        pub open_files: u64,
        /// The last edit sent to the journal.
        pub last_written: TxId,
        /// The last edit applied.
        pub last_applied: TxId,
        /// The last edit known to be durable on a majority of JournalNodes.
        pub committed: TxId,
        /// The txid of the newest image.
        pub last_checkpoint: TxId,
        /// The number of live DataNodes.
        pub live_datanodes: u64,
        /// DataNodes whose registration was rejected in the last few minutes. `dfsadmin -report`
        /// shows the reasons.
        pub refused_datanodes: u64,
        /// Replicas that are newer than this namespace's metadata, or that were written under newer
        /// metadata that has since been abandoned. They are neither accepted nor deleted.
        pub newer_replicas: u64,
        /// How far behind each JournalNode is.
        pub journal_lag: Vec<JournalLag>,
        /// On a standby or observer, the number of edits known to be committed but not yet applied.
        pub behind_txids: u64,
        /// How long the NameNode has had committed edits waiting to be applied, in milliseconds.
        /// Zero if it is caught up.
        pub behind_ms: u64,
        /// The number of checkpoints and image uploads that this NameNode canceled so that they
        /// would not delay its promotion to active.
        pub checkpoints_cancelled: u64,
        /// The time left on the active lease, in milliseconds. Zero if the NameNode does not hold
        /// the lease, and `None` if it does not need one.
        pub lease_left_ms: Option<u64>,
        /// Client call latencies since startup, for each kind of call that has occurred.
        pub calls: Vec<CallTimes>,
        /// Open files whose writer has gone away and whose leases are being recovered. Included in
        /// `open_files`.
        pub leases_in_recovery: u64,
        /// Files closed by lease recovery since startup.
        pub leases_recovered: u64,
        /// Bytes that the NameNode had recorded but that block recovery found on no DataNode, since
        /// startup.
        @since(8, 0) pub recovery_lost_bytes: u64,
        /// Pipelines with one DataNode for files that should have more replicas, since startup.
        @since(8, 0) pub single_replica_pipelines: u64,
        /// This NameNode's most recent promotions to active, oldest first.
        pub promotions: Vec<Promotion>,
        /// How often this NameNode has become active since startup.
        @since(8, 0) pub elections: u64,
        /// How often this NameNode's active lease has expired since startup.
        @since(8, 0) pub lease_lapses: u64,
        /// `None` from a NameNode that does not measure its queue.
        @since(8, None) pub call_queue: Option<crate::activity::CallQueueStats>,
        /// How often this NameNode has discarded and reloaded its namespace since startup.
        @since(8, 0) pub namespace_reloads: u64,
        /// What this NameNode is short of and, if it is active, what the DataNodes are.
        @since(8, Vec::new()) pub shortages: Vec<NodeShortage>,
        /// Requests since startup, broken down by the shard that accepted them.
        pub requests: Vec<ShardRequests>,
        /// Audit log lines lost since startup.
        pub lost_audit_lines: u64,
        /// The format version in which the namespace is stored.
        pub format: FormatVersion,
        /// The rolling upgrade in progress, if any.
        pub upgrade: Option<OpenUpgrade>,
        /// Whether this NameNode has the rollback image for the upgrade in progress.
        pub has_rollback_image: bool,
        /// Blocks with a replica that must move to satisfy their storage policy.
        pub misplaced_blocks: u64,
        /// Whether the NameNode is still looking for such blocks.
        pub is_checking_policies: bool,
        /// The counters for erasure coding.
        pub groups: GroupStats,
        /// The number of delegation tokens, including those that expired within the last hour.
        pub delegation_tokens: u64,
        /// This NameNode's `ha.automatic`.
        @since(7, None) pub automatic_failover: Option<bool>,
        /// DataNodes that placement has examined since startup.
        @since(7, 0) pub placement_probes: u64,
        /// The number of encryption zones, including those that only snapshots contain.
        @since(7, 0) pub encryption_zones: u64,
        /// Block map entries looked up or iterated over since startup.
        @since(7, 0) pub block_visits: u64,
        /// The data traffic that DataNodes have reported since the image was loaded.
        @since(7, Traffic::default()) pub traffic: Traffic,
        /// The DataNodes' disk space, or `None` if no DataNode is live.
        @since(7, None) pub capacity: Option<Capacity>,
        /// How long the namespace thread has kept calls waiting.
        @since(7, Pauses::default()) pub pauses: Pauses,
        /// Further counters since startup.
        @since(7, None) pub activity: Option<NamenodeActivity>,
        /// `None` if the NameNode is too old to say.
        @since(8, None) pub inventory: Option<crate::activity::Inventory>,
        /// The number of outcomes in the retry cache.
        @since(7, 0) pub retry_cache_entries: u64,
        /// How often each limit has been reached since startup.
        @since(7, Vec::new()) pub limits: Vec<LimitCount>,
        /// The version of the Ranger policies in force, if there are any and they state it.
        @since(7, None) pub ranger_policy_version: Option<u64>,
        /// The bytes on DataNodes of the files that are in their grace period.
        @since(7, 0) pub grace_period_bytes: u64,
        /// Whether `namenode.placement` takes availability zones into account.
        @since(8, false) pub is_zone_aware: bool,
        /// Blocks and groups that the loss of some availability zone would make unreadable, except
        /// those with a replication factor of 1. `None` if they have not been counted.
        @since(8, None) pub zone_exposure: Option<u64>,
        /// The memory limit, and how much of it the namespace takes.
        @since(8, None) pub memory: Option<crate::activity::MemoryStats>,
        /// What lease recoveries are waiting for, judging by a sample of their files.
        @since(9, Vec::new()) pub awaited: Vec<AwaitedHolder>,
        /// The time of all `calls`, split into `queue`, `evaluation` and `commit`.
        @since(9, Vec::new()) pub call_phases: Vec<CallTimes>,
        /// How long calls have recently waited for the namespace thread, in microseconds.
        @since(9, None) pub queue_us: Option<u64>,
        /// The latency of each JournalNode, or of the shared directory.
        @since(9, Vec::new()) pub journal_latency: Vec<JournalLatency>,
        /// The note attached to the namespace. Used only by upgrade tests.
        @since(FormatVersion::NEXT.0, String::new(), cfg(debug_assertions))
        pub note: String,
    }
}

wire_struct! {
    /// A DataNode or disk that may hold the end of an open file, but is unavailable.
    pub struct AwaitedHolder {
        /// The DataNode's node ID.
        pub datanode: String,
        /// What is unavailable.
        pub absence: Absence,
    }
}

wire_enum! {
    /// Why a member of a pipeline cannot take part in a block recovery.
    #[derive(Copy)]
    pub enum Absence {
        /// The DataNode is silent or dead, or has not registered.
        0 => Datanode,
        /// The replica's disk has failed or was removed. `storage` is `None` if it is unknown which.
        1 => LostDisk { storage: Option<hadal_types::StorageUuid> },
        /// One of the DataNode's disks hangs.
        2 => HungDisk,
    }
}

wire_struct! {
    /// A histogram of the namespace thread's CPU time between two opportunities to serve calls.
    #[derive(Default)]
    pub struct Pauses {
        /// The sum of all pauses, in microseconds.
        pub total_us: u64,
        /// A count for each of [`Self::BOUNDS_MS`], and one for longer pauses. Not cumulative.
        pub buckets: Vec<u64>,
    }
}

impl Pauses {
    /// The inclusive upper bounds of the buckets.
    pub const BOUNDS_MS: [u64; 12] = [2, 5, 10, 20, 30, 40, 50, 75, 100, 250, 1_000, 5_000];

    /// Counts a pause of `us` microseconds.
    pub fn record(&mut self, us: u64) {
        self.buckets.resize(Self::BOUNDS_MS.len() + 1, 0);
        self.buckets[Self::BOUNDS_MS.partition_point(|ms| ms * 1_000 < us)] += 1;
        self.total_us += us;
    }
}

wire_struct! {
    /// How often one of a NameNode's limits has been reached.
    pub struct LimitCount {
        /// The limit's label in metrics, such as `blocks_per_file`.
        pub name: String,
        /// The number of calls that were rejected, or of entries that were dropped.
        pub count: u64,
    }
}

wire_struct! {
    /// A record of a NameNode becoming active, with the duration of each phase.
    #[derive(Default)]
    pub struct Promotion {
        /// The epoch that the NameNode started.
        pub epoch: Epoch,
        /// When the NameNode started serving, in milliseconds since the Unix epoch.
        pub at_ms: u64,
        /// Milliseconds from the previous holder's last lease renewal until this NameNode acquired
        /// the lease. `None` if no previous holder was known.
        pub lease_ms: Option<u64>,
        /// Milliseconds from acquiring the lease until a majority of JournalNodes accepted the new
        /// epoch.
        pub claim_ms: u64,
        /// Milliseconds spent applying the rest of the journal after the new epoch was accepted.
        pub catch_up_ms: u64,
    }
}

wire_struct! {
    /// The request count for one NameNode shard.
    #[derive(Default)]
    pub struct ShardRequests {
        /// The shard index. Shard 0 owns the namespace, and the others handle the network.
        pub shard: u16,
        /// The number of calls accepted from clients and DataNodes.
        pub requests: u64,
    }
}

wire_struct! {
    /// How far a JournalNode lags behind the writer.
    pub struct JournalLag {
        /// The node ID, such as `jn1`.
        pub name: String,
        /// The number of unacknowledged edits, or `None` if the JournalNode has never acknowledged
        /// an edit.
        pub behind: Option<u64>,
    }
}

wire_struct! {
    /// How quickly a JournalNode or a shared directory serves a NameNode.
    pub struct JournalLatency {
        /// The time from sending each batch of edits until its ack, under the member's name.
        pub writes: CallTimes,
        /// The typical such time of late, in microseconds.
        pub write_us: Option<u64>,
        /// How long it has recently taken to renew the lease there. `None` without a lease.
        pub round_trip_us: Option<u64>,
    }
}

wire_struct! {
    /// The statistics shown by `debug jn-stats`.
    pub struct JournalStats {
        /// The highest epoch promised.
        pub promised: Epoch,
        /// The epoch of the most recently started segment.
        pub writer: Epoch,
        /// The highest txid known to be committed.
        pub committed: TxId,
        /// Whether the node is a learner, which does not vote.
        pub learner: bool,
        /// The segments stored on the node.
        pub segments: Vec<SegmentStatus>,
        /// Whether the writer of the promised epoch is connected.
        @since(7, false) pub has_writer: bool,
        /// Whether the space that is left on the disk should be kept for deletes.
        @since(8, false) pub is_nearly_full: bool,
    }
}

wire_struct! {
    /// The state of a segment on one JournalNode.
    pub struct SegmentStatus {
        /// The first txid in the segment.
        pub first: TxId,
        /// The last txid on disk. Less than `first` if the segment is empty.
        pub last: TxId,
        /// Whether the segment has been finalized.
        pub finalized: bool,
    }
}

wire_struct! {
    /// A replica, as shown by `debug dn-replicas`.
    pub struct ReplicaStatus {
        /// The replica's block ID, generation stamp and length.
        pub block: Block,
        /// The replica state, such as FINALIZED or RBW.
        pub state: ReplicaState,
        /// The storage that holds the replica.
        pub storage: StorageUuid,
        /// The file that holds the replica. Intended for operators and for tests that inject
        /// corruption.
        pub file: String,
        /// The byte offset of the replica's data in that file.
        pub file_offset: u64,
    }
}
