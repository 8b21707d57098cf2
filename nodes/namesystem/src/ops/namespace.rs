//! mkdirs and delete.

use super::invalid;
use crate::context::Context;
use crate::inode::PERMISSION_MASK;
use crate::namesystem::Namesystem;
use crate::path::Resolved;
use crate::permission::{ALL, Access, Checker, WRITE};
use crate::tree::Entry;
use crate::walk::{Rights, Walker};
use crate::walks::{CheckedDelete, Progress};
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
}

impl Missing {
    /// The missing ones among the first `depth` components.
    pub(super) fn of(namesystem: &Namesystem, resolved: &Resolved<'_, '_>, depth: usize) -> Self {
        let last = resolved.last();
        Self {
            parent: last.id,
            group: namesystem.state.tree.owner(last.inode).1.to_string(),
            names: resolved.components[(resolved.entries.len() - 1).min(depth)..depth]
                .iter()
                .map(|name| String::from(*name))
                .collect(),
        }
    }
}

/// How much is below a directory that is to be deleted.
enum Below {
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
        let missing = {
            let resolved = Resolved::new(&self.state.tree, path)?;
            let checker = self.checker(context.caller);
            checker.traverse(&resolved)?;
            if let Some(target) = resolved.target() {
                if !target.inode.is_dir() {
                    return Err(Fault::new(
                        FaultClass::AlreadyExists,
                        format!("Path is not a directory: {path}"),
                    ));
                }
                return Ok(Response::Flag { value: true });
            }
            resolved.check_new_names()?;
            checker.check(
                &resolved,
                Access {
                    ancestor: WRITE,
                    ..Access::default()
                },
            )?;
            if !create_parent && resolved.parent().is_none() {
                return Err(parent_missing(resolved.parent_path()));
            }
            Missing::of(self, &resolved, resolved.components.len())
        };
        self.make_directories(context, missing, permission, permission | 0o300);
        Ok(Response::Flag { value: true })
    }

    /// Makes directories below each other and returns the last one. Those above it get the mode `above`.
    ///
    /// Each directory is an edit. Only the last edit names the call.
    pub(super) fn make_directories(
        &mut self,
        context: Context<'_>,
        missing: Missing,
        permission: u16,
        above: u16,
    ) -> InodeId {
        let count = missing.names.len();
        let mut parent = missing.parent;
        let groups = core::iter::repeat_n(missing.group, count);
        for (at, (name, group)) in missing.names.into_iter().zip(groups).enumerate() {
            let is_last = at + 1 == count;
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
        parent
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
        checked: Option<CheckedDelete>,
    ) -> Result<Progress, Fault> {
        let op = {
            let resolved = Resolved::new(&self.state.tree, path)?;
            let checker = self.checker(context.caller);
            checker.traverse(&resolved)?;
            let Some(target) = resolved.target() else {
                return Ok(Progress::Done(Response::Flag { value: false }));
            };
            if resolved.is_root() {
                return Err(invalid(
                    "The root directory / is not allowed to be deleted".to_string(),
                ));
            }
            if !recursive && target.inode.child_count() > 0 {
                return Err(Fault::new(
                    FaultClass::NotEmpty,
                    format!("`{path} is non empty': Directory is not empty"),
                ));
            }
            checker.check(
                &resolved,
                Access {
                    parent: WRITE,
                    ..Access::default()
                },
            )?;
            let inode = target.id;
            match self.look_below(&checker, target, checked)? {
                Below::Little => EditOp::Delete { inode },
                Below::Much => EditOp::Detach { inode },
                Below::Unchecked(walker) => return Ok(Progress::Unfinished(walker)),
            }
        };
        self.edit(context, op);
        Ok(Progress::Done(Response::Flag { value: true }))
    }

    /// Looks at what is below a path that is to be deleted.
    ///
    /// # Errors
    /// `AccessDenied` if the caller may not delete all of it.
    fn look_below(
        &self,
        checker: &Checker<'_>,
        target: Entry<'_>,
        checked: Option<CheckedDelete>,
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
}

pub(super) fn parent_missing(parent: &str) -> Fault {
    Fault::new(
        FaultClass::NotFound,
        format!("Parent directory doesn't exist: {parent}"),
    )
}
