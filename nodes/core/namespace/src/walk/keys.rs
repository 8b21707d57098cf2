//! Lists a subtree as S3 lists a bucket: in key order, one bounded page at a time.
//!
//! The only state between pages is a string, below which all keys have been dealt with. Every step
//! raises it, so a page can end anywhere, and the tree may change freely before the next one.

mod order;
#[cfg(test)]
mod tests;

use crate::access::Checker;
use crate::access::authorizer::{EXECUTE, READ};
use crate::path::inherited::Inherited;
use crate::path::status::{add_digest, status_in};
use crate::path::{LOOKUP_LEN_MAX, Resolved, too_long};
use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::Fault;
use hadal_proto::client::PATH_DEPTH_MAX;
use hadal_proto::key::{KeyListing, KeyQuery, ListedKey, shown_name};
use hadal_proto::staging::DirectoryKind;
use hadal_proto::trash;
use order::{BYTES_PER_VISIT, Scan, successor};

/// Adding up the lengths of this many blocks costs as much as visiting an inode.
const BLOCKS_PER_VISIT: usize = 16;
/// The most inodes that are visited to learn whether a common prefix has a key.
const SEARCH_VISITS_MAX: u64 = 10_000;

/// Returns a prefix up to and including its last slash. All matching keys are in that directory.
pub fn directory_of(prefix: &str) -> &str {
    prefix.trim_end_matches(|it| it != '/')
}

/// Returns whether an inode has a key of its own.
pub fn is_object(tree: &Tree, entry: Entry<'_>, snapshot: Option<&Snapshot>) -> bool {
    match entry.inode.extras().directory {
        DirectoryKind::Marker => true,
        DirectoryKind::Retained => false,
        DirectoryKind::Ordinary | DirectoryKind::Implicit => {
            listed_children(tree, entry, snapshot) == 0
        }
    }
}

/// Returns the number of a directory's entries that listings visit.
pub fn listed_children(tree: &Tree, directory: Entry<'_>, snapshot: Option<&Snapshot>) -> usize {
    let has_trash = directory.inode.extras().zone_key.is_some()
        && tree
            .child_in(directory.id, trash::ROOT_NAME, snapshot)
            .is_some_and(|it| is_zone_trash(directory, it));
    directory.inode.child_count() - usize::from(has_trash)
}

/// A zone's trash holds other users' private directories, which would fail every listing.
fn is_zone_trash(parent: Entry<'_>, entry: Entry<'_>) -> bool {
    entry.inode.is_dir()
        && entry.is_named(trash::ROOT_NAME)
        && parent.inode.extras().zone_key.is_some()
}

/// Returns `false` if a bounded search shows that nothing below a directory has a key. Adds the
/// visited inodes to `cost`. Without retained directories, the first leaf ends the search.
pub fn may_hold_keys<'a>(
    tree: &'a Tree,
    directory: Entry<'a>,
    snapshot: Option<&'a Snapshot>,
    cost: &mut u64,
) -> bool {
    let open = |it: Entry<'a>| (it, tree.names_in(it.id, "", snapshot));
    let (mut stack, limit) = (vec![open(directory)], *cost + SEARCH_VISITS_MAX);
    while let Some((parent, names)) = stack.last_mut() {
        let Some((_, child)) = names.next() else {
            stack.pop();
            continue;
        };
        *cost += 1;
        let child = child.filter(|it| !is_zone_trash(*parent, *it));
        if *cost > limit || child.is_some_and(|it| is_object(tree, it, snapshot)) {
            return true;
        }
        stack.extend(child.map(open));
    }
    false
}

/// Lists one page. `start` is the [directory of](directory_of) the query's prefix, which the caller
/// must be allowed to list. The work is deducted from `budget`, in units of visited inodes.
///
/// # Errors
/// Fails on reaching a directory that the caller may not list. If it were skipped, a tool that
/// mirrors the listing would delete its copies of the files there.
pub fn list_keys<'a>(
    checker: Checker<'a>,
    start: &Resolved<'a>,
    query: &'a KeyQuery,
    budget: &mut u64,
) -> Result<KeyListing, Fault> {
    let first = (&query.prefix)
        .max(&query.start_after)
        .max(&query.resume_at);
    let mut lister = Lister {
        checker,
        snapshot: start.snapshot(),
        query,
        position: Some(first.clone()),
        stack: Vec::new(),
        entries: Vec::new(),
        cost: 0,
    };
    lister.enter(
        directory_of(&query.prefix).into(),
        start.last(),
        Inherited::at(start),
    );
    loop {
        lister.position.take_if(|it| !it.starts_with(&query.prefix));
        let cost = core::mem::take(&mut lister.cost);
        // Finding the way back to the first key is free, so that every page makes progress.
        let has_moved = lister.position.as_ref() != Some(first);
        if has_moved {
            *budget = budget.saturating_sub(cost);
        }
        let is_full = lister.entries.len() >= query.limit as usize || *budget == 0;
        if lister.position.is_none() || is_full && has_moved {
            return Ok(KeyListing {
                entries: lister.entries,
                next: lister.position,
            });
        }
        lister.step()?;
    }
}

/// A directory that the position is in.
struct Frame<'a> {
    /// The directory's key, which is empty or ends with a slash.
    key: String,
    scan: Scan<'a>,
    inherited: Inherited<'a>,
    /// The steps left in the current batch, last one first.
    pending: Vec<Step<'a>>,
}

enum Step<'a> {
    /// The key is relative. In a deep tree, a batch of full keys per level could take gigabytes.
    Visit(String, Entry<'a>),
    Advance(Option<String>),
}

struct Lister<'a> {
    checker: Checker<'a>,
    snapshot: Option<&'a Snapshot>,
    query: &'a KeyQuery,
    /// The lowest key that may still be listed, or `None` at the end.
    position: Option<String>,
    stack: Vec<Frame<'a>>,
    entries: Vec<ListedKey>,
    /// The work of the current step.
    cost: u64,
}

impl<'a> Frame<'a> {
    /// Queues the next batch, and returns what that cost.
    fn refill(&mut self, position: &str) -> u64 {
        let batch = self.scan.batch_from(&position[self.key.len()..]);
        let is_trash = |it: &Entry<'_>| is_zone_trash(self.scan.directory, *it);
        let with_key = |entry: Entry<'a>| {
            let slash = if entry.inode.is_dir() { "/" } else { "" };
            ([&*shown_name(entry.name()), slash].concat(), entry)
        };
        let entries = batch.entries.into_iter().filter(|it| !is_trash(it));
        let mut entries: Vec<_> = entries.map(with_key).collect();
        entries.sort_unstable_by(|a, b| b.0.cmp(&a.0));
        let copied = self.key.len() / BYTES_PER_VISIT;
        self.pending.push(Step::Advance(match batch.next {
            Some(next) => Some(format!("{}{next}", self.key)),
            None => successor(&self.key),
        }));
        let visits = entries
            .into_iter()
            .map(|(key, entry)| Step::Visit(key, entry));
        self.pending.extend(visits);
        core::mem::take(&mut self.scan.cost) + copied as u64
    }
}

impl<'a> Lister<'a> {
    fn step(&mut self) -> Result<(), Fault> {
        let position = self.position.as_deref().expect("the listing has not ended");
        let frame = self.stack.last_mut().expect("the position has the prefix");
        self.cost += 1;
        if !position.starts_with(&frame.key) {
            self.stack.pop();
            return Ok(());
        }
        let above = frame.inherited;
        match frame.pending.pop() {
            None => self.cost += frame.refill(position),
            Some(Step::Advance(next)) => {
                if next.as_deref().is_none_or(|it| it > position) {
                    self.position = next;
                }
            }
            Some(Step::Visit(key, entry)) => {
                let position = &position[frame.key.len()..];
                if key.as_str() >= position || entry.inode.is_dir() && position.starts_with(&key) {
                    let key = [frame.key.as_str(), &key].concat();
                    self.cost += (key.len() / BYTES_PER_VISIT) as u64;
                    self.visit(key, entry, above)?;
                }
            }
        }
        Ok(())
    }

    /// Deals with an entry that is at or after the position, or that contains it.
    fn visit(
        &mut self,
        mut key: String,
        entry: Entry<'a>,
        above: Inherited<'a>,
    ) -> Result<(), Fault> {
        let KeyQuery {
            prefix,
            delimiter,
            start_after,
            ..
        } = self.query;
        let Some(rest) = key.strip_prefix(prefix.as_str()) else {
            self.position = None;
            return Ok(());
        };
        // Renames can build such a tree. The next page would take too long to find its place.
        if key.len() >= LOOKUP_LEN_MAX || self.stack.len() > PATH_DEPTH_MAX {
            return Err(too_long("listKeys"));
        }
        if (1..=rest.len()).contains(&delimiter.len())
            && let Some(at) = rest.find(delimiter.as_str())
        {
            let (tree, snapshot) = (self.checker.tree, self.snapshot);
            if !is_object(tree, entry, snapshot)
                && !may_hold_keys(tree, entry, snapshot, &mut self.cost)
            {
                self.position = successor(&key);
                return Ok(());
            }
            key.truncate(prefix.len() + at + delimiter.len());
            self.position = successor(&key);
            if key > *start_after {
                self.entries.push(ListedKey { key, status: None });
            }
        } else if entry.inode.is_dir() {
            self.cost += self.checker.path_cost(entry.id);
            self.checker
                .require_access_in(entry.id, self.snapshot, READ | EXECUTE)?;
            self.enter(key, entry, above.passed_to(entry));
        } else {
            self.pass(key, Some(entry), above);
        }
        Ok(())
    }

    fn enter(&mut self, key: String, directory: Entry<'a>, inherited: Inherited<'a>) {
        if self.position.as_ref().is_some_and(|it| *it <= key) {
            let listed =
                is_object(self.checker.tree, directory, self.snapshot).then_some(directory);
            self.pass(key.clone(), listed, inherited);
        }
        self.stack.push(Frame {
            key,
            scan: Scan::new(self.checker.tree, directory, self.snapshot),
            inherited,
            pending: Vec::new(),
        });
    }

    /// Moves the position just past `key`, and lists `entry` under it.
    fn pass(&mut self, key: String, entry: Option<Entry<'a>>, above: Inherited<'a>) {
        let position = self.position.get_or_insert_default();
        position.clone_from(&key);
        position.push('\0');
        if let Some(entry) = entry.filter(|_| key > self.query.start_after) {
            let blocks = entry.inode.file().map_or(0, |it| it.blocks.len());
            self.cost += (blocks / BLOCKS_PER_VISIT) as u64;
            let mut status = status_in(self.checker.tree, entry, self.snapshot, above);
            if entry.inode.digest().is_some() {
                self.cost += self.checker.path_cost(entry.id);
            }
            if self.checker.sees_digest(entry, self.snapshot) {
                add_digest(&mut status, entry.inode);
            }
            let status = Some(status);
            self.entries.push(ListedKey { key, status });
        }
    }
}
