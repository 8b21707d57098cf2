//! Access control lists, limited to what the permission bits can express.
//!
//! Every inode has a minimal ACL, with one entry each for the owner, the group and others. Programs
//! such as Spark and `distcp -p` read this ACL and write it back, which must work even without
//! extended ACLs.

use super::{invalid, unsupported};
use crate::caller::Caller;
use crate::context::Context;
use crate::inode::STICKY;
use crate::namesystem::Namesystem;
use crate::permission::{ALL, Access, Intent};
use crate::status::target_status;
use alloc::collections::BTreeSet;
use alloc::format;
use hadal_proto::client::{AclEntry, AclKind, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, JavaException};

const BASE_ENTRIES_REQUIRED: &str = "the user, group and other entries are required.";

/// A requested change to an ACL.
#[derive(Clone, Copy)]
pub(super) enum AclChange<'a> {
    Replace(&'a [AclEntry]),
    Merge(&'a [AclEntry]),
    Remove(&'a [AclEntry]),
}

impl Namesystem {
    pub(super) fn get_acl_status(&self, caller: &Caller, path: &str) -> Result<Response, Fault> {
        let resolved = self.checker(caller).resolve(path, Intent::Read)?;
        resolved.require_or("cannot find ")?;
        let status = target_status(&resolved);
        Ok(Response::FileInfo { status })
    }

    pub(super) fn change_acl(
        &mut self,
        context: Context<'_>,
        path: &str,
        change: AclChange<'_>,
    ) -> Result<Response, Fault> {
        let op = {
            let checker = self.checker(context.caller);
            let resolved = checker.resolve_for(path, Intent::Write, Access::OWNER)?;
            let target = resolved.require_or("Directory/File does not exist ")?;
            if let Some(reason) = change.violation(target.inode.is_dir()) {
                let fault = invalid(format!("Invalid ACL: {reason} Path: {resolved}"));
                return Err(fault.thrown_as(JavaException::Acl));
            }
            let (AclChange::Replace(entries) | AclChange::Merge(entries)) = change else {
                // Only base entries exist, and those cannot be removed.
                return Ok(Response::Done);
            };
            let mut permission = target.inode.permission();
            for entry in entries {
                let Some(shift) = shift_of(entry) else {
                    return Err(unsupported("An ACL with named, mask or default entries"));
                };
                permission &= !(ALL << shift);
                permission |= (u16::from(entry.access) & ALL) << shift;
            }
            debug_assert_eq!(permission & STICKY, target.inode.permission() & STICKY);
            EditOp::SetPermission {
                inode: target.id,
                permission,
            }
        };
        self.edit(context, op);
        Ok(Response::Done)
    }
}

impl AclChange<'_> {
    /// Returns the reason HDFS would reject the resulting ACL, if any.
    fn violation(self, is_dir: bool) -> Option<&'static str> {
        let entries = match self {
            Self::Remove(entries) => {
                let removes_base = entries.iter().any(|entry| shift_of(entry).is_some());
                return removes_base.then_some(BASE_ENTRIES_REQUIRED);
            }
            Self::Replace(entries) | Self::Merge(entries) => entries,
        };
        let replaces = matches!(self, Self::Replace(_));
        let keys = entries.iter().map(|it| (it.is_default, it.kind, &it.name));
        if replaces && keys.collect::<BTreeSet<_>>().len() < entries.len() {
            return Some("multiple entries with same scope, type and name.");
        }
        let is_misnamed = |entry: &AclEntry| {
            matches!(entry.kind, AclKind::Mask | AclKind::Other) && !entry.name.is_empty()
        };
        if entries.iter().any(is_misnamed) {
            return Some("this entry type must not have a name.");
        }
        let replaces_access = replaces && entries.iter().any(|entry| !entry.is_default);
        if replaces_access && entries.iter().filter_map(shift_of).count() < 3 {
            return Some(BASE_ENTRIES_REQUIRED);
        }
        let is_misplaced = !is_dir && entries.iter().any(|entry| entry.is_default);
        is_misplaced.then_some("only directories may have a default ACL.")
    }
}

/// Returns the bit offset of a base entry within the mode, or `None` for any other entry.
fn shift_of(entry: &AclEntry) -> Option<u32> {
    if entry.is_default || !entry.name.is_empty() {
        return None;
    }
    match entry.kind {
        AclKind::User => Some(6),
        AclKind::Group => Some(3),
        AclKind::Other => Some(0),
        AclKind::Mask => None,
    }
}
