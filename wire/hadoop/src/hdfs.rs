//! Messages shared by Hadoop's protocols (HDFS's `hdfs.proto`, `acl.proto` and `Security.proto`),
//! and conversions to and from Hadal's own types.

mod block_token;
mod conversions;
mod erasure;

pub use block_token::{CarriesBlocks, block_token_credential};
pub use conversions::{
    BYTES_PER_CHECKSUM, HOT_POLICY_ID, bytes_per_checksum, erasure_coding_label, host_of,
    parse_storage,
};
pub use erasure::{
    EcPolicyProto, EcPolicyStateProto, EcSchemaProto, coder_name, striping_required,
};

use bytes::Bytes;

/// A block and its pool.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ExtendedBlockProto {
    /// The block pool ID.
    #[prost(string, required, tag = "1")]
    pub pool_id: String,
    /// The block ID, which is unique within the pool.
    #[prost(uint64, required, tag = "2")]
    pub block_id: u64,
    /// The generation stamp, which identifies the version of the block.
    #[prost(uint64, required, tag = "3")]
    pub generation_stamp: u64,
    /// The block length, in bytes.
    #[prost(uint64, optional, tag = "4")]
    pub num_bytes: Option<u64>,
}

/// A token that is issued to a client, which presents it in later requests.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct TokenProto {
    /// The public part. A block token has one only if security is on (see
    /// [`LocatedBlockProto::add_identifiers`]).
    #[prost(bytes = "bytes", required, tag = "1")]
    pub identifier: Bytes,
    /// The secret part, which is opaque to clients.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub password: Bytes,
    /// The kind of token.
    #[prost(string, required, tag = "3")]
    pub kind: String,
    /// The service that the token is valid for.
    #[prost(string, required, tag = "4")]
    pub service: String,
}

/// A DataNode's identity and addresses.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DatanodeIdProto {
    /// The IP address.
    #[prost(string, required, tag = "1")]
    pub ip_addr: String,
    /// The host name, or the IP address if there is no name.
    #[prost(string, required, tag = "2")]
    pub host_name: String,
    /// See [`DatanodeIdProto::from_target`].
    #[prost(string, required, tag = "3")]
    pub datanode_uuid: String,
    /// The TCP port for DataTransferProtocol.
    #[prost(uint32, required, tag = "4")]
    pub xfer_port: u32,
    /// The HTTP port, or 0 if there is none.
    #[prost(uint32, required, tag = "5")]
    pub info_port: u32,
    /// The TCP port for ClientDatanodeProtocol.
    #[prost(uint32, required, tag = "6")]
    pub ipc_port: u32,
    /// The HTTPS port. Only DataNode reports set it.
    #[prost(uint32, optional, tag = "7")]
    pub info_secure_port: Option<u32>,
}

/// The administrative state of a DataNode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum AdminStateProto {
    /// In service.
    Normal = 0,
    /// The DataNode's blocks are being replicated to other nodes.
    DecommissionInprogress = 1,
    /// The cluster no longer depends on the DataNode.
    Decommissioned = 2,
    /// About to go out of service temporarily.
    EnteringMaintenance = 3,
    /// Temporarily out of service.
    InMaintenance = 4,
}

/// A DataNode and its statistics. Sizes are in bytes.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DatanodeInfoProto {
    /// The DataNode's identity and addresses.
    #[prost(message, required, tag = "1")]
    pub id: DatanodeIdProto,
    /// Total capacity.
    #[prost(uint64, optional, tag = "2")]
    pub capacity: Option<u64>,
    /// Space used by HDFS.
    #[prost(uint64, optional, tag = "3")]
    pub dfs_used: Option<u64>,
    /// Space available to HDFS.
    #[prost(uint64, optional, tag = "4")]
    pub remaining: Option<u64>,
    /// Space used by this block pool.
    #[prost(uint64, optional, tag = "5")]
    pub block_pool_used: Option<u64>,
    /// The time of the last heartbeat, in milliseconds since the Unix epoch.
    #[prost(uint64, optional, tag = "6")]
    pub last_update: Option<u64>,
    /// The number of active streams.
    #[prost(uint32, optional, tag = "7")]
    pub xceiver_count: Option<u32>,
    /// The DataNode's rack.
    #[prost(string, optional, tag = "8")]
    pub location: Option<String>,
    /// Space used by other programs on the same disks.
    #[prost(uint64, optional, tag = "9")]
    pub non_dfs_used: Option<u64>,
    /// The decommissioning or maintenance state.
    #[prost(enumeration = "AdminStateProto", optional, tag = "10")]
    pub admin_state: Option<i32>,
    /// The number of blocks stored on the DataNode.
    #[prost(uint32, optional, tag = "17")]
    pub num_blocks: Option<u32>,
}

/// Kinds of storage media.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum StorageTypeProto {
    /// A hard disk or an unknown device.
    Disk = 1,
    /// Flash storage.
    Ssd = 2,
    /// Slow, high-density storage.
    Archive = 3,
    /// Volatile memory.
    RamDisk = 4,
    /// Storage outside HDFS.
    Provided = 5,
    /// Persistent memory.
    Nvdimm = 6,
}

/// An ordered list of storage types.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct StorageTypesProto {
    /// The storage types, in order.
    #[prost(
        enumeration = "StorageTypeProto",
        repeated,
        packed = "false",
        tag = "1"
    )]
    pub storage_types: Vec<i32>,
}

/// A policy that selects the storage types for a block's replicas.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct BlockStoragePolicyProto {
    /// The numeric ID, such as 7 for `HOT`.
    #[prost(uint32, required, tag = "1")]
    pub policy_id: u32,
    /// The policy name, such as `HOT`.
    #[prost(string, required, tag = "2")]
    pub name: String,
    /// The storage types for a new block. The last type applies to all remaining replicas.
    #[prost(message, required, tag = "3")]
    pub creation_policy: StorageTypesProto,
    /// The storage types to fall back on if there is no space for a new block.
    #[prost(message, optional, tag = "4")]
    pub creation_fallback_policy: Option<StorageTypesProto>,
    /// The storage types to fall back on if there is no space to replicate a block.
    #[prost(message, optional, tag = "5")]
    pub replication_fallback_policy: Option<StorageTypesProto>,
}

/// A storage on a DataNode.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DatanodeStorageProto {
    /// The storage ID, which starts with `DS-`.
    #[prost(string, required, tag = "1")]
    pub storage_uuid: String,
    /// The type of the underlying device.
    #[prost(enumeration = "StorageTypeProto", optional, tag = "3")]
    pub storage_type: Option<i32>,
}

/// Usage statistics for one storage, in bytes.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct StorageReportProto {
    /// The storage ID, which starts with `DS-`.
    #[prost(string, required, tag = "1")]
    pub storage_uuid: String,
    /// Whether the storage has failed.
    #[prost(bool, optional, tag = "2")]
    pub failed: Option<bool>,
    /// Total capacity.
    #[prost(uint64, optional, tag = "3")]
    pub capacity: Option<u64>,
    /// Space used by HDFS.
    #[prost(uint64, optional, tag = "4")]
    pub dfs_used: Option<u64>,
    /// Space available to HDFS.
    #[prost(uint64, optional, tag = "5")]
    pub remaining: Option<u64>,
    /// Space used by this block pool.
    #[prost(uint64, optional, tag = "6")]
    pub block_pool_used: Option<u64>,
    /// The same storage ID, along with the storage type.
    #[prost(message, optional, tag = "7")]
    pub storage: Option<DatanodeStorageProto>,
}

/// A block and the locations of its replicas.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct LocatedBlockProto {
    /// The block's identity and length.
    #[prost(message, required, tag = "1")]
    pub b: ExtendedBlockProto,
    /// The offset of the block in the file.
    #[prost(uint64, required, tag = "2")]
    pub offset: u64,
    /// The DataNodes that store the block, in order of preference.
    #[prost(message, repeated, tag = "3")]
    pub locs: Vec<DatanodeInfoProto>,
    /// Whether all replicas are corrupt.
    #[prost(bool, required, tag = "4")]
    pub corrupt: bool,
    /// Grants access to the block.
    #[prost(message, required, tag = "5")]
    pub block_token: TokenProto,
    /// Which replicas are cached in memory.
    #[prost(bool, repeated, tag = "6")]
    pub is_cached: Vec<bool>,
    /// Storage types, in the same order as `locs`.
    #[prost(
        enumeration = "StorageTypeProto",
        repeated,
        packed = "false",
        tag = "7"
    )]
    pub storage_types: Vec<i32>,
    /// Storage IDs, in the same order as `locs`.
    #[prost(string, repeated, tag = "8")]
    pub storage_ids: Vec<String>,
    /// Present only for a striped group: the index of the internal block at each of `locs`.
    #[prost(bytes = "bytes", optional, tag = "9")]
    pub block_indices: Option<Bytes>,
    /// The tokens for the internal blocks, in the same order as `block_indices`.
    #[prost(message, repeated, tag = "10")]
    pub block_tokens: Vec<TokenProto>,
}

/// A file's blocks and their locations.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct LocatedBlocksProto {
    /// The file length, excluding the last block if it is still under construction.
    #[prost(uint64, required, tag = "1")]
    pub file_length: u64,
    /// The blocks in the requested range.
    #[prost(message, repeated, tag = "2")]
    pub blocks: Vec<LocatedBlockProto>,
    /// Whether the file is open for writing.
    #[prost(bool, required, tag = "3")]
    pub under_construction: bool,
    /// The last block of the file, even if it is outside the range.
    #[prost(message, optional, tag = "4")]
    pub last_block: Option<LocatedBlockProto>,
    /// Whether the last block has its final length. If not, readers must ask a DataNode for the
    /// length.
    #[prost(bool, required, tag = "5")]
    pub is_last_block_complete: bool,
    /// The policy of a striped file. Clients use it to choose a reader.
    #[prost(message, optional, boxed, tag = "7")]
    pub ec_policy: Option<Box<EcPolicyProto>>,
}

/// POSIX permissions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct FsPermissionProto {
    /// The permission bits, within the mask 07777.
    #[prost(uint32, required, tag = "1")]
    pub perm: u32,
}

/// The type of an inode.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum FileTypeProto {
    /// A directory.
    IsDir = 1,
    /// A file.
    IsFile = 2,
    /// A symbolic link. Hadal does not support these.
    IsSymlink = 3,
}

/// The metadata of a file or directory, as shown by `stat`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct HdfsFileStatusProto {
    /// Whether this is a file or a directory.
    #[prost(enumeration = "FileTypeProto", required, tag = "1")]
    pub file_type: i32,
    /// The last component of the path. Empty if this is the status of the requested path itself.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub path: Bytes,
    /// The file length, in bytes.
    #[prost(uint64, required, tag = "3")]
    pub length: u64,
    /// The permission bits.
    #[prost(message, required, tag = "4")]
    pub permission: FsPermissionProto,
    /// The owner's user name.
    #[prost(string, required, tag = "5")]
    pub owner: String,
    /// The name of the owning group.
    #[prost(string, required, tag = "6")]
    pub group: String,
    /// The modification time, in milliseconds since the Unix epoch.
    #[prost(uint64, required, tag = "7")]
    pub modification_time: u64,
    /// The access time, in milliseconds since the Unix epoch.
    #[prost(uint64, required, tag = "8")]
    pub access_time: u64,
    /// The replication factor.
    #[prost(uint32, optional, tag = "10")]
    pub block_replication: Option<u32>,
    /// The block size, in bytes.
    #[prost(uint64, optional, tag = "11")]
    pub blocksize: Option<u64>,
    /// The block locations, if requested. Boxed because a listing moves each status several times.
    #[prost(message, optional, boxed, tag = "12")]
    pub locations: Option<Box<LocatedBlocksProto>>,
    /// The inode ID.
    #[prost(uint64, optional, tag = "13")]
    pub file_id: Option<u64>,
    /// The number of entries, if this is a directory.
    #[prost(int32, optional, tag = "14")]
    pub children_num: Option<i32>,
    /// The storage policy ID, or 0 if neither this path nor an ancestor has a policy.
    #[prost(uint32, optional, tag = "16")]
    pub storage_policy: Option<u32>,
    /// The erasure coding policy. Clients use it to choose a writer.
    #[prost(message, optional, boxed, tag = "17")]
    pub ec_policy: Option<Box<EcPolicyProto>>,
    /// A bit mask of 1 (has an ACL), 4 (is erasure-coded) and 8 (allows snapshots). Absent if zero.
    #[prost(uint32, optional, tag = "18")]
    pub flags: Option<u32>,
}

/// Checksum algorithms.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum ChecksumTypeProto {
    /// No checksum.
    ChecksumNull = 0,
    /// CRC-32, as used in ZIP files.
    ChecksumCrc32 = 1,
    /// CRC-32C (Castagnoli).
    ChecksumCrc32c = 2,
}

/// Defaults for new files.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct FsServerDefaultsProto {
    /// The block size, in bytes.
    #[prost(uint64, required, tag = "1")]
    pub block_size: u64,
    /// Data bytes per checksum.
    #[prost(uint32, required, tag = "2")]
    pub bytes_per_checksum: u32,
    /// Data bytes per packet.
    #[prost(uint32, required, tag = "3")]
    pub write_packet_size: u32,
    /// The replication factor.
    #[prost(uint32, required, tag = "4")]
    pub replication: u32,
    /// The size of client buffers, in bytes.
    #[prost(uint32, required, tag = "5")]
    pub file_buffer_size: u32,
    /// Whether data must be encrypted in transit.
    #[prost(bool, optional, tag = "6")]
    pub encrypt_data_transfer: Option<bool>,
    /// How long deleted files stay in the trash, in minutes. Zero disables the trash.
    #[prost(uint64, optional, tag = "7")]
    pub trash_interval: Option<u64>,
    /// The checksum algorithm.
    #[prost(enumeration = "ChecksumTypeProto", optional, tag = "8")]
    pub checksum_type: Option<i32>,
    /// The key provider for encrypted files. Empty if there is none.
    #[prost(string, optional, tag = "9")]
    pub key_provider_uri: Option<String>,
    /// The ID of the default storage policy.
    #[prost(uint32, optional, tag = "10")]
    pub policy_id: Option<u32>,
}

/// Counts and sizes for a subtree.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ContentSummaryProto {
    /// The total length of all files, in bytes.
    #[prost(uint64, required, tag = "1")]
    pub length: u64,
    /// The number of files.
    #[prost(uint64, required, tag = "2")]
    pub file_count: u64,
    /// The number of directories, including the path itself.
    #[prost(uint64, required, tag = "3")]
    pub directory_count: u64,
    /// The namespace quota, or `u64::MAX` (-1) if none is set.
    #[prost(uint64, required, tag = "4")]
    pub quota: u64,
    /// Bytes stored, counting every replica.
    #[prost(uint64, required, tag = "5")]
    pub space_consumed: u64,
    /// The space quota in bytes, or `u64::MAX` (-1) if none is set.
    #[prost(uint64, required, tag = "6")]
    pub space_quota: u64,
    /// The figures for each storage type. Absent if no type has a quota or any usage.
    #[prost(message, optional, tag = "7")]
    pub type_quota_infos: Option<StorageTypeQuotaInfosProto>,
    /// The part of `length` that exists only in snapshots.
    #[prost(uint64, optional, tag = "8")]
    pub snapshot_length: Option<u64>,
    /// The part of `file_count` that exists only in snapshots.
    #[prost(uint64, optional, tag = "9")]
    pub snapshot_file_count: Option<u64>,
    /// The part of `directory_count` that exists only in snapshots.
    #[prost(uint64, optional, tag = "10")]
    pub snapshot_directory_count: Option<u64>,
    /// The part of `space_consumed` that exists only in snapshots.
    #[prost(uint64, optional, tag = "11")]
    pub snapshot_space_consumed: Option<u64>,
    /// The name of the path's erasure coding policy. Without a policy, this is `Replicated` for a
    /// file and empty for a directory.
    #[prost(string, optional, tag = "12")]
    pub erasure_coding_policy: Option<String>,
}

/// A subtree's quotas and current usage.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct QuotaUsageProto {
    /// The number of files and directories.
    #[prost(uint64, required, tag = "1")]
    pub file_and_directory_count: u64,
    /// The namespace quota, or `u64::MAX` (-1) if none is set.
    #[prost(uint64, required, tag = "2")]
    pub quota: u64,
    /// Bytes stored, counting every replica.
    #[prost(uint64, required, tag = "3")]
    pub space_consumed: u64,
    /// The space quota in bytes, or `u64::MAX` (-1) if none is set.
    #[prost(uint64, required, tag = "4")]
    pub space_quota: u64,
    /// The figures for each storage type. Absent if no type has a quota or any usage.
    #[prost(message, optional, tag = "5")]
    pub type_quota_infos: Option<StorageTypeQuotaInfosProto>,
}

/// A subtree's quotas and usage by storage type.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct StorageTypeQuotaInfosProto {
    /// Clients assume that a missing type is unused and has no quota.
    #[prost(message, repeated, tag = "1")]
    pub type_quota_info: Vec<StorageTypeQuotaInfoProto>,
}

/// A subtree's quota and usage for one storage type.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct StorageTypeQuotaInfoProto {
    /// The type that the figures refer to.
    #[prost(enumeration = "StorageTypeProto", optional, tag = "1")]
    pub storage_type: Option<i32>,
    /// The quota in bytes, or `u64::MAX` (-1) if none is set.
    #[prost(uint64, required, tag = "2")]
    pub quota: u64,
    /// The bytes that storage policies assign to this type.
    #[prost(uint64, required, tag = "3")]
    pub consumed: u64,
}

/// One page of a directory listing.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DirectoryListingProto {
    /// The entries, sorted bytewise by name.
    #[prost(message, repeated, tag = "1")]
    pub partial_listing: Vec<HdfsFileStatusProto>,
    /// The number of entries after this page.
    #[prost(uint32, required, tag = "2")]
    pub remaining_entries: u32,
}
