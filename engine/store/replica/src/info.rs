//! Types that the store uses to report on replicas and volumes.

use crate::{Geometry, StoreError};
use hadal_env::DiskHealth;
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState, StorageUuid, WriterCrc};
use std::path::PathBuf;
use store_record::checksum::crc32c;

/// A snapshot of one entry in the replica map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaInfo {
    /// Block ID, generation stamp and length. For an open replica, the length is the number of
    /// bytes received.
    pub block: Block,
    /// The current state. This is RUR while block recovery is in progress.
    pub state: ReplicaState,
    /// Same as `state`, except that a replica under recovery (RUR) reports its state from before
    /// the recovery.
    pub original_state: ReplicaState,
    /// The storage that holds the replica.
    pub storage: StorageUuid,
    /// Distinguishes successive replicas of the same block. A block that is deleted and later
    /// copied back to this DataNode gets a new instance number.
    pub instance: u64,
    /// Bytes that survive a crash of the process (hflushed).
    pub bytes_flushed: u64,
    /// Bytes acknowledged by all downstream nodes ([`crate::ReplicaWriter::set_visible_length`]).
    pub bytes_acked: u64,
    /// Bytes visible to readers.
    pub visible_length: u64,
    /// Whether startup has proven that an RWR replica lost no flushed bytes.
    pub has_all_flushes: bool,
    /// Bytes per checksum. For a replica adopted from HDFS, this and `writer_crc` are placeholders
    /// unless they come from [`crate::ReplicaStore::describe`].
    pub bytes_per_checksum: u32,
    /// See [`crate::CreateSpec::writer_crc`].
    pub writer_crc: Option<WriterCrc>,
}

impl ReplicaInfo {
    /// Returns how many bytes are available to a reader that knows that the block has at least
    /// `known_length` bytes, or `None` if the replica cannot be read.
    #[must_use]
    pub fn readable_length(&self, known_length: u64) -> Option<u64> {
        match self.original_state {
            ReplicaState::Temporary => None,
            // The replica no longer knows how much was acknowledged, but the reader does. This
            // keeps a snapshot readable after an append to the live file was interrupted.
            ReplicaState::Rwr => (1..=self.bytes_flushed)
                .contains(&known_length)
                .then_some(known_length),
            _ => Some(self.visible_length),
        }
    }
}

/// The state of a replica at the start of block recovery. The primary DataNode uses it to choose
/// which replicas take part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoveryInfo {
    /// Block ID, generation stamp and number of bytes on disk.
    pub block: Block,
    /// State before the recovery. An RBW replica counts as RWR if it may lack bytes that another
    /// node has shown to readers.
    pub original_state: ReplicaState,
    /// Whether the replica certainly reaches as far as every flush of it that has completed.
    pub has_all_flushes: bool,
}

/// A token for a deleted replica whose space has not been reclaimed yet. The replica has been
/// removed from the map, and the deletion is durable: its file has been renamed or its slot has
/// been freed. Pass the token to [`crate::ReplicaStore::collect`] to reclaim the space. Otherwise,
/// the space is reclaimed at the next startup.
#[derive(Debug)]
#[must_use = "the space is not reclaimed until this token is passed to ReplicaStore::collect"]
pub struct Deleted {
    /// ID, generation stamp and length of the deleted replica.
    pub block: Block,
    /// The replica's state when it was deleted.
    pub state: ReplicaState,
    /// The storage that held the replica.
    pub storage: StorageUuid,
    /// The replica's instance number. See [`ReplicaInfo::instance`].
    pub instance: u64,
    /// Bytes freed by the deletion.
    pub bytes: u64,
    pub(crate) path: Option<PathBuf>,
    pub(crate) is_adopted: bool,
}

/// The status of a volume, as reported in heartbeats.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeStatus {
    /// The volume's storage UUID.
    pub storage: StorageUuid,
    /// The volume's data directory.
    pub dir: PathBuf,
    /// Total size in bytes, minus `min_free`. Volumes on one file system divide it, and their
    /// remaining space, among them.
    pub capacity: u64,
    /// Bytes used by replicas across all block pools on the disk.
    pub used: u64,
    /// Bytes used by this store's replicas.
    pub pool_used: u64,
    /// Bytes that can still be written. This is the file system's available space minus
    /// `min_free` and the space that open replicas have reserved.
    pub remaining: u64,
    /// What `remaining` would be if the other volumes on the file system needed none.
    pub remaining_max: u64,
    /// The first working volume on the same file system, which may be this one.
    pub first_sibling: StorageUuid,
    /// Bytes that the store leaves free on the file system.
    pub min_free: u64,
    /// Bytes that open replicas have reserved but not yet allocated.
    pub reserved: u64,
    /// Number of replicas on the volume.
    pub replicas: usize,
    /// The cause of the failure, if the volume has failed. Failure is permanent.
    pub failed: Option<String>,
    /// Whether the disk is completing its operations. A hung volume has no remaining space.
    pub health: DiskHealth,
    /// Whether the volume is treated as a spinning disk.
    pub is_rotational: bool,
}

impl VolumeStatus {
    /// Merges small parts of a file system's remaining space, among volumes of the same `kind`. A
    /// NameNode needs room for a whole block on one volume, so it could not use them otherwise.
    pub fn merge_remainders<K: PartialEq>(all: &mut [Self], kind: impl Fn(StorageUuid) -> K) {
        const SMALL_BYTES: u64 = 1 << 30;
        let mut rest = all;
        while let Some((first, others)) = rest.split_first_mut() {
            for other in others.iter_mut() {
                if other.remaining < SMALL_BYTES
                    && other.first_sibling == first.first_sibling
                    && kind(other.storage) == kind(first.storage)
                {
                    let moved = other.remaining.min(first.remaining_max - first.remaining);
                    first.remaining += moved;
                    other.remaining -= moved;
                }
            }
            rest = others;
        }
    }
}

/// A summary of what the store found at startup.
#[derive(Debug, Default)]
pub struct StartupReport {
    /// Volumes that could not be used, each with its error.
    pub failed: Vec<(PathBuf, StoreError)>,
    /// Number of FINALIZED replicas.
    pub finalized: usize,
    /// Number of replicas that were loaded from a restart index instead of their headers.
    pub indexed: usize,
    /// Number of RBW replicas that became RWR.
    pub waiting: usize,
    /// Number of leftovers removed: TEMPORARY replicas, deleted replicas, replicas whose creation
    /// was never acknowledged, and stale versions left by an interrupted update.
    pub removed: usize,
    /// Corrupt replicas, which the caller should report as bad blocks. They are not in the map, and
    /// their files have been renamed and kept.
    pub corrupt: Vec<CorruptReplica>,
    /// FINALIZED replicas that are in the map, although some of their chunks have suffered bit rot.
    pub damaged: Vec<BlockId>,
    /// Replicas with a torn or damaged write, which may have been their last one.
    pub irregular: std::collections::BTreeSet<BlockId>,
    /// Number of slots with a corrupt header. It is unknown which blocks these slots hold.
    pub damaged_slots: usize,
    /// The extent path and byte offset of each slot whose header cannot be read. It is unknown
    /// which blocks these slots hold. The store neither modifies nor reuses these slots before the
    /// next startup.
    pub unreadable_slots: Vec<(PathBuf, u64)>,
    /// Files in the data directories that do not belong to the store. They are left untouched.
    pub foreign: Vec<PathBuf>,
    /// Replicas that could not be recovered, or copied from HDFS's files, usually for lack of space.
    /// They are not in the map, and the next startup tries again.
    pub postponed: Vec<(BlockId, StoreError)>,
    /// The number of replicas that got bytes from leftover write buffers.
    pub replayed: usize,
    /// The number of leftover write buffers that were discarded because they were damaged, or because
    /// the volume has been used without them.
    pub unusable_buffers: usize,
    /// The volumes that may lack flushed bytes, because write buffers were missing, damaged or could
    /// not be written out.
    pub lost_buffers: Vec<PathBuf>,
    /// Number of corrupt tombstones. The adopted replicas that they hid are in the map again.
    pub damaged_tombstones: usize,
}

/// A corrupt replica found at startup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptReplica {
    /// The ID of the affected block.
    pub id: BlockId,
    /// The replica's generation stamp and length, if known.
    pub known: Option<(GenerationStamp, u64)>,
    /// The storage that held the replica.
    pub storage: StorageUuid,
    /// The path that the data was moved to, if it was kept.
    pub kept: Option<PathBuf>,
    /// A description of the corruption.
    pub what: &'static str,
}

/// The result of verifying an entire replica against its checksums.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VerifyOutcome {
    /// Every chunk matches its checksum.
    Ok {
        /// Bytes read.
        bytes: u64,
    },
    /// A chunk fails its checksum or cannot be read. The caller should report the replica as bad.
    Corrupt {
        /// Index of the chunk.
        chunk: u64,
        /// A description of the corruption.
        what: &'static str,
    },
    /// The replica was deleted, or it changed during verification. This is not an error.
    Gone,
}

/// Part of a replica, backed by the DMA buffer it was read into.
#[derive(Clone, Debug)]
pub struct ReadPart {
    /// Offset in the block. Always a multiple of the chunk size.
    pub offset: u64,
    /// The data, in whole chunks. Only the last chunk of the replica, or of its visible part, may
    /// be partial.
    pub data: bytes::Bytes,
    /// One CRC32C per chunk, as little-endian `u32`s.
    pub checksums: bytes::Bytes,
}

impl ReadPart {
    /// Drops the bytes from block offset `end` on. `end` must not precede the last chunk.
    #[must_use]
    pub fn truncated(mut self, end: u64, chunk: usize) -> Self {
        let kept = (end - self.offset) as usize;
        if kept >= self.data.len() {
            return self;
        }
        let mut crcs: Vec<u32> = self.crcs().collect();
        let last = crcs.len() - 1;
        let (whole, prefix) = (&self.data[last * chunk..], &self.data[last * chunk..kept]);
        // If the stored checksum does not match the whole chunk, the new one must not match either.
        crcs[last] ^= crc32c(whole) ^ crc32c(prefix);
        self.checksums = crcs.into_iter().flat_map(u32::to_le_bytes).collect();
        self.data.truncate(kept);
        self
    }

    /// The CRC32C of each chunk.
    pub fn crcs(&self) -> impl Iterator<Item = u32> + '_ {
        let checksums = self.checksums.as_chunks::<4>().0;
        checksums.iter().map(|crc| u32::from_le_bytes(*crc))
    }
}

/// Computes [`ReadPart::checksums`] for data that starts at a chunk boundary.
#[must_use]
pub fn checksums_of(data: &[u8], chunk: usize) -> bytes::Bytes {
    let chunks = data.chunks(chunk);
    chunks.flat_map(|it| crc32c(it).to_le_bytes()).collect()
}

/// Cumulative counters since startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreCounters {
    /// Payload bytes copied by the store (into aligned buffers). Normally, each is copied once.
    pub bytes_copied: u64,
    /// Device flushes of extents and files.
    pub syncs: u64,
    /// Directory flushes.
    pub dir_syncs: u64,
    /// Files created.
    pub files_created: u64,
    /// Calls to [`crate::ReplicaWriter::flush`] that left their bytes in a write buffer.
    pub flushes_buffered: u64,
    /// Calls to [`crate::ReplicaWriter::flush`] that waited for a disk write.
    pub flushes_written: u64,
}

/// The file of a finalized replica, returned by [`crate::ReplicaStore::local_file`] for readers on
/// the same host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalReplicaFile {
    /// The current path of the data file.
    pub path: PathBuf,
    /// The current path of the meta file.
    pub meta_path: PathBuf,
    /// Whether the meta file has HDFS's format ([`crate::adopted::MetaHeader`]).
    pub is_adopted: bool,
    /// Block ID, generation stamp and length.
    pub block: Block,
    /// The on-disk layout of the replica.
    pub geometry: Geometry,
    /// Number of bytes stored as complete units in the data file.
    pub whole: u64,
    /// Offset in the meta file of the tail record, which holds the remaining bytes.
    pub tail: u64,
}
