//! Access control lists.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use hadal_env::Runtime;
use hadal_proto::acl::full_acl;
use hadal_proto::client::{AclEntry, FileStatus, Request, Response};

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

    /// Adds entries to an ACL or changes existing ones. The mask is recomputed unless `entries`
    /// contains one.
    pub async fn modify_acl_entries(
        &self,
        path: &str,
        entries: &[AclEntry],
    ) -> Result<(), ClientError> {
        let (path, entries) = (path.into(), entries.to_vec());
        call!(self, Request::ModifyAclEntries { path, entries }, Response::Done => ())
    }

    /// Removes entries from an ACL, regardless of the access that they grant.
    pub async fn remove_acl_entries(
        &self,
        path: &str,
        entries: &[AclEntry],
    ) -> Result<(), ClientError> {
        let (path, entries) = (path.into(), entries.to_vec());
        call!(self, Request::RemoveAclEntries { path, entries }, Response::Done => ())
    }

    /// Removes a directory's default ACL.
    pub async fn remove_default_acl(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::RemoveDefaultAcl { path: path.into() }, Response::Done => ())
    }

    /// Removes all entries except those for the owner, the owning group and others.
    pub async fn remove_acl(&self, path: &str) -> Result<(), ClientError> {
        call!(self, Request::RemoveAcl { path: path.into() }, Response::Done => ())
    }
}
