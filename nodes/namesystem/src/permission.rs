//! Permission checks as in HDFS's `FSPermissionChecker`: POSIX bits, sticky bit, superuser.

use crate::ancestors::Whereabouts;
use crate::caller::Caller;
use crate::inode::STICKY;
use crate::inode_page::InodeRef;
use crate::path::Resolved;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use hadal_proto::{Fault, FaultClass};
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
#[derive(Clone, Copy, Default)]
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

impl Checker<'_> {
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

    /// Checks search permission on every directory above the target. A file among them is an error for every caller.
    pub(crate) fn traverse(&self, resolved: &Resolved<'_, '_>) -> Result<(), Fault> {
        let above = resolved.entries.len().min(resolved.components.len());
        for (depth, entry) in resolved.entries[..above].iter().enumerate() {
            if !entry.inode.is_dir() {
                return Err(Fault::new(
                    FaultClass::ParentNotDirectory,
                    format!("{} (is not a directory)", resolved.prefix(depth)),
                ));
            }
            if !self.exempt() {
                self.need(*entry, EXECUTE)?;
            }
        }
        Ok(())
    }

    /// Checks all rights that an operation needs, traversal included, in HDFS's order.
    pub(crate) fn check(&self, resolved: &Resolved<'_, '_>, access: Access) -> Result<(), Fault> {
        self.traverse(resolved)?;
        if self.exempt() {
            return Ok(());
        }
        let (target, parent) = (resolved.target(), resolved.parent());
        if access.parent & WRITE != 0
            && let (Some(parent), Some(target)) = (parent, target)
        {
            self.sticky(parent, target)?;
        }
        if access.ancestor != 0 && !resolved.is_root() {
            let above = resolved.entries.len().min(resolved.components.len());
            self.need(resolved.entries[above - 1], access.ancestor)?;
        }
        if let Some(parent) = parent {
            self.need(parent, access.parent)?;
        }
        if let Some(target) = target {
            self.need(target, access.target)?;
            if access.owner && !self.owns(target.inode) {
                return Err(denied(format!(
                    "Permission denied. user={} is not the owner of inode={}",
                    self.caller.user, resolved.path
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

fn denied(message: String) -> Fault {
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
