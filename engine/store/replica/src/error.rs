//! Errors from the replica store, structured so that callers can act on them.

use hadal_env::DiskError;
use hadal_types::{BlockId, GenerationStamp, ReplicaState, StorageUuid};
use std::path::PathBuf;

pub(crate) const BAD_CHECKSUM: &str = "data does not match its checksums";
pub(crate) const TRUNCATED: &str = "unexpected end of file";

fn for_bytes(wanted: &u64) -> String {
    match wanted {
        0 => String::new(),
        _ => format!(" for {wanted} more bytes"),
    }
}

/// The reason a replica store operation failed. The first few variants mean that the replica is in
/// the wrong state for the operation.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// This DataNode has no replica of the block.
    #[error("{id}: no replica on this DataNode")]
    NotFound {
        /// The block that was requested.
        id: BlockId,
    },
    /// The operation needs a FINALIZED replica (append).
    #[error("{id}: replica is {state}, but the operation requires a FINALIZED replica")]
    Unfinalized {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's actual state.
        state: ReplicaState,
    },
    /// The operation needs an RBW replica (recoverRbw).
    #[error("{id}: replica is {state}, but the operation requires an RBW replica")]
    NotRbw {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's actual state.
        state: ReplicaState,
    },
    /// The operation needs a FINALIZED or RBW replica (recoverAppend, recoverClose).
    #[error("{id}: replica is {state}, but the operation requires a FINALIZED or RBW replica")]
    UnfinalizedNonRbw {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's actual state.
        state: ReplicaState,
    },
    /// The operation needs a TEMPORARY replica.
    #[error("{id}: replica is {state}, but the operation requires a TEMPORARY replica")]
    NotTemporary {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's actual state.
        state: ReplicaState,
    },
    /// The operation needs a replica under recovery (RUR).
    #[error("{id}: replica is {state}, but the operation requires a replica under recovery")]
    NotUnderRecovery {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's actual state.
        state: ReplicaState,
    },
    /// A TEMPORARY replica cannot take part in block recovery, because it is an incomplete transfer
    /// of another replica.
    #[error("{id}: a TEMPORARY replica cannot take part in block recovery")]
    NotRecoverable {
        /// The replica's block ID.
        id: BlockId,
    },
    /// This DataNode already has a replica of the block.
    #[error("{id}: a replica in state {state} with generation stamp {stamp} already exists")]
    AlreadyExists {
        /// The replica's block ID.
        id: BlockId,
        /// The existing replica's state.
        state: ReplicaState,
        /// The existing replica's generation stamp.
        stamp: GenerationStamp,
    },
    /// The replica's generation stamp does not match the request, so either the replica or the
    /// request is stale.
    #[error("{id}: replica has generation stamp {actual}, but the request requires {wanted}")]
    StaleStamp {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's generation stamp.
        actual: GenerationStamp,
        /// The generation stamp that the request requires, or the minimum that it accepts.
        wanted: GenerationStamp,
    },
    /// The replica's length does not match the request.
    #[error("{id}: replica has {actual} bytes, but the request requires {wanted}")]
    WrongLength {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's length in bytes.
        actual: u64,
        /// The length in the request, or the bound that was violated.
        wanted: u64,
    },
    /// A recovery with the same or a higher ID is in progress. Only a newer recovery can preempt
    /// it.
    #[error("{id}: recovery {running} is in progress, and recovery {requested} is not newer")]
    RecoveryInProgress {
        /// The block being recovered.
        id: BlockId,
        /// The ID of the recovery in progress.
        running: GenerationStamp,
        /// The ID of the requested recovery.
        requested: GenerationStamp,
    },
    /// The update is for a different recovery than the one in progress.
    #[error("{id}: recovery {running} is in progress, but the update is for recovery {requested}")]
    WrongRecovery {
        /// The block being recovered.
        id: BlockId,
        /// The ID of the recovery in progress.
        running: GenerationStamp,
        /// The recovery ID in the update.
        requested: GenerationStamp,
    },
    /// The replica is not visible to readers, because it is TEMPORARY or waiting to be recovered
    /// (RWR).
    #[error("{id}: replica is {state} and cannot be read")]
    NotReadable {
        /// The replica's block ID.
        id: BlockId,
        /// The replica's actual state.
        state: ReplicaState,
    },
    /// This writer was fenced because block recovery, pipeline recovery or a deletion took over the
    /// replica.
    #[error("{id}: another operation took over the replica, so this writer was stopped")]
    Fenced {
        /// The block being written.
        id: BlockId,
    },
    /// The operation conflicts with a move between volumes, and can be retried.
    #[error("{id}: the replica is moving to another volume")]
    Moving {
        /// The replica's block ID.
        id: BlockId,
    },
    /// The replica cannot be lent to a short-circuit reader.
    #[error("{id}: {reason}, so it is served over TCP")]
    NotLent {
        /// The replica's block ID.
        id: BlockId,
        /// What prevents the loan.
        reason: &'static str,
    },
    /// No volume has enough free space.
    #[error("no volume has room{}; free up space or add a volume", for_bytes(.wanted))]
    OutOfSpace {
        /// The number of bytes needed, or 0 if the file system rejected a write and the shortfall
        /// is unknown.
        wanted: u64,
    },
    /// The received bytes do not match their checksum. None of the chunk was stored.
    #[error(
        "{id}: chunk {chunk} does not match its checksum (expected {expected:08x}, computed {computed:08x})"
    )]
    ChecksumMismatch {
        /// The block being written.
        id: BlockId,
        /// The chunk's index in the block.
        chunk: u64,
        /// The checksum that was received.
        expected: u32,
        /// The checksum computed from the data.
        computed: u32,
    },
    /// A packet does not continue from the end of the replica.
    #[error("{id}: packet at offset {offset} does not continue a replica of {length} bytes")]
    Gap {
        /// The block being written.
        id: BlockId,
        /// Offset of the packet.
        offset: u64,
        /// Bytes received so far.
        length: u64,
    },
    /// The number of checksums does not match the length of the data.
    #[error("{id}: received {given} bytes of checksums, but expected {needed}")]
    ChecksumCount {
        /// The block being written.
        id: BlockId,
        /// The number of checksum bytes received.
        given: usize,
        /// The number of checksum bytes expected.
        needed: usize,
    },
    /// The block is longer than the store allows.
    #[error("{id}: length {length} exceeds the maximum block size of {max} bytes")]
    TooLong {
        /// The block being written.
        id: BlockId,
        /// The requested length in bytes.
        length: u64,
        /// The maximum block length in bytes.
        max: u64,
    },
    /// The on-disk layout does not support this chunk size (see `Geometry`).
    #[error(
        "bytes per checksum {0} is not supported: it must be between 64 and 65536, and its least common multiple with 4096 must be at most 131072"
    )]
    BadChunkSize(u32),
    /// The range is outside the readable part of the replica.
    #[error("{id}: range {offset}+{length} is outside the {visible} readable bytes")]
    OutOfRange {
        /// The block being read.
        id: BlockId,
        /// The requested offset.
        offset: u64,
        /// The requested length in bytes.
        length: u64,
        /// The replica's visible length in bytes.
        visible: u64,
    },
    /// The stored bytes do not match their checksum, or the replica's metadata is corrupt.
    #[error("{id}: stored replica is corrupt: {what}")]
    Corrupt {
        /// The replica's block ID.
        id: BlockId,
        /// A description of the corruption.
        what: &'static str,
    },
    /// The volume failed earlier and stays out of service until the process restarts.
    #[error("volume {} failed: {reason}", .dir.display())]
    VolumeFailed {
        /// The volume's directory.
        dir: PathBuf,
        /// The error that first caused the volume to fail.
        reason: String,
    },
    /// Every volume that has enough free space is hung.
    #[error("volume {} is hung", .dir.display())]
    VolumeHung {
        /// The directory of one such volume.
        dir: PathBuf,
    },
    /// The replica was on a volume that has failed. Its data may be intact, and may be available
    /// again after a restart.
    #[error("{id}: the replica is on a failed volume")]
    OnFailedVolume {
        /// The replica's block ID.
        id: BlockId,
    },
    /// No volume is usable.
    #[error("no usable volume")]
    NoVolume,
    /// The store has no storage with this UUID.
    #[error("no storage {0} on this DataNode")]
    NoStorage(StorageUuid),
    /// The volume's identity file does not match this DataNode.
    #[error("{}: the VERSION file has {field} {found}, but this DataNode has {expected}; give each DataNode its own directory", .dir.display())]
    WrongIdentity {
        /// The volume's directory.
        dir: PathBuf,
        /// The name of the mismatched field.
        field: &'static str,
        /// The value in the file.
        found: String,
        /// The value that this DataNode expects.
        expected: String,
    },
    /// The identity file is corrupt.
    #[error("{}: file is corrupt ({what}); restore it, or remove the volume from datanode.dirs and keep its data until `hadal fsck /` finds no missing blocks", .path.display())]
    BadIdentity {
        /// The path of the identity file.
        path: PathBuf,
        /// A description of the corruption.
        what: &'static str,
    },
    /// The list of the replicas that were adopted from HDFS is corrupt.
    #[error("{}: file is corrupt ({what}); restore it, or remove the volume from datanode.dirs and keep its data until `hadal fsck /` finds no missing blocks", .path.display())]
    BadIndex {
        /// The path of the index or of its tombstones.
        path: PathBuf,
        /// A description of the corruption.
        what: &'static str,
    },
    /// An imported volume has neither copy of the list of the replicas that were adopted from HDFS.
    #[error("{}: file and its copy are missing, but the volume was imported from HDFS; restore the file, or remove the volume from datanode.dirs and keep its data until `hadal fsck /` finds no missing blocks", .path.display())]
    MissingIndex {
        /// The path of the index.
        path: PathBuf,
    },
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl StoreError {
    /// Returns whether the operation may succeed once space has been freed.
    pub(crate) fn is_out_of_space(&self) -> bool {
        match self {
            Self::Disk(error) => error.is_full() && error.op != hadal_env::DiskOp::Sync,
            other => matches!(other, Self::OutOfSpace { .. }),
        }
    }

    pub(crate) fn corrupt(id: BlockId, what: &'static str) -> Self {
        Self::Corrupt { id, what }
    }

    pub(crate) fn bad_checksum(id: BlockId) -> Self {
        Self::corrupt(id, BAD_CHECKSUM)
    }
}
