//! Sends the operations on an open file down their [`Route`]. On every route, an operation owns its
//! buffer and a reference to its descriptor until the kernel is done with them, even if the caller
//! is canceled.

use super::route::{Operation, Placement, Route};
use super::threads::Threads;
use super::volume::Volume;
use super::{page_cache, ring};
use crate::{IoBackend, ShardBuf};
use hadal_env::DiskBuf;
use io_uring::opcode;
use io_uring::squeue::Entry;
use io_uring::types::{Fd, FsyncFlags};
use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, fstat};
use rustix::io::retry_on_intr;
use std::ops::Range;
use std::os::fd::AsRawFd;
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
    backend: IoBackend,
    pub(super) volume: &'static Volume,
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // Closing a file that was written or deleted can wait for the disk.
        let is_deleted = || fstat(self.file()).is_ok_and(|it| it.st_nlink == 0);
        let threads = match self.volume.placement() {
            Placement::Alone => return,
            Placement::Remote if !self.is_writable => &self.volume.reads,
            _ if self.is_writable || is_deleted() => &self.volume.writes,
            _ => return,
        };
        let file = self.file.take();
        threads.spawn(move || drop(file));
    }
}

impl Descriptor {
    pub(super) async fn open(
        backend: IoBackend,
        path: &Path,
        flags: OFlags,
    ) -> io::Result<Arc<Self>> {
        let volume = Volume::of(path);
        let (operation, threads) = match flags.contains(OFlags::CREATE) {
            true => (Operation::ChangeDirectory, &volume.writes),
            false => (Operation::Open, &volume.reads),
        };
        let file = if operation == Operation::Open
            && !volume.is_remote()
            && let Some(fd) = page_cache::open(path, flags)
        {
            fd.into()
        } else if volume.route(backend, operation) == Route::Lane {
            volume.lane().open(path, flags.bits() as i32).await?
        } else {
            let path = path.to_owned();
            let open = move || {
                if operation == Operation::Open && flags.contains(OFlags::RDWR) {
                    // Unless its name is cached, opening a file for writing waits for a frozen
                    // file system. Readers of a replica open it that way too.
                    rustix::fs::stat(&path)?;
                }
                rustix::fs::open(&path, flags | OFlags::CLOEXEC, Mode::from(0o666))
            };
            threads.run(|| retry_on_intr(open)).await?.into()
        };
        Ok(Arc::new(Self {
            file: Some(file),
            is_writable: flags.contains(OFlags::RDWR),
            backend,
            volume,
        }))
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
        let is_writable = self.is_writable;
        let route = self.route(Operation::Read { is_writable });
        let (result, buf) = if route == Route::Threads {
            let read = move |file: &fs::File| (file.read_at(buf.range_mut(range), offset), buf);
            self.on(&self.volume.reads, read).await
        } else {
            let target = buf.range_mut(range);
            let length = entry_length(target);
            let read = opcode::Read::new(self.ring_fd(), target.as_mut_ptr(), length);
            // SAFETY: The entry refers to the file and to the buffer's mapped memory.
            unsafe { self.submit(route, vec![read.offset(offset).build()], buf) }.await
        };
        (result.inspect(|it| self.volume.count_read(route, *it)), buf)
    }

    /// Writes once from each range of `buf`, in order, with at most one handoff. The files must be
    /// on the same disk as this one. Returns the total number of bytes written. A write may be
    /// short, and the later ones are then skipped or fail.
    pub(super) async fn write(
        self: &Arc<Self>,
        buf: ShardBuf,
        writes: Vec<(Arc<Self>, Range<usize>, u64)>,
    ) -> (io::Result<usize>, ShardBuf) {
        let bytes = writes.iter().map(|(_, range, _)| range.len()).sum();
        let route = self.route(Operation::Write(bytes));
        let (result, buf) = if route == Route::Threads {
            let write = move |data: &[u8]| {
                let mut total = 0;
                for (to, range, offset) in writes {
                    let written = to.file().write_at(&data[range.clone()], offset)?;
                    total += written;
                    if written < range.len() {
                        break;
                    }
                }
                Ok(total)
            };
            let threads = &self.volume.writes;
            threads.run(move || (write(buf.as_ref()), buf)).await
        } else {
            let entries = writes.iter().map(|(to, range, offset)| {
                let data = &buf.as_ref()[range.clone()];
                opcode::Write::new(to.ring_fd(), data.as_ptr(), entry_length(data))
                    .offset(*offset)
                    .build()
            });
            let entries = entries.collect();
            // SAFETY: The entries refer to the files and to the buffer's mapped memory.
            let (result, (buf, _)) = unsafe { self.submit(route, entries, (buf, writes)) }.await;
            (result, buf)
        };
        let result = result.inspect(|it| self.volume.count_written(route, *it));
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
        let route = self.route(Operation::Sync);
        if route == Route::Threads {
            return self.on(&self.volume.writes, call).await;
        }
        let entries = vec![opcode::Fsync::new(self.ring_fd()).flags(flags).build()];
        // SAFETY: The entry refers only to the file.
        unsafe { self.submit(route, entries, ()) }.await.0.map(drop)
    }

    pub(super) async fn allocate(self: &Arc<Self>, offset: u64, length: u64) -> io::Result<()> {
        let route = self.route(Operation::Allocate);
        if route == Route::Threads {
            let allocate = move |file: &fs::File| {
                retry_on_intr(|| fallocate(file, FallocateFlags::empty(), offset, length))
            };
            return Ok(self.on(&self.volume.writes, allocate).await?);
        }
        let allocate = opcode::Fallocate::new(self.ring_fd(), length);
        let entries = vec![allocate.offset(offset).build()];
        // SAFETY: The entry refers only to the file.
        unsafe { self.submit(route, entries, ()) }.await.0.map(drop)
    }
}

/// Returns how much of `data` one entry transfers.
fn entry_length(data: &[u8]) -> u32 {
    data.len().min(1 << 30) as u32
}
