//! The operations on storage policies.

use super::{illegal, unsupported};
use crate::context::Context;
use crate::namesystem::Namesystem;
use crate::status::target_status;
use alloc::format;
use hadal_proto::Fault;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::storage::StoragePolicy;

/// The HDFS policies whose storage types Hadal does not support.
const UNSUPPORTED: [&str; 3] = ["PROVIDED", "ALL_NVDIMM", "LAZY_PERSIST"];

const NOT_FOUND: &str = "File/Directory does not exist: ";

impl Namesystem {
    /// Converts the policy name in a request to the policy to record in an edit.
    pub(super) fn parse_storage_policy(
        &self,
        name: Option<&str>,
    ) -> Result<Option<StoragePolicy>, Fault> {
        let Some(name) = name else { return Ok(None) };
        if UNSUPPORTED.iter().any(|it| it.eq_ignore_ascii_case(name)) {
            return Err(unsupported(&format!("The storage policy {name}")));
        }
        let policy = StoragePolicy::from_hdfs_name(name)
            .ok_or_else(|| illegal(format!("Cannot find a block policy with the name {name}")))?;
        Ok(Some(policy))
    }

    pub(super) fn get_storage_policy(
        &self,
        context: Context<'_>,
        path: &str,
    ) -> Result<Response, Fault> {
        let resolved = self.resolve_readable(context, path)?;
        resolved.require_or(NOT_FOUND)?;
        Ok(Response::FileInfo {
            status: target_status(&resolved),
        })
    }

    /// Sets the named storage policy, or unsets the policy if `name` is `None`.
    pub(super) fn set_storage_policy(
        &mut self,
        context: Context<'_>,
        path: &str,
        name: Option<&str>,
    ) -> Result<Response, Fault> {
        let policy = self.parse_storage_policy(name)?;
        let inode = self
            .resolve_writable(context, path)?
            .require_or(NOT_FOUND)?
            .id;
        self.check_policy_quota(inode, policy)?;
        self.edit(context, EditOp::SetStoragePolicy { inode, policy });
        Ok(Response::Done)
    }

    /// There is nothing to schedule, because every block that violates its policy is already queued.
    pub(super) fn satisfy_storage_policy(
        &self,
        context: Context<'_>,
        path: &str,
    ) -> Result<Response, Fault> {
        self.resolve_writable(context, path)?
            .require_or("cannot find ")?;
        Ok(Response::Done)
    }
}
