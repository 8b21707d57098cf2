//! Visits everything below a directory: counts it, and checks whether a caller may use all of it. A [`Walker`] can stop
//! at any point and go on later, on the same tree or on a clone of it.

use crate::ancestors::Whereabouts;
use crate::caller::Caller;
use crate::children::Place;
use crate::inode::{FileRef, STICKY};
use crate::permission::{Checker, WRITE};
use crate::tree::{Entry, Tree};
use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_proto::Fault;
use hadal_proto::client::ContentSummary;
use hadal_types::{BlockId, InodeId};

/// What the caller must be allowed to do with every directory.
#[derive(Clone, Copy)]
pub(crate) struct Rights {
    /// Permission bits.
    pub(crate) access: u16,
    /// Empty directories need no rights.
    pub(crate) ignore_empty: bool,
}

/// An inode to visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Visit {
    pub(crate) inode: InodeId,
    /// Together with everything below it.
    pub(crate) deep: bool,
}

/// A directory whose entries are being visited.
struct Cursor {
    directory: InodeId,
    next: Place,
    deep: bool,
    /// Its sticky bit applies to the caller.
    sticky: bool,
}

/// A walk over everything below an inode, or over parts of that.
pub(crate) struct Walker {
    top: InodeId,
    /// `None` if permissions do not apply to the caller.
    rights: Option<Rights>,
    todo: Vec<Visit>,
    /// The directories from the top down to the current one.
    path: Vec<Cursor>,
    tally: Tally,
}

impl Walker {
    /// A walk over `top` and everything below it.
    pub(crate) fn new(top: InodeId, rights: Option<Rights>) -> Self {
        let visit = Visit {
            inode: top,
            deep: true,
        };
        Self::again(top, rights, alloc::vec![visit])
    }

    /// A walk over what changed below `top` since the last one. What was moved out of `top` is skipped.
    pub(crate) fn again(top: InodeId, rights: Option<Rights>, todo: Vec<Visit>) -> Self {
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
                    // HDFS gives the root a quota that is never reached, and `count -q` shows it.
                    quota: (top == InodeId::ROOT).then_some(i64::MAX as u64),
                    space_quota: None,
                },
            },
        }
    }

    /// The top of the walk.
    pub(crate) fn top(&self) -> InodeId {
        self.top
    }

    /// What was counted.
    pub(crate) fn into_tally(self) -> Tally {
        self.tally
    }

    /// Goes on until everything is visited (`true`) or `budget` is used up. An inode costs one, and so does each of its
    /// blocks. Every call must get the same state of the tree.
    ///
    /// # Errors
    /// The first thing found that the caller may not use.
    pub(crate) fn run(&mut self, checker: &Checker<'_>, budget: &mut u64) -> Result<bool, Fault> {
        let tree = checker.tree;
        loop {
            if *budget == 0 {
                return Ok(self.path.is_empty() && self.todo.is_empty());
            }
            let Some(at) = self.path.last_mut() else {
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
            let directory = tree.get(at.directory).expect("the tree is the same");
            let mut below = None;
            while let Some((id, next)) = directory
                .inode
                .children()
                .filter(|_| *budget > 0)
                .and_then(|children| children.step(at.next))
            {
                at.next = next;
                *budget -= 1;
                if at.sticky {
                    let child = tree.get(InodeId(id)).expect("children exist");
                    checker.sticky(directory, child)?;
                }
                let inode = tree.inode(id).expect("children exist");
                match inode.file() {
                    Some(file) => {
                        *budget = budget.saturating_sub(file.blocks.len() as u64);
                        self.tally.add_file(file);
                    }
                    None if at.deep => {
                        below = Some(InodeId(id));
                        break;
                    }
                    None => {}
                }
            }
            match below {
                Some(id) => {
                    let entry = tree.get(id).expect("children exist");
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
            // A path led to it when it changed. If it is too deep now, a directory above it was renamed since, and the visit of
            // that one covers it.
            if tree.whereabouts(entry.id, self.top) != Whereabouts::Within {
                return Ok(());
            }
            // The change may have filled an empty directory, which needed no rights before.
            if let Some(rights) = self.rights {
                let parent = InodeId(entry.inode.parent());
                let parent = tree.get(parent).expect("parents exist");
                checker.need(parent, rights.access)?;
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
            checker.need(entry, rights.access)?;
        }
        let sticky = self.rights.is_some_and(|rights| is_sticky(entry, rights));
        if !is_empty && (deep || sticky) {
            self.path.push(Cursor {
                directory: entry.id,
                next: Place::default(),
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

/// What a walk has counted.
#[derive(Clone)]
pub(crate) struct Tally {
    summary: ContentSummary,
    /// The last blocks of open files, each with the space that its replicas may still grow by.
    open_blocks: Vec<(BlockId, u64)>,
}

impl Tally {
    fn add_file(&mut self, file: FileRef<'_>) {
        let (length, replication) = (file.blocks.length(), u64::from(file.replication));
        self.summary.files += 1;
        self.summary.length += length;
        self.summary.space_consumed += length * replication;
        if let Some(last) = file.blocks.last().filter(|_| file.is_open) {
            let room = file.block_size.saturating_sub(last.length);
            self.open_blocks.push((last.id, room * replication));
        }
    }

    /// The summary, in which a block that is being written counts with its full size. The tree
    /// alone cannot tell: after an append that starts a new block, an open file ends in a complete one.
    pub(crate) fn into_summary(mut self, blocks: &BlockManager) -> ContentSummary {
        for (block, room) in self.open_blocks {
            if !blocks.is_complete(block) {
                self.summary.space_consumed += room;
            }
        }
        self.summary
    }
}

/// Inodes and blocks visited in one step of a [`TreeWalk`]: few, because other threads may have to wait for the
/// processor until it ends.
const STEP: u64 = 1_000;

/// A [`Walker`] with all that it needs on another thread.
pub(crate) struct TreeWalk {
    pub(crate) tree: Tree,
    pub(crate) caller: Caller,
    pub(crate) walker: Walker,
}

impl TreeWalk {
    /// Goes on with the walk. Returns what it found, once it has ended.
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
