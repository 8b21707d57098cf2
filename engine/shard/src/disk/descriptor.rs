//! Sends the operations on an open file down their [`Route`]. On every route, an operation owns its
//! buffer and a reference to its descriptor until the kernel is done with them, even if the caller
//! is canceled. An operation that io_uring refuses is repeated once, as an ordinary system call.

use super::route::{Operation, Route};
use super::threads::Threads;
use super::volume::{Timed, Volume};
use super::{page_cache, ring};
use crate::{IoBackend, ShardBuf};
use hadal_env::DiskBuf;
use io_uring::opcode;
use io_uring::squeue::Entry;
use io_uring::types::{Fd, FsyncFlags};
use rustix::fs::{FallocateFlags, Mode, OFlags, Stat, fallocate, fcntl_setfl, fstat};
use rustix::io::retry_on_intr;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

/// An open file or directory.
#[derive(Debug)]
pub(super) struct Descriptor {
    /// `None` only while it is being dropped.
    file: Option<fs::File>,
    is_writable: bool,
    /// Whether the file is open with `O_NOATIME`.
    keeps_atime: bool,
    backend: IoBackend,
    pub(super) volume: &'static Volume,
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // Closing a file that was written or deleted can wait for the disk, and any file can be
        // deleted at the last moment.
        let mut fd = self.file.take().expect("a file is dropped once").into();
        if self.route(Operation::Close) == Route::Ring {
            let Err(unclosed) = ring::close(fd) else {
                return;
            };
            fd = unclosed;
        }
        let threads = match self.is_writable {
            true => &self.volume.writes,
            false => &self.volume.reads,
        };
        threads.spawn(move || drop(fd));
    }
}

impl Descriptor {
    pub(super) async fn open(
        backend: IoBackend,
        path: &Path,
        flags: OFlags,
    ) -> io::Result<Arc<Self>> {
        let volume = Volume::of(path);
        let wrap = move |file, keeps_atime| {
            Arc::new(Self {
                file: Some(file),
                is_writable: flags.contains(OFlags::RDWR),
                keeps_atime,
                backend,
                volume,
            })
        };
        let (operation, threads) = match flags.contains(OFlags::CREATE) {
            true => (Operation::ChangeDirectory, &volume.writes),
            false => (Operation::Open, &volume.reads),
        };
        // XFS starts read-ahead when a directory is opened.
        if volume.is_local()
            && !flags.intersects(OFlags::CREATE | OFlags::DIRECTORY)
            && let Some(fd) = page_cache::open(path, flags | OFlags::NOATIME)
        {
            return Ok(wrap(fd.into(), true));
        }
        if volume.route(backend, operation) == Route::Lane {
            let opened = volume.lane().open(path, flags.bits() as i32).await;
            if !ring::is_refused(&opened) {
                let file = opened?;
                let keeps_atime = keep_atime(&file, flags);
                return Ok(wrap(file, keeps_atime));
            }
        }
        let path = path.to_owned();
        let open = move || {
            if operation == Operation::Open && flags.contains(OFlags::RDWR) {
                // Unless its name is cached, opening a file for writing waits for a frozen file
                // system. Readers of a replica open it that way too.
                retry_on_intr(|| rustix::fs::stat(&path))?;
            }
            let open = || rustix::fs::open(&path, flags | OFlags::CLOEXEC, Mode::from(0o666));
            let file = fs::File::from(retry_on_intr(open)?);
            let keeps_atime = keep_atime(&file, flags);
            Ok(wrap(file, keeps_atime))
        };
        threads.run(open).await
    }

    /// Returns whether every page of `range` is known to be cached.
    pub(super) fn is_cached(&self, range: Range<u64>) -> bool {
        self.volume.is_local() && self.keeps_atime && page_cache::holds(self.file().as_fd(), range)
    }

    pub(super) async fn stat(self: &Arc<Self>) -> io::Result<Stat> {
        Ok(match self.volume.is_local() {
            true => fstat(self.file()),
            false => self.on(&self.volume.reads, |it| fstat(it)).await,
        }?)
    }

    pub(super) fn file(&self) -> &fs::File {
        self.file
            .as_ref()
            .expect("the file is open until it is dropped")
    }

    fn ring_fd(&self) -> Fd {
        Fd(self.file().as_raw_fd())
    }

    fn route(&self, operation: Operation) -> Route {
        self.volume.route(self.backend, operation)
    }

    /// Runs `work` on one of `threads`, and keeps the file open meanwhile.
    pub(super) async fn on<T: Send + 'static>(
        self: &Arc<Self>,
        threads: &Threads,
        work: impl FnOnce(&fs::File) -> T + Send + 'static,
    ) -> T {
        let this = Arc::clone(self);
        threads.run(move || work(this.file())).await
    }

    /// Runs `entries` on the ring or on the lane, and keeps the file open meanwhile.
    ///
    /// # Safety
    /// The same as for [`ring::run`], except that `resources` need not own this file.
    async unsafe fn submit<T: Send + 'static>(
        self: &Arc<Self>,
        route: Route,
        mut entries: Vec<Entry>,
        resources: T,
    ) -> (io::Result<usize>, T) {
        let owned = (resources, Arc::clone(self));
        let (result, (resources, _)) = match route {
            // SAFETY: The caller guarantees this.
            Route::Ring => unsafe { ring::run(&mut entries, owned) }.await,
            // SAFETY: The caller guarantees this.
            Route::Lane => unsafe { self.volume.lane().submit(entries, owned) }.await,
            Route::Threads => unreachable!("threads make ordinary system calls"),
        };
        (result, resources)
    }

    /// Reads once into `buf[range]`. The read may be short.
    pub(super) async fn read_at(
        self: &Arc<Self>,
        mut buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<usize>, ShardBuf) {
        let _time = self.volume.time(Timed::Read);
        let route = self.route(Operation::Read);
        if route != Route::Threads {
            let target = buf.range_mut(range.clone());
            let length = entry_length(target);
            let read = opcode::Read::new(self.ring_fd(), target.as_mut_ptr(), length);
            let entries = vec![read.offset(offset).build()];
            // SAFETY: The entry refers to the file and to the buffer's mapped memory.
            let (result, returned) = unsafe { self.submit(route, entries, buf) }.await;
            buf = returned;
            if !ring::is_refused(&result) {
                return (result.inspect(|it| self.volume.count_read(route, *it)), buf);
            }
        }
        let read = move |file: &fs::File| (file.read_at(buf.range_mut(range), offset), buf);
        let (result, buf) = self.on(&self.volume.reads, read).await;
        let result = result.inspect(|it| self.volume.count_read(Route::Threads, *it));
        (result, buf)
    }

    /// Writes once from each range of `buf`, in order, with at most one handoff. The files must be
    /// on the same disk as this one. Returns the total number of bytes written. A write may be
    /// short, and the later ones are then skipped or fail.
    pub(super) async fn write(
        self: &Arc<Self>,
        mut buf: ShardBuf,
        mut writes: Vec<(Arc<Self>, Range<usize>, u64)>,
    ) -> (io::Result<usize>, ShardBuf) {
        let _time = self.volume.time(Timed::Write);
        let claim = ring::claim_writes(std::ptr::from_ref(self.volume).addr());
        let has_ring = claim.is_some();
        let route = self.route(Operation::Write { has_ring });
        let claim = claim.filter(|_| route == Route::Ring);
        if route != Route::Threads {
            let entries = writes.iter().map(|(to, range, offset)| {
                let data = &buf.as_ref()[range.clone()];
                opcode::Write::new(to.ring_fd(), data.as_ptr(), entry_length(data))
                    .offset(*offset)
                    .build()
            });
            let entries = entries.collect();
            // SAFETY: The entries refer to the files and to the buffer's mapped memory.
            let (result, returned) =
                unsafe { self.submit(route, entries, (buf, writes, claim)) }.await;
            (buf, writes, _) = returned;
            if !ring::is_refused(&result) {
                let result = result.inspect(|it| self.volume.count_written(route, *it));
                return (result, buf);
            }
        }
        let write = move |data: &[u8]| {
            let mut total = 0;
            for (to, range, offset) in &writes {
                let written = to.file().write_at(&data[range.clone()], *offset)?;
                total += written;
                if written < range.len() {
                    break;
                }
            }
            Ok(total)
        };
        let threads = &self.volume.writes;
        let (result, buf) = threads.run(move || (write(buf.as_ref()), buf)).await;
        let result = result.inspect(|it| self.volume.count_written(Route::Threads, *it));
        (result, buf)
    }

    pub(super) async fn sync_data(self: &Arc<Self>) -> io::Result<()> {
        self.sync(fs::File::sync_data, FsyncFlags::DATASYNC).await
    }

    pub(super) async fn sync_all(self: &Arc<Self>) -> io::Result<()> {
        self.sync(fs::File::sync_all, FsyncFlags::empty()).await
    }

    async fn sync(
        self: &Arc<Self>,
        call: fn(&fs::File) -> io::Result<()>,
        flags: FsyncFlags,
    ) -> io::Result<()> {
        let _time = self.volume.time(Timed::Sync);
        let route = self.route(Operation::Sync);
        if route != Route::Threads {
            let entries = vec![opcode::Fsync::new(self.ring_fd()).flags(flags).build()];
            // SAFETY: The entry refers only to the file.
            let (result, ()) = unsafe { self.submit(route, entries, ()) }.await;
            if !ring::is_refused(&result) {
                return result.map(drop);
            }
        }
        self.on(&self.volume.writes, call).await
    }

    pub(super) async fn allocate(self: &Arc<Self>, offset: u64, length: u64) -> io::Result<()> {
        let route = self.route(Operation::Allocate);
        if route != Route::Threads {
            let allocate = opcode::Fallocate::new(self.ring_fd(), length);
            let entries = vec![allocate.offset(offset).build()];
            // SAFETY: The entry refers only to the file.
            let (result, ()) = unsafe { self.submit(route, entries, ()) }.await;
            if !ring::is_refused(&result) {
                return result.map(drop);
            }
        }
        let allocate = move |file: &fs::File| {
            retry_on_intr(|| fallocate(file, FallocateFlags::empty(), offset, length))
        };
        Ok(self.on(&self.volume.writes, allocate).await?)
    }
}

/// Sets `O_NOATIME` on a file that was opened with `flags`, and returns whether that worked. Only
/// the owner may, so passing the flag to `open` would fail for some imported files.
fn keep_atime(file: &fs::File, flags: OFlags) -> bool {
    fcntl_setfl(file, flags | OFlags::NOATIME).is_ok()
}

/// Returns how much of `data` one entry transfers.
fn entry_length(data: &[u8]) -> u32 {
    data.len().min(1 << 30) as u32
}
