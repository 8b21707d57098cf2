//! The operations that read and change access control lists.

use super::invalid;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_namespace::access::acl::AclChange;
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::path::status::{reserved_status, target_status};
use hadal_proto::client::{AclEntry, Response};
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, JavaException};

pub(super) fn get_acl_status(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
) -> Result<Response, Fault> {
    let resolved = ns.checker(context).resolve(path, Intent::Read)?;
    if resolved.is_snapshot_dir() {
        return Ok(Response::Acl {
            status: Box::new(reserved_status(resolved.name(), 0o777, "")),
            entries: Vec::new(),
        });
    }
    let target = resolved.require_or("cannot find ")?;
    Ok(Response::Acl {
        status: Box::new(target_status(&resolved).expect("the target exists")),
        entries: target.inode.extras().acl.clone(),
    })
}

pub(super) fn change_acl(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    change: AclChange<'_>,
) -> Result<Response, Fault> {
    let op = {
        let checker = tx.checker(context);
        let resolved = checker.resolve_for(path, Intent::Write, Access::OWNER)?;
        let target = resolved.require_or("Directory/File does not exist ")?;
        let rejected = |reason: String| {
            invalid(format!("Invalid ACL: {reason} Path: {resolved}")).thrown_as(JavaException::Acl)
        };
        let (permission, entries) = change
            .apply(target.inode.permission(), &target.inode.extras().acl)
            .map_err(rejected)?;
        if !target.inode.is_dir() && entries.iter().any(|entry| entry.is_default) {
            // HDFS's message names the path twice.
            return Err(rejected(format!(
                "only directories may have a default ACL. Path: {resolved}"
            )));
        }
        let inode = target.id;
        EditOp::SetAcl {
            inode,
            permission,
            entries,
        }
    };
    tx.edit(context, op);
    Ok(Response::Done)
}

/// Returns the client's unmasked mode if it applies to a new inode. In POSIX, the parent's
/// default ACL takes the place of the umask.
pub(super) fn unmasked_mode(
    ns: Reader<'_>,
    default_acl: &[AclEntry],
    unmasked: Option<u16>,
) -> Option<u16> {
    unmasked.filter(|_| ns.config.posix_acl_inheritance && !default_acl.is_empty())
}
