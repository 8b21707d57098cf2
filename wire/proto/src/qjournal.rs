//! QJournalProtocol, which NameNodes use to call JournalNodes and JournalNodes use to call each
//! other.
//!
//! Claims, recovery, rolls and reads are ordinary calls. Edits are sent on one **append stream**
//! per writer and JournalNode. The stream starts with a [`JournalStream`] header. Each `Data` frame
//! has a [`BatchHead`] in `aux` and a sequence of [`Record`]s as its payload. The JournalNode
//! responds with cumulative [`crate::frame::Ack`]s, whose `offset` is the last txid that it has
//! made durable. An ack with a fault ends the stream.
//!
//! The **running digest** of the log at txid n is a 16-byte hash of all records up to n. Two logs
//! with the same digest at n hold the same records up to n. Logs are always compared by digest,
//! never by length, because a failed recovery can leave two JournalNodes with different records at
//! the same txid.

use crate::codec::{DecodeError, Input, Output, Wire};
use crate::protocol::{Protocol, ProtocolId};
use crate::{wire_enum, wire_struct};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_types::{Epoch, FormatVersion, NamespaceInfo, TraceContext, TxId};

/// The protocol that JournalNodes serve for the edit log.
pub struct QjournalProtocol;

impl Protocol for QjournalProtocol {
    const ID: ProtocolId = ProtocolId::Qjournal;
    type Request = Request;
    type Response = Response;
}

/// The maximum size of a record's op, in bytes.
pub const RECORD_CAP: usize = 1 << 20;
/// The size of the header that precedes a record's op, in bytes.
pub const RECORD_HEAD_LEN: usize = 24;
/// The maximum total size of the records returned by [`Call::ReadEdits`] or [`Call::ReadSegment`],
/// even if the caller requests more.
pub const READ_CAP: u32 = 4 << 20;
/// The maximum time that [`Call::AwaitCommitted`] waits, in milliseconds, even if the caller
/// requests longer.
pub const AWAIT_CAP_MS: u32 = 10_000;

/// The running digest of the log up to a txid. The digest before txid 1 is all zeros.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogDigest(pub [u8; 16]);

impl Wire for LogDigest {
    const MIN_LEN: usize = 16;

    fn encode(&self, out: &mut Output<'_>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        Ok(Self(Wire::decode(input)?))
    }
}

impl core::fmt::Debug for LogDigest {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl core::fmt::Display for LogDigest {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        core::fmt::Debug::fmt(self, f)
    }
}

wire_struct! {
    /// States that the log is committed up to `txid`, and that its running digest at that point is
    /// `digest`. A JournalNode treats records as committed only if the mark's digest matches the
    /// digest of its local log.
    #[derive(Copy, Default, PartialOrd, Ord, Hash)]
    pub struct CommitMark {
        /// The last committed edit, or 0 if none is known.
        pub txid: TxId,
        /// The running digest at `txid`.
        pub digest: LogDigest,
    }
}

wire_struct! {
    /// Identifies a version of a JournalNode's state, so that peers can detect whether the node may
    /// have lost state since they last heard from it. For a given node name, `count` only
    /// increases, even across disk wipes. A disk restored from an old copy can therefore be
    /// recognized by its lower count. A wiped node gets a new `uuid`.
    #[derive(Copy, Default, PartialOrd, Ord, Hash)]
    pub struct Incarnation {
        /// Incremented at startup, before each promise and each new segment, and while
        /// acknowledging edits.
        pub count: u64,
        /// Generated when the node is formatted.
        pub uuid: u128,
    }
}

wire_struct! {
    /// A node's durable record of a peer's incarnation.
    #[derive(PartialOrd, Ord, Hash)]
    pub struct PeerCount {
        /// The peer's node ID.
        pub name: String,
        /// The newest incarnation seen for the peer.
        pub incarnation: Incarnation,
    }
}

wire_enum! {
    /// Whether a JournalNode may vote.
    #[derive(Copy, Default, Hash, PartialOrd, Ord)]
    pub enum Standing {
        /// Has no namespace yet.
        #[default]
        0 => Unformatted,
        /// The node has started, but its peers have not yet confirmed that its disk is current
        /// rather than an old copy.
        1 => Unconfirmed,
        /// Makes promises, acknowledges edits and counts toward majorities.
        2 => Voter,
        /// May have forgotten its promises. Serves only reads and incarnation queries.
        3 => Learner,
    }
}

wire_struct! {
    /// The state of a segment on a JournalNode.
    #[derive(PartialOrd, Ord, Hash, Copy)]
    pub struct SegmentState {
        /// The first txid in the segment.
        pub first: TxId,
        /// The last readable txid, or `first - 1` if there is none.
        pub last: TxId,
        /// The epoch of the writer that started the segment.
        pub epoch: Epoch,
        /// Whether the segment is complete and immutable.
        pub finalized: bool,
        /// The running digest before `first`.
        pub digest_before: LogDigest,
        /// The running digest at `last`.
        pub digest_end: LogDigest,
        /// The txid of the first unreadable record, if there is data after `last`. This node may
        /// have acknowledged that record and any number of later ones. `None` if there is nothing
        /// after `last`.
        pub doubtful_from: Option<TxId>,
        /// The total size of the records up to `last`, including their headers. Records are stored
        /// without padding, so identical logs have the same size and the same record offsets.
        pub bytes: u64,
        /// An upper bound on the extent of the corruption when `doubtful_from` is set. Every record
        /// that this node ever made durable starts below this offset, measured from the first
        /// record. A matching log on another node that reaches this offset therefore contains
        /// everything that this node could have acknowledged. `None` if the number of affected
        /// records is unknown.
        pub doubtful_bytes: Option<u64>,
    }
}

wire_struct! {
    /// The header of the append stream that carries a writer's batches.
    pub struct JournalStream {
        /// The namespace being written.
        pub namespace_id: u64,
        /// The writer's epoch.
        pub epoch: Epoch,
    }
}

wire_struct! {
    /// The header of a batch, carried in a `Data` frame's `aux`. A header with a `count` of 0 and
    /// no payload just conveys the commit mark.
    #[derive(Copy, Hash)]
    pub struct BatchHead {
        /// The writer's epoch.
        pub epoch: Epoch,
        /// The first txid of the segment that the batch belongs to.
        pub segment: TxId,
        /// The first txid in the batch.
        pub first: TxId,
        /// The number of records in the batch.
        pub count: u32,
        /// The writer's latest commit mark.
        pub committed: CommitMark,
        /// The running digest at the end of the batch. The receiver recomputes it from the payload
        /// to verify it. Each record also has its own CRC32C.
        pub digest_end: LogDigest,
    }
}

/// The `aux` of a journal frame: the batch header, followed by the spans of any traced calls whose
/// edits are in the batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TracedHead {
    /// Describes the payload.
    pub head: BatchHead,
    /// The spans, which fill the rest of `aux`. An untraced batch therefore has only the header.
    pub traces: Vec<TraceContext>,
}

impl Wire for TracedHead {
    const MIN_LEN: usize = BatchHead::MIN_LEN;

    fn encode(&self, out: &mut Output<'_>) {
        self.head.encode(out);
        self.traces.iter().for_each(|trace| trace.encode(out));
    }

    fn decode(input: &mut Input) -> Result<Self, DecodeError> {
        let head = BatchHead::decode(input)?;
        let count = input.remaining() / TraceContext::MIN_LEN;
        let traces = (0..count)
            .map(|_| TraceContext::decode(input))
            .collect::<Result<_, _>>()?;
        Ok(Self { head, traces })
    }
}

impl BatchHead {
    /// The last txid in the batch, or `first - 1` if it carries only a commit mark.
    #[must_use]
    pub fn last(&self) -> TxId {
        TxId((self.first.0 + u64::from(self.count)).saturating_sub(1))
    }
}

wire_struct! {
    /// A call and the namespace it applies to. [`Call::GetState`], [`Call::RequestFormat`] and
    /// [`Call::Format`] also work on an unformatted JournalNode.
    #[derive(Hash)]
    pub struct Request {
        /// The value of `NamespaceInfo::namespace_id`. Calls between JournalNodes carry
        /// `NamespaceInfo::history` instead, which also changes when an upgrade is rolled back.
        /// This keeps JournalNodes from copying rolled-back edits from one another.
        pub namespace_id: u64,
        /// The operation and its arguments.
        pub call: Call,
    }
}

wire_enum! {
    /// A call to a JournalNode.
    pub enum Call {
        /// Returns the JournalNode's identity, voting status and promised epoch. The node responds
        /// regardless of its voting status.
        0 => GetState,
        /// Assigns a namespace to an unformatted node. If `initial` is set, the cluster is new, and
        /// the node may vote immediately. Otherwise, the node is replacing a lost disk and becomes
        /// a learner. `force` wipes existing data.
        1 => Format { info: NamespaceInfo, initial: bool, force: bool },
        /// Requests a promise to reject all writers with an epoch below `epoch`. `claim` is a
        /// random number that identifies the claimant's attempt. If the response is lost, the
        /// claimant can request the same epoch again with the same number, while any other claimant
        /// is rejected.
        2 => NewEpoch { info: NamespaceInfo, epoch: Epoch, claim: u64 },
        /// Starts a segment. `digest_before` lets a node serve this segment even if it is missing
        /// older ones.
        3 => StartSegment { epoch: Epoch, first: TxId, digest_before: LogDigest },
        /// Finalizes a segment, which ends at `last` with the given digest.
        4 => FinalizeSegment { epoch: Epoch, first: TxId, last: TxId, digest: LogDigest },
        /// Returns the node's state for the segment that starts at `first`.
        5 => PrepareRecovery { epoch: Epoch, first: TxId },
        /// Makes the node's segment match `segment`, copying it from JournalNode `source` unless
        /// the digests already agree. The node records that it accepted this recovery in `epoch`.
        6 => AcceptRecovery { epoch: Epoch, segment: SegmentState, source: String },
        /// Lists the segments that end at or after `from`.
        7 => GetManifest { from: TxId, in_progress: bool },
        /// Reads records starting at `from`, up to `max_bytes` of payload but always at least one
        /// record. If `durable` is set, only committed records are returned.
        8 => ReadEdits { from: TxId, max_bytes: u32, durable: bool },
        /// Like `ReadEdits`, but reads from the segment that starts at `first`, regardless of its
        /// state. JournalNodes use this to copy segments.
        9 => ReadSegment { first: TxId, from: TxId, max_bytes: u32 },
        /// Allows the node to delete segments that end before `below`.
        10 => Purge { epoch: Epoch, below: TxId },
        /// Announces that the log is committed up to `mark`.
        11 => CommitMark { epoch: Epoch, mark: CommitMark },
        /// Sends the caller's incarnation to a peer JournalNode, along with the incarnations that
        /// the caller has recorded for other nodes. The receiver records them durably before
        /// responding.
        12 => ExchangeCounts { name: String, incarnation: Incarnation, standing: Standing, known: Vec<PeerCount> },
        /// Returns the committed records after `after` as soon as there are any, or an empty
        /// response after `wait_ms` (at most [`AWAIT_CAP_MS`]).
        ///
        /// If the node is missing those records and will not get them by waiting, the call fails
        /// with `NotFound`, and the caller must try another node. An empty response would be
        /// mistaken for "no new edits".
        13 => AwaitCommitted { after: TxId, wait_ms: u32, max_bytes: u32 },
        /// Tells a learner that it has caught up. The caller is the writer of `epoch`, which is
        /// streaming edits to the learner. The learner has received all edits from txid `segment`
        /// (the start of a segment) through txid `upto`. This range includes everything that the
        /// writer had sent before it first saw the learner.
        ///
        /// If the rest of the learner's log is complete, it becomes a voter again and returns
        /// `Done` once that change is durable. A node that is already a voter also returns `Done`.
        /// Otherwise, the call fails with a `Learner` fault that describes what is missing.
        14 => EndLearning { epoch: Epoch, segment: TxId, upto: TxId },
        /// Records an operator's request to create the namespace `info` (`hadal init`), unless the
        /// node is formatted or already has a request. Responds like `GetState`.
        @since(7) 190 => RequestFormat { info: NamespaceInfo },
    }
}

impl core::hash::Hash for Call {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        crate::encode(self, FormatVersion::NEWEST).hash(state);
    }
}

wire_enum! {
    /// A successful response. Rejections are sent as [`crate::Fault`]s, such as `Fenced`,
    /// `OutOfSync`, `IdentityMismatch`, `Learner` or `Corrupt`.
    pub enum Response {
        /// The call succeeded, and its effect is durable.
        0 => Done,
        /// Response to `GetState`.
        1 => State { state: JournalState },
        /// Response to `NewEpoch`.
        2 => Promised { promise: Promise },
        /// Response to `PrepareRecovery`.
        3 => Prepared { prepared: Prepared },
        /// Response to `GetManifest`.
        4 => Manifest { manifest: Manifest },
        /// Response to `ReadEdits`, `ReadSegment` and `AwaitCommitted`.
        5 => Edits { edits: Edits },
        /// Response to `ExchangeCounts`.
        6 => Counts { counts: Counts },
    }
}

impl core::hash::Hash for Response {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        crate::encode(self, FormatVersion::NEWEST).hash(state);
    }
}

wire_struct! {
    /// A summary of a JournalNode's state.
    #[derive(Hash)]
    pub struct JournalState {
        /// The node ID, such as `jn1`.
        pub name: String,
        /// The namespace that the journal belongs to, or `None` if the node is unformatted.
        pub info: Option<NamespaceInfo>,
        /// Whether the node may vote.
        pub standing: Standing,
        /// The highest epoch promised.
        pub promised: Epoch,
        /// The epoch of the most recently started segment.
        pub writer: Epoch,
        /// The highest known commit mark.
        pub committed: CommitMark,
        /// The last txid on disk.
        pub last: TxId,
        /// The node's current incarnation.
        pub incarnation: Incarnation,
        /// The HDFS journals that this node took over. Set only in response to [`Call::GetState`].
        pub hdfs_journals: Vec<HdfsJournal>,
        /// The namespace from [`Call::RequestFormat`], until the node makes its first promise.
        @since(7, None) pub requested: Option<Box<NamespaceInfo>>,
    }
}

wire_struct! {
    /// The end of a fenced HDFS journal. An image can be imported only if it reaches that far.
    #[derive(Copy, Hash)]
    pub struct HdfsJournal {
        /// HDFS's `namespaceID`.
        pub namespace_id: u64,
        /// The last edit that changed the namespace, or 0 if the journal has none.
        pub last_change: TxId,
    }
}

wire_struct! {
    /// A JournalNode's promise to reject writers from older epochs.
    #[derive(Hash)]
    pub struct Promise {
        /// The promised epoch.
        pub epoch: Epoch,
        /// The first txid of the newest non-empty segment.
        pub last_segment: Option<TxId>,
        /// The highest known commit mark.
        pub committed: CommitMark,
        /// The incarnation of the node making the promise.
        pub incarnation: Incarnation,
        /// The peer incarnations that the node knows.
        pub known: Vec<PeerCount>,
    }
}

wire_struct! {
    /// A node's state for the segment being recovered.
    #[derive(Hash)]
    pub struct Prepared {
        /// The first txid of the requested segment.
        pub first: TxId,
        /// The segment, if the node has it. For an empty segment, only `digest_before` is
        /// meaningful.
        pub segment: Option<SegmentState>,
        /// The epoch of the last recovery that the node accepted for this segment. Zero if there
        /// was none or the segment is finalized.
        pub accepted_in: Epoch,
        /// The highest known commit mark.
        pub committed: CommitMark,
        /// The last finalized txid before `first`, with its digest. This marks the end of the
        /// node's log, not counting the requested segment.
        pub before: Option<CommitMark>,
        /// The incarnation of the responding node.
        pub incarnation: Incarnation,
        /// The peer incarnations that the node knows.
        pub known: Vec<PeerCount>,
    }
}

wire_struct! {
    /// The segments a node can serve.
    pub struct Manifest {
        /// The segments, sorted by first txid.
        pub segments: Vec<SegmentState>,
        /// The highest commit mark that is consistent with the responding node's log.
        pub committed: CommitMark,
        /// Segments that contain corrupt records and are awaiting repair.
        pub damaged: Vec<TxId>,
    }
}

wire_struct! {
    /// A sequence of consecutive records.
    pub struct Edits {
        /// The txid of the first record, as requested.
        pub first: TxId,
        /// The number of records. Zero only if the node has nothing newer that it may serve.
        pub count: u32,
        /// The [`Record`]s, concatenated.
        pub records: Bytes,
        /// The running digest before the first record.
        pub digest_before: LogDigest,
        /// The running digest after the last record.
        pub digest_end: LogDigest,
        /// The highest commit mark that is consistent with the responding node's log.
        pub committed: CommitMark,
        /// The last txid in the responding node's log. This can exceed `committed`, because after a
        /// restart, the node does not know whether its last edits were committed.
        pub held: TxId,
    }
}

wire_struct! {
    /// A JournalNode's response to `ExchangeCounts`.
    pub struct Counts {
        /// The incarnation of the responding node.
        pub incarnation: Incarnation,
        /// Whether the responding node may vote.
        pub standing: Standing,
        /// The incarnation that the responding node had on record for the caller before this call,
        /// if any.
        pub caller_incarnation: Option<Incarnation>,
        /// All incarnations that the node knows.
        pub known: Vec<PeerCount>,
        /// The highest epoch that the node has promised.
        pub promised: Epoch,
    }
}

/// One record in a batch, laid out as little-endian
/// `{length u32, crc32c u32, epoch u64, txid u64, op}`. `length` covers only the op, and `crc32c`
/// covers every other field. JournalNodes store these bytes unchanged, so a record is encoded once
/// by its writer and verified wherever it is received. This module only finds the record
/// boundaries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The stored CRC32C, which this module does not verify.
    pub crc: u32,
    /// The epoch of the writer that created the record.
    pub epoch: Epoch,
    /// The record's transaction ID.
    pub txid: TxId,
    /// The edit, encoded with its version (`codec::encode_versioned`).
    pub op: Bytes,
}

/// The version used to decode record headers. Any version would do, because the header never
/// changes.
const RECORD_VERSION: FormatVersion = FormatVersion::OLDEST;

/// Iterates over the records in a batch without copying them. Stops after the first error.
#[derive(Clone, Debug)]
pub struct Records(Input);

impl Records {
    /// Creates an iterator over the records in `payload`.
    #[must_use]
    pub fn new(payload: Bytes) -> Self {
        Self(Input::new(payload, RECORD_VERSION))
    }

    /// The number of unread bytes.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.0.remaining()
    }

    fn read(&mut self) -> Result<Record, DecodeError> {
        let length = u32::decode(&mut self.0)? as usize;
        if length > RECORD_CAP {
            return Err(DecodeError::TooLong {
                what: "record",
                length,
                cap: RECORD_CAP,
            });
        }
        Ok(Record {
            crc: u32::decode(&mut self.0)?,
            epoch: Epoch::decode(&mut self.0)?,
            txid: TxId::decode(&mut self.0)?,
            op: self.0.take(length, "record")?,
        })
    }
}

impl Iterator for Records {
    type Item = Result<Record, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.remaining() == 0 {
            return None;
        }
        let read = self.read();
        if read.is_err() {
            self.0 = Input::new(Bytes::new(), RECORD_VERSION);
        }
        Some(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode};

    fn head() -> BatchHead {
        BatchHead {
            epoch: Epoch(3),
            segment: TxId(101),
            first: TxId(105),
            count: 4,
            committed: CommitMark {
                txid: TxId(104),
                digest: LogDigest([7; 16]),
            },
            digest_end: LogDigest([9; 16]),
        }
    }

    #[test]
    fn batch_head_round_trips() {
        let bytes = encode(&head(), FormatVersion::NEWEST);
        assert_eq!(bytes.len(), BatchHead::MIN_LEN);
        assert_eq!(
            decode::<BatchHead>(bytes.clone(), FormatVersion::NEWEST),
            Ok(head())
        );
        assert_eq!(head().last(), TxId(108));
        for length in 0..bytes.len() {
            assert!(decode::<BatchHead>(bytes.slice(..length), FormatVersion::NEWEST).is_err());
        }
    }

    #[test]
    fn records_are_iterated_without_copying() {
        let mut payload = Vec::new();
        for (txid, op) in [(5u64, &b"mkdir"[..]), (6, b""), (7, b"delete")] {
            payload.extend_from_slice(&(op.len() as u32).to_le_bytes());
            payload.extend_from_slice(&0xabcd_u32.to_le_bytes());
            payload.extend_from_slice(&2u64.to_le_bytes());
            payload.extend_from_slice(&txid.to_le_bytes());
            payload.extend_from_slice(op);
        }
        let payload = Bytes::from(payload);
        let mut records = Records::new(payload.clone());
        let first = records
            .next()
            .expect("the payload should contain a record")
            .expect("the first record should decode");
        assert_eq!(
            (first.txid, first.epoch, first.crc),
            (TxId(5), Epoch(2), 0xabcd)
        );
        assert_eq!(first.op.as_ptr(), payload[RECORD_HEAD_LEN..].as_ptr());
        assert_eq!(records.remaining(), payload.len() - RECORD_HEAD_LEN - 5);
        assert_eq!(records.filter(Result::is_ok).count(), 2);
        // Truncating the payload anywhere yields a single error at the end, or none if the cut
        // falls on a record boundary.
        for length in 0..payload.len() {
            let decoded: Vec<_> = Records::new(payload.slice(..length)).collect();
            let errors = decoded.iter().filter(|record| record.is_err()).count();
            assert!(errors <= 1 && decoded.len() <= 3);
            assert!(errors == 0 || decoded.last().is_some_and(Result::is_err));
        }
    }

    #[test]
    fn oversized_records_are_rejected() {
        let mut payload = Vec::new();
        payload.extend_from_slice(&(RECORD_CAP as u32 + 1).to_le_bytes());
        payload.resize(64, 0);
        let decoded: Vec<_> = Records::new(Bytes::from(payload)).collect();
        assert!(matches!(decoded[..], [Err(DecodeError::TooLong { .. })]));
    }
}
