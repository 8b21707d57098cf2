//! Files and directories: owned buffers, positional I/O, explicit durability.

use core::future::Future;
use core::ops::Range;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// Alignment in bytes of offsets, lengths and addresses of direct I/O.
pub const ALIGN: usize = 4096;

/// A kind of disk operation, to say which one failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskOp {
    /// Opening or creating a file.
    Open,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Making written bytes or names durable. Never retry it: after a failed sync the kernel may have dropped the data, and the
    /// next sync would succeed without them.
    Sync,
    /// Reserving space.
    Allocate,
    /// Changing a file's length.
    Truncate,
    /// Renaming.
    Rename,
    /// Removing.
    Remove,
    /// Creating or listing a directory, or reading metadata.
    Directory,
    /// Taking the directory lock.
    Lock,
}

/// A failed disk operation.
#[derive(Debug)]
pub struct DiskError {
    /// The operation.
    pub op: DiskOp,
    /// The file or directory.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

impl DiskError {
    /// Adds operation and path to an error of the operating system.
    #[must_use]
    pub fn new(op: DiskOp, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self {
            op,
            path: path.into(),
            source,
        }
    }

    /// The file or directory does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }

    /// The file system (or quota) is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    /// The file system does not have this operation.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        self.source.kind() == io::ErrorKind::Unsupported
    }

    /// Another process holds the lock.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.op == DiskOp::Lock && self.source.kind() == io::ErrorKind::WouldBlock
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.op {
            DiskOp::Open => "open",
            DiskOp::Read => "read",
            DiskOp::Write => "write",
            DiskOp::Sync => "sync",
            DiskOp::Allocate => "reserve space for",
            DiskOp::Truncate => "change the length of",
            DiskOp::Rename => "rename",
            DiskOp::Remove => "remove",
            DiskOp::Directory => "use directory",
            DiskOp::Lock => "lock",
        };
        write!(f, "cannot {verb} {}: {}", self.path.display(), self.source)
    }
}

impl std::error::Error for DiskError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.source)
    }
}

/// Whether opening a file creates it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Create {
    /// The file must exist.
    #[default]
    No,
    /// Created when missing.
    IfMissing,
    /// Must not exist yet.
    New,
}

/// How to open a file. Files are always readable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OpenOptions {
    /// Also writable.
    pub write: bool,
    /// Whether it is created.
    pub create: Create,
    /// Bypass the page cache (`O_DIRECT`): offsets, lengths and buffers must be multiples of [`ALIGN`].
    pub direct: bool,
    /// Written bytes are durable when a write returns (`O_DSYNC`).
    pub dsync: bool,
    /// Reads are scattered, so the kernel should not read ahead.
    pub random: bool,
}

impl OpenOptions {
    /// Read only.
    #[must_use]
    pub fn read() -> Self {
        Self::default()
    }

    /// Read and write an existing file.
    #[must_use]
    pub fn write() -> Self {
        Self {
            write: true,
            ..Self::default()
        }
    }

    /// Read and write; created when missing.
    #[must_use]
    pub fn create() -> Self {
        Self {
            write: true,
            create: Create::IfMissing,
            ..Self::default()
        }
    }

    /// Read and write; must not exist yet.
    #[must_use]
    pub fn create_new() -> Self {
        Self {
            write: true,
            create: Create::New,
            ..Self::default()
        }
    }

    /// With `O_DIRECT`.
    #[must_use]
    pub fn direct(self) -> Self {
        Self {
            direct: true,
            ..self
        }
    }

    /// Without read-ahead.
    #[must_use]
    pub fn random(self) -> Self {
        Self {
            random: true,
            ..self
        }
    }

    /// With `O_DSYNC`.
    #[must_use]
    pub fn dsync(self) -> Self {
        Self {
            dsync: true,
            ..self
        }
    }
}

/// One entry of a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirEntry {
    /// File name without its directory. Entries whose names are not UTF-8 are not listed.
    pub name: String,
    /// It is a directory.
    pub is_dir: bool,
    /// Bytes, for a file.
    pub length: u64,
}

/// Space of a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// Its size.
    pub capacity: u64,
    /// Free for this process.
    pub available: u64,
}

/// An owned I/O buffer, aligned to [`ALIGN`]. `as_ref` and `as_mut` give its whole capacity.
/// `Bytes::from_owner(buf).slice(range)` passes its content on without a copy. The buffer returns to
/// its pool when the last `Bytes` is dropped.
pub trait DiskBuf: AsRef<[u8]> + AsMut<[u8]> + Send + Sync + 'static {}

/// A disk: files under paths.
pub trait Disk: Clone + 'static {
    /// An open file.
    type File: File<Buf = Self::Buf>;
    /// Its buffers.
    type Buf: DiskBuf;
    /// Held as long as a directory is locked.
    type Lock: 'static;

    /// A buffer of at least `capacity` bytes, rounded up to [`ALIGN`]. Its content is unspecified.
    /// Waits while the shard's pool is exhausted. So whoever holds a buffer must not wait for another
    /// task of the shard that needs one: that could deadlock.
    fn buf(&self, capacity: usize) -> impl Future<Output = Self::Buf>;

    /// Opens a file. A created file is durable only after [`Disk::sync_dir`] of its directory.
    fn open(
        &self,
        path: &Path,
        options: OpenOptions,
    ) -> impl Future<Output = Result<Self::File, DiskError>>;

    /// Creates a directory and those above it, and makes their names durable.
    fn create_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Lists a directory, sorted by name.
    fn read_dir(&self, path: &Path) -> impl Future<Output = Result<Vec<DirEntry>, DiskError>>;

    /// Renames a file, replacing the target. Durable after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Removes a file. Durable after [`Disk::sync_dir`].
    fn remove_file(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Removes a directory and all below it.
    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Whether something exists at the path.
    fn exists(&self, path: &Path) -> impl Future<Output = Result<bool, DiskError>>;

    /// Space of the file system that holds `path`.
    fn space(&self, path: &Path) -> impl Future<Output = Result<Space, DiskError>>;

    /// Takes an exclusive lock on a file (created when missing) against other processes, until the
    /// returned value is dropped or the process ends. Fails at once ([`DiskError::is_locked`]) when
    /// another holds it.
    fn lock(&self, path: &Path) -> impl Future<Output = Result<Self::Lock, DiskError>>;
}

/// An open file. Operations may run concurrently; their order on disk is then unspecified.
/// A dropped (cancelled) operation may still take effect later.
///
/// A page that was written through the page cache must not be accessed with direct I/O before the
/// next sync, and vice versa. The simulated disks panic if that happens.
pub trait File: 'static {
    /// Its buffers.
    type Buf: DiskBuf;

    /// Reads into `buf[range]` from `offset`. Returns the buffer and how many bytes were read: fewer
    /// than asked only at the end of the file.
    fn read_at(
        &self,
        buf: Self::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> impl Future<Output = (Result<usize, DiskError>, Self::Buf)>;

    /// Writes all of `buf[range]` at `offset`.
    fn write_at(
        &self,
        buf: Self::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> impl Future<Output = (Result<(), DiskError>, Self::Buf)>;

    /// Makes written bytes (and the length needed to read them) durable.
    fn sync_data(&self) -> impl Future<Output = Result<(), DiskError>>;

    /// Reserves space and extends the file; new bytes read as zero. Fails with [`DiskError::is_unsupported`] on file systems that
    /// cannot reserve space. Call [`File::allocate`], which also works there.
    fn reserve(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), DiskError>>;

    /// Extends the file up to `offset + length`; new bytes read as zero. Their space is reserved if the file system can do that.
    /// NFS before version 4.2, many FUSE file systems and ext3 cannot: there a later write may find the disk full. No other call
    /// may change the file's length meanwhile.
    fn allocate(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), DiskError>> {
        let end = offset.saturating_add(length);
        async move {
            match self.reserve(offset, length).await {
                // The kernel remembers the refusal, so asking again costs nothing.
                Err(error) if error.is_unsupported() => {}
                outcome => return outcome,
            }
            // In one step, as a reservation is: a crash leaves the old length or the new one. Writing zeros here would leave others.
            // The journal writes its zeros afterwards in any case, and replicas need none.
            if self.length().await? < end {
                self.truncate(end).await?;
            }
            Ok(())
        }
    }

    /// Whether the page cache holds all of `range` right now. `false` if that is unknown.
    fn is_cached(&self, _range: Range<u64>) -> bool {
        false
    }

    /// Asks the kernel to start writing `range` to the device, which shortens the next sync. This
    /// makes nothing durable, and the next sync reports any error.
    fn start_writeback(&self, _range: Range<u64>) {}

    /// Sets the length.
    fn truncate(&self, length: u64) -> impl Future<Output = Result<(), DiskError>>;

    /// The length in bytes.
    fn length(&self) -> impl Future<Output = Result<u64, DiskError>>;
}
