//! Messages for policies and cache directives.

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

    /// A cache directive, or a filter for them. Also the request for `removeCacheDirective`.
    #[derive(Copy)]
    pub message CacheDirectiveInfoProto {
        /// The ID that HDFS assigned, starting at 1.
        optional int64 id = 1;
    }

    /// The request for `listCacheDirectives`.
    #[derive(Copy)]
    pub message ListCacheDirectivesRequestProto {
        /// The values that a directive must have to be listed.
        required CacheDirectiveInfoProto filter = 2;
    }

    /// The request for `modifyCacheDirective`.
    #[derive(Copy)]
    pub message ModifyCacheDirectiveRequestProto {
        /// The directive to change.
        required CacheDirectiveInfoProto info = 1;
    }

    /// An empty response to `listCachePools`, `listCacheDirectives` or `listReencryptionStatus`.
    #[derive(Copy)]
    pub message EmptyBatchProto {
        /// Whether another page follows.
        required bool has_more = 2;
    }
}
