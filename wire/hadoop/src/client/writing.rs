//! Messages of clients that write: files, their blocks and pipelines, leases.

use crate::hdfs::{
    DatanodeIdProto, DatanodeInfoProto, ExtendedBlockProto, FsPermissionProto, HdfsFileStatusProto,
    LocatedBlockProto,
};

/// The flags of create and append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CreateFlag(pub u32);

impl CreateFlag {
    /// The bit of [`Self::create`].
    pub const CREATE: u32 = 1;

    /// A file that does not exist is created.
    #[must_use]
    pub const fn create(self) -> bool {
        self.0 & Self::CREATE != 0
    }

    /// One that exists is replaced.
    #[must_use]
    pub const fn overwrite(self) -> bool {
        self.0 & 2 != 0
    }

    /// What is appended begins a new block.
    #[must_use]
    pub const fn new_block(self) -> bool {
        self.0 & 32 != 0
    }

    /// The file is replicated, whatever the erasure coding policy of its directory.
    #[must_use]
    pub const fn should_replicate(self) -> bool {
        self.0 & 128 != 0
    }
}

/// Restrictions for the placement of a new block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum AddBlockFlag {
    /// Not to the DataNode on the writer's host.
    NoLocalWrite = 1,
    /// Ignore where the writer runs.
    IgnoreClientLocality = 2,
}

/// To create.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Permission bits.
    #[prost(message, required, tag = "2")]
    pub masked: FsPermissionProto,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "3")]
    pub client_name: String,
    /// See [`CreateFlag`].
    #[prost(uint32, required, tag = "4")]
    pub create_flag: u32,
    /// Makes directories on the way.
    #[prost(bool, required, tag = "5")]
    pub create_parent: bool,
    /// Copies.
    #[prost(uint32, required, tag = "6")]
    pub replication: u32,
    /// Bytes per block.
    #[prost(uint64, required, tag = "7")]
    pub block_size: u64,
    /// Erasure coding policy; empty: that of the directory.
    #[prost(string, optional, tag = "10")]
    pub ec_policy_name: Option<String>,
    /// Storage policy; empty: that of the directory.
    #[prost(string, optional, tag = "11")]
    pub storage_policy: Option<String>,
}

/// To append.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
    /// See [`CreateFlag`].
    #[prost(uint32, optional, tag = "3")]
    pub flag: Option<u32>,
}

/// From append.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendResponseProto {
    /// The last block; absent when the writer begins with addBlock.
    #[prost(message, optional, tag = "1")]
    pub block: Option<LocatedBlockProto>,
    /// The file as it is now.
    #[prost(message, optional, tag = "2")]
    pub stat: Option<HdfsFileStatusProto>,
}

/// To abandonBlock.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AbandonBlockRequestProto {
    /// The block.
    #[prost(message, required, tag = "1")]
    pub b: ExtendedBlockProto,
    /// Path.
    #[prost(string, required, tag = "2")]
    pub src: String,
    /// Name of the client.
    #[prost(string, required, tag = "3")]
    pub holder: String,
    /// Inode of the file; 0 when unknown.
    #[prost(uint64, optional, tag = "4")]
    pub file_id: Option<u64>,
}

/// To addBlock.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AddBlockRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
    /// The block before it, with its final length.
    #[prost(message, optional, tag = "3")]
    pub previous: Option<ExtendedBlockProto>,
    /// DataNodes that failed this client.
    #[prost(message, repeated, tag = "4")]
    pub exclude_nodes: Vec<DatanodeInfoProto>,
    /// Inode of the file; 0 when unknown.
    #[prost(uint64, optional, tag = "5")]
    pub file_id: Option<u64>,
    /// DataNodes that the client prefers, as `host:port`.
    #[prost(string, repeated, tag = "6")]
    pub favored_nodes: Vec<String>,
    /// Where not to put it.
    #[prost(enumeration = "AddBlockFlag", repeated, packed = "false", tag = "7")]
    pub flags: Vec<i32>,
}

/// From addBlock, getAdditionalDatanode and updateBlockForPipeline.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LocatedBlockResponseProto {
    /// The block.
    #[prost(message, required, tag = "1")]
    pub block: LocatedBlockProto,
}

/// To getAdditionalDatanode.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetAdditionalDatanodeRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The block.
    #[prost(message, required, tag = "2")]
    pub blk: ExtendedBlockProto,
    /// Its DataNodes.
    #[prost(message, repeated, tag = "3")]
    pub existings: Vec<DatanodeInfoProto>,
    /// DataNodes that failed this client.
    #[prost(message, repeated, tag = "4")]
    pub excludes: Vec<DatanodeInfoProto>,
    /// How many more.
    #[prost(uint32, required, tag = "5")]
    pub num_additional_nodes: u32,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "6")]
    pub client_name: String,
    /// Storages, in the order of `existings`.
    #[prost(string, repeated, tag = "7")]
    pub existing_storage_uuids: Vec<String>,
    /// Inode of the file; 0 when unknown.
    #[prost(uint64, optional, tag = "8")]
    pub file_id: Option<u64>,
}

/// To complete.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CompleteRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
    /// The last block with its final length.
    #[prost(message, optional, tag = "3")]
    pub last: Option<ExtendedBlockProto>,
    /// Inode of the file; 0 when unknown.
    #[prost(uint64, optional, tag = "4")]
    pub file_id: Option<u64>,
}

/// To reportBadBlocks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReportBadBlocksRequestProto {
    /// Corrupt replicas and where they are.
    #[prost(message, repeated, tag = "1")]
    pub blocks: Vec<LocatedBlockProto>,
}

/// To truncate.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TruncateRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Bytes that stay.
    #[prost(uint64, required, tag = "2")]
    pub new_length: u64,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "3")]
    pub client_name: String,
}

/// To renewLease.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RenewLeaseRequestProto {
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "1")]
    pub client_name: String,
}

/// To recoverLease.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RecoverLeaseRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
}

/// To fsync.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FsyncRequestProto {
    /// Path.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// Name of the client.
    #[prost(string, required, tag = "2")]
    pub client: String,
    /// Length of the last block; -1: do not record it.
    #[prost(sint64, optional, tag = "3")]
    pub last_block_length: Option<i64>,
    /// Inode of the file; 0 when unknown.
    #[prost(uint64, optional, tag = "4")]
    pub file_id: Option<u64>,
}

/// To updateBlockForPipeline.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateBlockForPipelineRequestProto {
    /// The block.
    #[prost(message, required, tag = "1")]
    pub block: ExtendedBlockProto,
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
}

/// To updatePipeline.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdatePipelineRequestProto {
    /// Name of the client, which holds the leases.
    #[prost(string, required, tag = "1")]
    pub client_name: String,
    /// As it was.
    #[prost(message, required, tag = "2")]
    pub old_block: ExtendedBlockProto,
    /// As it is.
    #[prost(message, required, tag = "3")]
    pub new_block: ExtendedBlockProto,
    /// Its DataNodes.
    #[prost(message, repeated, tag = "4")]
    pub new_nodes: Vec<DatanodeIdProto>,
    /// Storages, in the order of `new_nodes`.
    #[prost(string, repeated, tag = "5")]
    pub storage_ids: Vec<String>,
}
