//! Directory markers, and deletes that prune empty directories. Only `DeleteObject` prunes,
//! because file system clients expect a directory to outlive its entries.

use super::destination::{check_condition, missing_directories, mkdir_mode, new_directories};
use crate::ops::invalid;
use crate::ops::metadata::check_replacement;
use crate::ops::namespace::{check_unprotected, implicit_permission};
use crate::ops::quota::check_new_directories_quota;
use crate::ops::reclaim::edit_and_reclaim;
use crate::ops::recovery::{RecoverLeaseOp, recover_for};
use crate::ops::snapshots::require_no_snapshots;
use crate::ops::xattr::{resolve_for_xattr_change, user_xattr_access};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use hadal_namespace::access::acl::inherit;
use hadal_namespace::access::authorizer::{Action, WRITE};
use hadal_namespace::access::{Access, Intent};
use hadal_namespace::path::{Resolved, check_length};
use hadal_namespace::tree::Entry;
use hadal_namespace::walk::keys::{is_object, listed_children};
use hadal_proto::acl::split_scopes;
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::object::{HEADER_XATTR_PREFIX, Header, check_headers};
use hadal_proto::staging::{Condition, DEFAULT_UMASK, Destination, DirectoryKind};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{InodeId, Planted};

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
        } else {
            let target = resolved.require_directory()?;
            let access = if target.inode.headers() == headers {
                Access::target(WRITE)
            } else {
                user_xattr_access(target)
            };
            // pyarrow puts every ancestor of a dataset, with a content type. As with `mkdir -p`,
            // asking for a directory that is already there needs no permission to change it.
            let is_mkdir = destination.condition == Condition::Any
                && headers.iter().all(|it| it.name == "content-type");
            let exists = target.inode.child_count() > 0 || is_object(ns.tree(), target, None);
            if is_mkdir && exists && checker.unrecorded().check(&resolved, access).is_err() {
                return Ok(Response::Done);
            }
            checker.check(&resolved, access)?;
            check_replacement(path, target, &headers)?;
        }
        check_condition(
            &checker,
            path,
            destination.condition,
            resolved
                .target()
                .filter(|it| is_object(ns.tree(), *it, None)),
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
    let umask = destination.umask.unwrap_or(DEFAULT_UMASK);
    let mode = mkdir_mode(tx.reader(), &missing.default_acl, umask);
    let op = EditOp::MarkDirectory {
        parent: missing.parent,
        directories: new_directories(context, missing, destination.parents, mode).map(Box::new),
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
    umask: u16,
) -> Result<Response, Fault> {
    let planner = Planner {
        ns: tx.reader(),
        context,
        umask,
    };
    let Some(Plan { op, retained }) = planner.plan(path, condition)? else {
        check_condition(&tx.checker(context), path, condition, None)?;
        return Ok(Response::Flag { value: false });
    };
    if let EditOp::DeleteObject { inode, .. } = op {
        require_no_snapshots(tx, context, inode)?;
        // Object stores move by copying and deleting, which would lose the writer's latest bytes.
        recover_for(tx, context, path, inode, RecoverLeaseOp::DeleteObject)?;
    }
    // This edit has no visible effect without the next one, so a failover may separate them.
    if let Some(directory) = retained {
        tx.edit(
            context.without_call(),
            mark(directory, DirectoryKind::Retained, None),
        );
    }
    edit_and_reclaim(tx, context, op);
    Ok(Response::Flag { value: true })
}

fn mark(parent: InodeId, kind: DirectoryKind, headers: Option<Vec<Header>>) -> EditOp {
    EditOp::MarkDirectory {
        parent,
        directories: None,
        kind,
        headers,
    }
}

struct Plan {
    op: EditOp,
    /// The directory that `op` leaves empty, and that would otherwise appear as a new key.
    retained: Option<InodeId>,
}

/// Decides what a delete removes. S3 clients delete markers as a matter of routine, and cannot
/// restore a directory's attributes, so a directory goes only if it has none of its own.
struct Planner<'a> {
    ns: Reader<'a>,
    context: Context<'a>,
    umask: u16,
}

impl Planner<'_> {
    /// Returns `None` if there is no such object.
    fn plan(&self, path: &str, condition: Condition) -> Result<Option<Plan>, Fault> {
        let (ns, context, tree) = (self.ns, self.context, self.ns.tree());
        let checker = ns.checker(context);
        let resolved = match checker.resolve_for(path, Intent::Write, Access::REMOVE) {
            Err(fault) if fault.class == FaultClass::ParentNotDirectory => return Ok(None),
            resolved => resolved?,
        };
        let is_meant = |it: &Entry<'_>| match (it.inode.is_dir(), path.ends_with('/')) {
            // Rust's `object_store` strips the slash from listed keys. It could otherwise never
            // drop a table in which a file system client has left an empty directory.
            (true, false) => kind(*it) != DirectoryKind::Marker && !is_base(&resolved, it.id),
            (is_dir, has_slash) => is_dir == has_slash,
        };
        let target = resolved.target().filter(is_meant);
        let Some(target) = target.filter(|it| is_object(tree, *it, None)) else {
            return Ok(None);
        };
        check_condition(&checker, path, condition, Some(target))?;
        if !target.inode.is_dir() {
            return Ok(Some(self.remove(&resolved)));
        }
        let Some(parent) = resolved.parent().filter(|_| !is_base(&resolved, target.id)) else {
            return Err(invalid(format!(
                "{path} is a bucket or the top of its path, and not an object"
            )));
        };
        let is_plain = self.is_plain(&resolved, parent, target);
        let keeps_owner =
            [self.owner(parent), context.caller.user.as_str()].contains(&self.owner(target));
        // In a directory that several users write to, the owner is only the first writer.
        let is_shared = shared_write(target) != 0 && !excludes_writers(parent, target);
        let may_lose_owner = match kind(target) {
            DirectoryKind::Ordinary => false,
            // A chown leaves a marker's kind as it is.
            DirectoryKind::Marker => is_shared,
            DirectoryKind::Implicit | DirectoryKind::Retained => true,
        };
        let is_removable = is_plain && (keeps_owner || may_lose_owner);
        if target.inode.child_count() > 0 {
            resolve_for_xattr_change(ns, context, path, HEADER_XATTR_PREFIX)?;
            check_unprotected(ns, context, &resolved)?;
        } else if is_removable {
            return Ok(Some(self.remove(&resolved)));
        }
        // An implicit directory is pruned regardless of its owner.
        let keeps_writers = is_shared || self.has_parents_writers(parent, target);
        let kind = if is_removable && keeps_writers {
            DirectoryKind::Implicit
        } else {
            DirectoryKind::Retained
        };
        let op = mark(target.id, kind, Some(Vec::new()));
        Ok(Some(Plan { op, retained: None }))
    }

    /// Removes the path's target, and the directories that exist only to hold it.
    fn remove(&self, resolved: &Resolved<'_>) -> Plan {
        let (mut pruned, mut retained) = (None, None);
        for pair in resolved.entries.windows(2).rev().skip(1) {
            let (parent, it) = (pair[0], pair[1]);
            if kind(it) == DirectoryKind::Marker
                || listed_children(resolved.tree, it, None) != 1
                || is_base(resolved, it.id)
            {
                break;
            }
            if !self.may_prune(resolved, parent, it) {
                retained = (kind(it) != DirectoryKind::Retained).then_some(it.id);
                break;
            }
            debug_assert_eq!(it.inode.child_count(), 1);
            pruned = Some(it.id);
        }
        let inode = resolved.last().id;
        let op = EditOp::DeleteObject { inode, pruned };
        Plan { op, retained }
    }

    /// Returns whether a directory that the request did not name may go with its last entry.
    fn may_prune(&self, resolved: &Resolved<'_>, parent: Entry<'_>, it: Entry<'_>) -> bool {
        let checker = self.ns.checker(self.context).unrecorded();
        (kind(it) == DirectoryKind::Implicit || self.has_parents_writers(parent, it))
            && it.inode.extras().xattrs.is_empty()
            && self.is_plain(resolved, parent, it)
            && checker.require(parent, Action::ChangeEntries).is_ok()
            && checker.require_removable(parent, it).is_ok()
    }

    /// Returns `false` if removing `it` could let more users write there, or lock its owner out.
    fn has_parents_writers(&self, parent: Entry<'_>, it: Entry<'_>) -> bool {
        self.owner(it) == self.owner(parent) && !excludes_writers(parent, it)
    }

    /// Returns whether a PUT would create a directory as it is, apart from its owner and headers.
    fn is_plain(&self, resolved: &Resolved<'_>, parent: Entry<'_>, it: Entry<'_>) -> bool {
        let (tree, protected) = (resolved.tree, &self.ns.config.protected_directories);
        let default_acl = split_scopes(&parent.inode.extras().acl).1;
        let results_from = |mode| {
            let (permission, acl) = inherit(default_acl, mode, true);
            permission == it.inode.permission() && acl == it.inode.extras().acl
                || Planted::PruneAnyMode.is_on()
        };
        // Hadal 0.4.0 gave new directories their parent's mode. A marker may have it from a chmod.
        let may_have_parents_mode = kind(it) == DirectoryKind::Implicit;
        (results_from(mkdir_mode(self.ns, default_acl, self.umask))
            || may_have_parents_mode
                && results_from(implicit_permission(parent.inode.permission())))
            && tree.owner(it.inode).1 == tree.owner(parent.inode).1
            && !it.inode.extras().has_settings()
            && !tree.snapshots().is_allowed(it.id)
            && (protected.is_empty() || !protected.contains(&resolved.path_to(it.id)))
    }

    fn owner(&self, entry: Entry<'_>) -> &str {
        self.ns.tree().owner(entry.inode).0
    }
}

fn kind(directory: Entry<'_>) -> DirectoryKind {
    directory.inode.extras().directory
}

/// Returns the write bits of the group and of other users.
fn shared_write(directory: Entry<'_>) -> u16 {
    directory.inode.permission() & 0o022
}

fn excludes_writers(parent: Entry<'_>, it: Entry<'_>) -> bool {
    shared_write(parent) & !shared_write(it) != 0
}

fn is_base(resolved: &Resolved<'_>, directory: InodeId) -> bool {
    directory == resolved.base || resolved.tree.buckets().has_directory(directory)
}
