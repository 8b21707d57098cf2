//! The actions and events that a writer emits for its driver.

use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_proto::qjournal::{BatchHead, CommitMark, JournalStream, LogDigest, Request};
use hadal_types::{Epoch, NamespaceInfo, TxId};
use thiserror::Error;

/// Identifies a JournalNode by its index in [`super::WriterConfig::journalnodes`].
pub type Jn = usize;

/// Matches a call with its outcome. A writer never reuses an ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// Identifies an append stream. A writer never reuses an ID, and ignores input from a stream that
/// has been closed or replaced.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamId(pub u64);

/// An action that the driver must perform. Actions for the same JournalNode must be performed in
/// order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Call a JournalNode and pass the outcome to [`super::Writer::handle_reply`] with the same ID.
    Call {
        /// The JournalNode to call.
        jn: Jn,
        /// The ID to use when reporting the outcome.
        id: RequestId,
        /// The request to send.
        request: Request,
    },
    /// Open an append stream, replacing the previous one.
    OpenStream {
        /// The JournalNode to open the stream to.
        jn: Jn,
        /// The ID of the new stream.
        stream: StreamId,
        /// The header that opens the stream.
        header: JournalStream,
    },
    /// Send one Data frame, with the encoded head in `aux`. Pass acks to
    /// [`super::Writer::handle_ack`].
    Batch {
        /// The JournalNode to send the batch to.
        jn: Jn,
        /// The stream to send the batch on. Drop the batch if the stream has closed.
        stream: StreamId,
        /// The batch's position in the log, and the current commit mark.
        head: BatchHead,
        /// The framed records. Empty if the frame only carries a commit mark.
        records: Bytes,
    },
    /// Close an append stream.
    CloseStream {
        /// The JournalNode at the other end of the stream.
        jn: Jn,
        /// The stream to close.
        stream: StreamId,
    },
    /// Report an event to the NameNode.
    Event(Event),
}

/// An event that the writer reports to the NameNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The claim succeeded. The existing log has been recovered and ends at `end`. Read and apply
    /// any missing edits up to that point (the resulting digest must be `end.digest`), then call
    /// [`super::Writer::begin`].
    ///
    /// A newer writer may already exist and have committed further edits. This writer finds out
    /// only when its first segment fails to start on a majority. Do not serve any requests before
    /// [`Event::SegmentStarted`], unless a lease guarantees that no other NameNode is active.
    Recovered {
        /// The epoch to write in, which is stored in every record.
        epoch: Epoch,
        /// The txid and running digest of the last edit in the log. The txid is 0 for an empty log.
        end: CommitMark,
    },
    /// The claim failed. The caller may retry with [`super::Writer::start_claim`].
    ClaimFailed {
        /// The reason the claim failed.
        error: ClaimError,
    },
    /// A segment is open on a majority. This event is emitted after [`super::Writer::begin`] for
    /// the first segment and after [`super::Writer::roll`] for later ones. After a roll, the
    /// previous segment is also finalized on a majority.
    SegmentStarted {
        /// The segment's first txid.
        first: TxId,
    },
    /// All edits up to the mark are durable on a majority. Replies that were waiting for them may
    /// be sent.
    Committed {
        /// The txid and running digest of the last committed edit.
        mark: CommitMark,
    },
    /// [`super::Writer::finish`] has completed, and the writer is idle. The log is finalized on a
    /// majority up to `end`, and may be followed by an empty segment.
    Finished {
        /// The txid and running digest of the last edit.
        end: CommitMark,
    },
    /// A newer writer exists, so this one can no longer commit. The NameNode must not acknowledge
    /// calls whose edits are not known to be committed, because the newer writer may have discarded
    /// them.
    Fenced {
        /// The newer writer's epoch.
        by: Epoch,
    },
    /// The current segment cannot continue, because too many JournalNodes have failed permanently.
    /// The NameNode must step down. A new claim starts a new segment.
    QuorumFailed {
        /// Each JournalNode's name and status.
        reasons: Vec<(String, String)>,
    },
    /// A majority has not responded for `slow_quorum_ms`. Reported once per outage.
    QuorumSlow {
        /// The JournalNodes that have not responded.
        silent: Vec<String>,
    },
    /// A majority is responding again.
    QuorumBack,
}

/// The reason a claim failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ClaimError {
    /// Another writer was promised an epoch at least as high as ours.
    #[error(
        "epoch {by} was promised to another writer; claim a higher epoch, or let that writer stay active"
    )]
    Fenced {
        /// The highest epoch seen.
        by: Epoch,
    },
    /// A JournalNode belongs to a different namespace.
    #[error("JournalNode {journalnode} belongs to a different namespace: {message}")]
    IdentityMismatch {
        /// The name of the mismatched JournalNode.
        journalnode: String,
        /// The details of the mismatch.
        message: String,
    },
    /// Too few JournalNodes can vote to form a majority. The reasons identify any learners.
    #[error("no majority of JournalNodes can vote: {}", ReasonList(.reasons))]
    NoMajority {
        /// Each JournalNode's name and status.
        reasons: Vec<(String, String)>,
    },
    /// The claim timed out.
    #[error("timed out waiting for a majority of JournalNodes: {}", ReasonList(.reasons))]
    TimedOut {
        /// Each JournalNode's name and status.
        reasons: Vec<(String, String)>,
    },
    /// The responses contradict each other in a way that the protocol cannot produce. An operator
    /// must investigate.
    #[error("JournalNodes disagree about segment {first}: {message}")]
    Contradiction {
        /// The first txid of the affected segment.
        first: TxId,
        /// A description of the contradiction.
        message: String,
    },
}

/// Formats a list as `name: reason; name: reason` for error messages.
struct ReasonList<'a>(&'a [(String, String)]);

impl core::fmt::Display for ReasonList<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        for (i, (name, reason)) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_str("; ")?;
            }
            write!(f, "{name}: {reason}")?;
        }
        Ok(())
    }
}

/// The reason edits were rejected.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum AppendError {
    /// The writer has not started writing, or has stopped.
    #[error("this NameNode is not the journal's writer")]
    NotWriting,
    /// The uncommitted edits have reached [`super::WriterConfig::waiting_bytes`]. Stop accepting
    /// calls until some of them commit.
    #[error("{bytes} bytes of edits are already waiting for a majority of JournalNodes")]
    WindowFull {
        /// The total size of the uncommitted edits.
        bytes: usize,
    },
    /// The batch does not start at the next txid.
    #[error("expected txid {expected}, got a batch that starts at {found}")]
    Gap {
        /// The txid that the batch should have started at.
        expected: TxId,
        /// The batch's first txid.
        found: TxId,
    },
}

/// How far a JournalNode lags behind the writer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lag {
    /// The JournalNode's ID.
    pub journalnode: String,
    /// Number of edits the node has not acknowledged, or `None` if it has not acknowledged anything
    /// from this writer.
    pub behind: Option<u64>,
    /// A description of the node's problem, if it has one.
    pub trouble: Option<String>,
}

/// A batch of edits submitted by the NameNode.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct EditBatch {
    /// The txid of the first record.
    pub first: TxId,
    /// Number of records, which must be at least 1.
    pub count: u32,
    /// The framed records ([`hadal_proto::qjournal::Record`]), each tagged with the writer's epoch.
    /// At most 4 MiB in total.
    pub records: Bytes,
    /// The running digest after the last record.
    pub digest_end: LogDigest,
}

/// Builds a request for this namespace's journal.
pub(crate) fn request(info: &NamespaceInfo, call: hadal_proto::qjournal::Call) -> Request {
    Request {
        namespace_id: info.namespace_id,
        call,
    }
}
