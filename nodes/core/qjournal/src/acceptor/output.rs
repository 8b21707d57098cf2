//! Actions that an acceptor asks its driver to perform.

use super::AcceptorRecord;
use alloc::string::String;
use bytes::Bytes;
use hadal_proto::Fault;
use hadal_proto::frame::Ack;
use hadal_proto::qjournal::{CommitMark, LogDigest, Request, Response, SegmentState};
use hadal_types::{Epoch, TxId};

/// Matches a call with its reply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ticket(pub u64);

/// The sequence number of a store operation. Starts at 1 and has no gaps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteId(pub u64);

/// Matches a fetch with its outcome.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FetchId(pub u64);

/// Matches a request to a peer with its response.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct QueryId(pub u64);

/// The driver's identifier for an append stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StreamKey(pub u64);

/// A change to the on-disk state. The driver must execute these operations **in order**, making
/// each one durable before starting the next (consecutive appends may share a sync). It reports
/// each completion, also in order, with [`super::Acceptor::handle_stored`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreOp {
    /// Replace the promise record.
    Record(AcceptorRecord),
    /// Create a segment. If `restart` is set, replace the existing segment at this txid, which is
    /// either empty or from an older epoch.
    Start {
        /// The segment's first txid.
        first: TxId,
        /// The epoch of the segment's writer.
        epoch: Epoch,
        /// The running digest before the segment's first record.
        digest_before: LogDigest,
        /// Whether to discard an existing segment with the same first txid.
        restart: bool,
    },
    /// Append records to a segment.
    Append {
        /// The first txid of the segment to append to.
        segment: TxId,
        /// The txid of the first record.
        first: TxId,
        /// The txid of the last record.
        last: TxId,
        /// The framed records.
        records: Bytes,
        /// The running digest before the first record.
        digest_before: LogDigest,
        /// The running digest after the last record.
        digest_end: LogDigest,
    },
    /// Finalize a segment.
    Finalize {
        /// The segment's first txid.
        first: TxId,
        /// The segment's last txid.
        last: TxId,
    },
    /// Atomically replace a segment with the fetched copy. A finalized copy may replace either an
    /// in-progress segment or a corrupt finalized segment that has the same last txid. An
    /// in-progress copy may only replace an in-progress segment.
    Install {
        /// The fetch that produced the copy.
        fetch: FetchId,
        /// A description of the copy's contents.
        segment: SegmentState,
    },
    /// Discard the unreadable records after `last` in an in-progress segment.
    Cut {
        /// The segment's first txid.
        first: TxId,
        /// The last txid to keep.
        last: TxId,
    },
    /// Remove segments that lie entirely below a txid limit. Start with the oldest, and stop at the
    /// first segment that must be kept. A finalized segment can be removed if it ends below the
    /// limit. An in-progress segment can be removed if the next segment starts at or below the
    /// limit. The removal does not have to be durable, because a segment that reappears after a
    /// crash is purged again.
    Purge {
        /// The lowest txid that must be kept.
        below: TxId,
    },
    /// Remove all segments and initialize the store for a namespace.
    Format {
        /// The ID of the new namespace.
        namespace_id: u64,
    },
}

/// An action that the driver must perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Modify the on-disk state.
    Store {
        /// The ID to use when reporting completion.
        write: WriteId,
        /// The operation to execute.
        op: StoreOp,
    },
    /// Reply to a call.
    Reply {
        /// The ticket of the call being answered.
        ticket: Ticket,
        /// The response or fault to send.
        outcome: Result<Response, Fault>,
    },
    /// Send an ack on an append stream. If the ack carries a fault, close the stream afterward.
    Ack {
        /// The stream to send the ack on.
        stream: StreamKey,
        /// The ack to send.
        ack: Ack,
    },
    /// Reply to a call with records read from disk, starting at `from` and ending no later than
    /// `upto`. Always include the first record, and add more as long as they fit in `max_bytes`.
    Read {
        /// The ticket of the call being answered.
        ticket: Ticket,
        /// The first txid of the segment that holds the records.
        segment: TxId,
        /// The txid of the first record to read.
        from: TxId,
        /// The txid of the last record that may be served.
        upto: TxId,
        /// The maximum payload size in bytes.
        max_bytes: u32,
        /// The commit mark to include in the response.
        committed: CommitMark,
        /// The end of this node's log, to include in the response.
        held: TxId,
    },
    /// Copy a segment from another JournalNode into a temporary file, sync it, verify its last txid
    /// and digest, and then call [`super::Acceptor::handle_fetched`]. If the acceptor requests
    /// another fetch in the meantime, the driver may abandon this one. The driver can discard the
    /// copy unless `handle_fetched` immediately produces a [`StoreOp::Install`].
    Fetch {
        /// The ID to use when reporting the outcome.
        fetch: FetchId,
        /// The ID of the node to copy from.
        source: String,
        /// The expected contents of the segment.
        segment: SegmentState,
    },
    /// Call a peer. Pass the response, or a fault if there is no response, to
    /// [`super::Acceptor::handle_peer_response`].
    QueryPeer {
        /// The ID to use when reporting the response.
        query: QueryId,
        /// The ID of the node to call.
        peer: String,
        /// The request to send.
        request: Request,
    },
    /// Exchange counts with a peer. Pass the response to [`super::Acceptor::handle_counts`].
    Exchange {
        /// The ID of the node to call.
        peer: String,
        /// An `ExchangeCounts` call.
        request: Request,
    },
    /// The disk failed. The process must exit with a dedicated exit code, and no further calls are
    /// answered.
    Stop {
        /// A description of the disk error.
        reason: String,
    },
}
