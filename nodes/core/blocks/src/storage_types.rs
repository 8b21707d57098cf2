//! Determines which storage types a block's next replica may use.

use crate::BlockManager;
use crate::entry::Entry;
use crate::registry::Registry;
use alloc::vec::Vec;
use hadal_proto::storage::{PolicyFit, StoragePolicy, StorageType};
use smallvec::SmallVec;

/// Storage types in order of preference.
pub(crate) type Types = SmallVec<[StorageType; 3]>;

/// Why a replica is being placed, which determines the fallback types.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// The block is new.
    Create,
    /// The block or its pipeline has too few replicas.
    Repair,
    /// The replica replaces one that is on the wrong type.
    Move,
}

/// What a block needs from the storages of its new replicas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) bytes: u64,
    pub(crate) policy: StoragePolicy,
    pub(crate) fit: PolicyFit,
    pub(crate) purpose: Purpose,
}

impl Demand {
    /// Returns the demand of a block that has replicas on `storages`.
    pub(crate) fn of(entry: &Entry, storages: &[u32], purpose: Purpose, nodes: &Registry) -> Self {
        Self {
            bytes: entry.block().length,
            policy: entry.policy,
            fit: nodes.fit(entry.policy, entry.replication.into(), storages),
            purpose,
        }
    }

    /// Returns the demand of a block that needs a single replica.
    pub(crate) fn single(bytes: u64, policy: StoragePolicy, purpose: Purpose) -> Self {
        Self {
            bytes,
            policy,
            fit: PolicyFit::new(policy, 1, core::iter::empty()),
            purpose,
        }
    }

    /// Returns the types on which the policy requires more replicas.
    pub(crate) fn lacking(&self) -> Types {
        let all = StorageType::ALL.into_iter();
        all.filter(|it| self.fit.lacks(*it)).collect()
    }

    /// Returns the groups of types to try in turn. Each group costs a search of all DataNodes, so
    /// the groups omit duplicates and types that the cluster does not have.
    pub(crate) fn choices(&self, nodes: &Registry) -> [Types; 3] {
        let mut preferred = self.lacking();
        if preferred.is_empty() {
            // The block has enough replicas, but needs one on another rack.
            preferred.push(self.policy.types().1);
        }
        let (fallbacks, last_resort): (&[StorageType], &[StorageType]) = match self.purpose {
            Purpose::Create => (self.policy.creation_fallbacks(), &[]),
            // HDFS has no last resort, and leaves the block under-replicated.
            Purpose::Repair => (
                self.policy.replication_fallbacks(),
                &[StorageType::Disk, StorageType::Archive, StorageType::Ssd],
            ),
            Purpose::Move => (&[], &[]),
        };
        let mut untried = nodes.seen_types;
        [preferred.as_slice(), fallbacks, last_resort].map(|types| {
            let types = types.iter().copied();
            types
                .filter(|it| core::mem::take(&mut untried[*it as usize]))
                .collect()
        })
    }
}

impl Registry {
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

impl BlockManager {
    /// Returns a storage on `node` that has room for a block and the best possible type. `rotation`
    /// selects among equally good storages.
    pub(crate) fn storage_with_room(
        &self,
        node: u32,
        types: &[StorageType],
        bytes: u64,
        rotation: usize,
    ) -> Option<u32> {
        let needed = bytes.saturating_mul(self.config.min_free_blocks.max(1));
        let storages = &self.nodes.node(node).storages;
        types.iter().find_map(|wanted| {
            (0..storages.len())
                .map(|at| storages[(rotation + at) % storages.len()])
                .find(|storage| {
                    let storage = self.nodes.storage(*storage);
                    storage.report.storage_type == *wanted
                        && !storage.lost
                        && storage.free() >= needed
                })
        })
    }
}
