//! A shard's disk implementation.
//!
//! `route` decides whether an operation runs on the shard's `ring`, or on the `lane` or the
//! `threads` of its `volume`.

mod descriptor;
mod directory;
pub(crate) mod file;
mod lane;
mod mount;
pub(crate) mod page_cache;
pub(crate) mod ring;
mod rotational;
pub(crate) mod route;
pub(crate) mod threads;
pub(crate) mod volume;

pub use directory::is_copy_on_write;

use crate::{DirLock, IoBackend, Pool, ShardBuf, ShardFile};
use descriptor::Descriptor;
use directory::{create_all, list, visit_entries};
use hadal_env::{Create, DirEntry, Disk, DiskError, DiskOp, OpenOptions, Space};
use rotational::is_rotational;
use route::{Operation, Route};
use rustix::fs::{Advice, OFlags, fadvise};
use std::future::Future;
use std::io;
use std::marker::PhantomData;
use std::path::Path;
use std::rc::Rc;
use volume::{Volume, reading, writing};

/// Accesses local files. It can be used only on the shard's thread.
///
/// Open, rename, unlink, read, write, sync and close operations each take a [`Route`]. Truncation,
/// locking, directory operations and queries for existence or free space always run on the disk's
/// threads (see [`crate::register_disk`]). The shard itself only opens cached paths and asks about
/// open files, and only on a file system that answers from memory (see [`crate::isolate_disk`]).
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

    fn write_buffers(&self) -> Option<&dyn hadal_env::WriteBuffers<ShardBuf>> {
        Some(crate::TmpfsBuffers::installed()?)
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<ShardFile, DiskError> {
        let mut flags = match options.create {
            Create::No => OFlags::empty(),
            Create::IfMissing => OFlags::CREATE,
            Create::New => OFlags::CREATE | OFlags::EXCL,
        };
        flags.set(OFlags::RDWR, options.write);
        flags.set(OFlags::DIRECT, options.direct);
        // rustix's own constant stands for the slower `O_SYNC`.
        flags.set(
            OFlags::from_bits_retain(libc::O_DSYNC as u32),
            options.dsync,
        );
        let file = Descriptor::open(self.backend, path, flags)
            .await
            .map_err(|it| DiskError::new(DiskOp::Open, path, explain_open_error(it, options)))?;
        let file = ShardFile::new(file, path.to_owned(), options.direct);
        if options.random {
            // This only sets a flag of the descriptor. It is a hint, so ignore errors.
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
        let volume = Volume::of(from);
        let mut renamed = None;
        if volume.route(self.backend, Operation::ChangeDirectory) == Route::Lane {
            renamed = Some(volume.lane().rename(from, to).await);
        }
        let renamed = match renamed.filter(|it| !ring::is_refused(it)) {
            Some(renamed) => renamed,
            None => {
                let to = to.to_owned();
                writing(from, |from| std::fs::rename(from, to)).await
            }
        };
        renamed.map_err(|source| DiskError::new(DiskOp::Rename, from, source))
    }

    async fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        let volume = Volume::of(path);
        let mut removed = None;
        if volume.route(self.backend, Operation::ChangeDirectory) == Route::Lane {
            removed = Some(volume.lane().remove_file(path).await);
        }
        let removed = match removed.filter(|it| !ring::is_refused(it)) {
            Some(removed) => removed,
            None => writing(path, |path| std::fs::remove_file(path)).await,
        };
        removed.map_err(|source| DiskError::new(DiskOp::Remove, path, source))
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        let removed = writing(path, |path| std::fs::remove_dir_all(path)).await;
        removed.map_err(|source| DiskError::new(DiskOp::Remove, path, source))
    }

    async fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        let directory = Descriptor::open(self.backend, path, OFlags::DIRECTORY)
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
            free_inodes: (stat.files() > 0).then(|| stat.files_available()),
        })
    }

    async fn file_system(&self, dir: &Path) -> Result<Option<u64>, DiskError> {
        let found = reading(dir, directory::file_system).await;
        found.map_err(|source| DiskError::new(DiskOp::Directory, dir, source))
    }

    async fn is_rotational(&self, path: &Path) -> Result<bool, DiskError> {
        let found = reading(path, is_rotational).await;
        found.map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn is_copy_on_write(&self, path: &Path) -> Result<bool, DiskError> {
        let found = reading(path, is_copy_on_write).await;
        found.map_err(|source| DiskError::new(DiskOp::Directory, path, source))
    }

    async fn mount_id(&self, dir: &Path) -> Result<Option<u128>, DiskError> {
        let found = reading(dir, mount::mount_id).await;
        found.map_err(|source| DiskError::new(DiskOp::Directory, dir, source))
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
