//! Access control lists, storage policies, erasure coding policies and encryption zones.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::acl::full_acl;
use hadal_proto::client::{AclEntry, FileStatus, Request, Response};
use hadal_proto::encryption::EncryptionZone;
use hadal_proto::erasure::{AddedPolicy, ConversionPage, PolicySpec, PolicyState};
use hadal_proto::storage::StoragePolicy;
use hadal_proto::trash::zone_trash;
use hadal_proto::{Fault, FaultClass};
use hadal_types::InodeId;

/// Every user can create a trash in a zone, and none can remove another's.
const TRASH_PERMISSION: u16 = 0o1777;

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

    /// Turns an empty directory into an encryption zone, and provisions its trash. Requires
    /// superuser privileges, and a key that exists in the KMS.
    pub async fn create_encryption_zone(
        &self,
        path: &str,
        key_name: &str,
    ) -> Result<(), ClientError> {
        let request = Request::CreateEncryptionZone {
            path: path.into(),
            key_name: key_name.into(),
        };
        call!(self, request, Response::Done => ())?;
        self.provision_zone_trash(path).await
    }

    /// Creates `.Trash` in the root of a zone.
    ///
    /// # Errors
    /// Fails with [`FaultClass::InvalidArgument`] if `path` is not the root of a zone, and with
    /// [`FaultClass::AlreadyExists`] if the name is taken.
    pub async fn provision_zone_trash(&self, path: &str) -> Result<(), ClientError> {
        let invalid = |message: String| Fault::new(FaultClass::InvalidArgument, message);
        let zone = self.encryption_zone(path).await?;
        let zone = zone.ok_or_else(|| invalid(format!("{path} is not an encryption zone.")))?;
        let (root, status) = (zone.path, self.try_file_status(path).await?);
        if status.is_none_or(|status| status.inode != zone.inode) {
            let message =
                format!("{path} is not the root of an encryption zone. Do you mean {root}?");
            return Err(invalid(message).into());
        }
        let trash = zone_trash(&root);
        if self.try_file_status(&trash).await?.is_some() {
            let message = format!(
                "Will not provision new trash directory for encryption zone {root}. Path already exists."
            );
            return Err(Fault::new(FaultClass::AlreadyExists, message).into());
        }
        self.mkdirs(&trash, TRASH_PERMISSION, false).await?;
        // A default ACL may have restricted the mode.
        self.set_permission(&trash, TRASH_PERMISSION).await
    }

    /// Returns the innermost zone that contains `path`, which must be readable if it exists.
    pub async fn encryption_zone(&self, path: &str) -> Result<Option<EncryptionZone>, ClientError> {
        match self
            .call(Request::GetEncryptionZone { path: path.into() })
            .await?
        {
            Response::EncryptionZone { zone } => Ok(Some(zone)),
            Response::Done => Ok(None),
            other => Err(unexpected(&other)),
        }
    }

    /// Lists all zones in the order of their inode IDs. Requires superuser privileges.
    pub async fn encryption_zones(&self) -> Result<Vec<EncryptionZone>, ClientError> {
        let mut all = Vec::new();
        let mut cursor = Some(InodeId(0));
        while let Some(after) = cursor {
            let request = Request::ListEncryptionZones { after };
            let (zones, next) =
                call!(self, request, Response::EncryptionZones { zones, next } => (zones, next))?;
            all.extend(zones);
            cursor = next.filter(|next| *next > after);
        }
        Ok(all)
    }

    /// Returns the root of the zone within which `path` can be renamed, which is its parent's zone.
    pub(crate) async fn parent_zone(&self, path: &str) -> Result<Option<String>, ClientError> {
        let mut rest = path;
        while let Some((parent, _)) = rest.rsplit_once('/') {
            let mut zone = self
                .encryption_zone(if parent.is_empty() { "/" } else { parent })
                .await;
            if zone
                .as_ref()
                .is_err_and(|it| it.class() == Some(FaultClass::AccessDenied))
            {
                // The root of a zone may be unreadable, but everyone can read its trash.
                zone = self.encryption_zone(&zone_trash(parent)).await;
            }
            match zone.as_ref().map_err(ClientError::class) {
                // A rename needs no read access, so ask further up. If that skips the root of a
                // zone, the NameNode refuses the rename.
                Err(Some(
                    FaultClass::AccessDenied
                    | FaultClass::ParentNotDirectory
                    | FaultClass::NotFound,
                )) => rest = parent,
                _ => return Ok(zone?.map(|zone| zone.path)),
            }
        }
        Ok(None)
    }

    /// Returns the roots of the zones in which to look for trash. As in HDFS, only a superuser can
    /// find any.
    pub async fn trash_zones(&self) -> Result<Vec<String>, ClientError> {
        // NameNodes that do not know the call have no KMS either.
        if self.server_defaults().await?.key_provider_uri.is_empty() {
            return Ok(Vec::new());
        }
        match self.encryption_zones().await {
            Err(error) if error.class() == Some(FaultClass::AccessDenied) => Ok(Vec::new()),
            zones => Ok(zones?.into_iter().map(|zone| zone.path).collect()),
        }
    }
}
