//! The protobuf messages of an image. Times are milliseconds since the Unix epoch.
//!
//! A field is an `Option` only where its absence means something. The others are marked `required`
//! so that they are encoded even when zero, which HDFS needs to load a generated image. Numbers
//! that Java treats as signed are `int64`, which has the same encoding as HDFS's `uint64`.
#![allow(missing_docs, reason = "the fields are named after HDFS's")]

use prost::Message;

/// The table of contents at the end of the image.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileSummary {
    /// Always 1.
    #[prost(uint32, required, tag = "1")]
    pub ondisk_version: u32,
    /// A negative number, cast to `u32`.
    #[prost(uint32, required, tag = "2")]
    pub layout_version: u32,
    /// The Java class that compressed the sections.
    #[prost(string, optional, tag = "3")]
    pub codec: Option<String>,
    #[prost(message, repeated, tag = "4")]
    pub sections: Vec<Section>,
}

/// The position of a section in the file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Section {
    #[prost(string, required, tag = "1")]
    pub name: String,
    /// In bytes, after compression.
    #[prost(uint64, required, tag = "2")]
    pub length: u64,
    #[prost(uint64, required, tag = "3")]
    pub offset: u64,
}

/// `NS_INFO`: the counters of the namespace.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NameSystemSection {
    #[prost(uint32, required, tag = "1")]
    pub namespace_id: u32,
    /// The last generation stamp given to a block with a random ID.
    #[prost(uint64, required, tag = "2")]
    pub genstamp_v1: u64,
    /// The last generation stamp given to a block with a sequential ID.
    #[prost(uint64, required, tag = "3")]
    pub genstamp_v2: u64,
    /// Blocks with a lower generation stamp have random IDs.
    #[prost(uint64, required, tag = "4")]
    pub genstamp_v1_limit: u64,
    #[prost(int64, required, tag = "5")]
    pub last_allocated_block_id: i64,
    /// The last edit that the image includes.
    #[prost(uint64, required, tag = "6")]
    pub transaction_id: u64,
    /// Present while a rolling upgrade is in progress.
    #[prost(uint64, optional, tag = "7")]
    pub rolling_upgrade_start_time: Option<u64>,
    /// Absent before Hadoop 3.
    #[prost(int64, optional, tag = "8")]
    pub last_allocated_striped_block_id: Option<i64>,
}

/// The header of `INODE`, followed by [`Inode`]s in no particular order.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct InodeSection {
    #[prost(uint64, required, tag = "1")]
    pub last_inode_id: u64,
    /// Includes the inodes that exist only in snapshots.
    #[prost(uint64, required, tag = "2")]
    pub num_inodes: u64,
}

/// A file, directory or symbolic link. The reader guarantees that exactly one of them is set.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Inode {
    /// [`Self::FILE`], [`Self::DIRECTORY`] or [`Self::SYMLINK`].
    #[prost(int32, required, tag = "1")]
    pub kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub id: u64,
    #[prost(bytes = "vec", required, tag = "3")]
    pub name: Vec<u8>,
    #[prost(message, optional, tag = "4")]
    pub file: Option<InodeFile>,
    #[prost(message, optional, tag = "5")]
    pub directory: Option<InodeDirectory>,
    #[prost(message, optional, tag = "6")]
    pub symlink: Option<InodeSymlink>,
}

impl Inode {
    pub const FILE: i32 = 1;
    pub const DIRECTORY: i32 = 2;
    pub const SYMLINK: i32 = 3;
}

/// The attributes and blocks of a file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodeFile {
    /// Absent if the file is striped.
    #[prost(uint32, optional, tag = "1")]
    pub replication: Option<u32>,
    #[prost(int64, required, tag = "2")]
    pub modification_time: i64,
    #[prost(int64, required, tag = "3")]
    pub access_time: i64,
    #[prost(uint64, required, tag = "4")]
    pub preferred_block_size: u64,
    /// See [`Permission`](super::Permission).
    #[prost(fixed64, required, tag = "5")]
    pub permission: u64,
    #[prost(message, repeated, tag = "6")]
    pub blocks: Vec<Block>,
    #[prost(message, optional, tag = "7")]
    pub file_uc: Option<FileUnderConstruction>,
    #[prost(message, optional, tag = "8")]
    pub acl: Option<AclFeature>,
    #[prost(message, optional, tag = "9")]
    pub xattrs: Option<XattrFeature>,
    /// 0 if the policy is inherited.
    #[prost(uint32, required, tag = "10")]
    pub storage_policy_id: u32,
    /// 0 for contiguous blocks, 1 for striped block groups.
    #[prost(int32, required, tag = "11")]
    pub block_type: i32,
    /// Present if the file is striped.
    #[prost(uint32, optional, tag = "12")]
    pub erasure_coding_policy_id: Option<u32>,
}

/// The attributes of a directory. A quota of -1 or `i64::MAX` is no limit.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodeDirectory {
    #[prost(int64, required, tag = "1")]
    pub modification_time: i64,
    #[prost(int64, required, tag = "2")]
    pub ns_quota: i64,
    #[prost(int64, required, tag = "3")]
    pub ds_quota: i64,
    /// See [`Permission`](super::Permission).
    #[prost(fixed64, required, tag = "4")]
    pub permission: u64,
    #[prost(message, optional, tag = "5")]
    pub acl: Option<AclFeature>,
    #[prost(message, optional, tag = "6")]
    pub xattrs: Option<XattrFeature>,
    #[prost(message, optional, tag = "7")]
    pub type_quotas: Option<TypeQuotas>,
}

/// The attributes of a symbolic link.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodeSymlink {
    #[prost(fixed64, required, tag = "1")]
    pub permission: u64,
    #[prost(bytes = "vec", required, tag = "2")]
    pub target: Vec<u8>,
    #[prost(int64, required, tag = "3")]
    pub modification_time: i64,
    #[prost(int64, required, tag = "4")]
    pub access_time: i64,
}

/// A block, or a striped block group.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Block {
    #[prost(int64, required, tag = "1")]
    pub block_id: i64,
    #[prost(uint64, required, tag = "2")]
    pub gen_stamp: u64,
    /// Excludes parity. May be too low for the last block of an open file.
    #[prost(uint64, required, tag = "3")]
    pub num_bytes: u64,
}

/// The lease holder of an open file.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileUnderConstruction {
    #[prost(string, required, tag = "1")]
    pub client_name: String,
    #[prost(string, required, tag = "2")]
    pub client_machine: String,
}

/// The ACL entries that the mode does not imply.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AclFeature {
    /// See [`AclEntry`](super::AclEntry).
    #[prost(fixed32, repeated, tag = "2")]
    pub entries: Vec<u32>,
}

/// The extended attributes of an inode.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct XattrFeature {
    #[prost(message, repeated, tag = "1")]
    pub xattrs: Vec<Xattr>,
}

/// An extended attribute.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Xattr {
    /// See [`XattrName`](super::XattrName).
    #[prost(fixed32, required, tag = "1")]
    pub name: u32,
    #[prost(bytes = "vec", optional, tag = "2")]
    pub value: Option<Vec<u8>>,
}

/// A directory's quotas by storage type.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TypeQuotas {
    #[prost(message, repeated, tag = "1")]
    pub quotas: Vec<TypeQuota>,
}

/// A limit on the bytes stored on one type of storage.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TypeQuota {
    /// Counted from 1: `DISK`, `SSD`, `ARCHIVE`, `RAM_DISK`, `PROVIDED`, `NVDIMM`.
    #[prost(int32, required, tag = "1")]
    pub storage_type: i32,
    #[prost(int64, required, tag = "2")]
    pub quota: i64,
}

/// An entry of `FILES_UNDERCONSTRUCTION`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileUnderConstructionEntry {
    #[prost(uint64, required, tag = "1")]
    pub inode_id: u64,
    #[prost(string, required, tag = "2")]
    pub full_path: String,
}

/// An entry of `INODE_DIR`: the children of a directory that is not empty.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DirEntry {
    #[prost(uint64, required, tag = "1")]
    pub parent: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub children: Vec<u64>,
    /// Further children, as indexes into `INODE_REFERENCE`.
    #[prost(uint32, repeated, tag = "3")]
    pub ref_children: Vec<u32>,
}

/// An entry of `INODE_REFERENCE`: one location of an inode that was renamed after a snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InodeReference {
    #[prost(uint64, required, tag = "1")]
    pub referred_id: u64,
    /// At the source of a rename, the old name.
    #[prost(bytes = "vec", optional, tag = "2")]
    pub name: Option<Vec<u8>>,
    /// At the destination of a rename, the latest snapshot there. `u32::MAX` is Java's -1.
    #[prost(uint32, optional, tag = "3")]
    pub dst_snapshot_id: Option<u32>,
    /// At the source of a rename, the last snapshot that has the inode there.
    #[prost(uint32, optional, tag = "4")]
    pub last_snapshot_id: Option<u32>,
}

/// The header of `SNAPSHOT`, followed by [`Snapshot`]s.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SnapshotSection {
    /// The ID of the next snapshot.
    #[prost(uint32, required, tag = "1")]
    pub snapshot_counter: u32,
    #[prost(uint64, repeated, tag = "2")]
    pub snapshottable_dir: Vec<u64>,
    #[prost(uint32, required, tag = "3")]
    pub num_snapshots: u32,
}

/// A snapshot of a directory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Snapshot {
    #[prost(uint32, required, tag = "1")]
    pub snapshot_id: u32,
    /// The directory's ID and attributes, under the snapshot's name.
    #[prost(message, optional, tag = "2")]
    pub root: Option<Inode>,
}

/// An entry of `SNAPSHOT_DIFF`, followed by the diffs of one inode, newest first.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DiffEntry {
    /// [`Self::FILE`] or [`Self::DIRECTORY`].
    #[prost(int32, required, tag = "1")]
    pub kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub inode_id: u64,
    #[prost(uint32, required, tag = "3")]
    pub num_of_diff: u32,
}

impl DiffEntry {
    pub const FILE: i32 = 1;
    pub const DIRECTORY: i32 = 2;
}

/// The state of a file when a snapshot was taken.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct FileDiff {
    #[prost(uint32, required, tag = "1")]
    pub snapshot_id: u32,
    #[prost(uint64, required, tag = "2")]
    pub file_size: u64,
    #[prost(bytes = "vec", required, tag = "3")]
    pub name: Vec<u8>,
    /// The old attributes, if they changed.
    #[prost(message, optional, tag = "4")]
    pub snapshot_copy: Option<InodeFile>,
    /// The old blocks, if the file was truncated.
    #[prost(message, repeated, tag = "5")]
    pub blocks: Vec<Block>,
}

/// The changes to a directory after a snapshot, followed by [`CreatedListEntry`]s.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DirectoryDiff {
    #[prost(uint32, required, tag = "1")]
    pub snapshot_id: u32,
    #[prost(uint32, required, tag = "2")]
    pub children_size: u32,
    /// If set, the old attributes are those of [`Snapshot::root`].
    #[prost(bool, required, tag = "3")]
    pub is_snapshot_root: bool,
    #[prost(bytes = "vec", required, tag = "4")]
    pub name: Vec<u8>,
    /// The old attributes, if they changed.
    #[prost(message, optional, tag = "5")]
    pub snapshot_copy: Option<InodeDirectory>,
    #[prost(uint32, required, tag = "6")]
    pub created_list_size: u32,
    #[prost(uint64, repeated, tag = "7")]
    pub deleted_inode: Vec<u64>,
    /// Indexes into `INODE_REFERENCE`.
    #[prost(uint32, repeated, tag = "8")]
    pub deleted_inode_ref: Vec<u32>,
}

/// A child that was created after a snapshot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CreatedListEntry {
    #[prost(bytes = "vec", required, tag = "1")]
    pub name: Vec<u8>,
}

/// The header of `STRING_TABLE`, followed by [`StringTableEntry`]s.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StringTableSection {
    #[prost(uint32, required, tag = "1")]
    pub num_entry: u32,
    /// How many high bits of an ID give its kind: 1 user, 2 group, 3 attribute name. May be 0.
    #[prost(uint32, required, tag = "2")]
    pub mask_bits: u32,
}

/// The name of a user, group or extended attribute.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StringTableEntry {
    #[prost(uint32, required, tag = "1")]
    pub id: u32,
    #[prost(string, required, tag = "2")]
    pub text: String,
}

/// The header of `SECRET_MANAGER`. The keys and tokens that follow it are never decoded.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SecretManagerSection {
    #[prost(uint32, required, tag = "1")]
    pub current_id: u32,
    #[prost(uint32, required, tag = "2")]
    pub token_sequence_number: u32,
    #[prost(uint32, required, tag = "3")]
    pub num_keys: u32,
    #[prost(uint32, required, tag = "4")]
    pub num_tokens: u32,
}

/// The header of `CACHE_MANAGER`, followed by [`CachePool`]s and then [`CacheDirective`]s.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CacheManagerSection {
    #[prost(uint64, required, tag = "1")]
    pub next_directive_id: u64,
    #[prost(uint32, required, tag = "2")]
    pub num_pools: u32,
    #[prost(uint32, required, tag = "3")]
    pub num_directives: u32,
}

/// A cache pool, without its permissions and limits.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CachePool {
    #[prost(string, required, tag = "1")]
    pub name: String,
}

/// A path that DataNodes keep in memory.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CacheDirective {
    #[prost(int64, required, tag = "1")]
    pub id: i64,
    #[prost(string, required, tag = "2")]
    pub path: String,
    #[prost(uint32, required, tag = "3")]
    pub replication: u32,
    #[prost(string, required, tag = "4")]
    pub pool: String,
}

/// `ERASURE_CODING`: the policies that the cluster knows.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureCodingSection {
    #[prost(message, repeated, tag = "1")]
    pub policies: Vec<ErasureCodingPolicy>,
}

/// An erasure coding policy. Built-in policies have only an ID and a state.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureCodingPolicy {
    #[prost(string, optional, tag = "1")]
    pub name: Option<String>,
    #[prost(message, optional, tag = "2")]
    pub schema: Option<EcSchema>,
    #[prost(uint32, optional, tag = "3")]
    pub cell_size: Option<u32>,
    #[prost(uint32, required, tag = "4")]
    pub id: u32,
    /// 1 disabled, 2 enabled (also if absent), 3 removed.
    #[prost(int32, optional, tag = "5")]
    pub state: Option<i32>,
}

/// The code of a user-defined erasure coding policy.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EcSchema {
    #[prost(string, required, tag = "1")]
    pub codec_name: String,
    #[prost(uint32, required, tag = "2")]
    pub data_units: u32,
    #[prost(uint32, required, tag = "3")]
    pub parity_units: u32,
    #[prost(message, repeated, tag = "4")]
    pub options: Vec<EcSchemaOption>,
}

/// A parameter of a codec.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EcSchemaOption {
    #[prost(string, required, tag = "1")]
    pub key: String,
    #[prost(string, required, tag = "2")]
    pub value: String,
}
