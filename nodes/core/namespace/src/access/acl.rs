//! The rules of POSIX access control lists: evaluation, modification and inheritance.
//!
//! [`hadal_proto::acl`] explains how an ACL is stored. Because the group bits hold the mask,
//! `chmod` changes the mask without having to know about ACLs.

use super::caller::Caller;
use crate::inode::{PERMISSION_MASK, STICKY};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::acl::{full_acl, split_scopes};
use hadal_proto::client::{AclEntry, AclKind, NAME_LEN_MAX};

/// The maximum number of access entries, and separately of default entries, as in HDFS.
const ENTRIES_MAX: usize = 32;

/// The unnamed entries that every ACL must have.
const BASE_KINDS: [AclKind; 3] = [AclKind::User, AclKind::Group, AclKind::Other];

/// Returns the extended entry that decides whether a caller who is not the inode's owner gets
/// `access`, or `None` if the bits for others apply. `group` is the inode's owning group.
pub(crate) fn deciding_entry<'a>(
    extended: &'a [AclEntry],
    group: &str,
    caller: &Caller,
    access: u16,
) -> Option<&'a AclEntry> {
    let mut first_group = None;
    for entry in split_scopes(extended).0 {
        let name = if entry.name.is_empty() {
            group
        } else {
            &entry.name
        };
        match entry.kind {
            // Users are sorted before groups, so a user's own entry overrides those of its groups.
            AclKind::User if name == caller.user => return Some(entry),
            AclKind::Group if caller.is_in(name) => {
                if u16::from(entry.access) & access == access {
                    return Some(entry);
                }
                first_group.get_or_insert(entry);
            }
            _ => {}
        }
    }
    first_group
}

/// Returns the permission bits and extended entries of a new inode whose parent has the given
/// default entries. `mode` limits what the inherited ACL grants.
pub fn inherit(default: &[AclEntry], mode: u16, is_dir: bool) -> (u16, Vec<AclEntry>) {
    if default.is_empty() {
        return (mode & PERMISSION_MASK, Vec::new());
    }
    let mut acl = default.to_vec();
    for entry in &mut acl {
        entry.is_default = false;
    }
    if is_dir {
        acl.extend_from_slice(default);
    }
    let (bits, extended) = split_off_bits(acl);
    (mode & (bits | STICKY), extended)
}

/// A requested change to an ACL.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum AclChange<'a> {
    /// Replaces the scopes (access, default or both) that occur in the list.
    Replace(&'a [AclEntry]),
    Merge(&'a [AclEntry]),
    Remove(&'a [AclEntry]),
    RemoveDefault,
    RemoveExtended,
}

impl AclChange<'_> {
    /// Returns an inode's permission bits and extended entries after this change.
    ///
    /// # Errors
    /// Returns the reason why the result is not a valid ACL.
    pub fn apply(
        self,
        permission: u16,
        extended: &[AclEntry],
    ) -> Result<(u16, Vec<AclEntry>), String> {
        if let Self::Replace(spec) | Self::Merge(spec) | Self::Remove(spec) = self {
            check_limits(spec)?;
        }
        let mut acl = full_acl(permission, extended);
        let removed: Vec<AclEntry>;
        let changed: &[AclEntry] = match self {
            Self::RemoveExtended | Self::Replace([]) => {
                acl.retain(|it| !it.is_default && it.name.is_empty() && it.kind != AclKind::Mask);
                &[]
            }
            Self::RemoveDefault => {
                acl.retain(|entry| !entry.is_default);
                &[]
            }
            Self::Replace(spec) => {
                acl.retain(|old| spec.iter().all(|new| new.is_default != old.is_default));
                acl.extend_from_slice(spec);
                spec
            }
            Self::Merge(spec) => {
                // As in HDFS, listing an entry twice is an error only if the entry is new.
                let existing = acl.len();
                for new in spec {
                    match acl[..existing].iter().position(|old| key(old) == key(new)) {
                        Some(at) => acl[at].access = new.access,
                        None => acl.push(new.clone()),
                    }
                }
                spec
            }
            Self::Remove(spec) => {
                removed = acl
                    .extract_if(.., |old| find(spec, key(old)).is_some())
                    .collect();
                &removed
            }
        };
        complete_default_acl(&mut acl);
        for is_default in [false, true] {
            update_mask(&mut acl, is_default, changed)?;
        }
        acl.sort_by(|a, b| key(a).cmp(&key(b)));
        validate(&acl)?;
        let (bits, extended) = split_off_bits(acl);
        Ok(((permission & STICKY) | bits, extended))
    }
}

/// Identifies an entry within an ACL, and determines the order of entries.
type Key<'a> = (bool, AclKind, &'a str);

fn key(entry: &AclEntry) -> Key<'_> {
    (entry.is_default, entry.kind, &entry.name)
}

fn find<'a>(acl: &'a [AclEntry], wanted: Key<'_>) -> Option<&'a AclEntry> {
    acl.iter().find(|entry| key(entry) == wanted)
}

fn scope(acl: &[AclEntry], is_default: bool) -> impl Iterator<Item = &AclEntry> {
    acl.iter().filter(move |it| it.is_default == is_default)
}

/// Splits a valid, sorted ACL into permission bits and extended entries.
fn split_off_bits(mut acl: Vec<AclEntry>) -> (u16, Vec<AclEntry>) {
    let end = split_scopes(&acl).0.len();
    let [other, group, owner] = [end - 1, end - 2, 0].map(|at| u16::from(acl.remove(at).access));
    ((owner << 6) | (group << 3) | other, acl)
}

/// If there is a default ACL, copies any base entries that it lacks from the access ACL.
fn complete_default_acl(acl: &mut Vec<AclEntry>) {
    if scope(acl, true).all(|entry| entry.kind == AclKind::Mask) {
        return;
    }
    for kind in BASE_KINDS {
        if find(acl, (true, kind, "")).is_none()
            && let Some(mut entry) = find(acl, (false, kind, "")).cloned()
        {
            entry.is_default = true;
            acl.push(entry);
        }
    }
}

/// Recomputes the mask of a scope that has changed, unless the caller set the mask explicitly.
/// `changed` holds the entries that were added, modified or removed.
fn update_mask(
    acl: &mut Vec<AclEntry>,
    is_default: bool,
    changed: &[AclEntry],
) -> Result<(), String> {
    if scope(changed, is_default).next().is_none() {
        return Ok(());
    }
    let is_mask = |entry: &AclEntry| entry.is_default == is_default && entry.kind == AclKind::Mask;
    // HDFS keeps the last mask in sorted order, so a valid mask never hides one that has a name.
    let masks = acl.extract_if(.., |entry| is_mask(entry));
    let mask = masks.max_by(|a, b| a.name.cmp(&b.name));
    // HDFS drops a mask that is the only entry in its scope.
    if scope(acl, is_default).next().is_none() {
        return Ok(());
    }
    let is_required = scope(acl, is_default).any(|entry| !entry.name.is_empty());
    if changed.iter().any(is_mask) {
        if is_required && mask.is_none() {
            return Err("mask is required and cannot be deleted.".into());
        }
        acl.extend(mask);
    } else if is_required || mask.is_some() {
        let access = scope(acl, is_default)
            .filter(|entry| entry.is_masked())
            .fold(0, |all, entry| all | entry.access);
        acl.push(AclEntry {
            is_default,
            kind: AclKind::Mask,
            name: String::new(),
            access,
        });
    }
    Ok(())
}

fn validate(sorted: &[AclEntry]) -> Result<(), String> {
    let mut previous = None;
    for entry in sorted {
        if previous.replace(key(entry)) == Some(key(entry)) {
            return Err("multiple entries with same scope, type and name.".into());
        }
        if matches!(entry.kind, AclKind::Mask | AclKind::Other) && !entry.name.is_empty() {
            return Err(format!("this entry type must not have a name: {entry}."));
        }
    }
    check_limits(sorted)?;
    let is_missing = |kind| find(sorted, (false, kind, "")).is_none();
    if BASE_KINDS.into_iter().any(is_missing) {
        return Err("the user, group and other entries are required.".into());
    }
    Ok(())
}

fn check_limits(entries: &[AclEntry]) -> Result<(), String> {
    for (is_default, label) in [(false, "access"), (true, "default")] {
        let count = scope(entries, is_default).count();
        if count > ENTRIES_MAX {
            return Err(format!(
                "ACL has {count} {label} entries, which exceeds maximum of {ENTRIES_MAX}."
            ));
        }
    }
    for entry in entries {
        let (length, access) = (entry.name.len(), entry.access);
        if length > NAME_LEN_MAX {
            return Err(format!(
                "a name is {length} bytes long, but the limit is {NAME_LEN_MAX}."
            ));
        }
        if access > 7 {
            return Err(format!("{access} is not a valid set of permission bits."));
        }
    }
    Ok(())
}
