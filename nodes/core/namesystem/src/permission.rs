//! Permission checks that match `FSPermissionChecker` in HDFS: POSIX mode bits, ACLs, the sticky
//! bit and superuser privileges.

use crate::acl;
use crate::ancestors::Ancestry;
use crate::caller::Caller;
use crate::inode::STICKY;
use crate::inode_page::InodeRef;
use crate::path::Resolved;
use crate::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use hadal_proto::{Fault, FaultClass, JavaException, check_new_path};
use hadal_types::InodeId;

/// Read permission.
pub(crate) const READ: u16 = 4;
/// Write permission.
pub(crate) const WRITE: u16 = 2;
/// Execute permission, which allows traversing a directory.
pub(crate) const EXECUTE: u16 = 1;
/// Read, write and execute permission.
pub(crate) const ALL: u16 = 7;

/// The permissions that an operation requires. Zero means no requirement.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    /// The caller must own the target.
    pub(crate) owner: bool,
    /// The permission bits required on the target's deepest existing ancestor.
    pub(crate) ancestor: u16,
    /// The permission bits required on the target's parent. If they include [`WRITE`], the sticky
    /// bit also applies.
    pub(crate) parent: u16,
    /// The permission bits required on the target, if it exists. [`crate::walk`] checks its
    /// descendants.
    pub(crate) target: u16,
}

impl Access {
    /// Requires ownership of the target.
    pub(crate) const OWNER: Self = Self {
        owner: true,
        ..Self::target(0)
    };
    /// Requires permission to add an entry to the deepest existing directory.
    pub(crate) const ADD: Self = Self {
        ancestor: WRITE,
        ..Self::target(0)
    };
    /// Requires permission to remove the target from its directory.
    pub(crate) const REMOVE: Self = Self {
        parent: WRITE,
        ..Self::target(0)
    };

    /// Requires the given permission bits on the target.
    pub(crate) const fn target(bits: u16) -> Self {
        Self {
            owner: false,
            ancestor: 0,
            parent: 0,
            target: bits,
        }
    }
}

/// What a call intends to do with a path. HDFS resolves paths differently for each intent
/// (`FSDirectory.DirOp`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    Read,
    /// Modify or remove an existing inode.
    Write,
    /// Create a new inode.
    Create,
}

/// Checks permissions for one caller.
#[derive(Clone, Copy)]
pub(crate) struct Checker<'a> {
    /// The tree to read owners and modes from.
    pub(crate) tree: &'a Tree,
    /// The user whose permissions are checked.
    pub(crate) caller: &'a Caller,
    /// `false` if permission checking is disabled.
    pub(crate) enabled: bool,
}

impl<'a> Checker<'a> {
    /// Returns whether the caller is exempt from permission checks.
    pub(crate) fn is_exempt(&self) -> bool {
        !self.enabled || self.caller.superuser
    }

    fn owns(&self, inode: InodeRef<'_>) -> bool {
        self.tree.owner(inode).0 == self.caller.user
    }

    pub(crate) fn allows(&self, inode: InodeRef<'_>, access: u16) -> bool {
        let (owner, group) = self.tree.owner(inode);
        let bits = if owner == self.caller.user {
            inode.permission() >> 6
        } else if let entries @ [first, ..] = inode.extras().acl.as_slice()
            && !first.is_default
        {
            return acl::allows(inode.permission(), entries, group, self.caller, access);
        } else if self.caller.is_in(group) {
            inode.permission() >> 3
        } else {
            inode.permission()
        };
        bits & access == access
    }

    pub(crate) fn require_access(&self, entry: Entry<'_>, access: u16) -> Result<(), Fault> {
        self.require(entry.inode, access, || self.tree.path_of(entry.id))
    }

    /// Like [`Self::require_access`], but checks the inode as of a snapshot that contains it.
    pub(crate) fn require_access_in(
        &self,
        id: InodeId,
        snapshot: Option<&Snapshot>,
        access: u16,
    ) -> Result<(), Fault> {
        self.require(self.tree.inode_in(id, snapshot), access, || {
            self.tree.path_in(id, snapshot)
        })
    }

    pub(crate) fn require(
        &self,
        inode: InodeRef<'_>,
        access: u16,
        path: impl FnOnce() -> String,
    ) -> Result<(), Fault> {
        if access == 0 || self.allows(inode, access) {
            return Ok(());
        }
        let (owner, group) = self.tree.owner(inode);
        Err(denied(format!(
            "Permission denied: user={}, access={}, inode=\"{}\":{owner}:{group}:{}",
            self.caller.user,
            access_name(access),
            path(),
            mode_text(inode),
        )))
    }

    pub(crate) fn sticky(&self, parent: Entry<'_>, entry: Entry<'_>) -> Result<(), Fault> {
        if parent.inode.permission() & STICKY == 0
            || self.owns(parent.inode)
            || self.owns(entry.inode)
        {
            return Ok(());
        }
        let (owner, group) = self.tree.owner(entry.inode);
        let (parent_owner, parent_group) = self.tree.owner(parent.inode);
        Err(denied(format!(
            "Permission denied by sticky bit: user={}, path=\"{}\":{owner}:{group}:{}, parent=\"{}\":{parent_owner}:{parent_group}:{}",
            self.caller.user,
            self.tree.path_of(entry.id),
            mode_text(entry.inode),
            self.tree.path_of(parent.id),
            mode_text(parent.inode),
        )))
    }

    /// Resolves a path for the caller, who needs execute permission on every ancestor directory.
    /// The target itself does not have to exist.
    pub(crate) fn resolve(&self, path: &'a str, intent: Intent) -> Result<Resolved<'a>, Fault> {
        if intent == Intent::Create {
            check_new_path(path)?;
        }
        let resolved = Resolved::unchecked(self.tree, path)?;
        if resolved.is_raw && intent != Intent::Read {
            self.superuser()?;
        }
        self.traverse(&resolved, intent)?;
        if intent != Intent::Read && resolved.is_in_snapshots() {
            let fault = denied("Modification on a read-only snapshot is disallowed".into());
            return Err(fault.thrown_as(JavaException::SnapshotAccessControl));
        }
        Ok(resolved)
    }

    /// [Resolves](Self::resolve) a path and [checks](Self::check) the required permissions.
    pub(crate) fn resolve_for(
        &self,
        path: &'a str,
        intent: Intent,
        access: Access,
    ) -> Result<Resolved<'a>, Fault> {
        let resolved = self.resolve(path, intent)?;
        self.check(&resolved, access)?;
        Ok(resolved)
    }

    /// Checks execute permission on every ancestor of the target. An ancestor that is a file is an
    /// error regardless of the caller.
    pub(crate) fn traverse(&self, resolved: &Resolved<'_>, intent: Intent) -> Result<(), Fault> {
        for (depth, entry) in resolved.ancestors().iter().enumerate() {
            if !entry.inode.is_dir() {
                let message = format!("{} (is not a directory)", resolved.prefix(depth));
                let fault = Fault::new(FaultClass::ParentNotDirectory, message);
                return Err(match intent {
                    Intent::Create => fault,
                    Intent::Read | Intent::Write => fault.thrown_as(JavaException::AccessControl),
                });
            }
            if !self.is_exempt() {
                self.require(entry.inode, EXECUTE, || resolved.prefix(depth))?;
            }
        }
        Ok(())
    }

    /// Checks the permissions that an operation requires beyond traversal, in the same order as
    /// HDFS.
    pub(crate) fn check(&self, resolved: &Resolved<'_>, access: Access) -> Result<(), Fault> {
        if self.is_exempt() {
            return Ok(());
        }
        let (target, parent) = (resolved.target(), resolved.parent());
        if access.parent & WRITE != 0
            && let (Some(parent), Some(target)) = (parent, target)
        {
            self.sticky(parent, target)?;
        }
        if let Some(ancestor) = resolved.ancestors().last() {
            self.require_access(*ancestor, access.ancestor)?;
        }
        if let Some(parent) = parent {
            self.require_access(parent, access.parent)?;
        }
        if let Some(target) = target {
            self.require(target.inode, access.target, || format!("{resolved}"))?;
            if access.owner && !self.owns(target.inode) {
                return Err(denied(format!(
                    "Permission denied. user={} is not the owner of inode={resolved}",
                    self.caller.user
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the caller may read an inode and traverse all its ancestors.
    pub(crate) fn may_read(&self, id: InodeId) -> bool {
        let tree = self.tree;
        if let Some(snapshot) = tree.retaining_snapshot(id) {
            let path = tree.path_in(id, Some(snapshot));
            return self
                .resolve_for(&path, Intent::Read, Access::target(READ))
                .is_ok();
        }
        let allows = |current: InodeId| {
            let access = if current == id { READ } else { EXECUTE };
            let inode = tree.inode(current.0);
            inode.is_some_and(|inode| self.allows(inode, access))
        };
        tree.ancestry(id, InodeId::ROOT) == Ancestry::Within
            && (self.is_exempt() || tree.self_and_ancestors(id).all(allows))
    }

    /// Checks that the caller is a superuser.
    pub(crate) fn superuser(&self) -> Result<(), Fault> {
        if self.is_exempt() {
            return Ok(());
        }
        Err(denied(format!(
            "Access denied for user {}. Superuser privilege is required",
            self.caller.user
        )))
    }

    /// Checks whether the caller, who owns the inode, may set this owner and group. Only the
    /// superuser may change the owner, and the caller must belong to the new group.
    pub(crate) fn chown(&self, owner: &str, group: &str) -> Result<(), Fault> {
        if self.is_exempt() {
            return Ok(());
        }
        if !owner.is_empty() && owner != self.caller.user {
            return Err(denied(format!(
                "User {} is not a super user (non-super user cannot change owner).",
                self.caller.user
            )));
        }
        if !group.is_empty() && !self.caller.is_in(group) {
            return Err(denied(format!(
                "User {} does not belong to {group}",
                self.caller.user
            )));
        }
        Ok(())
    }
}

pub(crate) fn denied(message: String) -> Fault {
    Fault::new(FaultClass::AccessDenied, message)
}

/// Returns the HDFS `FsAction` name for a set of permission bits.
fn access_name(access: u16) -> &'static str {
    match access {
        1 => "EXECUTE",
        2 => "WRITE",
        3 => "WRITE_EXECUTE",
        4 => "READ",
        5 => "READ_EXECUTE",
        6 => "READ_WRITE",
        7 => "ALL",
        _ => "NONE",
    }
}

/// Formats a mode the way `ls` does, with a leading file type character.
fn mode_text(inode: InodeRef<'_>) -> String {
    let mut text = String::with_capacity(10);
    text.push(if inode.is_dir() { 'd' } else { '-' });
    for bit in (0..9).rev() {
        let set = inode.permission() >> bit & 1 == 1;
        text.push(match (set, bit % 3) {
            _ if bit == 0 && inode.permission() & STICKY != 0 => {
                if set {
                    't'
                } else {
                    'T'
                }
            }
            (false, _) => '-',
            (true, 2) => 'r',
            (true, 1) => 'w',
            (true, _) => 'x',
        });
    }
    text
}
