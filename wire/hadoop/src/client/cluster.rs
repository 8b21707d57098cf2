//! Cluster-wide messages: statistics, DataNodes, safe mode, open files and upgrades.

use crate::hdfs::{
    BlockStoragePolicyProto, DatanodeInfoProto, FsServerDefaultsProto, StorageReportProto,
};

/// Which DataNodes a report includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum DatanodeReportType {
    /// All known DataNodes.
    All = 1,
    /// DataNodes that are sending heartbeats.
    Live = 2,
    /// DataNodes that have stopped sending heartbeats.
    Dead = 3,
    /// DataNodes that are being taken out of service.
    Decommissioning = 4,
    /// DataNodes that are about to enter maintenance.
    EnteringMaintenance = 5,
    /// DataNodes that are in maintenance.
    InMaintenance = 6,
}

/// A safe mode command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum SafeModeAction {
    /// Leave safe mode.
    Leave = 1,
    /// Enter safe mode.
    Enter = 2,
    /// Query whether safe mode is on.
    Get = 3,
    /// Leave safe mode, even if that loses data.
    ForceExit = 4,
}

/// Which open files to list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum OpenFilesType {
    /// Every file that is open for writing.
    AllOpenFiles = 1,
    /// Open files that prevent decommissioning from completing.
    BlockingDecommission = 2,
}

/// The response to `getServerDefaults`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetServerDefaultsResponseProto {
    /// The default settings for new files.
    #[prost(message, required, tag = "1")]
    pub server_defaults: FsServerDefaultsProto,
}

/// The response to `getStoragePolicies`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetStoragePoliciesResponseProto {
    /// Every storage policy that the cluster supports.
    #[prost(message, repeated, tag = "1")]
    pub policies: Vec<BlockStoragePolicyProto>,
}

/// The response to `getFsStats`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetFsStatsResponseProto {
    /// Total capacity, in bytes.
    #[prost(uint64, required, tag = "1")]
    pub capacity: u64,
    /// Used space, in bytes.
    #[prost(uint64, required, tag = "2")]
    pub used: u64,
    /// Free space, in bytes.
    #[prost(uint64, required, tag = "3")]
    pub remaining: u64,
    /// Blocks with too few replicas.
    #[prost(uint64, required, tag = "4")]
    pub under_replicated: u64,
    /// Blocks with a corrupt replica.
    #[prost(uint64, required, tag = "5")]
    pub corrupt_blocks: u64,
    /// Blocks with no healthy replica.
    #[prost(uint64, required, tag = "6")]
    pub missing_blocks: u64,
    /// Replicas that are newer than the NameNode's metadata.
    #[prost(uint64, optional, tag = "8")]
    pub blocks_in_future: Option<u64>,
    /// Replicas waiting to be deleted.
    #[prost(uint64, optional, tag = "9")]
    pub pending_deletion_blocks: Option<u64>,
}

/// The response to `getFsReplicatedBlockStats`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetFsReplicatedBlockStatsResponseProto {
    /// Blocks with too few replicas.
    #[prost(uint64, required, tag = "1")]
    pub low_redundancy: u64,
    /// Blocks with a corrupt replica.
    #[prost(uint64, required, tag = "2")]
    pub corrupt_blocks: u64,
    /// Blocks with no healthy replica.
    #[prost(uint64, required, tag = "3")]
    pub missing_blocks: u64,
    /// Missing blocks with a replication factor of 1.
    #[prost(uint64, required, tag = "4")]
    pub missing_repl_one_blocks: u64,
    /// Replicas that are newer than the NameNode's metadata.
    #[prost(uint64, required, tag = "5")]
    pub blocks_in_future: u64,
    /// Replicas waiting to be deleted.
    #[prost(uint64, required, tag = "6")]
    pub pending_deletion_blocks: u64,
    /// Blocks in `low_redundancy` that are one failure away from being lost.
    #[prost(uint64, optional, tag = "7")]
    pub highest_prio_low_redundancy_blocks: Option<u64>,
    /// Blocks that have enough replicas but span too few racks. Hadoop 3.5 ignores the previous
    /// field unless this one is set.
    #[prost(uint64, optional, tag = "8")]
    pub badly_distributed_blocks: Option<u64>,
}

/// The response to `getFsECBlockGroupStats`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetFsEcBlockGroupStatsResponseProto {
    /// Block groups with too few blocks.
    #[prost(uint64, required, tag = "1")]
    pub low_redundancy: u64,
    /// Block groups with corrupt blocks.
    #[prost(uint64, required, tag = "2")]
    pub corrupt_blocks: u64,
    /// Block groups that are lost.
    #[prost(uint64, required, tag = "3")]
    pub missing_blocks: u64,
    /// Block groups that are newer than the NameNode's metadata.
    #[prost(uint64, required, tag = "4")]
    pub blocks_in_future: u64,
    /// Block groups waiting to be deleted.
    #[prost(uint64, required, tag = "5")]
    pub pending_deletion_blocks: u64,
    /// Block groups in `low_redundancy` that are one failure away from being lost.
    #[prost(uint64, optional, tag = "6")]
    pub highest_prio_low_redundancy_blocks: Option<u64>,
    /// Block groups that have enough blocks but span too few racks. Hadoop 3.5 ignores the previous
    /// field unless this one is set.
    #[prost(uint64, optional, tag = "7")]
    pub badly_distributed_blocks: Option<u64>,
}

/// The request for `getDatanodeReport` and `getDatanodeStorageReport`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetDatanodeReportRequestProto {
    /// Which DataNodes to include.
    #[prost(enumeration = "DatanodeReportType", required, tag = "1")]
    pub r#type: i32,
}

/// The response to `getDatanodeReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetDatanodeReportResponseProto {
    /// The DataNodes of the requested type.
    #[prost(message, repeated, tag = "1")]
    pub di: Vec<DatanodeInfoProto>,
}

/// A DataNode and its storages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DatanodeStorageReportProto {
    /// The DataNode's identity and statistics.
    #[prost(message, required, tag = "1")]
    pub datanode_info: DatanodeInfoProto,
    /// One report per storage.
    #[prost(message, repeated, tag = "2")]
    pub storage_reports: Vec<StorageReportProto>,
}

/// The response to `getDatanodeStorageReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetDatanodeStorageReportResponseProto {
    /// One report per DataNode.
    #[prost(message, repeated, tag = "1")]
    pub datanode_storage_reports: Vec<DatanodeStorageReportProto>,
}

/// The request for `setSafeMode`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SetSafeModeRequestProto {
    /// The command to run.
    #[prost(enumeration = "SafeModeAction", required, tag = "1")]
    pub action: i32,
    /// If set, only the active NameNode may serve the request.
    #[prost(bool, optional, tag = "2")]
    pub checked: Option<bool>,
}

/// The request for `listCorruptFileBlocks`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListCorruptFileBlocksRequestProto {
    /// The root of the subtree to search.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// The cookie returned with the previous page.
    #[prost(string, optional, tag = "2")]
    pub cookie: Option<String>,
}

/// A page of files with missing blocks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CorruptFileBlocksProto {
    /// The paths of the affected files.
    #[prost(string, repeated, tag = "1")]
    pub files: Vec<String>,
    /// The cookie to send when requesting the next page.
    #[prost(string, required, tag = "2")]
    pub cookie: String,
}

/// The response to `listCorruptFileBlocks`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListCorruptFileBlocksResponseProto {
    /// One page of results.
    #[prost(message, required, tag = "1")]
    pub corrupt: CorruptFileBlocksProto,
}

/// The request for `setBalancerBandwidth`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SetBalancerBandwidthRequestProto {
    /// The bandwidth limit, in bytes per second.
    #[prost(int64, required, tag = "1")]
    pub bandwidth: i64,
}

/// The request for `listOpenFiles`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListOpenFilesRequestProto {
    /// The inode ID to resume after.
    #[prost(int64, required, tag = "1")]
    pub id: i64,
    /// Which kinds of open files to list.
    #[prost(enumeration = "OpenFilesType", repeated, packed = "false", tag = "2")]
    pub types: Vec<i32>,
    /// Limits the listing to files under this path.
    #[prost(string, optional, tag = "3")]
    pub path: Option<String>,
}

/// A file that is open for writing.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpenFileProto {
    /// The inode ID.
    #[prost(int64, required, tag = "1")]
    pub id: i64,
    /// The full path.
    #[prost(string, required, tag = "2")]
    pub path: String,
    /// The client that holds the lease.
    #[prost(string, required, tag = "3")]
    pub client_name: String,
    /// The host that the client runs on.
    #[prost(string, required, tag = "4")]
    pub client_machine: String,
}

/// The response to `listOpenFiles`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListOpenFilesResponseProto {
    /// One page of results.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<OpenFileProto>,
    /// Whether another page follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
    /// The kinds of open files that were requested.
    #[prost(enumeration = "OpenFilesType", repeated, packed = "false", tag = "3")]
    pub types: Vec<i32>,
}

/// A `rollingUpgrade` command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum RollingUpgradeAction {
    /// Query the status of the upgrade.
    Query = 1,
    /// Start an upgrade.
    Start = 2,
    /// Finalize the upgrade.
    Finalize = 3,
}

/// The request for `rollingUpgrade`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct RollingUpgradeRequestProto {
    /// The command to run.
    #[prost(enumeration = "RollingUpgradeAction", required, tag = "1")]
    pub action: i32,
}

/// The status of a rolling upgrade.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RollingUpgradeStatusProto {
    /// The block pool being upgraded.
    #[prost(string, required, tag = "1")]
    pub block_pool_id: String,
    /// Whether the upgrade has been finalized.
    #[prost(bool, optional, tag = "2")]
    pub finalized: Option<bool>,
}

/// A rolling upgrade. Times are in milliseconds since the Unix epoch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RollingUpgradeInfoProto {
    /// The block pool, and whether the upgrade has been finalized.
    #[prost(message, required, tag = "1")]
    pub status: RollingUpgradeStatusProto,
    /// When the upgrade started.
    #[prost(uint64, required, tag = "2")]
    pub start_time: u64,
    /// When the upgrade was finalized, or 0 if it is still in progress.
    #[prost(uint64, required, tag = "3")]
    pub finalize_time: u64,
    /// Whether a rollback image exists.
    #[prost(bool, required, tag = "4")]
    pub created_rollback_images: bool,
}

/// The response to `rollingUpgrade`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RollingUpgradeResponseProto {
    /// The upgrade status. Absent if there is no rolling upgrade.
    #[prost(message, optional, tag = "1")]
    pub rolling_upgrade_info: Option<RollingUpgradeInfoProto>,
}
