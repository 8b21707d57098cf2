//! The protobuf messages of an image. Times are milliseconds since the Unix epoch.
//!
//! A field is an `Option` only where its absence means something. The others are marked `required`
//! so that they are encoded even when zero, which HDFS needs to load a generated image. Numbers
//! that Java treats as signed are `int64`, which has the same encoding as HDFS's `uint64`.
#![allow(missing_docs, reason = "the fields are named after HDFS's")]

use hadal_protobuf::protobuf;

protobuf! {
    /// The table of contents at the end of the image.
    pub message FileSummary {
        /// Always 1.
        required uint32 ondisk_version = 1;
        /// A negative number, cast to `u32`.
        required uint32 layout_version = 2;
        /// The Java class that compressed the sections.
        optional string codec = 3;
        repeated Section sections = 4;
    }

    /// The position of a section in the file.
    pub message Section {
        required string name = 1;
        /// In bytes, after compression.
        required uint64 length = 2;
        required uint64 offset = 3;
    }

    /// `NS_INFO`: the counters of the namespace.
    #[derive(Copy)]
    pub message NameSystemSection {
        required uint32 namespace_id = 1;
        /// The last generation stamp given to a block with a random ID.
        required uint64 genstamp_v1 = 2;
        /// The last generation stamp given to a block with a sequential ID.
        required uint64 genstamp_v2 = 3;
        /// Blocks with a lower generation stamp have random IDs.
        required uint64 genstamp_v1_limit = 4;
        required int64 last_allocated_block_id = 5;
        /// The last edit that the image includes.
        required uint64 transaction_id = 6;
        /// Present while a rolling upgrade is in progress.
        optional uint64 rolling_upgrade_start_time = 7;
        /// Absent before Hadoop 3.
        optional int64 last_allocated_striped_block_id = 8;
    }

    /// The header of `INODE`, followed by [`Inode`]s in no particular order.
    #[derive(Copy)]
    pub message InodeSection {
        required uint64 last_inode_id = 1;
        /// Includes the inodes that exist only in snapshots.
        required uint64 num_inodes = 2;
    }

    /// A file, directory or symbolic link. The reader guarantees that exactly one of them is set.
    pub message Inode {
        /// [`Self::FILE`], [`Self::DIRECTORY`] or [`Self::SYMLINK`].
        required int32 kind = 1;
        required uint64 id = 2;
        required Vec<u8> name = 3;
        optional InodeFile file = 4;
        optional InodeDirectory directory = 5;
        optional InodeSymlink symlink = 6;
    }

    /// The attributes and blocks of a file.
    pub message InodeFile {
        /// Absent if the file is striped.
        optional uint32 replication = 1;
        required int64 modification_time = 2;
        required int64 access_time = 3;
        required uint64 preferred_block_size = 4;
        /// See [`Permission`](super::Permission).
        required fixed64 permission = 5;
        repeated Block blocks = 6;
        optional FileUnderConstruction file_uc = 7;
        optional AclFeature acl = 8;
        optional XattrFeature xattrs = 9;
        /// 0 if the policy is inherited.
        required uint32 storage_policy_id = 10;
        /// 0 for contiguous blocks, 1 for striped block groups.
        required int32 block_type = 11;
        /// Present if the file is striped.
        optional uint32 erasure_coding_policy_id = 12;
    }

    /// The attributes of a directory. A quota of -1 or `i64::MAX` is no limit.
    pub message InodeDirectory {
        required int64 modification_time = 1;
        required int64 ns_quota = 2;
        required int64 ds_quota = 3;
        /// See [`Permission`](super::Permission).
        required fixed64 permission = 4;
        optional AclFeature acl = 5;
        optional XattrFeature xattrs = 6;
        optional TypeQuotas type_quotas = 7;
    }

    /// The attributes of a symbolic link.
    pub message InodeSymlink {
        required fixed64 permission = 1;
        required Vec<u8> target = 2;
        required int64 modification_time = 3;
        required int64 access_time = 4;
    }

    /// A block, or a striped block group.
    #[derive(Copy)]
    pub message Block {
        required int64 block_id = 1;
        required uint64 gen_stamp = 2;
        /// Excludes parity. May be too low for the last block of an open file.
        required uint64 num_bytes = 3;
    }

    /// The lease holder of an open file.
    pub message FileUnderConstruction {
        required string client_name = 1;
        required string client_machine = 2;
    }

    /// The ACL entries that the mode does not imply.
    pub message AclFeature {
        /// See [`AclEntry`](super::AclEntry).
        repeated fixed32 entries = 2 [packed = true];
    }

    /// The extended attributes of an inode.
    pub message XattrFeature {
        repeated Xattr xattrs = 1;
    }

    /// An extended attribute.
    pub message Xattr {
        /// See [`XattrName`](super::XattrName).
        required fixed32 name = 1;
        optional Vec<u8> value = 2;
    }

    /// A directory's quotas by storage type.
    pub message TypeQuotas {
        repeated TypeQuota quotas = 1;
    }

    /// A limit on the bytes stored on one type of storage.
    #[derive(Copy)]
    pub message TypeQuota {
        /// Counted from 1: `DISK`, `SSD`, `ARCHIVE`, `RAM_DISK`, `PROVIDED`, `NVDIMM`.
        required int32 storage_type = 1;
        required int64 quota = 2;
    }

    /// An entry of `FILES_UNDERCONSTRUCTION`.
    pub message FileUnderConstructionEntry {
        required uint64 inode_id = 1;
        required string full_path = 2;
    }

    /// An entry of `INODE_DIR`: the children of a directory that is not empty.
    pub message DirEntry {
        required uint64 parent = 1;
        repeated uint64 children = 2 [packed = true];
        /// Further children, as indexes into `INODE_REFERENCE`.
        repeated uint32 ref_children = 3 [packed = true];
    }

    /// An entry of `INODE_REFERENCE`: one location of an inode that was renamed after a snapshot.
    pub message InodeReference {
        required uint64 referred_id = 1;
        /// At the source of a rename, the old name.
        optional Vec<u8> name = 2;
        /// At the destination of a rename, the latest snapshot there. `u32::MAX` is Java's -1.
        optional uint32 dst_snapshot_id = 3;
        /// At the source of a rename, the last snapshot that has the inode there.
        optional uint32 last_snapshot_id = 4;
    }

    /// The header of `SNAPSHOT`, followed by [`Snapshot`]s.
    pub message SnapshotSection {
        /// The ID of the next snapshot.
        required uint32 snapshot_counter = 1;
        repeated uint64 snapshottable_dir = 2 [packed = true];
        required uint32 num_snapshots = 3;
    }

    /// A snapshot of a directory.
    pub message Snapshot {
        required uint32 snapshot_id = 1;
        /// The directory's ID and attributes, under the snapshot's name.
        optional Inode root = 2;
    }

    /// An entry of `SNAPSHOT_DIFF`, followed by the diffs of one inode, newest first.
    pub message DiffEntry {
        /// [`Self::FILE`] or [`Self::DIRECTORY`].
        required int32 kind = 1;
        required uint64 inode_id = 2;
        required uint32 num_of_diff = 3;
    }

    /// The state of a file when a snapshot was taken.
    pub message FileDiff {
        required uint32 snapshot_id = 1;
        required uint64 file_size = 2;
        required Vec<u8> name = 3;
        /// The old attributes, if they changed.
        optional InodeFile snapshot_copy = 4;
        /// The old blocks, if the file was truncated.
        repeated Block blocks = 5;
    }

    /// The changes to a directory after a snapshot, followed by [`CreatedListEntry`]s.
    pub message DirectoryDiff {
        required uint32 snapshot_id = 1;
        required uint32 children_size = 2;
        /// If set, the old attributes are those of [`Snapshot::root`].
        required bool is_snapshot_root = 3;
        required Vec<u8> name = 4;
        /// The old attributes, if they changed.
        optional InodeDirectory snapshot_copy = 5;
        required uint32 created_list_size = 6;
        repeated uint64 deleted_inode = 7 [packed = true];
        /// Indexes into `INODE_REFERENCE`.
        repeated uint32 deleted_inode_ref = 8 [packed = true];
    }

    /// A child that was created after a snapshot.
    pub message CreatedListEntry {
        required Vec<u8> name = 1;
    }

    /// The header of `STRING_TABLE`, followed by [`StringTableEntry`]s.
    pub message StringTableSection {
        required uint32 num_entry = 1;
        /// How many high bits of an ID give its kind: 1 user, 2 group, 3 attribute name. May be 0.
        required uint32 mask_bits = 2;
    }

    /// The name of a user, group or extended attribute.
    pub message StringTableEntry {
        required uint32 id = 1;
        required string text = 2;
    }

    /// The header of `SECRET_MANAGER`. The keys and tokens that follow it are never decoded.
    #[derive(Copy)]
    pub message SecretManagerSection {
        required uint32 current_id = 1;
        required uint32 token_sequence_number = 2;
        required uint32 num_keys = 3;
        required uint32 num_tokens = 4;
    }

    /// The header of `CACHE_MANAGER`, followed by [`CachePool`]s and then [`CacheDirective`]s.
    pub message CacheManagerSection {
        required uint64 next_directive_id = 1;
        required uint32 num_pools = 2;
        required uint32 num_directives = 3;
    }

    /// A cache pool, without its permissions and limits.
    pub message CachePool {
        required string name = 1;
    }

    /// A path that DataNodes keep in memory.
    pub message CacheDirective {
        required int64 id = 1;
        required string path = 2;
        required uint32 replication = 3;
        required string pool = 4;
    }

    /// `ERASURE_CODING`: the policies that the cluster knows.
    pub message ErasureCodingSection {
        repeated ErasureCodingPolicy policies = 1;
    }

    /// An erasure coding policy. Built-in policies have only an ID and a state.
    pub message ErasureCodingPolicy {
        optional string name = 1;
        optional EcSchema schema = 2;
        optional uint32 cell_size = 3;
        required uint32 id = 4;
        /// 1 disabled, 2 enabled (also if absent), 3 removed.
        optional int32 state = 5;
    }

    /// The code of a user-defined erasure coding policy.
    pub message EcSchema {
        required string codec_name = 1;
        required uint32 data_units = 2;
        required uint32 parity_units = 3;
        repeated EcSchemaOption options = 4;
    }

    /// A parameter of a codec.
    pub message EcSchemaOption {
        required string key = 1;
        required string value = 2;
    }
}

impl Inode {
    pub const FILE: i32 = 1;
    pub const DIRECTORY: i32 = 2;
    pub const SYMLINK: i32 = 3;
}

impl DiffEntry {
    pub const FILE: i32 = 1;
    pub const DIRECTORY: i32 = 2;
}
