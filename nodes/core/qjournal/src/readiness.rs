//! Decides whether a JournalNode is ready, meaning that the quorum can rely on it while another
//! JournalNode restarts.

use crate::majority;
use hadal_proto::qjournal::Standing;
use hadal_types::TxId;
use thiserror::Error;

/// Why a JournalNode is not ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum NotReady {
    #[error(
        "it is not formatted; if this is a new cluster, run `hadal init' and start the NameNodes"
    )]
    Unformatted,
    #[error("it is waiting to hear from the other JournalNodes")]
    AwaitingPeers,
    #[error("it is copying the journal before it votes again, which needs an active NameNode")]
    Learning,
    #[error("it has just started, and grants no lease until ha.lease_ttl has passed")]
    Quiet,
    #[error("it is catching up, and has reached txid {reached} of {goal}")]
    CatchingUp { reached: TxId, goal: TxId },
    #[error(
        "the active NameNode is not writing to it; if it has been down for long, run `hadal dfsadmin -rollEdits'"
    )]
    LeftOut,
}

/// Checks that a JournalNode votes.
pub fn check_standing(standing: Standing) -> Result<(), NotReady> {
    match standing {
        Standing::Voter => Ok(()),
        Standing::Unformatted => Err(NotReady::Unformatted),
        Standing::Unconfirmed => Err(NotReady::AwaitingPeers),
        Standing::Learner => Err(NotReady::Learning),
    }
}

/// Checks a voter that has a writer. `goal` is the first commit mark on the writer's stream. The
/// latest mark would not do, because under load the slowest node always trails it.
pub fn check_progress(reached: TxId, goal: TxId) -> Result<(), NotReady> {
    (reached >= goal)
        .then_some(())
        .ok_or(NotReady::CatchingUp { reached, goal })
}

/// Checks a voter that has no writer, given whether each peer has one (`None` if unknown).
///
/// If a majority has no writer, nothing is being committed. The node is then ready, because a cold
/// start may wait for the JournalNodes before it starts the NameNodes.
pub fn check_without_writer(peers: &[Option<bool>]) -> Result<(), NotReady> {
    if peers.contains(&Some(true)) {
        Err(NotReady::LeftOut)
    } else if 1 + peers.iter().flatten().count() < majority(1 + peers.len()) {
        Err(NotReady::AwaitingPeers)
    } else {
        Ok(())
    }
}
