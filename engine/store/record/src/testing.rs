//! An in-memory disk with fault and crash injection, for testing the store crates.
//!
//! # Fault model
//!
//! * Writes, length changes and directory changes are durable only after a sync (or with `dsync`).
//!   In a crash, each unsynced write is lost, kept, or torn into 512-byte sectors that are lost or
//!   kept independently. Unsynced directory changes are kept in order up to an arbitrary point, and
//!   the rest are lost.
//! * Any operation can fail. A failed operation has no effect, except that a failed write may have
//!   written any of its bytes.
//! * Data at rest changes only when a test changes it with [`MemDisk::set_content`].
//!
//! Every operation yields once before it takes effect, so that concurrent operations interleave.

use hadal_env::{
    ALIGN, Create, DirEntry, Disk, DiskBuf, DiskError, DiskOp, File, OpenOptions, Space,
};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending, poll_fn};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// The unit of atomic writes, in bytes.
pub const SECTOR: usize = 512;

#[derive(Clone, Debug)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    Extend(usize),
    Truncate(usize),
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>, mut keep_sector: impl FnMut() -> bool) {
        match self {
            Self::Write { offset, data } => {
                let mut at = 0;
                while at < data.len() {
                    let end = ((offset + at) / SECTOR * SECTOR + SECTOR - offset).min(data.len());
                    if keep_sector() {
                        if content.len() < offset + end {
                            content.resize(offset + end, 0);
                        }
                        content[offset + at..offset + end].copy_from_slice(&data[at..end]);
                    }
                    at = end;
                }
            }
            Self::Extend(length) => content.resize(content.len().max(*length), 0),
            Self::Truncate(length) => content.resize(*length, 0),
        }
    }
}

#[derive(Clone, Default)]
struct Inode {
    visible: Vec<u8>,
    durable: Vec<u8>,
    /// The changes that have not yet been applied to `durable`, in order. The flag marks changes
    /// that survive any crash.
    changes: Vec<(Change, bool)>,
}

impl Inode {
    fn change(&mut self, change: Change, durable: bool) {
        change.apply(&mut self.visible, || true);
        self.changes.push((change, durable));
        if self.changes.iter().all(|(_, durable)| *durable) {
            self.sync();
        }
    }

    fn sync(&mut self) {
        self.durable.clone_from(&self.visible);
        self.changes.clear();
    }
}

#[derive(Clone, Debug)]
enum NameChange {
    Set(PathBuf, usize),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

impl NameChange {
    fn directory(&self) -> &Path {
        let (Self::Set(path, _) | Self::Rename(path, _) | Self::Remove(path)) = self;
        path.parent().expect("a file path has a parent directory")
    }

    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            Self::Set(path, node) => {
                names.insert(path.clone(), *node);
            }
            Self::Rename(from, to) => {
                if let Some(node) = names.remove(from) {
                    names.insert(to.clone(), node);
                }
            }
            Self::Remove(path) => {
                names.remove(path);
            }
        }
    }
}

#[derive(Clone, Default)]
struct DiskState {
    nodes: Vec<Inode>,
    names: BTreeMap<PathBuf, usize>,
    durable_names: BTreeMap<PathBuf, usize>,
    name_changes: Vec<NameChange>,
    directories: BTreeSet<PathBuf>,
    locked: BTreeSet<PathBuf>,
    operations: u64,
    bytes_read: u64,
    fail_at: Option<(u64, io::ErrorKind)>,
    crash_at: Option<u64>,
    crashed: bool,
    failed: Option<DiskOp>,
}

/// An in-memory disk. Clones are handles to the same disk.
#[derive(Clone, Default)]
pub struct MemDisk(Rc<RefCell<DiskState>>);

/// An open file.
pub struct MemFile {
    disk: MemDisk,
    path: PathBuf,
    node: usize,
    options: OpenOptions,
}

/// A buffer that initially contains garbage.
pub struct MemBuf(Vec<u8>);

impl AsRef<[u8]> for MemBuf {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for MemBuf {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl DiskBuf for MemBuf {}

/// A lock guard, which releases the lock on drop.
pub struct MemLock(MemDisk, PathBuf);

impl Drop for MemLock {
    fn drop(&mut self) {
        self.0.0.borrow_mut().locked.remove(&self.1);
    }
}

enum Outcome {
    Proceed,
    Crash,
    Fail(io::ErrorKind),
}

impl MemDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs a future to completion. Returns `None` if the disk crashes first.
    ///
    /// # Panics
    /// Panics if the future never completes and the disk does not crash.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..5_000_000 {
            if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
                return Some(value);
            }
            if self.0.borrow().crashed {
                return None;
            }
        }
        panic!("the future never completed");
    }

    /// The number of operations so far.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.0.borrow().operations
    }

    /// The number of bytes read so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.0.borrow().bytes_read
    }

    /// Makes the `k`-th operation from now (counting from 0) fail with `kind`.
    pub fn fail_in(&self, k: u64, kind: io::ErrorKind) {
        let mut state = self.0.borrow_mut();
        state.fail_at = Some((state.operations + k, kind));
        state.failed = None;
    }

    /// Crashes the machine in the middle of the `k`-th operation from now (counting from 0).
    pub fn crash_in(&self, k: u64) {
        let mut state = self.0.borrow_mut();
        state.crash_at = Some(state.operations + k);
    }

    /// Returns the operation that failed, if any.
    #[must_use]
    pub fn failed(&self) -> Option<DiskOp> {
        self.0.borrow().failed
    }

    /// Cancels any pending fault or crash.
    pub fn heal(&self) {
        let mut state = self.0.borrow_mut();
        state.fail_at = None;
        state.crash_at = None;
    }

    /// Returns an independent copy of the disk.
    #[must_use]
    pub fn fork(&self) -> Self {
        let disk = Self(Rc::new(RefCell::new(self.0.borrow().clone())));
        disk.0.borrow_mut().locked.clear();
        disk
    }

    /// Returns the disk as it would be after the process was killed. All writes are visible, but
    /// unsynced ones are still not durable.
    #[must_use]
    pub fn killed(&self) -> Self {
        let disk = self.fork();
        let mut state = disk.0.borrow_mut();
        (state.crashed, state.crash_at, state.fail_at) = (false, None, None);
        drop(state);
        disk
    }

    /// Returns the number of changes that a crash could lose.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        let state = self.0.borrow();
        let changes = state
            .nodes
            .iter()
            .flat_map(|node| &node.changes)
            .filter(|(_, durable)| !durable)
            .count();
        changes + state.name_changes.len()
    }

    /// Returns the disk as it would be after a crash. Each bit in `mask` determines whether one
    /// unsynced change survives. Directory changes survive only up to the first clear bit.
    #[must_use]
    pub fn crashed_keeping(&self, mask: u64) -> Self {
        let mut index = 0;
        self.after_crash(|sector| {
            if sector == 0 {
                index += 1;
            }
            mask >> ((index - 1).min(63)) & 1 == 1
        })
    }

    /// Returns the disk after a crash that randomly keeps or loses each unsynced sector or change.
    #[must_use]
    pub fn crashed_torn(&self, seed: u64) -> Self {
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x2545_f491_4f6c_dd1d;
        self.after_crash(|_| {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 63 == 1
        })
    }

    /// Runs `check` on each state that a crash at this point could leave behind. This covers every
    /// subset of the unsynced changes, or only some subsets if there are more than eight changes.
    /// It also generates `torn_samples` additional states in which writes are torn at random.
    pub fn each_crash(&self, torn_samples: u64, mut check: impl FnMut(Self)) {
        let count = self.unsynced().min(8);
        for mask in 0..1u64 << count {
            check(self.crashed_keeping(mask));
        }
        for seed in 0..torn_samples {
            check(self.crashed_torn(seed));
        }
    }

    fn after_crash(&self, mut keep: impl FnMut(usize) -> bool) -> Self {
        let disk = self.killed();
        let mut guard = disk.0.borrow_mut();
        let state = &mut *guard;
        for node in &mut state.nodes {
            for (change, durable) in std::mem::take(&mut node.changes) {
                let mut sector = 0;
                let mut keep = || {
                    let kept = durable || keep(sector);
                    sector += 1;
                    kept
                };
                match &change {
                    Change::Write { .. } => change.apply(&mut node.durable, keep),
                    Change::Extend(_) | Change::Truncate(_) if keep() => {
                        change.apply(&mut node.durable, || true)
                    }
                    Change::Extend(_) | Change::Truncate(_) => {}
                }
            }
            node.visible.clone_from(&node.durable);
        }
        for change in std::mem::take(&mut state.name_changes) {
            if !keep(0) {
                break;
            }
            change.apply(&mut state.durable_names);
        }
        state.names.clone_from(&state.durable_names);
        drop(guard);
        disk
    }

    /// Returns a file's contents.
    ///
    /// # Panics
    /// Panics if the file does not exist.
    #[must_use]
    pub fn content(&self, path: impl AsRef<Path>) -> Vec<u8> {
        let state = self.0.borrow();
        let node = state
            .names
            .get(path.as_ref())
            .unwrap_or_else(|| panic!("no file {}", path.as_ref().display()));
        state.nodes[*node].visible.clone()
    }

    /// Durably creates or replaces a file.
    pub fn set_content(&self, path: impl AsRef<Path>, content: Vec<u8>) {
        let mut state = self.0.borrow_mut();
        let path = path.as_ref().to_owned();
        let node = Inode {
            visible: content.clone(),
            durable: content,
            changes: Vec::new(),
        };
        if let Some(&index) = state.names.get(&path) {
            state.nodes[index] = node;
        } else {
            state.nodes.push(node);
            let index = state.nodes.len() - 1;
            state.names.insert(path.clone(), index);
            state.durable_names.insert(path, index);
        }
    }

    /// Returns the names of the files in a directory.
    #[must_use]
    pub fn names(&self, directory: impl AsRef<Path>) -> Vec<String> {
        let state = self.0.borrow();
        let in_directory = state
            .names
            .keys()
            .filter(|path| path.parent() == Some(directory.as_ref()));
        in_directory
            .map(|path| {
                path.file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned()
            })
            .collect()
    }

    async fn next_outcome(&self) -> Outcome {
        let mut first = true;
        poll_fn(|context| {
            if std::mem::take(&mut first) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
        if self.0.borrow().crashed {
            pending::<()>().await;
        }
        let mut state = self.0.borrow_mut();
        let now = state.operations;
        state.operations += 1;
        if state.crash_at == Some(now) {
            state.crashed = true;
            return Outcome::Crash;
        }
        match state.fail_at {
            Some((at, kind)) if at == now => Outcome::Fail(kind),
            _ => Outcome::Proceed,
        }
    }

    /// Runs `action` as the next operation. If the disk crashes here, the operation still takes
    /// effect but is not synced.
    async fn operate<T>(
        &self,
        op: DiskOp,
        path: &Path,
        action: impl FnOnce(&mut DiskState) -> io::Result<T>,
    ) -> Result<T, DiskError> {
        match self.next_outcome().await {
            Outcome::Proceed => {
                action(&mut self.0.borrow_mut()).map_err(|error| DiskError::new(op, path, error))
            }
            Outcome::Crash => {
                // An interrupted sync guarantees nothing, so skip it. Any other operation may
                // already have taken effect.
                if op != DiskOp::Sync {
                    let _ = action(&mut self.0.borrow_mut());
                }
                pending().await
            }
            Outcome::Fail(kind) => {
                self.0.borrow_mut().failed = Some(op);
                Err(DiskError::new(op, path, kind.into()))
            }
        }
    }
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl Disk for MemDisk {
    type File = MemFile;
    type Buf = MemBuf;
    type Lock = MemLock;

    async fn buf(&self, capacity: usize) -> MemBuf {
        MemBuf(vec![0xa5; capacity.next_multiple_of(ALIGN)])
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<MemFile, DiskError> {
        let node = self
            .operate(DiskOp::Open, path, |state| {
                let found = state.names.get(path).copied();
                match (found, options.create) {
                    (Some(_), Create::New) => Err(io::ErrorKind::AlreadyExists.into()),
                    (Some(node), _) => Ok(node),
                    (None, Create::No) => Err(not_found()),
                    (None, _)
                        if !state
                            .directories
                            .contains(path.parent().unwrap_or(Path::new("."))) =>
                    {
                        Err(not_found())
                    }
                    (None, _) => {
                        state.nodes.push(Inode::default());
                        let node = state.nodes.len() - 1;
                        state.names.insert(path.to_owned(), node);
                        state
                            .name_changes
                            .push(NameChange::Set(path.to_owned(), node));
                        Ok(node)
                    }
                }
            })
            .await?;
        Ok(MemFile {
            disk: self.clone(),
            path: path.to_owned(),
            node,
            options,
        })
    }

    async fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.operate(DiskOp::Directory, path, |state| {
            state
                .directories
                .extend(path.ancestors().map(Path::to_owned));
            Ok(())
        })
        .await
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.operate(DiskOp::Directory, path, |state| {
            if !state.directories.contains(path) {
                return Err(not_found());
            }
            let name = |path: &Path| {
                path.file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned()
            };
            let files = state
                .names
                .iter()
                .filter(|(file, _)| file.parent() == Some(path));
            let files = files.map(|(file, node)| DirEntry {
                name: name(file),
                is_dir: false,
                length: state.nodes[*node].visible.len() as u64,
            });
            let subdirs = state
                .directories
                .iter()
                .filter(|directory| directory.parent() == Some(path));
            let subdirs = subdirs.map(|directory| DirEntry {
                name: name(directory),
                is_dir: true,
                length: 0,
            });
            let mut entries: Vec<_> = files.chain(subdirs).collect();
            entries.sort();
            Ok(entries)
        })
        .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        assert_eq!(
            from.parent(),
            to.parent(),
            "renames must stay within a directory"
        );
        self.operate(DiskOp::Rename, from, |state| {
            if !state.names.contains_key(from) {
                return Err(not_found());
            }
            let change = NameChange::Rename(from.to_owned(), to.to_owned());
            change.apply(&mut state.names);
            state.name_changes.push(change);
            Ok(())
        })
        .await
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.operate(DiskOp::Remove, path, |state| {
            if state.names.remove(path).is_none() {
                return Err(not_found());
            }
            state.name_changes.push(NameChange::Remove(path.to_owned()));
            Ok(())
        })
        .await
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.operate(DiskOp::Remove, path, |state| {
            state.names.retain(|file, _| !file.starts_with(path));
            state
                .durable_names
                .retain(|file, _| !file.starts_with(path));
            state
                .name_changes
                .retain(|change| !change.directory().starts_with(path));
            state
                .directories
                .retain(|directory| !directory.starts_with(path));
            Ok(())
        })
        .await
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.operate(DiskOp::Sync, path, |state| {
            let changes = std::mem::take(&mut state.name_changes);
            for change in changes {
                if change.directory() == path {
                    change.apply(&mut state.durable_names);
                } else {
                    state.name_changes.push(change);
                }
            }
            Ok(())
        })
        .await
    }

    async fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        self.operate(DiskOp::Directory, path, |state| {
            Ok(state.names.contains_key(path) || state.directories.contains(path))
        })
        .await
    }

    async fn space(&self, path: &Path) -> Result<Space, DiskError> {
        self.operate(DiskOp::Directory, path, |_| {
            Ok(Space {
                capacity: 1 << 40,
                available: 1 << 39,
            })
        })
        .await
    }

    async fn lock(&self, path: &Path) -> Result<MemLock, DiskError> {
        self.operate(DiskOp::Lock, path, |state| {
            if state.locked.insert(path.to_owned()) {
                Ok(())
            } else {
                Err(io::ErrorKind::WouldBlock.into())
            }
        })
        .await?;
        Ok(MemLock(self.clone(), path.to_owned()))
    }
}

impl MemFile {
    fn check(&self, range: &Range<usize>, offset: u64) {
        if self.options.direct {
            let aligned = |n: usize| n.is_multiple_of(ALIGN);
            assert!(
                aligned(range.start) && aligned(range.end) && offset.is_multiple_of(ALIGN as u64),
                "direct I/O of {range:?} at {offset} is not aligned"
            );
        }
    }
}

impl File for MemFile {
    type Buf = MemBuf;

    async fn read_at(
        &self,
        mut buf: MemBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<usize, DiskError>, MemBuf) {
        self.check(&range, offset);
        let read = self
            .disk
            .operate(DiskOp::Read, &self.path, |state| {
                let content = &state.nodes[self.node].visible;
                let offset = usize::try_from(offset)
                    .expect("the offset fits in a usize")
                    .min(content.len());
                let length = range.len().min(content.len() - offset);
                buf.0[range.start..range.start + length]
                    .copy_from_slice(&content[offset..offset + length]);
                state.bytes_read += length as u64;
                Ok(length)
            })
            .await;
        (read, buf)
    }

    async fn write_at(
        &self,
        buf: MemBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<(), DiskError>, MemBuf) {
        assert!(
            self.options.write,
            "{} is open read-only",
            self.path.display()
        );
        self.check(&range, offset);
        let change = Change::Write {
            offset: usize::try_from(offset).expect("the offset fits in a usize"),
            data: buf.0[range].to_vec(),
        };
        let node = self.node;
        let written = match self.disk.next_outcome().await {
            Outcome::Proceed => {
                self.disk.0.borrow_mut().nodes[node].change(change, self.options.dsync);
                Ok(())
            }
            Outcome::Crash => {
                self.disk.0.borrow_mut().nodes[node].change(change, false);
                pending().await
            }
            Outcome::Fail(kind) => {
                let mut state = self.disk.0.borrow_mut();
                state.failed = Some(DiskOp::Write);
                let Change::Write { offset, mut data } = change else {
                    unreachable!("`change` was constructed as a write")
                };
                data.truncate((data.len() / 2).next_multiple_of(SECTOR).min(data.len()));
                state.nodes[node].change(Change::Write { offset, data }, false);
                Err(DiskError::new(DiskOp::Write, &self.path, kind.into()))
            }
        };
        (written, buf)
    }

    async fn sync_data(&self) -> Result<(), DiskError> {
        let node = self.node;
        self.disk
            .operate(DiskOp::Sync, &self.path, |state| {
                state.nodes[node].sync();
                Ok(())
            })
            .await
    }

    async fn reserve(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        let (node, end) = (
            self.node,
            usize::try_from(offset + length).expect("the file length fits in a usize"),
        );
        self.disk
            .operate(DiskOp::Allocate, &self.path, |state| {
                if state.nodes[node].visible.len() < end {
                    state.nodes[node].change(Change::Extend(end), false);
                }
                Ok(())
            })
            .await
    }

    async fn truncate(&self, length: u64) -> Result<(), DiskError> {
        let (node, length) = (
            self.node,
            usize::try_from(length).expect("the file length fits in a usize"),
        );
        self.disk
            .operate(DiskOp::Truncate, &self.path, |state| {
                state.nodes[node].change(Change::Truncate(length), false);
                Ok(())
            })
            .await
    }

    async fn length(&self) -> Result<u64, DiskError> {
        let node = self.node;
        self.disk
            .operate(DiskOp::Directory, &self.path, |state| {
                Ok(state.nodes[node].visible.len() as u64)
            })
            .await
    }
}
