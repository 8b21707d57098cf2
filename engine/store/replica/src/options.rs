//! Options of the store, its volumes, and new replicas.

use crate::DiskSpace;
use hadal_types::{DatanodeUuid, FormatRange, NamespaceInfo, StorageUuid, WriterCrc};
use std::path::PathBuf;

/// Sizes and bounds of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreOptions {
    /// Bytes of data per gathered write of a replica file, rounded down to whole units of the
    /// replica's [`crate::Geometry`]. Default 1008 KiB: with checksums or header just under 1 MiB, a size class of
    /// the buffer pool.
    pub group_bytes: u32,
    /// Gathered writes in flight per writer. Default 3.
    pub writes_in_flight: usize,
    /// Replicas up to this many bytes live in slots of shared extents; never more than
    /// `group_bytes`. 0 gives every replica its own file. Default 1008 KiB.
    pub small_bytes: u32,
    /// How often an open small replica may be flushed into a slot (each time copied whole) before it
    /// moves to a file of its own. Default 2.
    pub slot_flushes: u32,
    /// Bytes of one extent file. Default 64 MiB.
    pub extent_bytes: u64,
    /// Replica files are preallocated in steps of this many bytes. Default 32 MiB.
    pub allocate_step: u64,
    /// Bytes of each volume that the store leaves free for other uses.
    pub reserved_bytes: u64,
    /// Most bytes that replicas use of each disk, those of other stores on it included. Default: no bound.
    pub capacity_bytes: u64,
    /// Largest block accepted. Default 16 GiB.
    pub block_bytes_max: u64,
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
            reserved_bytes: 0,
            capacity_bytes: u64::MAX,
            block_bytes_max: 16 << 30,
        }
    }
}

/// Whose data it is. A volume of another DataNode, cluster or block pool is refused, and the error names both.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreIdentity {
    /// This DataNode.
    pub datanode: DatanodeUuid,
    /// Namespace, cluster and block pool as the NameNode gave them.
    pub namespace: NamespaceInfo,
    /// The versions that this DataNode reads.
    pub readable: FormatRange,
}

/// One data directory. It is one storage, however many shards use it ([`crate::ReplicaStore::split`]).
#[derive(Clone, Debug)]
pub struct VolumeSpec {
    /// The directory; created when missing.
    pub dir: PathBuf,
    /// The storage uuid it gets if it is empty: a random number from the caller.
    pub storage_if_new: StorageUuid,
    /// The account of its disk: a new one, or a clone of the one that other stores on this disk have.
    pub space: DiskSpace,
}

/// How a new replica is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CreateSpec {
    /// Bytes per checksum, as the data arrive. Default 4096.
    pub bytes_per_checksum: u32,
    /// The checksums that the writer chose, if any. The store only records them: it protects the
    /// data with a CRC32C for each `bytes_per_checksum` bytes in any case.
    pub writer_crc: Option<WriterCrc>,
    /// How long it may get (the block size, or the length of the copy): reserved on the volume. A
    /// known small length also picks a small buffer.
    pub expected_length: u64,
    /// The storage to put it on. Without one the volumes take turns, as far as they have room.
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
