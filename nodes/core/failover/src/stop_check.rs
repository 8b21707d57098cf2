//! Decides whether a nameservice keeps serving without some of its NameNodes and JournalNodes.
//!
//! Only the nodes that would remain matter. A node that seems to be down gets no exemption, because
//! the caller may merely be unable to reach it.

use alloc::string::String;
use hadal_types::HaState;
use thiserror::Error;

/// Why nodes must not be stopped.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Obstacle {
    #[error(
        "the journal would lose its quorum: {ready} of {total} JournalNodes would be left ready"
    )]
    Quorum { ready: usize, total: usize },
    #[error("no NameNode would be left that is active or ready to take over")]
    LastNamenode,
    #[error(
        "{standby} would not take over, because ha.automatic is off; run `hadal haadmin -failover' first"
    )]
    ManualFailover { standby: String },
}

/// A healthy, ready NameNode that would keep running.
#[derive(Clone, Copy, Debug)]
pub struct Survivor<'a> {
    /// The node ID.
    pub id: &'a str,
    /// Its current role.
    pub state: HaState,
    /// Its `ha.automatic`.
    pub is_automatic: bool,
}

/// Checks that `ready` remaining JournalNodes are enough for a journal of `total`.
pub fn check_journalnodes(ready: usize, total: usize) -> Result<(), Obstacle> {
    (2 * ready > total)
        .then_some(())
        .ok_or(Obstacle::Quorum { ready, total })
}

/// Checks that one of `survivors` is active, or would become active without an operator.
pub fn check_namenodes<'a>(
    survivors: impl IntoIterator<Item = Survivor<'a>>,
) -> Result<(), Obstacle> {
    let mut obstacle = Obstacle::LastNamenode;
    for survivor in survivors {
        match survivor.state {
            HaState::Active => return Ok(()),
            HaState::Standby if survivor.is_automatic => return Ok(()),
            HaState::Standby => {
                obstacle = Obstacle::ManualFailover {
                    standby: survivor.id.into(),
                }
            }
            HaState::Observer | HaState::Initializing => {}
        }
    }
    Err(obstacle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_journalnodes_are_not_a_quorum() {
        let needed = |total| (0..=total).find(|ready| check_journalnodes(*ready, total).is_ok());
        assert_eq!([1, 3, 4, 5].map(needed), [1, 2, 3, 3].map(Some));
    }

    #[test]
    fn observers_and_manual_standbys_do_not_take_over() {
        let suffices = |state, is_automatic| {
            check_namenodes([Survivor {
                id: "nn2",
                state,
                is_automatic,
            }])
            .is_ok()
        };
        assert!(suffices(HaState::Active, false) && suffices(HaState::Standby, true));
        assert!(!suffices(HaState::Standby, false) && !suffices(HaState::Observer, true));
    }
}
