//! Moves replicas to the storage types that their policies require, like HDFS's Mover.
//!
//! A move is a transfer with the lowest priority, and a block moves one replica at a time. If
//! possible, the replica moves between two volumes of its DataNode. Otherwise, it is copied to
//! another DataNode, and the replica on the wrong type is then deleted as excess.

use crate::BlockManager;
use crate::partition::Partition;
use crate::redundancy::MISPLACED;
use crate::storage_types::{Demand, Purpose};
use crate::view::{Effect, View};
use alloc::vec::Vec;
use hadal_proto::storage::StoragePolicy;
use hadal_types::{BlockId, mix, partition_of};

impl Partition {
    pub(crate) fn may_violate_policies(&self, view: &View<'_>) -> bool {
        !view.moves_paused && (self.has_policies || view.nodes.has_tiers())
    }

    /// Returns whether a block needs a move, and updates the queue accordingly.
    pub(crate) fn check_policy(&mut self, key: u64, view: &View<'_>) -> bool {
        if !self.may_violate_policies(view) {
            return false;
        }
        let is_misplaced = self.table.get(key).is_some_and(|entry| {
            let replicas = self.spread(key, view);
            let fit = |policy| view.nodes.fit(policy, entry.replication.into(), &replicas);
            entry.is_complete() && entry.policy.is_some_and(|it| fit(it).needs_move())
        });
        if is_misplaced {
            self.levels.0[MISPLACED].insert(key);
        } else {
            self.levels.0[MISPLACED].remove(&key);
        }
        is_misplaced
    }

    /// Returns whether a DataNode has been told to move this block between its own volumes.
    pub(crate) fn is_moving_locally(&self, key: u64) -> bool {
        let pending = self.pending.get(&key);
        pending.is_some_and(|it| it.source.is_some_and(|source| it.targets.contains(&source)))
    }

    /// Keeps a replica marked as excess after it has moved to another volume. The DataNode deletes
    /// the replica wherever it is, so counting it as live could get the last other one deleted.
    pub(crate) fn move_excess(&mut self, key: u64, from: u32, to: u32, out: &mut Vec<Effect>) {
        let mut excess = self.excess.get_mut(&key).into_iter().flatten();
        if let Some(storage) = excess.find(|it| **it == from)
            && let Some(entry) = self.table.get(key)
        {
            *storage = to;
            out.push(Effect::Delete {
                storage: to,
                block: entry.block(),
            });
        }
    }
}

impl BlockManager {
    /// Records the effective storage policy of a block's file. Blocks that are allocated or loaded
    /// start out with the default policy. With `None`, the replicas stay on their current types.
    pub fn set_storage_policy(&mut self, block: BlockId, policy: Option<StoragePolicy>) {
        let key = mix(block);
        self.with_partition(partition_of(block), |partition, view, out| {
            let Some(entry) = partition
                .table
                .get_mut(key)
                .filter(|it| it.policy != policy)
            else {
                return;
            };
            entry.policy = policy;
            partition.has_policies = true;
            if view.populated {
                partition.evaluate(key, view, out);
            }
        });
    }

    /// Pauses or resumes the search for replicas to move or trim. Pause it until every block's
    /// policy has been set, or replicas would move to satisfy the default policy.
    pub fn pause_moves(&mut self, is_paused: bool) {
        if core::mem::replace(&mut self.moves_paused, is_paused) && !is_paused {
            self.populate();
        }
    }

    /// Returns whether any storage has had a type other than DISK.
    #[must_use]
    pub fn has_tiers(&self) -> bool {
        self.nodes.has_tiers()
    }

    /// Returns the number of blocks with a replica that must move to another storage type.
    #[must_use]
    pub fn misplaced_blocks(&self) -> u64 {
        let partitions = self.partitions.iter();
        partitions
            .map(|it| it.levels.0[MISPLACED].len() as u64)
            .sum()
    }

    /// Schedules the move of one replica. Returns `false` if no move is currently possible.
    pub(crate) fn schedule_move(&mut self, at: usize, key: u64) -> bool {
        let partition = &self.partitions[at];
        let Some(entry) = partition.table.get(key) else {
            return false;
        };
        let (block, replication) = (entry.block(), usize::from(entry.replication));
        let replicas = partition.spread(key, &self.view());
        let Some(policy) = entry.policy else {
            return false;
        };
        let demand = Demand::of(entry, policy, &replicas, Purpose::Move, &self.nodes);
        let [types, ..] = demand.choices(&self.nodes);
        let is_settled = |storage: &u32| {
            self.nodes.is_usable(*storage)
                && !self.nodes.storage(*storage).content_stale
                && !self.nodes.owner(*storage).is_leaving()
        };
        if self.moves_paused
            || !entry.is_complete()
            || entry.has_pending()
            || types.is_empty()
            || replicas.len() > replication
        {
            return false;
        }
        let mut surplus = replicas.clone();
        surplus.retain(|it| is_settled(it) && demand.fit.has_surplus(self.nodes.type_of(*it)));
        let local_target =
            |node: u32| self.storage_with_room(node, &types, demand, usize::from(key as u16));
        let has_local_target = |storage: &u32| local_target(self.nodes.node_of(*storage)).is_some();
        let is_local = surplus.iter().any(has_local_target);
        if is_local {
            surplus.retain(has_local_target);
        } else if replicas.len() < replication || !replicas.iter().all(is_settled) {
            // The old replica would not be deleted after the copy.
            return false;
        }
        let sources = self.free_sources(&surplus, MISPLACED);
        if sources.is_empty() {
            return false;
        }
        let source = self.choose_source(at, key, &sources);
        let target = if is_local {
            local_target(source)
        } else {
            self.remote_target(at, key, demand, source, replicas)
        };
        target.is_some_and(|target| self.start_transfer(MISPLACED, block, source, &[target]))
    }

    /// Chooses a storage on another DataNode for the replica on `source`, so that the block ends up
    /// on at least as many racks as before.
    fn remote_target(
        &mut self,
        at: usize,
        key: u64,
        demand: Demand,
        source: u32,
        mut replicas: Vec<u32>,
    ) -> Option<u32> {
        replicas.retain(|storage| self.nodes.node_of(*storage) != source);
        let rack = self.nodes.node(source).rack;
        let excluded = if replicas.iter().any(|it| self.nodes.rack_of(*it) == rack) {
            Vec::new()
        } else {
            self.nodes.on_racks_of(&replicas)
        };
        let remaining: Vec<u32> = self.nodes_of(&replicas);
        self.choose_transfer_targets(at, key, 1, demand, &remaining, excluded)
            .pop()
    }
}
