//! An open block's pipeline, which is the list of DataNodes that the writer sends the block to.
//!
//! The pipeline is recorded in an edit before the writer can use it, so all acknowledged data is on
//! the recorded members. This tells a newly started NameNode which DataNodes to query and wait for,
//! even before any of them has registered.

use super::Registry;
use super::admin::AdminState;
use alloc::string::String;
use alloc::sync::Arc;
use hadal_proto::client::{NAME_LEN_MAX, ReplicaTarget};
use hadal_proto::edit::PipelineMember;
use hadal_proto::erasure::LocatedMember;
use hadal_proto::nodes::NodeRecord;

/// Maximum number of members in a pipeline (`dfs.replication.max`).
pub const PIPELINE_MAX: usize = 512;

/// The members of a pipeline, in order. Empty if the pipeline is unknown.
pub type Pipeline = Arc<[PipelineMember]>;

impl Registry {
    /// Returns a member's storage index, if the member has registered.
    pub(crate) fn storage_of_member(&self, member: &PipelineMember) -> Option<u32> {
        self.storage_of(member.datanode, member.storage)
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

    pub(crate) fn pipeline_member(&self, target: &ReplicaTarget) -> PipelineMember {
        let node = self.find(target.datanode);
        let name = node.map_or(&target.name, |node| &self.node(node).name);
        PipelineMember {
            datanode: target.datanode,
            storage: target.storage,
            name: String::from(&name[..name.floor_char_boundary(NAME_LEN_MAX)]),
            index: 0,
        }
    }

    pub(crate) fn located_member(&self, index: u8, storage: u32) -> LocatedMember {
        LocatedMember {
            index,
            target: self.target(storage),
        }
    }

    /// Returns whether whatever a member cannot offer now is permanently lost, either because the
    /// operator removed it from the cluster or because another DataNode has taken its name.
    pub(crate) fn is_permanently_lost(&self, member: &PipelineMember) -> bool {
        let is_declared = self.records.get(&member.name) == Some(&NodeRecord::Decommissioned);
        let Some(node) = self.find(member.datanode) else {
            return is_declared
                || self.hosts.exclude.contains(&member.name)
                || self.find_name(&member.name).is_some();
        };
        let node = self.node(node);
        if node.alive {
            return is_declared
                || node
                    .aliases
                    .iter()
                    .any(|it| self.hosts.exclude.contains(it));
        }
        node.admin_state == AdminState::Decommissioned || !self.hosts.admits(&node.aliases)
    }
}
