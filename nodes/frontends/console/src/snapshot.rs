//! The cluster snapshot from which a NameNode's web UI, metrics, and JMX beans are built.

use crate::history::Change;
use crate::options::{Member, Profile};
use hadal_failover::stop_check::Survivor;
use hadal_failover::zone_check::{self, Duty, ZoneOutlook};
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
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Report {
    pub(crate) stats: FsStats,
    pub(crate) nodes: Vec<DatanodeStatus>,
    /// The IDs of the decommissioned DataNodes, because the state of a dead node does not show
    /// that. Filled in only on the active NameNode, and only if a node is dead or in a zone.
    pub(crate) decommissioned: BTreeSet<String>,
    /// Whether `nodes` may lack DataNodes that have been down since before the NameNode started.
    pub(crate) may_be_incomplete: bool,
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
    /// Fetched only by the active NameNode of a cluster with availability zones.
    pub(crate) diagnosis: Option<Diagnosis>,
}

/// `duty` learns whether the node is ready. Without a diagnosis, it may be, and its zone is unknown.
fn zone_member<'a>(
    member: &'a Member,
    diagnosis: Option<&'a Diagnosis>,
    duty: impl FnOnce(bool) -> Duty<'a>,
) -> zone_check::Member<'a> {
    zone_check::Member {
        id: &member.name,
        zone: diagnosis.and_then(|it| it.availability_zone.as_deref()),
        duty: duty(diagnosis.is_none_or(|it| it.problems.is_empty() && it.not_ready.is_empty())),
    }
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
}

impl Snapshot {
    /// Returns `None` without availability zones, or unless this NameNode is active.
    pub(crate) fn zone_outlook(&self) -> Option<ZoneOutlook<'_>> {
        let local = self.local.as_ref().ok();
        let local = local.filter(|it| it.status.state == HaState::Active)?;
        let is_automatic = local.stats.automatic_failover == Some(true);
        let peers = self.peers.iter();
        let peers = peers.map(|it| (&it.member, it.diagnosis.as_ref(), it.reply.as_ref().ok()));
        let own = (
            &self.member,
            Some(&local.diagnosis),
            Some(&local.status.state),
        );
        let namenodes = peers.chain([own]).map(|(member, diagnosis, state)| {
            let survivor = state.map(|&state| Survivor {
                id: &member.name,
                state,
                is_automatic,
            });
            zone_member(member, diagnosis, |is_ready| {
                Duty::Namenode(survivor.filter(|_| is_ready))
            })
        });
        let journalnodes = self.journalnodes.iter().map(|it| {
            zone_member(&it.member, it.diagnosis.as_ref(), |is_ready| {
                Duty::Journalnode(is_ready && it.reply.is_ok())
            })
        });
        let datanodes = self
            .report
            .nodes
            .iter()
            .filter(|it| !self.report.is_retired(it));
        ZoneOutlook::new(
            &local.stats,
            &Vec::from_iter(namenodes.chain(journalnodes)),
            datanodes.map(|it| (it.rack.as_str(), it.state)),
            self.report.may_be_incomplete,
        )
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
