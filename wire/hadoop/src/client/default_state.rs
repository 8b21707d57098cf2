//! Messages for quotas and policies.

use crate::hdfs::BlockStoragePolicyProto;
use hadal_protobuf::protobuf;

protobuf! {
    /// The request for `setStoragePolicy` and `setErasureCodingPolicy`.
    pub message SetPolicyRequestProto {
        /// The path to set the policy on.
        required string src = 1;
        /// The policy to set. If absent, the cluster's default erasure coding policy is used.
        optional string policy_name = 2;
    }

    /// The response to `getStoragePolicy`.
    pub message GetStoragePolicyResponseProto {
        /// The path's own policy, or the one that it inherits.
        required BlockStoragePolicyProto storage_policy = 1;
    }

    /// An empty response to `listCachePools`, `listCacheDirectives` or `listReencryptionStatus`.
    #[derive(Copy)]
    pub message EmptyBatchProto {
        /// Whether another page follows.
        required bool has_more = 2;
    }
}
