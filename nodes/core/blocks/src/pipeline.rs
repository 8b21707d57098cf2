//! The pipeline of an open block: the DataNodes that its writer sends it to.
//!
//! Edits name the pipeline before the writer can use it, so every acknowledged byte is on its
//! members. A NameNode that has just started therefore knows which DataNodes to ask and which to
//! wait for, even though none of them has registered yet.

use crate::BlockManager;
use crate::decommission::AdminState;
use crate::registry::Registry;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use hadal_proto::client::{NAME_LEN_MAX, ReplicaTarget};
use hadal_proto::edit::PipelineMember;
use hadal_types::{BlockId, BlockState, mix, partition_of};

/// Most members of a pipeline (`dfs.replication.max`).
pub const PIPELINE_MAX: usize = 512;

/// The members of a pipeline, in order. Empty if it is unknown.
pub type Pipeline = Arc<[PipelineMember]>;

impl Registry {
    /// The storage of a member, if it has registered.
    pub(crate) fn storage_of_member(&self, member: &PipelineMember) -> Option<u32> {
        self.storage_of(member.datanode, member.storage)
    }

    /// Whether the DataNode of a member is registered and not dead.
    pub(crate) fn is_member_alive(&self, member: &PipelineMember) -> bool {
        let node = self.find(member.datanode);
        node.is_some_and(|node| self.node(node).alive)
    }

    pub(crate) fn member(&self, storage: u32) -> PipelineMember {
        let node = self.owner(storage);
        PipelineMember {
            datanode: node.uuid,
            storage: self.storage(storage).uuid,
            name: node.name.clone(),
        }
    }
}

impl BlockManager {
    /// Converts targets to the members that an edit names. The targets may come from a client, so
    /// this drops duplicates and limits their number and the length of their names.
    #[must_use]
    pub fn pipeline_members(&self, targets: &[ReplicaTarget]) -> Vec<PipelineMember> {
        let mut members: Vec<PipelineMember> = Vec::new();
        for target in targets.iter().take(PIPELINE_MAX) {
            if members.iter().any(|it| it.datanode == target.datanode) {
                continue;
            }
            let node = self.nodes.find(target.datanode);
            let name = node.map_or(&target.name, |node| &self.nodes.node(node).name);
            members.push(PipelineMember {
                datanode: target.datanode,
                storage: target.storage,
                name: String::from(&name[..name.floor_char_boundary(NAME_LEN_MAX)]),
            });
        }
        members
    }

    /// Sets the pipeline of an open block.
    pub fn set_pipeline(&mut self, block: BlockId, pipeline: Pipeline) {
        self.with(block, |partition, _, _| {
            let key = mix(block);
            let entry = partition.table.get(key);
            if entry.is_some_and(|entry| !entry.is_complete()) {
                partition.open.entry(key).or_default().pipeline = pipeline;
            }
        });
    }

    /// The members of an open block's pipeline that a writer can use now, in order.
    #[must_use]
    pub fn usable_pipeline(&self, block: BlockId) -> Vec<ReplicaTarget> {
        let open = self.partitions[partition_of(block)].open.get(&mix(block));
        let expected = open.into_iter().flat_map(|open| open.expected(&self.nodes));
        expected
            .filter(|storage| self.nodes.is_usable(*storage))
            .map(|storage| self.nodes.target(storage))
            .collect()
    }

    /// Whether a block is under construction, with no recorded length and no reported replica.
    #[must_use]
    pub fn looks_unwritten(&self, block: BlockId) -> bool {
        let open = self.partitions[partition_of(block)].open.get(&mix(block));
        let stored = self.stored(block);
        stored.is_some_and(|it| it.state == BlockState::UnderConstruction && it.block.length == 0)
            && open.is_none_or(|open| open.replicas(0).next().is_none())
    }

    /// The members of a complete block's last pipeline whose reports are still on their way.
    #[must_use]
    pub fn unreported_replicas(&self, block: BlockId) -> Vec<ReplicaTarget> {
        let pending = self.partitions[partition_of(block)]
            .pending
            .get(&mix(block));
        // A DataNode reports a finalized replica at once. One that takes longer may be down.
        let pending = pending.filter(|pending| {
            pending.source.is_none()
                && self.now.ms_since(pending.since) < self.config.heartbeat_interval_ms
        });
        let nodes = pending.into_iter().flat_map(|pending| &pending.targets);
        nodes
            .filter_map(|node| {
                // Any storage will do: the DataNode finds its replica itself.
                let mut storages = self.nodes.node(*node).storages.iter();
                storages.find(|storage| self.nodes.is_usable(**storage))
            })
            .map(|storage| self.nodes.target(*storage))
            .collect()
    }

    /// Whether a member will never come back: the operator has removed it from the cluster, or
    /// another DataNode has taken its name.
    pub(crate) fn is_given_up(&self, member: &PipelineMember) -> bool {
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
