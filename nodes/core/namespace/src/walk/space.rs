//! Ranks a directory's entries by the space or the files in them.
//!
//! As in a [content summary](super::summary), the totals come from the usage counters, and the walk
//! descends only where it has to check permissions. The totals never reflect anything in a
//! directory that the caller may not list.

use super::summary::is_listable_throughout;
use crate::access::Checker;
use crate::access::authorizer::{EXECUTE, READ};
use crate::inode::children::Position;
use crate::path::Resolved;
use crate::tree::{Entry, Tree};
use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use core::mem::take;
use hadal_proto::usage::{SpaceEntry, SpaceOrder, SpaceTotals, SpaceUsage};
use hadal_proto::{Fault, FaultClass, trash};
use hadal_types::InodeId;

/// The maximum number of entries that are reported by name.
const ENTRIES_MAX: usize = 100;

/// Where an inode is relative to the trash roots, `/user/NAME/.Trash`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TrashRoute {
    Root,
    Homes,
    Home,
    Trash,
    Elsewhere,
}

impl TrashRoute {
    fn child(self, entry: Entry<'_>) -> Self {
        match self {
            Self::Trash => Self::Trash,
            _ if !entry.inode.is_dir() => Self::Elsewhere,
            Self::Root if entry.name() == &trash::HOMES[1..] => Self::Homes,
            Self::Homes => Self::Home,
            Self::Home if entry.name() == trash::ROOT_NAME => Self::Trash,
            _ => Self::Elsewhere,
        }
    }
}

/// A directory whose entries are being visited.
struct Cursor {
    directory: InodeId,
    route: TrashRoute,
    next: Position,
    /// The sum of the entries that are finished.
    sum: SpaceTotals,
}

impl Cursor {
    fn new(directory: InodeId, route: TrashRoute) -> Self {
        Self {
            directory,
            route,
            next: Position::default(),
            sum: SpaceTotals::default(),
        }
    }
}

/// A ranking in progress.
pub struct SpaceWalk {
    order: SpaceOrder,
    /// The directories from the top to the current one. Never empty.
    stack: Vec<Cursor>,
    usage: SpaceUsage,
    /// The inodes and blocks visited so far.
    work: u64,
    work_max: u64,
    /// The value of `work` at which the walk gives up on the top's current entry.
    entry_work_max: u64,
    /// The number of entries that it gave up on. They are ranked by what it had counted.
    unfinished: u64,
}

impl SpaceWalk {
    /// Starts a walk that stops early after `work_max` inodes and blocks. The tree's usage counters
    /// must be up to date.
    ///
    /// # Errors
    /// Fails if the path is in a snapshot, or is not a directory that the caller may list.
    pub fn new(
        checker: &Checker<'_>,
        path: &Resolved<'_>,
        order: SpaceOrder,
        work_max: u64,
    ) -> Result<Self, Fault> {
        if path.is_in_snapshots() {
            let message = format!(
                "GetSpaceUsage is not supported for {path}: a snapshot's space is charged to the \
                 directory that it was taken of"
            );
            return Err(Fault::new(FaultClass::Unsupported, message));
        }
        let top = path.require_directory()?;
        checker.require_access(top, READ | EXECUTE)?;
        let below_root = path.entries[1..].iter().copied();
        let route = below_root.fold(TrashRoute::Root, TrashRoute::child);
        Ok(Self {
            order,
            stack: alloc::vec![Cursor::new(top.id, route)],
            usage: SpaceUsage {
                space_quota: top.inode.extras().quota_or_unlimited().space,
                unvisited: top.inode.child_count() as u64,
                ..SpaceUsage::default()
            },
            work: 0,
            work_max,
            entry_work_max: 0,
            unfinished: 0,
        })
    }

    /// Visits about `budget` inodes and blocks, and returns the result once the walk has finished.
    /// The tree must not change between calls.
    pub fn run(&mut self, checker: &Checker<'_>, budget: u64) -> Option<Box<SpaceUsage>> {
        let (tree, pause_at) = (checker.tree, self.work.saturating_add(budget));
        loop {
            if self.stack.len() == 1 {
                if self.usage.unvisited == 0 || self.work >= self.work_max {
                    return Some(self.finish(checker));
                }
                // Leave half of the remaining work for the later entries.
                self.entry_work_max = self.work.midpoint(self.work_max);
            } else if self.work >= self.entry_work_max {
                self.abandon_entry(checker);
                continue;
            }
            if self.work >= pause_at {
                return None;
            }
            let cursor = self.stack.last_mut().expect("the top has entries left");
            let (directory, route) = (tree.expect(cursor.directory), cursor.route);
            let children = directory.inode.children();
            if let Some((id, next)) = children.and_then(|it| it.step(cursor.next)) {
                cursor.next = next;
                let entry = tree.expect(InodeId(id));
                self.visit(checker, entry, route.child(entry));
                continue;
            }
            let mut totals = cursor.sum;
            self.stack.pop();
            // The sum of the entries lacks the former entries that snapshots retain.
            if totals.denied == 0 {
                totals = self.count(tree, directory, route, totals.in_trash);
            }
            self.add(directory, totals);
        }
    }

    /// Ranks the top's current entry without finishing it, so that the caller can still drill down.
    fn abandon_entry(&mut self, checker: &Checker<'_>) {
        let (entry, route) = (
            checker.tree.expect(self.stack[1].directory),
            self.stack[1].route,
        );
        let mut totals = SpaceTotals::default();
        self.stack.drain(1..).for_each(|it| totals += it.sum);
        if is_listable_throughout(checker, entry) {
            totals = self.count(checker.tree, entry, route, totals.in_trash);
        }
        self.unfinished += 1;
        self.add(entry, totals);
    }

    fn finish(&mut self, checker: &Checker<'_>) -> Box<SpaceUsage> {
        let tree = checker.tree;
        self.usage.unvisited += self.unfinished;
        let Cursor {
            directory,
            route,
            sum,
            ..
        } = self.stack[0];
        let top = tree.expect(directory);
        let is_checked = sum.denied == 0 && self.usage.unvisited == 0;
        self.usage.is_partial = !is_checked && !is_listable_throughout(checker, top);
        self.usage.totals = match self.usage.is_partial {
            true => sum,
            false => self.count(tree, top, route, sum.in_trash),
        };
        Box::new(take(&mut self.usage))
    }

    fn visit(&mut self, checker: &Checker<'_>, entry: Entry<'_>, route: TrashRoute) {
        let tree = checker.tree;
        if entry.inode.is_dir() {
            self.work += 1 + checker.path_cost(entry.id);
            if checker.require_access(entry, READ | EXECUTE).is_err() {
                return self.add(
                    entry,
                    SpaceTotals {
                        denied: 1,
                        ..SpaceTotals::default()
                    },
                );
            }
            // No counter covers the trash of all users, so each home needs a visit.
            if route == TrashRoute::Homes || !is_listable_throughout(checker, entry) {
                return self.stack.push(Cursor::new(entry.id, route));
            }
        }
        let mut in_trash = 0;
        if route == TrashRoute::Home
            && let Some(root) = tree.child(entry.inode, trash::ROOT_NAME)
        {
            in_trash = self.count(tree, root, route.child(root), 0).in_trash;
        }
        let totals = self.count(tree, entry, route, in_trash);
        self.add(entry, totals);
    }

    /// Returns the totals of a subtree in which the caller may list everything. `trash_below` is the
    /// space of the trash roots that it contains.
    fn count(
        &mut self,
        tree: &Tree,
        top: Entry<'_>,
        route: TrashRoute,
        trash_below: u64,
    ) -> SpaceTotals {
        self.work += tree.cost_of_usage(top);
        let usage = tree.flushed_usage(top.id);
        let space = usage.total().space();
        SpaceTotals {
            files: usage.live.files,
            small_files: usage.small_files,
            length: usage.live.length,
            space,
            in_snapshots: usage.retained.space(),
            in_trash: if route == TrashRoute::Trash {
                space
            } else {
                trash_below
            },
            denied: 0,
        }
    }

    /// Adds a finished entry to its parent, and ranks it if that parent is the top.
    fn add(&mut self, entry: Entry<'_>, totals: SpaceTotals) {
        self.stack.last_mut().expect("the top is never popped").sum += totals;
        if self.stack.len() > 1 {
            return;
        }
        let (usage, order) = (&mut self.usage, self.order);
        usage.unvisited -= 1;
        let own = rank(order, &totals);
        let at = usage
            .largest
            .partition_point(|it| rank(order, &it.totals) >= own);
        let displaced = if at < ENTRIES_MAX {
            let (name, is_dir) = (entry.name().into(), entry.inode.is_dir());
            usage.largest.insert(
                at,
                SpaceEntry {
                    name,
                    is_dir,
                    totals,
                },
            );
            let is_over = usage.largest.len() > ENTRIES_MAX;
            usage.largest.pop_if(|_| is_over).map(|it| it.totals)
        } else {
            Some(totals)
        };
        if let Some(totals) = displaced {
            usage.others += totals;
            usage.other_count += 1;
        }
    }
}

/// Returns the sort key of an entry. Greater keys come first.
fn rank(order: SpaceOrder, totals: &SpaceTotals) -> [u64; 3] {
    let figure = match order {
        SpaceOrder::Space => totals.space,
        SpaceOrder::Files => totals.files,
        SpaceOrder::SmallFiles => totals.small_files,
        SpaceOrder::InSnapshots => totals.in_snapshots,
        SpaceOrder::InTrash => totals.in_trash,
    };
    [figure, totals.space, totals.files]
}
