//! Decommissioning and maintenance (HDFS's `DatanodeAdminManager`).
//!
//! A DataNode that is being *decommissioned* receives no new replicas. Its replicas can still be
//! read and copied, but they no longer count toward a block's replication. Decommissioning finishes
//! when a complete pass over the node's blocks finds that each one is fully replicated on other
//! DataNodes. Open blocks need only minimum replication. Data that survives the loss of a zone must
//! still do so without the node, unless the other zones have no room for it.
//!
//! A DataNode that is *entering maintenance* does not receive new replicas either. It is in
//! maintenance once each of its blocks has `maintenance_min_replication` replicas on in-service
//! DataNodes. The node can then be stopped until its maintenance ends. Its replicas count as
//! present whether the node is dead or alive, so no further copies are made.

use crate::api::{BlockEvent, StoredBlock};
use crate::datanodes::{AdminState, Datanode, Registry, Standing, WantedState};
use crate::departures::{DepartureKind, Departures};
use crate::editor::Editor;
use crate::groups::{awaits_spare, group_awaits_zone, is_group_served};
use crate::map::partition_at;
use crate::reader::Reader;
use crate::recovery::absent_members;
use crate::reports::Reports;
use crate::schedule::{Budget, NODES_PER_STEP, Space};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::admin::Absence;
use hadal_types::{BlockId, InodeId, mix, unmix};

/// Maximum number of example blocks recorded for a DataNode that cannot leave service yet.
const BLOCKERS_MAX: usize = 5;
/// Maximum number of DataNodes whose blocks are sampled before a decommissioning starts.
const SAMPLED_NODES_MAX: usize = 8;

/// A block that prevents a DataNode from finishing decommissioning or entering maintenance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockingBlock {
    /// The block as recorded in the block map.
    pub stored: StoredBlock,
    /// The number of readable replicas on in-service DataNodes.
    pub in_service: usize,
    /// The number of replicas required on in-service DataNodes.
    pub needed: usize,
    /// Whether the block or its group has yet to be copied to another availability zone.
    pub awaits_zone: bool,
}

/// The reason why some DataNodes could never finish decommissioning.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Shortage {
    /// Too few DataNodes would be left in service.
    Nodes {
        /// A file that needs more, or `None` if no DataNode would be left at all.
        file: Option<InodeId>,
        /// The file's replication factor, or the width of its group.
        needed: usize,
        /// The number of live DataNodes that would be left.
        left: usize,
    },
    /// The other DataNodes have too little space.
    Space {
        /// The bytes to copy.
        needed: u64,
        /// The bytes available.
        left: u64,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Decommission {
    /// DataNodes whose replicas are being recounted.
    recounts: VecDeque<u32>,
    /// DataNodes that are leaving service and still need to be checked in this round.
    checks: VecDeque<u32>,
}

impl Decommission {
    pub(crate) fn recounts(&self) -> usize {
        self.recounts.len()
    }

    pub(crate) fn has_checks(&self) -> bool {
        !self.checks.is_empty()
    }

    /// Applies the lists to one DataNode.
    pub(crate) fn apply_exclusion(
        &mut self,
        editor: &mut Editor<'_>,
        reports: &mut Reports,
        departures: &mut Departures,
        node: u32,
    ) {
        let wanted = editor.nodes.wanted_state(editor.now(), node);
        self.set_admin_state(editor, reports, departures, node, wanted);
    }

    /// Moves a DataNode toward the requested state. Its blocks are then recounted incrementally.
    fn set_admin_state(
        &mut self,
        editor: &mut Editor<'_>,
        reports: &mut Reports,
        departures: &mut Departures,
        node: u32,
        wanted: WantedState,
    ) {
        let before = editor.nodes.node(node).admin_state;
        if !editor.nodes.change_admin_state(node, wanted) {
            return;
        }
        let entry = editor.nodes.node(node);
        let (admin_state, alive) = (entry.admin_state, entry.alive);
        let (datanode, name) = (entry.uuid, entry.name.clone());
        self.recounts.push_back(node);
        if admin_state == AdminState::Normal && editor.nodes.has_multiple_racks() {
            // Groups that crowd a rack may have somewhere to go now.
            editor.groups.review_all();
        }
        if admin_state == AdminState::Decommissioned {
            editor
                .events
                .push(BlockEvent::Decommissioned { datanode, name });
        }
        // A dead node's replicas were kept only because the node was in maintenance, so remove them
        // now.
        if !alive && matches!(before, AdminState::InMaintenance { .. }) {
            departures.begin(editor, reports, node, DepartureKind::Datanode);
        }
    }

    /// Recounts the next batch of blocks on DataNodes whose state has changed.
    pub(crate) fn continue_recounts(
        &mut self,
        editor: &mut Editor<'_>,
        reports: &mut Reports,
        departures: &mut Departures,
        budget: &mut Budget,
    ) {
        while !budget.is_spent()
            && let Some(node) = self.recounts.front().copied()
        {
            recount_batch(editor, node, budget);
            if editor.nodes.node(node).recount.is_none() {
                self.recounts.pop_front();
                if editor.nodes.is_known(node) {
                    // The lists may have changed during the recount.
                    self.apply_exclusion(editor, reports, departures, node);
                }
            }
        }
    }

    /// Puts DataNodes back in service when their maintenance ends. Returns `false` if that needs
    /// another step.
    pub(crate) fn end_maintenance(
        &mut self,
        editor: &mut Editor<'_>,
        reports: &mut Reports,
        departures: &mut Departures,
    ) -> bool {
        if editor.nodes.maintained() == 0 {
            return true;
        }
        // Each node that returns starts a recount.
        let limit = self.recounts.len() + NODES_PER_STEP;
        for node in 0..editor.nodes.all().len() as u32 {
            if self.recounts.len() == limit {
                return false;
            }
            let until = editor.nodes.node(node).admin_state.until();
            if until.is_some_and(|until| until <= editor.now()) {
                self.set_admin_state(editor, reports, departures, node, WantedState::InService);
            }
        }
        true
    }

    /// Starts a round of checks. For each DataNode that is leaving service, the round runs until it
    /// finds a block that needs more replicas, or until the end of the pass.
    pub(crate) fn begin_checks(&mut self, nodes: &Registry) {
        if nodes.leaving() == 0 || !self.checks.is_empty() {
            return;
        }
        let alive = nodes.alive().iter().copied();
        self.checks = alive
            .filter(|node| nodes.node(*node).is_leaving())
            .collect();
    }

    pub(crate) fn continue_checks(&mut self, editor: &mut Editor<'_>, budget: &mut Budget) {
        while !budget.is_spent()
            && let Some(node) = self.checks.front().copied()
        {
            if !check_batch(editor, node, budget) {
                self.checks.pop_front();
            }
        }
    }
}

fn recount_batch(editor: &mut Editor<'_>, node: u32, budget: &mut Budget) {
    let entry = editor.nodes.node(node);
    let Some(recount) = entry.recount else { return };
    let at = partition_at(recount.next);
    let (keys, next) = editor
        .map()
        .scan_storages(&entry.storages, recount.next, budget);
    let before = editor
        .map()
        .partition(at)
        .sum_counters(&keys, &editor.view());
    editor.nodes.advance_recount(node, next);
    if keys.is_empty() {
        return;
    }
    editor.with_partition(at, |partition, cx| {
        partition.recount(keys, before, cx);
    });
}

/// Checks a batch of blocks on a DataNode that is leaving service. Returns whether there is
/// more to check in this round.
fn check_batch(editor: &mut Editor<'_>, node: u32, budget: &mut Budget) -> bool {
    let entry = editor.nodes.node(node);
    let (AdminState::Decommissioning { next: from, clean }
    | AdminState::EnteringMaintenance {
        next: from, clean, ..
    }) = entry.admin_state
    else {
        return false;
    };
    let until = entry.admin_state.until();
    // Until the node has reported, its blocks are unknown and it would appear to have none.
    let has_reported = editor.nodes.has_reported(node);
    if !entry.alive || entry.recount.is_some() || !has_reported {
        return false;
    }
    let (keys, next) = editor.map().scan_node(editor.nodes, node, from, budget);
    let under_replicated = keys.into_iter().filter_map(|key| {
        let partition = editor.map().partition(partition_at(key));
        let shortfall = partition.shortfall(key, until.is_some(), &editor.view());
        let lacks_spare = || until.is_none() && awaits_spare(editor.reader(), unmix(key));
        let lacks_zone = || {
            (until.is_none() && awaits_zone(editor.reader(), unmix(key))).then(|| {
                let count = partition.in_service_replicas(key, &editor.view()).len();
                (count, count)
            })
        };
        let (in_service, needed) = shortfall
            .or_else(|| lacks_spare().then_some((1, 2)))
            .or_else(lacks_zone)?;
        let is_decodable = until.is_some()
            && editor.entry(unmix(key))?.is_member()
            && is_group_served(editor.reader(), unmix(key));
        (!is_decodable).then_some((unmix(key), in_service, needed))
    });
    let blockers: Vec<_> = under_replicated.take(BLOCKERS_MAX).collect();
    let is_blocked = !blockers.is_empty();
    let ready = clean && !is_blocked && next.is_none();
    // If a block is under-replicated, check this batch again in the next round. After the last
    // block, start a new pass.
    let (next, clean) = match next {
        _ if is_blocked => (from, false),
        Some(next) => (next, clean),
        None => (0, true),
    };
    let state = match until {
        None if ready => AdminState::Decommissioned,
        Some(until) if ready => AdminState::InMaintenance { until },
        None => AdminState::Decommissioning { next, clean },
        Some(until) => AdminState::EnteringMaintenance { next, clean, until },
    };
    editor.nodes.note_check(node, state, blockers);
    if ready {
        let entry = editor.nodes.node(node);
        let (datanode, name) = (entry.uuid, entry.name.clone());
        editor.events.push(match until {
            None => BlockEvent::Decommissioned { datanode, name },
            Some(_) => BlockEvent::InMaintenance { datanode, name },
        });
    }
    next > from
}

/// Returns whether a block survives the loss of a zone only because of DataNodes that are being
/// decommissioned, and a copy would change that.
pub(crate) fn awaits_zone(reader: Reader<'_>, block: BlockId) -> bool {
    let (nodes, key, partition) = (reader.nodes, mix(block), reader.map.partition_of(block));
    if !nodes.has_zones() {
        return false;
    }
    let Some(entry) = reader.map.entry(block).filter(|it| it.is_complete()) else {
        return false;
    };
    if entry.is_member() {
        return group_awaits_zone(reader, block);
    }
    let goal = nodes.live_goal(entry.target());
    let zones = |replicas: &[u32]| nodes.attained(goal, replicas.iter().copied()).zones;
    let (staying, bytes) = (partition.spread(key, &reader.view()), entry.block().length);
    zones(&staying) < zones(&partition.live_replicas(key))
        && (0..nodes.zone_count() as u32).any(|zone| {
            staying.iter().all(|it| nodes.zone_of(*it) != Some(zone))
                && nodes.with_room_in_zone(zone, Space::Free, bytes).len() > 0
        })
}

pub(crate) fn is_entry_blocking_decommission(reader: Reader<'_>, block: BlockId) -> bool {
    let (key, view) = (mix(block), reader.view());
    let partition = reader.map.partition_of(block);
    let open = reader.map.open(block).into_iter();
    let mut known = open
        .flat_map(|open| {
            let reported = open.reported.iter().map(|replica| replica.storage);
            open.expected(reader.nodes).chain(reported)
        })
        .chain(partition.table().replicas(key));
    known.any(|storage| {
        let admin_state = reader.nodes.owner(storage).admin_state;
        matches!(admin_state, AdminState::Decommissioning { .. })
    }) && partition.shortfall(key, false, &view).is_some()
}

/// See [`crate::BlockManager::decommission_shortage`].
pub(crate) fn shortage(reader: Reader<'_>, leaving: &BTreeSet<u32>) -> Option<Shortage> {
    let nodes = reader.nodes;
    // Nodes in maintenance count, because they are expected back.
    let stays = |(at, node): &(u32, &Datanode)| {
        let standing = node.admin_state.standing();
        !leaving.contains(at)
            && (standing == Standing::Maintenance || node.alive && standing == Standing::InService)
    };
    let staying: Vec<u32> = nodes.known().filter(stays).map(|(at, _)| at).collect();
    let left = staying.len();
    if left == 0 {
        return Some(Shortage::Nodes {
            file: None,
            needed: 1,
            left,
        });
    }
    let sampled = leaving.len().min(SAMPLED_NODES_MAX);
    for node in leaving.iter().take(sampled) {
        let budget = &mut Budget::for_step().share(sampled);
        let mut next = Some(0);
        while let Some(from) = next
            && !budget.is_spent()
        {
            let keys;
            (keys, next) = reader.map.scan_node(nodes, *node, from, budget);
            for stored in keys.into_iter().filter_map(|key| reader.stored(unmix(key))) {
                let needed = match reader.groups.containing(stored.block.id) {
                    Some(group) => group.layout.members().count(),
                    None => stored.replication.into(),
                };
                if needed > left {
                    return Some(Shortage::Nodes {
                        file: Some(stored.inode),
                        needed,
                        left,
                    });
                }
            }
        }
    }
    let storages = |node: &u32| {
        let all = nodes
            .node(*node)
            .storages
            .iter()
            .map(|it| nodes.storage(*it));
        all.filter(|it| !it.lost)
    };
    let needed = leaving
        .iter()
        .flat_map(storages)
        .map(|it| it.report.used)
        .fold(0, u64::saturating_add);
    let left = staying
        .iter()
        .flat_map(storages)
        .map(|it| it.report.remaining)
        .fold(0, u64::saturating_add);
    (needed > left).then_some(Shortage::Space { needed, left })
}

/// The progress of [`crate::BlockManager::stranded_files`].
#[derive(Debug, Default)]
pub struct StrandedSearch {
    names: BTreeSet<String>,
    /// The live DataNodes as of the last step, in index order.
    alive: Vec<u32>,
    next: u64,
    found: BTreeMap<String, BlockId>,
    restarts: u32,
}

impl StrandedSearch {
    /// Returns how often a change in the cluster has made the search start over.
    #[must_use]
    pub fn restarts(&self) -> u32 {
        self.restarts
    }

    pub(crate) fn step(
        &mut self,
        reader: Reader<'_>,
        names: BTreeSet<String>,
        limit: usize,
    ) -> Option<BTreeMap<String, InodeId>> {
        let alive = reader.nodes.alive();
        // Any death can strand a block that the search has already passed.
        if names != self.names
            || self.alive.iter().any(|it| alive.binary_search(it).is_err())
            || self
                .found
                .iter()
                .any(|(name, id)| !needs(reader, *id, name))
        {
            *self = Self {
                names,
                restarts: self.restarts + u32::from(self.next > 0),
                ..Self::default()
            };
        }
        self.alive = alive.to_vec();
        for (count, (key, open)) in reader.map.open_blocks(self.next).enumerate() {
            if self.found.len() == self.names.len() {
                break;
            }
            if count == limit.max(1) {
                self.next = *key;
                return None;
            }
            for member in open.pipeline.iter() {
                if self.names.contains(&member.name) && needs(reader, unmix(*key), &member.name) {
                    self.found.entry(member.name.clone()).or_insert(unmix(*key));
                }
            }
        }
        let found = self.found.iter();
        let files = found.filter_map(|(name, id)| Some((name.clone(), reader.stored(*id)?.inode)));
        Some(files.collect())
    }
}

/// Returns whether an open block has to wait for a DataNode that is down, or for one of its disks.
fn needs(reader: Reader<'_>, id: BlockId, name: &str) -> bool {
    let absent = absent_members(reader, id);
    let Some(absent) = absent.iter().find(|it| it.member.name == name) else {
        return false;
    };
    let is_lost = |id: &BlockId| {
        let members = reader.map.open(*id).map_or(0, |it| it.pipeline.len());
        absent_members(reader, *id).len() == members
    };
    let block = id.split().map_or(id, |(group, _)| group);
    // Decommissioning a running DataNode gives up nothing by itself, so any wait counts.
    (absent.cause != Absence::Datanode && reader.map.recovery(block).is_some())
        || reader.groups.entries_of(block).filter(is_lost).count() > reader.groups.parity_of(block)
}
