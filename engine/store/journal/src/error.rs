//! Errors from the local journal.

use hadal_env::DiskError;
use hadal_types::{Epoch, FormatRange, FormatVersion, TxId};

/// The reason a batch of framed records was rejected before being written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BatchError {
    /// The batch has no records.
    #[error("a batch must contain at least one record")]
    Empty,
    /// The batch is larger than [`crate::BATCH_BYTES_MAX`].
    #[error("batch of {0} bytes exceeds the limit of {cap} bytes", cap = crate::BATCH_BYTES_MAX)]
    TooLong(usize),
    /// A record's declared length exceeds [`crate::PAYLOAD_BYTES_MAX`].
    #[error("record after txid {after} declares {length} bytes, but the limit is {cap}", cap = crate::PAYLOAD_BYTES_MAX)]
    RecordTooLong {
        /// The last valid record before the oversized one.
        after: TxId,
        /// The declared payload length in bytes.
        length: usize,
    },
    /// The batch ends in the middle of a record.
    #[error("batch ends in the middle of the record after txid {0}")]
    Cut(TxId),
    /// A checksum does not match, so the batch was corrupted in transit.
    #[error("checksum mismatch in the record after txid {0}")]
    Checksum(TxId),
    /// The txids are not consecutive.
    #[error("expected txid {expected}, but the batch has {found}")]
    Gap {
        /// The txid that should have come next.
        expected: TxId,
        /// The txid that the record actually has.
        found: TxId,
    },
    /// A record's epoch is lower than its predecessor's. Epochs must never decrease within a log.
    #[error("epoch {found} follows the higher epoch {before}")]
    EpochDecreased {
        /// The previous record's epoch.
        before: Epoch,
        /// This record's epoch.
        found: Epoch,
    },
}

/// A failed journal operation.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The disk failed. A failed write or sync poisons the journal; see [`JournalError::Poisoned`].
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// An earlier write or sync failed or was canceled partway through, so the journal accepts no
    /// more writes until it is reopened. This is fatal, and the process must exit.
    #[error("journal accepts no more writes: {0}; check the disk, then restart the node")]
    Poisoned(String),
    /// The batch is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// No segment is open for appending.
    #[error("no segment is open for appending; start one first")]
    NoOpenSegment,
    /// The write queue would exceed [`crate::QUEUE_BYTES_MAX`].
    #[error("write queue is full: {queued} bytes are already queued, and the limit is {cap}", cap = crate::QUEUE_BYTES_MAX)]
    QueueFull {
        /// The number of bytes already queued.
        queued: usize,
    },
    /// The batch does not continue the log, because this node missed some edits.
    #[error("out of sync: the next txid here is {expected}, but the batch starts at {found}")]
    OutOfSync {
        /// Next txid of the open segment.
        expected: TxId,
        /// First txid of the batch.
        found: TxId,
    },
    /// The local log differs from the one that the batch was built on.
    #[error("log up to {at} differs from the writer's: digests do not match")]
    DigestDiffers {
        /// The txid at which the digests were compared.
        at: TxId,
    },
    /// The segment contains a bad record. The record may have been acknowledged, so the segment
    /// cannot be appended to, truncated or zeroed until recovery or repair has dealt with the
    /// record.
    #[error("segment {first} is unreadable from txid {from} onward and needs recovery or repair")]
    Unreadable {
        /// First txid of the segment.
        first: TxId,
        /// First txid that cannot be read.
        from: TxId,
    },
    /// There is no such segment.
    #[error("no segment starts at txid {first}")]
    NoSegment {
        /// The requested first txid.
        first: TxId,
    },
    /// A segment with records already starts at this txid.
    #[error("a segment with records already starts at txid {first} (finalized: {finalized})")]
    SegmentExists {
        /// First txid of the segment.
        first: TxId,
        /// Whether the existing segment is finalized.
        finalized: bool,
    },
    /// The segment has already been finalized at a different txid.
    #[error("segment {first} is already finalized at {last}")]
    AlreadyFinalized {
        /// First txid of the segment.
        first: TxId,
        /// Last txid of the segment.
        last: TxId,
    },
    /// The segment ends before the requested txid.
    #[error("cannot finalize segment {first} at {requested}: it is only written up to {have}")]
    NotWritten {
        /// First txid of the segment.
        first: TxId,
        /// The last txid on this disk, which is less than `first` if the segment is empty.
        have: TxId,
        /// The requested last txid.
        requested: TxId,
    },
    /// The segment has records after the requested txid, so it disagrees with the recovery
    /// decision.
    #[error(
        "cannot finalize segment {first} at {requested}: it holds records up to {have}; truncate or replace it first"
    )]
    ExtraRecords {
        /// First txid of the segment.
        first: TxId,
        /// Last txid on this disk.
        have: TxId,
        /// The requested last txid.
        requested: TxId,
    },
    /// No segment contains the requested txid.
    #[error("txid {txid} is not on this disk; the oldest segment starts at {oldest:?}")]
    TxidUnavailable {
        /// The requested txid.
        txid: TxId,
        /// First txid of the oldest segment, if any.
        oldest: Option<TxId>,
    },
    /// The directory belongs to another namespace.
    #[error("segment {first} belongs to namespace {found}, but this journal belongs to {expected}")]
    OtherNamespace {
        /// First txid of the segment.
        first: TxId,
        /// The namespace ID in the segment's header.
        found: u64,
        /// This journal's namespace ID.
        expected: u64,
    },
    /// The segment was written by software that is too new or too old.
    #[error("segment {first} uses format version {found}, but this software reads {readable}")]
    UnknownVersion {
        /// First txid of the segment.
        first: TxId,
        /// The version in the segment's header.
        found: FormatVersion,
        /// The versions that this software can read.
        readable: FormatRange,
    },
}
