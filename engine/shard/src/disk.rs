//! A shard's disk implementation.

use crate::directory::{blocking, create_all, list, visit_entries};
use crate::page_cache;
use crate::ring::submitted;
use crate::{Pool, ShardBuf, ShardFile};
use hadal_env::{Create, DirEntry, Disk, DiskError, DiskOp, OpenOptions, Space};
use nix::fcntl::{Flock, FlockArg};
use rustix::fs::{Advice, OFlags, fadvise};
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::os::unix::fs::OpenOptionsExt;
use std::panic::resume_unwind;
use std::path::Path;
use std::rc::Rc;

/// Accesses local files, mostly through the shard's io_uring. It can be used only on the shard's
/// thread.
///
/// Open, rename, unlink, read and write operations use the ring, unless the kernel can serve them
/// from its caches. Truncation, locking, directory operations and queries for existence or free
/// space run on blocking threads. The length of an open file comes from an ordinary system call.
#[derive(Clone, Debug)]
pub struct ShardDisk {
    pool: Pool,
    _not_send: PhantomData<Rc<()>>,
}

impl ShardDisk {
    pub(crate) fn new(pool: Pool) -> Self {
        Self {
            pool,
            _not_send: PhantomData,
        }
    }

    /// Returns the buffer pool, for metrics and for code that needs buffers but no disk.
    #[must_use]
    pub fn pool(&self) -> &Pool {
        &self.pool
    }
}

/// An exclusive file lock (`flock`). It conflicts with locks taken through any other open
/// descriptor, even in this process. Released on drop or when the process exits.
#[derive(Debug)]
pub struct DirLock {
    _flock: Flock<std::fs::File>,
}

impl Disk for ShardDisk {
    type File = ShardFile;
    type Buf = ShardBuf;
    type Lock = DirLock;

    fn buf(&self, capacity: usize) -> impl Future<Output = ShardBuf> {
        self.pool.buf(capacity)
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<ShardFile, DiskError> {
        let mut ring_options = tokio_uring::fs::OpenOptions::new();
        ring_options.read(true).write(options.write);
        let mut flags = 0;
        match options.create {
            Create::No => {}
            // Use raw flags, because tokio-uring will not create a file that is opened read-only.
            Create::IfMissing => flags |= libc::O_CREAT,
            Create::New => flags |= libc::O_CREAT | libc::O_EXCL,
        }
        if options.direct {
            flags |= libc::O_DIRECT;
        }
        if options.dsync {
            flags |= libc::O_DSYNC;
        }
        ring_options.custom_flags(flags);
        let access = if options.write {
            OFlags::RDWR
        } else {
            OFlags::RDONLY
        };
        let cached = (options.create == Create::No)
            .then(|| page_cache::open(path, access | OFlags::from_bits_retain(flags as u32)));
        let file = match cached.flatten() {
            Some(fd) => tokio_uring::fs::File::from_std(fd.into()),
            None => open_detached(path, ring_options).await.map_err(|source| {
                DiskError::new(DiskOp::Open, path, explain_open_error(source, options))
            })?,
        };
        let file = ShardFile::new(file, path.to_owned(), options.direct);
        if options.random {
            // This is only a hint, so ignore errors.
            let _ = fadvise(file.fd(), 0, None, Advice::Random);
        }
        Ok(file)
    }

    async fn create_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let path = path.to_owned();
        blocking(move || create_all(&path)).await
    }

    async fn read_dir(&self, path: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let path = path.to_owned();
        blocking(move || list(&path)).await
    }

    async fn visit_dir(&self, path: &Path, visit: impl FnMut(DirEntry)) -> Result<(), DiskError> {
        visit_entries(path, visit)
            .await
            .map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        submitted(tokio_uring::fs::rename(from, to))
            .await
            .map_err(|source| DiskError::new(DiskOp::Rename, from, source))
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        submitted(tokio_uring::fs::remove_file(path))
            .await
            .map_err(|source| DiskError::new(DiskOp::Remove, path, source))
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let owned = path.to_owned();
        let removed = blocking(move || std::fs::remove_dir_all(owned)).await;
        removed.map_err(|source| DiskError::new(DiskOp::Remove, path, source))
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        let mut options = tokio_uring::fs::OpenOptions::new();
        options.read(true).custom_flags(libc::O_DIRECTORY);
        let directory = open_detached(path, options)
            .await
            .map_err(|source| DiskError::new(DiskOp::Directory, path, source))?;
        submitted(directory.sync_all())
            .await
            .map_err(|source| DiskError::new(DiskOp::Sync, path, source))
    }

    async fn exists(&self, path: &Path) -> Result<bool, DiskError> {
        // Unless the path is cached, the lookup waits for the disk or the file server.
        let owned = path.to_owned();
        blocking(move || owned.try_exists())
            .await
            .map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn space(&self, path: &Path) -> Result<Space, DiskError> {
        // On a network or FUSE file system, this call waits for the server.
        let owned = path.to_owned();
        let stat = blocking(move || nix::sys::statvfs::statvfs(&owned))
            .await
            .map_err(|errno| DiskError::new(DiskOp::Directory, path, errno.into()))?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
        Ok(Space {
            capacity: bytes(stat.blocks()),
            available: bytes(stat.blocks_available()),
        })
    }

    async fn lock(&self, path: &Path) -> Result<DirLock, DiskError> {
        let owned = path.to_owned();
        let locked = blocking(move || {
            let file = std::fs::OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(owned)?;
            Flock::lock(file, FlockArg::LockExclusiveNonblock)
                .map_err(|(_, errno)| io::Error::from(errno))
        });
        let flock = locked
            .await
            .map_err(|source| DiskError::new(DiskOp::Lock, path, source))?;
        Ok(DirLock { _flock: flock })
    }
}

/// Opens a file in a separate task, which keeps running if the caller is canceled. Otherwise, the
/// descriptor that the kernel eventually returns would leak.
async fn open_detached(
    path: &Path,
    options: tokio_uring::fs::OpenOptions,
) -> io::Result<tokio_uring::fs::File> {
    let path = path.to_owned();
    match tokio::task::spawn_local(async move { submitted(options.open(&path)).await }).await {
        Ok(opened) => opened,
        Err(error) => resume_unwind(error.into_panic()),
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
