//! AdminProtocol: what operators, and tests of whole clusters, ask of any node.

use crate::client::{Audit, FsStats, ReplicaTarget};
use crate::codec::{DecodeError, Input, Output, Wire, get_string, put_str};
use crate::datanode::{HttpAddress, StorageReport};
use crate::protocol::{Protocol, ProtocolId};
use crate::upgrade::{OpenUpgrade, UpgradeAction, UpgradeStatus};
use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use hadal_types::{
    Block, BlockId, BlockPoolId, DatanodeUuid, Epoch, FormatVersion, HaState, NamespaceInfo,
    ReplicaState, StorageUuid, TxId,
};

/// The protocol between operators and nodes.
pub struct AdminProtocol;

impl Protocol for AdminProtocol {
    const ID: ProtocolId = ProtocolId::Admin;
    type Request = Request;
    type Response = Response;
}

/// What the message about safe mode says if the metadata are from a backup. `fsck` looks for it.
pub const SET_BACK: &str = "The metadata were set back";

wire_enum! {
    /// What an operator may ask. Which node answers which is said per variant; others answer `Unsupported`.
    pub enum Request {
        /// Any node: is it up, and in which role and state.
        0 => GetStatus,
        /// NameNode: safe mode.
        1 => SafeMode { action: SafeModeAction },
        /// NameNode: write an image now (in safe mode only).
        2 => SaveNamespace,
        /// NameNode: finish the segment and start another.
        3 => RollEdits,
        /// NameNode: DataNodes in detail.
        4 => DatanodeReport,
        /// NameNode: read include and exclude files again.
        5 => RefreshNodes,
        /// NameNode: numbers for tests.
        6 => NamenodeStats,
        /// NameNode: digest of the tree and the txid it is at.
        7 => NamespaceDigest,
        /// JournalNode: segments and epochs.
        8 => JournalStats,
        /// DataNode: its replicas of a block pool, a page after a key (`hadal_types::mix` of a block id). Without a pool: those of the
        /// first nameservice.
        9 => Replicas { pool: Option<BlockPoolId>, after: u64, limit: u32 },
        /// DataNode: full report to all NameNodes now.
        10 => TriggerBlockReport,
        /// DataNode: heartbeat now.
        11 => TriggerHeartbeat,
        /// NameNode: become active or standby (manual mode).
        12 => Transition { to: HaState, force: bool },
        /// NameNode: hand over to a peer.
        13 => Failover { to: String, force_fence: bool, force_active: bool },
        /// NameNode: health, with the reason when it is bad.
        14 => CheckHealth,
        /// DataNode: read the list of NameNodes again, serve new ones and leave those that are gone.
        15 => RefreshNamenodes,
        /// NameNode: every live DataNode spends at most so many bytes per second on balancing, until it is restarted.
        16 => SetBalancerBandwidth { bytes_per_s: u64 },
        /// DataNode: what it may spend.
        17 => GetBalancerBandwidth,
        /// NameNode: blocks the balancer may move away from a DataNode, a page.
        18 => GetBlocks {
            datanode: DatanodeUuid,
            /// Where the page before ended; `None` for the first.
            after: Option<u64>,
            /// No smaller ones.
            min_bytes: u64,
            /// Most blocks wanted; the NameNode caps it at 1000.
            limit: u32,
        },
        /// DataNode: stop. With `for_upgrade` it tells writers that it will be back. If it returns soon, they go on with the
        /// replicas it has of open blocks.
        19 => ShutdownDatanode { for_upgrade: bool },
        /// DataNode: make all writers go on without it.
        20 => EvictWriters,
        /// NameNode: read again which users are in which groups.
        21 => RefreshUserToGroupsMappings,
        /// Active NameNode: write what is known of blocks and DataNodes to this file in its log directory.
        22 => MetaSave { file: String },
        /// Active NameNode: which file a block belongs to.
        23 => FindBlock { block: BlockId },
        /// Active NameNode: prepare, look after or finalize a rolling upgrade.
        24 => RollingUpgrade { action: UpgradeAction },
        /// DataNode: full report now, to the NameNode at this address only.
        25 => TriggerBlockReportTo { namenode: SocketAddr },
        /// Active NameNode, for tests of upgrades: the call that the next version has and this one has not. Pins a note to the
        /// namespace, which `NamenodeStats` shows.
        @since(FormatVersion::NEXT.0, cfg(debug_assertions))
        255 => SetNote { text: String },
    }
}

impl Request {
    /// How a NameNode's audit log records the request.
    #[must_use]
    pub fn audit(&self) -> Audit {
        Audit::always(match self {
            Self::SafeMode { action } => match action {
                SafeModeAction::Get => "safemode_get",
                SafeModeAction::Enter => "safemode_enter",
                SafeModeAction::Leave => "safemode_leave",
                SafeModeAction::ForceExit => "safemode_force_exit",
            },
            Self::RollingUpgrade { action } => match action {
                UpgradeAction::Query => "queryRollingUpgrade",
                UpgradeAction::Prepare => "startRollingUpgrade",
                UpgradeAction::Finalize => "finalizeRollingUpgrade",
            },
            Self::RollEdits => "rollEditLog",
            Self::SaveNamespace => "saveNamespace",
            Self::DatanodeReport => "datanodeReport",
            Self::RefreshNodes => "refreshNodes",
            Self::SetBalancerBandwidth { .. } => "setBalancerBandwidth",
            Self::RefreshUserToGroupsMappings => "refreshUserToGroupsMappings",
            other => return Audit::denials(other.name()),
        })
    }
}

wire_enum! {
    /// What to do about safe mode.
    #[derive(Copy)]
    pub enum SafeModeAction {
        /// Ask.
        0 => Get,
        /// Enter by hand; only a manual leave ends it.
        1 => Enter,
        /// Leave. Refused while the metadata are known to have been set back.
        2 => Leave,
        /// Leave, and go on with metadata that were set back. Newer metadata are given up.
        13 => ForceExit,
    }
}

wire_enum! {
    /// Answers to operators.
    pub enum Response {
        /// Done.
        0 => Done,
        /// To GetStatus.
        1 => Status { status: NodeStatus },
        /// To SafeMode: on or off, and why.
        2 => SafeMode { on: bool, message: String },
        /// To SaveNamespace and RollEdits: the image's or the new segment's txid.
        3 => AtTxid { txid: TxId },
        /// To DatanodeReport.
        4 => Datanodes { stats: FsStats, nodes: Vec<DatanodeStatus> },
        /// To NamenodeStats.
        5 => NamenodeStats { stats: Box<NamenodeStats> },
        /// To NamespaceDigest.
        6 => Digest { txid: TxId, digest: [u8; 16] },
        /// To JournalStats.
        7 => JournalStats { stats: JournalStats },
        /// To Replicas.
        8 => Replicas { replicas: Vec<ReplicaStatus>, more: bool },
        /// To CheckHealth.
        9 => Health { healthy: bool, reason: String },
        /// To GetBalancerBandwidth.
        10 => BalancerBandwidth { bytes_per_s: u64 },
        /// To GetBlocks.
        11 => Blocks { page: BlocksPage },
        /// To MetaSave: the path of the file, on the NameNode's host.
        12 => Saved { path: String },
        /// To FindBlock: the path of the file.
        13 => BlockOf { path: String },
        /// To RollingUpgrade.
        14 => RollingUpgrade { status: UpgradeStatus },
    }
}

wire_struct! {
    /// A node in one line.
    pub struct NodeStatus {
        /// Node id.
        pub name: String,
        /// For NameNodes.
        pub state: HaState,
        /// Start-up or safe mode still on.
        pub safe_mode: bool,
        /// Whose data it holds.
        pub info: NamespaceInfo,
        /// Software version.
        pub software: String,
        /// What its clock shows, in milliseconds since 1970.
        pub wall_ms: u64,
    }
}

wire_struct! {
    /// Blocks with a good replica on one DataNode that may be moved: each has exactly as many replicas as wanted.
    #[derive(Default)]
    pub struct BlocksPage {
        /// Everywhere the blocks below are.
        pub holders: Vec<ReplicaTarget>,
        /// The blocks.
        pub blocks: Vec<HeldBy>,
        /// Where the next page goes on; `None` after the last.
        pub next: Option<u64>,
    }
}

wire_struct! {
    /// A block and who has it.
    pub struct HeldBy {
        /// Which.
        pub block: Block,
        /// Indices into the page's holders.
        pub holders: Vec<u32>,
    }
}

/// How a DataNode stands with its NameNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DatanodeState {
    /// It sends heartbeats.
    Live,
    /// It missed a few heartbeats.
    Stale,
    /// It is gone.
    Dead,
    /// Its replicas are being copied elsewhere.
    Decommissioning,
    /// Nobody needs it any more.
    Decommissioned,
    /// It may go into maintenance once enough replicas are elsewhere.
    EnteringMaintenance,
    /// It may be stopped.
    InMaintenance,
    /// It was stopped for maintenance.
    DeadInMaintenance,
    /// It may not register.
    Refused,
}

impl DatanodeState {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::Live,
        Self::Stale,
        Self::Dead,
        Self::Decommissioning,
        Self::Decommissioned,
        Self::EnteringMaintenance,
        Self::InMaintenance,
        Self::DeadInMaintenance,
        Self::Refused,
    ];

    /// What it is called, on the wire and by people.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Stale => "stale",
            Self::Dead => "dead",
            Self::Decommissioning => "decommissioning",
            Self::Decommissioned => "decommissioned",
            Self::EnteringMaintenance => "entering maintenance",
            Self::InMaintenance => "in maintenance",
            Self::DeadInMaintenance => "dead in maintenance",
            Self::Refused => "refused",
        }
    }

    /// The state with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether it sends no heartbeats any more.
    #[must_use]
    pub const fn is_dead(self) -> bool {
        matches!(self, Self::Dead | Self::DeadInMaintenance)
    }

    /// Whether it is registered and sends heartbeats, or was silent for a short time only.
    #[must_use]
    pub const fn is_alive(self) -> bool {
        !self.is_dead() && !matches!(self, Self::Refused)
    }

    /// Whether it is in maintenance, stopped or not.
    #[must_use]
    pub const fn is_in_maintenance(self) -> bool {
        matches!(self, Self::InMaintenance | Self::DeadInMaintenance)
    }
}

impl fmt::Display for DatanodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Wire for DatanodeState {
    const MIN_LEN: usize = 4;

    fn encode(&self, out: &mut Output<'_>) {
        put_str(out, self.name());
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        let what = "state of a DataNode";
        Self::from_name(&get_string(input, what)?).ok_or(DecodeError::Invalid { what })
    }
}

wire_struct! {
    /// A DataNode as its NameNode sees it.
    pub struct DatanodeStatus {
        /// Identity.
        pub uuid: DatanodeUuid,
        /// Node id.
        pub name: String,
        /// Address of shard 0.
        pub address: SocketAddr,
        /// Address of its HTTP server.
        pub http_address: HttpAddress,
        /// Rack.
        pub rack: String,
        /// Whether it is there and counts.
        pub state: DatanodeState,
        /// Milliseconds since its last heartbeat.
        pub last_contact_ms: u64,
        /// Open block streams.
        pub streams: u32,
        /// Lost volumes.
        pub failed_volumes: u32,
        /// Storages.
        pub storages: Vec<StorageReport>,
        /// Software version.
        pub software: String,
        /// If it is leaving: examples of blocks that still keep it, one line each. If it was refused: why.
        pub held_up: Vec<String>,
        /// How many shards it has.
        pub shards: u16,
        /// Why it counts as much slower than the other DataNodes; empty if it does not.
        pub slow: Vec<String>,
        /// Its replicas in the block map. The counts in `storages` lag behind by up to a heartbeat.
        pub replicas: u64,
    }
}

/// Bytes and blocks on all storages of a DataNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// Bytes of the disks.
    pub capacity: u64,
    /// Bytes taken by replicas of all block pools.
    pub used: u64,
    /// Bytes taken by replicas of this block pool.
    pub pool_used: u64,
    /// Bytes free for replicas.
    pub remaining: u64,
    /// Blocks.
    pub blocks: u64,
}

impl DatanodeStatus {
    /// The sums over its storages.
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
    /// `debug nn-stats`.
    #[derive(Default)]
    pub struct NamenodeStats {
        /// Its role.
        pub state: HaState,
        /// Epoch it writes in.
        pub epoch: Epoch,
        /// In safe mode.
        pub safe_mode: bool,
        /// Blocks counted safe.
        pub safe_blocks: u64,
        /// Complete blocks.
        pub total_blocks: u64,
        /// Below their replication.
        pub under_replicated: u64,
        /// With a corrupt replica.
        pub corrupt: u64,
        /// Without a good replica.
        pub missing: u64,
        /// Copies under way.
        pub pending_replication: u64,
        /// Over-replicated but held back until reports are fresh.
        pub postponed: u64,
        /// Replicas to delete.
        pub pending_deletion: u64,
        /// DataNode messages waiting for edits.
        pub pending_datanode_messages: u64,
        /// Files and directories.
        pub inodes: u64,
        /// Open files.
        pub open_files: u64,
        /// Last edit handed to the journal.
        pub last_written: TxId,
        /// Last edit applied.
        pub last_applied: TxId,
        /// Last edit known durable at a majority.
        pub committed: TxId,
        /// Txid of the newest image.
        pub last_checkpoint: TxId,
        /// Live DataNodes.
        pub live_datanodes: u64,
        /// DataNodes that asked to register in the last minutes and were refused; `dfsadmin -report` says why.
        pub refused_datanodes: u64,
        /// Replicas newer than this namespace, or of newer metadata that were given up: neither taken nor deleted.
        pub newer_replicas: u64,
        /// How far each JournalNode is behind.
        pub journal_lag: Vec<JournalLag>,
        /// Of a standby or observer: edits it knows to be committed and has not applied.
        pub behind_txids: u64,
        /// For how long it has been behind what it knows to be committed, in milliseconds; 0 when it is not.
        pub behind_ms: u64,
        /// Images and uploads that this process gave up because it became active, since a promotion must not wait for them.
        pub checkpoints_cancelled: u64,
        /// What is left of its lease as the active, in milliseconds; 0 when it holds none, `None` when it needs none.
        pub lease_left_ms: Option<u64>,
        /// Durations of clients' calls since the process started, for each kind of call that occurred.
        pub calls: Vec<CallTimes>,
        /// Open files whose writer is gone: the NameNode recovers their leases now. They are part of `open_files`.
        pub leases_in_recovery: u64,
        /// Files that lease recovery closed since the process started.
        pub leases_recovered: u64,
        /// How this NameNode became active the last times, the newest last.
        pub promotions: Vec<Promotion>,
        /// Requests since the process started, by the shard that accepted them.
        pub requests: Vec<ShardRequests>,
        /// Lines that the audit log lacks since the process started.
        pub lost_audit_lines: u64,
        /// The version in which the namespace is stored.
        pub format: FormatVersion,
        /// The rolling upgrade that is open.
        pub upgrade: Option<OpenUpgrade>,
        /// This NameNode has the image for its rollback.
        pub has_rollback_image: bool,
        /// For tests of upgrades: the note that was pinned to the namespace.
        @since(FormatVersion::NEXT.0, String::new(), cfg(debug_assertions))
        pub note: String,
    }
}

wire_struct! {
    /// How a NameNode became active, and how long each phase took.
    #[derive(Default)]
    pub struct Promotion {
        /// The epoch it began.
        pub epoch: Epoch,
        /// When it began to serve, in milliseconds since 1970.
        pub at_ms: u64,
        /// From the last renewal of another NameNode's lease until this one had the lease, in milliseconds. `None`: it knew of no
        /// other one.
        pub lease_ms: Option<u64>,
        /// From there until a majority of JournalNodes obeyed the new epoch.
        pub claim_ms: u64,
        /// From there until the rest of the journal was applied.
        pub catch_up_ms: u64,
    }
}

wire_struct! {
    /// What a shard of a NameNode accepted.
    #[derive(Default)]
    pub struct ShardRequests {
        /// 0 is the shard of the namespace, the others are those of the network.
        pub shard: u16,
        /// Calls of clients and DataNodes.
        pub requests: u64,
    }
}

/// Number of buckets in [`CallTimes`].
pub const CALL_TIME_BUCKETS: usize = 22;

wire_struct! {
    /// How long a NameNode took for one kind of call, from its arrival to the answer.
    pub struct CallTimes {
        /// The request's name.
        pub name: String,
        /// All of them together, in microseconds.
        pub total_us: u64,
        /// How many took how long: see [`CallTimes::bound_us`]. [`CALL_TIME_BUCKETS`] of them.
        pub buckets: Vec<u64>,
    }
}

impl CallTimes {
    /// Bucket `index` counts calls that took less than so many microseconds, and no less than the bound of the bucket
    /// before. The last one has no bound: it counts all that took longer.
    #[must_use]
    pub const fn bound_us(index: usize) -> u64 {
        8 << index
    }

    /// The bucket for a call that took so long.
    #[must_use]
    pub fn bucket_of(us: u64) -> usize {
        let doublings = u64::BITS - (us / 8).leading_zeros();
        (doublings as usize).min(CALL_TIME_BUCKETS - 1)
    }

    /// How many calls there were.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

wire_struct! {
    /// How far a JournalNode is behind the writer.
    pub struct JournalLag {
        /// Node id.
        pub name: String,
        /// Edits it has not acknowledged; `None` when it has never acknowledged one.
        pub behind: Option<u64>,
    }
}

wire_struct! {
    /// `debug jn-stats`.
    pub struct JournalStats {
        /// Promised epoch.
        pub promised: Epoch,
        /// Epoch of the last segment started.
        pub writer: Epoch,
        /// Highest committed txid known.
        pub committed: TxId,
        /// Does it vote.
        pub learner: bool,
        /// Its segments.
        pub segments: Vec<SegmentStatus>,
    }
}

wire_struct! {
    /// One segment on one JournalNode.
    pub struct SegmentStatus {
        /// First txid.
        pub first: TxId,
        /// Last txid on disk; before `first` when empty.
        pub last: TxId,
        /// Finalised.
        pub finalized: bool,
    }
}

wire_struct! {
    /// `debug dn-replicas`.
    pub struct ReplicaStatus {
        /// Id, stamp, length.
        pub block: Block,
        /// State.
        pub state: ReplicaState,
        /// Where.
        pub storage: StorageUuid,
        /// File that holds it, and where in it, for people and for tests that break things.
        pub file: String,
        /// Byte offset of its data in that file.
        pub file_offset: u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_is_counted_below_the_bound_of_its_bucket() {
        for us in [0, 7, 8, 15, 16, 1000, 8 << 20, u64::MAX] {
            let bucket = CallTimes::bucket_of(us);
            let is_last = bucket == CALL_TIME_BUCKETS - 1;
            assert!(is_last || us < CallTimes::bound_us(bucket), "{us}");
            assert!(bucket == 0 || us >= CallTimes::bound_us(bucket - 1), "{us}");
        }
    }
}
