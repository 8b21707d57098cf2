//! Operations on erasure coding policies, and their JSON formats.

use crate::json::{self, Reply};
use crate::namespace::{PathRequest, empty_response};
use hadal_hadoop::hdfs::coder_name;
use hadal_proto::erasure::{Codec, EcPolicy, PolicyInfo, PolicyState};
use serde_json::{Value, json};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EcOperation {
    Get,
    Set,
    Unset,
    SetEnabled(bool),
    ListPolicies,
    ListCodecs,
}

impl PathRequest<'_> {
    pub(crate) async fn erasure_coding(&self, operation: EcOperation) -> Reply {
        let (dfs, path) = (self.dfs, self.path);
        let value = match operation {
            EcOperation::Get => dfs
                .core()
                .ec_policy(path)
                .await?
                .map_or(Value::Null, full_policy),
            EcOperation::Set => {
                let name = self.parameters.required("ecpolicy")?;
                dfs.set_ec_policy(path, Some(name)).await?;
                return empty_response();
            }
            EcOperation::Unset => {
                dfs.set_ec_policy(path, None).await?;
                return empty_response();
            }
            EcOperation::SetEnabled(enabled) => {
                let name = self.parameters.required("ecpolicy")?;
                dfs.admin().set_ec_policy_enabled(name, enabled).await?;
                return empty_response();
            }
            EcOperation::ListPolicies => {
                let policies = dfs.core().ec_policies().await?;
                let policies: Vec<Value> = policies.into_iter().map(policy_info).collect();
                json!({"ErasureCodingPolicies": {"ErasureCodingPolicyInfo": policies}})
            }
            EcOperation::ListCodecs => {
                let codecs = Codec::ALL.map(|codec| (codec.hdfs_name(), coder_name(codec)));
                json!({"ErasureCodingCodecs": Value::from_iter(codecs)})
            }
        };
        json::reply(&value)
    }
}

/// Serializes a policy as a file status's `ecPolicyObj`.
pub(crate) fn status_policy(policy: EcPolicy) -> Value {
    let mut value = common_fields(policy);
    value["extraOptions"] = json!({});
    value
}

/// Serializes a policy with one field for each getter of Java's `ErasureCodingPolicy`.
fn full_policy(policy: EcPolicy) -> Value {
    let mut value = common_fields(policy);
    value["replicationPolicy"] = false.into();
    value["systemPolicy"] = EcPolicy::SYSTEM.contains(&policy).into();
    value["schema"] = code_fields(policy);
    value["schema"]["extraOptions"] = json!({});
    value
}

fn common_fields(policy: EcPolicy) -> Value {
    let mut value = code_fields(policy);
    value["cellSize"] = policy.cell_size().into();
    value["id"] = policy.id().into();
    value["name"] = policy.to_string().into();
    value
}

fn code_fields(policy: EcPolicy) -> Value {
    json!({
        "codecName": policy.codec().hdfs_name(),
        "numDataUnits": policy.data(),
        "numParityUnits": policy.parity(),
    })
}

fn policy_info(info: PolicyInfo) -> Value {
    let state = match info.state {
        PolicyState::Disabled => "DISABLED",
        PolicyState::Enabled => "ENABLED",
        PolicyState::Removed => "REMOVED",
    };
    json!({"policy": full_policy(info.policy), "state": state})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_has_the_documented_fields() {
        let expected = json!({
            "name": "RS-3-2-1024k",
            "schema": {
                "codecName": "rs",
                "numDataUnits": 3,
                "numParityUnits": 2,
                "extraOptions": {},
            },
            "cellSize": 1_048_576,
            "id": 2,
            "codecName": "rs",
            "numDataUnits": 3,
            "numParityUnits": 2,
            "replicationPolicy": false,
            "systemPolicy": true,
        });
        assert_eq!(full_policy(EcPolicy::SYSTEM[1]), expected);
    }
}
