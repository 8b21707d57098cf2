//! Calls for HDFS features that Hadal supports only in their default state.

use crate::answer::{CallResult, Failure, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    EmptyBatchProto, GetFsEcBlockGroupStatsResponseProto, SetPolicyRequestProto, TextProto,
};
use hadal_proto::client::Request;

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
