//! Calls for storage policies.

use crate::answer::{CallResult, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    GetStoragePoliciesResponseProto, GetStoragePolicyResponseProto, SetPolicyRequestProto,
    TextProto,
};
use hadal_hadoop::hdfs::BlockStoragePolicyProto;
use hadal_proto::client::{Request, Response};
use hadal_proto::storage::StoragePolicy;

pub(crate) fn list() -> CallResult {
    let policies = StoragePolicy::ALL.map(BlockStoragePolicyProto::from).into();
    response(&GetStoragePoliciesResponseProto { policies })
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_storage_policy(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        let answer = self.forward(Request::GetStoragePolicy { path }).await?;
        let status = parts!(answer, Response::FileInfo { status: Some(status) } => status);
        let storage_policy = status.storage_policy.unwrap_or_default().into();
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
}
