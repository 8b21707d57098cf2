//! The racks and storage types that the cluster has.

use super::Registry;
use super::index::{Flag, TYPES, set_listed};
use super::sets::NodeSet;
use crate::schedule::Space;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::storage::{PolicyFit, StoragePolicy, StorageType};

/// A DataNode counts toward the size of its rack if it has room for a block of this many bytes.
const TYPICAL_BLOCK: u64 = 128 << 20;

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

    pub(crate) fn racks_of(&self, storages: &[u32]) -> Vec<u32> {
        storages.iter().map(|it| self.rack_of(*it)).collect()
    }
}
