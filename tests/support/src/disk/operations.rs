//! The disk as the code under test sees it.

use super::file_system::{Change, Inode, NameChange};
use super::{DiskState, Fault, MemDisk, name_in};
use crate::{BufTracker, GARBAGE, Rng};
use bytes::Bytes;
use hadal_env::{
    ALIGN, Create, DirEntry, Disk, DiskBuf, DiskError, DiskOp, File, Label, Leftover, OpenOptions,
    Space, WriteBuffers,
};
use std::future::{pending, poll_fn};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::Poll;

type Result<T> = std::result::Result<T, DiskError>;

const EIO: i32 = 5;

/// A buffer that initially contains garbage.
pub struct MemBuf(Vec<u8>, BufTracker);

impl AsRef<[u8]> for MemBuf {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for MemBuf {
    fn as_mut(&mut self) -> &mut [u8] {
        self.range_mut(0..self.0.len())
    }
}

impl DiskBuf for MemBuf {
    fn share(&mut self, range: Range<usize>) -> Bytes {
        self.1.share(&self.0, range)
    }

    fn range_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        self.1.lend(&self.0, range.clone());
        &mut self.0[range]
    }

    fn is_write_buffer(&self) -> bool {
        self.1.is_write_buffer()
    }

    fn publish(&mut self, label: &Label) {
        self.1.set_label(&self.0, Some(*label));
    }

    fn retract(&mut self) {
        self.1.set_label(&self.0, None);
    }
}

impl Drop for MemBuf {
    fn drop(&mut self) {
        self.1.release(&self.0);
    }
}

pub struct MemLock(MemDisk, PathBuf);

impl Drop for MemLock {
    fn drop(&mut self) {
        self.0.state().locks.remove(&self.1);
    }
}

impl DiskState {
    /// Counts an operation, and applies the fault that hits it, if any.
    fn begin(&mut self, op: DiskOp, path: &Path) -> io::Result<()> {
        let now = self.operations;
        self.operations += 1;
        let is_due = |&(at, fault): &(u64, Fault)| at == now || (at < now && fault == Fault::Crash);
        let fault = self.fault.filter(is_due).map(|(_, fault)| fault);
        self.is_halted = fault == Some(Fault::Halt);
        if matches!(fault, Some(Fault::Crash | Fault::Halt)) {
            self.memory.end_process();
        }
        let kind = match (fault, op) {
            _ if self.bad_paths.iter().any(|bad| path.starts_with(bad)) => ErrorKind::Other,
            (Some(Fault::Error(kind)), _) => kind,
            (
                Some(Fault::Full | Fault::FullEvenIfReserved),
                DiskOp::Allocate | DiskOp::Open | DiskOp::Rename,
            )
            | (Some(Fault::FullEvenIfReserved), DiskOp::Write)
            | (Some(Fault::FullFlush), DiskOp::Sync) => ErrorKind::StorageFull,
            (_, DiskOp::Rename) if self.is_exhausted() => ErrorKind::StorageFull,
            (Some(Fault::Crash), _) => ErrorKind::Other,
            // An interrupted sync guarantees nothing. Any other operation may have taken effect.
            (Some(Fault::Halt), DiskOp::Sync) => ErrorKind::Interrupted,
            _ => return Ok(()),
        };
        self.failed = Some(op);
        Err(kind.into())
    }

    fn is_exhausted(&self) -> bool {
        matches!(self.fault, Some((at, Fault::Exhausted)) if at < self.operations)
    }

    fn space(&self) -> Space {
        let capacity = self.capacity.unwrap_or(1 << 40);
        Space {
            capacity,
            free_inodes: None,
            available: if self.is_exhausted() {
                0
            } else {
                capacity.saturating_sub(self.fs.used())
            },
        }
    }
}

impl MemDisk {
    /// Yields to other tasks, and then runs `action` unless a fault prevents it.
    async fn operate<T>(
        &self,
        op: DiskOp,
        path: &Path,
        action: impl FnOnce(&mut DiskState) -> io::Result<T>,
    ) -> Result<T> {
        let mut yields = self.state().jitter.as_mut().map_or(1, |rng| rng.below(4));
        poll_fn(|cx| {
            if yields == 0 {
                return Poll::Ready(());
            }
            yields -= 1;
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        if !self.state().is_halted {
            let state = &mut *self.state();
            let result = state.begin(op, path).and_then(|()| action(state));
            if !state.is_halted {
                return result.map_err(|error| DiskError::new(op, path, error));
            }
        }
        pending().await
    }

    /// Like [`Self::operate`], for an action that only a fault can make fail.
    async fn apply<T>(
        &self,
        op: DiskOp,
        path: &Path,
        action: impl FnOnce(&mut DiskState) -> T,
    ) -> Result<T> {
        self.operate(op, path, |state| Ok(action(state))).await
    }
}

impl WriteBuffers<MemBuf> for MemDisk {
    fn take(&self, capacity: usize) -> Option<MemBuf> {
        let size = capacity.next_multiple_of(ALIGN);
        let tracker = self.write_memory().take(size)?;
        Some(MemBuf(vec![GARBAGE; size], tracker))
    }

    fn leftovers(&self, owner: u128) -> Vec<Leftover> {
        self.write_memory().leftovers(owner)
    }

    fn discard(&self, key: u64) {
        self.write_memory().discard(key);
    }

    fn is_intact(&self) -> bool {
        self.write_memory().is_intact()
    }

    fn claim(&self, owner: u128) -> Option<u64> {
        Some(self.write_memory().claim(owner, 0))
    }

    fn claims(&self, owner: u128) -> Vec<u64> {
        self.write_memory().claims(owner)
    }

    fn release(&self, owner: u128, nonce: u64) {
        self.write_memory().release(owner, nonce);
    }
}

impl Disk for MemDisk {
    type File = MemFile;
    type Buf = MemBuf;
    type Lock = MemLock;

    async fn buf(&self, capacity: usize) -> MemBuf {
        let size = capacity.next_multiple_of(ALIGN);
        MemBuf(vec![GARBAGE; size], BufTracker::default())
    }

    fn write_buffers(&self) -> Option<&dyn WriteBuffers<MemBuf>> {
        self.write_memory().is_offered().then_some(self)
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<MemFile> {
        let open = |state: &mut DiskState| match (state.fs.names.get(path), options.create) {
            (Some(_), Create::New) => Err(ErrorKind::AlreadyExists.into()),
            (Some(inode), _) => Ok(*inode),
            (None, Create::No) => Err(ErrorKind::NotFound.into()),
            (None, _) if state.is_exhausted() => Err(ErrorKind::StorageFull.into()),
            (None, _) => {
                let fs = &mut state.fs;
                fs.change_name(path, NameChange::Link(fs.inodes.len()))?;
                fs.inodes.push(Inode::default());
                Ok(fs.inodes.len() - 1)
            }
        };
        Ok(MemFile {
            inode: self.operate(DiskOp::Open, path, open).await?,
            disk: self.clone(),
            path: path.to_owned(),
            options,
        })
    }

    async fn create_dir_all(&self, path: &Path) -> Result<()> {
        let create = |it: &mut DiskState| it.fs.dirs.extend(path.ancestors().map(Into::into));
        self.apply(DiskOp::Directory, path, create).await
    }

    async fn read_dir(&self, dir: &Path) -> Result<Vec<DirEntry>> {
        self.operate(DiskOp::Directory, dir, |DiskState { fs, .. }| {
            fs.dirs.get(dir).ok_or(ErrorKind::NotFound)?;
            let files = fs.names.iter().map(|(path, inode)| (path, Some(*inode)));
            let all = files.chain(fs.dirs.iter().map(|path| (path, None)));
            let mut entries = Vec::from_iter(all.filter_map(|(path, inode)| {
                Some(DirEntry {
                    name: name_in(dir, path)?,
                    is_dir: inode.is_none(),
                    length: inode.map_or(0, |inode| fs.inodes[inode].visible.len() as u64),
                })
            }));
            entries.sort();
            Ok(entries)
        })
        .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        assert_eq!(from.parent(), to.parent(), "rename across directories");
        let rename = |it: &mut DiskState| it.fs.change_name(from, NameChange::Rename(to.into()));
        self.operate(DiskOp::Rename, from, rename).await
    }

    async fn remove_file(&self, path: &Path) -> Result<()> {
        let unlink = |it: &mut DiskState| it.fs.change_name(path, NameChange::Unlink);
        self.operate(DiskOp::Remove, path, unlink).await
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.apply(DiskOp::Remove, path, |it| it.fs.remove_all(path))
            .await
    }

    async fn sync_dir(&self, path: &Path) -> Result<()> {
        self.apply(DiskOp::Sync, path, |it| it.fs.sync_dir(path))
            .await
    }

    async fn exists(&self, path: &Path) -> Result<bool> {
        let find = |it: &mut DiskState| it.fs.names.contains_key(path) || it.fs.dirs.contains(path);
        self.apply(DiskOp::Directory, path, find).await
    }

    async fn space(&self, path: &Path) -> Result<Space> {
        self.apply(DiskOp::Directory, path, |it| it.space()).await
    }

    async fn is_rotational(&self, _: &Path) -> Result<bool> {
        Ok(self.state().is_rotational)
    }

    async fn is_copy_on_write(&self, _: &Path) -> Result<bool> {
        Ok(self.state().is_copy_on_write)
    }

    async fn mount_id(&self, _: &Path) -> Result<Option<u128>> {
        Ok(self.state().mount)
    }

    async fn lock(&self, path: &Path) -> Result<MemLock> {
        let lock = |state: &mut DiskState| match state.locks.insert(path.to_owned()) {
            true => Ok(()),
            false => Err(ErrorKind::WouldBlock.into()),
        };
        self.operate(DiskOp::Lock, path, lock).await?;
        Ok(MemLock(self.clone(), path.to_owned()))
    }
}

pub struct MemFile {
    disk: MemDisk,
    path: PathBuf,
    inode: usize,
    options: OpenOptions,
}

impl MemFile {
    /// Asserts that a read or write follows the rules of [`File`], and counts it.
    fn check(&self, op: DiskOp, range: &Range<usize>, offset: usize) {
        let Self { path, options, .. } = self;
        let (state, is_write) = (&mut *self.disk.state(), op == DiskOp::Write);
        assert!(options.write || !is_write, "{path:?} is open read-only");
        if options.direct {
            let is_aligned = (range.start | range.end | offset).is_multiple_of(ALIGN);
            assert!(is_aligned, "unaligned: {range:?} at {offset} of {path:?}");
            state.direct_writes += u64::from(is_write);
            state.direct_reads += u64::from(!is_write);
        }
        let written = &mut state.fs.inodes[self.inode].written;
        for page in offset / ALIGN..(offset + range.len()).div_ceil(ALIGN) {
            assert!(
                written.get(&page) != Some(&!options.direct),
                "{op:?} mixes direct and cached I/O on page {page} of {path:?}"
            );
            if is_write && !options.dsync {
                written.insert(page, options.direct);
            }
        }
    }

    async fn apply<T>(&self, op: DiskOp, action: impl FnOnce(&mut Inode) -> T) -> Result<T> {
        let action = |state: &mut DiskState| action(&mut state.fs.inodes[self.inode]);
        self.disk.apply(op, &self.path, action).await
    }

    /// Applies what reached the disk before a write failed: its first half, or random sectors.
    fn write_partly(&self, write: Change) {
        let (mut rng, mut sectors) = (Rng::new(self.disk.operations()), write.split());
        if rng.chance(1, 2) {
            sectors.truncate(sectors.len().div_ceil(2));
        } else {
            sectors.retain(|_| rng.chance(1, 2));
        }
        for sector in sectors {
            self.disk.state().fs.inodes[self.inode].change(sector, false);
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
    ) -> (Result<usize>, MemBuf) {
        self.check(DiskOp::Read, &range, offset as usize);
        let end = offset + range.len() as u64;
        let read = self.disk.operate(DiskOp::Read, &self.path, |state| {
            let mut bad = state.unreadable.iter().filter(|it| it.0 == self.path);
            if bad.any(|(_, bytes)| bytes.start < end && offset < bytes.end) {
                return Err(io::Error::from_raw_os_error(EIO));
            }
            let content = &state.fs.inodes[self.inode].visible;
            let rest = content.get(offset as usize..).unwrap_or_default();
            let count = range.len().min(rest.len());
            buf.range_mut(range.clone())[..count].copy_from_slice(&rest[..count]);
            state.bytes_read += count as u64;
            if let Some(cold) = &mut state.cold {
                cold.read(
                    self.inode,
                    offset..offset + count as u64,
                    self.options.direct,
                );
            }
            Ok(count)
        });
        (read.await, buf)
    }

    fn prefetch(&self, range: Range<u64>) -> Pin<Box<dyn Future<Output = ()>>> {
        let Range { start, end } = range;
        self.check(DiskOp::Read, &(0..(end - start) as usize), start as usize);
        let state = &mut *self.disk.state();
        let length = state.fs.inodes[self.inode].visible.len() as u64;
        if let Some(cold) = &mut state.cold {
            cold.read(self.inode, start..end.min(length), false);
        }
        Box::pin(async {})
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        let state = self.disk.state();
        state
            .cold
            .as_ref()
            .is_some_and(|it| it.holds(self.inode, range))
    }

    async fn write_at(&self, buf: MemBuf, range: Range<usize>, at: u64) -> (Result<()>, MemBuf) {
        self.check(DiskOp::Write, &range, at as usize);
        let change = || Change::Write(at as usize, buf.0[range.clone()].to_vec());
        let write = self
            .disk
            .operate(DiskOp::Write, &self.path, |state: &mut DiskState| {
                let (inode, end) = (&state.fs.inodes[self.inode], at as usize + range.len());
                let growth = end.saturating_sub(inode.visible.len()) as u64;
                let is_full = state.is_exhausted()
                    || state.fault == Some((state.operations - 1, Fault::Full))
                    || (state.capacity.is_some() && growth > state.space().available);
                if is_full && !inode.has_space_for(at as usize..end) {
                    state.failed = Some(DiskOp::Write);
                    return Err(ErrorKind::StorageFull.into());
                }
                state.fs.inodes[self.inode]
                    .change(change(), self.options.dsync && !state.is_halted);
                Ok(())
            });
        let result = write.await.inspect_err(|_| self.write_partly(change()));
        (result, buf)
    }

    async fn sync_data(&self) -> Result<()> {
        self.apply(DiskOp::Sync, Inode::sync).await
    }

    async fn reserve(&self, offset: u64, length: u64) -> Result<()> {
        let extend = |state: &mut DiskState| {
            if length > state.space().available {
                return Err(ErrorKind::StorageFull.into());
            }
            state.fs.inodes[self.inode].reserve(offset as usize..(offset + length) as usize);
            Ok(())
        };
        self.disk
            .operate(DiskOp::Allocate, &self.path, extend)
            .await
    }

    async fn punch_hole(&self, range: Range<u64>) -> Result<()> {
        let bytes = range.start as usize..range.end as usize;
        self.apply(DiskOp::Allocate, |it| it.punch(bytes)).await
    }

    fn start_writeback(&self, range: Range<u64>) {
        self.disk
            .state()
            .writebacks
            .push((self.path.clone(), range));
    }

    async fn write_back(&self, range: Range<u64>) -> Result<()> {
        self.start_writeback(range);
        self.apply(DiskOp::Sync, |_| ()).await
    }

    async fn truncate(&self, length: u64) -> Result<()> {
        let truncate = |inode: &mut Inode| inode.change(Change::Truncate(length as usize), false);
        self.apply(DiskOp::Truncate, truncate).await
    }

    async fn length(&self) -> Result<u64> {
        self.apply(DiskOp::Directory, |it| it.visible.len() as u64)
            .await
    }

    async fn is_deleted(&self) -> Result<bool> {
        let check = |it: &mut DiskState| it.fs.names.values().all(|inode| *inode != self.inode);
        self.disk.apply(DiskOp::Directory, &self.path, check).await
    }
}
