//! Options for the store, its volumes and new replicas.

use crate::DiskSpace;
use hadal_types::{DatanodeUuid, FormatRange, NamespaceInfo, StorageUuid, WriterCrc};
use std::path::PathBuf;

/// Sizes and limits for a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreOptions {
    /// Bytes of data that are buffered for each write to a replica file, rounded down to whole
    /// units of the replica's [`crate::Geometry`]. Defaults to 1008 KiB, so that the data plus its
    /// checksums or header fits in the buffer pool's 1 MiB size class.
    pub group_bytes: u32,
    /// Maximum number of gathered writes in flight per writer. Defaults to 3.
    pub writes_in_flight: usize,
    /// Replicas up to this size in bytes are stored in slots of shared extents. Capped at
    /// `group_bytes`. A value of 0 gives every replica its own file. Defaults to 1008 KiB.
    pub small_bytes: u32,
    /// Number of times a small open replica can be flushed to a slot before it moves to its own
    /// file. Each of these flushes copies the entire replica. Defaults to 2.
    pub slot_flushes: u32,
    /// Size of an extent file, in bytes. Defaults to 64 MiB.
    pub extent_bytes: u64,
    /// The maximum number of bytes that a replica file preallocates at a time. Defaults to 32 MiB.
    pub allocate_step: u64,
    /// Bytes that the store leaves free on each volume for other uses. `None` derives them from
    /// the size of the disk. Defaults to 0.
    pub reserved_bytes: Option<u64>,
    /// The size of each volume's [`hadal_env::Ballast`]. Defaults to 0.
    pub ballast_bytes: u64,
    /// Maximum number of bytes that replicas may use on each disk, including the replicas of other
    /// stores on that disk. Unlimited by default.
    pub capacity_bytes: u64,
    /// Maximum block size, in bytes. Defaults to 16 GiB.
    pub block_bytes_max: u64,
    /// Roughly how many unused FINALIZED replicas each shard keeps unpacked in memory. With 0, every
    /// lookup packs them all, which is useful only in tests. Defaults to 64.
    pub cached_replicas: usize,
    /// A volume gets a restart index once it holds this many replicas, or this many MiB. Smaller
    /// volumes are quick to scan, and a scan also finds damaged headers. Defaults to 1,000.
    pub index_replicas_min: usize,
    /// Whether to treat the volumes as spinning disks. Defaults to `None`, which asks each disk.
    pub rotational: Option<bool>,
    /// Whether the store is opened only to write out leftover write buffers. Any that it cannot see
    /// then stay valid, so the caller must not change a replica. Defaults to `false`.
    pub drains_only: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            group_bytes: 1008 << 10,
            writes_in_flight: 3,
            small_bytes: 1008 << 10,
            slot_flushes: 2,
            extent_bytes: 64 << 20,
            allocate_step: 32 << 20,
            reserved_bytes: Some(0),
            ballast_bytes: 0,
            capacity_bytes: u64::MAX,
            block_bytes_max: 16 << 30,
            cached_replicas: 64,
            index_replicas_min: 1_000,
            rotational: None,
            drains_only: false,
        }
    }
}

/// Identifies the owner of the data. A volume that belongs to a different DataNode, cluster or
/// block pool is rejected with an error that shows both values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreIdentity {
    /// The UUID of this DataNode.
    pub datanode: DatanodeUuid,
    /// The namespace, cluster and block pool, as reported by the NameNode.
    pub namespace: NamespaceInfo,
    /// The format versions that this DataNode runs on. A new volume gets the oldest readable
    /// one until a NameNode names another, so that it does not stand in the way of a rollback.
    pub formats: FormatRange,
}

/// Describes a data directory. Each directory is a single storage, no matter how many shards use it
/// ([`crate::ReplicaStore::split`]).
#[derive(Clone, Debug)]
pub struct VolumeSpec {
    /// The path of the directory, which is created if it does not exist.
    pub dir: PathBuf,
    /// The storage UUID to assign if the directory is empty. The caller generates it randomly.
    pub storage_if_new: StorageUuid,
    /// Space accounting for the disk. Stores on the same disk must share it by cloning the same
    /// value.
    pub space: DiskSpace,
}

/// Parameters for creating a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CreateSpec {
    /// Bytes per checksum in the incoming data. Defaults to 4096.
    pub bytes_per_checksum: u32,
    /// The checksum settings that the writer chose, if any. The store only records them. It always
    /// protects the data with one CRC32C per `bytes_per_checksum` bytes.
    pub writer_crc: Option<WriterCrc>,
    /// The length that the replica may grow to: the block size, or the length of the replica being
    /// transferred. This much space is reserved on the volume. If the length is known to be small,
    /// the store also uses a small buffer.
    pub expected_length: u64,
    /// The storage to place the replica on. If `None`, the store chooses a volume so that
    /// all fill evenly.
    pub storage: Option<StorageUuid>,
}

impl Default for CreateSpec {
    fn default() -> Self {
        Self {
            bytes_per_checksum: 4096,
            writer_crc: None,
            expected_length: 0,
            storage: None,
        }
    }
}
