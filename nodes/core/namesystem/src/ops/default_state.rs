//! HDFS features that Hadal supports only in their default state. There are no
//! quotas, erasure coding, encryption zones or snapshots.
//!
//! Ordinary applications query or explicitly request the default state. For example, MapReduce
//! disables erasure coding on every staging directory. Such calls go through the same checks as in
//! HDFS and succeed. A call that requests any other state fails with `Unsupported`.

use super::{refused, unsupported};
use crate::caller::Caller;
use crate::namesystem::Namesystem;
use crate::path::Resolved;
use crate::permission::{Access, Intent, READ, WRITE};
use alloc::format;
use hadal_proto::Fault;
use hadal_proto::client::{REPLICATION_POLICY, Response};
use hadal_proto::snapshot::SNAPSHOT_DIR;

impl Namesystem {
    pub(super) fn resolve_readable<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'a str,
    ) -> Result<Resolved<'a>, Fault> {
        let checker = self.checker(caller);
        checker.resolve_for(path, Intent::Read, Access::target(READ))
    }

    pub(super) fn resolve_writable<'a>(
        &'a self,
        caller: &'a Caller,
        path: &'a str,
    ) -> Result<Resolved<'a>, Fault> {
        let checker = self.checker(caller);
        checker.resolve_for(path, Intent::Write, Access::target(WRITE))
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
