//! HDFS features that Hadal supports only in their default state. There are no
//! quotas, erasure coding, encryption zones or snapshots, and there is only one storage policy.
//!
//! Ordinary applications query or explicitly request the default state. For example, MapReduce
//! disables erasure coding on every staging directory. Such calls go through the same checks as in
//! HDFS and succeed. A call that requests any other state fails with `Unsupported`.

use super::{illegal, refused, unsupported};
use crate::caller::Caller;
use crate::namesystem::Namesystem;
use crate::path::Resolved;
use crate::permission::{Access, Intent, READ, WRITE};
use alloc::format;
use hadal_proto::Fault;
use hadal_proto::client::{REPLICATION_POLICY, Response, STORAGE_POLICY};
use hadal_proto::snapshot::SNAPSHOT_DIR;

/// The HDFS storage policies that Hadal does not support.
const OTHER_STORAGE_POLICIES: [&str; 7] = [
    "PROVIDED",
    "COLD",
    "WARM",
    "ONE_SSD",
    "ALL_SSD",
    "ALL_NVDIMM",
    "LAZY_PERSIST",
];

impl Namesystem {
    fn resolve_readable<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'a str,
    ) -> Result<Resolved<'a>, Fault> {
        let checker = self.checker(caller);
        checker.resolve_for(path, Intent::Read, Access::target(READ))
    }

    fn resolve_writable<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'a str,
    ) -> Result<Resolved<'a>, Fault> {
        let checker = self.checker(caller);
        checker.resolve_for(path, Intent::Write, Access::target(WRITE))
    }

    pub(super) fn get_storage_policy(
        &self,
        caller: &Caller,
        path: &str,
    ) -> Result<Response, Fault> {
        self.resolve_readable(caller, path)?
            .require_or("File/Directory does not exist: ")?;
        Ok(Response::Done)
    }

    /// Sets the named storage policy, or unsets the policy if `policy` is `None`.
    pub(super) fn set_storage_policy(
        &self,
        caller: &Caller,
        path: &str,
        policy: Option<&str>,
    ) -> Result<Response, Fault> {
        let other = policy.filter(|name| !name.eq_ignore_ascii_case(STORAGE_POLICY));
        if let Some(name) = other
            && !OTHER_STORAGE_POLICIES
                .iter()
                .any(|known| known.eq_ignore_ascii_case(name))
        {
            return Err(illegal(format!(
                "Cannot find a block policy with the name {name}"
            )));
        }
        self.resolve_writable(caller, path)?
            .require_or("File/Directory does not exist: ")?;
        match other {
            Some(name) => Err(unsupported(&format!("The storage policy {name}"))),
            None => Ok(Response::Done),
        }
    }

    pub(super) fn get_erasure_coding(
        &self,
        caller: &Caller,
        path: &str,
    ) -> Result<Response, Fault> {
        let resolved = self.resolve_readable(caller, path)?;
        if !resolved.is_reserved() && resolved.name() != SNAPSHOT_DIR {
            resolved.require_or("Path not found: ")?;
        }
        Ok(Response::Done)
    }

    /// Sets the named erasure coding policy, or unsets the policy if `policy` is `None`.
    pub(super) fn set_erasure_coding(
        &self,
        caller: &Caller,
        path: &str,
        policy: Option<&str>,
    ) -> Result<Response, Fault> {
        let resolved = self.resolve_writable(caller, path)?;
        if !resolved.require_or("Path not found: ")?.inode.is_dir() {
            return Err(refused(match policy {
                Some(_) => format!("Attempt to set an erasure coding policy for a file {resolved}"),
                None => format!("Cannot unset an erasure coding policy on a file {resolved}"),
            }));
        }
        match policy.filter(|name| !name.eq_ignore_ascii_case(REPLICATION_POLICY)) {
            Some(name) => Err(unsupported(&format!("The erasure coding policy {name}"))),
            None => Ok(Response::Done),
        }
    }

    /// Succeeds even if the path does not exist, because clients call this before creating a file.
    pub(super) fn get_encryption_zone(
        &self,
        caller: &Caller,
        path: &str,
    ) -> Result<Response, Fault> {
        self.resolve_readable(caller, path)?;
        Ok(Response::Done)
    }
}
