//! Messages for quotas and policies.

use crate::hdfs::BlockStoragePolicyProto;

/// The request for `setStoragePolicy` and `setErasureCodingPolicy`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetPolicyRequestProto {
    /// The path to set the policy on.
    #[prost(string, required, tag = "1")]
    pub src: String,
    /// The policy to set. If absent, the cluster's default erasure coding policy is used.
    #[prost(string, optional, tag = "2")]
    pub policy_name: Option<String>,
}

/// The response to `getStoragePolicy`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetStoragePolicyResponseProto {
    /// The path's own policy, or the one that it inherits.
    #[prost(message, required, tag = "1")]
    pub storage_policy: BlockStoragePolicyProto,
}

/// An empty response to `listCachePools`, `listCacheDirectives`, `listEncryptionZones` or
/// `listReencryptionStatus`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct EmptyBatchProto {
    /// Whether another page follows.
    #[prost(bool, required, tag = "2")]
    pub has_more: bool,
}
