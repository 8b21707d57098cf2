//! Messages for ClientDatanodeProtocol (`ClientDatanodeProtocol.proto`), which runs over Hadoop
//! RPC.

use crate::hdfs::{ExtendedBlockProto, StorageTypeProto};

/// The protocol name that requests carry.
pub const PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientDatanodeProtocol";

/// Requests the readable length of a replica.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetReplicaVisibleLengthRequestProto {
    /// The block, with the lowest acceptable generation stamp.
    #[prost(message, required, tag = "1")]
    pub block: ExtendedBlockProto,
}

/// The response to `getReplicaVisibleLength`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetReplicaVisibleLengthResponseProto {
    /// The number of readable bytes.
    #[prost(uint64, required, tag = "1")]
    pub length: u64,
}

/// The request sent by `dfsadmin -deleteBlockPool`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteBlockPoolRequestProto {
    /// The block pool ID.
    #[prost(string, required, tag = "1")]
    pub block_pool: String,
}

/// The request sent by `dfsadmin -shutdownDatanode`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShutdownDatanodeRequestProto {
    /// Whether writers should wait for the DataNode to restart.
    #[prost(bool, required, tag = "1")]
    pub for_upgrade: bool,
}

/// The request sent by `dfsadmin -triggerBlockReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TriggerBlockReportRequestProto {
    /// Whether to report only what has changed.
    #[prost(bool, required, tag = "1")]
    pub incremental: bool,
    /// The `host:port` of the NameNode to report to, or `None` for all NameNodes.
    #[prost(string, optional, tag = "2")]
    pub nn_address: Option<String>,
}

/// The response to `dfsadmin -getDatanodeInfo`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetDatanodeInfoResponseProto {
    /// Versions and uptime.
    #[prost(message, required, tag = "1")]
    pub local_info: DatanodeLocalInfoProto,
}

/// Information about a DataNode process.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DatanodeLocalInfoProto {
    /// The version of the running binary.
    #[prost(string, required, tag = "1")]
    pub software_version: String,
    /// The version that the configuration files declare.
    #[prost(string, required, tag = "2")]
    pub config_version: String,
    /// Seconds since the process started.
    #[prost(uint64, required, tag = "3")]
    pub uptime: u64,
}

/// The response to `dfsadmin -getVolumeReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetVolumeReportResponseProto {
    /// The volumes that have not failed.
    #[prost(message, repeated, tag = "1")]
    pub volume_info: Vec<DatanodeVolumeInfoProto>,
}

/// Space usage for one volume.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DatanodeVolumeInfoProto {
    /// The data directory.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// The storage type of the device.
    #[prost(enumeration = "StorageTypeProto", required, tag = "2")]
    pub storage_type: i32,
    /// Bytes used by replicas.
    #[prost(uint64, required, tag = "3")]
    pub used_space: u64,
    /// Bytes available for new replicas.
    #[prost(uint64, required, tag = "4")]
    pub free_space: u64,
    /// Bytes reserved for other programs.
    #[prost(uint64, required, tag = "5")]
    pub reserved_space: u64,
    /// Bytes reserved for replicas that are being written.
    #[prost(uint64, required, tag = "6")]
    pub reserved_space_for_replicas: u64,
    /// The number of replicas.
    #[prost(uint64, required, tag = "7")]
    pub num_blocks: u64,
}

/// The response to `dfsadmin -getBalancerBandwidth`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBalancerBandwidthResponseProto {
    /// The bandwidth limit, in bytes per second.
    #[prost(uint64, required, tag = "1")]
    pub bandwidth: u64,
}
