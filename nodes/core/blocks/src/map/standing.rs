//! Determines which replicas count toward replication and storage policies, and which may move.

use super::entry::Entry;
use super::partition::{Counters, Partition};
use super::redundancy::MISPLACED;
use super::view::{Context, Effect, View};
use crate::datanodes::Standing;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use hadal_proto::storage::StoragePolicy;
use hadal_types::BlockState;

impl Partition {
    /// Returns the number of replicas that count toward a block's replication, which are the good
    /// replicas on in-service DataNodes.
    pub(super) fn in_service(&self, entry: &Entry, view: &View<'_>) -> usize {
        if view.nodes.leaving() == 0 {
            self.live(entry)
        } else {
            self.in_service_replicas(entry.key, view).len()
        }
    }

    /// Like [`Self::in_service`], but leaves out [doubtful](View::is_doubtful) replicas.
    pub(super) fn readable(&self, key: u64, view: &View<'_>) -> usize {
        let mut replicas = self.in_service_replicas(key, view);
        replicas.retain(|storage| !view.is_doubtful(*storage));
        replicas.len()
    }

    /// Returns the storages of the replicas that [`Self::in_service`] counts.
    pub(crate) fn in_service_replicas(&self, key: u64, view: &View<'_>) -> Vec<u32> {
        let mut replicas = self.live_replicas(key);
        if view.nodes.leaving() > 0 {
            let standing = |storage: &u32| view.nodes.owner(*storage).standing(key);
            replicas.retain(|storage| standing(storage) == Standing::InService);
        }
        replicas
    }

    /// Returns how many replicas a block needs on in-service DataNodes. This is the replication
    /// factor minus the number of replicas in maintenance, since those replicas are expected to
    /// return. The result is at least `maintenance_min_replication` (HDFS:
    /// `getExpectedLiveRedundancyNum`).
    pub(crate) fn wanted(&self, entry: &Entry, view: &View<'_>) -> usize {
        let wanted = entry.target();
        if view.nodes.maintained() == 0 {
            return wanted;
        }
        let replicas = self.live_replicas(entry.key).into_iter();
        let maintained = replicas
            .filter(|storage| {
                view.nodes.owner(*storage).standing(entry.key) == Standing::Maintenance
            })
            .count();
        let minimum = usize::from(view.config.maintenance_min_replication).min(wanted);
        wanted.saturating_sub(maintained).max(minimum)
    }

    /// Returns the replicas that count toward the rack placement policy. These are all good
    /// replicas except those on decommissioning or decommissioned DataNodes.
    pub(crate) fn spread(&self, key: u64, view: &View<'_>) -> Vec<u32> {
        let mut replicas = self.live_replicas(key);
        if view.nodes.leaving() > 0 {
            let standing = |storage: &u32| view.nodes.owner(*storage).standing(key);
            replicas.retain(|storage| standing(storage) != Standing::Leaving);
        }
        replicas
    }

    /// If a block has too few replicas on in-service DataNodes, returns how many it has and how
    /// many it needs.
    pub(crate) fn shortfall(
        &self,
        key: u64,
        maintenance: bool,
        view: &View<'_>,
    ) -> Option<(usize, usize)> {
        let entry = self.table.get(key)?;
        let min = entry.minimum(view.config.min_replication);
        let (in_service, needed) = match entry.state() {
            BlockState::Complete => {
                let minimum = usize::from(view.config.maintenance_min_replication);
                let needed = if maintenance {
                    minimum.min(entry.target())
                } else {
                    self.wanted(entry, view)
                };
                (self.readable(key, view), needed)
            }
            _ => {
                let mut nodes: BTreeSet<u32> = BTreeSet::new();
                let open = self.open.get(&key);
                let expected = open.into_iter().flat_map(|open| open.expected(view.nodes));
                for storage in expected.chain(self.table.replicas(key)) {
                    if !view.is_doubtful(storage) && !view.nodes.owner(storage).is_leaving() {
                        nodes.insert(view.nodes.node_of(storage));
                    }
                }
                (nodes.len(), min)
            }
        };
        (in_service < needed).then_some((in_service, needed))
    }

    /// Returns the combined contribution of these blocks to the counters.
    pub(crate) fn sum_counters(&self, keys: &[u64], view: &View<'_>) -> Counters {
        let mut sum = Counters::default();
        for key in keys {
            sum.add(self.counters_of(*key, view));
        }
        sum
    }

    /// Reevaluates blocks whose replicas count differently now. `before` is their old
    /// [`Self::sum_counters`].
    pub(crate) fn recount(&mut self, keys: Vec<u64>, before: Counters, cx: &mut Context<'_>) {
        let after = self.sum_counters(&keys, cx.view);
        self.counters.replace(before, after);
        for key in keys {
            self.reconsider(key, cx);
        }
    }

    pub(crate) fn set_policy(
        &mut self,
        key: u64,
        policy: Option<StoragePolicy>,
        cx: &mut Context<'_>,
    ) {
        let Some(entry) = self.table.get_mut(key).filter(|it| it.policy != policy) else {
            return;
        };
        entry.policy = policy;
        self.has_policies = true;
        self.reconsider(key, cx);
    }

    pub(super) fn may_violate_policies(&self, view: &View<'_>) -> bool {
        !view.status.moves_paused() && (self.has_policies || view.nodes.has_tiers())
    }

    /// Returns whether a block needs a move, and updates the queue accordingly.
    pub(super) fn check_policy(&mut self, key: u64, view: &View<'_>) -> bool {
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
    pub(super) fn move_excess(&mut self, key: u64, from: u32, to: u32, out: &mut Vec<Effect>) {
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

    /// Returns a block's storages if one of its replicas can be moved. The block must be COMPLETE,
    /// have exactly its target number of replicas, and have no transfer or deletion in progress. In
    /// addition, its storages must all be in service and must not be content stale.
    pub(crate) fn movable(&self, key: u64, min_bytes: u64, view: &View<'_>) -> Option<Vec<u32>> {
        let entry = self.table.get(key)?;
        if !entry.is_complete()
            || entry.block().length < min_bytes
            || entry.has_pending()
            || entry.has_excess()
            || entry.has_corrupt()
        {
            return None;
        }
        let replicas = self.live_replicas(key);
        let is_stable = |storage: &u32| view.nodes.is_settled(*storage);
        (replicas.len() == entry.target() && replicas.iter().all(is_stable)).then_some(replicas)
    }
}
