//! A snapshot of the cluster, from which the page, the metrics and the beans of a NameNode are built.

use crate::history::Change;
use crate::options::Member;
use hadal_proto::admin::{DatanodeState, DatanodeStatus, JournalStats, NamenodeStats, NodeStatus};
use hadal_proto::client::FsStats;
use hadal_types::HaState;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// What a NameNode reports about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Own {
    pub(crate) status: NodeStatus,
    pub(crate) stats: NamenodeStats,
    /// What safe mode is waiting for; empty when it is off.
    pub(crate) safe_mode: String,
    /// What is wrong; empty when nothing is.
    pub(crate) trouble: String,
}

/// The DataNodes, as the NameNode sees them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Report {
    pub(crate) stats: FsStats,
    pub(crate) nodes: Vec<DatanodeStatus>,
}

/// Why there is nothing from the NameNode itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Absent {
    /// It is loading its namespace.
    Starting(String),
    /// It does not answer.
    Silent(String),
}

impl Absent {
    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Starting(reason) | Self::Silent(reason) => reason,
        }
    }
}

/// Another node with its last answer, or the reason why it did not answer.
#[derive(Clone, Debug)]
pub(crate) struct Seen<T> {
    pub(crate) member: Member,
    pub(crate) answer: Result<T, String>,
}

/// The last answers of all nodes, put together.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// This NameNode.
    pub(crate) member: Member,
    pub(crate) own: Result<Own, Absent>,
    pub(crate) report: Arc<Report>,
    /// The active NameNode, as far as this one knows; empty when there is none.
    pub(crate) active: String,
    /// The other NameNodes.
    pub(crate) peers: Vec<Seen<HaState>>,
    pub(crate) journalnodes: Vec<Seen<JournalStats>>,
    pub(crate) changes: Vec<Change>,
}

impl Snapshot {
    pub(crate) fn state(&self) -> HaState {
        let own = self.own.as_ref();
        own.map_or(HaState::Initializing, |own| own.status.state)
    }
}

/// The number of DataNodes in one of these states.
pub(crate) fn count_in(nodes: &[DatanodeStatus], states: &[DatanodeState]) -> u64 {
    let nodes = nodes.iter();
    nodes.filter(|node| states.contains(&node.state)).count() as u64
}

/// The number of DataNodes that are dead.
pub(crate) fn count_dead(nodes: &[DatanodeStatus]) -> u64 {
    count_in(
        nodes,
        &[DatanodeState::Dead, DatanodeState::DeadInMaintenance],
    )
}

/// Milliseconds since 1970.
pub(crate) fn wall_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}
