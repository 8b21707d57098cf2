//! Walks a subtree to check that the caller may delete or move all of it. A [`Walker`] can pause at
//! any point and resume later, on the same tree or on a clone.

pub mod diff;
pub mod keys;
pub mod page;
pub mod policy;
pub mod space;
pub mod summary;

use crate::access::Checker;
use crate::access::authorizer::{
    ALL, Action, Actor, Authorizer, Relocation, Shortfalls, SubtreeRules,
};
use crate::access::caller::Caller;
use crate::access::trail::Trail;
use crate::inode::STICKY;
use crate::inode::children::Position;
use crate::tree::ancestors::Ancestry;
use crate::tree::snapshot::Snapshot;
use crate::tree::usage::{Amount, EntryKey, MoveCount};
use crate::tree::{Entry, Tree};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::IpAddr;
use hadal_proto::Fault;
use hadal_proto::client::ContentSummary;
use hadal_proto::usage::SpaceUsage;
use hadal_types::InodeId;
use space::SpaceWalk;
use summary::SummaryWalk;

/// An inode to visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Visit {
    /// It may have been deleted or moved since the visit was queued.
    pub inode: InodeId,
    /// Whether to visit the inode's descendants too.
    pub deep: bool,
}

/// A directory whose entries are being visited.
struct Cursor {
    directory: InodeId,
    next: Position,
    deep: bool,
    /// Whether each entry needs its own check, because of the sticky bit or a rule on paths.
    checks_entries: bool,
}

/// What a call does to a subtree. Moving it to the trash counts as both a delete and a move.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Removal {
    /// Whether the caller needs permission to delete everything.
    pub deletes: bool,
    /// Set for a rename that needs [`Action::Move`] on everything.
    pub relocation: Option<Box<Relocation>>,
}

impl Removal {
    /// A recursive delete.
    pub const DELETE: Self = Self {
        deletes: true,
        relocation: None,
    };

    fn check_entry(
        &self,
        checker: &Checker<'_>,
        directory: Entry<'_>,
        entry: Entry<'_>,
    ) -> Result<(), Fault> {
        if self.deletes {
            checker.require_removable(directory, entry)?;
        }
        match &self.relocation {
            Some(relocation) => checker.require(entry, Action::Move(relocation)),
            None => Ok(()),
        }
    }
}

/// A walk over all or part of a subtree.
pub struct Walker {
    top: InodeId,
    removal: Removal,
    shortfalls: Shortfalls,
    todo: Vec<Visit>,
    /// The stack of directories from the top of the walk to the current one.
    path: Vec<Cursor>,
}

impl Walker {
    /// Creates a walk over `top` and all its descendants.
    pub fn new(top: InodeId, removal: Removal) -> Self {
        let visit = Visit {
            inode: top,
            deep: true,
        };
        Self::with_visits(top, removal, alloc::vec![visit])
    }

    /// Creates a walk over the inodes under `top` that changed since the previous walk. Inodes that
    /// were moved out of `top` are skipped.
    pub fn with_visits(top: InodeId, removal: Removal, todo: Vec<Visit>) -> Self {
        Self {
            top,
            removal,
            shortfalls: Shortfalls::default(),
            todo,
            path: Vec::new(),
        }
    }

    /// Continues the walk until it finishes or exhausts `budget`, and returns whether it finished.
    /// Each inode and each block uses one unit of the budget. The tree must not change between
    /// calls.
    ///
    /// # Errors
    /// Returns the first permission error found.
    pub fn run(&mut self, checker: &Checker<'_>, budget: &mut u64) -> Result<bool, Fault> {
        let tree = checker.tree;
        loop {
            if *budget == 0 {
                return Ok(self.path.is_empty() && self.todo.is_empty());
            }
            let Some(cursor) = self.path.last_mut() else {
                let Some(visit) = self.todo.pop() else {
                    return Ok(true);
                };
                let cost = match visit.inode == self.top {
                    true => 1,
                    false => tree.cost_with_ancestors(visit.inode),
                };
                *budget = budget.saturating_sub(cost);
                self.begin(checker, visit)?;
                continue;
            };
            let directory = tree.expect(cursor.directory);
            let path_cost = checker.path_cost(directory.id);
            let mut subdirectory = None;
            while let Some((id, next)) = directory
                .inode
                .children()
                .filter(|_| *budget > 0)
                .and_then(|children| children.step(cursor.next))
            {
                cursor.next = next;
                *budget -= 1;
                if cursor.checks_entries {
                    let child = tree.expect(InodeId(id));
                    self.removal.check_entry(checker, directory, child)?;
                    *budget = budget.saturating_sub(path_cost);
                }
                let inode = tree.inode(id).expect("every directory entry has an inode");
                match inode.file() {
                    Some(file) => {
                        *budget = budget.saturating_sub(file.blocks.len() as u64);
                    }
                    None if cursor.deep => {
                        subdirectory = Some(InodeId(id));
                        break;
                    }
                    None => {}
                }
            }
            match subdirectory {
                Some(id) => {
                    let entry = tree.expect(id);
                    self.enter(checker, entry, true)?;
                    *budget = budget.saturating_sub(path_cost);
                }
                None if *budget > 0 => {
                    self.path.pop();
                }
                None => {}
            }
        }
    }

    fn begin(&mut self, checker: &Checker<'_>, visit: Visit) -> Result<(), Fault> {
        let tree = checker.tree;
        let Some(entry) = tree.get(visit.inode) else {
            return Ok(());
        };
        if entry.id != self.top {
            // Renaming an ancestor changes every path in the subtree.
            let top = tree.expect(self.top);
            if visit.deep && checker.matches_paths() && tree.is_within(top.id, entry.id) {
                return self.enter(checker, top, true);
            }
            // Skip an inode that is outside the subtree or too deep to locate. A deep inode was
            // reachable by path when it changed, so one of its ancestors must have been renamed
            // since then. The inode will be checked when the walk visits that ancestor's subtree.
            if tree.ancestry(entry.id, self.top) != Ancestry::Within {
                return Ok(());
            }
            // Check the parent too. Empty directories are exempt from the check, and the parent may
            // have been empty before this change.
            let parent = tree.expect(InodeId(entry.inode.parent()));
            if self.removal.deletes {
                checker.require(parent, Action::Throughout(ALL, &self.shortfalls))?;
            }
            self.removal.check_entry(checker, parent, entry)?;
        }
        self.enter(checker, entry, visit.deep)
    }

    fn enter(&mut self, checker: &Checker<'_>, entry: Entry<'_>, deep: bool) -> Result<(), Fault> {
        if entry.inode.child_count() == 0 {
            return Ok(());
        }
        let mut checks_entries = self.removal.relocation.is_some() && checker.may_pin_below(entry);
        if self.removal.deletes {
            checker.require(entry, Action::Throughout(ALL, &self.shortfalls))?;
            checks_entries |= match checker.subtree(entry) {
                SubtreeRules::Unrestricted => false,
                SubtreeRules::ByMode => entry.inode.permission() & STICKY != 0,
                SubtreeRules::ByPath => true,
            };
        }
        if (deep && self.removal.deletes) || checks_entries {
            self.path.push(Cursor {
                directory: entry.id,
                next: Position::default(),
                deep,
                checks_entries,
            });
        }
        Ok(())
    }
}

/// A position in a long run of names that a directory does not have in a snapshot.
#[allow(missing_docs)]
pub struct Gap {
    pub directory: InodeId,
    pub snapshot: Snapshot,
    pub after: String,
}

impl Gap {
    /// Skips up to `budget` names, and returns whether there were none left to skip.
    fn skip(&mut self, tree: &Tree, budget: u64) -> bool {
        let names = tree.names_in(self.directory, &self.after, Some(&self.snapshot));
        let absent = names
            .take(budget as usize)
            .take_while(|(_, entry)| entry.is_none());
        let Some((last, _)) = absent.last() else {
            return true;
        };
        self.after = last.into();
        false
    }
}

/// A walk that is too long to finish on the namespace's thread.
#[allow(missing_docs)]
pub enum Task {
    Remove(Walker),
    Summary(Box<SummaryWalk>),
    Space(Box<SpaceWalk>),
    Skip(Gap),
    Count(Box<MoveCount>),
}

/// The result of a [`Task`].
#[allow(missing_docs)]
pub enum TaskResult {
    /// The caller may delete or move everything under `top`.
    Removable {
        top: InodeId,
        relocation: Option<Box<Relocation>>,
    },
    Summary(ContentSummary),
    Space(Box<SpaceUsage>),
    /// What a snapshot shows of the directory that a rename is about to move.
    Counted {
        key: EntryKey,
        shown: Amount,
    },
    /// The listing can resume after this name.
    Skipped {
        after: String,
    },
}

/// Number of inodes and blocks visited in one step of a [`TreeWalk`]. Steps are short because other
/// threads may be waiting for the CPU.
const STEP: u64 = 1_000;

/// A [`Task`] bundled with everything it needs to run on another thread.
#[allow(missing_docs)]
pub struct TreeWalk {
    pub tree: Tree,
    pub caller: Caller,
    pub address: Option<IpAddr>,
    pub operation: &'static str,
    pub authorizer: Arc<dyn Authorizer>,
    pub trail: Trail,
    pub task: Task,
}

impl TreeWalk {
    /// Runs one step of the walk. Returns the result once the walk has finished.
    pub fn step(&mut self) -> Option<Result<TaskResult, Fault>> {
        let actor = Actor {
            caller: &self.caller,
            address: self.address,
            operation: self.operation,
            trail: Some(&self.trail),
        };
        let checker = Checker::new(&self.tree, &*self.authorizer, actor);
        let result = match &mut self.task {
            Task::Remove(walker) => walker.run(&checker, &mut { STEP }).map(|is_done| {
                is_done.then(|| TaskResult::Removable {
                    top: walker.top,
                    relocation: walker.removal.relocation.clone(),
                })
            }),
            Task::Skip(gap) => Ok(gap.skip(&self.tree, STEP).then(|| TaskResult::Skipped {
                after: gap.after.clone(),
            })),
            Task::Count(count) => {
                let (key, shown) = (count.key, count.run(&self.tree, STEP));
                Ok(shown.map(|shown| TaskResult::Counted { key, shown }))
            }
            Task::Space(walk) => Ok(walk.run(&checker, STEP).map(TaskResult::Space)),
            Task::Summary(walk) => walk
                .run(&checker, STEP)
                .map(|it| it.map(TaskResult::Summary)),
        };
        result.transpose()
    }
}
