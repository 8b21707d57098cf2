//! What the controller tells its driver to do, and the commands it takes.

use alloc::string::String;
use core::fmt;
use hadal_proto::{election, ha};
use hadal_types::{Epoch, HaState};
use thiserror::Error;

/// A JournalNode: its index in [`super::ControllerConfig::journalnodes`].
pub type Jn = usize;

/// Pairs a call with its outcome. A controller never uses one twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CallTag(pub u64);

/// Identifies an operator's command. The driver chooses it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CommandId(pub u64);

/// An instruction to the driver. Instructions must be carried out in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Call a JournalNode, then report [`super::Controller::handle_reply`] or [`super::Controller::handle_call_failed`] with the
    /// same id. Calls may overtake each other. Give up after the duration of a lease.
    Call {
        /// The JournalNode.
        jn: Jn,
        /// Pairs the call with its outcome.
        id: CallTag,
        /// The call.
        request: election::Request,
    },
    /// Call another NameNode, then report [`super::Controller::handle_peer_reply`] or [`super::Controller::handle_peer_failed`].
    CallPeer {
        /// Its node id.
        peer: String,
        /// Pairs the call with its outcome.
        id: CallTag,
        /// The call.
        request: ha::Request,
    },
    /// A majority granted the lease. Claim the journal, apply the missing edits, and serve. Report
    /// [`super::Controller::handle_claiming`] *before* the first JournalNode is asked for a promise, then `handle_claimed`, then
    /// `handle_serving`; or `handle_claim_failed`.
    StartClaim,
    /// Stop serving, or claiming, at once: no call may be answered from now on. Then report
    /// [`super::Controller::handle_resigned`].
    StepDown {
        /// The reason.
        reason: StepDownReason,
    },
    /// Accept no more calls, wait until all accepted edits are committed, finalise the segment and leave the role. Then report
    /// [`super::Controller::handle_resigned`]. The lease is renewed meanwhile, but [`super::Controller::may_serve`] is false.
    HandOver {
        /// Node id of the successor.
        to: String,
        /// The reason, for the log.
        reason: String,
    },
    /// A standby becomes an observer, or an observer a standby.
    Follow {
        /// The new state.
        state: HaState,
    },
    /// An operator's command has ended.
    CommandDone {
        /// The command.
        command: CommandId,
        /// How it ended.
        outcome: Result<(), CommandError>,
    },
}

/// Why a NameNode must leave the active role at once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StepDownReason {
    /// No majority of JournalNodes acknowledged a renewal in time: another NameNode may be active.
    LeaseLapsed {
        /// How often that has happened within ten minutes.
        times: u32,
        /// The lease's duration in milliseconds.
        ttl_ms: u32,
    },
    /// An operator ordered it to become standby, or its ordered activation took too long.
    Ordered,
    /// JournalNodes renew the lease but do not acknowledge edits, see [`super::Controller::handle_journal_stalled`].
    JournalStalled,
    /// The driver has stopped reporting its health.
    Hung,
}

/// From so many lapses on the message says what to change.
const OFTEN: u32 = 3;

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaseLapsed { times, ttl_ms } if *times >= OFTEN => {
                return write!(
                    f,
                    "the active lease lapsed {times} times within ten minutes: the hosts of this NameNode and of the JournalNodes need more processor time, or a longer ha.lease_ttl than {ttl_ms} ms"
                );
            }
            Self::LeaseLapsed { .. } => {
                "the active lease lapsed: no majority of JournalNodes renewed it in time"
            }
            Self::JournalStalled => "no majority of JournalNodes acknowledged an edit for too long",
            Self::Hung => "this NameNode stopped working for too long",
            Self::Ordered => "an operator ordered it to standby",
        })
    }
}

/// An operator's command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Become active. It runs no fencing, and waits for the lease like any candidate.
    TransitionToActive {
        /// Do it also in automatic mode and when unhealthy, but not while [`super::Controller::handle_barred`] forbids it.
        force: bool,
    },
    /// Become standby. An active NameNode gives the role up.
    TransitionToStandby,
    /// Become observer. Only a standby can.
    TransitionToObserver,
    /// Hand the active role over to a peer.
    FailoverTo {
        /// Its node id.
        peer: String,
        /// Do it also when the peer says that it is not ready (`--forceactive`).
        force_active: bool,
    },
}

/// Why an operator's command failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CommandError {
    /// Another role change is in progress.
    #[error("another role change is under way here; wait for it")]
    Busy,
    /// In automatic mode a transition needs `force`.
    #[error(
        "automatic failover is on (ha.automatic): use `haadmin -failover', or --forceactive if you mean it"
    )]
    Automatic,
    /// A hand-over between the NameNodes needs JournalNodes.
    #[error(
        "the journal is a shared directory: use `haadmin -failover`, which makes the one standby, or fences it, and then the other active"
    )]
    SharedDirectory,
    /// There is no transition between active and observer.
    #[error("a NameNode in state {from} cannot become {to}: make it standby first")]
    Transition {
        /// The present state.
        from: HaState,
        /// The requested state.
        to: HaState,
    },
    /// The NameNode that should become active is not ready. Nothing was changed.
    #[error("{peer} is not ready to become active: {reason}")]
    NotReady {
        /// Who.
        peer: String,
        /// Why.
        reason: String,
    },
    /// A hand-over was ordered from a NameNode that is not active.
    #[error("{name} is not active{}", .active.as_deref().map(|a| alloc::format!(", {a} is")).unwrap_or_default())]
    NotActive {
        /// This NameNode.
        name: String,
        /// The active one, if known.
        active: Option<String>,
    },
    /// Another NameNode is active. Its lease is never taken over.
    #[error("{active} is active: use `haadmin -failover {active} {name}', or stop it")]
    HeldByOther {
        /// Who.
        active: String,
        /// This NameNode.
        name: String,
    },
    /// No such peer.
    #[error("{peer} is not another NameNode of this cluster (cluster.namenodes)")]
    UnknownPeer {
        /// As given.
        peer: String,
    },
    /// It got the lease but could not claim the journal or apply its edits.
    #[error("{name} could not become active: {reason}")]
    ClaimFailed {
        /// This NameNode.
        name: String,
        /// What the claim said.
        reason: String,
    },
    /// The peer did not take the role over. This NameNode stands for election again.
    #[error("{peer} did not become active: {reason}; the role stays or comes back here")]
    PeerFailed {
        /// Who.
        peer: String,
        /// What happened.
        reason: String,
    },
    /// The command took too long.
    #[error("not done within {after_ms} ms: {reason}")]
    TimedOut {
        /// The time limit.
        after_ms: u64,
        /// The state of this NameNode.
        reason: String,
    },
}

/// The active NameNode according to the JournalNodes. It may be outdated: use it to redirect clients, not to decide anything.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ActiveHint {
    /// Node id.
    pub name: String,
    /// The epoch it claims or serves in.
    pub epoch: Epoch,
    /// Whether it serves. Otherwise it is still claiming the journal.
    pub serving: bool,
}
