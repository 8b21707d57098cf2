//! Directory markers, and deletes that prune implicit directories. Only `DeleteObject` prunes,
//! because file system clients expect a directory to outlive its entries.

use super::destination::{check_condition, missing_directories, new_directories};
use crate::ops::invalid;
use crate::ops::metadata::check_replacement;
use crate::ops::namespace::check_unprotected;
use crate::ops::quota::check_new_directories_quota;
use crate::ops::reclaim::edit_and_reclaim;
use crate::ops::recovery::{RecoverLeaseOp, recover_for};
use crate::ops::snapshots::require_no_snapshots;
use crate::ops::xattr::resolve_for_xattr_change;
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use hadal_namespace::access::authorizer::{Action, WRITE};
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::path::{Resolved, check_length};
use hadal_namespace::tree::Entry;
use hadal_namespace::walk::keys::is_object;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::object::{HEADER_XATTR_PREFIX, Header, check_headers};
use hadal_proto::staging::{Condition, Destination, DirectoryKind};
use hadal_proto::{Fault, FaultClass};
use hadal_types::InodeId;

pub(super) fn put_directory(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    destination: Destination,
    headers: Vec<Header>,
) -> Result<Response, Fault> {
    check_length("mkdirs", path)?;
    check_headers(&headers)?;
    let missing = {
        let (ns, checker) = (tx.reader(), tx.checker(context));
        let resolved = checker.resolve(path, Intent::Create)?;
        if resolved.target().is_none() {
            checker.check(&resolved, Access::ADD)?;
        } else if resolved.require_directory()?.inode.headers() == headers {
            checker.check(&resolved, Access::target(WRITE))?;
        } else {
            let target = resolve_for_xattr_change(ns, context, path, HEADER_XATTR_PREFIX)?;
            check_replacement(path, target, &headers)?;
        }
        check_condition(
            path,
            destination.condition,
            resolved.target().filter(|it| is_object(*it)),
        )?;
        missing_directories(
            ns,
            context,
            &resolved,
            resolved.components.len(),
            destination.parents,
        )?
    };
    check_new_directories_quota(tx, missing.parent, missing.names.len())?;
    let op = EditOp::MarkDirectory {
        parent: missing.parent,
        directories: new_directories(tx.tree(), context, missing, destination.parents)
            .map(Box::new),
        kind: DirectoryKind::Marker,
        headers: Some(headers),
    };
    tx.edit(context, op);
    Ok(Response::Done)
}

pub(super) fn delete_object(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    condition: Condition,
) -> Result<Response, Fault> {
    let Some(op) = plan_delete(tx.reader(), context, path, condition)? else {
        check_condition(path, condition, None)?;
        return Ok(Response::Flag { value: false });
    };
    if let EditOp::DeleteObject { inode, .. } = op {
        require_no_snapshots(tx, context, inode)?;
        // Object stores move by copying and deleting, which would lose the writer's latest bytes.
        recover_for(tx, context, path, inode, RecoverLeaseOp::DeleteObject)?;
    }
    edit_and_reclaim(tx, context, op);
    Ok(Response::Flag { value: true })
}

/// Returns `None` if there is no such object.
fn plan_delete(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    condition: Condition,
) -> Result<Option<EditOp>, Fault> {
    let checker = ns.checker(context);
    let resolved = match checker.resolve_for(path, Intent::Write, Access::REMOVE) {
        Err(fault) if fault.class == FaultClass::ParentNotDirectory => return Ok(None),
        resolved => resolved?,
    };
    let is_meant = |it: &Entry<'_>| it.inode.is_dir() == path.ends_with('/') && is_object(*it);
    let Some(target) = resolved.target().filter(is_meant) else {
        return Ok(None);
    };
    check_condition(path, condition, Some(target))?;
    if target.inode.is_dir() && is_base(&resolved, target.id) {
        return Err(invalid(format!(
            "{path} is a bucket or the top of its path, and not an object"
        )));
    }
    if target.inode.child_count() == 0 {
        let (inode, pruned) = (target.id, outermost_prunable(ns, context, &resolved));
        return Ok(Some(EditOp::DeleteObject { inode, pruned }));
    }
    resolve_for_xattr_change(ns, context, path, HEADER_XATTR_PREFIX)?;
    check_unprotected(ns, context, &resolved)?;
    Ok(Some(EditOp::MarkDirectory {
        parent: target.id,
        directories: None,
        kind: DirectoryKind::Implicit,
        headers: Some(Vec::new()),
    }))
}

/// Returns the outermost directory that exists only to hold the path's target.
fn outermost_prunable(
    ns: Reader<'_>,
    context: Context<'_>,
    resolved: &Resolved<'_>,
) -> Option<InodeId> {
    let (checker, protected) = (
        ns.checker(context).unrecorded(),
        &ns.config.protected_directories,
    );
    let is_prunable = |&(parent, it): &(Entry<'_>, Entry<'_>)| {
        it.inode.child_count() == 1
            && it.inode.extras().allow_pruning()
            && !ns.tree().snapshots().is_allowed(it.id)
            && !is_base(resolved, it.id)
            && (protected.is_empty() || !protected.contains(&resolved.path_to(it.id)))
            && checker.require(parent, Action::ChangeEntries).is_ok()
            && checker.require_removable(parent, it).is_ok()
    };
    let pairs = resolved.entries.windows(2).map(|it| (it[0], it[1]));
    let (_, outermost) = pairs.rev().skip(1).take_while(is_prunable).last()?;
    Some(outermost.id)
}

fn is_base(resolved: &Resolved<'_>, directory: InodeId) -> bool {
    directory == resolved.base || resolved.tree.buckets().has_directory(directory)
}
