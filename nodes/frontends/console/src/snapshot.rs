//! The cluster snapshot from which a NameNode's web UI, metrics, and JMX beans are built.

use crate::history::Change;
use crate::options::{Member, Profile};
use hadal_failover::zone_check::ZoneOutlook;
use hadal_health::Assessment;
use hadal_health::survey::{self, Nameservice, Survey};
pub(crate) use hadal_http::wall_ms;
use hadal_proto::admin::{
    DatanodeState, DatanodeStatus, Diagnosis, JournalStats, NamenodeStats, NodeStatus,
};
use hadal_proto::client::FsStats;
use hadal_types::HaState;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The state that a NameNode reports about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LocalState {
    pub(crate) status: NodeStatus,
    pub(crate) stats: NamenodeStats,
    /// What safe mode is waiting for, or empty if safe mode is off.
    pub(crate) safe_mode: String,
    pub(crate) diagnosis: Diagnosis,
}

/// The NameNode's view of the DataNodes.
#[derive(Clone, Default, Debug)]
pub(crate) struct Report {
    pub(crate) stats: FsStats,
    pub(crate) nodes: Vec<DatanodeStatus>,
    /// The IDs of the decommissioned DataNodes, because the state of a dead node does not show
    /// that. Filled in only on the active NameNode.
    pub(crate) decommissioned: BTreeSet<String>,
}

impl Report {
    /// Returns whether a DataNode is both decommissioned and dead, which needs no attention.
    pub(crate) fn is_retired(&self, node: &DatanodeStatus) -> bool {
        node.state == DatanodeState::Dead && self.decommissioned.contains(&node.name)
    }
}

/// The reason the NameNode's own state is unavailable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Unavailable {
    /// The NameNode is loading its namespace.
    Starting(String),
    /// The NameNode is not responding.
    Unresponsive(String),
}

impl Unavailable {
    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Starting(reason) | Self::Unresponsive(reason) => reason,
        }
    }
}

/// Another node and its last response, or the reason it did not respond.
#[derive(Clone, Debug)]
pub(crate) struct PollResult<T> {
    pub(crate) member: Member,
    pub(crate) reply: Result<T, String>,
}

/// The combined latest responses from all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// This NameNode.
    pub(crate) member: Member,
    pub(crate) profile: Profile,
    pub(crate) local: Result<LocalState, Unavailable>,
    pub(crate) report: Arc<Report>,
    /// The NameNode that the local NameNode believes to be active, or empty if there is none.
    pub(crate) active: String,
    /// The other NameNodes.
    pub(crate) peers: Vec<PollResult<HaState>>,
    pub(crate) journalnodes: Vec<PollResult<JournalStats>>,
    pub(crate) changes: Vec<Change>,
    /// This nameservice, as `hadal status` would find it. `None` until every node has been polled.
    /// While another NameNode is active, only the web UI's snapshots have it.
    pub(crate) survey: Option<Survey>,
    /// The verdict on `survey`.
    pub(crate) health: Option<Assessment>,
}

impl Snapshot {
    fn nameservice(&self) -> Option<&Nameservice> {
        self.survey.as_ref()?.nameservices.first()
    }

    /// Returns what the active NameNode knows about the DataNodes and the load.
    pub(crate) fn active_report(&self) -> Option<&survey::Report> {
        self.nameservice()?.report()
    }

    /// Like [`Self::active_report`], but only if this NameNode is the active one.
    pub(crate) fn own_report(&self) -> Option<&survey::Report> {
        self.active_report()
            .filter(|_| self.state() == HaState::Active)
    }

    /// Returns `None` without availability zones, or without an active NameNode.
    pub(crate) fn zone_outlook(&self) -> Option<ZoneOutlook<'_>> {
        self.nameservice()?.zone_outlook()
    }

    pub(crate) fn state(&self) -> HaState {
        let local = self.local.as_ref();
        local.map_or(HaState::Initializing, |local| local.status.state)
    }
}

/// Counts the DataNodes that are in any of these states.
pub(crate) fn count_in(nodes: &[DatanodeStatus], states: &[DatanodeState]) -> u64 {
    let nodes = nodes.iter();
    nodes.filter(|node| states.contains(&node.state)).count() as u64
}

/// Counts the dead DataNodes.
pub(crate) fn count_dead(nodes: &[DatanodeStatus]) -> u64 {
    count_in(
        nodes,
        &[DatanodeState::Dead, DatanodeState::DeadInMaintenance],
    )
}

/// Returns whether the counts of missing and under-replicated blocks, and of damaged groups, mean
/// anything. A NameNode that has not counted them sends zeros.
pub(crate) fn knows_redundancy(stats: &NamenodeStats) -> bool {
    stats.inventory.is_some_and(|it| it.knows_redundancy)
}
