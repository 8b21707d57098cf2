//! Messages that Hadoop's protocols share (HDFS's `hdfs.proto`, `acl.proto` and `Security.proto`), and their conversion
//! from and to Hadal's own types.

mod conversions;

pub use conversions::{
    BYTES_PER_CHECKSUM, HOT_POLICY_ID, bytes_per_checksum, erasure_coding_label, host_of,
    parse_storage,
};

use bytes::Bytes;

/// A block and its pool.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ExtendedBlockProto {
    /// The id of the pool.
    #[prost(string, required, tag = "1")]
    pub pool_id: String,
    /// Its id.
    #[prost(uint64, required, tag = "2")]
    pub block_id: u64,
    /// Its stamp.
    #[prost(uint64, required, tag = "3")]
    pub generation_stamp: u64,
    /// Bytes in it.
    #[prost(uint64, optional, tag = "4")]
    pub num_bytes: Option<u64>,
}

/// A token that a client receives and sends back.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct TokenProto {
    /// Always empty: Java's clients decode it for their logs, and hdfs-native begins a SASL handshake if there is one.
    #[prost(bytes = "bytes", required, tag = "1")]
    pub identifier: Bytes,
    /// Hadal's own token. Its content means nothing to clients.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub password: Bytes,
    /// The kind of token.
    #[prost(string, required, tag = "3")]
    pub kind: String,
    /// The service for which it is valid.
    #[prost(string, required, tag = "4")]
    pub service: String,
}

/// The identity and the addresses of a DataNode.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DatanodeIdProto {
    /// IP address.
    #[prost(string, required, tag = "1")]
    pub ip_addr: String,
    /// A host name for it, or the address again.
    #[prost(string, required, tag = "2")]
    pub host_name: String,
    /// See [`DatanodeIdProto::from_target`].
    #[prost(string, required, tag = "3")]
    pub datanode_uuid: String,
    /// TCP port of DataTransferProtocol.
    #[prost(uint32, required, tag = "4")]
    pub xfer_port: u32,
    /// HTTP port; 0 when there is none.
    #[prost(uint32, required, tag = "5")]
    pub info_port: u32,
    /// TCP port of ClientDatanodeProtocol.
    #[prost(uint32, required, tag = "6")]
    pub ipc_port: u32,
}

/// Whether a DataNode is being taken out of service.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum AdminStateProto {
    /// In service.
    Normal = 0,
    /// Its blocks are being copied elsewhere.
    DecommissionInprogress = 1,
    /// Nothing needs it any more.
    Decommissioned = 2,
    /// About to be away for a while.
    EnteringMaintenance = 3,
    /// Away for a while.
    InMaintenance = 4,
}

/// A DataNode with its statistics, in bytes unless said otherwise.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DatanodeInfoProto {
    /// Its identity and addresses.
    #[prost(message, required, tag = "1")]
    pub id: DatanodeIdProto,
    /// Capacity.
    #[prost(uint64, optional, tag = "2")]
    pub capacity: Option<u64>,
    /// In use by HDFS.
    #[prost(uint64, optional, tag = "3")]
    pub dfs_used: Option<u64>,
    /// Free for HDFS.
    #[prost(uint64, optional, tag = "4")]
    pub remaining: Option<u64>,
    /// In use by this block pool.
    #[prost(uint64, optional, tag = "5")]
    pub block_pool_used: Option<u64>,
    /// Last heartbeat, ms since 1970.
    #[prost(uint64, optional, tag = "6")]
    pub last_update: Option<u64>,
    /// The number of active streams.
    #[prost(uint32, optional, tag = "7")]
    pub xceiver_count: Option<u32>,
    /// Its rack.
    #[prost(string, optional, tag = "8")]
    pub location: Option<String>,
    /// In use by other programs on the same disks.
    #[prost(uint64, optional, tag = "9")]
    pub non_dfs_used: Option<u64>,
    /// Whether it is being taken out of service.
    #[prost(enumeration = "AdminStateProto", optional, tag = "10")]
    pub admin_state: Option<i32>,
    /// Blocks on it.
    #[prost(uint32, optional, tag = "17")]
    pub num_blocks: Option<u32>,
}

/// Kinds of storage media.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum StorageTypeProto {
    /// Spinning or unknown.
    Disk = 1,
    /// Flash.
    Ssd = 2,
    /// Slow and dense.
    Archive = 3,
    /// Memory.
    RamDisk = 4,
    /// Outside HDFS.
    Provided = 5,
    /// Persistent memory.
    Nvdimm = 6,
}

/// Kinds of media, in order.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct StorageTypesProto {
    /// The kinds.
    #[prost(
        enumeration = "StorageTypeProto",
        repeated,
        packed = "false",
        tag = "1"
    )]
    pub storage_types: Vec<i32>,
}

/// On which media replicas go.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct BlockStoragePolicyProto {
    /// Its number.
    #[prost(uint32, required, tag = "1")]
    pub policy_id: u32,
    /// Its name.
    #[prost(string, required, tag = "2")]
    pub name: String,
    /// For new blocks; the last kind counts for all further replicas.
    #[prost(message, required, tag = "3")]
    pub creation_policy: StorageTypesProto,
    /// When there is no room for a new block.
    #[prost(message, optional, tag = "4")]
    pub creation_fallback_policy: Option<StorageTypesProto>,
    /// When there is no room for a copy.
    #[prost(message, optional, tag = "5")]
    pub replication_fallback_policy: Option<StorageTypesProto>,
}

/// One storage of a DataNode.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DatanodeStorageProto {
    /// Its id.
    #[prost(string, required, tag = "1")]
    pub storage_uuid: String,
    /// Its storage medium.
    #[prost(enumeration = "StorageTypeProto", optional, tag = "3")]
    pub storage_type: Option<i32>,
}

/// One storage with its figures in bytes.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct StorageReportProto {
    /// Its name.
    #[prost(string, required, tag = "1")]
    pub storage_uuid: String,
    /// Whether it has failed.
    #[prost(bool, optional, tag = "2")]
    pub failed: Option<bool>,
    /// Room in all.
    #[prost(uint64, optional, tag = "3")]
    pub capacity: Option<u64>,
    /// Taken by HDFS.
    #[prost(uint64, optional, tag = "4")]
    pub dfs_used: Option<u64>,
    /// Free for HDFS.
    #[prost(uint64, optional, tag = "5")]
    pub remaining: Option<u64>,
    /// Taken by this block pool.
    #[prost(uint64, optional, tag = "6")]
    pub block_pool_used: Option<u64>,
    /// The storage again.
    #[prost(message, optional, tag = "7")]
    pub storage: Option<DatanodeStorageProto>,
}

/// A block of a file, with its replicas.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct LocatedBlockProto {
    /// The block.
    #[prost(message, required, tag = "1")]
    pub b: ExtendedBlockProto,
    /// Its position in the file.
    #[prost(uint64, required, tag = "2")]
    pub offset: u64,
    /// Its DataNodes, best first.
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
    /// Media, in the order of `locs`.
    #[prost(
        enumeration = "StorageTypeProto",
        repeated,
        packed = "false",
        tag = "7"
    )]
    pub storage_types: Vec<i32>,
    /// Storages, in the order of `locs`.
    #[prost(string, repeated, tag = "8")]
    pub storage_ids: Vec<String>,
}

/// Blocks of a file.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct LocatedBlocksProto {
    /// The length of the file, without a last block that is still open.
    #[prost(uint64, required, tag = "1")]
    pub file_length: u64,
    /// The blocks in the requested range.
    #[prost(message, repeated, tag = "2")]
    pub blocks: Vec<LocatedBlockProto>,
    /// The file is open for write.
    #[prost(bool, required, tag = "3")]
    pub under_construction: bool,
    /// The last block of the file, whether in the range or not.
    #[prost(message, optional, tag = "4")]
    pub last_block: Option<LocatedBlockProto>,
    /// Whether the last block has its final length. If not, readers must ask a DataNode for the length.
    #[prost(bool, required, tag = "5")]
    pub is_last_block_complete: bool,
}

/// Permission bits 07777.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct FsPermissionProto {
    /// The bits.
    #[prost(uint32, required, tag = "1")]
    pub perm: u32,
}

/// File or directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum FileTypeProto {
    /// A directory.
    IsDir = 1,
    /// A file.
    IsFile = 2,
    /// A symbolic link; Hadal has none.
    IsSymlink = 3,
}

/// What `stat` shows.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct HdfsFileStatusProto {
    /// File or directory.
    #[prost(enumeration = "FileTypeProto", required, tag = "1")]
    pub file_type: i32,
    /// Last component of the path; empty when the status is that of the path asked for.
    #[prost(bytes = "bytes", required, tag = "2")]
    pub path: Bytes,
    /// Bytes.
    #[prost(uint64, required, tag = "3")]
    pub length: u64,
    /// Permission bits.
    #[prost(message, required, tag = "4")]
    pub permission: FsPermissionProto,
    /// Owner's name.
    #[prost(string, required, tag = "5")]
    pub owner: String,
    /// Group's name.
    #[prost(string, required, tag = "6")]
    pub group: String,
    /// Last change, ms since 1970.
    #[prost(uint64, required, tag = "7")]
    pub modification_time: u64,
    /// Last access, ms since 1970.
    #[prost(uint64, required, tag = "8")]
    pub access_time: u64,
    /// Copies wanted.
    #[prost(uint32, optional, tag = "10")]
    pub block_replication: Option<u32>,
    /// Bytes per block.
    #[prost(uint64, optional, tag = "11")]
    pub blocksize: Option<u64>,
    /// Its blocks, when they were asked for. Boxed, because a listing moves each status several times.
    #[prost(message, optional, boxed, tag = "12")]
    pub locations: Option<Box<LocatedBlocksProto>>,
    /// Number of its inode.
    #[prost(uint64, optional, tag = "13")]
    pub file_id: Option<u64>,
    /// Entries in a directory.
    #[prost(int32, optional, tag = "14")]
    pub children_num: Option<i32>,
    /// Storage policy; 0: none of its own.
    #[prost(uint32, optional, tag = "16")]
    pub storage_policy: Option<u32>,
}

/// Functions for checksums.
#[derive(Clone, Copy, PartialEq, Eq, Debug, prost::Enumeration)]
#[repr(i32)]
pub enum ChecksumTypeProto {
    /// None.
    ChecksumNull = 0,
    /// As in zip files.
    ChecksumCrc32 = 1,
    /// Castagnoli's.
    ChecksumCrc32c = 2,
}

/// Defaults for new files.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct FsServerDefaultsProto {
    /// Bytes per block.
    #[prost(uint64, required, tag = "1")]
    pub block_size: u64,
    /// Data bytes per checksum.
    #[prost(uint32, required, tag = "2")]
    pub bytes_per_checksum: u32,
    /// Data bytes per packet.
    #[prost(uint32, required, tag = "3")]
    pub write_packet_size: u32,
    /// Copies.
    #[prost(uint32, required, tag = "4")]
    pub replication: u32,
    /// Bytes that clients buffer.
    #[prost(uint32, required, tag = "5")]
    pub file_buffer_size: u32,
    /// Whether data must travel encrypted.
    #[prost(bool, optional, tag = "6")]
    pub encrypt_data_transfer: Option<bool>,
    /// Minutes that deleted files stay in the trash; 0: there is none.
    #[prost(uint64, optional, tag = "7")]
    pub trash_interval: Option<u64>,
    /// Which checksum.
    #[prost(enumeration = "ChecksumTypeProto", optional, tag = "8")]
    pub checksum_type: Option<i32>,
    /// Where keys for encrypted files are; empty: nowhere.
    #[prost(string, optional, tag = "9")]
    pub key_provider_uri: Option<String>,
    /// Id of the default storage policy.
    #[prost(uint32, optional, tag = "10")]
    pub policy_id: Option<u32>,
}

/// Counts and sizes below a path.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct ContentSummaryProto {
    /// Bytes in files.
    #[prost(uint64, required, tag = "1")]
    pub length: u64,
    /// Files.
    #[prost(uint64, required, tag = "2")]
    pub file_count: u64,
    /// Directories, the path itself included.
    #[prost(uint64, required, tag = "3")]
    pub directory_count: u64,
    /// Namespace quota, `u64::MAX` (-1) without.
    #[prost(uint64, required, tag = "4")]
    pub quota: u64,
    /// Bytes times replication.
    #[prost(uint64, required, tag = "5")]
    pub space_consumed: u64,
    /// Space quota in bytes, `u64::MAX` (-1) without.
    #[prost(uint64, required, tag = "6")]
    pub space_quota: u64,
    /// The path's erasure coding policy: `Replicated` for a file, empty for a directory without one.
    #[prost(string, optional, tag = "12")]
    pub erasure_coding_policy: Option<String>,
}

/// Quotas and what counts against them.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct QuotaUsageProto {
    /// Files and directories.
    #[prost(uint64, required, tag = "1")]
    pub file_and_directory_count: u64,
    /// Namespace quota, `u64::MAX` (-1) without.
    #[prost(uint64, required, tag = "2")]
    pub quota: u64,
    /// Bytes times replication.
    #[prost(uint64, required, tag = "3")]
    pub space_consumed: u64,
    /// Space quota in bytes, `u64::MAX` (-1) without.
    #[prost(uint64, required, tag = "4")]
    pub space_quota: u64,
}

/// One page of a directory.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DirectoryListingProto {
    /// In the order of their names' bytes.
    #[prost(message, repeated, tag = "1")]
    pub partial_listing: Vec<HdfsFileStatusProto>,
    /// Entries behind this page.
    #[prost(uint32, required, tag = "2")]
    pub remaining_entries: u32,
}
