//! What the writer knows of one JournalNode.

use super::{RequestId, StreamId};
use alloc::collections::VecDeque;
use alloc::string::{String, ToString};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Epoch, Tick, TxId};

/// What is wrong with a JournalNode. It is not asked again until it reconnects or the next segment starts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Trouble {
    /// It refused because of this newer epoch.
    pub(super) fenced_by: Option<Epoch>,
    /// It belongs to another namespace.
    pub(super) foreign: bool,
    /// It is a learner: it may have forgotten promises, and does not vote.
    pub(super) is_learner: bool,
    /// Shown to operators.
    pub(super) message: String,
}

impl Trouble {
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

/// A call that is not answered yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Asked {
    GetState,
    NewEpoch,
    Prepare,
    Accept,
    Finalize,
    /// In the writing phase: the segment with this number.
    StartSegment(u64),
    FinalizeSegment(u64),
    /// Asks a learner to vote again.
    EndLearning,
}

impl Asked {
    /// Whether the call belongs to a claim and not to the log.
    pub(super) fn is_of_claim(self) -> bool {
        !matches!(
            self,
            Self::StartSegment(_) | Self::FinalizeSegment(_) | Self::EndLearning
        )
    }
}

/// How far a JournalNode is in the segment it is being sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum Stage {
    /// It has to be told to start the segment.
    #[default]
    Unstarted,
    /// It takes batches.
    Open,
}

/// One JournalNode.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Link {
    /// Ids given to calls and streams so far.
    ids: u64,
    pub(super) connected: bool,
    /// At most one call of claim or log is under way at a time, so that a node sees them in order.
    pub(super) asked: Option<(RequestId, Asked)>,
    /// Nothing is sent before this time.
    pub(super) retry_at: Option<Tick>,
    pub(super) trouble: Option<Trouble>,
    /// It promised the present epoch.
    pub(super) promised: bool,
    /// Number of the segment it is at.
    pub(super) segment: u64,
    pub(super) stage: Stage,
    pub(super) stream: Option<StreamId>,
    /// Last txid of each batch sent and not acknowledged.
    pub(super) in_flight: VecDeque<TxId>,
    /// Last txid sent on the present stream, or acknowledged before it.
    pub(super) sent: TxId,
    /// Last txid acknowledged; 0: nothing in this epoch.
    pub(super) acked: TxId,
    /// Commit mark last sent.
    pub(super) marked: TxId,
    /// One more than the number of the last segment it finalised.
    pub(super) finalized: u64,
    /// It missed something of the present segment and catch-up is off.
    pub(super) out_of_sync: bool,
    /// It is a learner: it is sent everything, and its acks do not count.
    pub(super) learner: bool,
    /// The last txid handed in when it was first seen as a learner. It may vote again once it has that. The last
    /// *committed* txid would be too low: a batch may reach a majority, and its client be answered, before any
    /// JournalNode knows that it is committed.
    pub(super) goal: Option<TxId>,
    /// It was sent an `EndLearning`, so it knows that this writer does not count its acks.
    pub(super) announced: bool,
    /// It is not asked to vote before this time.
    pub(super) ask_to_vote_at: Option<Tick>,
}

impl Link {
    /// Forgets everything that belonged to the connection.
    pub(super) fn disconnect(&mut self) {
        self.connected = false;
        self.asked = None;
        self.retry_at = None;
        self.close_stream();
    }

    pub(super) fn close_stream(&mut self) -> Option<StreamId> {
        self.in_flight.clear();
        self.sent = self.acked;
        // The mark may not have arrived. And a node that restarted has not verified it against its log. So it is sent
        // again.
        self.marked = TxId(0);
        self.stream.take()
    }

    /// A new id for a call or stream of this node, the `jn`-th. Unique among all nodes of this writer.
    pub(super) fn next_id(&mut self, jn: usize) -> u64 {
        self.ids += 1;
        (self.ids << 4) | jn as u64
    }

    /// Forgets everything that belonged to a claim or an epoch.
    pub(super) fn reset(&mut self) {
        *self = Self {
            ids: self.ids,
            connected: self.connected,
            ..Self::default()
        };
    }

    /// It is a learner now. Whether that is news.
    pub(super) fn become_learner(&mut self) -> bool {
        if self.learner {
            return false;
        }
        self.close_stream();
        self.learner = true;
        // A learner promises nothing, so it is not asked to. It takes the stream once it has the epoch from its peers.
        self.promised = true;
        self.stage = Stage::Unstarted;
        (self.sent, self.acked) = (TxId(0), TxId(0));
        self.finalized = 0;
        (self.goal, self.announced, self.ask_to_vote_at) = (None, false, None);
        true
    }

    /// What it acknowledged; 0 for a learner, whose acks do not count.
    pub(super) fn counted(&self) -> TxId {
        if self.learner { TxId(0) } else { self.acked }
    }

    pub(super) fn may_ask(&self) -> bool {
        self.connected
            && self.asked.is_none()
            && self.trouble.is_none()
            && self.retry_at.is_none()
            && !self.out_of_sync
    }

    /// What is wrong with this node, for operators; `None` when nothing is.
    pub(super) fn describe(&self) -> Option<String> {
        if let Some(trouble) = &self.trouble {
            return Some(trouble.message.clone());
        }
        if self.learner && self.connected {
            return Some(
                "learner: it is sent what it may have forgotten, then it votes again".into(),
            );
        }
        if self.out_of_sync {
            return Some("out of sync: it missed edits of this segment".into());
        }
        (!self.connected).then(|| "not connected".into())
    }
}
