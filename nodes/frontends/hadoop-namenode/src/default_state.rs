//! Calls for HDFS features that Hadal supports only in their default state.

use crate::answer::{CallResult, Failure, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    EmptyBatchProto, GetFsEcBlockGroupStatsResponseProto, GetStoragePoliciesResponseProto,
    GetStoragePolicyResponseProto, SetPolicyRequestProto, TextProto,
};
use hadal_hadoop::hdfs::BlockStoragePolicyProto;
use hadal_proto::client::Request;

pub(crate) fn storage_policies() -> CallResult {
    let policies = vec![BlockStoragePolicyProto::hot()];
    response(&GetStoragePoliciesResponseProto { policies })
}

pub(crate) fn block_group_stats() -> CallResult {
    response(&GetFsEcBlockGroupStatsResponseProto {
        highest_prio_low_redundancy_blocks: Some(0),
        badly_distributed_blocks: Some(0),
        ..Default::default()
    })
}

/// Returns an empty page with no further pages after it.
pub(crate) fn empty_batch() -> CallResult {
    response(&EmptyBatchProto { has_more: false })
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_storage_policy(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        self.forward(Request::GetStoragePolicy { path }).await?;
        let storage_policy = BlockStoragePolicyProto::hot();
        response(&GetStoragePolicyResponseProto { storage_policy })
    }

    pub(crate) async fn set_storage_policy(&self) -> CallResult {
        let SetPolicyRequestProto { src, policy_name } = self.request()?;
        self.forward_unit(Request::SetStoragePolicy {
            path: src,
            policy: policy_name.unwrap_or_default(),
        })
        .await
    }

    pub(crate) async fn set_erasure_coding_policy(&self) -> CallResult {
        let SetPolicyRequestProto { src, policy_name } = self.request()?;
        let policy = policy_name.filter(|name| !name.is_empty());
        let policy =
            policy.ok_or_else(|| Failure::unsupported("The default erasure coding policy"))?;
        self.forward_unit(Request::SetErasureCodingPolicy { path: src, policy })
            .await
    }

    /// Returns a path's enclosing root. Files can be renamed between paths that share an enclosing
    /// root. Without encryption zones, that root is always `/`.
    pub(crate) async fn get_enclosing_root(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        self.forward(Request::GetEncryptionZone { path }).await?;
        response(&TextProto { value: "/".into() })
    }

    pub(crate) async fn list_encryption_zones(&self) -> CallResult {
        self.forward(Request::CheckSuperuser { request: None })
            .await?;
        empty_batch()
    }
}
