//! Reads one directory in key order, without sorting all of it.
//!
//! Directory order differs from key order in three ways: non-ASCII characters come first, a colon
//! is stored as one of them, and a directory's name lacks its trailing slash. In both orders,
//! however, the names with a given prefix are adjacent. We therefore treat the directory as a trie.
//! Binary searches find the next branch in key order, and a branch with few names is sorted.

use crate::tree::snapshot::Snapshot;
use crate::tree::{Entry, Tree};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use hadal_proto::key::{STORED_COLON, stored_name};
use hadal_types::Planted;

/// The most names that are sorted at once. Tests use a tiny value to exercise the searches.
const BATCH_MAX: usize = if cfg!(test) { 3 } else { 128 };
/// How many inodes are loaded into the processor's cache at a time.
const PREFETCH_BATCH: usize = 32;
/// The cost of a binary search, in units of visited inodes.
const SEARCH_COST: u64 = 8;
/// Comparing or copying this many bytes of a name costs as much as visiting an inode.
pub(super) const BYTES_PER_VISIT: usize = 256;

/// Returns the first string that sorts after all strings with this prefix, if there is one.
pub(super) fn successor(prefix: &str) -> Option<String> {
    let mut head = prefix.trim_end_matches(char::MAX).chars();
    let next = (head.next_back()?..=char::MAX).nth(1)?;
    Some(format!("{}{next}", head.as_str()))
}

/// Entries that are adjacent in key order, but not sorted yet.
pub(super) struct Batch<'a> {
    pub(super) entries: Vec<Entry<'a>>,
    /// The bound for the next batch, or `None` if the directory has no more entries.
    pub(super) next: Option<String>,
}

/// A directory that is being read. All keys and bounds are relative to it.
pub(super) struct Scan<'a> {
    tree: &'a Tree,
    pub(super) directory: Entry<'a>,
    snapshot: Option<&'a Snapshot>,
    /// The ends of a run of names that exceeds a batch. No prefix of both has to be tried again.
    crowded: Option<[&'a str; 2]>,
    /// The work that has not been charged to the page yet, in units of visited inodes.
    pub(super) cost: u64,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        tree: &'a Tree,
        directory: Entry<'a>,
        snapshot: Option<&'a Snapshot>,
    ) -> Self {
        Self {
            tree,
            directory,
            snapshot,
            crowded: (directory.inode.child_count() > BATCH_MAX).then_some(["", ""]),
            cost: 0,
        }
    }

    /// Returns every entry that holds a key between `bound` and [`Batch::next`], which is greater.
    /// The batch may be empty, and it may include entries before `bound`.
    pub(super) fn batch_from(&mut self, bound: &str) -> Batch<'a> {
        // No key has a stored colon, and names have no slash, so the bound ends at either.
        let (stem, first) = match bound.find(['/', STORED_COLON]) {
            Some(at) => (&bound[..at], bound[at..].chars().next()),
            None => {
                let mut chars = bound.chars();
                let last = chars.next_back();
                (chars.as_str(), last)
            }
        };
        if let Some(entries) = self.few_with_prefix("") {
            return Batch {
                entries,
                next: None,
            };
        }
        let stored_stem = stored_name(stem);
        let Some(branch) = self.next_branch(&stored_stem, first.unwrap_or('\0')) else {
            return Batch {
                entries: vec![],
                next: successor(stem),
            };
        };
        let prefix = format!("{stem}{branch}");
        let stored_prefix = stored_name(&prefix);
        let entries = match branch {
            '/' => Some(Vec::from_iter(self.child(&stored_stem))),
            _ => self.few_with_prefix(&stored_prefix),
        };
        match entries {
            Some(entries) => Batch {
                entries,
                next: successor(&prefix),
            },
            None => Batch {
                entries: Vec::from_iter(self.child(&stored_prefix).filter(|it| !it.inode.is_dir())),
                next: Some(format!("{prefix}\0")),
            },
        }
    }

    /// Returns the lowest character that follows `stem` in some key, but not one below `first`.
    fn next_branch(&mut self, stem: &str, first: char) -> Option<char> {
        let ascii = first
            .is_ascii()
            .then(|| self.stored_branch(stem, first))
            .flatten();
        let could_be = |branch: char| first <= branch && ascii.is_none_or(|it| branch < it);
        if could_be('/') && self.child(stem).is_some_and(|it| it.inode.is_dir()) {
            return Some('/');
        }
        if could_be(':')
            && self.stored_branch(stem, STORED_COLON) == Some(STORED_COLON)
            && !Planted::SkipColonsInListings.is_on()
        {
            return Some(':');
        }
        ascii.or_else(|| {
            let mut branch = self.stored_branch(stem, first.max('\u{80}'))?;
            if branch == STORED_COLON {
                branch = self.stored_branch(stem, (branch..=char::MAX).nth(1)?)?;
            }
            (!branch.is_ascii()).then_some(branch)
        })
    }

    /// Like [`Self::next_branch`], but for stored names in directory order.
    fn stored_branch(&mut self, stem: &str, first: char) -> Option<char> {
        let (name, _) = self.names_from(&format!("{stem}{first}")).next()?;
        name.strip_prefix(stem)?.chars().next()
    }

    /// Returns the entries whose stored names have a prefix, unless they exceed a batch.
    fn few_with_prefix(&mut self, prefix: &str) -> Option<Vec<Entry<'a>>> {
        let has_prefix = |name: &str| name.starts_with(prefix);
        if self
            .crowded
            .is_some_and(|ends| ends.into_iter().all(has_prefix))
        {
            return None;
        }
        let matches = self.names_from(prefix).take_while(|it| has_prefix(it.0));
        // Inodes are stored in order of creation, so those of adjacent names can be far apart.
        let mut ahead = self.tree.child_ids_after(self.directory.inode, prefix);
        let mut names = Vec::new();
        for name in matches.take(BATCH_MAX + 1) {
            if names.len() % PREFETCH_BATCH == 0 {
                self.tree.prefetch(ahead.by_ref().take(PREFETCH_BATCH));
            }
            names.push(name);
        }
        let bytes: usize = names.iter().map(|it| it.0.len()).sum();
        self.cost += (names.len() + bytes / BYTES_PER_VISIT) as u64;
        if names.len() > BATCH_MAX {
            self.crowded = Some([names[0].0, names[BATCH_MAX].0]);
            return None;
        }
        Some(names.into_iter().filter_map(|(_, entry)| entry).collect())
    }

    /// Like [`Tree::names_in`], but includes `first`.
    fn names_from(
        &mut self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, Option<Entry<'a>>)> + use<'a> {
        let exact = self.child(first).map(|it| (it.name(), Some(it)));
        let rest = self.tree.names_in(self.directory.id, first, self.snapshot);
        exact.into_iter().chain(rest)
    }

    fn child(&mut self, name: &str) -> Option<Entry<'a>> {
        if name.is_empty() {
            return None;
        }
        self.cost += SEARCH_COST * (1 + name.len() / BYTES_PER_VISIT) as u64;
        self.tree.child_in(self.directory.id, name, self.snapshot)
    }
}
