//! The racks and storage types that the cluster has.

use super::Registry;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::storage::{PolicyFit, StoragePolicy, StorageType};

/// The live DataNodes that are in service.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The number of such DataNodes on each rack that has any.
    pub(super) rack_sizes: Vec<usize>,
}

impl Topology {
    /// Returns the number of DataNodes.
    #[must_use]
    pub fn datanodes(&self) -> usize {
        self.rack_sizes.iter().sum()
    }

    /// Returns the number of racks.
    #[must_use]
    pub fn racks(&self) -> usize {
        self.rack_sizes.len()
    }

    /// Returns the width of the widest group that can survive the loss of any rack with `parity`
    /// parity blocks.
    #[must_use]
    pub fn tolerant_width(&self, parity: u8) -> usize {
        let sizes = self.rack_sizes.iter();
        sizes.map(|size| usize::from(parity).min(*size)).sum()
    }
}

impl Registry {
    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn racks(&self) -> &[String] {
        &self.racks
    }

    pub(crate) fn rack_nodes(&self) -> &[Vec<u32>] {
        &self.rack_nodes
    }

    pub(crate) fn has_multiple_racks(&self) -> bool {
        self.has_multiple_racks
    }

    pub(crate) fn seen_types(&self) -> [bool; StorageType::ALL.len()] {
        self.seen_types
    }

    /// Returns the rack that has all of `storages`, if there is one.
    pub(crate) fn sole_rack(&self, storages: impl IntoIterator<Item = u32>) -> Option<u32> {
        let mut racks = storages.into_iter().map(|it| self.rack_of(it));
        racks.next().filter(|first| racks.all(|it| it == *first))
    }

    pub(crate) fn type_of(&self, storage: u32) -> StorageType {
        self.storage(storage).report.storage_type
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

    /// Returns the live DataNodes that share a rack with any of `storages`.
    pub(crate) fn on_racks_of(&self, storages: &[u32]) -> Vec<u32> {
        let mut racks: Vec<u32> = storages.iter().map(|it| self.rack_of(*it)).collect();
        racks.sort_unstable();
        racks.dedup();
        let nodes = racks
            .into_iter()
            .flat_map(|rack| &self.rack_nodes[rack as usize]);
        nodes.copied().collect()
    }
}
