//! Messages about the cluster as a whole: statistics, DataNodes, safe mode, open files, upgrades.

use crate::hdfs::{
    BlockStoragePolicyProto, DatanodeInfoProto, FsServerDefaultsProto, StorageReportProto,
};

/// Which DataNodes a report includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum DatanodeReportType {
    /// All known ones.
    All = 1,
    /// Those that answer.
    Live = 2,
    /// Those that do not answer.
    Dead = 3,
    /// Those being taken out of service.
    Decommissioning = 4,
    /// Those about to go into maintenance.
    EnteringMaintenance = 5,
    /// Those in maintenance.
    InMaintenance = 6,
}

/// A command for safe mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum SafeModeAction {
    /// Leave it.
    Leave = 1,
    /// Enter it.
    Enter = 2,
    /// Ask for its state.
    Get = 3,
    /// Leave it, even if that gives up data.
    ForceExit = 4,
}

/// Which open files are listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum OpenFilesType {
    /// All.
    AllOpenFiles = 1,
    /// Those that prevent a decommission from completing.
    BlockingDecommission = 2,
}

/// From getServerDefaults.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetServerDefaultsResponseProto {
    /// The defaults.
    #[prost(message, required, tag = "1")]
    pub server_defaults: FsServerDefaultsProto,
}

/// From getStoragePolicies.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetStoragePoliciesResponseProto {
    /// All of them.
    #[prost(message, repeated, tag = "1")]
    pub policies: Vec<BlockStoragePolicyProto>,
}

/// From getFsStats.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetFsStatsResponseProto {
    /// Bytes in all.
    #[prost(uint64, required, tag = "1")]
    pub capacity: u64,
    /// Bytes taken.
    #[prost(uint64, required, tag = "2")]
    pub used: u64,
    /// Bytes free.
    #[prost(uint64, required, tag = "3")]
    pub remaining: u64,
    /// Blocks with too few copies.
    #[prost(uint64, required, tag = "4")]
    pub under_replicated: u64,
    /// Blocks with a corrupt replica.
    #[prost(uint64, required, tag = "5")]
    pub corrupt_blocks: u64,
    /// Blocks without a good replica.
    #[prost(uint64, required, tag = "6")]
    pub missing_blocks: u64,
    /// Replicas newer than the metadata.
    #[prost(uint64, optional, tag = "8")]
    pub blocks_in_future: Option<u64>,
    /// Replicas to be deleted.
    #[prost(uint64, optional, tag = "9")]
    pub pending_deletion_blocks: Option<u64>,
}

/// From getFsReplicatedBlockStats.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetFsReplicatedBlockStatsResponseProto {
    /// Blocks with too few copies.
    #[prost(uint64, required, tag = "1")]
    pub low_redundancy: u64,
    /// Blocks with a corrupt replica.
    #[prost(uint64, required, tag = "2")]
    pub corrupt_blocks: u64,
    /// Blocks without a good replica.
    #[prost(uint64, required, tag = "3")]
    pub missing_blocks: u64,
    /// Those of them that were wanted once only.
    #[prost(uint64, required, tag = "4")]
    pub missing_repl_one_blocks: u64,
    /// Replicas newer than the metadata.
    #[prost(uint64, required, tag = "5")]
    pub blocks_in_future: u64,
    /// Replicas to be deleted.
    #[prost(uint64, required, tag = "6")]
    pub pending_deletion_blocks: u64,
    /// The part of `low_redundancy` that one more failure would lose.
    #[prost(uint64, optional, tag = "7")]
    pub highest_prio_low_redundancy_blocks: Option<u64>,
    /// Redundant enough, but on too few racks. Hadoop 3.5 ignores the previous field without it.
    #[prost(uint64, optional, tag = "8")]
    pub badly_distributed_blocks: Option<u64>,
}

/// From getFsECBlockGroupStats.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetFsEcBlockGroupStatsResponseProto {
    /// Groups with too few blocks.
    #[prost(uint64, required, tag = "1")]
    pub low_redundancy: u64,
    /// Groups with corrupt blocks.
    #[prost(uint64, required, tag = "2")]
    pub corrupt_blocks: u64,
    /// Groups that are lost.
    #[prost(uint64, required, tag = "3")]
    pub missing_blocks: u64,
    /// Groups newer than the metadata.
    #[prost(uint64, required, tag = "4")]
    pub blocks_in_future: u64,
    /// Groups to be deleted.
    #[prost(uint64, required, tag = "5")]
    pub pending_deletion_blocks: u64,
    /// The part of `low_redundancy` that one more failure would lose.
    #[prost(uint64, optional, tag = "6")]
    pub highest_prio_low_redundancy_blocks: Option<u64>,
    /// Redundant enough, but on too few racks. Hadoop 3.5 ignores the previous field without it.
    #[prost(uint64, optional, tag = "7")]
    pub badly_distributed_blocks: Option<u64>,
}

/// To getDatanodeReport and getDatanodeStorageReport.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct GetDatanodeReportRequestProto {
    /// Which DataNodes.
    #[prost(enumeration = "DatanodeReportType", required, tag = "1")]
    pub r#type: i32,
}

/// From getDatanodeReport.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetDatanodeReportResponseProto {
    /// The DataNodes.
    #[prost(message, repeated, tag = "1")]
    pub di: Vec<DatanodeInfoProto>,
}

/// A DataNode with its storages.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DatanodeStorageReportProto {
    /// The DataNode.
    #[prost(message, required, tag = "1")]
    pub datanode_info: DatanodeInfoProto,
    /// Its storages.
    #[prost(message, repeated, tag = "2")]
    pub storage_reports: Vec<StorageReportProto>,
}

/// From getDatanodeStorageReport.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetDatanodeStorageReportResponseProto {
    /// The DataNodes.
    #[prost(message, repeated, tag = "1")]
    pub datanode_storage_reports: Vec<DatanodeStorageReportProto>,
}

/// To setSafeMode.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SetSafeModeRequestProto {
    /// What to do.
    #[prost(enumeration = "SafeModeAction", required, tag = "1")]
    pub action: i32,
    /// Only the active NameNode may answer.
    #[prost(bool, optional, tag = "2")]
    pub checked: Option<bool>,
}

/// To listCorruptFileBlocks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListCorruptFileBlocksRequestProto {
    /// Below what.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// From the page before.
    #[prost(string, optional, tag = "2")]
    pub cookie: Option<String>,
}

/// A page of files with missing blocks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CorruptFileBlocksProto {
    /// Their paths.
    #[prost(string, repeated, tag = "1")]
    pub files: Vec<String>,
    /// For the next page.
    #[prost(string, required, tag = "2")]
    pub cookie: String,
}

/// From listCorruptFileBlocks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListCorruptFileBlocksResponseProto {
    /// The page.
    #[prost(message, required, tag = "1")]
    pub corrupt: CorruptFileBlocksProto,
}

/// To setBalancerBandwidth.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SetBalancerBandwidthRequestProto {
    /// Bytes per second.
    #[prost(int64, required, tag = "1")]
    pub bandwidth: i64,
}

/// To listOpenFiles.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListOpenFilesRequestProto {
    /// Inode behind which to go on.
    #[prost(int64, required, tag = "1")]
    pub id: i64,
    /// Which.
    #[prost(enumeration = "OpenFilesType", repeated, packed = "false", tag = "2")]
    pub types: Vec<i32>,
    /// Below what.
    #[prost(string, optional, tag = "3")]
    pub path: Option<String>,
}

/// A file open for write.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpenFileProto {
    /// Its inode.
    #[prost(int64, required, tag = "1")]
    pub id: i64,
    /// Its path.
    #[prost(string, required, tag = "2")]
    pub path: String,
    /// Who holds its lease.
    #[prost(string, required, tag = "3")]
    pub client_name: String,
    /// Where that runs.
    #[prost(string, required, tag = "4")]
    pub client_machine: String,
}

/// From listOpenFiles.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListOpenFilesResponseProto {
    /// The page.
    #[prost(message, repeated, tag = "1")]
    pub entries: Vec<OpenFileProto>,
    /// Whether another one follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
    /// Which were asked for.
    #[prost(enumeration = "OpenFilesType", repeated, packed = "false", tag = "3")]
    pub types: Vec<i32>,
}

/// What rollingUpgrade is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum RollingUpgradeAction {
    /// How far it is.
    Query = 1,
    /// To begin one.
    Start = 2,
    /// To end it.
    Finalize = 3,
}

/// To rollingUpgrade.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct RollingUpgradeRequestProto {
    /// What to do.
    #[prost(enumeration = "RollingUpgradeAction", required, tag = "1")]
    pub action: i32,
}

/// Whether a rolling upgrade is over.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RollingUpgradeStatusProto {
    /// Whose.
    #[prost(string, required, tag = "1")]
    pub block_pool_id: String,
    /// Whether it was finalized.
    #[prost(bool, optional, tag = "2")]
    pub finalized: Option<bool>,
}

/// A rolling upgrade. Times are in ms since 1970.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RollingUpgradeInfoProto {
    /// Whether it is over.
    #[prost(message, required, tag = "1")]
    pub status: RollingUpgradeStatusProto,
    /// When it began.
    #[prost(uint64, required, tag = "2")]
    pub start_time: u64,
    /// When it was finalized; 0: it was not.
    #[prost(uint64, required, tag = "3")]
    pub finalize_time: u64,
    /// Whether there is an image for a rollback.
    #[prost(bool, required, tag = "4")]
    pub created_rollback_images: bool,
}

/// From rollingUpgrade.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RollingUpgradeResponseProto {
    /// Absent: there is none.
    #[prost(message, optional, tag = "1")]
    pub rolling_upgrade_info: Option<RollingUpgradeInfoProto>,
}
