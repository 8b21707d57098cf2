//! Permission checks as in HDFS's `FSPermissionChecker`: POSIX bits, sticky bit, superuser.

use crate::ancestors::Whereabouts;
use crate::caller::Caller;
use crate::inode::STICKY;
use crate::inode_page::InodeRef;
use crate::path::Resolved;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use hadal_proto::{Fault, FaultClass, JavaException, check_new_path};
use hadal_types::InodeId;

/// Read.
pub(crate) const READ: u16 = 4;
/// Write.
pub(crate) const WRITE: u16 = 2;
/// Execute: search in a directory.
pub(crate) const EXECUTE: u16 = 1;
/// Everything.
pub(crate) const ALL: u16 = 7;

/// The rights that an operation needs. Zero means none.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    /// The caller must own the target.
    pub(crate) owner: bool,
    /// Needed on the deepest existing inode above the target.
    pub(crate) ancestor: u16,
    /// Needed on the target's parent. With [`WRITE`] the sticky bit applies too.
    pub(crate) parent: u16,
    /// Needed on the target, if it exists. [`crate::walk`] checks what is below it.
    pub(crate) target: u16,
}

impl Access {
    /// Only the target's owner may do it.
    pub(crate) const OWNER: Self = Self {
        owner: true,
        ..Self::target(0)
    };
    /// Adding an entry to the deepest existing directory.
    pub(crate) const ADD: Self = Self {
        ancestor: WRITE,
        ..Self::target(0)
    };
    /// Removing the target from its directory.
    pub(crate) const REMOVE: Self = Self {
        parent: WRITE,
        ..Self::target(0)
    };

    /// These bits on the target.
    pub(crate) const fn target(bits: u16) -> Self {
        Self {
            owner: false,
            ancestor: 0,
            parent: 0,
            target: bits,
        }
    }
}

/// What a call does with a path. HDFS resolves paths differently for each (`FSDirectory.DirOp`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    Read,
    /// Changes or removes what is there.
    Write,
    /// Puts something new there.
    Create,
}

/// Checks the rights of one caller.
#[derive(Clone, Copy)]
pub(crate) struct Checker<'a> {
    /// The tree with owners and modes.
    pub(crate) tree: &'a Tree,
    /// Who asks.
    pub(crate) caller: &'a Caller,
    /// `false` if permissions are switched off.
    pub(crate) enabled: bool,
}

impl<'a> Checker<'a> {
    /// Whether permissions do not apply to this caller.
    pub(crate) fn exempt(&self) -> bool {
        !self.enabled || self.caller.superuser
    }

    fn owns(&self, inode: InodeRef<'_>) -> bool {
        self.tree.owner(inode).0 == self.caller.user
    }

    fn allows(&self, inode: InodeRef<'_>, access: u16) -> bool {
        let (owner, group) = self.tree.owner(inode);
        let bits = if owner == self.caller.user {
            inode.permission() >> 6
        } else if self.caller.is_in(group) {
            inode.permission() >> 3
        } else {
            inode.permission()
        };
        bits & access == access
    }

    pub(crate) fn need(&self, entry: Entry<'_>, access: u16) -> Result<(), Fault> {
        if access == 0 || self.allows(entry.inode, access) {
            return Ok(());
        }
        let (owner, group) = self.tree.owner(entry.inode);
        Err(denied(format!(
            "Permission denied: user={}, access={}, inode=\"{}\":{owner}:{group}:{}",
            self.caller.user,
            access_name(access),
            self.tree.path_of(entry.id),
            mode_text(entry.inode),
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

    /// Follows a path for the caller, who needs search permission on every directory above the
    /// target. The target itself need not exist.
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

    /// [Resolves](Self::resolve) a path and [checks](Self::check) the rights for it.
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

    /// Checks search permission on every directory above the target. A file among them is an error
    /// for every caller.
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
            if !self.exempt() {
                self.need(*entry, EXECUTE)?;
            }
        }
        Ok(())
    }

    /// Checks the rights that an operation needs beyond traversal, in HDFS's order.
    pub(crate) fn check(&self, resolved: &Resolved<'_>, access: Access) -> Result<(), Fault> {
        if self.exempt() {
            return Ok(());
        }
        let (target, parent) = (resolved.target(), resolved.parent());
        if access.parent & WRITE != 0
            && let (Some(parent), Some(target)) = (parent, target)
        {
            self.sticky(parent, target)?;
        }
        if let Some(ancestor) = resolved.ancestors().last() {
            self.need(*ancestor, access.ancestor)?;
        }
        if let Some(parent) = parent {
            self.need(parent, access.parent)?;
        }
        if let Some(target) = target {
            self.need(target, access.target)?;
            if access.owner && !self.owns(target.inode) {
                return Err(denied(format!(
                    "Permission denied. user={} is not the owner of inode={resolved}",
                    self.caller.user
                )));
            }
        }
        Ok(())
    }

    /// Whether the caller may read an inode, and search all directories above it.
    pub(crate) fn may_read(&self, id: InodeId) -> bool {
        let tree = self.tree;
        let allows = |at: InodeId| {
            let access = if at == id { READ } else { EXECUTE };
            let inode = tree.inode(at.0);
            inode.is_some_and(|inode| self.allows(inode, access))
        };
        tree.whereabouts(id, InodeId::ROOT) == Whereabouts::Within
            && (self.exempt() || tree.upwards(id).all(allows))
    }

    /// The same checks without permissions, for what HDFS verifies before it looks at them.
    pub(crate) fn permissive(self) -> Self {
        Self {
            enabled: false,
            ..self
        }
    }

    /// Checks that the caller is a superuser.
    pub(crate) fn superuser(&self) -> Result<(), Fault> {
        if self.exempt() {
            return Ok(());
        }
        Err(denied(format!(
            "Access denied for user {}. Superuser privilege is required",
            self.caller.user
        )))
    }

    /// Checks a change of owner or group by the inode's owner. Only the superuser may give a file away, and the new
    /// group must be one of the caller's.
    pub(crate) fn chown(&self, owner: &str, group: &str) -> Result<(), Fault> {
        if self.exempt() {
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

/// HDFS's name of an access (`FsAction`).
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

/// A mode as `ls` prints it, with the kind in front.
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
