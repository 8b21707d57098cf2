//! What is on the disk, and which of it survives a crash.

use crate::Rng;
use hadal_env::ALIGN;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::mem::take;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The unit of atomic writes, in bytes.
const SECTOR: usize = 512;

/// Selects which unsynced changes survive a crash. Directory changes are journaled in order, so
/// they survive only up to the first one that is lost. Write buffers survive only with
/// [`Self::All`] and [`Self::Cached`].
#[derive(Clone, Copy, Debug)]
pub enum Keep {
    /// Keep the nth change if bit n (modulo 64) is set.
    Mask(u64),
    /// Keep most changes, and tear half of those, as chosen by this seed.
    Torn(u64),
    /// Keep or lose each sector and each other change with equal odds, as chosen by this seed.
    Sectors(u64),
    /// Keep every change, and make it durable.
    All,
    /// Keep every change but leave it unsynced, as when only the process dies. A later power
    /// failure can still lose it.
    Cached,
}

#[derive(Clone)]
pub(super) enum Change {
    Write(usize, Vec<u8>),
    Truncate(usize),
    Extend(usize),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write(offset, data) => {
                let end = offset + data.len();
                Self::Extend(end).apply(content);
                content[*offset..end].copy_from_slice(data);
            }
            Self::Truncate(length) => content.resize(*length, 0),
            Self::Extend(length) => content.resize(content.len().max(*length), 0),
        }
    }

    /// Splits the change into the parts that reach the device atomically.
    pub(super) fn split(self) -> Vec<Self> {
        let Self::Write(start, data) = self else {
            return vec![self];
        };
        let end = start + data.len();
        (start / SECTOR..end.div_ceil(SECTOR))
            .map(|sector| (start.max(sector * SECTOR), end.min((sector + 1) * SECTOR)))
            .map(|(from, to)| Self::Write(from, data[from - start..to - start].to_vec()))
            .collect()
    }
}

#[derive(Clone, Default)]
pub(super) struct Inode {
    pub(super) visible: Vec<u8>,
    durable: Vec<u8>,
    /// The changes that have not yet been applied to `durable`, in order. The flag marks changes
    /// that survive any crash.
    pending: Vec<(Change, bool)>,
    /// The pages written since the last sync, and whether each was written with direct I/O.
    pub(super) written: BTreeMap<usize, bool>,
    /// The pages within the file's length that were neither written nor reserved.
    holes: BTreeSet<usize>,
    /// The holes that were made on purpose, which do not count as used space.
    uncharged: BTreeSet<usize>,
}

fn pages(bytes: Range<usize>) -> Range<usize> {
    bytes.start / ALIGN..bytes.end.div_ceil(ALIGN)
}

impl Inode {
    pub(super) fn reserve(&mut self, bytes: Range<usize>) {
        self.change(Change::Extend(bytes.end), false);
        self.fill_holes(bytes);
    }

    pub(super) fn punch(&mut self, bytes: Range<usize>) {
        self.change(Change::Write(bytes.start, vec![0; bytes.len()]), false);
        self.holes.extend(pages(bytes.clone()));
        self.uncharged.extend(pages(bytes));
    }

    fn used(&self) -> u64 {
        let holes = self.uncharged.range(..self.visible.len() / ALIGN).count();
        (self.visible.len() - holes * ALIGN) as u64
    }

    fn fill_holes(&mut self, bytes: Range<usize>) {
        for page in pages(bytes) {
            self.holes.remove(&page);
            self.uncharged.remove(&page);
        }
    }

    /// Returns whether `bytes` can be written although the disk is full.
    pub(super) fn has_space_for(&self, bytes: Range<usize>) -> bool {
        bytes.end <= self.visible.len() && self.holes.range(pages(bytes)).next().is_none()
    }

    pub(super) fn change(&mut self, change: Change, is_durable: bool) {
        let old_pages = self.visible.len().div_ceil(ALIGN);
        change.apply(&mut self.visible);
        self.holes
            .extend(old_pages..self.visible.len().div_ceil(ALIGN));
        if let Change::Truncate(length) = &change {
            self.uncharged.extend(old_pages..length / ALIGN);
        }
        if let Change::Write(offset, data) = &change {
            self.fill_holes(*offset..offset + data.len());
        }
        if is_durable && self.pending.is_empty() {
            change.apply(&mut self.durable);
        } else {
            self.pending.push((change, is_durable));
        }
    }

    pub(super) fn sync(&mut self) {
        for (change, _) in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
        self.written.clear();
    }

    pub(super) fn edit<T>(&mut self, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        assert!(self.pending.is_empty(), "crash or sync before an edit");
        let result = change(&mut self.durable);
        self.visible.clone_from(&self.durable);
        result
    }

    pub(super) fn lose_writeback(&mut self) {
        self.pending
            .retain(|(change, is_durable)| *is_durable || !matches!(change, Change::Write(..)));
    }
}

#[derive(Clone)]
pub(super) enum NameChange {
    Link(usize),
    Unlink,
    Rename(PathBuf),
}

impl NameChange {
    fn apply(&self, path: &Path, names: &mut BTreeMap<PathBuf, usize>) {
        match (self, names.remove(path)) {
            (Self::Link(inode), _) => names.insert(path.to_owned(), *inode),
            (Self::Rename(to), Some(inode)) => names.insert(to.clone(), inode),
            _ => None,
        };
    }
}

#[derive(Clone, Default)]
pub(super) struct FileSystem {
    pub(super) inodes: Vec<Inode>,
    pub(super) names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    pending_names: Vec<(PathBuf, NameChange)>,
    pub(super) dirs: BTreeSet<PathBuf>,
}

impl FileSystem {
    pub(super) fn file(&mut self, path: &Path) -> &mut Inode {
        let inode = self.names.get(path);
        &mut self.inodes[*inode.unwrap_or_else(|| panic!("no file {}", path.display()))]
    }

    pub(super) fn change_name(&mut self, path: &Path, change: NameChange) -> io::Result<()> {
        let is_found = match change {
            NameChange::Link(_) => path.parent().is_some_and(|dir| self.dirs.contains(dir)),
            NameChange::Unlink | NameChange::Rename(_) => self.names.contains_key(path),
        };
        if !is_found {
            return Err(ErrorKind::NotFound.into());
        }
        change.apply(path, &mut self.names);
        self.pending_names.push((path.to_owned(), change));
        Ok(())
    }

    pub(super) fn sync_dir(&mut self, dir: &Path) {
        let pending = &mut self.pending_names;
        for (path, change) in pending.extract_if(.., |(path, _)| path.parent() == Some(dir)) {
            change.apply(&path, &mut self.durable_names);
        }
    }

    pub(super) fn put(&mut self, path: &Path, content: Vec<u8>) {
        if !self.names.contains_key(path) {
            let inode = self.inodes.len();
            self.inodes.push(Inode::default());
            self.names.insert(path.to_owned(), inode);
            self.durable_names.insert(path.to_owned(), inode);
            self.dirs.extend(path.ancestors().skip(1).map(Into::into));
        }
        let file = self.file(path);
        file.sync();
        file.edit(|old| *old = content);
    }

    pub(super) fn hard_link(&mut self, original: &Path, link: &Path) {
        let inode = self.names[original];
        self.names.insert(link.to_owned(), inode);
        self.durable_names.insert(link.to_owned(), inode);
    }

    /// Durably removes `root` and everything below it.
    pub(super) fn remove_all(&mut self, root: &Path) {
        let stays = |path: &PathBuf| !path.starts_with(root);
        self.names.retain(|path, _| stays(path));
        self.durable_names.retain(|path, _| stays(path));
        self.pending_names.retain(|(path, _)| stays(path));
        self.dirs.retain(stays);
    }

    pub(super) fn used(&self) -> u64 {
        let files = self.names.values().map(|inode| &self.inodes[*inode]);
        files.map(Inode::used).sum()
    }

    pub(super) fn unsynced(&self) -> usize {
        let changes = self.inodes.iter().flat_map(|inode| &inode.pending);
        changes.filter(|(_, is_durable)| !is_durable).count() + self.pending_names.len()
    }

    pub(super) fn crash(&mut self, keep: Keep) {
        let (mut mask, mut rng) = match keep {
            Keep::Cached => return,
            Keep::All => (u64::MAX, Rng::new(0)),
            Keep::Mask(mask) => (mask, Rng::new(0)),
            Keep::Torn(seed) | Keep::Sectors(seed) => (u64::MAX, Rng::new(seed)),
        };
        // Returns the odds, in halves, that each atomic part of the next change survives.
        let mut next_odds = |rng: &mut Rng, can_tear: bool| match keep {
            Keep::Sectors(_) => 1,
            Keep::Torn(_) if rng.chance(1, 4) => 0,
            Keep::Torn(_) if can_tear => rng.range(1, 2),
            _ => {
                mask = mask.rotate_right(1);
                2 * (mask >> 63)
            }
        };
        for inode in &mut self.inodes {
            for (change, is_durable) in take(&mut inode.pending) {
                let can_tear = matches!(change, Change::Write(..));
                match (!is_durable).then(|| next_odds(&mut rng, can_tear)) {
                    Some(0) => {}
                    Some(1) => {
                        let kept = change.split().into_iter().filter(|_| rng.chance(1, 2));
                        kept.for_each(|part| part.apply(&mut inode.durable));
                    }
                    _ => change.apply(&mut inode.durable),
                }
            }
            inode.visible.clone_from(&inode.durable);
            inode.written.clear();
        }
        for (path, change) in take(&mut self.pending_names) {
            let odds = next_odds(&mut rng, false);
            if !rng.chance(odds, 2) {
                break;
            }
            change.apply(&path, &mut self.durable_names);
        }
        self.names.clone_from(&self.durable_names);
    }
}
