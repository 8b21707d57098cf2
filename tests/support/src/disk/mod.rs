//! An in-memory disk, and the controls that tests use to inspect and break it.

mod cold;
mod file_system;
mod operations;

pub use file_system::Keep;

use crate::{Rng, WriteMemory, block_on};
use file_system::{FileSystem, Inode};
use hadal_env::DiskOp;
use std::cell::{RefCell, RefMut};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

/// The fault to inject at the chosen operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Only this operation fails.
    Error(ErrorKind),
    /// If this operation needs space, it fails with a disk-full error. Later operations succeed.
    Full,
    /// Like [`Self::Full`], but even a write to reserved space fails, as on ZFS or Btrfs.
    FullEvenIfReserved,
    /// From this operation on, nothing can be allocated, created, renamed or extended.
    Exhausted,
    /// If this operation is a sync, it fails with a disk-full error. Later operations succeed.
    FullFlush,
    /// This and all later operations fail, so the code under test runs its error paths. Those no
    /// longer affect the write buffers.
    Crash,
    /// This operation takes effect without being synced, and no operation returns from then on.
    /// See [`MemDisk::run`].
    Halt,
}

#[derive(Default)]
struct DiskState {
    fs: FileSystem,
    memory: WriteMemory,
    locks: BTreeSet<PathBuf>,
    jitter: Option<Rng>,
    capacity: Option<u64>,
    is_rotational: bool,
    is_copy_on_write: bool,
    mount: Option<u128>,
    operations: u64,
    bytes_read: u64,
    cold: Option<cold::ColdReads>,
    direct_reads: u64,
    direct_writes: u64,
    writebacks: Vec<(PathBuf, Range<u64>)>,
    /// The injected fault, and the number of the operation that it hits.
    fault: Option<(u64, Fault)>,
    failed: Option<DiskOp>,
    is_halted: bool,
    bad_paths: Vec<PathBuf>,
    /// Byte ranges that the device fails to read.
    unreadable: Vec<(PathBuf, Range<u64>)>,
}

/// An in-memory disk. Clones refer to the same disk.
///
/// * Writes, length changes and directory changes are durable only after a sync (or with `dsync`).
///   A crash loses, keeps or tears the others: see [`Keep`].
/// * Any operation can fail. A failed operation has no effect, except that a failed write may have
///   written any of its sectors.
/// * Data at rest changes only when a test changes it. Methods that take the path of an existing
///   file panic if there is none.
/// * Misuse panics: unaligned direct I/O, a write to a read-only file, a rename across directories,
///   or both direct and cached I/O on an unsynced page.
///
/// By default, every operation yields once before it takes effect, so that operations interleave.
#[derive(Clone, Default)]
pub struct MemDisk(Rc<RefCell<DiskState>>);

impl MemDisk {
    /// Creates a disk whose operations yield zero to three times, so that they finish out of order.
    #[must_use]
    pub fn reordering() -> Self {
        let disk = Self::default();
        disk.state().jitter = Some(Rng::new(0));
        disk
    }

    fn state(&self) -> RefMut<'_, DiskState> {
        self.0.borrow_mut()
    }

    /// Like [`block_on`], but returns `None` if a [`Fault::Halt`] stops the future.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut future = pin!(future);
        block_on(poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Pending if self.state().is_halted => Poll::Ready(None),
            poll => poll.map(Some),
        }))
    }

    /// Returns the memory behind this disk's write buffers. There are none until it has a limit.
    pub fn write_memory(&self) -> WriteMemory {
        self.state().memory.clone()
    }

    /// The number of operations so far.
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// The number of bytes read so far.
    pub fn bytes_read(&self) -> u64 {
        self.state().bytes_read
    }

    /// Runs `reads` with an empty page cache. Returns the number of seeks that a spinning disk
    /// would make for them, and the number of bytes that it would transfer.
    pub async fn cold_reads<T>(&self, reads: impl Future<Output = T>) -> (u64, u64) {
        self.state().cold = Some(cold::ColdReads::default());
        reads.await;
        let cold = self.state().cold.take().expect("calls do not overlap");
        (cold.seeks, cold.bytes)
    }

    /// The number of direct reads and the number of direct writes so far.
    pub fn direct_io(&self) -> (u64, u64) {
        let state = self.state();
        (state.direct_reads, state.direct_writes)
    }

    /// Returns the ranges whose writeback was requested, in order.
    pub fn writebacks(&self) -> Vec<(PathBuf, Range<u64>)> {
        self.state().writebacks.clone()
    }

    /// Lets `after` more operations succeed, then injects `fault` into the next one.
    pub fn inject(&self, after: u64, fault: Fault) {
        let mut state = self.state();
        state.fault = Some((state.operations + after, fault));
        state.failed = None;
    }

    /// Cancels the injected fault.
    pub fn heal(&self) {
        self.state().fault = None;
    }

    /// Returns the last operation that was made to fail, if any.
    pub fn failed(&self) -> Option<DiskOp> {
        self.state().failed
    }

    /// Makes all future operations on paths under `prefix` fail.
    pub fn break_path(&self, prefix: &Path) {
        self.state().bad_paths.push(prefix.to_owned());
    }

    /// Makes all future reads that overlap `bytes` fail.
    pub fn break_sector(&self, path: &Path, bytes: Range<u64>) {
        self.state().unreadable.push((path.to_owned(), bytes));
    }

    /// Makes this disk and its forks claim to be spinning disks.
    pub fn set_rotational(&self) {
        self.state().is_rotational = true;
    }

    /// Makes this disk and its forks claim to have a copy-on-write file system.
    pub fn set_copy_on_write(&self) {
        self.state().is_copy_on_write = true;
    }

    /// Sets what [`hadal_env::Disk::mount_id`] returns. No crash changes it.
    pub fn set_mount(&self, mount: Option<u128>) {
        self.state().mount = mount;
    }

    /// Sets the capacity, beyond which reservations and writes fail.
    pub fn set_room(&self, bytes: u64) {
        self.state().capacity = Some(bytes);
    }

    /// Marks all dirty pages as clean without saving them, as Linux does when a sync fails.
    pub fn lose_writeback(&self) {
        let inodes = &mut self.state().fs.inodes;
        inodes.iter_mut().for_each(Inode::lose_writeback);
    }

    /// Returns the number of changes that a crash could lose.
    pub fn unsynced(&self) -> usize {
        self.state().fs.unsynced()
    }

    /// Returns an independent copy of the disk, without its locks, faults and counters. Published
    /// write buffers are leftovers in the copy.
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = self.state();
        Self(Rc::new(RefCell::new(DiskState {
            fs: state.fs.clone(),
            memory: state.memory.fork(),
            jitter: state.jitter.clone(),
            is_rotational: state.is_rotational,
            is_copy_on_write: state.is_copy_on_write,
            mount: state.mount,
            ..DiskState::default()
        })))
    }

    /// Returns a [fork](Self::fork) of the disk as it would be after a crash at this point.
    #[must_use]
    pub fn after_crash(&self, keep: Keep) -> Self {
        let disk = self.fork();
        disk.state().fs.crash(keep);
        if !matches!(keep, Keep::All | Keep::Cached) {
            disk.write_memory().erase();
        }
        disk
    }

    /// Runs `check` on each state that a crash at this point could leave behind. This covers every
    /// subset of the first eight unsynced changes, and `torn_samples` states with torn writes.
    pub fn each_crash(&self, torn_samples: u64, check: impl FnMut(Self)) {
        let subsets = (0..1 << self.unsynced().min(8)).map(Keep::Mask);
        let keeps = subsets.chain((0..torn_samples).map(Keep::Sectors));
        keeps.map(|keep| self.after_crash(keep)).for_each(check);
    }

    /// Returns the paths of all files.
    pub fn files(&self) -> Vec<PathBuf> {
        self.state().fs.names.keys().cloned().collect()
    }

    /// Returns the names of the files in a directory.
    pub fn names(&self, dir: impl AsRef<Path>) -> Vec<String> {
        let name = |path: &PathBuf| name_in(dir.as_ref(), path);
        self.state().fs.names.keys().filter_map(name).collect()
    }

    /// Returns a file's contents.
    pub fn content(&self, path: impl AsRef<Path>) -> Vec<u8> {
        self.state().fs.file(path.as_ref()).visible.clone()
    }

    /// Durably creates or overwrites a file, and creates its directory.
    pub fn put(&self, path: impl AsRef<Path>, content: Vec<u8>) {
        self.state().fs.put(path.as_ref(), content);
    }

    /// Durably gives a file another name.
    pub fn hard_link(&self, original: &Path, link: &Path) {
        self.state().fs.hard_link(original, link);
    }

    /// Durably modifies a file, which must have no unsynced changes.
    pub fn edit<T>(&self, path: &Path, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        self.state().fs.file(path).edit(change)
    }

    /// Flips the bits of `mask` in one byte of a file, as seen by readers until the next crash.
    /// Unlike [`Self::edit`], this does not copy the file.
    pub fn flip(&self, path: &Path, byte: usize, mask: u8) {
        self.state().fs.file(path).visible[byte] ^= mask;
    }

    /// Durably removes a file. Open handles can still read it.
    pub fn remove(&self, path: &Path) {
        assert!(self.state().fs.names.contains_key(path), "no {path:?}");
        self.state().fs.remove_all(path);
    }
}

/// Returns the last component of `path` if it is an entry of `dir`.
fn name_in(dir: &Path, path: &Path) -> Option<String> {
    let name = path.file_name().filter(|_| path.parent() == Some(dir))?;
    name.to_str().map(str::to_owned)
}
