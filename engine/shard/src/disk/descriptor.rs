//! The file operations whose implementation depends on the [`IoBackend`]. In both, an operation
//! owns its buffer and a reference to its descriptor until the kernel is done with them, even if the
//! caller is canceled.

use crate::disk::workers::{DiskWorkers, Workers};
use crate::disk::{paths, ring};
use crate::{IoBackend, ShardBuf};
use io_uring::opcode;
use io_uring::squeue::Entry;
use io_uring::types::{Fd, FsyncFlags};
use rustix::fs::{FallocateFlags, fallocate};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

/// An open file or directory. Clones share the descriptor.
#[derive(Clone, Debug)]
pub(crate) struct Descriptor {
    file: Arc<fs::File>,
    /// The threads that do the file's I/O, or `None` if the shard's ring does.
    workers: Option<&'static DiskWorkers>,
}

impl Descriptor {
    pub(crate) fn new(backend: IoBackend, path: &Path, file: fs::File) -> Self {
        Self {
            file: Arc::new(file),
            workers: (backend == IoBackend::Threads).then(|| DiskWorkers::of(path)),
        }
    }

    /// See [`paths::open`].
    pub(crate) async fn open(
        backend: IoBackend,
        path: &Path,
        write: bool,
        flags: i32,
    ) -> io::Result<Self> {
        let file = paths::open(backend, path, write, flags).await?;
        Ok(Self::new(backend, path, file))
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }

    fn ring_fd(&self) -> Fd {
        Fd(self.file.as_raw_fd())
    }

    /// Returns a handle that keeps the file open, for use on another thread.
    pub(crate) fn share(&self) -> Arc<fs::File> {
        Arc::clone(&self.file)
    }

    async fn on<T: Send + 'static>(
        &self,
        threads: &Workers,
        work: impl FnOnce(&fs::File) -> T + Send + 'static,
    ) -> T {
        let file = self.share();
        threads.run(move || work(&file)).await
    }

    /// Reads once into `buf[range]`. The read may be short.
    pub(crate) async fn read_at(
        &self,
        mut buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<usize>, ShardBuf) {
        if let Some(workers) = self.workers {
            let read = move |file: &fs::File| (file.read_at(&mut buf.as_mut()[range], offset), buf);
            return self.on(&workers.reads, read).await;
        }
        let target = &mut buf.as_mut()[range];
        let length = entry_length(target);
        let read = opcode::Read::new(self.ring_fd(), target.as_mut_ptr(), length);
        let entries = &mut [read.offset(offset).build()];
        // SAFETY: The entry refers to the file and to the buffer's mapped memory.
        let (result, (buf, _)) = unsafe { ring::run(entries, (buf, self.share())) }.await;
        (result, buf)
    }

    /// Writes once from each range of `buf`, in order, with one handoff to another thread. The files
    /// must be on the same disk. Returns the total number of bytes written. A write may be short,
    /// and the later ones are then skipped or fail.
    pub(crate) async fn write(
        buf: ShardBuf,
        writes: Vec<(Self, Range<usize>, u64)>,
    ) -> (io::Result<usize>, ShardBuf) {
        if let Some(workers) = writes.iter().find_map(|(to, ..)| to.workers) {
            let write = move |data: &[u8]| {
                let mut total = 0;
                for (to, range, offset) in writes {
                    let written = to.file.write_at(&data[range.clone()], offset)?;
                    total += written;
                    if written < range.len() {
                        break;
                    }
                }
                Ok(total)
            };
            return workers.writes.run(move || (write(buf.as_ref()), buf)).await;
        }
        let entries = writes.iter().map(|(to, range, offset)| {
            let data = &buf.as_ref()[range.clone()];
            opcode::Write::new(to.ring_fd(), data.as_ptr(), entry_length(data))
                .offset(*offset)
                .build()
        });
        let mut entries: Vec<Entry> = entries.collect();
        // SAFETY: The entries refer to the files and to the buffer's mapped memory.
        let (result, (buf, _)) = unsafe { ring::run(&mut entries, (buf, writes)) }.await;
        (result, buf)
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        self.sync(fs::File::sync_data, FsyncFlags::DATASYNC).await
    }

    pub(crate) async fn sync_all(&self) -> io::Result<()> {
        self.sync(fs::File::sync_all, FsyncFlags::empty()).await
    }

    async fn sync(
        &self,
        call: fn(&fs::File) -> io::Result<()>,
        flags: FsyncFlags,
    ) -> io::Result<()> {
        if let Some(workers) = self.workers {
            return self.on(&workers.writes, call).await;
        }
        let entries = &mut [opcode::Fsync::new(self.ring_fd()).flags(flags).build()];
        // SAFETY: The entry refers only to the file.
        unsafe { ring::run(entries, self.share()) }
            .await
            .0
            .map(drop)
    }

    pub(crate) async fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        if let Some(workers) = self.workers {
            let allocate = move |file: &fs::File| {
                rustix::io::retry_on_intr(|| {
                    fallocate(file, FallocateFlags::empty(), offset, length)
                })
            };
            return Ok(self.on(&workers.writes, allocate).await?);
        }
        let entries = &mut [opcode::Fallocate::new(self.ring_fd(), length)
            .offset(offset)
            .build()];
        // SAFETY: The entry refers only to the file.
        unsafe { ring::run(entries, self.share()) }
            .await
            .0
            .map(drop)
    }
}

/// Returns how much of `data` one entry transfers.
fn entry_length(data: &[u8]) -> u32 {
    data.len().min(1 << 30) as u32
}
