//! Erasure coding policies and striped block groups, as Hadoop's clients see them.

use super::{LocatedBlockProto, LocatedBlocksProto, TokenProto};
use hadal_proto::client::{LocatedBlock, LocatedBlocks};
use hadal_proto::erasure::{Codec, EcPolicy, LocatedGroup, PolicyInfo, PolicySpec, PolicyState};
use hadal_protobuf::protobuf;
use hadal_types::BlockPoolId;

/// The `service` that marks a group token. Clients send it back even if block tokens are disabled.
const GROUP_SERVICE: &str = "striped";

protobuf! {
    /// A codec and its parameters. The extra options are omitted because no codec reads them.
    pub message EcSchemaProto {
        /// See [`Codec::hdfs_name`].
        required string codec_name = 1;
        /// The number of data blocks in a full group.
        required uint32 data_units = 2;
        /// The number of parity blocks.
        required uint32 parity_units = 3;
    }

    /// Whether a policy can be chosen.
    pub enum EcPolicyStateProto {
        /// The policy must be enabled first.
        Disabled = 1;
        /// The policy can be chosen.
        Enabled = 2;
        /// The user-defined policy was removed.
        Removed = 3;
    }

    /// An erasure coding policy. A built-in policy has no name, schema or cell size, because its ID
    /// implies them.
    pub message EcPolicyProto {
        /// The policy name, such as `RS-4-2-64k`.
        optional string name = 1;
        /// The codec and the numbers of data and parity blocks.
        optional EcSchemaProto schema = 2;
        /// The cell size, in bytes.
        optional uint32 cell_size = 3;
        /// A sign-extended Java `byte`, which is -1 for a policy that has not been added yet.
        required uint32 id = 4;
        /// Set only in the list of all policies.
        optional enum<EcPolicyStateProto> state = 5;
    }
}

impl EcPolicyProto {
    /// Returns the policy's parameters without validating them. Missing fields are zero or empty.
    #[must_use]
    pub fn spec(&self) -> PolicySpec {
        let mut built_in = EcPolicy::SYSTEM.into_iter();
        let full = built_in
            .find(|policy| u32::from(policy.id()) == self.id)
            .map_or_else(|| self.clone(), Self::in_full);
        let schema = full.schema.unwrap_or_default();
        PolicySpec {
            codec: schema.codec_name,
            data: schema.data_units,
            parity: schema.parity_units,
            cell_size: full.cell_size.unwrap_or(0),
        }
    }

    /// Returns the policy, or `None` if it is invalid.
    #[must_use]
    pub fn policy(&self) -> Option<EcPolicy> {
        let spec = self.spec();
        let mut codecs = Codec::ALL.into_iter();
        EcPolicy::new(
            self.id as u8,
            codecs.find(|codec| codec.hdfs_name() == spec.codec)?,
            spec.data.try_into().ok()?,
            spec.parity.try_into().ok()?,
            spec.cell_size,
        )
    }

    fn in_full(policy: EcPolicy) -> Self {
        Self {
            name: Some(policy.to_string()),
            schema: Some(EcSchemaProto {
                codec_name: policy.codec().hdfs_name().into(),
                data_units: policy.data().into(),
                parity_units: policy.parity().into(),
            }),
            cell_size: u32::try_from(policy.cell_size()).ok(),
            id: policy.id().into(),
            state: None,
        }
    }
}

impl From<EcPolicy> for EcPolicyProto {
    fn from(policy: EcPolicy) -> Self {
        if !EcPolicy::SYSTEM.contains(&policy) {
            return Self::in_full(policy);
        }
        Self {
            id: policy.id().into(),
            ..Self::default()
        }
    }
}

impl From<PolicyInfo> for EcPolicyProto {
    fn from(info: PolicyInfo) -> Self {
        let state = match info.state {
            PolicyState::Disabled => EcPolicyStateProto::Disabled,
            PolicyState::Enabled => EcPolicyStateProto::Enabled,
            PolicyState::Removed => EcPolicyStateProto::Removed,
        };
        Self {
            state: Some(state.into()),
            ..Self::from(info.policy)
        }
    }
}

/// Returns the name of Hadal's implementation of a codec, in the style of HDFS's `rs_java`.
#[must_use]
pub fn coder_name(codec: Codec) -> String {
    format!("{}_hadal", codec.hdfs_name())
}

/// Returns the error message for a client that treats a striped file or group as replicated.
#[must_use]
pub fn striping_required(subject: impl std::fmt::Display) -> String {
    format!(
        "{subject} is erasure-coded, but this client does not support striping; use a Hadoop 3 \
         client, WebHDFS, or a directory without an erasure coding policy"
    )
}

impl TokenProto {
    /// Returns whether this is the `block_token` of a striped group. Clients that support striping
    /// use that token only for group checksums, so any other use reveals a client that has mistaken
    /// the group for a replicated block.
    #[must_use]
    pub fn is_group_token(&self) -> bool {
        self.service == GROUP_SERVICE
    }
}

impl LocatedBlockProto {
    pub(super) fn striped(pool: &BlockPoolId, block: &LocatedBlock, group: &LocatedGroup) -> Self {
        // Clients try only one replica per index. Java takes the first and hdfs-native the last, so
        // send only the best one.
        let replicas = group.members.chunk_by(|a, b| a.index == b.index);
        let (indices, targets): (Vec<_>, Vec<_>) =
            replicas.map(|it| (it[0].index, &it[0].target)).unzip();
        Self::on_targets(pool, block, targets.iter().copied()).into_group(indices)
    }

    /// Turns this block into a striped group that has a token for each of `indices`.
    #[must_use]
    pub fn into_group(mut self, indices: Vec<u8>) -> Self {
        self.block_tokens = vec![self.block_token.clone(); indices.len()];
        self.block_indices = Some(indices.into());
        self.block_token.service = GROUP_SERVICE.into();
        self
    }
}

impl LocatedBlocksProto {
    pub(super) fn striped(file: &LocatedBlocks, policy: EcPolicy) -> Self {
        let last = file.last_block();
        let convert = |block: &LocatedBlock| LocatedBlockProto::new(&file.pool, block);
        let blocks = file.blocks.iter().map(convert);
        Self {
            file_length: file.file_length,
            // Java's binary search can mistake an empty group for the end of the previous one.
            blocks: blocks.filter(|it| it.b.num_bytes() > 0).collect(),
            under_construction: file.under_construction,
            last_block: last.map(convert),
            // Otherwise, Java would ask a DataNode and take the length of the first internal block
            // for the length of the group.
            is_last_block_complete: last.is_some(),
            file_encryption_info: file.encryption.as_deref().map(|it| Box::new(it.into())),
            ec_policy: Some(Box::new(policy.into())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_proto::client::ReplicaTarget;
    use hadal_proto::erasure::{BlockGroup, GroupHealth, LocatedMember};
    use hadal_types::{Block, BlockId, DatanodeUuid, GenerationStamp, InodeId, StorageUuid};

    const POLICY: EcPolicy = EcPolicy::SYSTEM[1];

    /// Returns a file with one group, in which index 1 is lost and index 2 has two replicas.
    fn file(length: u64) -> LocatedBlocks {
        let block = Block {
            id: BlockId(1).to_group(),
            generation_stamp: GenerationStamp(1001),
            length,
        };
        let member = |(index, port): (u8, u16)| LocatedMember {
            index,
            target: ReplicaTarget {
                datanode: DatanodeUuid(port.into()),
                storage: StorageUuid(port.into()),
                name: String::new(),
                address: ([10, 0, 0, 1], port).into(),
                shards: 1,
                rack: String::new(),
                storage_type: Default::default(),
                http_port: 0,
                host_name: Default::default(),
                is_restarting: false,
            },
        };
        let group = LocatedGroup {
            group: BlockGroup::striped(block, POLICY),
            members: [(0, 10), (2, 20), (2, 21), (4, 40)].map(member).into(),
            health: GroupHealth::Verified,
        };
        let located = LocatedBlock {
            block,
            offset: 0,
            locations: vec![member((0, 99)).target],
            corrupt: false,
            under_construction: false,
            lacks_members: false,
            corrupt_replicas: 0,
            token: Default::default(),
            group: Some(Box::new(group)),
        };
        LocatedBlocks {
            pool: BlockPoolId("BP-1".into()),
            inode: InodeId(9),
            file_length: length,
            under_construction: false,
            blocks: vec![located],
            is_readable: true,
            is_in_snapshot: false,
            tail: None,
            ec_policy: Some(POLICY),
            encryption: None,
        }
    }

    fn ports(block: &LocatedBlockProto) -> Vec<u32> {
        block.locs.iter().map(|node| node.id.xfer_port).collect()
    }

    #[test]
    fn policies_round_trip() {
        let custom = EcPolicy::new(64, Codec::RsLegacy, 4, 2, 2048);
        for policy in EcPolicy::SYSTEM.into_iter().chain(custom) {
            assert_eq!(EcPolicyProto::from(policy).policy(), Some(policy));
        }
        assert_eq!(EcPolicyProto::default().policy(), None);
    }

    #[test]
    fn each_index_has_its_best_replica_and_a_token() {
        let group = LocatedBlocksProto::new(&file(5 << 20)).blocks.remove(0);
        assert_eq!(group.b.to_string(), "BP-1:blk_-9223372036854775792_1001");
        assert_eq!(group.block_indices(), [0, 2, 4]);
        assert_eq!(ports(&group), [10, 20, 40]);
        assert_eq!(group.block_tokens.len(), 3);
        assert!(group.block_token.is_group_token());
        assert!(!group.block_tokens.iter().any(TokenProto::is_group_token));
    }

    #[test]
    fn converted_block_looks_replicated() {
        let mut file = file(100);
        let located = &mut file.blocks[0];
        located.group.as_mut().unwrap().group.converted = vec![located.block];
        let block = LocatedBlockProto::new(&file.pool, located);
        assert_eq!(ports(&block), [99]);
        assert!(block.block_indices.is_none() && !block.block_token.is_group_token());
    }
}
