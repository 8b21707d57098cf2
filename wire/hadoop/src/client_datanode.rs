//! Messages for ClientDatanodeProtocol (`ClientDatanodeProtocol.proto`), which runs over Hadoop
//! RPC.

use crate::hdfs::{ExtendedBlockProto, StorageTypeProto};
use hadal_protobuf::protobuf;

/// The protocol name that requests carry.
pub const PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientDatanodeProtocol";

protobuf! {
    /// Requests the readable length of a replica.
    pub message GetReplicaVisibleLengthRequestProto {
        /// The block, with the lowest acceptable generation stamp.
        required ExtendedBlockProto block = 1;
    }

    /// The response to `getReplicaVisibleLength`.
    pub message GetReplicaVisibleLengthResponseProto {
        /// The number of readable bytes.
        required uint64 length = 1;
    }

    /// The request sent by `dfsadmin -deleteBlockPool`.
    pub message DeleteBlockPoolRequestProto {
        /// The block pool ID.
        required string block_pool = 1;
    }

    /// The request sent by `dfsadmin -shutdownDatanode`.
    pub message ShutdownDatanodeRequestProto {
        /// Whether writers should wait for the DataNode to restart.
        required bool for_upgrade = 1;
    }

    /// The request sent by `dfsadmin -triggerBlockReport`.
    pub message TriggerBlockReportRequestProto {
        /// Whether to report only what has changed.
        required bool incremental = 1;
        /// The `host:port` of the NameNode to report to, or `None` for all NameNodes.
        optional string nn_address = 2;
    }

    /// The response to `dfsadmin -reconfig ... status` (`ReconfigurationProtocol.proto`).
    pub message GetReconfigurationStatusResponseProto {
        /// Milliseconds since the Unix epoch, or 0 if there has been no reconfiguration.
        required int64 start_time = 1;
        /// `None` while the reconfiguration is running.
        optional int64 end_time = 2;
        /// The properties that differed.
        repeated GetReconfigurationStatusConfigChangeProto changes = 3;
    }

    /// The outcome of changing one property.
    pub message GetReconfigurationStatusConfigChangeProto {
        /// The property's key.
        required string name = 1;
        /// The value that was in use.
        required string old_value = 2;
        /// The configured value.
        optional string new_value = 3;
        /// `None` if the change succeeded.
        optional string error_message = 4;
    }

    /// The response to `dfsadmin -reconfig ... properties`.
    pub message ListReconfigurablePropertiesResponseProto {
        /// The keys that can change without a restart.
        repeated string name = 1;
    }

    /// The response to `dfsadmin -getDatanodeInfo`.
    pub message GetDatanodeInfoResponseProto {
        /// Versions and uptime.
        required DatanodeLocalInfoProto local_info = 1;
    }

    /// Information about a DataNode process.
    pub message DatanodeLocalInfoProto {
        /// The version of the running binary.
        required string software_version = 1;
        /// The version that the configuration files declare.
        required string config_version = 2;
        /// Seconds since the process started.
        required uint64 uptime = 3;
    }

    /// The response to `dfsadmin -getVolumeReport`.
    pub message GetVolumeReportResponseProto {
        /// The volumes that have not failed.
        repeated DatanodeVolumeInfoProto volume_info = 1;
    }

    /// Space usage for one volume.
    pub message DatanodeVolumeInfoProto {
        /// The data directory.
        required string path = 1;
        /// The storage type of the device.
        required enum<StorageTypeProto> storage_type = 2;
        /// Bytes used by replicas.
        required uint64 used_space = 3;
        /// Bytes available for new replicas.
        required uint64 free_space = 4;
        /// Bytes reserved for other programs.
        required uint64 reserved_space = 5;
        /// Bytes reserved for replicas that are being written.
        required uint64 reserved_space_for_replicas = 6;
        /// The number of replicas.
        required uint64 num_blocks = 7;
    }

    /// The response to `dfsadmin -getBalancerBandwidth`.
    pub message GetBalancerBandwidthResponseProto {
        /// The bandwidth limit, in bytes per second.
        required uint64 bandwidth = 1;
    }
}
