//! Messages that manage erasure coding policies (`erasurecoding.proto`).

use crate::hdfs::EcPolicyProto;

/// The response to `getErasureCodingPolicy`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetEcPolicyResponseProto {
    /// Absent if the path is replicated.
    #[prost(message, optional, tag = "1")]
    pub ec_policy: Option<EcPolicyProto>,
}

/// The response to `getErasureCodingPolicies`, and the request for `addErasureCodingPolicies`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EcPoliciesProto {
    /// All policies, or those to add.
    #[prost(message, repeated, tag = "1")]
    pub ec_policies: Vec<EcPolicyProto>,
}

/// The response to `addErasureCodingPolicies`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AddEcPoliciesResponseProto {
    /// One result per policy, in the order of the request.
    #[prost(message, repeated, tag = "1")]
    pub responses: Vec<AddedEcPolicyProto>,
}

/// The result of adding one policy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct AddedEcPolicyProto {
    /// The policy with its assigned ID, or the rejected policy as the client sent it.
    #[prost(message, required, tag = "1")]
    pub policy: EcPolicyProto,
    /// Whether the policy now exists.
    #[prost(bool, required, tag = "2")]
    pub succeed: bool,
    /// Why the policy was rejected.
    #[prost(string, optional, tag = "3")]
    pub error_msg: Option<String>,
}

/// The response to `getErasureCodingCodecs`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct GetEcCodecsResponseProto {
    /// Every codec that a policy may use.
    #[prost(message, repeated, tag = "1")]
    pub codec: Vec<CodecProto>,
}

/// A codec and its implementations on the server.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CodecProto {
    /// The name used in schemas, such as `rs`.
    #[prost(string, required, tag = "1")]
    pub codec: String,
    /// The names of the implementations, separated by commas.
    #[prost(string, required, tag = "2")]
    pub coders: String,
}

/// The request for `getECTopologyResultForPolicies`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EcTopologyRequestProto {
    /// The names of the policies to check. If empty, all enabled policies are checked.
    #[prost(string, repeated, tag = "1")]
    pub policies: Vec<String>,
}

/// The response to `getECTopologyResultForPolicies`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EcTopologyResponseProto {
    /// The combined result for all of the policies.
    #[prost(message, required, tag = "1")]
    pub response: EcTopologyResultProto,
}

/// The result of checking policies against the cluster's topology.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EcTopologyResultProto {
    /// The text that `ec -verifyClusterSetup` prints.
    #[prost(string, required, tag = "1")]
    pub result_message: String,
    /// Whether there are enough DataNodes and racks.
    #[prost(bool, required, tag = "2")]
    pub is_supported: bool,
}
