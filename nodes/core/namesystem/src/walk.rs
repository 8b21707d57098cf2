//! Walks a subtree to count its contents and check the caller's permissions on all of it. A
//! [`Walker`] can pause at any point and resume later, on the same tree or on a clone.

use crate::ancestors::Ancestry;
use crate::caller::Caller;
use crate::children::Position;
use crate::inode::{FileRef, STICKY};
use crate::permission::{Checker, WRITE};
use crate::tree::{Entry, Tree};
use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_proto::Fault;
use hadal_proto::client::ContentSummary;
use hadal_types::{BlockId, InodeId};

/// The permissions the caller needs on every directory.
#[derive(Clone, Copy)]
pub(crate) struct Rights {
    /// The required permission bits.
    pub(crate) access: u16,
    /// Whether empty directories are exempt from the check.
    pub(crate) ignore_empty: bool,
}

/// An inode to visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Visit {
    pub(crate) inode: InodeId,
    /// Whether to visit the inode's descendants too.
    pub(crate) deep: bool,
}

/// A directory whose entries are being visited.
struct Cursor {
    directory: InodeId,
    next: Position,
    deep: bool,
    /// Whether the directory's sticky bit applies to the caller.
    sticky: bool,
}

/// A walk over all or part of a subtree.
pub(crate) struct Walker {
    top: InodeId,
    /// `None` if the caller is exempt from permission checks.
    rights: Option<Rights>,
    todo: Vec<Visit>,
    /// The stack of directories from the top of the walk to the current one.
    path: Vec<Cursor>,
    tally: Tally,
}

impl Walker {
    /// Creates a walk over `top` and all its descendants.
    pub(crate) fn new(top: InodeId, rights: Option<Rights>) -> Self {
        let visit = Visit {
            inode: top,
            deep: true,
        };
        Self::with_visits(top, rights, alloc::vec![visit])
    }

    /// Creates a walk over the inodes under `top` that changed since the previous walk. Inodes that
    /// were moved out of `top` are skipped.
    pub(crate) fn with_visits(top: InodeId, rights: Option<Rights>, todo: Vec<Visit>) -> Self {
        Self {
            top,
            rights,
            todo,
            path: Vec::new(),
            tally: Tally {
                open_blocks: Vec::new(),
                summary: ContentSummary {
                    directories: 0,
                    files: 0,
                    length: 0,
                    space_consumed: 0,
                    // HDFS gives the root an effectively unlimited quota, which `count -q`
                    // displays.
                    quota: (top == InodeId::ROOT).then_some(i64::MAX as u64),
                    space_quota: None,
                },
            },
        }
    }

    /// Returns the root of the subtree being walked.
    pub(crate) fn top(&self) -> InodeId {
        self.top
    }

    /// Returns the totals collected by the walk.
    pub(crate) fn into_tally(self) -> Tally {
        self.tally
    }

    /// Continues the walk until it finishes or exhausts `budget`, and returns whether it finished.
    /// Each inode and each block uses one unit of the budget. The tree must not change between
    /// calls.
    ///
    /// # Errors
    /// Returns the first permission error found.
    pub(crate) fn run(&mut self, checker: &Checker<'_>, budget: &mut u64) -> Result<bool, Fault> {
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
            let directory = tree
                .get(cursor.directory)
                .expect("the tree does not change during a walk");
            let mut subdirectory = None;
            while let Some((id, next)) = directory
                .inode
                .children()
                .filter(|_| *budget > 0)
                .and_then(|children| children.step(cursor.next))
            {
                cursor.next = next;
                *budget -= 1;
                if cursor.sticky {
                    let child = tree
                        .get(InodeId(id))
                        .expect("every directory entry has an inode");
                    checker.sticky(directory, child)?;
                }
                let inode = tree.inode(id).expect("every directory entry has an inode");
                match inode.file() {
                    Some(file) => {
                        *budget = budget.saturating_sub(file.blocks.len() as u64);
                        self.tally.add_file(file);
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
                    let entry = tree.get(id).expect("every directory entry has an inode");
                    self.enter(checker, entry, true)?;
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
            // Skip an inode that is outside the subtree or too deep to locate. A deep inode was
            // reachable by path when it changed, so one of its ancestors must have been renamed
            // since then. The inode will be checked when the walk visits that ancestor's subtree.
            if tree.ancestry(entry.id, self.top) != Ancestry::Within {
                return Ok(());
            }
            // Check the parent too. Empty directories are exempt from the check, and the parent may
            // have been empty before this change.
            if let Some(rights) = self.rights {
                let parent = InodeId(entry.inode.parent());
                let parent = tree.get(parent).expect("the parent exists");
                checker.require_access(parent, rights.access)?;
                if is_sticky(parent, rights) {
                    checker.sticky(parent, entry)?;
                }
            }
        }
        self.enter(checker, entry, visit.deep)
    }

    fn enter(&mut self, checker: &Checker<'_>, entry: Entry<'_>, deep: bool) -> Result<(), Fault> {
        if let Some(file) = entry.inode.file() {
            self.tally.add_file(file);
            return Ok(());
        }
        self.tally.summary.directories += 1;
        let is_empty = entry.inode.child_count() == 0;
        if let Some(rights) = self.rights
            && !(is_empty && rights.ignore_empty)
        {
            checker.require_access(entry, rights.access)?;
        }
        let sticky = self.rights.is_some_and(|rights| is_sticky(entry, rights));
        if !is_empty && (deep || sticky) {
            self.path.push(Cursor {
                directory: entry.id,
                next: Position::default(),
                deep,
                sticky,
            });
        }
        Ok(())
    }
}

fn is_sticky(directory: Entry<'_>, rights: Rights) -> bool {
    rights.access & WRITE != 0 && directory.inode.permission() & STICKY != 0
}

/// The totals collected by a walk.
#[derive(Clone)]
pub(crate) struct Tally {
    summary: ContentSummary,
    /// The last block of each open file, and the additional space its replicas could still use.
    open_blocks: Vec<(BlockId, u64)>,
}

impl Tally {
    fn add_file(&mut self, file: FileRef<'_>) {
        let (length, replication) = (file.blocks.length(), u64::from(file.replication));
        self.summary.files += 1;
        self.summary.length += length;
        self.summary.space_consumed += length * replication;
        if let Some(last) = file.blocks.last().filter(|_| file.is_open) {
            let unused_bytes = file.block_size.saturating_sub(last.length);
            self.open_blocks.push((last.id, unused_bytes * replication));
        }
    }

    /// Returns the content summary, counting each block under construction at its full size. The
    /// block manager is needed to identify those blocks, because an open file's last block is not
    /// always under construction. After an append that starts a new block, the last block is still
    /// complete.
    pub(crate) fn into_summary(mut self, blocks: &BlockManager) -> ContentSummary {
        for (block, unused_bytes) in self.open_blocks {
            if !blocks.is_complete(block) {
                self.summary.space_consumed += unused_bytes;
            }
        }
        self.summary
    }
}

/// Number of inodes and blocks visited in one step of a [`TreeWalk`]. Steps are short because other
/// threads may be waiting for the CPU.
const STEP: u64 = 1_000;

/// A [`Walker`] bundled with everything it needs to run on another thread.
pub(crate) struct TreeWalk {
    pub(crate) tree: Tree,
    pub(crate) caller: Caller,
    pub(crate) walker: Walker,
}

impl TreeWalk {
    /// Runs one step of the walk. Returns the result once the walk has finished.
    pub(crate) fn step(&mut self) -> Option<Result<Tally, Fault>> {
        let checker = Checker {
            tree: &self.tree,
            caller: &self.caller,
            enabled: true,
        };
        match self.walker.run(&checker, &mut { STEP }) {
            Ok(false) => None,
            Ok(true) => Some(Ok(self.walker.tally.clone())),
            Err(fault) => Some(Err(fault)),
        }
    }
}
