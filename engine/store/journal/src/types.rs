//! The journal's option, argument and result types.

use crate::{Batch, Digest, End};
use hadal_types::{Epoch, TxId};

/// How a journal lays out its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// The journal's namespace. Segments from other namespaces are rejected.
    pub namespace_id: u64,
    /// The initial space for records in a new segment, in bytes. Must be a positive multiple
    /// of 4096. When a segment fills up, its space doubles, growing by at most 16 MiB at a time.
    pub initial_bytes: u64,
    /// The number of bytes past the last record to fill with zeros in advance. If this is 0, each
    /// append also has to commit file system metadata.
    pub zero_ahead_bytes: u64,
}

impl Options {
    /// Returns the defaults: 1 MiB of initial space, and 4 MiB of zeros written ahead.
    #[must_use]
    pub const fn new(namespace_id: u64) -> Self {
        Self {
            namespace_id,
            initial_bytes: 1 << 20,
            zero_ahead_bytes: 4 << 20,
        }
    }
}

/// What the journal knows about a segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SegmentInfo {
    /// First txid of the segment.
    pub first: TxId,
    /// The segment's last txid. For a finalized segment, this comes from the file name. Otherwise,
    /// it is the last readable, durable txid, or `None` if there are no records.
    pub last: Option<TxId>,
    /// Whether the segment is finalized, as opposed to in progress.
    pub finalized: bool,
    /// The epoch of the writer that started the segment. `None` if the header is unreadable or has
    /// not been read yet.
    pub writer_epoch: Option<Epoch>,
    /// The running digest before the first record. `None` if the header is unreadable or has not
    /// been read yet.
    pub digest_before: Option<Digest>,
    /// The running digest after the last readable record. `None` if the segment has not been
    /// scanned or its header is unreadable.
    pub digest: Option<Digest>,
    /// The total size of the readable records, in bytes. Identical logs have identical sizes.
    /// `None` if the segment has not been scanned or its header is unreadable.
    pub bytes: Option<u64>,
    /// If the segment is [`crate::End::Doubtful`], this is the end of the doubtful region, in bytes
    /// from the start of the first record. Every record that was ever durable in this segment
    /// starts before this offset, because only zeros follow it and a record header is never all
    /// zeros.
    ///
    /// This is `None` if nothing is in doubt. It is also `None` if the segment header is unreadable
    /// or the file was truncated, because the bound is then unknown.
    pub doubtful_bytes: Option<u64>,
    /// The lowest and highest epochs among the readable records. `None` if the segment has not been
    /// scanned or has no records.
    pub epochs: Option<(Epoch, Epoch)>,
    /// How the segment ends, or `None` if it has not been scanned. Use [`crate::Journal::scan`] to
    /// scan older finalized segments.
    pub end: Option<End>,
    /// The first missing txid, if a gap was found when the journal was opened. This disk definitely
    /// does not have that txid, and the data after the gap was discarded. Used for logging and
    /// repair.
    pub closed_gap: Option<TxId>,
}

/// The state of the segment that is open for appending.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tail {
    /// First txid of the segment.
    pub first: TxId,
    /// The epoch of the writer that started the segment.
    pub writer_epoch: Epoch,
    /// The txid that the next batch must start with. It follows all submitted records, whether or
    /// not they are durable yet.
    pub next: TxId,
    /// The running digest before `next`, which the next batch is verified against.
    pub digest: Digest,
    /// The last durable txid, or `first - 1` if there is none.
    pub durable: TxId,
    /// The running digest after `durable`.
    pub durable_digest: Digest,
}

/// Confirms that a batch is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Appended {
    /// Last txid of the batch.
    pub last: TxId,
    /// The running digest after the batch.
    pub digest: Digest,
}

/// Controls which existing segment a new segment may replace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// Replace only an in-progress segment that ends cleanly and has at most one record.
    Fresh,
    /// Replace any in-progress segment. Use this when recovery has dropped a segment and a writer
    /// with a newer epoch restarts it. The existing records are obsolete in that case.
    Restart,
}

/// Consecutive records from one segment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chunk {
    /// The verified records, with the digests before and after them.
    pub batch: Batch,
    /// First txid of the segment that the records belong to.
    pub segment: TxId,
    /// Whether these are the last records of a finalized segment.
    pub end_of_segment: bool,
}

/// The result of a purge.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Purged {
    /// The first txid of each removed segment.
    pub segments: Vec<TxId>,
}

/// The state in which a copied segment is installed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InstallAs {
    /// Finalized at the copy's last record.
    Finalized,
    /// In progress. Call [`crate::Journal::resume`] to open it for appending.
    InProgress,
}
