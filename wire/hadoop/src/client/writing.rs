//! Messages that writers use for files, blocks, pipelines and leases.

use crate::hdfs::{
    DatanodeIdProto, DatanodeInfoProto, ExtendedBlockProto, FsPermissionProto, HdfsFileStatusProto,
    LocatedBlockProto,
};

/// The flags for `create` and `append`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CreateFlag(pub u32);

impl CreateFlag {
    /// The bit that [`Self::create`] tests.
    pub const CREATE: u32 = 1;

    /// Whether to create the file if it does not exist.
    #[must_use]
    pub const fn create(self) -> bool {
        self.0 & Self::CREATE != 0
    }

    /// Whether to replace an existing file.
    #[must_use]
    pub const fn overwrite(self) -> bool {
        self.0 & 2 != 0
    }

    /// Whether appended data starts a new block.
    #[must_use]
    pub const fn new_block(self) -> bool {
        self.0 & 32 != 0
    }

    /// Whether to replicate the file regardless of its directory's erasure coding policy.
    #[must_use]
    pub const fn should_replicate(self) -> bool {
        self.0 & 128 != 0
    }
}

/// Placement restrictions for a new block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum AddBlockFlag {
    /// Avoid the DataNode on the writer's host.
    NoLocalWrite = 1,
    /// Ignore the writer's location.
    IgnoreClientLocality = 2,
}

/// The request for `create`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateRequestProto {
    /// The path of the new file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The permission bits, with the umask applied.
    #[prost(message, required, tag = "2")]
    pub masked: FsPermissionProto,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "3")]
    pub client_name: String,
    /// See [`CreateFlag`].
    #[prost(uint32, required, tag = "4")]
    pub create_flag: u32,
    /// Whether to create missing parent directories.
    #[prost(bool, required, tag = "5")]
    pub create_parent: bool,
    /// The replication factor.
    #[prost(uint32, required, tag = "6")]
    pub replication: u32,
    /// The block size, in bytes.
    #[prost(uint64, required, tag = "7")]
    pub block_size: u64,
    /// The permission bits before the umask was applied.
    #[prost(message, optional, tag = "9")]
    pub unmasked: Option<FsPermissionProto>,
    /// The erasure coding policy. If empty, the directory's policy applies.
    #[prost(string, optional, tag = "10")]
    pub ec_policy_name: Option<String>,
    /// The storage policy. If empty, the directory's policy applies.
    #[prost(string, optional, tag = "11")]
    pub storage_policy: Option<String>,
}

/// The request for `append`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
    /// See [`CreateFlag`].
    #[prost(uint32, optional, tag = "3")]
    pub flag: Option<u32>,
}

/// The response to `append`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AppendResponseProto {
    /// The last block. Absent if the writer must start by calling `addBlock`.
    #[prost(message, optional, tag = "1")]
    pub block: Option<LocatedBlockProto>,
    /// The current status of the file.
    #[prost(message, optional, tag = "2")]
    pub stat: Option<HdfsFileStatusProto>,
}

/// The request for `abandonBlock`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AbandonBlockRequestProto {
    /// The block to abandon.
    #[prost(message, required, tag = "1")]
    pub b: ExtendedBlockProto,
    /// The path of the file.
    #[prost(string, required, tag = "2")]
    pub src: String,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "3")]
    pub holder: String,
    /// The file's inode ID, or 0 if unknown.
    #[prost(uint64, optional, tag = "4")]
    pub file_id: Option<u64>,
}

/// The request for `addBlock`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AddBlockRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
    /// The previous block, with its final length.
    #[prost(message, optional, tag = "3")]
    pub previous: Option<ExtendedBlockProto>,
    /// DataNodes to avoid because this client has seen them fail.
    #[prost(message, repeated, tag = "4")]
    pub exclude_nodes: Vec<DatanodeInfoProto>,
    /// The file's inode ID, or 0 if unknown.
    #[prost(uint64, optional, tag = "5")]
    pub file_id: Option<u64>,
    /// DataNodes that the client prefers, as `host:port`.
    #[prost(string, repeated, tag = "6")]
    pub favored_nodes: Vec<String>,
    /// Placement restrictions for the new block.
    #[prost(enumeration = "AddBlockFlag", repeated, packed = "false", tag = "7")]
    pub flags: Vec<i32>,
}

/// The response to `addBlock`, `getAdditionalDatanode` and `updateBlockForPipeline`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LocatedBlockResponseProto {
    /// The block, with its locations and access token.
    #[prost(message, required, tag = "1")]
    pub block: LocatedBlockProto,
}

/// The request for `getAdditionalDatanode`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetAdditionalDatanodeRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The block being written.
    #[prost(message, required, tag = "2")]
    pub blk: ExtendedBlockProto,
    /// The DataNodes already in the pipeline.
    #[prost(message, repeated, tag = "3")]
    pub existings: Vec<DatanodeInfoProto>,
    /// DataNodes to avoid because this client has seen them fail.
    #[prost(message, repeated, tag = "4")]
    pub excludes: Vec<DatanodeInfoProto>,
    /// The number of DataNodes to add.
    #[prost(uint32, required, tag = "5")]
    pub num_additional_nodes: u32,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "6")]
    pub client_name: String,
    /// Storage IDs, in the same order as `existings`.
    #[prost(string, repeated, tag = "7")]
    pub existing_storage_uuids: Vec<String>,
    /// The file's inode ID, or 0 if unknown.
    #[prost(uint64, optional, tag = "8")]
    pub file_id: Option<u64>,
}

/// The request for `complete`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CompleteRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
    /// The last block, with its final length.
    #[prost(message, optional, tag = "3")]
    pub last: Option<ExtendedBlockProto>,
    /// The file's inode ID, or 0 if unknown.
    #[prost(uint64, optional, tag = "4")]
    pub file_id: Option<u64>,
}

/// The request for `reportBadBlocks`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ReportBadBlocksRequestProto {
    /// The blocks and the locations of their corrupt replicas.
    #[prost(message, repeated, tag = "1")]
    pub blocks: Vec<LocatedBlockProto>,
}

/// The request for `truncate`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TruncateRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The number of bytes to keep.
    #[prost(uint64, required, tag = "2")]
    pub new_length: u64,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "3")]
    pub client_name: String,
}

/// The request for `renewLease`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RenewLeaseRequestProto {
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "1")]
    pub client_name: String,
}

/// The request for `recoverLease`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RecoverLeaseRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The name of the calling client.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
}

/// The request for `fsync`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FsyncRequestProto {
    /// The path of the file.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "2")]
    pub client: String,
    /// The length of the last block, or -1 to leave the recorded length unchanged.
    #[prost(sint64, optional, tag = "3")]
    pub last_block_length: Option<i64>,
    /// The file's inode ID, or 0 if unknown.
    #[prost(uint64, optional, tag = "4")]
    pub file_id: Option<u64>,
}

/// The request for `updateBlockForPipeline`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdateBlockForPipelineRequestProto {
    /// The block that needs a new generation stamp.
    #[prost(message, required, tag = "1")]
    pub block: ExtendedBlockProto,
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "2")]
    pub client_name: String,
}

/// The request for `updatePipeline`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct UpdatePipelineRequestProto {
    /// The client name, which identifies the lease holder.
    #[prost(string, required, tag = "1")]
    pub client_name: String,
    /// The block before the update.
    #[prost(message, required, tag = "2")]
    pub old_block: ExtendedBlockProto,
    /// The block with its new generation stamp and length.
    #[prost(message, required, tag = "3")]
    pub new_block: ExtendedBlockProto,
    /// The DataNodes in the new pipeline.
    #[prost(message, repeated, tag = "4")]
    pub new_nodes: Vec<DatanodeIdProto>,
    /// Storage IDs, in the same order as `new_nodes`.
    #[prost(string, repeated, tag = "5")]
    pub storage_ids: Vec<String>,
}
