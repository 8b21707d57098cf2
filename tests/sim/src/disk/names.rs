//! The directory tree: the names that programs see, the names on the medium, and the changes that
//! have not been synced yet.

use super::inode::Decision;
use crate::rng::Rng;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

/// What a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Entry {
    Dir,
    File(u64),
}

/// Maps paths to entries. The keys are strings, because comparing paths component by component
/// would dominate the cost of a lookup.
type Tree = BTreeMap<String, Entry>;

/// A directory change that is not yet durable. A crash either keeps or loses the whole change.
#[derive(Clone, Debug)]
struct Change {
    updates: Vec<(String, Option<Entry>)>,
}

/// Converts a path to a tree key.
fn text(path: &Path) -> &str {
    path.to_str().expect("simulated paths are valid UTF-8")
}

/// Returns the directory that contains `name`, or `None` for the root.
fn parent(name: &str) -> Option<&str> {
    match name.rsplit_once('/')? {
        ("", "") => None,
        ("", _) => Some("/"),
        (parent, _) => Some(parent),
    }
}

impl Change {
    fn touches(&self, directory: &str) -> bool {
        self.updates
            .iter()
            .any(|(name, _)| parent(name) == Some(directory))
    }

    fn apply(&self, tree: &mut Tree) {
        for (name, entry) in &self.updates {
            match entry {
                Some(entry) => tree.insert(name.clone(), *entry),
                None => tree.remove(name),
            };
        }
    }
}

/// All the names on a disk. Paths are absolute and normalized.
#[derive(Clone, Default, Debug)]
pub(crate) struct Names {
    live: Tree,
    durable: Tree,
    unsynced: Vec<Change>,
    /// Increases whenever the visible names change.
    version: u64,
}

/// Once there are more unsynced changes than this, the file system commits the older half without
/// waiting for a sync.
const COMMIT_CHANGES: usize = 512;

/// Normalizes a path by resolving `.` and `..`.
pub(crate) fn clean(path: &Path) -> Cow<'_, Path> {
    let names = text(path).strip_prefix('/');
    let is_plain = |name: &str| !matches!(name, "" | "." | "..");
    if names.is_some_and(|names| names.split('/').all(is_plain)) {
        return Cow::Borrowed(path);
    }
    let mut out = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::Normal(name) => out.push(name),
            Component::ParentDir => {
                out.pop();
            }
            Component::CurDir | Component::RootDir | Component::Prefix(_) => {}
        }
    }
    Cow::Owned(out)
}

impl Names {
    pub(crate) fn get(&self, path: &Path) -> Option<Entry> {
        if path == Path::new("/") {
            Some(Entry::Dir)
        } else {
            self.live.get(text(path)).copied()
        }
    }

    pub(crate) fn is_dir(&self, path: &Path) -> bool {
        self.get(path) == Some(Entry::Dir)
    }

    /// Returns a directory's immediate children.
    pub(crate) fn children(&self, directory: &Path) -> Vec<(PathBuf, Entry)> {
        self.within(directory)
            .filter(|(name, _)| parent(name) == Some(text(directory)))
            .map(|(name, entry)| (PathBuf::from(name), entry))
            .collect()
    }

    /// Returns all of a directory's descendants in sorted order.
    pub(crate) fn below(&self, directory: &Path) -> Vec<(PathBuf, Entry)> {
        self.within(directory)
            .map(|(name, entry)| (PathBuf::from(name), entry))
            .collect()
    }

    fn within(&self, directory: &Path) -> impl Iterator<Item = (&str, Entry)> {
        let mut start = text(directory).to_owned();
        if !start.ends_with('/') {
            start.push('/');
        }
        self.live
            .range(start.clone()..)
            .take_while(move |(name, _)| name.starts_with(&start))
            .map(|(name, entry)| (name.as_str(), *entry))
    }

    /// Changes several names atomically. The change is only durable after [`Names::sync_dir`].
    pub(crate) fn change(&mut self, updates: Vec<(PathBuf, Option<Entry>)>) {
        self.version += 1;
        let updates = updates.into_iter();
        let updates = updates.map(|(path, entry)| (text(&path).to_owned(), entry));
        let change = Change {
            updates: updates.collect(),
        };
        change.apply(&mut self.live);
        self.unsynced.push(change);
        if self.unsynced.len() > COMMIT_CHANGES {
            let rest = self.unsynced.split_off(COMMIT_CHANGES / 2);
            for old in std::mem::replace(&mut self.unsynced, rest) {
                old.apply(&mut self.durable);
            }
        }
    }

    /// Returns a counter that increases whenever the visible names change, including on a power
    /// failure.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Creates a directory whose name is immediately durable, as `create_dir_all` guarantees.
    pub(crate) fn create_dir_durably(&mut self, path: &Path) {
        self.change(vec![(path.to_path_buf(), Some(Entry::Dir))]);
        if let Some(parent) = path.parent() {
            self.sync_dir(parent);
        }
    }

    /// Makes a directory's changes durable, along with any older changes that they depend on.
    pub(crate) fn sync_dir(&mut self, directory: &Path) {
        let directory = text(directory);
        let mut names = BTreeSet::new();
        let mut flush = vec![false; self.unsynced.len()];
        for (index, change) in self.unsynced.iter().enumerate().rev() {
            let mut changed_names = change.updates.iter();
            if change.touches(directory)
                || changed_names.any(|(name, _)| names.contains(name.as_str()))
            {
                flush[index] = true;
                names.extend(change.updates.iter().map(|(name, _)| name.as_str()));
            }
        }
        let mut index = 0;
        let durable = &mut self.durable;
        self.unsynced.retain(|change| {
            let flushed = flush[index];
            index += 1;
            if flushed {
                change.apply(durable);
            }
            !flushed
        });
    }

    /// Applies a failed sync. Some changes reach the medium, and the rest never will.
    pub(crate) fn sync_dir_failed(&mut self, directory: &Path, rng: &mut Rng) {
        let directory = text(directory);
        let durable = &mut self.durable;
        self.unsynced.retain(|change| {
            if !change.touches(directory) {
                return true;
            }
            if rng.chance(1, 2) {
                change.apply(durable);
            }
            false
        });
    }

    /// Returns the number of changes that a power failure could lose.
    pub(crate) fn unsynced_changes(&self) -> usize {
        self.unsynced.len()
    }

    pub(crate) fn power_failure(&mut self, decision: &mut Decision<'_>) {
        self.version += 1;
        let changes = std::mem::take(&mut self.unsynced);
        let kept = decision.kept(changes.len());
        for (change, kept) in changes.into_iter().zip(kept) {
            if kept {
                change.apply(&mut self.durable);
            }
        }
        // A directory's removal can survive the failure while the removal of a file inside it is
        // lost. Recreate such directories, so that every file still has a parent.
        let mut missing = BTreeSet::new();
        for name in self.durable.keys() {
            let mut ancestor = parent(name);
            while let Some(directory) = ancestor.filter(|directory| *directory != "/") {
                if !self.durable.contains_key(directory) {
                    missing.insert(directory.to_owned());
                }
                ancestor = parent(directory);
            }
        }
        self.durable
            .extend(missing.into_iter().map(|name| (name, Entry::Dir)));
        self.live = self.durable.clone();
    }

    /// Returns every file that is referenced by a visible name, a durable name or an unsynced
    /// change.
    pub(crate) fn referenced(&self) -> BTreeSet<u64> {
        let entries = self.live.values().chain(self.durable.values()).copied();
        let unsynced = self
            .unsynced
            .iter()
            .flat_map(|change| change.updates.iter().filter_map(|(_, entry)| *entry));
        entries
            .chain(unsynced)
            .filter_map(|entry| match entry {
                Entry::File(inode) => Some(inode),
                Entry::Dir => None,
            })
            .collect()
    }

    /// Returns the path and inode of every file that is visible to programs.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&Path, u64)> {
        self.live.iter().filter_map(|(name, entry)| match entry {
            Entry::File(inode) => Some((Path::new(name.as_str()), *inode)),
            Entry::Dir => None,
        })
    }

    /// Returns a copy of the tree that contains only durable names.
    pub(crate) fn durable_only(&self) -> Self {
        Self {
            live: self.durable.clone(),
            durable: self.durable.clone(),
            unsynced: Vec::new(),
            version: self.version,
        }
    }
}
