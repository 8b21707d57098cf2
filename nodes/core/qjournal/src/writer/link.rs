//! The writer's state for one JournalNode.

use super::{RequestId, StreamId};
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, Tick, TxId};

/// A problem with a JournalNode. The writer sends it nothing until it reconnects or the next
/// segment starts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct LinkError {
    /// The newer epoch that caused the node to reject this writer.
    pub(super) fenced_by: Option<Epoch>,
    /// Whether the node belongs to a different namespace.
    pub(super) foreign: bool,
    /// Whether the node is a learner, which may have forgotten promises and does not vote.
    pub(super) is_learner: bool,
    /// A description for operators.
    pub(super) message: String,
}

impl LinkError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self {
            fenced_by: None,
            foreign: false,
            is_learner: false,
            message: message.into(),
        }
    }

    pub(super) fn from_fault(fault: &Fault) -> Self {
        Self {
            fenced_by: (fault.class == FaultClass::Fenced).then_some(Epoch(fault.value)),
            foreign: fault.class == FaultClass::IdentityMismatch,
            is_learner: fault.class == FaultClass::Learner,
            message: fault.message.to_string(),
        }
    }
}

/// The kind of call that is awaiting a response.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum CallKind {
    GetState,
    NewEpoch,
    Prepare,
    Accept,
    Finalize,
    /// Starts the segment with this number, during the writing phase.
    StartSegment(u64),
    FinalizeSegment(u64),
    /// Asks a learner to start voting again.
    EndLearning,
}

impl CallKind {
    /// Returns whether the call is part of a claim rather than of writing the log.
    pub(super) fn is_part_of_claim(self) -> bool {
        !matches!(
            self,
            Self::StartSegment(_) | Self::FinalizeSegment(_) | Self::EndLearning
        )
    }
}

/// A JournalNode's progress in the segment that the writer is sending to it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum Stage {
    /// The node still has to be told to start the segment.
    #[default]
    Unstarted,
    /// The node is accepting batches.
    Open,
}

/// The connection and replication state of one JournalNode.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Link {
    /// Number of call and stream IDs allocated so far.
    ids: u64,
    pub(super) connected: bool,
    /// The call in flight. There is at most one claim or log call at a time, so the node sees them
    /// in order.
    pub(super) pending_call: Option<(RequestId, CallKind)>,
    /// The earliest time at which anything may be sent to the node.
    pub(super) retry_at: Option<Tick>,
    pub(super) trouble: Option<LinkError>,
    /// Whether the node has promised the current epoch.
    pub(super) promised: bool,
    /// The sequence number of the segment that the node is receiving.
    pub(super) segment: u64,
    pub(super) stage: Stage,
    pub(super) stream: Option<StreamId>,
    /// The last txid of each unacknowledged batch.
    pub(super) in_flight: VecDeque<TxId>,
    /// The last txid sent on the current stream, or acknowledged before the stream was opened.
    pub(super) sent: TxId,
    /// The last txid acknowledged, or 0 if there has been no ack in this epoch.
    pub(super) acked: TxId,
    /// The last commit mark sent.
    pub(super) marked: TxId,
    /// One more than the sequence number of the last segment that the node finalized, or 0 if the
    /// node has not finalized any.
    pub(super) finalized: u64,
    /// Whether the node missed part of the current segment while catch-up is disabled.
    pub(super) out_of_sync: bool,
    /// Whether the node is a learner, which receives all batches but whose acks are not counted.
    pub(super) learner: bool,
    /// The txid that a learner must have before it may vote again. This is the last txid that had
    /// been submitted when the writer found out that the node was a learner. The last *committed*
    /// txid would be too low, because a batch can reach a majority and be acknowledged to the
    /// client before any JournalNode knows that it is committed.
    pub(super) goal: Option<TxId>,
    /// Whether the node was sent an `EndLearning`, which tells it that this writer is not counting
    /// its acks.
    pub(super) announced: bool,
    /// The earliest time at which to ask the node to vote.
    pub(super) end_learning_at: Option<Tick>,
}

impl Link {
    /// Clears all per-connection state.
    pub(super) fn disconnect(&mut self) {
        self.connected = false;
        self.pending_call = None;
        self.retry_at = None;
        self.close_stream();
    }

    pub(super) fn close_stream(&mut self) -> Option<StreamId> {
        self.in_flight.clear();
        self.sent = self.acked;
        // Force the commit mark to be resent. It may not have arrived, and a node that has
        // restarted needs it again in order to verify it against the local log.
        self.marked = TxId(0);
        self.stream.take()
    }

    /// Allocates an ID for a call or stream to the node at index `jn`. IDs are unique across all of
    /// this writer's nodes.
    pub(super) fn next_id(&mut self, jn: usize) -> u64 {
        self.ids += 1;
        (self.ids << 4) | jn as u64
    }

    /// Clears all per-claim and per-epoch state.
    pub(super) fn reset(&mut self) {
        *self = Self {
            ids: self.ids,
            connected: self.connected,
            ..Self::default()
        };
    }

    /// Marks the node as a learner. Returns `false` if it already was one.
    pub(super) fn become_learner(&mut self) -> bool {
        if self.learner {
            return false;
        }
        self.close_stream();
        self.learner = true;
        // A learner cannot make promises, so do not ask for one. It accepts the stream once it has
        // learned the epoch from its peers.
        self.promised = true;
        self.stage = Stage::Unstarted;
        (self.sent, self.acked) = (TxId(0), TxId(0));
        self.finalized = 0;
        (self.goal, self.announced, self.end_learning_at) = (None, false, None);
        true
    }

    /// Returns the acknowledged txid that counts toward the quorum, which is 0 for a learner.
    pub(super) fn counted(&self) -> TxId {
        if self.learner { TxId(0) } else { self.acked }
    }

    pub(super) fn can_send_call(&self) -> bool {
        self.connected
            && self.pending_call.is_none()
            && self.trouble.is_none()
            && self.retry_at.is_none()
            && !self.out_of_sync
    }

    /// Describes the node's problem for operators, or returns `None` if it is healthy.
    pub(super) fn describe(&self) -> Option<String> {
        if let Some(trouble) = &self.trouble {
            return Some(trouble.message.clone());
        }
        if self.learner && self.connected {
            return Some("learner: catching up before it can vote again".into());
        }
        if self.out_of_sync {
            return Some("out of sync: it missed edits in the current segment".into());
        }
        (!self.connected).then(|| "not connected".into())
    }
}
