//! Erasure coding policies, and the conversion of replicated files.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::erasure::{
    AddedPolicy, ConversionPage, ConversionRule, EcPolicy, PolicyInfo, PolicySpec, PolicyState,
};
use std::time::Duration;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Returns the policy of a striped file, or the policy that new files in a directory get.
    /// `None` means replication.
    pub async fn ec_policy(&self, path: &str) -> Result<Option<EcPolicy>, ClientError> {
        Ok(self.erasure_coding(path).await?.0)
    }

    /// Returns the conversion rule that applies to a path, which may be inherited.
    pub async fn conversion_rule(&self, path: &str) -> Result<Option<ConversionRule>, ClientError> {
        Ok(self.erasure_coding(path).await?.1)
    }

    async fn erasure_coding(
        &self,
        path: &str,
    ) -> Result<(Option<EcPolicy>, Option<ConversionRule>), ClientError> {
        let request = Request::GetErasureCodingPolicy { path: path.into() };
        match self.call(request).await? {
            Response::ErasureCoding { policy, conversion } => Ok((policy, conversion)),
            Response::Done => Ok((None, None)),
            other => Err(unexpected(&other)),
        }
    }

    /// Sets the policy for new files under a directory. An empty name selects the default policy.
    pub async fn set_ec_policy(&self, path: &str, name: &str) -> Result<(), ClientError> {
        let request = Request::SetErasureCodingPolicy {
            path: path.into(),
            policy: name.into(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Makes a directory inherit its parent's policy.
    pub async fn unset_ec_policy(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::UnsetErasureCodingPolicy { path: path.into() }, Response::Done => ())
    }

    /// Lists the built-in and user-defined policies, sorted by name.
    pub async fn ec_policies(&self) -> Result<Vec<PolicyInfo>, ClientError> {
        let request = Request::ListErasureCodingPolicies;
        call!(self, request, Response::ErasureCodingPolicies { policies } => policies)
    }

    /// Adds user-defined policies, which start out disabled. Returns one result per policy.
    pub async fn add_ec_policies(
        &self,
        policies: Vec<PolicySpec>,
    ) -> Result<Vec<AddedPolicy>, ClientError> {
        let request = Request::AddErasureCodingPolicies { policies };
        call!(self, request, Response::PoliciesAdded { results } => results)
    }

    /// Enables, disables or removes a policy.
    pub async fn set_ec_policy_state(
        &self,
        name: &str,
        state: PolicyState,
    ) -> Result<(), ClientError> {
        call!(self, Request::SetPolicyState { policy: name.into(), state }, Response::Done => ())
    }

    /// Returns whether the cluster has enough DataNodes and racks for the named policies, along
    /// with an explanation. If no policies are named, checks all enabled ones.
    pub async fn check_ec_topology(
        &self,
        policies: Vec<String>,
    ) -> Result<(bool, String), ClientError> {
        let request = Request::CheckErasureCodingTopology { policies };
        call!(self, request, Response::Topology { is_supported, message } => (is_supported, message))
    }

    /// Makes the cluster convert the files under a directory once they have been unmodified for
    /// `after`. An empty `policy` selects the default policy.
    pub async fn set_conversion_rule(
        &self,
        path: &str,
        policy: &str,
        after: Duration,
    ) -> Result<(), ClientError> {
        let request = Request::SetConversionRule {
            path: path.into(),
            policy: Some(policy.into()),
            after_ms: u64::try_from(after.as_millis()).unwrap_or(u64::MAX),
        };
        call!(self, request, Response::Done => ())
    }

    /// Removes a directory's conversion rule. Files that have been converted stay that way.
    pub async fn unset_conversion_rule(&self, path: &str) -> Result<(), ClientError> {
        let request = Request::SetConversionRule {
            path: path.into(),
            policy: None,
            after_ms: 0,
        };
        call!(self, request, Response::Done => ())
    }

    /// Starts converting the files under `path`, and returns their total progress. Repeat the call
    /// until no bytes are pending.
    ///
    /// A `policy` of `None` converts back to replicas. An empty name selects the path's conversion
    /// rule, or else its policy, or else the default policy.
    pub async fn convert(
        &self,
        path: &str,
        policy: Option<&str>,
    ) -> Result<ConversionPage, ClientError> {
        let mut total = ConversionPage::default();
        let mut next = Some(String::new());
        while let Some(start_after) = next {
            let request = Request::Convert {
                path: path.into(),
                policy: policy.map(str::to_owned),
                start_after,
            };
            let page = call!(self, request, Response::Conversion { page } => page)?;
            total.done += page.done;
            total.pending += page.pending;
            total.skipped += page.skipped;
            next = page.next;
        }
        Ok(total)
    }
}
