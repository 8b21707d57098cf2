//! The operations that read and change extended attributes.

use super::zones::edit_for_xattr;
use super::{illegal, invalid, refused, resolve_readable};
use crate::transaction::Transaction;
use crate::transaction::context::Context;
use crate::transaction::reader::Reader;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_namespace::access::authorizer::{Privilege, WRITE};
use hadal_namespace::access::modes::UNREADABLE;
use hadal_namespace::access::{Access, Checker, Intent, denied};
use hadal_namespace::inode::STICKY;
use hadal_namespace::tree::Entry;
use hadal_proto::client::{Response, XAttr};
use hadal_proto::edit::EditOp;
use hadal_proto::encryption::{FILE_XATTR, ZONE_XATTR};
use hadal_proto::object::{HEADER_XATTR_PREFIX, TAGS_BYTES_MAX, TAGS_HEADER};
use hadal_proto::xattr::{XATTRS_MAX, canonical_name, is_raw_path, split_name};
use hadal_proto::{Fault, JavaException};

pub(super) fn get_xattrs(
    ns: Reader<'_>,
    context: Context<'_>,
    path: &str,
    names: &[String],
) -> Result<Response, Fault> {
    // A name can be repeated, so without a limit the response could be arbitrarily large.
    if names.len() > XATTRS_MAX {
        return Err(invalid(format!(
            "getXAttrs accepts at most {XATTRS_MAX} names, but the request lists {}",
            names.len()
        )));
    }
    // HDFS parses every name before it checks access to any of them.
    for name in names {
        split_name(name)?;
    }
    let names = names
        .iter()
        .map(|name| accessible_name(&ns.checker(context), path, name));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    let target = resolve_readable(ns, context, path)?.require_or("cannot find ")?;
    let (checker, all) = (ns.checker(context), ns.tree().xattrs_of(target.inode));
    let visible: Vec<_> = all
        .iter()
        .filter(|it| is_accessible(&checker, path, &it.name))
        .collect();
    let find = |name: &String| visible.iter().copied().find(|it| it.name == *name).cloned();
    let xattrs: Option<Vec<XAttr>> = if names.is_empty() {
        Some(visible.iter().copied().cloned().collect())
    } else {
        names.iter().map(find).collect()
    };
    let xattrs = xattrs.ok_or_else(|| {
        invalid("At least one of the attributes provided was not found.".into())
            .thrown_as(JavaException::XAttrNotFound)
    })?;
    Ok(Response::XAttrs { xattrs })
}

pub(super) fn set_xattr(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    xattr: XAttr,
    create: bool,
    replace: bool,
) -> Result<Response, Fault> {
    let (_, short_name) = split_name(&xattr.name)?;
    let size = short_name.len() + xattr.value.len();
    let limit = if holds_tags(&xattr.name) {
        short_name.len() + TAGS_BYTES_MAX
    } else {
        tx.config.max_xattr_size
    };
    if size > limit {
        return Err(illegal(format!(
            "The XAttr is too big. The maximum combined size of the name and value is {limit}, \
             but the total size is {size}"
        )));
    }
    let name = accessible_name(&tx.checker(context), path, &xattr.name)?;
    if name == UNREADABLE && !xattr.value.is_empty() {
        return Err(denied(format!(
            "Attempt to set a value for '{UNREADABLE}'. Values are not allowed for this xattr."
        )));
    }
    let target = resolve_for_xattr_change(tx.reader(), context, path, &name)?;
    let exists = tx
        .tree()
        .xattrs_of(target.inode)
        .iter()
        .any(|it| it.name == name);
    check_flags(short_name, exists, create, replace)?;
    check_xattr_count(tx.reader(), target, &name)?;
    if name == UNREADABLE && target.inode.is_dir() {
        return Err(refused(format!("Can only set '{UNREADABLE}' on a file.")));
    }
    let op = edit_for_xattr(path, target, XAttr { name, ..xattr })?;
    tx.edit(context, op);
    Ok(Response::Done)
}

pub(super) fn remove_xattr(
    tx: &mut Transaction<'_>,
    context: Context<'_>,
    path: &str,
    name: &str,
) -> Result<Response, Fault> {
    let name = accessible_name(&tx.checker(context), path, name)?;
    let target = resolve_for_xattr_change(tx.reader(), context, path, &name)?;
    // HDFS reports this error if the inode has any attribute, not just this one.
    if name == UNREADABLE && !tx.tree().xattrs_of(target.inode).is_empty() {
        return Err(denied(format!(
            "The xattr '{UNREADABLE}' can not be deleted."
        )));
    }
    let (inode, extras) = (target.id, target.inode.extras());
    let op = match name.as_str() {
        ZONE_XATTR if extras.zone_key.is_some() => {
            return Err(invalid(
                "The encryption zone xattr should never be deleted.".into(),
            ));
        }
        FILE_XATTR if target.inode.key().is_some() => EditOp::SetFileKey { inode, key: None },
        _ if extras.has_xattr(&name) => EditOp::RemoveXAttr { inode, name },
        _ => {
            return Err(refused(
                "No matching attributes found for remove operation".into(),
            ));
        }
    };
    tx.edit(context, op);
    Ok(Response::Done)
}

pub(super) fn resolve_for_xattr_change<'a>(
    ns: Reader<'a>,
    context: Context<'a>,
    path: &'a str,
    name: &str,
) -> Result<Entry<'a>, Fault> {
    let checker = ns.checker(context);
    let resolved = checker.resolve(path, Intent::Write)?;
    let target = resolved.require_or("cannot find ")?;
    if name.starts_with("user.") {
        checker.check(&resolved, user_xattr_access(target))?;
    } else if name == UNREADABLE && checker.check(&resolved, Access::OWNER).is_err() {
        // HDFS has no check here, which lets any user permanently hide another user's file
        // from backups that run as the superuser.
        checker.check(&resolved, Access::target(WRITE))?;
    }
    Ok(target)
}

/// Returns the permission that a change to an inode's `user.*` attributes requires.
pub(super) fn user_xattr_access(target: Entry<'_>) -> Access {
    // Write permission means little on a sticky directory, because everyone usually has it.
    if target.inode.is_dir() && target.inode.permission() & STICKY != 0 {
        Access::OWNER
    } else {
        Access::target(WRITE)
    }
}

/// Tags that are set later have the same limits as in a PUT, which ignores the configured ones.
fn holds_tags(name: &str) -> bool {
    name.strip_prefix(HEADER_XATTR_PREFIX) == Some(TAGS_HEADER)
}

/// Checks that the inode is within its limits once it has the attribute `name`.
fn check_xattr_count(ns: Reader<'_>, target: Entry<'_>, name: &str) -> Result<(), Fault> {
    let existing = target
        .inode
        .extras()
        .xattrs
        .iter()
        .map(|it| it.name.as_str());
    let names = existing.filter(|it| *it != name).chain([name]);
    // As in HDFS, the configured limit covers only these two namespaces.
    let limited = names
        .clone()
        .filter(|it| it.starts_with("user.") || it.starts_with("trusted."));
    let limited = if holds_tags(name) { 0 } else { limited.count() };
    for (count, limit) in [
        (limited, ns.config.max_xattrs_per_inode),
        (names.count(), XATTRS_MAX),
    ] {
        if count > limit {
            return Err(refused(format!(
                "Cannot add additional XAttr to inode, would exceed limit of {limit}"
            )));
        }
    }
    Ok(())
}

/// Returns whether the caller may use an attribute's namespace through this path.
fn is_accessible(checker: &Checker<'_>, path: &str, name: &str) -> bool {
    match name.split_once('.') {
        Some(("user", _)) => true,
        Some(("trusted", _)) => checker.has_privilege(Privilege::TrustedXattrs),
        Some(("raw", _)) => is_raw_path(path),
        _ => name == UNREADABLE,
    }
}

/// Returns the canonical form of a name, provided that the caller may use it.
fn accessible_name(checker: &Checker<'_>, path: &str, name: &str) -> Result<String, Fault> {
    let name = canonical_name(name)?;
    if !is_accessible(checker, path, &name) {
        return Err(denied(format!(
            "User doesn't have permission for xattr: {name}"
        )));
    }
    Ok(name)
}

fn check_flags(name: &str, exists: bool, create: bool, replace: bool) -> Result<(), Fault> {
    match (create, replace) {
        (false, false) => Err(illegal("A flag must be specified.".into())),
        (true, false) if exists => Err(refused(format!(
            "XAttr: {name} already exists. The REPLACE flag must be specified."
        ))),
        (false, true) if !exists => Err(refused(format!(
            "XAttr: {name} does not exist. The CREATE flag must be specified."
        ))),
        _ => Ok(()),
    }
}
