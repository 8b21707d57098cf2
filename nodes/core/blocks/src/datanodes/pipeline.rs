//! An open block's pipeline, which is the list of DataNodes that the writer sends the block to.
//!
//! The pipeline is recorded in an edit before the writer can use it, so all acknowledged data is on
//! the recorded members. This tells a newly started NameNode which DataNodes to query and wait for,
//! even before any of them has registered.

use crate::BlockManager;
use crate::decommission::AdminState;
use crate::registry::Registry;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_proto::client::{NAME_LEN_MAX, ReplicaTarget};
use hadal_proto::edit::PipelineMember;
use hadal_types::{BlockId, BlockState, mix, partition_of};

/// Maximum number of members in a pipeline (`dfs.replication.max`).
pub const PIPELINE_MAX: usize = 512;

/// The members of a pipeline, in order. Empty if the pipeline is unknown.
pub type Pipeline = Arc<[PipelineMember]>;

impl Registry {
    /// Returns a member's storage index, if the member has registered.
    pub(crate) fn storage_of_member(&self, member: &PipelineMember) -> Option<u32> {
        self.storage_of(member.datanode, member.storage)
    }

    /// Returns whether a member's DataNode is registered and alive.
    pub(crate) fn is_member_alive(&self, member: &PipelineMember) -> bool {
        let node = self.find(member.datanode);
        node.is_some_and(|node| self.node(node).alive)
    }

    /// Returns whether a DataNode has reported all of its working storages since it registered.
    pub(crate) fn has_reported(&self, node: u32) -> bool {
        let mut storages = self.node(node).storages.iter().map(|it| self.storage(*it));
        storages.all(|it| it.reported || it.lost)
    }

    pub(crate) fn member(&self, storage: u32) -> PipelineMember {
        let node = self.owner(storage);
        PipelineMember {
            datanode: node.uuid,
            storage: self.storage(storage).uuid,
            name: node.name.clone(),
            index: 0,
        }
    }
}

impl BlockManager {
    /// Converts targets to the pipeline members to record in an edit. The targets may come from a
    /// client, so this drops duplicates and limits both the number of members and the length of
    /// their names.
    #[must_use]
    pub fn pipeline_members(&self, targets: &[ReplicaTarget]) -> Vec<PipelineMember> {
        let mut members: Vec<PipelineMember> = Vec::new();
        for target in targets.iter().take(PIPELINE_MAX) {
            if members.iter().any(|it| it.datanode == target.datanode) {
                continue;
            }
            members.push(self.pipeline_member(target));
        }
        members
    }

    pub(crate) fn pipeline_member(&self, target: &ReplicaTarget) -> PipelineMember {
        let node = self.nodes.find(target.datanode);
        let name = node.map_or(&target.name, |node| &self.nodes.node(node).name);
        PipelineMember {
            datanode: target.datanode,
            storage: target.storage,
            name: String::from(&name[..name.floor_char_boundary(NAME_LEN_MAX)]),
            index: 0,
        }
    }

    /// Sets the pipeline of an open block.
    pub fn set_pipeline(&mut self, block: BlockId, pipeline: Pipeline) {
        if !self.set_group_pipeline(block, &pipeline) {
            self.set_entry_pipeline(block, pipeline);
        }
    }

    pub(crate) fn set_entry_pipeline(&mut self, block: BlockId, pipeline: Pipeline) {
        self.with(block, |partition, _, _| {
            let key = mix(block);
            let entry = partition.table.get(key);
            if entry.is_some_and(|entry| !entry.is_complete()) {
                partition.open.entry(key).or_default().pipeline = pipeline;
            }
        });
    }

    /// Returns the currently usable members of an open block's pipeline, in order.
    #[must_use]
    pub fn usable_pipeline(&self, block: BlockId) -> Vec<ReplicaTarget> {
        let open = self.partitions[partition_of(block)].open.get(&mix(block));
        let expected = open.into_iter().flat_map(|open| open.expected(&self.nodes));
        expected
            .filter(|storage| self.nodes.is_usable(*storage))
            .map(|storage| self.nodes.target(storage))
            .collect()
    }

    /// Returns whether a block is under construction and has no recorded length or reported
    /// replica.
    #[must_use]
    pub fn looks_unwritten(&self, block: BlockId) -> bool {
        let mut open = self
            .entries_of(block)
            .filter_map(|id| self.partitions[partition_of(id)].open.get(&mix(id)));
        let stored = self.stored(block);
        stored.is_some_and(|it| it.state == BlockState::UnderConstruction && it.block.length == 0)
            && open.all(|open| open.replicas(0).next().is_none())
    }

    /// Returns the DataNodes that were in a complete block's last pipeline and are still expected
    /// to report their replicas.
    #[must_use]
    pub fn unreported_replicas(&self, block: BlockId) -> Vec<ReplicaTarget> {
        self.nodes.targets(&self.unreported_storages(block))
    }

    /// Like [`Self::unreported_replicas`], but returns storage indices.
    pub(crate) fn unreported_storages(&self, block: BlockId) -> Vec<u32> {
        let pending = self.partitions[partition_of(block)]
            .pending
            .get(&mix(block));
        // A DataNode reports a finalized replica immediately. If the report has not arrived within
        // one heartbeat interval, the DataNode may be down.
        let pending = pending.filter(|pending| {
            pending.source.is_none()
                && self.now.ms_since(pending.since) < self.config.heartbeat_interval_ms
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

    /// Returns whether a member is permanently lost, either because the operator removed it from
    /// the cluster or because another DataNode has taken its name.
    pub(crate) fn is_permanently_lost(&self, member: &PipelineMember) -> bool {
        let Some(node) = self.nodes.find(member.datanode) else {
            return self.hosts.exclude.contains(&member.name)
                || self.nodes.find_name(&member.name).is_some();
        };
        let node = self.nodes.node(node);
        !node.alive
            && (node.admin_state == AdminState::Decommissioned
                || !self.hosts.admits(&node.name, node.address))
    }
}
