//! An in-memory disk for tests. It can fail or crash at any operation, and a crash can lose, keep
//! or tear unsynced writes.

use hadal_env::{Create, DirEntry, Disk, DiskBuf, DiskError, DiskOp, File, OpenOptions, Space};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

const SECTOR: usize = 512;

struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a future to completion. Panics if the future is pending and nothing will wake it.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let flag = Arc::new(WakeFlag(AtomicBool::new(true)));
    let waker = Waker::from(flag.clone());
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return value;
        }
        assert!(
            flag.0.swap(false, Ordering::Relaxed),
            "deadlock: nothing will wake this future"
        );
    }
}

/// Polls a future up to `polls` times, then drops it.
pub(crate) fn poll_and_drop<T>(future: impl Future<Output = T>, polls: usize) -> Option<T> {
    let waker = Waker::from(Arc::new(WakeFlag(AtomicBool::new(true))));
    let mut future = pin!(future);
    for _ in 0..polls {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
    }
    None
}

/// A small deterministic random number generator.
#[derive(Clone)]
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }
}

/// The fault to inject at the chosen operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// Only this operation fails. A write may be partially applied.
    Error,
    /// If this operation needs space, it fails with a disk-full error. Later operations succeed.
    Full,
    /// If this operation is a flush, it fails with a disk-full error. Later operations succeed.
    FullFlush,
    /// The machine crashes, so this and all later operations fail.
    Crash,
}

#[derive(Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Truncate(usize),
    Extend(usize),
}

#[derive(Clone, Default)]
struct Inode {
    current: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
    /// The pages written since the last sync, and whether each was written with direct I/O.
    written: BTreeMap<u64, bool>,
}

#[derive(Clone)]
enum NameChange {
    Link(PathBuf, u64),
    Unlink(PathBuf),
    Rename(PathBuf, PathBuf),
}

#[derive(Clone, Default)]
struct FileSystem {
    inodes: BTreeMap<u64, Inode>,
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    pending_names: Vec<NameChange>,
    dirs: BTreeSet<PathBuf>,
    last_inode: u64,
}

impl FileSystem {
    /// Adds an inode and returns its number.
    fn add_inode(&mut self, inode: Inode) -> u64 {
        self.last_inode += 1;
        self.inodes.insert(self.last_inode, inode);
        self.last_inode
    }
}

#[derive(Default)]
struct TestDiskState {
    fs: RefCell<FileSystem>,
    locks: RefCell<BTreeSet<PathBuf>>,
    operations: Cell<u64>,
    direct_reads: Cell<u64>,
    direct_writes: Cell<u64>,
    fault: Cell<Option<(u64, Fault)>>,
    crashed: Cell<bool>,
    room: Cell<Option<u64>>,
    rng: Cell<u64>,
    bad_paths: RefCell<Vec<PathBuf>>,
    /// Byte ranges that the device fails to read.
    unreadable: RefCell<Vec<(PathBuf, Range<u64>)>>,
}

/// An in-memory disk. Clones refer to the same disk.
#[derive(Clone, Default)]
pub(crate) struct TestDisk(Rc<TestDiskState>);

/// Selects which unsynced changes survive a crash.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Keep {
    /// Keep the nth change if bit n is set.
    Mask(u64),
    /// Keep random sectors of random changes.
    Torn(u64),
    /// Keep every change, as if only the process had died.
    All,
    /// Keep every change but leave it unsynced, so that a later power failure can still lose it.
    Cached,
}

fn apply_write(content: &mut Vec<u8>, offset: usize, data: &[u8]) {
    if content.len() < offset + data.len() {
        content.resize(offset + data.len(), 0);
    }
    content[offset..offset + data.len()].copy_from_slice(data);
}

fn apply(content: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Write(offset, data) => apply_write(content, *offset, data),
        Change::Truncate(length) => content.resize(*length, 0),
        Change::Extend(length) => content.resize(content.len().max(*length), 0),
    }
}

fn apply_name(names: &mut BTreeMap<PathBuf, u64>, change: &NameChange) {
    match change {
        NameChange::Link(path, inode) => {
            names.insert(path.clone(), *inode);
        }
        NameChange::Unlink(path) => {
            names.remove(path);
        }
        NameChange::Rename(from, to) => {
            if let Some(inode) = names.remove(from) {
                names.insert(to.clone(), inode);
            }
        }
    }
}

fn directory_of(change: &NameChange) -> &Path {
    let (NameChange::Link(path, _) | NameChange::Unlink(path) | NameChange::Rename(path, _)) =
        change;
    path.parent()
        .expect("test paths are absolute, so they have a parent")
}

impl TestDisk {
    /// Number of operations so far.
    pub(crate) fn operations(&self) -> u64 {
        self.0.operations.get()
    }

    /// Returns the number of direct reads and the number of direct writes so far.
    pub(crate) fn direct_io(&self) -> (u64, u64) {
        (self.0.direct_reads.get(), self.0.direct_writes.get())
    }

    /// Returns the contents of a file.
    pub(crate) fn content(&self, path: &Path) -> Vec<u8> {
        let fs = self.0.fs.borrow();
        fs.inodes[&fs.names[path]].current.clone()
    }

    /// Lets `after` more operations succeed, then injects `fault` into the next one.
    pub(crate) fn inject(&self, after: u64, fault: Fault) {
        self.0.fault.set(Some((self.operations() + after, fault)));
    }

    /// Makes all future operations on paths under `prefix` fail.
    pub(crate) fn break_path(&self, prefix: &Path) {
        self.0.bad_paths.borrow_mut().push(prefix.to_owned());
    }

    /// Makes all future reads that overlap `bytes` fail.
    pub(crate) fn break_sector(&self, path: &Path, bytes: Range<u64>) {
        self.0
            .unreadable
            .borrow_mut()
            .push((path.to_owned(), bytes));
    }

    pub(crate) fn set_room(&self, bytes: u64) {
        self.0.room.set(Some(bytes));
    }

    /// Number of unsynced changes to files and directories.
    pub(crate) fn unsynced(&self) -> usize {
        let fs = self.0.fs.borrow();
        fs.inodes
            .values()
            .map(|inode| inode.pending.len())
            .sum::<usize>()
            + fs.pending_names.len()
    }

    /// Marks all dirty pages as clean without saving them, as Linux does when a sync fails.
    pub(crate) fn lose_writeback(&self) {
        for inode in self.0.fs.borrow_mut().inodes.values_mut() {
            inode
                .pending
                .retain(|change| !matches!(change, Change::Write(..)));
        }
    }

    /// Returns the disk as it would be after a crash at this point. Does not modify `self`.
    pub(crate) fn after_crash(&self, keep: Keep) -> Self {
        let mut fs = self.0.fs.borrow().clone();
        if matches!(keep, Keep::Cached) {
            return Self::from_fs(fs);
        }
        let mut index = 0;
        let mut rng = Rng(match keep {
            Keep::Torn(seed) => seed,
            _ => 0,
        });
        let mut survives = |rng: &mut Rng| {
            let bit = index;
            index += 1;
            match keep {
                Keep::All | Keep::Cached => true,
                Keep::Mask(mask) => mask >> (bit % 64) & 1 == 1,
                Keep::Torn(_) => rng.below(4) > 0,
            }
        };
        for inode in fs.inodes.values_mut() {
            for change in std::mem::take(&mut inode.pending) {
                if !survives(&mut rng) {
                    continue;
                }
                match (&change, keep) {
                    (Change::Write(offset, data), Keep::Torn(_)) if rng.below(2) == 0 => {
                        for (sector, bytes) in data.chunks(SECTOR).enumerate() {
                            if rng.below(2) == 0 {
                                apply_write(&mut inode.durable, offset + sector * SECTOR, bytes);
                            }
                        }
                    }
                    _ => apply(&mut inode.durable, &change),
                }
            }
            inode.current = inode.durable.clone();
            inode.written.clear();
        }
        // Directory changes are journaled in order, so only a prefix of them survives.
        for change in std::mem::take(&mut fs.pending_names) {
            if !survives(&mut rng) {
                break;
            }
            apply_name(&mut fs.durable_names, &change);
        }
        fs.names = fs.durable_names.clone();
        Self::from_fs(fs)
    }

    fn from_fs(fs: FileSystem) -> Self {
        Self(Rc::new(TestDiskState {
            fs: RefCell::new(fs),
            ..TestDiskState::default()
        }))
    }

    /// Returns the paths of all files.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        self.0.fs.borrow().names.keys().cloned().collect()
    }

    /// Modifies a file behind the store's back.
    pub(crate) fn edit<T>(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut fs = self.0.fs.borrow_mut();
        let inode = fs.names[path];
        let inode = fs
            .inodes
            .get_mut(&inode)
            .expect("every directory entry has an inode");
        assert!(
            inode.pending.is_empty(),
            "cannot edit a file with unsynced changes; crash or sync first"
        );
        let result = change(&mut inode.durable);
        inode.current = inode.durable.clone();
        result
    }

    /// Removes a file behind the store's back. Open handles can still read it.
    pub(crate) fn remove(&self, path: &Path) {
        let mut fs = self.0.fs.borrow_mut();
        fs.names.remove(path).expect("the file exists");
        fs.durable_names.remove(path);
    }

    /// Adds a file behind the store's back.
    pub(crate) fn put(&self, path: &Path, content: Vec<u8>) {
        let mut fs = self.0.fs.borrow_mut();
        let number = fs.add_inode(Inode {
            current: content.clone(),
            durable: content,
            ..Inode::default()
        });
        fs.names.insert(path.to_owned(), number);
        fs.durable_names.insert(path.to_owned(), number);
    }

    /// Flips the bits of `mask` in one byte of a file, as seen by readers. Unlike `edit`, this does
    /// not copy the file.
    pub(crate) fn flip(&self, path: &Path, byte: usize, mask: u8) {
        let mut fs = self.0.fs.borrow_mut();
        let inode = fs.names[path];
        fs.inodes
            .get_mut(&inode)
            .expect("every directory entry has an inode")
            .current[byte] ^= mask;
    }

    fn error(&self, op: DiskOp, path: &Path, kind: io::ErrorKind) -> DiskError {
        DiskError::new(op, path, io::Error::from(kind))
    }

    /// Yields to other tasks a few times, then counts the operation and returns any injected error.
    async fn begin_operation(&self, op: DiskOp, path: &Path) -> Result<(), DiskError> {
        let mut rng = Rng(self.0.rng.get());
        let mut yields = rng.below(4);
        self.0.rng.set(rng.0);
        poll_fn(|cx| {
            if yields == 0 {
                return Poll::Ready(());
            }
            yields -= 1;
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        let number = self.0.operations.get();
        self.0.operations.set(number + 1);
        if self.0.crashed.get()
            || self
                .0
                .bad_paths
                .borrow()
                .iter()
                .any(|bad| path.starts_with(bad))
        {
            return Err(self.error(op, path, io::ErrorKind::Other));
        }
        match self.0.fault.get() {
            Some((at, fault)) if at == number => match fault {
                Fault::Error => Err(self.error(op, path, io::ErrorKind::Other)),
                Fault::Full if matches!(op, DiskOp::Write | DiskOp::Allocate | DiskOp::Open) => {
                    Err(self.error(op, path, io::ErrorKind::StorageFull))
                }
                Fault::FullFlush if op == DiskOp::Sync => {
                    Err(self.error(op, path, io::ErrorKind::StorageFull))
                }
                Fault::Full | Fault::FullFlush => Ok(()),
                Fault::Crash => {
                    self.0.crashed.set(true);
                    Err(self.error(op, path, io::ErrorKind::Other))
                }
            },
            _ => Ok(()),
        }
    }

    fn name_change(&self, change: NameChange) {
        let mut fs = self.0.fs.borrow_mut();
        apply_name(&mut fs.names, &change);
        fs.pending_names.push(change);
    }

    fn used(&self) -> u64 {
        let fs = self.0.fs.borrow();
        fs.names
            .values()
            .map(|inode| fs.inodes[inode].current.len() as u64)
            .sum()
    }
}

/// A buffer that starts out filled with garbage.
pub(crate) struct TestBuf(Vec<u8>);

impl AsRef<[u8]> for TestBuf {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for TestBuf {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl DiskBuf for TestBuf {}

pub(crate) struct TestFile {
    disk: TestDisk,
    path: PathBuf,
    inode: u64,
    direct: bool,
}

pub(crate) struct TestLock(TestDisk, PathBuf);

impl Drop for TestLock {
    fn drop(&mut self) {
        self.0.0.locks.borrow_mut().remove(&self.1);
    }
}

impl Disk for TestDisk {
    type File = TestFile;
    type Buf = TestBuf;
    type Lock = TestLock;

    async fn buf(&self, capacity: usize) -> TestBuf {
        TestBuf(vec![0xee; capacity.next_multiple_of(4096)])
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<TestFile, DiskError> {
        self.begin_operation(DiskOp::Open, path).await?;
        let existing = self.0.fs.borrow().names.get(path).copied();
        let inode = match (existing, options.create) {
            (Some(_), Create::New) => {
                return Err(self.error(DiskOp::Open, path, io::ErrorKind::AlreadyExists));
            }
            (Some(inode), _) => inode,
            (None, Create::No) => {
                return Err(self.error(DiskOp::Open, path, io::ErrorKind::NotFound));
            }
            (None, _) => {
                let inode = self.0.fs.borrow_mut().add_inode(Inode::default());
                self.name_change(NameChange::Link(path.to_owned(), inode));
                inode
            }
        };
        Ok(TestFile {
            disk: self.clone(),
            path: path.to_owned(),
            inode,
            direct: options.direct,
        })
    }

    async fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.begin_operation(DiskOp::Directory, path).await?;
        self.0.fs.borrow_mut().dirs.insert(path.to_owned());
        Ok(())
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.begin_operation(DiskOp::Directory, path).await?;
        let fs = self.0.fs.borrow();
        let files = fs
            .names
            .iter()
            .filter(|(name, _)| name.parent() == Some(path));
        Ok(files
            .map(|(name, inode)| DirEntry {
                name: name.file_name().unwrap().to_str().unwrap().to_owned(),
                is_dir: false,
                length: fs.inodes[inode].current.len() as u64,
            })
            .collect())
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.begin_operation(DiskOp::Rename, from).await?;
        if !self.0.fs.borrow().names.contains_key(from) {
            return Err(self.error(DiskOp::Rename, from, io::ErrorKind::NotFound));
        }
        self.name_change(NameChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.begin_operation(DiskOp::Remove, path).await?;
        if !self.0.fs.borrow().names.contains_key(path) {
            return Err(self.error(DiskOp::Remove, path, io::ErrorKind::NotFound));
        }
        self.name_change(NameChange::Unlink(path.to_owned()));
        Ok(())
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        self.begin_operation(DiskOp::Remove, path).await
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.begin_operation(DiskOp::Sync, path).await?;
        let mut fs = self.0.fs.borrow_mut();
        let (done, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut fs.pending_names)
            .into_iter()
            .partition(|change| directory_of(change) == path);
        fs.pending_names = rest;
        for change in done {
            apply_name(&mut fs.durable_names, &change);
        }
        Ok(())
    }

    async fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        self.begin_operation(DiskOp::Directory, path).await?;
        Ok(self.0.fs.borrow().names.contains_key(path))
    }

    async fn space(&self, path: &Path) -> Result<Space, DiskError> {
        self.begin_operation(DiskOp::Directory, path).await?;
        let capacity = self.0.room.get().unwrap_or(1 << 40);
        Ok(Space {
            capacity,
            available: capacity.saturating_sub(self.used()),
        })
    }

    async fn lock(&self, path: &Path) -> Result<TestLock, DiskError> {
        self.begin_operation(DiskOp::Lock, path).await?;
        if !self.0.locks.borrow_mut().insert(path.to_owned()) {
            return Err(self.error(DiskOp::Lock, path, io::ErrorKind::WouldBlock));
        }
        Ok(TestLock(self.clone(), path.to_owned()))
    }
}

impl TestFile {
    fn check_aligned(&self, range: &Range<usize>, offset: u64) {
        if self.direct {
            let aligned = [range.start, range.len(), offset as usize]
                .iter()
                .all(|value| value % 4096 == 0);
            assert!(
                aligned,
                "unaligned direct I/O: {range:?} at {offset} of {}",
                self.path.display()
            );
        }
    }

    /// Asserts that direct and cached I/O are never mixed on an unsynced page.
    fn access(&self, range: &Range<usize>, offset: u64, op: DiskOp) {
        let mut fs = self.disk.0.fs.borrow_mut();
        let inode = fs
            .inodes
            .get_mut(&self.inode)
            .expect("every open file has an inode");
        for page in offset / 4096..(offset + range.len() as u64).div_ceil(4096) {
            let is_mixed = inode.written.get(&page) == Some(&!self.direct);
            assert!(
                !is_mixed,
                "{op:?} mixes direct and cached I/O on page {page} of {:?}",
                self.path
            );
            if op == DiskOp::Write {
                inode.written.insert(page, self.direct);
            }
        }
        if self.direct && op == DiskOp::Read {
            self.disk.0.direct_reads.update(|count| count + 1);
        } else if self.direct {
            self.disk.0.direct_writes.update(|count| count + 1);
        }
    }

    fn change(&self, change: Change) {
        let mut fs = self.disk.0.fs.borrow_mut();
        let inode = fs
            .inodes
            .get_mut(&self.inode)
            .expect("every open file has an inode");
        apply(&mut inode.current, &change);
        inode.pending.push(change);
    }
}

impl File for TestFile {
    type Buf = TestBuf;

    async fn read_at(
        &self,
        mut buf: TestBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<usize, DiskError>, TestBuf) {
        self.check_aligned(&range, offset);
        self.access(&range, offset, DiskOp::Read);
        if let Err(error) = self.disk.begin_operation(DiskOp::Read, &self.path).await {
            return (Err(error), buf);
        }
        let end = offset + range.len() as u64;
        let unreadable = self
            .disk
            .0
            .unreadable
            .borrow()
            .iter()
            .any(|(path, bytes)| *path == self.path && bytes.start < end && offset < bytes.end);
        if unreadable {
            let source = io::Error::from_raw_os_error(5);
            return (Err(DiskError::new(DiskOp::Read, &self.path, source)), buf);
        }
        let fs = self.disk.0.fs.borrow();
        let content = &fs.inodes[&self.inode].current;
        let start = (offset as usize).min(content.len());
        let count = range.len().min(content.len() - start);
        buf.0[range.start..range.start + count].copy_from_slice(&content[start..start + count]);
        (Ok(count), buf)
    }

    async fn write_at(
        &self,
        buf: TestBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<(), DiskError>, TestBuf) {
        self.check_aligned(&range, offset);
        self.access(&range, offset, DiskOp::Write);
        let data = buf.0[range].to_vec();
        let outcome = self.disk.begin_operation(DiskOp::Write, &self.path).await;
        match &outcome {
            Ok(()) => self.change(Change::Write(offset as usize, data)),
            Err(_) => {
                // The write was already in progress, so some of its sectors may have reached the
                // disk.
                let mut rng = Rng(self.disk.operations());
                for (sector, bytes) in data.chunks(SECTOR).enumerate() {
                    if rng.below(2) == 0 {
                        self.change(Change::Write(
                            offset as usize + sector * SECTOR,
                            bytes.to_vec(),
                        ));
                    }
                }
            }
        }
        (outcome, buf)
    }

    async fn sync_data(&self) -> Result<(), DiskError> {
        self.disk.begin_operation(DiskOp::Sync, &self.path).await?;
        let mut fs = self.disk.0.fs.borrow_mut();
        let inode = fs
            .inodes
            .get_mut(&self.inode)
            .expect("every open file has an inode");
        for change in std::mem::take(&mut inode.pending) {
            apply(&mut inode.durable, &change);
        }
        inode.written.clear();
        Ok(())
    }

    async fn reserve(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        self.disk
            .begin_operation(DiskOp::Allocate, &self.path)
            .await?;
        let room = self.disk.0.room.get().unwrap_or(1 << 40);
        if self.disk.used() + length > room {
            return Err(self
                .disk
                .error(DiskOp::Allocate, &self.path, io::ErrorKind::StorageFull));
        }
        self.change(Change::Extend((offset + length) as usize));
        Ok(())
    }

    async fn truncate(&self, length: u64) -> Result<(), DiskError> {
        self.disk
            .begin_operation(DiskOp::Truncate, &self.path)
            .await?;
        self.change(Change::Truncate(length as usize));
        Ok(())
    }

    async fn length(&self) -> Result<u64, DiskError> {
        self.disk
            .begin_operation(DiskOp::Directory, &self.path)
            .await?;
        Ok(self.disk.0.fs.borrow().inodes[&self.inode].current.len() as u64)
    }
}
