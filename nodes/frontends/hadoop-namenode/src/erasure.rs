//! Calls that manage erasure coding policies.

use crate::answer::{CallResult, Failure, parts, response};
use crate::rpc_call::RpcCall;
use hadal_env::Sockets;
use hadal_hadoop::client::{
    AddEcPoliciesResponseProto, AddedEcPolicyProto, CodecProto, EcPoliciesProto,
    EcTopologyRequestProto, EcTopologyResponseProto, EcTopologyResultProto,
    GetEcCodecsResponseProto, GetEcPolicyResponseProto, SetPolicyRequestProto, TextProto,
};
use hadal_hadoop::exception;
use hadal_hadoop::hdfs::{EcPolicyProto, coder_name};
use hadal_proto::client::{Request, Response};
use hadal_proto::erasure::{AddedPolicy, Codec, PolicyState};

pub(crate) fn codecs() -> CallResult {
    let codecs = Codec::ALL.map(|codec| CodecProto {
        codec: codec.hdfs_name().into(),
        coders: coder_name(codec),
    });
    response(&GetEcCodecsResponseProto {
        codec: codecs.into(),
    })
}

impl<E: Sockets> RpcCall<'_, E> {
    pub(crate) async fn get_ec_policy(&self) -> CallResult {
        let TextProto { value: path } = self.request()?;
        let policy = match self
            .forward(Request::GetErasureCodingPolicy { path })
            .await?
        {
            Response::Done => None,
            answer => parts!(answer, Response::ErasureCoding { policy, .. } => policy),
        };
        let ec_policy = policy.map(EcPolicyProto::from);
        response(&GetEcPolicyResponseProto { ec_policy })
    }

    pub(crate) async fn set_ec_policy(&self) -> CallResult {
        let SetPolicyRequestProto { src, policy_name } = self.request()?;
        // In Hadoop's protocol, only an absent name selects the default policy.
        if policy_name.as_deref() == Some("") {
            let message = "Policy '' does not match any enabled erasure coding policies";
            return Err(Failure::new(exception::HADOOP_ILLEGAL_ARGUMENT, message));
        }
        let policy = policy_name.unwrap_or_default();
        self.forward_unit(Request::SetErasureCodingPolicy { path: src, policy })
            .await
    }

    pub(crate) async fn get_ec_policies(&self) -> CallResult {
        let answer = self.forward(Request::ListErasureCodingPolicies).await?;
        let policies = parts!(answer, Response::ErasureCodingPolicies { policies } => policies);
        let ec_policies = policies.into_iter().map(EcPolicyProto::from).collect();
        response(&EcPoliciesProto { ec_policies })
    }

    pub(crate) async fn add_ec_policies(&self) -> CallResult {
        let EcPoliciesProto { ec_policies } = self.request()?;
        let policies = ec_policies.iter().map(EcPolicyProto::spec).collect();
        let answer = self.forward(Request::AddErasureCodingPolicies { policies });
        let results = parts!(answer.await?, Response::PoliciesAdded { results } => results);
        let results = results.into_iter().zip(ec_policies);
        let responses = results.map(|(result, requested)| match result {
            AddedPolicy::Added { policy } => AddedEcPolicyProto {
                policy: policy.into(),
                succeed: true,
                error_msg: None,
            },
            AddedPolicy::Rejected { message } => AddedEcPolicyProto {
                policy: requested,
                succeed: false,
                error_msg: Some(message),
            },
        });
        response(&AddEcPoliciesResponseProto {
            responses: responses.collect(),
        })
    }

    pub(crate) async fn set_ec_policy_state(&self, state: PolicyState) -> CallResult {
        let TextProto { value: policy } = self.request()?;
        self.forward_unit(Request::SetPolicyState { policy, state })
            .await
    }

    pub(crate) async fn check_ec_topology(&self) -> CallResult {
        let EcTopologyRequestProto { policies } = self.request()?;
        let answer = self.forward(Request::CheckErasureCodingTopology { policies });
        let (is_supported, result_message) = parts!(
            answer.await?,
            Response::Topology { is_supported, message } => (is_supported, message)
        );
        response(&EcTopologyResponseProto {
            response: EcTopologyResultProto {
                result_message,
                is_supported,
            },
        })
    }
}
