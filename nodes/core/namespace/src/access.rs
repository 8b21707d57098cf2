//! Puts the questions that an operation raises to the [`Authorizer`], in the same order as HDFS.

pub mod acl;
pub mod authorizer;
pub mod caller;
pub mod conceal;
pub mod modes;
pub mod ranger;
pub mod trail;

use crate::path::Resolved;
use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use authorizer::{Action, Actor, Authorizer, Lookup, Privilege, READ, SubtreeRules, Target};
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_proto::{Fault, FaultClass, JavaException, check_new_path, inode_path};
use hadal_types::{InodeId, Planted};

/// Matching this much of a path against rules counts as one visited inode.
const BYTES_PER_VISIT: usize = 128;
/// Looking up one ancestor costs about as much as matching this many bytes.
const BYTES_PER_LEVEL: usize = 8;

/// The permissions that an operation requires. Zero means no requirement.
#[derive(Clone, Copy)]
pub struct Access {
    /// The caller must own the target.
    pub(crate) owner: bool,
    /// The caller must be allowed to add an entry to the target's deepest existing ancestor.
    pub(crate) adds: bool,
    /// The caller must be allowed to take the target out of its parent.
    pub(crate) removes: bool,
    /// The permission bits required on the target, if it exists. [`crate::walk`] checks its
    /// descendants.
    pub(crate) target: u16,
}

impl Access {
    /// Requires ownership of the target.
    pub const OWNER: Self = Self {
        owner: true,
        ..Self::target(0)
    };
    /// Requires permission to add an entry to the deepest existing directory.
    pub const ADD: Self = Self {
        adds: true,
        ..Self::target(0)
    };
    /// Requires permission to remove the target from its directory.
    pub const REMOVE: Self = Self {
        removes: true,
        ..Self::target(0)
    };

    /// Requires the given permission bits on the target.
    pub const fn target(bits: u16) -> Self {
        Self {
            owner: false,
            adds: false,
            removes: false,
            target: bits,
        }
    }
}

/// What a call intends to do with a path. HDFS resolves paths differently for each intent
/// (`FSDirectory.DirOp`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Looking at the target without changing it.
    Read,
    /// Modify or remove an existing inode.
    Write,
    /// Create a new inode.
    Create,
}

/// Checks permissions for one call.
#[derive(Clone, Copy)]
pub struct Checker<'a> {
    /// The tree to read owners and modes from.
    pub tree: &'a Tree,
    authorizer: &'a dyn Authorizer,
    actor: Actor<'a>,
}

impl<'a> Checker<'a> {
    /// Creates a checker for one call.
    #[inline]
    pub fn new(tree: &'a Tree, authorizer: &'a dyn Authorizer, actor: Actor<'a>) -> Self {
        Self {
            tree,
            authorizer,
            actor,
        }
    }

    /// Returns whether the authorizer grants the caller `privilege`.
    #[inline]
    pub fn has_privilege(&self, privilege: Privilege) -> bool {
        self.authorizer.has_privilege(&self.actor, privilege)
    }

    /// Returns what decides access at and below a directory of the current tree.
    pub fn subtree(&self, top: Entry<'_>) -> SubtreeRules {
        self.authorizer
            .subtree(&self.actor, &Target::new(self.tree, top, None))
    }

    /// Asks the authorizer about one inode, and returns its denial, if any.
    #[inline]
    pub fn authorize(&self, target: &Target<'_>, action: Action<'_>) -> Result<(), Fault> {
        self.authorizer.check(&self.actor, target, action)
    }

    /// See [`Authorizer::may_pin_below`].
    pub fn may_pin_below(&self, top: Entry<'_>) -> bool {
        let top = Target::new(self.tree, top, None);
        self.authorizer.may_pin_below(&self.actor, &top)
    }

    /// See [`Authorizer::matches_paths`].
    pub fn matches_paths(&self) -> bool {
        self.authorizer.matches_paths()
    }

    /// Returns what a question about an inode costs beyond the visit, in units of visited inodes.
    pub(crate) fn path_cost(&self, id: InodeId) -> u64 {
        if !self.matches_paths() {
            return 0;
        }
        let route = self.tree.self_and_ancestors(id).take(PATH_DEPTH_MAX);
        let names = route.filter_map(|it| Some(self.tree.get(it)?.name()));
        let bytes: usize = names.map(|name| BYTES_PER_LEVEL + name.len()).sum();
        1 + (bytes / BYTES_PER_VISIT) as u64
    }

    /// Returns a checker for questions whose answers do not decide the call.
    pub fn unrecorded(&self) -> Self {
        Self::new(self.tree, self.authorizer, self.actor.unrecorded())
    }

    /// Checks an action on an entry of the current tree.
    pub fn require(&self, entry: Entry<'_>, action: Action<'_>) -> Result<(), Fault> {
        self.authorize(&Target::new(self.tree, entry, None), action)
    }

    /// Fails unless the caller has all of the permission bits in `access` on a live inode.
    pub fn require_access(&self, entry: Entry<'_>, access: u16) -> Result<(), Fault> {
        self.require(entry, Action::Access(access))
    }

    /// Like [`Self::require_access`], but checks the inode as of a snapshot that contains it.
    pub fn require_access_in(
        &self,
        id: InodeId,
        snapshot: Option<&Snapshot>,
        access: u16,
    ) -> Result<(), Fault> {
        self.authorize(
            &Target::with_id(self.tree, id, snapshot),
            Action::Access(access),
        )
    }

    /// Fails unless the caller may take `entry` out of `parent`, which may be sticky.
    pub fn require_removable(&self, parent: Entry<'_>, entry: Entry<'_>) -> Result<(), Fault> {
        self.require(
            entry,
            Action::RemoveFrom(&Target::new(self.tree, parent, None)),
        )
    }

    /// Resolves a path for the caller, who needs execute permission on every ancestor directory.
    /// The target itself does not have to exist.
    pub fn resolve(&self, path: &'a str, intent: Intent) -> Result<Resolved<'a>, Fault> {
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

    /// [Resolves](Self::resolve) a path for a call that only reports metadata. An unrestricted caller
    /// also reaches inodes that are too deep for any path, by their IDs, so that `fsck` can check
    /// them. For other callers, the number of ancestors to check would have no bound.
    #[inline]
    pub fn resolve_to_inspect(&self, path: &'a str) -> Result<Resolved<'a>, Fault> {
        self.resolve(path, Intent::Read).or_else(|fault| {
            let is_allowed = fault.class == FaultClass::InvalidArgument && self.is_unrestricted();
            let shortened = is_allowed.then(|| Resolved::shortened(self.tree, path));
            shortened.flatten().ok_or(fault)
        })
    }

    /// [Resolves](Self::resolve) a path and [checks](Self::check) the required permissions.
    #[inline]
    pub fn resolve_for(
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
    pub fn traverse(&self, resolved: &Resolved<'_>, intent: Intent) -> Result<(), Fault> {
        self.authorizer
            .check_lookup(&self.actor, Lookup::new(resolved))?;
        // Resolution stops at a file, so only the last ancestor can be one.
        if let [above @ .., last] = resolved.ancestors()
            && !last.inode.is_dir()
        {
            let message = format!("{} (is not a directory)", resolved.prefix(above.len()));
            let fault = Fault::new(FaultClass::ParentNotDirectory, message);
            return Err(match intent {
                Intent::Create => fault,
                Intent::Read | Intent::Write => fault.thrown_as(JavaException::AccessControl),
            });
        }
        Ok(())
    }

    /// Checks the permissions that an operation requires beyond traversal, in the same order as
    /// HDFS.
    pub fn check(&self, resolved: &Resolved<'_>, access: Access) -> Result<(), Fault> {
        let (target, parent) = (resolved.target(), resolved.parent());
        if access.removes
            && let (Some(parent), Some(target)) = (parent, target)
        {
            self.require_removable(parent, target)?;
        }
        if access.adds
            && let Some(ancestor) = resolved.ancestors().last()
        {
            self.require(*ancestor, Action::ChangeEntries)?;
        }
        if access.removes
            && let Some(parent) = parent
        {
            self.require(parent, Action::ChangeEntries)?;
        }
        if target.is_some() {
            let target = Target::last_of(resolved);
            if access.target != 0 {
                self.authorize(&target, Action::Access(access.target))?;
            }
            if access.owner {
                self.authorize(&target, Action::Own)?;
            }
        }
        Ok(())
    }

    /// See [`Authorizer::check_missing_directories`].
    pub fn check_missing_directories(
        &self,
        path: &Resolved<'_>,
        depth: usize,
    ) -> Result<(), Fault> {
        self.authorizer
            .check_missing_directories(&self.actor, Lookup::new(path), depth)
    }

    /// Returns whether the caller may look up an inode by its path, and read it.
    pub fn may_read(&self, id: InodeId) -> bool {
        let path = match self.tree.retaining_snapshot(id) {
            None => inode_path(id),
            snapshot => self.tree.path_in(id, snapshot),
        };
        self.unrecorded()
            .resolve_for(&path, Intent::Read, Access::target(READ))
            .is_ok_and(|it| it.target().is_some_and(|it| it.id == id))
    }

    /// Returns whether an entry has a digest that the caller may learn. That takes read permission,
    /// because a digest confirms a guess at the contents.
    #[inline]
    pub fn sees_digest(&self, entry: Entry<'_>, snapshot: Option<&Snapshot>) -> bool {
        entry.inode.digest().is_some() && {
            let target = Target::new(self.tree, entry, snapshot);
            self.unrecorded()
                .authorize(&target, Action::Access(READ))
                .is_ok()
                || Planted::RevealDigests.is_on()
        }
    }

    /// Returns whether the authorizer allows the caller everything, on every inode.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.subtree(self.tree.root()) == SubtreeRules::Unrestricted
    }

    /// Checks that the caller may make the calls that HDFS reserves for superusers.
    pub fn superuser(&self) -> Result<(), Fault> {
        if self.has_privilege(Privilege::Administer) {
            return Ok(());
        }
        Err(denied(format!(
            "Access denied for user {}. Superuser privilege is required",
            self.actor.caller.user
        )))
    }
}

/// Builds an `AccessDenied` fault.
pub fn denied(message: String) -> Fault {
    Fault::new(FaultClass::AccessDenied, message)
}
