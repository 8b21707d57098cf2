//! The availability zones, racks and storage types that the cluster has. In this crate, a zone is
//! always an availability zone.

use super::Registry;
use super::index::{Flag, TYPES, set_listed};
use super::sets::NodeSet;
use crate::config::PlacementPolicy;
use crate::schedule::Space;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::storage::{PolicyFit, StoragePolicy, StorageType};
use hadal_proto::topology::{Distance, availability_zone};

/// A DataNode counts toward the size of its rack if it has room for a block of this many bytes.
const TYPICAL_BLOCK: u64 = 128 << 20;

/// A zone is small if the largest one has more than this many times as many DataNodes.
const SMALL_ZONE_FACTOR: usize = 4;

/// No goal asks for more zones or racks than this.
const GOAL_MAX: usize = 3;

/// A number of distinct zones and racks. Zones matter more, so they are compared first.
///
/// A block is *well spread* if it [attains](Registry::attained) its [goal](Registry::goal). A copy
/// for the sake of spread must attain more, and a move or the deletion of an excess replica must
/// not attain less, so they cannot undo each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Spread {
    pub(crate) zones: usize,
    pub(crate) racks: usize,
}

/// Every zone that a DataNode has registered in.
#[derive(Debug, Default)]
struct Zones {
    by_name: BTreeMap<String, u32>,
    of_rack: Vec<Option<u32>>,
    /// The live nodes in each zone.
    sets: Vec<NodeSet>,
    /// The number of live nodes in each zone that are in service.
    sizes: Vec<usize>,
    /// The number of zones that have live nodes.
    live: usize,
    /// The live nodes whose racks name no zone.
    unzoned: NodeSet,
    /// The unzoned nodes and those in small zones.
    marginal: NodeSet,
}

impl Zones {
    fn add_rack(&mut self, rack: &str) {
        let zone = availability_zone(rack).map(|name| {
            *self.by_name.entry(name.into()).or_insert_with(|| {
                self.sets.push(NodeSet::default());
                self.sizes.push(0);
                self.sets.len() as u32 - 1
            })
        });
        self.of_rack.push(zone);
    }

    fn set_member(&mut self, rack: u32, node: u32, is_in_service: bool, is_member: bool) {
        let Some(zone) = self.of_rack[rack as usize] else {
            return self.unzoned.set(node, is_member);
        };
        let (set, size) = (
            &mut self.sets[zone as usize],
            &mut self.sizes[zone as usize],
        );
        self.live -= usize::from(set.len() > 0);
        set.set(node, is_member);
        self.live += usize::from(set.len() > 0);
        if is_in_service {
            *size = size.strict_add_signed(if is_member { 1 } else { -1 });
        }
    }

    fn compare(&mut self) {
        let largest = self.sets.iter().map(NodeSet::len).max().unwrap_or(0);
        let small = self
            .sets
            .iter()
            .filter(|it| it.len() * SMALL_ZONE_FACTOR < largest);
        self.marginal = small
            .chain([&self.unzoned])
            .flat_map(NodeSet::iter)
            .collect();
    }
}

/// The live DataNodes that are in service.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The number of such DataNodes on each rack.
    rack_sizes: Vec<usize>,
    datanodes: usize,
    racks: usize,
}

impl Topology {
    /// Returns the number of DataNodes.
    #[must_use]
    pub fn datanodes(&self) -> usize {
        self.datanodes
    }

    /// Returns the number of racks.
    #[must_use]
    pub fn racks(&self) -> usize {
        self.racks
    }

    /// Returns the width of the widest group that can survive the loss of any rack with `parity`
    /// parity blocks.
    #[must_use]
    pub fn tolerant_width(&self, parity: u8) -> usize {
        let sizes = self.rack_sizes.iter();
        sizes.map(|size| usize::from(parity).min(*size)).sum()
    }
}

/// How unequal the racks are, counting the DataNodes that have room on one storage type. Treating
/// all racks alike would overload the nodes of the smaller ones.
#[derive(Debug, Default)]
pub(crate) struct Skew {
    /// The rack that has more than two thirds of the nodes.
    pub(crate) dominant: Option<u32>,
    /// The nodes whose racks are less than two thirds as large as the average node's rack.
    pub(crate) on_small_racks: NodeSet,
}

/// Every rack that a DataNode has registered on.
#[derive(Debug, Default)]
pub(super) struct Racks {
    names: Vec<String>,
    by_name: BTreeMap<String, u32>,
    /// The live nodes on each rack, in index order.
    lists: Vec<Vec<u32>>,
    sets: Vec<NodeSet>,
    /// The number of racks that have live nodes.
    live: usize,
    zones: Zones,
    topology: Topology,
    skews: [Skew; TYPES],
    /// Whether a node has joined or left since `skews` was computed.
    has_changed: bool,
}

impl Racks {
    pub(super) fn find_or_add(&mut self, name: &str) -> u32 {
        let name = if name.is_empty() {
            "/default-rack"
        } else {
            name
        };
        *self.by_name.entry(name.into()).or_insert_with(|| {
            self.names.push(name.into());
            self.zones.add_rack(name);
            self.lists.push(Vec::new());
            self.sets.push(NodeSet::default());
            self.topology.rack_sizes.push(0);
            u32::try_from(self.names.len() - 1).expect("the rack count should fit in a u32")
        })
    }

    pub(super) fn set_member(
        &mut self,
        rack: u32,
        node: u32,
        is_in_service: bool,
        is_member: bool,
    ) {
        self.zones.set_member(rack, node, is_in_service, is_member);
        let (rack, topology) = (rack as usize, &mut self.topology);
        self.has_changed = true;
        self.sets[rack].set(node, is_member);
        self.live -= usize::from(!self.lists[rack].is_empty());
        set_listed(&mut self.lists[rack], node, is_member);
        self.live += usize::from(!self.lists[rack].is_empty());
        if is_in_service {
            let (size, change) = (
                &mut topology.rack_sizes[rack],
                if is_member { 1 } else { -1 },
            );
            topology.datanodes = topology.datanodes.strict_add_signed(change);
            topology.racks -= usize::from(*size > 0);
            *size = size.strict_add_signed(change);
            topology.racks += usize::from(*size > 0);
        }
    }
}

impl Registry {
    pub(crate) fn topology(&self) -> &Topology {
        &self.racks.topology
    }

    pub(crate) fn racks(&self) -> &[String] {
        &self.racks.names
    }

    pub(crate) fn rack_nodes(&self) -> &[Vec<u32>] {
        &self.racks.lists
    }

    pub(crate) fn on_rack(&self, rack: u32) -> &NodeSet {
        &self.racks.sets[rack as usize]
    }

    /// Returns the number of racks that have live DataNodes.
    pub(crate) fn live_racks(&self) -> usize {
        self.racks.live
    }

    pub(crate) fn has_multiple_racks(&self) -> bool {
        self.racks.live > 1
    }

    /// Returns whether data is spread over zones. They count even while they are down.
    pub(crate) fn has_zones(&self) -> bool {
        self.zone_count() > 1 && self.config.placement != PlacementPolicy::Racks
    }

    pub(crate) fn zone_count(&self) -> usize {
        self.racks.zones.sets.len()
    }

    pub(crate) fn zone_of_rack(&self, rack: u32) -> Option<u32> {
        self.racks.zones.of_rack[rack as usize].filter(|_| self.has_zones())
    }

    pub(crate) fn zone_of(&self, storage: u32) -> Option<u32> {
        self.zone_of_rack(self.rack_of(storage))
    }

    /// Returns the zone of a rack that need not have DataNodes.
    pub(crate) fn find_zone(&self, rack: &str) -> Option<u32> {
        self.racks
            .zones
            .by_name
            .get(availability_zone(rack)?)
            .copied()
    }

    pub(crate) fn in_zone(&self, zone: u32) -> &NodeSet {
        &self.racks.zones.sets[zone as usize]
    }

    /// Returns the in-service DataNodes of a zone that have room on any storage type. Silent ones
    /// count, because they will soon be either back or dead.
    pub(crate) fn with_room_in_zone(&self, zone: u32, space: Space, bytes: u64) -> NodeSet {
        self.in_zone(zone).filter(|at, word| {
            let rooms = StorageType::ALL.iter().map(|it| self.rooms(space, *it));
            rooms.fold(0, |found, it| found | it.fitting(at, word, bytes))
        })
    }

    pub(crate) fn unzoned(&self) -> &NodeSet {
        &self.racks.zones.unzoned
    }

    /// Returns the nodes that are in a small zone or in none.
    pub(crate) fn marginal(&self) -> &NodeSet {
        &self.racks.zones.marginal
    }

    /// Like [`Topology::tolerant_width`], for the loss of a zone.
    pub(crate) fn zone_tolerant_width(&self, parity: usize) -> usize {
        self.racks
            .zones
            .sizes
            .iter()
            .map(|it| parity.min(*it))
            .sum()
    }

    pub(crate) fn rack_name(&self, node: u32) -> &str {
        &self.racks.names[self.node(node).rack as usize]
    }

    pub(crate) fn distance(&self, node: u32, other: u32) -> Distance {
        Distance::between(self.rack_name(node), self.rack_name(other))
    }

    /// Returns the spread that this many replicas need once all zones and racks are up.
    pub(crate) fn goal(&self, replicas: usize) -> Spread {
        self.goal_among(replicas, self.zone_count(), self.racks.names.len())
    }

    /// Like [`Self::goal`], but does without the zones and racks whose DataNodes are all dead.
    pub(crate) fn live_goal(&self, replicas: usize) -> Spread {
        self.goal_among(replicas, self.racks.zones.live, self.racks.live)
    }

    fn goal_among(&self, replicas: usize, zones: usize, racks: usize) -> Spread {
        // New replicas spread further, but that is not worth copying old ones for. Besides, every
        // block has to be reconsidered whenever a new rack raises the goal.
        let (zones_max, racks_max) = match self.config.placement {
            PlacementPolicy::AvailabilityZones => (2, 2),
            PlacementPolicy::Racks => (0, 2),
            PlacementPolicy::RackFaultTolerant => (2, GOAL_MAX),
        };
        let if_several = |count: usize| if count > 1 { count } else { 0 };
        Spread {
            zones: if_several(replicas.min(zones).min(zones_max)),
            racks: if_several(replicas.min(racks).min(racks_max)),
        }
    }

    /// Returns how much of `goal` the replicas on `storages` achieve.
    pub(crate) fn attained(&self, goal: Spread, storages: impl IntoIterator<Item = u32>) -> Spread {
        self.attained_on_racks(goal, storages.into_iter().map(|it| self.rack_of(it)))
    }

    pub(crate) fn attained_on_racks(
        &self,
        goal: Spread,
        used: impl Iterator<Item = u32>,
    ) -> Spread {
        let [mut zones, mut racks] = [[u32::MAX; GOAL_MAX]; 2];
        let mut attained = Spread::default();
        for rack in used {
            if attained.racks < goal.racks && !racks.contains(&rack) {
                racks[attained.racks] = rack;
                attained.racks += 1;
            }
            if attained.zones < goal.zones
                && let Some(zone) = self.zone_of_rack(rack)
                && !zones.contains(&zone)
            {
                zones[attained.zones] = zone;
                attained.zones += 1;
            }
            if attained == goal {
                break;
            }
        }
        attained
    }

    /// Returns whether a group's member on `rack` should leave its zone, given the racks of the
    /// `others`. A rack without a zone could be in any, so it is never a good place.
    pub(crate) fn crowds_zone(
        &self,
        rack: u32,
        others: impl Iterator<Item = u32>,
        parity: usize,
    ) -> bool {
        let zone = self.zone_of_rack(rack);
        self.has_zones()
            && (zone.is_none()
                || others.filter(|it| self.zone_of_rack(*it) == zone).count() >= parity)
    }

    pub(crate) fn skew(&self, storage_type: StorageType) -> &Skew {
        &self.racks.skews[storage_type as usize]
    }

    /// Brings [`Self::skew`] up to date if DataNodes have joined or left since the last round.
    pub(crate) fn refresh_skew(&mut self) {
        if self.racks.has_changed {
            self.compare_racks();
        }
    }

    pub(super) fn compare_racks(&mut self) {
        self.racks.has_changed = false;
        self.racks.zones.compare();
        self.racks.skews = StorageType::ALL.map(|storage_type| {
            let rooms = self.rooms(Space::Free, storage_type);
            let eligible = self
                .with_flag(Flag::Alive)
                .filter(|at, it| rooms.fitting(at, it, TYPICAL_BLOCK));
            let size = |rack: &Vec<u32>| rack.iter().filter(|it| eligible.contains(**it)).count();
            let sizes: Vec<usize> = self.racks.lists.iter().map(size).collect();
            let squares: usize = sizes.iter().map(|size| size * size).sum();
            let racks = self.racks.lists.iter().zip(&sizes);
            let small = racks.filter(|(_, size)| 3 * *size * eligible.len() < 2 * squares);
            let dominant = sizes.iter().position(|size| 3 * size > 2 * eligible.len());
            Skew {
                dominant: dominant.map(|rack| rack as u32),
                on_small_racks: small.flat_map(|(nodes, _)| nodes).copied().collect(),
            }
        });
    }

    /// Returns the rack that has all of `storages`, if there is one.
    pub(crate) fn sole_rack(&self, storages: impl IntoIterator<Item = u32>) -> Option<u32> {
        let mut racks = storages.into_iter().map(|it| self.rack_of(it));
        racks.next().filter(|first| racks.all(|it| it == *first))
    }

    pub(crate) fn type_of(&self, storage: u32) -> StorageType {
        self.sites[storage as usize].1
    }

    /// Returns whether any storage has had a type other than DISK.
    pub(crate) fn has_tiers(&self) -> bool {
        self.seen_types[StorageType::Ssd as usize] || self.seen_types[StorageType::Archive as usize]
    }

    /// Compares the replicas on `storages` with a policy.
    pub(crate) fn fit(
        &self,
        policy: StoragePolicy,
        replication: usize,
        storages: &[u32],
    ) -> PolicyFit {
        let types = storages.iter().map(|storage| self.type_of(*storage));
        PolicyFit::new(policy, replication, types)
    }

    /// Returns the policy for new replicas of deleted data that is on `storages`. They avoid SSD,
    /// because no SSD quota would count them.
    pub(crate) fn fallback_policy(&self, mut storages: impl Iterator<Item = u32>) -> StoragePolicy {
        let is_archived = storages.any(|it| self.type_of(it) == StorageType::Archive);
        if is_archived {
            StoragePolicy::Cold
        } else {
            StoragePolicy::Hot
        }
    }
}
