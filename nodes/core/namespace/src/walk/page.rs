//! Visits the files of a subtree in pages of bounded cost.

use crate::path::names;
use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::{PATH_DEPTH_MAX, PATH_LEN_MAX};
use hadal_types::InodeId;

/// Deleted entries can share a name, so a cursor identifies them by this prefix and their inode ID.
/// No valid name contains it.
const DELETED: char = ':';
/// The entries of a deleted directory get this prefix and their inode ID. Their names are visible
/// only in snapshots, whose permissions may not allow the caller to list them.
const HIDDEN: &str = "::";

/// Which entries of each directory to visit.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum Scope<'a> {
    Live,
    /// The live entries, followed by the deleted ones that snapshots still hold.
    WithDeleted,
    Snapshot(&'a Snapshot),
}

fn deleted_id(component: &str) -> Option<InodeId> {
    component.strip_prefix(DELETED)?.parse().ok().map(InodeId)
}

/// Returns whether a component identifies a deleted entry or something below one.
fn is_id(component: &str) -> bool {
    component.starts_with(DELETED)
}

/// Translates a component inside a deleted directory to its ordinary form. Anything but the ID of
/// an entry yields `None`, so that callers cannot have names of their choice compared with hidden
/// ones. If the entry has been reclaimed, the directory is therefore visited again.
fn unhide<'a>(tree: &'a Tree, directory: InodeId, component: &'a str) -> Option<&'a str> {
    if deleted_id(component).is_some() {
        return Some(component);
    }
    let id = InodeId(component.strip_prefix(HIDDEN)?.parse().ok()?);
    let name = tree.get(id)?.name();
    (tree.child_in(directory, name, None)?.id == id).then_some(name)
}

impl<'a> Scope<'a> {
    fn snapshot(self) -> Option<&'a Snapshot> {
        match self {
            Self::Snapshot(snapshot) => Some(snapshot),
            Self::Live | Self::WithDeleted => None,
        }
    }

    fn deleted(
        self,
        tree: &'a Tree,
        directory: InodeId,
        from: InodeId,
    ) -> impl Iterator<Item = Entry<'a>> {
        let ids =
            matches!(self, Self::WithDeleted).then(|| tree.retained_children_from(directory, from));
        ids.into_iter().flatten().map(|id| tree.expect(id))
    }

    /// Looks up one component of a cursor.
    fn child(self, tree: &'a Tree, directory: InodeId, component: &str) -> Option<Entry<'a>> {
        match deleted_id(component) {
            Some(id) => self
                .deleted(tree, directory, id)
                .next()
                .filter(|it| it.id == id),
            None => tree.child_in(directory, component, self.snapshot()),
        }
    }

    /// Like [`Tree::names_in`], but takes and yields components of a cursor.
    fn children_after(
        self,
        tree: &'a Tree,
        directory: InodeId,
        after: &'a str,
        hides_names: bool,
    ) -> impl Iterator<Item = (Cow<'a, str>, Option<Entry<'a>>)> {
        let last = deleted_id(after);
        let named = last
            .is_none()
            .then(|| tree.names_in(directory, after, self.snapshot()));
        let named = named
            .into_iter()
            .flatten()
            .map(move |(name, entry)| match entry {
                Some(it) if hides_names => (format!("{HIDDEN}{}", it.id.0).into(), entry),
                _ => (name.into(), entry),
            });
        let from = InodeId(last.map_or(0, |id| id.0.saturating_add(1)));
        let deleted = self.deleted(tree, directory, from);
        named.chain(deleted.map(|it| (format!("{DELETED}{}", it.id.0).into(), Some(it))))
    }
}

/// Some of the files under a directory, in depth-first order.
#[derive(Default)]
pub struct FilePage {
    /// Only the files that the caller chose to include.
    pub files: Vec<InodeId>,
    /// The relative path of the last inode visited, unless the subtree is finished. Unlike a
    /// position, a path remains valid however the tree changes.
    pub next: Option<String>,
    /// How much of the budget was used.
    pub visited: u64,
}

impl FilePage {
    /// Visits about `budget` inodes and blocks after the cursor `start_after`. Skips every file and
    /// subtree for which `include` returns `false`.
    pub fn read<'a, E>(
        tree: &'a Tree,
        top: Entry<'a>,
        scope: Scope<'a>,
        start_after: &'a str,
        budget: u64,
        include: impl Fn(Entry<'a>) -> Result<bool, E>,
    ) -> Result<Self, E> {
        let mut page = Self::default();
        if !top.inode.is_dir() {
            page.files.extend(include(top)?.then_some(top.id));
            return Ok(page);
        }
        // For each directory on the current path: the last name visited, and the remaining entries.
        let mut levels: Vec<(Cow<'_, str>, _)> = Vec::new();
        let (mut cursor, mut directory) = (names(start_after), Some(top));
        loop {
            while let Some(entry) = directory.take()
                && can_descend(&levels)
                && include(entry)?
            {
                let hides_names = levels.last().is_some_and(|(it, _)| is_id(it));
                let component = cursor.next();
                let name = match component {
                    Some(it) if hides_names => unhide(tree, entry.id, it),
                    _ => component,
                };
                levels.push((
                    Cow::from(component.unwrap_or("")),
                    scope.children_after(tree, entry.id, name.unwrap_or(""), hides_names),
                ));
                let child = name.and_then(|name| scope.child(tree, entry.id, name));
                directory = child.filter(|it| it.inode.is_dir());
            }
            // If the cursor led into a directory that is gone, ignore its remaining components.
            cursor = names("");
            let Some((last_name, entries)) = levels.last_mut() else {
                return Ok(page);
            };
            let Some((name, entry)) = entries.next() else {
                levels.pop();
                continue;
            };
            *last_name = name;
            page.visited += entry.map_or(1, |it| tree.cost_with_ancestors(it.id));
            if let Some(entry) = entry
                && let Some(file) = entry.inode.file()
            {
                page.visited += file.blocks.len() as u64;
                page.files.extend(include(entry)?.then_some(entry.id));
            } else {
                directory = entry;
            }
            if page.visited >= budget {
                let path: Vec<&str> = levels.iter().map(|(name, _)| &**name).collect();
                page.next = Some(path.join("/"));
                return Ok(page);
            }
        }
    }
}

/// Renames can put files beyond the reach of any valid path. Leaving them out bounds the cursor.
fn can_descend<T>(levels: &[(Cow<'_, str>, T)]) -> bool {
    // An ID counts as the shortest name, so that it cannot put a valid path out of reach.
    let lengths = levels.iter().map(|(name, _)| {
        if is_id(name) {
            2
        } else {
            1 + name.encode_utf16().count()
        }
    });
    levels.len() < PATH_DEPTH_MAX && lengths.sum::<usize>() < PATH_LEN_MAX
}
