//! Messages that writers use for files, blocks, pipelines and leases.

use crate::hdfs::{
    DatanodeIdProto, DatanodeInfoProto, ExtendedBlockProto, FsPermissionProto, HdfsFileStatusProto,
    LocatedBlockProto,
};
use hadal_protobuf::protobuf;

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

protobuf! {
    /// Placement restrictions for a new block.
    pub enum AddBlockFlag {
        /// Avoid the DataNode on the writer's host.
        NoLocalWrite = 1;
        /// Ignore the writer's location.
        IgnoreClientLocality = 2;
    }

    /// The request for `create`.
    pub message CreateRequestProto {
        /// The path of the new file.
        required string src = 1;
        /// The permission bits, with the umask applied.
        required FsPermissionProto masked = 2;
        /// The client name, which identifies the lease holder.
        required string client_name = 3;
        /// See [`CreateFlag`].
        required uint32 create_flag = 4;
        /// Whether to create missing parent directories.
        required bool create_parent = 5;
        /// The replication factor.
        required uint32 replication = 6;
        /// The block size, in bytes.
        required uint64 block_size = 7;
        /// The versions of file encryption that the client supports.
        repeated uint32 crypto_protocol_version = 8 [packed = false];
        /// The permission bits before the umask was applied.
        optional FsPermissionProto unmasked = 9;
        /// The erasure coding policy. If empty, the directory's policy applies.
        optional string ec_policy_name = 10;
        /// The storage policy. If empty, the directory's policy applies.
        optional string storage_policy = 11;
    }

    /// The request for `append`.
    pub message AppendRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The client name, which identifies the lease holder.
        required string client_name = 2;
        /// See [`CreateFlag`].
        optional uint32 flag = 3;
    }

    /// The response to `append`.
    pub message AppendResponseProto {
        /// The last block. Absent if the writer must start by calling `addBlock`.
        optional LocatedBlockProto block = 1;
        /// The current status of the file.
        optional HdfsFileStatusProto stat = 2;
    }

    /// The request for `abandonBlock`.
    pub message AbandonBlockRequestProto {
        /// The block to abandon.
        required ExtendedBlockProto b = 1;
        /// The path of the file.
        required string src = 2;
        /// The client name, which identifies the lease holder.
        required string holder = 3;
        /// The file's inode ID, or 0 if unknown.
        optional uint64 file_id = 4;
    }

    /// The request for `addBlock`.
    pub message AddBlockRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The client name, which identifies the lease holder.
        required string client_name = 2;
        /// The previous block, with its final length.
        optional ExtendedBlockProto previous = 3;
        /// DataNodes to avoid because this client has seen them fail.
        repeated DatanodeInfoProto exclude_nodes = 4;
        /// The file's inode ID, or 0 if unknown.
        optional uint64 file_id = 5;
        /// DataNodes that the client prefers, as `host:port`.
        repeated string favored_nodes = 6;
        /// Placement restrictions for the new block.
        repeated enum<AddBlockFlag> flags = 7 [packed = false];
    }

    /// The response to `addBlock`, `getAdditionalDatanode` and `updateBlockForPipeline`.
    pub message LocatedBlockResponseProto {
        /// The block, with its locations and access token.
        required LocatedBlockProto block = 1;
    }

    /// The request for `getAdditionalDatanode`.
    pub message GetAdditionalDatanodeRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The block being written.
        required ExtendedBlockProto blk = 2;
        /// The DataNodes already in the pipeline.
        repeated DatanodeInfoProto existings = 3;
        /// DataNodes to avoid because this client has seen them fail.
        repeated DatanodeInfoProto excludes = 4;
        /// The number of DataNodes to add.
        required uint32 num_additional_nodes = 5;
        /// The client name, which identifies the lease holder.
        required string client_name = 6;
        /// Storage IDs, in the same order as `existings`.
        repeated string existing_storage_uuids = 7;
        /// The file's inode ID, or 0 if unknown.
        optional uint64 file_id = 8;
    }

    /// The request for `complete`.
    pub message CompleteRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The client name, which identifies the lease holder.
        required string client_name = 2;
        /// The last block, with its final length.
        optional ExtendedBlockProto last = 3;
        /// The file's inode ID, or 0 if unknown.
        optional uint64 file_id = 4;
    }

    /// The request for `reportBadBlocks`.
    pub message ReportBadBlocksRequestProto {
        /// The blocks and the locations of their corrupt replicas.
        repeated LocatedBlockProto blocks = 1;
    }

    /// The request for `truncate`.
    pub message TruncateRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The number of bytes to keep.
        required uint64 new_length = 2;
        /// The client name, which identifies the lease holder.
        required string client_name = 3;
    }

    /// The request for `renewLease`.
    pub message RenewLeaseRequestProto {
        /// The client name, which identifies the lease holder.
        required string client_name = 1;
    }

    /// The request for `recoverLease`.
    pub message RecoverLeaseRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The name of the calling client.
        required string client_name = 2;
    }

    /// The request for `fsync`.
    pub message FsyncRequestProto {
        /// The path of the file.
        required string src = 1;
        /// The client name, which identifies the lease holder.
        required string client = 2;
        /// The length of the last block, or -1 to leave the recorded length unchanged.
        optional sint64 last_block_length = 3;
        /// The file's inode ID, or 0 if unknown.
        optional uint64 file_id = 4;
    }

    /// The request for `updateBlockForPipeline`.
    pub message UpdateBlockForPipelineRequestProto {
        /// The block that needs a new generation stamp.
        required ExtendedBlockProto block = 1;
        /// The client name, which identifies the lease holder.
        required string client_name = 2;
    }

    /// The request for `updatePipeline`.
    pub message UpdatePipelineRequestProto {
        /// The client name, which identifies the lease holder.
        required string client_name = 1;
        /// The block before the update.
        required ExtendedBlockProto old_block = 2;
        /// The block with its new generation stamp and length.
        required ExtendedBlockProto new_block = 3;
        /// The DataNodes in the new pipeline.
        repeated DatanodeIdProto new_nodes = 4;
        /// Storage IDs, in the same order as `new_nodes`.
        repeated string storage_ids = 5;
    }
}
