//! Messages shared by Hadoop's protocols (HDFS's `hdfs.proto`, `acl.proto` and `Security.proto`),
//! and conversions to and from Hadal's own types.

mod block_token;
mod conversions;
mod erasure;
mod listing;

pub use block_token::{CarriesBlocks, block_token_credential};
pub use conversions::{
    BYTES_PER_CHECKSUM, HOT_POLICY_ID, bytes_per_checksum, erasure_coding_label, host_of,
    parse_storage, requested_storage_type,
};
pub use erasure::{
    EcPolicyProto, EcPolicyStateProto, EcSchemaProto, coder_name, striping_required,
};

use hadal_protobuf::protobuf;

protobuf! {
    /// A block and its pool.
    pub message ExtendedBlockProto {
        /// The block pool ID.
        required string pool_id = 1;
        /// The block ID, which is unique within the pool.
        required uint64 block_id = 2;
        /// The generation stamp, which identifies the version of the block.
        required uint64 generation_stamp = 3;
        /// The block length, in bytes.
        optional uint64 num_bytes = 4;
    }

    /// A token that is issued to a client, which presents it in later requests.
    pub message TokenProto {
        /// The public part. A block token has one only if security is on (see
        /// [`LocatedBlockProto::add_identifiers`]).
        required bytes identifier = 1;
        /// The secret part, which is opaque to clients.
        required bytes password = 2;
        /// The kind of token.
        required string kind = 3;
        /// The service that the token is valid for.
        required string service = 4;
    }

    /// A DataNode's identity and addresses.
    pub message DatanodeIdProto {
        /// The IP address.
        required string ip_addr = 1;
        /// The host name, or the IP address if there is no name.
        required string host_name = 2;
        /// See [`DatanodeIdProto::from_target`].
        required string datanode_uuid = 3;
        /// The TCP port for DataTransferProtocol.
        required uint32 xfer_port = 4;
        /// The HTTP port, or 0 if there is none.
        required uint32 info_port = 5;
        /// The TCP port for ClientDatanodeProtocol.
        required uint32 ipc_port = 6;
        /// The HTTPS port. Only DataNode reports set it.
        optional uint32 info_secure_port = 7;
    }

    /// The administrative state of a DataNode.
    pub enum AdminStateProto {
        /// In service.
        Normal = 0;
        /// The DataNode's blocks are being replicated to other nodes.
        DecommissionInprogress = 1;
        /// The cluster no longer depends on the DataNode.
        Decommissioned = 2;
        /// About to go out of service temporarily.
        EnteringMaintenance = 3;
        /// Temporarily out of service.
        InMaintenance = 4;
    }

    /// A DataNode and its statistics. Sizes are in bytes.
    pub message DatanodeInfoProto {
        /// The DataNode's identity and addresses.
        required DatanodeIdProto id = 1;
        /// Total capacity.
        optional uint64 capacity = 2;
        /// Space used by HDFS.
        optional uint64 dfs_used = 3;
        /// Space available to HDFS.
        optional uint64 remaining = 4;
        /// Space used by this block pool.
        optional uint64 block_pool_used = 5;
        /// The time of the last heartbeat, in milliseconds since the Unix epoch.
        optional uint64 last_update = 6;
        /// The number of active streams.
        optional uint32 xceiver_count = 7;
        /// The DataNode's rack.
        optional string location = 8;
        /// Space used by other programs on the same disks.
        optional uint64 non_dfs_used = 9;
        /// The decommissioning or maintenance state.
        optional enum<AdminStateProto> admin_state = 10;
        /// The time of the last block report, in milliseconds since the Unix epoch.
        optional uint64 last_block_report_time = 15;
        /// The number of blocks stored on the DataNode.
        optional uint32 num_blocks = 17;
    }

    /// Kinds of storage media.
    pub enum StorageTypeProto {
        /// A hard disk or an unknown device.
        Disk = 1;
        /// Flash storage.
        Ssd = 2;
        /// Slow, high-density storage.
        Archive = 3;
        /// Volatile memory.
        RamDisk = 4;
        /// Storage outside HDFS.
        Provided = 5;
        /// Persistent memory.
        Nvdimm = 6;
    }

    /// An ordered list of storage types.
    pub message StorageTypesProto {
        /// The storage types, in order.
        repeated enum<StorageTypeProto> storage_types = 1 [packed = false];
    }

    /// A policy that selects the storage types for a block's replicas.
    pub message BlockStoragePolicyProto {
        /// The numeric ID, such as 7 for `HOT`.
        required uint32 policy_id = 1;
        /// The policy name, such as `HOT`.
        required string name = 2;
        /// The storage types for a new block. The last type applies to all remaining replicas.
        required StorageTypesProto creation_policy = 3;
        /// The storage types to fall back on if there is no space for a new block.
        optional StorageTypesProto creation_fallback_policy = 4;
        /// The storage types to fall back on if there is no space to replicate a block.
        optional StorageTypesProto replication_fallback_policy = 5;
    }

    /// A storage on a DataNode.
    pub message DatanodeStorageProto {
        /// The storage ID, which starts with `DS-`.
        required string storage_uuid = 1;
        /// The type of the underlying device.
        optional enum<StorageTypeProto> storage_type = 3;
    }

    /// Usage statistics for one storage, in bytes.
    pub message StorageReportProto {
        /// The storage ID, which starts with `DS-`.
        required string storage_uuid = 1;
        /// Whether the storage has failed.
        optional bool failed = 2;
        /// Total capacity.
        optional uint64 capacity = 3;
        /// Space used by HDFS.
        optional uint64 dfs_used = 4;
        /// Space available to HDFS.
        optional uint64 remaining = 5;
        /// Space used by this block pool.
        optional uint64 block_pool_used = 6;
        /// The same storage ID, along with the storage type.
        optional DatanodeStorageProto storage = 7;
    }

    /// A block and the locations of its replicas.
    pub message LocatedBlockProto {
        /// The block's identity and length.
        required ExtendedBlockProto b = 1;
        /// The offset of the block in the file.
        required uint64 offset = 2;
        /// The DataNodes that store the block, in order of preference.
        repeated DatanodeInfoProto locs = 3;
        /// Whether all replicas are corrupt.
        required bool corrupt = 4;
        /// Grants access to the block.
        required TokenProto block_token = 5;
        /// Which replicas are cached in memory.
        repeated bool is_cached = 6 [packed = true];
        /// Storage types, in the same order as `locs`.
        repeated enum<StorageTypeProto> storage_types = 7 [packed = false];
        /// Storage IDs, in the same order as `locs`.
        repeated string storage_ids = 8;
        /// Present only for a striped group: the index of the internal block at each of `locs`.
        optional bytes block_indices = 9;
        /// The tokens for the internal blocks, in the same order as `block_indices`.
        repeated TokenProto block_tokens = 10;
    }

    /// What a client sends to the KMS to get a file's key.
    pub message FileEncryptionInfoProto {
        /// Always [`hadal_proto::encryption::CIPHER_SUITE`].
        required uint32 suite = 1;
        /// Always [`hadal_proto::encryption::PROTOCOL_VERSION`].
        required uint32 crypto_protocol_version = 2;
        /// The file's key, wrapped with the zone's key.
        required Vec<u8> key = 3;
        /// The initial counter, 16 bytes long.
        required Vec<u8> iv = 4;
        /// The name of the zone's key.
        required string key_name = 5;
        /// The version of the zone's key, such as `sales@0`.
        required string ez_key_version_name = 6;
    }

    /// A file's blocks and their locations.
    pub message LocatedBlocksProto {
        /// The file length, excluding the last block if it is still under construction.
        required uint64 file_length = 1;
        /// The blocks in the requested range.
        repeated LocatedBlockProto blocks = 2;
        /// Whether the file is open for writing.
        required bool under_construction = 3;
        /// The last block of the file, even if it is outside the range.
        optional LocatedBlockProto last_block = 4;
        /// Whether the last block has its final length. If not, readers must ask a DataNode for the
        /// length.
        required bool is_last_block_complete = 5;
        /// The key of an encrypted file. Clients apply the cipher if it is present.
        optional Box<FileEncryptionInfoProto> file_encryption_info = 6;
        /// The policy of a striped file. Clients use it to choose a reader.
        optional Box<EcPolicyProto> ec_policy = 7;
    }

    /// POSIX permissions.
    #[derive(Copy)]
    pub message FsPermissionProto {
        /// The permission bits, within the mask 07777.
        required uint32 perm = 1;
    }

    /// The type of an inode.
    pub enum FileTypeProto {
        /// A directory.
        IsDir = 1;
        /// A file.
        IsFile = 2;
        /// A symbolic link. Hadal does not support these.
        IsSymlink = 3;
    }

    /// The metadata of a file or directory, as shown by `stat`.
    pub message HdfsFileStatusProto {
        /// Whether this is a file or a directory.
        required enum<FileTypeProto> file_type = 1;
        /// The last component of the path. Empty if this is the status of the requested path
        /// itself.
        required bytes path = 2;
        /// The file length, in bytes.
        required uint64 length = 3;
        /// The permission bits.
        required FsPermissionProto permission = 4;
        /// The owner's user name.
        required string owner = 5;
        /// The name of the owning group.
        required string group = 6;
        /// The modification time, in milliseconds since the Unix epoch.
        required uint64 modification_time = 7;
        /// The access time, in milliseconds since the Unix epoch.
        required uint64 access_time = 8;
        /// The replication factor.
        optional uint32 block_replication = 10;
        /// The block size, in bytes.
        optional uint64 blocksize = 11;
        /// The block locations, if requested. Boxed because a listing moves each status several
        /// times.
        optional Box<LocatedBlocksProto> locations = 12;
        /// The inode ID.
        optional uint64 file_id = 13;
        /// The number of entries, if this is a directory.
        optional int32 children_num = 14;
        /// The key of an encrypted file. Clients apply the cipher if it is present.
        optional Box<FileEncryptionInfoProto> file_encryption_info = 15;
        /// The storage policy ID, or 0 if neither this path nor an ancestor has a policy.
        optional uint32 storage_policy = 16;
        /// The erasure coding policy. Clients use it to choose a writer.
        optional Box<EcPolicyProto> ec_policy = 17;
        /// A bit mask of 1 (has an ACL), 2 (is encrypted), 4 (is erasure-coded) and 8 (allows
        /// snapshots). Absent if zero.
        optional uint32 flags = 18;
    }

    /// Checksum algorithms.
    pub enum ChecksumTypeProto {
        /// No checksum.
        ChecksumNull = 0;
        /// CRC-32, as used in ZIP files.
        ChecksumCrc32 = 1;
        /// CRC-32C (Castagnoli).
        ChecksumCrc32c = 2;
    }

    /// Defaults for new files.
    pub message FsServerDefaultsProto {
        /// The block size, in bytes.
        required uint64 block_size = 1;
        /// Data bytes per checksum.
        required uint32 bytes_per_checksum = 2;
        /// Data bytes per packet.
        required uint32 write_packet_size = 3;
        /// The replication factor.
        required uint32 replication = 4;
        /// The size of client buffers, in bytes.
        required uint32 file_buffer_size = 5;
        /// Whether data must be encrypted in transit.
        optional bool encrypt_data_transfer = 6;
        /// How long deleted files stay in the trash, in minutes. Zero disables the trash.
        optional uint64 trash_interval = 7;
        /// The checksum algorithm.
        optional enum<ChecksumTypeProto> checksum_type = 8;
        /// The key provider for encrypted files. Empty if there is none.
        optional string key_provider_uri = 9;
        /// The ID of the default storage policy.
        optional uint32 policy_id = 10;
    }

    /// Counts and sizes for a subtree.
    pub message ContentSummaryProto {
        /// The total length of all files, in bytes.
        required uint64 length = 1;
        /// The number of files.
        required uint64 file_count = 2;
        /// The number of directories, including the path itself.
        required uint64 directory_count = 3;
        /// The namespace quota, or `u64::MAX` (-1) if none is set.
        required uint64 quota = 4;
        /// Bytes stored, counting every replica.
        required uint64 space_consumed = 5;
        /// The space quota in bytes, or `u64::MAX` (-1) if none is set.
        required uint64 space_quota = 6;
        /// The figures for each storage type. Absent if no type has a quota or any usage.
        optional StorageTypeQuotaInfosProto type_quota_infos = 7;
        /// The part of `length` that exists only in snapshots.
        optional uint64 snapshot_length = 8;
        /// The part of `file_count` that exists only in snapshots.
        optional uint64 snapshot_file_count = 9;
        /// The part of `directory_count` that exists only in snapshots.
        optional uint64 snapshot_directory_count = 10;
        /// The part of `space_consumed` that exists only in snapshots.
        optional uint64 snapshot_space_consumed = 11;
        /// The name of the path's erasure coding policy. Without a policy, this is `Replicated` for
        /// a file and empty for a directory.
        optional string erasure_coding_policy = 12;
    }

    /// A subtree's quotas and current usage.
    pub message QuotaUsageProto {
        /// The number of files and directories.
        required uint64 file_and_directory_count = 1;
        /// The namespace quota, or `u64::MAX` (-1) if none is set.
        required uint64 quota = 2;
        /// Bytes stored, counting every replica.
        required uint64 space_consumed = 3;
        /// The space quota in bytes, or `u64::MAX` (-1) if none is set.
        required uint64 space_quota = 4;
        /// The figures for each storage type. Absent if no type has a quota or any usage.
        optional StorageTypeQuotaInfosProto type_quota_infos = 5;
    }

    /// A subtree's quotas and usage by storage type.
    pub message StorageTypeQuotaInfosProto {
        /// Clients assume that a missing type is unused and has no quota.
        repeated StorageTypeQuotaInfoProto type_quota_info = 1;
    }

    /// A subtree's quota and usage for one storage type.
    #[derive(Copy)]
    pub message StorageTypeQuotaInfoProto {
        /// The type that the figures refer to.
        optional enum<StorageTypeProto> storage_type = 1;
        /// The quota in bytes, or `u64::MAX` (-1) if none is set.
        required uint64 quota = 2;
        /// The bytes that storage policies assign to this type.
        required uint64 consumed = 3;
    }

    /// One page of a directory listing.
    pub message DirectoryListingProto {
        /// The entries, sorted bytewise by name.
        repeated HdfsFileStatusProto partial_listing = 1;
        /// The number of entries after this page.
        required uint32 remaining_entries = 2;
    }
}
