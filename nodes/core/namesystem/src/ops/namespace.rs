//! mkdirs and delete.

use crate::context::Context;
use crate::inode::PERMISSION_MASK;
use crate::namesystem::Namesystem;
use crate::path::{Resolved, check_length};
use crate::permission::{ALL, Access, Checker, Intent, denied};
use crate::tree::Entry;
use crate::walk::{Rights, Walker};
use crate::walks::{CheckedSubtree, Progress};
use alloc::format;
use alloc::string::{String, ToString};
use hadal_proto::client::Response;
use hadal_proto::edit::EditOp;
use hadal_proto::{Fault, FaultClass};
use hadal_types::InodeId;
use smallvec::SmallVec;

/// The directories of a path that do not exist yet.
pub(super) struct Missing {
    /// The deepest directory that exists.
    pub(super) parent: InodeId,
    /// The group that new inodes inherit.
    pub(super) group: String,
    /// The names of the missing ones, from the top down.
    pub(super) names: SmallVec<[String; 1]>,
    /// Why the name after these cannot be created. HDFS still creates the directories above it.
    pub(super) refusal: Option<Fault>,
}

impl Missing {
    /// The missing ones among the first `depth` components.
    pub(super) fn of(namesystem: &Namesystem, resolved: &Resolved<'_>, depth: usize) -> Self {
        let existing = (resolved.entries.len() - 1).min(depth);
        let parent = resolved.entries[existing];
        let (mut names, mut refusal) = (SmallVec::new(), None);
        for at in existing..resolved.components.len() {
            refusal = resolved.check_new_name(at).err();
            if refusal.is_some() || at == depth {
                break;
            }
            names.push(String::from(resolved.components[at]));
        }
        Self {
            parent: parent.id,
            group: namesystem.state.tree.owner(parent.inode).1.to_string(),
            names,
            refusal,
        }
    }
}

/// The mode of a directory that is created on the way to another inode: its owner can always go on.
pub(super) fn implicit_permission(template: u16) -> u16 {
    template & 0o777 | 0o300
}

/// How much is below a directory that is to be deleted.
pub(super) enum Below {
    /// Little enough to be removed with one edit.
    Little,
    /// More than that. The caller may delete all of it.
    Much,
    /// So much that it takes a walk to find out whether the caller may delete it.
    Unchecked(Walker),
}

impl Namesystem {
    pub(super) fn mkdirs(
        &mut self,
        context: Context<'_>,
        path: &str,
        permission: u16,
        create_parent: bool,
    ) -> Result<Response, Fault> {
        check_length("mkdirs", path)?;
        let missing = {
            let checker = self.checker(context.caller);
            let resolved = checker.resolve(path, Intent::Create)?;
            if let Some(target) = resolved.target() {
                if !target.inode.is_dir() {
                    return Err(Fault::new(
                        FaultClass::AlreadyExists,
                        format!("Path is not a directory: {path}"),
                    ));
                }
                return Ok(Response::Flag { value: true });
            }
            checker.check(&resolved, Access::ADD)?;
            if !create_parent && resolved.parent().is_none() {
                return Err(parent_missing(&resolved));
            }
            Missing::of(self, &resolved, resolved.components.len())
        };
        self.make_directories(
            context,
            missing,
            permission,
            implicit_permission(permission),
        )?;
        Ok(Response::Flag { value: true })
    }

    /// Creates nested directories and returns the last one. Those above it get the mode `above`.
    ///
    /// # Errors
    /// [`Missing::refusal`], after the directories above the refused name were created.
    pub(super) fn make_directories(
        &mut self,
        context: Context<'_>,
        missing: Missing,
        permission: u16,
        above: u16,
    ) -> Result<InodeId, Fault> {
        let count = missing.names.len();
        let mut parent = missing.parent;
        let groups = core::iter::repeat_n(missing.group, count);
        for (at, (name, group)) in missing.names.into_iter().zip(groups).enumerate() {
            let is_last = at + 1 == count && missing.refusal.is_none();
            let inode = self.next_inode();
            let context = if is_last {
                context
            } else {
                context.without_call()
            };
            self.edit(
                context,
                EditOp::Mkdir {
                    parent,
                    inode,
                    name,
                    permission: PERMISSION_MASK & if is_last { permission } else { above },
                    owner: context.caller.user.clone(),
                    group,
                },
            );
            parent = inode;
        }
        missing.refusal.map_or(Ok(parent), Err)
    }

    /// Removes a file or directory. A large directory disappears at once. What was below it is removed in pieces
    /// afterwards, and nobody sees it any more.
    ///
    /// Everybody but the superuser needs rights on all directories below. `checked` says that a walk found these
    /// rights, except for what changed since.
    pub(super) fn delete(
        &mut self,
        context: Context<'_>,
        path: &str,
        recursive: bool,
        checked: Option<CheckedSubtree>,
    ) -> Result<Progress, Fault> {
        let nothing = Ok(Progress::Done(Response::Flag { value: false }));
        let op = {
            let checker = self.checker(context.caller);
            let resolved = checker.resolve(path, Intent::Write)?;
            resolved.refuse_reserved()?;
            checker.check(&resolved, Access::REMOVE)?;
            let Some(target) = resolved.target() else {
                return nothing;
            };
            let inode = target.id;
            let op = match self.look_below(&checker, target, checked)? {
                Below::Little => EditOp::Delete { inode },
                Below::Unchecked(walker) if recursive => return Ok(Progress::Unfinished(walker)),
                // Without `recursive` the call fails below, which is not worth a walk.
                Below::Much | Below::Unchecked(_) => EditOp::Detach { inode },
            };
            if !recursive && target.inode.child_count() > 0 {
                return Err(Fault::new(
                    FaultClass::NotEmpty,
                    format!("`{resolved} is non empty': Directory is not empty"),
                ));
            }
            self.check_unprotected(&resolved)?;
            if resolved.is_root() {
                return nothing;
            }
            op
        };
        self.edit(context, op);
        Ok(Progress::Done(Response::Flag { value: true }))
    }

    /// Looks at what is below a path that is to be deleted.
    ///
    /// # Errors
    /// `AccessDenied` if the caller may not delete all of it.
    pub(super) fn look_below(
        &self,
        checker: &Checker<'_>,
        target: Entry<'_>,
        checked: Option<CheckedSubtree>,
    ) -> Result<Below, Fault> {
        if target.inode.child_count() == 0 {
            return Ok(Below::Little);
        }
        let rights = Rights {
            access: ALL,
            ignore_empty: true,
        };
        let rights = (!checker.exempt()).then_some(rights);
        let checked = checked.filter(|checked| checked.top == target.id);
        let is_large = checked.is_some();
        let mut walker = match checked {
            Some(checked) => Walker::again(target.id, rights, checked.changed),
            None => Walker::new(target.id, rights),
        };
        let seen_all = walker.run(checker, &mut { self.config.inodes_at_once })?;
        Ok(match (seen_all, rights) {
            (true, _) if !is_large => Below::Little,
            (false, Some(_)) => Below::Unchecked(walker),
            _ => Below::Much,
        })
    }

    /// Checks that deleting or renaming a path removes no protected directory that has entries. This
    /// applies to superusers too.
    pub(super) fn check_unprotected(&self, resolved: &Resolved<'_>) -> Result<(), Fault> {
        let protected = &self.config.protected_directories;
        let has_entries = |path: &Resolved<'_>| {
            let target = path.target();
            target.is_some_and(|target| target.inode.child_count() > 0)
        };
        if protected.is_empty() || !has_entries(resolved) {
            return Ok(());
        }
        let refuse =
            |what: &str, path: &str| Err(denied(format!("Cannot delete/rename {what} {path}")));
        let path = resolved.to_string();
        if protected.contains(&path) {
            return refuse("non-empty protected directory", &path);
        }
        let prefix = format!("{path}/");
        let below = protected.range(prefix.clone()..);
        for below in below.take_while(|below| below.starts_with(&prefix)) {
            if has_entries(&Resolved::unchecked(&self.state.tree, below)?) {
                return refuse("non-empty protected subdirectory", below);
            }
        }
        if self.config.protect_subdirectories {
            let mut ancestors = path.rmatch_indices('/').map(|(end, _)| &path[..end]);
            if let Some(above) = ancestors.find(|above| protected.contains(*above)) {
                return refuse("subdirectory under protected subdirectory", above);
            }
        }
        Ok(())
    }
}

pub(super) fn parent_missing(resolved: &Resolved<'_>) -> Fault {
    Fault::new(
        FaultClass::NotFound,
        format!("Parent directory doesn't exist: {}", resolved.parent_path()),
    )
}
