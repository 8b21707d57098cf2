//! The messages of ClientDatanodeProtocol (`ClientDatanodeProtocol.proto`), which is Hadoop RPC.

use crate::hdfs::{ExtendedBlockProto, StorageTypeProto};

/// The name of the protocol in requests.
pub const PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientDatanodeProtocol";

/// Asks how much of a replica can be read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetReplicaVisibleLengthRequestProto {
    /// The block, with the lowest acceptable generation stamp.
    #[prost(message, required, tag = "1")]
    pub block: ExtendedBlockProto,
}

/// The answer to `getReplicaVisibleLength`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetReplicaVisibleLengthResponseProto {
    /// The number of readable bytes.
    #[prost(uint64, required, tag = "1")]
    pub length: u64,
}

/// `dfsadmin -deleteBlockPool`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeleteBlockPoolRequestProto {
    /// The id of the pool.
    #[prost(string, required, tag = "1")]
    pub block_pool: String,
}

/// `dfsadmin -shutdownDatanode`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShutdownDatanodeRequestProto {
    /// Tells writers to wait for the DataNode to restart.
    #[prost(bool, required, tag = "1")]
    pub for_upgrade: bool,
}

/// `dfsadmin -triggerBlockReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TriggerBlockReportRequestProto {
    /// Reports only what has changed.
    #[prost(bool, required, tag = "1")]
    pub incremental: bool,
    /// `host:port` of the one NameNode to report to. `None`: all of them.
    #[prost(string, optional, tag = "2")]
    pub nn_address: Option<String>,
}

/// The answer to `dfsadmin -getDatanodeInfo`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetDatanodeInfoResponseProto {
    /// Versions and uptime.
    #[prost(message, required, tag = "1")]
    pub local_info: DatanodeLocalInfoProto,
}

/// What a DataNode knows about its own process.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DatanodeLocalInfoProto {
    /// The version of the program.
    #[prost(string, required, tag = "1")]
    pub software_version: String,
    /// The version that the configuration files declare.
    #[prost(string, required, tag = "2")]
    pub config_version: String,
    /// Seconds since the process started.
    #[prost(uint64, required, tag = "3")]
    pub uptime: u64,
}

/// The answer to `dfsadmin -getVolumeReport`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetVolumeReportResponseProto {
    /// The volumes that have not failed.
    #[prost(message, repeated, tag = "1")]
    pub volume_info: Vec<DatanodeVolumeInfoProto>,
}

/// The usage of one volume.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DatanodeVolumeInfoProto {
    /// The data directory.
    #[prost(string, required, tag = "1")]
    pub path: String,
    /// The kind of device.
    #[prost(enumeration = "StorageTypeProto", required, tag = "2")]
    pub storage_type: i32,
    /// Bytes that replicas take.
    #[prost(uint64, required, tag = "3")]
    pub used_space: u64,
    /// Bytes available for new replicas.
    #[prost(uint64, required, tag = "4")]
    pub free_space: u64,
    /// Bytes left to other programs.
    #[prost(uint64, required, tag = "5")]
    pub reserved_space: u64,
    /// Bytes set aside for open replicas to grow.
    #[prost(uint64, required, tag = "6")]
    pub reserved_space_for_replicas: u64,
    /// The number of replicas.
    #[prost(uint64, required, tag = "7")]
    pub num_blocks: u64,
}

/// The answer to `dfsadmin -getBalancerBandwidth`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetBalancerBandwidthResponseProto {
    /// Bytes per second.
    #[prost(uint64, required, tag = "1")]
    pub bandwidth: u64,
}
