//! Events in the simulated cluster.

use hadal_failover::controller::{CallTag, Jn};
use hadal_proto::Fault;
use hadal_proto::election::{Request, Response};
use hadal_proto::ha;

/// Identifies claim `number` of one process of a NameNode.
#[derive(Clone, Copy)]
pub(super) struct ClaimId {
    pub(super) nn: usize,
    pub(super) process: u64,
    pub(super) number: u64,
}

#[derive(Clone)]
pub(super) enum Event {
    Timer {
        nn: usize,
    },
    AtJournal {
        nn: usize,
        process: u64,
        jn: Jn,
        id: CallTag,
        request: Request,
    },
    Reply {
        nn: usize,
        process: u64,
        jn: Jn,
        id: CallTag,
        outcome: Result<Response, Fault>,
    },
    CallFailed {
        nn: usize,
        process: u64,
        jn: Jn,
        id: CallTag,
    },
    /// A claim queries the promised epoch. `State` is the response.
    AskState {
        id: ClaimId,
        jn: Jn,
    },
    State {
        id: ClaimId,
        jn: Jn,
        promised: u64,
    },
    NewEpoch {
        id: ClaimId,
        jn: Jn,
        epoch: u64,
    },
    Promised {
        id: ClaimId,
        jn: Jn,
        epoch: u64,
        ok: bool,
    },
    ClaimTimeout {
        id: ClaimId,
    },
    Applied {
        id: ClaimId,
        epoch: u64,
    },
    Resigned {
        nn: usize,
        process: u64,
    },
    PeerGone {
        nn: usize,
        process: u64,
    },
    AtPeer {
        from: usize,
        process: u64,
        id: CallTag,
        request: ha::Request,
    },
    FromPeer {
        nn: usize,
        process: u64,
        id: CallTag,
        outcome: Result<ha::Response, Fault>,
    },
    Start {
        nn: usize,
    },
    Write {
        nn: usize,
    },
    Probe {
        nn: usize,
    },
}

impl Event {
    /// Returns the NameNode that handles this event, along with a process number if the event is
    /// tied to one process. Events for a process that has exited are dropped.
    pub(super) fn owner(&self) -> Option<(usize, Option<u64>)> {
        match self {
            Self::Timer { nn } | Self::Probe { nn } => Some((*nn, None)),
            Self::Reply { nn, process, .. }
            | Self::CallFailed { nn, process, .. }
            | Self::Resigned { nn, process }
            | Self::PeerGone { nn, process }
            | Self::FromPeer { nn, process, .. } => Some((*nn, Some(*process))),
            Self::State { id, .. }
            | Self::Promised { id, .. }
            | Self::ClaimTimeout { id }
            | Self::Applied { id, .. } => Some((id.nn, Some(id.process))),
            Self::AtPeer { from, .. } => Some((1 - *from, None)),
            Self::Write { nn } => Some((*nn, None)),
            Self::AtJournal { .. }
            | Self::AskState { .. }
            | Self::NewEpoch { .. }
            | Self::Start { .. } => None,
        }
    }
}
