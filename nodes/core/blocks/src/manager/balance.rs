//! The NameNode's support for the balancer: listing movable blocks (HDFS:
//! `NamenodeProtocol.getBlocks`) and setting the bandwidth for moves (`-setBalancerBandwidth`).
//!
//! The balancer never deletes a replica. It requests a copy, and the target reports the new replica
//! along with a hint that names the DataNode whose replica should be removed. The block is then
//! over-replicated, and the NameNode deletes the hinted replica if the rack placement policy allows
//! it.

use super::BlockManager;
use crate::groups::settled_siblings;
use crate::map::partition_at;
use crate::schedule::Budget;
use alloc::collections::BTreeMap;
use hadal_proto::admin::{BlockHolders, BlocksPage};
use hadal_proto::datanode::Action;
use hadal_types::DatanodeUuid;

/// Maximum number of blocks per page.
const PAGE_MAX: usize = 1_000;
/// Maximum number of index lookups per page. This takes about a millisecond.
const ENTRIES_MAX: usize = 50_000;
/// Maximum number of the DataNode's blocks examined per page. This also takes about a millisecond.
const CANDIDATES_MAX: usize = 5_000;

impl BlockManager {
    /// Returns a page of blocks that can be moved off a DataNode, or `None` if the DataNode is
    /// unknown or dead. Blocks smaller than `min_bytes` are skipped. `after` is the end of the
    /// previous page. A page holds at most `limit` blocks and never more than 1000. If the search
    /// takes too long, the page can be short or empty even though more blocks follow.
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
        let (storages, view) = (&self.nodes.node(node).storages, self.reader().view());
        let limit = limit.clamp(1, PAGE_MAX);
        let mut page = BlocksPage::default();
        let mut holder_indices: BTreeMap<u32, u32> = BTreeMap::new();
        let mut budget = Budget::new(ENTRIES_MAX, CANDIDATES_MAX);
        let mut from = after.map_or(Some(0), |after| after.checked_add(1));
        while let Some(first) = from {
            if budget.is_spent() {
                page.next = Some(first - 1);
                break;
            }
            let partition = self.map.partition(partition_at(first));
            let (keys, next) = self.map.scan_storages(storages, first, &mut budget);
            for key in keys
                .into_iter()
                .filter(|key| partition.table().is_on(*key, storages))
            {
                let Some(replicas) = partition.movable(key, min_bytes, &view) else {
                    continue;
                };
                let Some(entry) = partition.table().get(key) else {
                    continue;
                };
                let Some(siblings) = settled_siblings(self.reader(), entry.block().id) else {
                    continue;
                };
                let mut index_of = |storage| {
                    *holder_indices.entry(storage).or_insert_with(|| {
                        page.holders.push(self.nodes.target(storage));
                        (page.holders.len() - 1) as u32
                    })
                };
                let holders = replicas.into_iter().map(&mut index_of).collect();
                let siblings = siblings.into_iter().map(index_of).collect();
                page.blocks.push(BlockHolders {
                    block: entry.block(),
                    holders,
                    siblings,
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

    /// Sets the balancing bandwidth of every live DataNode, in bytes per second. As in HDFS, a
    /// DataNode that registers later or restarts uses its own configured value.
    pub fn set_balancer_bandwidth(&mut self, bytes_per_s: u64) {
        for node in self.nodes.alive().to_vec() {
            let action = Action::BalancerBandwidth { bytes_per_s };
            self.editor().send(node, action);
        }
    }
}
