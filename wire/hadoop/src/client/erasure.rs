//! Messages that manage erasure coding policies (`erasurecoding.proto`).

use crate::hdfs::EcPolicyProto;
use hadal_protobuf::protobuf;

protobuf! {
    /// The response to `getErasureCodingPolicy`.
    pub message GetEcPolicyResponseProto {
        /// Absent if the path is replicated.
        optional EcPolicyProto ec_policy = 1;
    }

    /// The response to `getErasureCodingPolicies`, and the request for `addErasureCodingPolicies`.
    pub message EcPoliciesProto {
        /// All policies, or those to add.
        repeated EcPolicyProto ec_policies = 1;
    }

    /// The response to `addErasureCodingPolicies`.
    pub message AddEcPoliciesResponseProto {
        /// One result per policy, in the order of the request.
        repeated AddedEcPolicyProto responses = 1;
    }

    /// The result of adding one policy.
    pub message AddedEcPolicyProto {
        /// The policy with its assigned ID, or the rejected policy as the client sent it.
        required EcPolicyProto policy = 1;
        /// Whether the policy now exists.
        required bool succeed = 2;
        /// Why the policy was rejected.
        optional string error_msg = 3;
    }

    /// The response to `getErasureCodingCodecs`.
    pub message GetEcCodecsResponseProto {
        /// Every codec that a policy may use.
        repeated CodecProto codec = 1;
    }

    /// A codec and its implementations on the server.
    pub message CodecProto {
        /// The name used in schemas, such as `rs`.
        required string codec = 1;
        /// The names of the implementations, separated by commas.
        required string coders = 2;
    }

    /// The request for `getECTopologyResultForPolicies`.
    pub message EcTopologyRequestProto {
        /// The names of the policies to check. If empty, all enabled policies are checked.
        repeated string policies = 1;
    }

    /// The response to `getECTopologyResultForPolicies`.
    pub message EcTopologyResponseProto {
        /// The combined result for all of the policies.
        required EcTopologyResultProto response = 1;
    }

    /// The result of checking policies against the cluster's topology.
    pub message EcTopologyResultProto {
        /// The text that `ec -verifyClusterSetup` prints.
        required string result_message = 1;
        /// Whether there are enough DataNodes and racks.
        required bool is_supported = 2;
    }
}
