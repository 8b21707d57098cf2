//! The file operations whose implementation depends on the [`IoBackend`]. In both, an operation
//! owns its buffer and a reference to its descriptor until the kernel is done with them, even if the
//! caller is canceled.

use crate::ring::submitted;
use crate::workers::{DiskWorkers, joined, reading, writing};
use crate::{IoBackend, ShardBuf};
use rustix::fs::{FallocateFlags, fallocate};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};
use tokio_uring::buf::BoundedBuf;

/// An open file or directory. Clones share the descriptor.
#[derive(Clone, Debug)]
pub(crate) enum Descriptor {
    Ring(Rc<tokio_uring::fs::File>),
    Threads(BlockingFile),
}

#[derive(Clone, Debug)]
pub(crate) struct BlockingFile {
    file: Arc<fs::File>,
    workers: &'static DiskWorkers,
}

impl BlockingFile {
    async fn reading<T: Send + 'static>(
        &self,
        work: impl FnOnce(&fs::File) -> T + Send + 'static,
    ) -> T {
        let file = Arc::clone(&self.file);
        self.workers.reads.run(move || work(&file)).await
    }

    async fn writing<T: Send + 'static>(
        &self,
        work: impl FnOnce(&fs::File) -> T + Send + 'static,
    ) -> T {
        let file = Arc::clone(&self.file);
        self.workers.writes.run(move || work(&file)).await
    }
}

impl Descriptor {
    pub(crate) fn new(backend: IoBackend, path: &Path, file: fs::File) -> Self {
        match backend {
            IoBackend::IoUring => Self::Ring(Rc::new(tokio_uring::fs::File::from_std(file))),
            IoBackend::Threads => Self::Threads(BlockingFile {
                file: Arc::new(file),
                workers: DiskWorkers::of(path),
            }),
        }
    }

    /// Opens `path` for reading, and for writing if `write` is set. `flags` go to `open(2)`.
    pub(crate) async fn open(
        backend: IoBackend,
        path: &Path,
        write: bool,
        flags: i32,
    ) -> io::Result<Self> {
        match backend {
            IoBackend::IoUring => {
                let (mut options, path) = (tokio_uring::fs::OpenOptions::new(), path.to_owned());
                options.read(true).write(write).custom_flags(flags);
                // A separate task keeps running if the caller is canceled. Otherwise, the descriptor
                // that the kernel eventually returns would leak.
                let task =
                    tokio::task::spawn_local(async move { submitted(options.open(path)).await });
                Ok(Self::Ring(Rc::new(joined(task).await?)))
            }
            IoBackend::Threads => {
                let mut options = fs::OpenOptions::new();
                options.read(true).write(write).custom_flags(flags);
                let open = move |path: &Path| options.open(path);
                let file = if write || flags & libc::O_CREAT != 0 {
                    writing(path, open).await?
                } else {
                    reading(path, open).await?
                };
                Ok(Self::new(backend, path, file))
            }
        }
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        match self {
            // SAFETY: The result borrows `file`, which keeps the descriptor open.
            Self::Ring(file) => unsafe { BorrowedFd::borrow_raw(file.as_raw_fd()) },
            Self::Threads(blocking) => blocking.file.as_fd(),
        }
    }

    /// Returns a handle that keeps the file open, for use on another thread.
    pub(crate) fn share(&self) -> io::Result<Arc<fs::File>> {
        match self {
            Self::Ring(_) => Ok(Arc::new(self.fd().try_clone_to_owned()?.into())),
            Self::Threads(blocking) => Ok(Arc::clone(&blocking.file)),
        }
    }

    /// Reads once into `buf[range]`. The read may be short.
    pub(crate) async fn read_at(
        &self,
        mut buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<usize>, ShardBuf) {
        match self {
            Self::Ring(file) => {
                let (result, slice) = submitted(file.read_at(buf.slice(range), offset)).await;
                (result, slice.into_inner())
            }
            Self::Threads(file) => {
                file.reading(move |file| (file.read_at(&mut buf.as_mut()[range], offset), buf))
                    .await
            }
        }
    }

    /// Writes once from `buf[range]`. The write may be short.
    pub(crate) async fn write_at(
        &self,
        buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<usize>, ShardBuf) {
        match self {
            Self::Ring(file) => {
                let (result, slice) =
                    submitted(file.write_at(buf.slice(range), offset).submit()).await;
                (result, slice.into_inner())
            }
            Self::Threads(file) => {
                file.writing(move |file| (file.write_at(&buf.as_ref()[range], offset), buf))
                    .await
            }
        }
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        match self {
            Self::Ring(file) => submitted(file.sync_data()).await,
            Self::Threads(file) => file.writing(fs::File::sync_data).await,
        }
    }

    pub(crate) async fn sync_all(&self) -> io::Result<()> {
        match self {
            Self::Ring(file) => submitted(file.sync_all()).await,
            Self::Threads(file) => file.writing(fs::File::sync_all).await,
        }
    }

    pub(crate) async fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        match self {
            Self::Ring(file) => submitted(file.fallocate(offset, length, 0)).await,
            Self::Threads(file) => {
                let allocate = move |file: &fs::File| {
                    rustix::io::retry_on_intr(|| {
                        fallocate(file, FallocateFlags::empty(), offset, length)
                    })
                };
                Ok(file.writing(allocate).await?)
            }
        }
    }
}

pub(crate) async fn rename(backend: IoBackend, from: &Path, to: &Path) -> io::Result<()> {
    match backend {
        IoBackend::IoUring => submitted(tokio_uring::fs::rename(from, to)).await,
        IoBackend::Threads => {
            let to = to.to_owned();
            writing(from, move |from| fs::rename(from, to)).await
        }
    }
}

pub(crate) async fn remove_file(backend: IoBackend, path: &Path) -> io::Result<()> {
    match backend {
        IoBackend::IoUring => submitted(tokio_uring::fs::remove_file(path)).await,
        IoBackend::Threads => writing(path, |path| fs::remove_file(path)).await,
    }
}
