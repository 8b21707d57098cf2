//! A shard's disk implementation.

mod descriptor;
mod directory;
pub(crate) mod file;
pub(crate) mod page_cache;
mod paths;
pub(crate) mod ring;
mod rotational;
pub(crate) mod workers;

use crate::disk::descriptor::Descriptor;
use crate::disk::directory::{create_all, list, visit_entries};
use crate::disk::rotational::is_rotational;
use crate::disk::workers::{DiskWorkers, reading, writing};
use crate::{DirLock, IoBackend, Pool, ShardBuf, ShardFile};
use hadal_env::{Create, DirEntry, Disk, DiskError, DiskOp, OpenOptions, Space};
use rustix::fs::{Advice, OFlags, fadvise};
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::path::Path;
use std::rc::Rc;

/// Accesses local files. It can be used only on the shard's thread.
///
/// Open, rename, unlink, read, write and sync operations use the shard's [`IoBackend`], unless the
/// kernel can serve them from its caches. Truncation, locking, directory operations and queries for
/// existence or free space always run on the disk's threads (see [`crate::register_disk`]). The
/// length of an open file comes from an ordinary system call.
#[derive(Clone, Debug)]
pub struct ShardDisk {
    backend: IoBackend,
    pool: Pool,
    _not_send: PhantomData<Rc<()>>,
}

impl ShardDisk {
    pub(crate) fn new(backend: IoBackend, pool: Pool) -> Self {
        Self {
            backend,
            pool,
            _not_send: PhantomData,
        }
    }

    /// Returns how this shard performs disk I/O.
    #[must_use]
    pub fn backend(&self) -> IoBackend {
        self.backend
    }

    /// Returns the buffer pool, for metrics and for code that needs buffers but no disk.
    #[must_use]
    pub fn pool(&self) -> &Pool {
        &self.pool
    }
}

impl Disk for ShardDisk {
    type File = ShardFile;
    type Buf = ShardBuf;
    type Lock = DirLock;

    fn buf(&self, capacity: usize) -> impl Future<Output = ShardBuf> {
        self.pool.buf(capacity)
    }

    fn with_reserve(&self, bytes: usize) -> Self {
        Self::new(self.backend, self.pool.with_reserve(bytes))
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<ShardFile, DiskError> {
        let mut flags = 0;
        match options.create {
            Create::No => {}
            // Use raw flags, because `OpenOptions` will not create a file that it opens read-only.
            Create::IfMissing => flags |= libc::O_CREAT,
            Create::New => flags |= libc::O_CREAT | libc::O_EXCL,
        }
        if options.direct {
            flags |= libc::O_DIRECT;
        }
        if options.dsync {
            flags |= libc::O_DSYNC;
        }
        let access = if options.write {
            OFlags::RDWR
        } else {
            OFlags::RDONLY
        };
        let workers = DiskWorkers::of(path);
        let backend = if workers.is_remote() || (options.write && workers.is_isolated()) {
            IoBackend::Threads
        } else {
            self.backend
        };
        let cached = (options.create == Create::No && !workers.is_remote())
            .then(|| page_cache::open(path, access | OFlags::from_bits_retain(flags as u32)));
        let file = match cached.flatten() {
            Some(fd) => Descriptor::new(backend, path, fd.into()),
            None => Descriptor::open(backend, path, options.write, flags)
                .await
                .map_err(|source| {
                    DiskError::new(DiskOp::Open, path, explain_open_error(source, options))
                })?,
        };
        let file = ShardFile::new(file, path.to_owned(), options, workers);
        if options.random {
            // This is only a hint, so ignore errors.
            let _ = fadvise(file.fd(), 0, None, Advice::Random);
        }
        Ok(file)
    }

    async fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        writing(path, create_all).await
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>, DiskError> {
        reading(path, list).await
    }

    async fn visit_dir(
        &self,
        path: &Path,
        wanted: impl FnMut(&str) -> bool,
        visit: impl FnMut(DirEntry),
    ) -> Result<(), DiskError> {
        visit_entries(path, wanted, visit)
            .await
            .map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        paths::rename(self.backend, from, to)
            .await
            .map_err(|source| DiskError::new(DiskOp::Rename, from, source))
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        paths::remove_file(self.backend, path)
            .await
            .map_err(|source| DiskError::new(DiskOp::Remove, path, source))
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let removed = writing(path, |path| std::fs::remove_dir_all(path)).await;
        removed.map_err(|source| DiskError::new(DiskOp::Remove, path, source))
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        let directory = Descriptor::open(self.backend, path, false, libc::O_DIRECTORY)
            .await
            .map_err(|source| DiskError::new(DiskOp::Directory, path, source))?;
        directory
            .sync_all()
            .await
            .map_err(|source| DiskError::new(DiskOp::Sync, path, source))
    }

    async fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        // Unless the path is cached, the lookup waits for the disk or the file server.
        reading(path, Path::try_exists)
            .await
            .map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn space(&self, path: &Path) -> Result<Space, DiskError> {
        // On a network or FUSE file system, this call waits for the server.
        let stat = reading(path, nix::sys::statvfs::statvfs)
            .await
            .map_err(|errno| DiskError::new(DiskOp::Directory, path, errno.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
        Ok(Space {
            capacity: bytes(stat.blocks()),
            available: bytes(stat.blocks_available()),
        })
    }

    async fn is_rotational(&self, path: &Path) -> Result<bool, DiskError> {
        let found = reading(path, is_rotational).await;
        found.map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn lock(&self, path: &Path) -> Result<DirLock, DiskError> {
        let locked = writing(path, DirLock::acquire).await;
        locked.map_err(|source| DiskError::new(DiskOp::Lock, path, source))
    }
}

/// Replaces the bare `EINVAL` from a file system without direct I/O with an error that explains the
/// cause.
fn explain_open_error(source: io::Error, options: OpenOptions) -> io::Error {
    if options.direct && source.raw_os_error() == Some(libc::EINVAL) {
        return io::Error::new(
            io::ErrorKind::Unsupported,
            "the file system does not support direct I/O (O_DIRECT); use ext4 or xfs on a block device",
        );
    }
    source
}
