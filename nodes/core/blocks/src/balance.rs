//! What the balancer asks of the NameNode: blocks that may be moved (HDFS: `NamenodeProtocol.getBlocks`), and the bandwidth for
//! moves (`-setBalancerBandwidth`).
//!
//! The balancer never deletes a replica. It has a copy made, which the target reports together with the DataNode whose
//! replica is to go. Now there is one replica too many, and the NameNode deletes the named one if the rack rule allows.

use crate::BlockManager;
use crate::partition::Partition;
use crate::steps::{Budget, partition_at};
use crate::view::View;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use hadal_proto::admin::{BlocksPage, HeldBy};
use hadal_proto::datanode::Action;
use hadal_types::DatanodeUuid;

/// Blocks in one page.
const PAGE_MAX: usize = 1_000;
/// Entries of the map that are looked at for one page. That takes about a millisecond.
const LOOKS: usize = 50_000;
/// Blocks of the DataNode that are looked at for one page. That takes about a millisecond, too.
const CANDIDATES: usize = 5_000;

impl Partition {
    /// The storages of a block, if one of its replicas may be moved: the block is COMPLETE, has exactly as many replicas as
    /// wanted, no copy or deletion of it is under way, and no storage is leaving or content stale.
    fn movable(&self, key: u64, min_bytes: u64, view: &View<'_>) -> Option<Vec<u32>> {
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
        let settled = |storage: &u32| {
            view.nodes.is_usable(*storage)
                && !view.nodes.storage(*storage).content_stale
                && !view.nodes.owner(*storage).is_leaving()
        };
        (replicas.len() == usize::from(entry.replication) && replicas.iter().all(settled))
            .then_some(replicas)
    }
}

impl BlockManager {
    /// A page of blocks of at least `min_bytes` that may be moved away from a DataNode. `after` is where the page before
    /// ended. There are at most `limit` and at most 1000 blocks; fewer or none, though more follow, if the search takes long.
    /// `None`: the DataNode is unknown or dead.
    #[must_use]
    pub fn movable_blocks(
        &self,
        datanode: DatanodeUuid,
        after: Option<u64>,
        min_bytes: u64,
        limit: usize,
    ) -> Option<BlocksPage> {
        let node = self.nodes.find(datanode);
        let node = node.filter(|node| self.nodes.node(*node).alive)?;
        let (storages, view) = (&self.nodes.node(node).storages, self.view());
        let limit = limit.clamp(1, PAGE_MAX);
        let mut page = BlocksPage::default();
        let mut known: BTreeMap<u32, u32> = BTreeMap::new();
        let mut budget = Budget::new(LOOKS, CANDIDATES);
        let mut from = after.map_or(Some(0), |after| after.checked_add(1));
        while let Some(first) = from {
            if budget.is_spent() {
                page.next = Some(first - 1);
                break;
            }
            let partition = &self.partitions[partition_at(first)];
            let (keys, next) = partition.next_on(storages, first, &mut budget);
            for key in keys {
                let Some(replicas) = partition.movable(key, min_bytes, &view) else {
                    continue;
                };
                let Some(entry) = partition.table.get(key) else {
                    continue;
                };
                let holders = replicas.into_iter().map(|storage| {
                    *known.entry(storage).or_insert_with(|| {
                        page.holders.push(self.nodes.target(storage));
                        (page.holders.len() - 1) as u32
                    })
                });
                let holders = holders.collect();
                page.blocks.push(HeldBy {
                    block: entry.block(),
                    holders,
                });
                if page.blocks.len() >= limit {
                    page.next = Some(key);
                    return Some(page);
                }
            }
            from = next;
        }
        Some(page)
    }

    /// Sets how much every live DataNode may spend on balancing, in bytes per second. A DataNode that registers later or
    /// restarts uses its own configuration, as in HDFS.
    pub fn set_balancer_bandwidth(&mut self, bytes_per_s: u64) {
        let cause = self.txid;
        for node in self.nodes.alive.clone() {
            let action = Action::BalancerBandwidth { bytes_per_s };
            self.nodes.node_mut(node).outbox.push(cause, action);
        }
    }
}
