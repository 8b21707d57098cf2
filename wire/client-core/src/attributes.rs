//! Access control lists, storage policies and erasure coding policies.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::acl::full_acl;
use hadal_proto::client::{AclEntry, FileStatus, Request, Response};
use hadal_proto::erasure::{AddedPolicy, ConversionPage, PolicySpec, PolicyState};
use hadal_proto::storage::StoragePolicy;

/// A path's ACL, as returned by [`DistributedFileSystem::acl_status`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclStatus {
    /// The path's status. Its permission bits hold the entries for the owner, the mask and others.
    pub status: FileStatus,
    /// The entries that the permission bits do not represent, access entries first.
    pub entries: Vec<AclEntry>,
}

impl AclStatus {
    /// Returns all entries, in the form that [`DistributedFileSystem::set_acl`] accepts.
    #[must_use]
    pub fn full_acl(&self) -> Vec<AclEntry> {
        full_acl(self.status.permission, &self.entries)
    }
}

impl<R: Runtime> DistributedFileSystem<R> {
    /// Returns the ACL of a file or directory.
    pub async fn acl_status(&self, path: &str) -> Result<AclStatus, ClientError> {
        let request = Request::GetAclStatus { path: path.into() };
        let (status, entries) = match self.call(request).await? {
            Response::Acl { status, entries } => (*status, entries),
            other => return Err(unexpected(&other)),
        };
        Ok(AclStatus { status, entries })
    }

    /// Replaces the access ACL, the default ACL or both, depending on which of them `entries`
    /// contains. An access ACL must have entries for the owner, the owning group and others.
    pub async fn set_acl(&self, path: &str, entries: &[AclEntry]) -> Result<(), ClientError> {
        let (path, entries) = (path.into(), entries.to_vec());
        call!(self, Request::SetAcl { path, entries }, Response::Done => ())
    }

    /// Removes a directory's default ACL.
    pub async fn remove_default_acl(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::RemoveDefaultAcl { path: path.into() }, Response::Done => ())
    }

    /// Sets the policy of a file or directory. Existing blocks move in the background.
    pub async fn set_storage_policy(
        &self,
        path: &str,
        policy: StoragePolicy,
    ) -> Result<(), ClientError> {
        let request = Request::SetStoragePolicy {
            path: path.into(),
            policy: policy.hdfs_name().into(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Makes a file or directory inherit its parent's policy.
    pub async fn unset_storage_policy(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::UnsetStoragePolicy { path: path.into() }, Response::Done => ())
    }

    /// Sets the policy for new files under a directory. An empty name selects the default policy.
    pub async fn set_ec_policy(&self, path: &str, name: &str) -> Result<(), ClientError> {
        let request = Request::SetErasureCodingPolicy {
            path: path.into(),
            policy: name.into(),
        };
        call!(self, request, Response::Done => ())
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
