//! Cluster-wide messages: statistics, DataNodes, safe mode, open files and upgrades.

use crate::hdfs::{
    BlockStoragePolicyProto, DatanodeInfoProto, FsServerDefaultsProto, StorageReportProto,
};
use hadal_protobuf::protobuf;

protobuf! {
    /// Which DataNodes a report includes.
    pub enum DatanodeReportType {
        /// All known DataNodes.
        All = 1;
        /// DataNodes that are sending heartbeats.
        Live = 2;
        /// DataNodes that have stopped sending heartbeats.
        Dead = 3;
        /// DataNodes that are being taken out of service.
        Decommissioning = 4;
        /// DataNodes that are about to enter maintenance.
        EnteringMaintenance = 5;
        /// DataNodes that are in maintenance.
        InMaintenance = 6;
    }

    /// A safe mode command.
    pub enum SafeModeAction {
        /// Leave safe mode.
        Leave = 1;
        /// Enter safe mode.
        Enter = 2;
        /// Query whether safe mode is on.
        Get = 3;
        /// Leave safe mode, even if that loses data.
        ForceExit = 4;
    }

    /// Which open files to list.
    pub enum OpenFilesType {
        /// Every file that is open for writing.
        AllOpenFiles = 1;
        /// Open files that prevent decommissioning from completing.
        BlockingDecommission = 2;
    }

    /// The response to `getServerDefaults`.
    pub message GetServerDefaultsResponseProto {
        /// The default settings for new files.
        required FsServerDefaultsProto server_defaults = 1;
    }

    /// The response to `getStoragePolicies`.
    pub message GetStoragePoliciesResponseProto {
        /// Every storage policy that the cluster supports.
        repeated BlockStoragePolicyProto policies = 1;
    }

    /// The response to `getFsStats`.
    #[derive(Copy)]
    pub message GetFsStatsResponseProto {
        /// Total capacity, in bytes.
        required uint64 capacity = 1;
        /// Used space, in bytes.
        required uint64 used = 2;
        /// Free space, in bytes.
        required uint64 remaining = 3;
        /// Blocks with too few replicas.
        required uint64 under_replicated = 4;
        /// Blocks with a corrupt replica.
        required uint64 corrupt_blocks = 5;
        /// Blocks with no healthy replica.
        required uint64 missing_blocks = 6;
        /// Replicas that are newer than the NameNode's metadata.
        optional uint64 blocks_in_future = 8;
        /// Replicas waiting to be deleted.
        optional uint64 pending_deletion_blocks = 9;
    }

    /// The response to `getFsReplicatedBlockStats`.
    #[derive(Copy)]
    pub message GetFsReplicatedBlockStatsResponseProto {
        /// Blocks with too few replicas.
        required uint64 low_redundancy = 1;
        /// Blocks with a corrupt replica.
        required uint64 corrupt_blocks = 2;
        /// Blocks with no healthy replica.
        required uint64 missing_blocks = 3;
        /// Missing blocks with a replication factor of 1.
        required uint64 missing_repl_one_blocks = 4;
        /// Replicas that are newer than the NameNode's metadata.
        required uint64 blocks_in_future = 5;
        /// Replicas waiting to be deleted.
        required uint64 pending_deletion_blocks = 6;
        /// Blocks in `low_redundancy` that are one failure away from being lost.
        optional uint64 highest_prio_low_redundancy_blocks = 7;
        /// Blocks that have enough replicas but span too few racks. Hadoop 3.5 ignores the previous
        /// field unless this one is set.
        optional uint64 badly_distributed_blocks = 8;
    }

    /// The response to `getFsECBlockGroupStats`.
    #[derive(Copy)]
    pub message GetFsEcBlockGroupStatsResponseProto {
        /// Block groups with too few blocks.
        required uint64 low_redundancy = 1;
        /// Block groups with corrupt blocks.
        required uint64 corrupt_blocks = 2;
        /// Block groups that are lost.
        required uint64 missing_blocks = 3;
        /// Block groups that are newer than the NameNode's metadata.
        required uint64 blocks_in_future = 4;
        /// Block groups waiting to be deleted.
        required uint64 pending_deletion_blocks = 5;
        /// Block groups in `low_redundancy` that are one failure away from being lost.
        optional uint64 highest_prio_low_redundancy_blocks = 6;
        /// Block groups that have enough blocks but span too few racks. Hadoop 3.5 ignores the
        /// previous field unless this one is set.
        optional uint64 badly_distributed_blocks = 7;
    }

    /// The request for `getDatanodeReport` and `getDatanodeStorageReport`.
    #[derive(Copy)]
    pub message GetDatanodeReportRequestProto {
        /// Which DataNodes to include.
        required enum<DatanodeReportType> r#type = 1;
    }

    /// The response to `getDatanodeReport`.
    pub message GetDatanodeReportResponseProto {
        /// The DataNodes of the requested type.
        repeated DatanodeInfoProto di = 1;
    }

    /// A DataNode and its storages.
    pub message DatanodeStorageReportProto {
        /// The DataNode's identity and statistics.
        required DatanodeInfoProto datanode_info = 1;
        /// One report per storage.
        repeated StorageReportProto storage_reports = 2;
    }

    /// The response to `getDatanodeStorageReport`.
    pub message GetDatanodeStorageReportResponseProto {
        /// One report per DataNode.
        repeated DatanodeStorageReportProto datanode_storage_reports = 1;
    }

    /// The request for `setSafeMode`.
    #[derive(Copy)]
    pub message SetSafeModeRequestProto {
        /// The command to run.
        required enum<SafeModeAction> action = 1;
        /// If set, only the active NameNode may serve the request.
        optional bool checked = 2;
    }

    /// The request for `listCorruptFileBlocks`.
    pub message ListCorruptFileBlocksRequestProto {
        /// The root of the subtree to search.
        required string path = 1;
        /// The cookie returned with the previous page.
        optional string cookie = 2;
    }

    /// A page of files with missing blocks.
    pub message CorruptFileBlocksProto {
        /// The paths of the affected files.
        repeated string files = 1;
        /// The cookie to send when requesting the next page.
        required string cookie = 2;
    }

    /// The response to `listCorruptFileBlocks`.
    pub message ListCorruptFileBlocksResponseProto {
        /// One page of results.
        required CorruptFileBlocksProto corrupt = 1;
    }

    /// The request for `setBalancerBandwidth`.
    #[derive(Copy)]
    pub message SetBalancerBandwidthRequestProto {
        /// The bandwidth limit, in bytes per second.
        required int64 bandwidth = 1;
    }

    /// The request for `listOpenFiles`.
    pub message ListOpenFilesRequestProto {
        /// The inode ID to resume after.
        required int64 id = 1;
        /// Which kinds of open files to list.
        repeated enum<OpenFilesType> types = 2 [packed = false];
        /// Limits the listing to files under this path.
        optional string path = 3;
    }

    /// A file that is open for writing.
    pub message OpenFileProto {
        /// The inode ID.
        required int64 id = 1;
        /// The full path.
        required string path = 2;
        /// The client that holds the lease.
        required string client_name = 3;
        /// The host that the client runs on.
        required string client_machine = 4;
    }

    /// The response to `listOpenFiles`.
    pub message ListOpenFilesResponseProto {
        /// One page of results.
        repeated OpenFileProto entries = 1;
        /// Whether another page follows.
        required bool has_more = 2;
        /// The kinds of open files that were requested.
        repeated enum<OpenFilesType> types = 3 [packed = false];
    }

    /// A `rollingUpgrade` command.
    pub enum RollingUpgradeAction {
        /// Query the status of the upgrade.
        Query = 1;
        /// Start an upgrade.
        Start = 2;
        /// Finalize the upgrade.
        Finalize = 3;
    }

    /// The request for `rollingUpgrade`.
    #[derive(Copy)]
    pub message RollingUpgradeRequestProto {
        /// The command to run.
        required enum<RollingUpgradeAction> action = 1;
    }

    /// The status of a rolling upgrade.
    pub message RollingUpgradeStatusProto {
        /// The block pool being upgraded.
        required string block_pool_id = 1;
        /// Whether the upgrade has been finalized.
        optional bool finalized = 2;
    }

    /// A rolling upgrade. Times are in milliseconds since the Unix epoch.
    pub message RollingUpgradeInfoProto {
        /// The block pool, and whether the upgrade has been finalized.
        required RollingUpgradeStatusProto status = 1;
        /// When the upgrade started.
        required uint64 start_time = 2;
        /// When the upgrade was finalized, or 0 if it is still in progress.
        required uint64 finalize_time = 3;
        /// Whether a rollback image exists.
        required bool created_rollback_images = 4;
    }

    /// The response to `rollingUpgrade`.
    pub message RollingUpgradeResponseProto {
        /// The upgrade status. Absent if there is no rolling upgrade.
        optional RollingUpgradeInfoProto rolling_upgrade_info = 1;
    }
}
