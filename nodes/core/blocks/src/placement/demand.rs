//! Determines which storage types a block's next replica may use.

use super::Placement;
use crate::datanodes::{Registry, Storage};
use crate::map::Entry;
use hadal_proto::storage::{PolicyFit, StoragePolicy, StorageType};
use hadal_types::Planted;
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
    /// The replica relieves a rack that has too much of a group. It may use the same types as a
    /// repair, but must leave as much room as a move.
    Spread,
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
    pub(crate) fn of(
        entry: &Entry,
        policy: StoragePolicy,
        storages: &[u32],
        purpose: Purpose,
        nodes: &Registry,
    ) -> Self {
        Self {
            bytes: entry.block().length,
            policy,
            fit: nodes.fit(policy, entry.replication.into(), storages),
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
            Purpose::Repair | Purpose::Spread => (
                self.policy.replication_fallbacks(),
                &[StorageType::Disk, StorageType::Archive, StorageType::Ssd],
            ),
            Purpose::Move => (&[], &[]),
        };
        let mut untried = nodes.seen_types();
        [preferred.as_slice(), fallbacks, last_resort].map(|types| {
            let types = types.iter().copied();
            types
                .filter(|it| core::mem::take(&mut untried[*it as usize]))
                .collect()
        })
    }
}

impl Placement {
    fn has_room(&self, nodes: &Registry, storage: &Storage, demand: Demand) -> bool {
        let needed = demand.bytes.saturating_mul(self.min_free_blocks.max(1));
        if !matches!(demand.purpose, Purpose::Move | Purpose::Spread) || Planted::FillTiers.is_on()
        {
            return storage.free() >= needed;
        }
        // A move can wait, so it leaves room for writes and repairs, which cannot.
        let reserve =
            (storage.report.capacity / 100).saturating_mul(self.move_reserve_percent.into());
        let incoming = nodes.node(storage.node).incoming.bytes();
        storage.free().saturating_sub(incoming) >= needed.saturating_add(reserve.max(needed))
    }

    /// Returns a storage on `node` that has room for a block and the best possible type. `rotation`
    /// selects among equally good storages.
    pub(crate) fn storage_with_room(
        &self,
        nodes: &Registry,
        node: u32,
        types: &[StorageType],
        demand: Demand,
        rotation: usize,
    ) -> Option<u32> {
        let storages = &nodes.node(node).storages;
        types.iter().find_map(|wanted| {
            (0..storages.len())
                .map(|at| storages[(rotation + at) % storages.len()])
                .find(|storage| {
                    let storage = nodes.storage(*storage);
                    storage.report.storage_type == *wanted
                        && !storage.lost
                        && self.has_room(nodes, storage, demand)
                })
        })
    }
}
