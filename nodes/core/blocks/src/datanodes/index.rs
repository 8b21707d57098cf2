//! The sets and totals that answer questions about the cluster without visiting its DataNodes.
//!
//! After every change to a node, [`Registry::reindex`] derives the node's [`Summary`] from its
//! record, and applies the difference from the previous summary.

use super::admin::Standing;
use super::sets::{NodeSet, RoomIndex};
use super::{Datanode, Health, Registry, Storage};
use crate::schedule::{Space, Urgency};
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::storage::StorageType;

pub(super) const TYPES: usize = StorageType::ALL.len();
/// Transfer capacity is measured in parts, and a full-size transfer uses this many. Transfers of
/// small blocks use fewer.
pub(crate) const COPY_PARTS: u32 = 16;
/// How much larger a DataNode's window is for receiving than for sending. Targets are chosen at
/// random, so equal windows would often leave a source waiting.
const RECEIVE_WINDOW_FACTOR: u32 = 2;

/// A property by which DataNodes are indexed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flag {
    /// Live or dead, but not replaced by another node.
    Known,
    Alive,
    Stale,
    /// Is in service, but not on the roster yet.
    Unlisted,
    /// Has announced a restart and is not back yet. May have been declared dead since.
    Restarting,
    HasVolume,
    HasHungVolume,
    /// Is decommissioning or decommissioned.
    Decommission,
    /// Is in or entering maintenance.
    Maintenance,
    /// Has outstanding transfers to send.
    Sending,
}

/// A quantity that is summed over DataNodes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Total {
    // These cover the working storages of live nodes.
    Capacity,
    Used,
    Remaining,
    Unreported,
    ContentStale,
    // These cover live nodes.
    Streams,
    AdoptedReplicas,
    HeldBytes,
    UnfinalizedImports,
    // These count the nodes, live or dead, that may have replicas with such a standing.
    Leaving,
    Maintained,
}

const FLAGS: usize = Flag::Sending as usize + 1;
const TOTALS: usize = Total::Maintained as usize + 1;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Position {
    rack: u32,
    host: IpAddr,
    is_in_service: bool,
}

/// What one DataNode currently contributes to the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Summary {
    /// `None` if the node is dead.
    position: Option<Position>,
    /// The number of working storages.
    volumes: u32,
    /// Whether the node is in service, responsive and connected.
    is_available: bool,
    /// The health, and the health for placement, which is better while a slow disk is on trial.
    health: Option<(Health, Health)>,
    flags: [bool; FLAGS],
    totals: [u64; TOTALS],
    /// Indexed by [`Space`] and storage type.
    rooms: [[Option<u64>; TYPES]; 2],
}

#[derive(Debug, Default)]
pub(super) struct Index {
    flags: [NodeSet; FLAGS],
    with_health: [NodeSet; Health::ALL.len()],
    worse_than: [NodeSet; Health::ALL.len()],
    /// These are wide, so that no report can make them overflow.
    totals: [u128; TOTALS],
    rooms: [[RoomIndex; TYPES]; 2],
    full_senders: [NodeSet; Urgency::ALL.len()],
    full_receivers: [NodeSet; Urgency::ALL.len()],
    /// The average number of open block streams per live DataNode, as of the last round.
    average_streams: f64,
    /// See [`Registry::take_openings`].
    has_openings: bool,
}

/// Adds a node to a sorted list, or removes it.
pub(super) fn set_listed(list: &mut Vec<u32>, node: u32, is_listed: bool) {
    match (list.binary_search(&node), is_listed) {
        (Err(at), true) => list.insert(at, node),
        (Ok(at), false) => _ = list.remove(at),
        _ => unreachable!("the index has lost track of DataNode {node}"),
    }
}

impl Datanode {
    pub(crate) fn health(&self) -> Health {
        self.summary.health.map_or(Health::Dead, |it| it.0)
    }
}

impl Registry {
    pub(crate) fn with_health(&self, health: Health) -> &NodeSet {
        &self.index.with_health[health as usize]
    }

    /// Returns the DataNodes that placement must skip if it accepts nothing worse than `health`.
    pub(crate) fn worse_than(&self, health: Health) -> &NodeSet {
        &self.index.worse_than[health as usize]
    }

    pub(crate) fn with_flag(&self, flag: Flag) -> &NodeSet {
        &self.index.flags[flag as usize]
    }

    pub(crate) fn total(&self, total: Total) -> u64 {
        u64::try_from(self.index.totals[total as usize]).unwrap_or(u64::MAX)
    }

    /// Returns the room on the live DataNodes that are in service.
    pub(crate) fn rooms(&self, space: Space, storage_type: StorageType) -> &RoomIndex {
        &self.index.rooms[space as usize][storage_type as usize]
    }

    /// Returns the DataNodes whose windows for outgoing transfers are full.
    pub(crate) fn full_senders(&self, urgency: Urgency) -> &NodeSet {
        &self.index.full_senders[urgency as usize]
    }

    /// Returns the DataNodes whose windows for incoming transfers are full.
    pub(crate) fn full_receivers(&self, urgency: Urgency) -> &NodeSet {
        &self.index.full_receivers[urgency as usize]
    }

    /// Returns whether stuck blocks have had a new chance since the last call: a DataNode or a
    /// volume has become available, or the last content-stale storage has reported.
    pub(crate) fn take_openings(&mut self) -> bool {
        core::mem::take(&mut self.index.has_openings)
    }

    /// Returns the size in bytes of the largest block that a storage can accept.
    pub(crate) fn room(&self, storage: &Storage, space: Space) -> Option<u64> {
        let mut room = (!storage.lost).then(|| storage.free())?;
        if space == Space::Spare {
            let percent = u64::from(self.config.move_reserve_percent);
            let reserve = (storage.report.capacity / 100).saturating_mul(percent);
            let free = room.saturating_sub(self.node(storage.node).incoming.bytes());
            // Even a small storage keeps room for one more block of the same size.
            room = free.checked_sub(reserve)?.min(free / 2);
        }
        Some(room / self.config.min_free_blocks.max(1))
    }

    /// Updates what depends on a comparison of all DataNodes. Call this once per round.
    pub(crate) fn compare_nodes(&mut self) {
        if cfg!(debug_assertions) {
            for node in 0..self.nodes.len() as u32 {
                let before = self.node(node).summary;
                self.reindex(node);
                assert_eq!(before, self.node(node).summary, "a change was not indexed");
            }
        }
        self.index.average_streams =
            self.total(Total::Streams) as f64 / self.alive.len().max(1) as f64;
        for node in 0..self.nodes.len() as u32 {
            let health = self.node(node).health();
            // Most nodes stay healthy, and this avoids visiting their storages.
            if health != Health::Good || self.is_busy(node) {
                self.reindex_health(node);
            }
        }
        self.compare_racks();
    }

    /// Like [`Self::reindex`], if the node has only become more or less busy or slow.
    pub(super) fn reindex_health(&mut self, node: u32) {
        let health = self.assess(node, Storage::is_slow);
        let for_placement = match health {
            Health::Slow => self.assess(node, Storage::is_avoided),
            _ => health,
        };
        let new = (health, for_placement);
        if self.node_mut(node).summary.health.replace(new) != Some(new) {
            for level in Health::ALL {
                self.index.with_health[level as usize].set(node, health == level);
                self.index.worse_than[level as usize].set(node, for_placement > level);
            }
        }
    }

    pub(super) fn is_busy(&self, node: u32) -> bool {
        let limit = self.config.load_factor * (self.index.average_streams + 1.0);
        f64::from(self.node(node).streams) + 1.0 > limit
    }

    fn set_flag(&mut self, node: u32, flag: Flag, is_set: bool) {
        self.node_mut(node).summary.flags[flag as usize] = is_set;
        self.index.flags[flag as usize].set(node, is_set);
    }

    /// Updates the index after any change to a DataNode or its storages.
    pub(crate) fn reindex(&mut self, node: u32) {
        self.reindex_health(node);
        let entry = self.node(node);
        let standing = entry.admin_state.standing();
        let (old, new) = (entry.summary, self.summarize(node));
        for (flag, is_set) in [
            (Flag::Alive, entry.alive),
            (Flag::Stale, entry.alive && entry.is_stale()),
            (
                Flag::Unlisted,
                entry.alive && !entry.is_leaving() && !self.roster.contains(&entry.name),
            ),
            (Flag::Restarting, entry.restart.is_announced),
            (Flag::HasVolume, new.volumes > 0),
            (Flag::HasHungVolume, entry.has_hung_volume()),
            (Flag::Decommission, standing == Standing::Leaving),
            (Flag::Maintenance, standing == Standing::Maintenance),
        ] {
            self.set_flag(node, flag, is_set);
        }
        let summary = &mut self.node_mut(node).summary;
        *summary = Summary {
            flags: summary.flags,
            ..new
        };
        for (at, total) in self.index.totals.iter_mut().enumerate() {
            *total = *total + u128::from(new.totals[at]) - u128::from(old.totals[at]);
        }
        if old.position != new.position {
            self.set_position(node, old.position, false);
            self.set_position(node, new.position, true);
        }
        let is_new = !old.is_available || old.position != new.position || old.volumes < new.volumes;
        let was_content_stale = old.totals[Total::ContentStale as usize] > 0;
        self.index.has_openings |= (new.is_available && is_new)
            || (was_content_stale && self.total(Total::ContentStale) == 0);
        self.reindex_rooms(node);
        self.reindex_windows(node);
    }

    /// A failover waits for this, so it adjusts one total instead of reindexing every DataNode.
    pub(super) fn mark_all_content_stale(&mut self) {
        for storage in &mut self.storages {
            storage.content_stale = true;
        }
        let at = Total::ContentStale as usize;
        self.index.totals[at] = 0;
        for node in &mut self.nodes {
            node.summary.totals[at] = node.summary.volumes.into();
            self.index.totals[at] += u128::from(node.summary.volumes);
        }
    }

    pub(super) fn set_known(&mut self, node: u32, is_known: bool) {
        self.set_flag(node, Flag::Known, is_known);
        self.reindex(node);
    }

    /// Returns a node's new summary, except for its flags and rooms.
    fn summarize(&self, node: u32) -> Summary {
        let entry = self.node(node);
        let (mut totals, mut volumes) = ([0_u64; TOTALS], 0);
        let mut add = |total: Total, amount: u64| {
            totals[total as usize] = totals[total as usize].saturating_add(amount);
        };
        add(
            Total::Leaving,
            entry.may_have_standing(Standing::Leaving).into(),
        );
        add(
            Total::Maintained,
            entry.may_have_standing(Standing::Maintenance).into(),
        );
        if entry.alive {
            add(Total::Streams, entry.streams.into());
            if let Some(adopted) = entry.adopted {
                add(Total::AdoptedReplicas, adopted.replicas);
                add(Total::HeldBytes, adopted.held_bytes);
                add(Total::UnfinalizedImports, u64::from(!adopted.is_finalized));
            }
            let storages = entry.storages.iter().map(|it| self.storage(*it));
            for storage in storages.filter(|it| !it.lost) {
                volumes += 1;
                add(Total::Capacity, storage.report.capacity);
                add(Total::Used, storage.report.pool_used);
                add(Total::Remaining, storage.report.remaining);
                add(Total::Unreported, u64::from(!storage.reported));
                add(Total::ContentStale, storage.content_stale.into());
            }
        }
        let is_in_service = entry.alive && !entry.is_leaving();
        Summary {
            position: entry.alive.then_some(Position {
                rack: entry.rack,
                host: entry.address.ip(),
                is_in_service,
            }),
            volumes,
            is_available: is_in_service && entry.is_responsive(),
            totals,
            ..entry.summary
        }
    }

    fn set_position(&mut self, node: u32, position: Option<Position>, is_there: bool) {
        let Some(position) = position else { return };
        set_listed(&mut self.alive, node, is_there);
        let on_host = self.by_host.entry(position.host).or_default();
        set_listed(on_host, node, is_there);
        if on_host.is_empty() {
            self.by_host.remove(&position.host);
        }
        self.racks
            .set_member(position.rack, node, position.is_in_service, is_there);
    }

    /// Like [`Self::reindex`], if only the space that is reserved on the node has changed.
    pub(super) fn reindex_rooms(&mut self, node: u32) {
        let entry = self.node(node);
        let mut rooms = [[None; TYPES]; 2];
        if entry.alive && !entry.is_leaving() {
            for storage in entry.storages.iter().map(|it| self.storage(*it)) {
                for space in [Space::Free, Space::Spare] {
                    let room = &mut rooms[space as usize][storage.report.storage_type as usize];
                    *room = self.room(storage, space).max(*room);
                }
            }
        }
        let old = core::mem::replace(&mut self.node_mut(node).summary.rooms, rooms);
        for (at, index) in self.index.rooms.as_flattened_mut().iter_mut().enumerate() {
            index.replace(node, old.as_flattened()[at], rooms.as_flattened()[at]);
        }
    }

    /// Like [`Self::reindex`], if only the load from the node's transfers has changed.
    pub(super) fn reindex_windows(&mut self, node: u32) {
        let entry = self.node(node);
        let (sending, receiving) = (entry.sending, entry.receiving / RECEIVE_WINDOW_FACTOR);
        let quarter = entry.summary.volumes * COPY_PARTS / 4;
        for urgency in Urgency::ALL {
            let window = match urgency {
                Urgency::Critical => self.config.max_transfers_hard.saturating_mul(4 * quarter),
                Urgency::Repair => self.config.max_transfers.saturating_mul(4 * quarter),
                Urgency::Upkeep => self.config.max_transfers.saturating_mul(3 * quarter),
                Urgency::Move => self.config.max_transfers.saturating_mul(2 * quarter),
            };
            // The last transfer may overshoot the window. If every transfer had to fit, small
            // blocks would take any capacity as soon as it became free, and large ones would starve.
            self.index.full_senders[urgency as usize].set(node, sending >= window);
            self.index.full_receivers[urgency as usize].set(node, receiving >= window);
        }
        self.set_flag(node, Flag::Sending, sending > 0);
    }
}
