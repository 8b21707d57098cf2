//! Tracks DataNodes that send heartbeats but cannot do all of their work, and gives each DataNode a
//! list of peers to probe for connectivity.

use super::{Datanode, Flag, Registry};
use crate::schedule::Schedule;
use crate::status::Status;
use alloc::vec::Vec;
use hadal_proto::datanode::{Heartbeat, Impairment, PROBED_PEERS_MAX, Peer, StorageReport};
use hadal_proto::edit::PipelineMember;

/// The maximum number of candidate nodes examined when choosing each peer. This bounds the cost of
/// a heartbeat.
const CANDIDATES_MAX: usize = 8;
/// The maximum number of isolated nodes that a heartbeat response lists.
const ISOLATED_LISTED_MAX: usize = 16;

impl Datanode {
    /// Returns whether the node reports that it cannot reach any other DataNode.
    pub(crate) fn is_isolated(&self) -> bool {
        let mut impairments = self.impairments.iter();
        impairments.any(|it| matches!(it, Impairment::Isolated { .. }))
    }

    pub(crate) fn has_hung_volume(&self) -> bool {
        let mut impairments = self.impairments.iter();
        impairments.any(|it| matches!(it, Impairment::HungVolume { .. }))
    }
}

impl Registry {
    /// Returns whether reads from the storage hang.
    pub(crate) fn is_unreadable(&self, storage: u32) -> bool {
        self.storage(storage).unreadable_since.is_some()
    }

    /// Returns whether the storage's replicas can be copied to other DataNodes.
    pub(crate) fn can_be_source(&self, storage: u32) -> bool {
        !self.is_unreadable(storage) && !self.owner(storage).is_isolated()
    }

    /// Returns whether a pipeline member has a storage that is treated as lost only because it
    /// hangs. All of the member's storages are checked, because the DataNode chooses where a
    /// replica goes.
    pub(crate) fn has_written_off_storage(&self, member: &PipelineMember) -> bool {
        let node = self.find(member.datanode);
        node.is_some_and(|node| self.node(node).alive && self.has_hidden_replicas(node))
    }

    /// Returns whether a DataNode has a hung volume whose replicas are not in the block map, because
    /// it has hung for too long or since before the DataNode started.
    fn has_hidden_replicas(&self, node: u32) -> bool {
        self.node(node).impairments.iter().any(|it| {
            matches!(it, Impairment::HungVolume { storage, .. }
                if self.find_storage(node, *storage).is_none_or(|it| self.storage(it).lost))
        })
    }

    /// Records the impairments in a heartbeat, and returns the heartbeat's storage reports. A
    /// storage that has been unreadable for the dead interval is marked as failed, so that its
    /// blocks are re-replicated. The storage is used again as soon as it recovers.
    pub(crate) fn note_impairments(
        &mut self,
        status: &Status,
        schedule: &mut Schedule,
        node: u32,
        heartbeat: &Heartbeat,
    ) -> Vec<StorageReport> {
        self.node_mut(node)
            .impairments
            .clone_from(&heartbeat.impairments);
        let mut reports = heartbeat.storages.clone();
        for report in &mut reports {
            let Some(storage) = self.find_storage(node, report.storage) else {
                continue;
            };
            let reads_hang = heartbeat.impairments.iter().any(|it| {
                matches!(it, Impairment::HungVolume { storage, reads_hang: true, .. } if *storage == report.storage)
            });
            if !reads_hang && self.is_unreadable(storage) {
                schedule.request_recheck(storage, 0);
            }
            let since = &mut self.storage_mut(storage).unreadable_since;
            *since = reads_hang.then(|| since.unwrap_or(status.now()));
            report.failed |= since.is_some_and(|since| {
                status.now().ms_since(since) >= status.config().dead_interval_ms
            });
        }
        reports
    }

    /// Returns the peers for a heartbeat response to `node`. The sample is spread over the whole
    /// cluster, so that one unreachable rack does not make the node believe that it is isolated.
    pub(crate) fn peers_for(&self, status: &Status, node: u32) -> Vec<Peer> {
        let (alive, isolated) = (&self.alive, self.with_flag(Flag::Isolated));
        let own = alive.binary_search(&node).unwrap_or_default();
        let is_peer = |other: &u32| {
            let entry = self.node(*other);
            // Omit nodes that have stopped. A DataNode that cannot reach its peers stalls its
            // failed pipelines while it waits to see whether those peers still send heartbeats.
            *other != node
                && entry.alive
                && !entry.stale
                && !entry.disconnected
                && !entry.restart.is_announced
        };
        let mut chosen: Vec<u32> = Vec::new();
        for part in 0..PROBED_PEERS_MAX {
            let start = own + 1 + part * alive.len() / PROBED_PEERS_MAX;
            let candidates = start..start + CANDIDATES_MAX.min(alive.len());
            let found = candidates.map(|at| alive[at % alive.len()]).find(|other| {
                is_peer(other) && !isolated.contains(*other) && !chosen.contains(other)
            });
            chosen.extend(found);
        }
        let isolated = isolated.iter().filter(is_peer);
        chosen.extend(isolated.take(ISOLATED_LISTED_MAX));
        let describe = |other: u32| {
            let entry = self.node(other);
            Peer {
                uuid: entry.uuid,
                name: entry.name.clone(),
                address: entry.address,
                silent_ms: status.now().ms_since(entry.last_heartbeat),
                is_isolated: entry.is_isolated(),
                has_hung_volume: entry.has_hung_volume(),
            }
        };
        chosen.into_iter().map(describe).collect()
    }
}
