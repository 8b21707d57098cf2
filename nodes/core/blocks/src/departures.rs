//! Incrementally removes the replicas of lost DataNodes and storages (see [`crate::steps`]).

use crate::partition::Partition;
use crate::steps::{Budget, partition_at};
use crate::view::{Effect, View};
use crate::{BlockEvent, BlockManager};
use alloc::vec::Vec;

/// The kind of loss that requires replicas to be removed from the block map.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DepartureKind {
    /// A DataNode that died or is no longer allowed in the cluster.
    Datanode,
    /// A DataNode whose name or identity was taken over by another node.
    Replaced,
    /// Some of a DataNode's storages.
    Storages,
}

/// A dead DataNode or failed storages whose replicas are being removed.
#[derive(Debug)]
pub(crate) struct Departure {
    node: u32,
    kind: DepartureKind,
    storages: Vec<u32>,
    /// Blocks below this key have been processed.
    next: u64,
    /// The number of replicas removed so far.
    replicas: u64,
}

impl Partition {
    /// Removes a block's good replicas from the given storages.
    fn remove_replicas_on(
        &mut self,
        key: u64,
        storages: &[u32],
        view: &View<'_>,
        out: &mut Vec<Effect>,
    ) {
        for storage in self.table.replicas(key) {
            if storages.contains(&storage) {
                self.remove_replica(key, storage, view, out);
            }
        }
    }
}

impl BlockManager {
    /// Marks a DataNode as dead. Each of its replicas still counts until
    /// [`Self::continue_departures`] removes it, but readers are no longer sent to the node.
    pub(crate) fn begin_departure(&mut self, node: u32, kind: DepartureKind) {
        let storages = self.mark_dead(node);
        let is_same_departure =
            |it: &Departure| it.node == node && it.kind != DepartureKind::Storages;
        if self.departures.iter().any(is_same_departure) {
            return;
        }
        for storage in &storages {
            self.mark_storage_lost(*storage);
        }
        self.departures.push_back(Departure {
            node,
            kind,
            storages,
            next: 0,
            replicas: 0,
        });
    }

    /// Starts removing the replicas of a storage that has failed or is no longer in use.
    pub(crate) fn remove_storage(&mut self, storage: u32) {
        self.mark_storage_lost(storage);
        let node = self.nodes.node_of(storage);
        // If the storage returns, its excess replicas count as live again. Repeating an old
        // deletion could then remove the last replica of a block.
        self.nodes.node_mut(node).deletions.forget_storage(storage);
        // Storages that fail together are removed in one pass.
        if let Some(last) = self.departures.back_mut()
            && (last.node, last.kind, last.next) == (node, DepartureKind::Storages, 0)
        {
            last.storages.push(storage);
            return;
        }
        self.departures.push_back(Departure {
            node,
            kind: DepartureKind::Storages,
            storages: alloc::vec![storage],
            next: 0,
            replicas: 0,
        });
    }

    /// Returns whether a storage's replicas are still being removed. No new replicas are accepted
    /// from the storage until removal finishes.
    pub(crate) fn is_departing(&self, storage: u32) -> bool {
        let mut departures = self.departures.iter();
        departures.any(|it| it.storages.contains(&storage))
    }

    /// Removes the next batch of replicas.
    pub(crate) fn continue_departures(&mut self, budget: &mut Budget) {
        while !budget.is_spent()
            && let Some(mut departure) = self.departures.pop_front()
        {
            match self.remove_batch(&mut departure, budget) {
                Some(next) => {
                    departure.next = next;
                    self.departures.push_front(departure);
                }
                None => self.end_departure(&departure),
            }
        }
    }

    /// Removes replicas from one partition and returns the key at which to resume.
    fn remove_batch(&mut self, departure: &mut Departure, budget: &mut Budget) -> Option<u64> {
        let at = partition_at(departure.next);
        let storages = &departure.storages;
        let (removed, next) = self.with_partition(at, |partition, view, out| {
            let (keys, next) = partition.scan_storages(storages, departure.next, budget);
            for key in &keys {
                partition.remove_replicas_on(*key, storages, view, out);
            }
            if next.is_none_or(|next| partition_at(next) > at) {
                for storage in storages {
                    partition.forget_storage(*storage, view, out);
                }
                if departure.kind != DepartureKind::Storages {
                    partition.expire_pending(Some(departure.node), view, out);
                }
            }
            (keys.len(), next)
        });
        departure.replicas += removed as u64;
        next
    }

    fn end_departure(&mut self, departure: &Departure) {
        for storage in &departure.storages {
            self.drop_remembered_storage(*storage);
        }
        if departure.kind == DepartureKind::Storages {
            return;
        }
        let entry = self.nodes.node_mut(departure.node);
        // The node may already have returned with different storages.
        entry.has_replicas = entry.alive;
        let event = BlockEvent::Dead {
            datanode: entry.uuid,
            name: entry.name.clone(),
            replicas: departure.replicas,
        };
        self.nodes.index();
        if departure.kind == DepartureKind::Datanode {
            self.event(event);
        }
    }
}
