//! Read-only access to blocks, for queries that involve the map, the groups and the DataNodes.

use crate::api::StoredBlock;
use crate::datanodes::Registry;
use crate::group_table::Groups;
use crate::map::{BlockMap, Counters, View};
use crate::status::{Progress, Status};
use alloc::vec::Vec;
use hadal_types::{BlockId, BlockState, GenerationStamp, Planted, mix};

#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) status: &'a Status,
    pub(crate) nodes: &'a Registry,
    pub(crate) map: &'a BlockMap,
    pub(crate) groups: &'a Groups,
}

impl<'a> Reader<'a> {
    pub(crate) fn view(&self) -> View<'a> {
        View::new(self.status, self.nodes)
    }

    /// Returns the counters summed over all partitions and groups.
    pub(crate) fn totals(&self) -> Counters {
        let mut totals = self.map.totals();
        totals.add(self.groups.totals());
        totals
    }

    pub(crate) fn progress(&self) -> Progress {
        let totals = self.totals();
        Progress {
            safe: totals.safe,
            total: totals.complete,
            live: self.nodes.alive().len() as u64,
        }
    }

    /// See [`crate::BlockManager::stored`].
    pub(crate) fn stored(&self, block: BlockId) -> Option<StoredBlock> {
        self.map
            .partition_of(block)
            .stored(mix(block))
            .map(|it| self.groups.as_stored_group(it))
    }

    /// See [`crate::BlockManager::is_complete`].
    pub(crate) fn is_complete(&self, block: BlockId) -> bool {
        self.stored(block)
            .is_some_and(|stored| stored.state == BlockState::Complete)
    }

    /// See [`crate::BlockManager::has_redundancy`].
    pub(crate) fn has_redundancy(&self, block: BlockId) -> bool {
        let survives_loss = self.groups.striped(block).is_none_or(|group| {
            let needed = group.layout.needed();
            let mirrored = group
                .layout
                .members()
                .filter(|(_, it)| self.map.entry(it.id).is_some_and(|entry| entry.count > 1));
            group.live.len() > needed || mirrored.count() >= needed
        });
        self.is_complete(block) && (survives_loss || Planted::CloseWithoutRedundancy.is_on())
    }

    /// Returns the DataNodes that have a foreign replica of a block. Never send a reader or a
    /// recovery there, because a DataNode accepts any replica whose stamp is high enough.
    pub(crate) fn foreign_nodes(&self, block: BlockId) -> Vec<u32> {
        let partition = self.map.partition_of(block);
        let replicas = partition.foreign_replicas(mix(block), &self.view());
        replicas.iter().map(|it| self.nodes.node_of(it.0)).collect()
    }

    /// Returns the newest foreign stamp of a block, and the usable storages that have it. Replicas
    /// with different stamps must not be mixed, because their bytes may differ.
    pub(crate) fn newest_foreign_version(
        &self,
        block: BlockId,
    ) -> Option<(GenerationStamp, Vec<u32>)> {
        let partition = self.map.partition_of(block);
        let mut replicas = partition.foreign_replicas(mix(block), &self.view());
        replicas.retain(|(storage, _)| self.nodes.is_usable(*storage));
        let stamp = replicas.iter().map(|it| it.1.generation_stamp).max()?;
        replicas.retain(|(_, replica)| replica.generation_stamp == stamp);
        Some((stamp, replicas.iter().map(|it| it.0).collect()))
    }

    /// Like [`crate::BlockManager::unreported_replicas`], but returns storage indices.
    pub(crate) fn unreported_storages(&self, block: BlockId) -> Vec<u32> {
        let pending = self.map.pending(block);
        // A DataNode reports a finalized replica immediately. If the report has not arrived within
        // one heartbeat interval, the DataNode may be down.
        let pending = pending.filter(|pending| {
            pending.source.is_none()
                && self.status.now().ms_since(pending.since)
                    < self.status.config().heartbeat_interval_ms
        });
        let nodes = pending.into_iter().flat_map(|pending| &pending.targets);
        nodes
            .filter_map(|node| {
                // Any storage will do, because the DataNode locates the replica itself.
                let mut storages = self.nodes.node(*node).storages.iter();
                storages.find(|storage| self.nodes.is_usable(**storage))
            })
            .copied()
            .collect()
    }
}
