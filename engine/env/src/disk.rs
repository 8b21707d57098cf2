//! Files and directories: owned buffers, positional I/O, explicit durability.

use crate::{DiskHealth, Label, WriteBuffers};
use bytes::Bytes;
use core::future::Future;
use core::ops::Range;
use futures_util::future::LocalBoxFuture;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The alignment that direct I/O requires for offsets, lengths and addresses, in bytes.
pub const ALIGN: usize = 4096;

/// Identifies the disk operation that failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskOp {
    /// Opening or creating a file.
    Open,
    /// Reading from a file.
    Read,
    /// Writing to a file.
    Write,
    /// Making written data or directory entries durable. Never retry a failed sync: the kernel may
    /// have dropped the data, and the next sync would succeed without saving it.
    Sync,
    /// Reserving space, or returning it.
    Allocate,
    /// Changing a file's length.
    Truncate,
    /// Renaming a file.
    Rename,
    /// Removing a file or directory.
    Remove,
    /// Creating or listing a directory, or reading metadata.
    Directory,
    /// Taking the directory lock.
    Lock,
}

/// A failed disk operation.
#[derive(Debug)]
pub struct DiskError {
    /// The operation that failed.
    pub op: DiskOp,
    /// The file or directory that the operation was applied to.
    pub path: PathBuf,
    /// The underlying OS error.
    pub source: io::Error,
}

impl DiskError {
    /// Wraps an OS error with the operation and path.
    #[must_use]
    pub fn new(op: DiskOp, path: impl Into<PathBuf>, source: io::Error) -> Self {
        Self {
            op,
            path: path.into(),
            source,
        }
    }

    /// Returns whether the file or directory does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }

    /// Returns whether the process (`EMFILE`) or the system (`ENFILE`) has too many open files.
    #[must_use]
    pub fn is_out_of_descriptors(&self) -> bool {
        matches!(self.source.raw_os_error(), Some(23 | 24))
    }

    /// Returns whether the file system is full or the quota is exhausted.
    #[must_use]
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    /// Returns whether the file system does not support the operation.
    #[must_use]
    pub fn is_unsupported(&self) -> bool {
        self.source.kind() == io::ErrorKind::Unsupported
    }

    /// Returns whether another process holds the lock.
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
    /// The file is created if it is missing.
    IfMissing,
    /// The file is created and must not already exist.
    New,
}

/// How to open a file. Files are always readable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OpenOptions {
    /// Whether to open the file for writing as well.
    pub write: bool,
    /// Whether to create the file.
    pub create: Create,
    /// Bypass the page cache (`O_DIRECT`): offsets, lengths and buffers must be multiples of
    /// [`ALIGN`].
    pub direct: bool,
    /// Make each write durable before it returns (`O_DSYNC`).
    pub dsync: bool,
    /// Expect random access, so that the kernel does not read ahead.
    pub random: bool,
}

impl OpenOptions {
    /// Opens an existing file for reading only.
    #[must_use]
    pub fn read() -> Self {
        Self::default()
    }

    /// Opens an existing file for reading and writing.
    #[must_use]
    pub fn write() -> Self {
        Self {
            write: true,
            ..Self::default()
        }
    }

    /// Opens a file for reading and writing, creating it if it is missing.
    #[must_use]
    pub fn create() -> Self {
        Self {
            write: true,
            create: Create::IfMissing,
            ..Self::default()
        }
    }

    /// Creates a file for reading and writing. The file must not already exist.
    #[must_use]
    pub fn create_new() -> Self {
        Self {
            write: true,
            create: Create::New,
            ..Self::default()
        }
    }

    /// Enables `O_DIRECT`.
    #[must_use]
    pub fn direct(self) -> Self {
        Self {
            direct: true,
            ..self
        }
    }

    /// Disables read-ahead.
    #[must_use]
    pub fn random(self) -> Self {
        Self {
            random: true,
            ..self
        }
    }

    /// Enables `O_DSYNC`.
    #[must_use]
    pub fn dsync(self) -> Self {
        Self {
            dsync: true,
            ..self
        }
    }
}

/// A directory entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DirEntry {
    /// File name without its directory. Entries whose names are not UTF-8 are not listed.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// The size in bytes, if the entry is a file.
    pub length: u64,
}

/// A file system's capacity and free space, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Space {
    /// The total size of the file system.
    pub capacity: u64,
    /// The free space available to this process.
    pub available: u64,
    /// The number of files that can still be created, if the file system limits it.
    pub free_inodes: Option<u64>,
}

impl Space {
    /// Returns the bytes that new files can use. The last few inodes are left for metadata.
    #[must_use]
    pub fn usable(&self) -> u64 {
        const INODES_KEPT: u64 = 16;
        match self.free_inodes {
            Some(..INODES_KEPT) => 0,
            _ => self.available,
        }
    }
}

/// An owned I/O buffer, aligned to [`ALIGN`]. `as_ref` and `as_mut` expose its full capacity. Use
/// `Bytes::from_owner(buf).slice(range)` to share its contents without copying. The buffer returns
/// to its pool when the last `Bytes` is dropped.
pub trait DiskBuf: AsRef<[u8]> + AsMut<[u8]> + Send + Sync + 'static {
    /// Returns the bytes in `range`, without a copy unless memory is scarce. The rest of the buffer
    /// can still be filled, and all of it can be written to a file.
    ///
    /// This freezes everything from the first to the last byte that has been shared, for good.
    /// `as_mut` then panics, so use [`Self::range_mut`].
    fn share(&mut self, range: Range<usize>) -> Bytes {
        Bytes::copy_from_slice(&self.as_ref()[range])
    }

    /// Turns the buffer into the bytes in `range`, without a copy unless memory is scarce.
    fn into_bytes(self, range: Range<usize>) -> Bytes
    where
        Self: Sized,
    {
        Bytes::from_owner(self).slice(range)
    }

    /// Returns a part of the buffer for writing.
    ///
    /// # Panics
    /// Panics if the range is not empty, and overlaps what [`Self::share`] has frozen.
    fn range_mut(&mut self, range: Range<usize>) -> &mut [u8] {
        &mut self.as_mut()[range]
    }

    /// Returns whether this buffer came from [`WriteBuffers::take`].
    fn is_write_buffer(&self) -> bool {
        false
    }

    /// Replaces the label of a write buffer, without a system call. If the process is killed
    /// meanwhile, the next one finds either the old label or the new one, and every byte that was
    /// stored before that label. Dropping a published buffer makes it a [`crate::Leftover`].
    ///
    /// # Panics
    /// Panics unless this is a write buffer.
    fn publish(&mut self, _label: &Label) {
        panic!("only a write buffer can be published");
    }

    /// Removes the label, if there is one.
    fn retract(&mut self) {}
}

/// Access to files and directories by path.
pub trait Disk: Clone + 'static {
    /// An open file.
    type File: File<Buf = Self::Buf>;
    /// The buffer type used for I/O.
    type Buf: DiskBuf;
    /// A guard that keeps a directory locked until it is dropped.
    type Lock: 'static;

    /// Returns a buffer of at least `capacity` bytes, rounded up to [`ALIGN`], with unspecified
    /// contents. Waits if the shard's pool is exhausted. To avoid deadlock, a task that holds a
    /// buffer must not wait for another task that needs a buffer from the same shard.
    fn buf(&self, capacity: usize) -> impl Future<Output = Self::Buf>;

    /// Returns a handle that has `bytes` of buffers to itself, in addition to the shard's pool. I/O
    /// that is stuck on another disk can exhaust the pool, but not this reserve.
    #[must_use]
    fn with_reserve(&self, _bytes: usize) -> Self {
        self.clone()
    }

    /// Returns the memory that outlives this process, if any is known to exist.
    fn write_buffers(&self) -> Option<&dyn WriteBuffers<Self::Buf>> {
        None
    }

    /// Opens a file. A newly created file is durable only after [`Disk::sync_dir`] is called on its
    /// directory.
    fn open(
        &self,
        path: &Path,
        options: OpenOptions,
    ) -> impl Future<Output = Result<Self::File, DiskError>>;

    /// Creates a directory and any missing parents, and makes them durable.
    fn create_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Lists a directory, sorted by name.
    fn read_dir(&self, path: &Path) -> impl Future<Output = Result<Vec<DirEntry>, DiskError>>;

    /// Like [`Disk::read_dir`], but in no particular order. A real disk does not hold the whole
    /// listing in memory. Only the names that `wanted` accepts are visited, which saves reading the
    /// inodes of the others.
    fn visit_dir(
        &self,
        path: &Path,
        mut wanted: impl FnMut(&str) -> bool,
        visit: impl FnMut(DirEntry),
    ) -> impl Future<Output = Result<(), DiskError>> {
        async move {
            let entries = self.read_dir(path).await?.into_iter();
            entries.filter(|entry| wanted(&entry.name)).for_each(visit);
            Ok(())
        }
    }

    /// Renames a file, replacing the target. Durable after [`Disk::sync_dir`].
    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Removes a file. Durable after [`Disk::sync_dir`].
    fn remove_file(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Removes a directory and all its contents.
    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>>;

    /// Returns whether `path` exists.
    fn exists(&self, path: &Path) -> impl Future<Output = Result<bool, DiskError>>;

    /// Returns the capacity and free space of the file system that holds `path`.
    fn space(&self, path: &Path) -> impl Future<Output = Result<Space, DiskError>>;

    /// Returns a number that is the same for directories that are known to share their free space.
    fn file_system(&self, _dir: &Path) -> impl Future<Output = Result<Option<u64>, DiskError>> {
        async { Ok(None) }
    }

    /// Returns whether `path`, which must exist, is known to be on a spinning disk.
    fn is_rotational(&self, _path: &Path) -> impl Future<Output = Result<bool, DiskError>> {
        async { Ok(false) }
    }

    /// Returns whether `path`, which must exist, is known to be on a file system that needs new
    /// space to overwrite a block, so that [`File::reserve`] guarantees nothing.
    fn is_copy_on_write(&self, _path: &Path) -> impl Future<Output = Result<bool, DiskError>> {
        async { Ok(false) }
    }

    /// Identifies the current mount of the file system that holds `dir`, if that is possible. The
    /// number changes whenever completed writes may have been dropped with the page cache: at a
    /// reboot, and when the file system is mounted anew.
    fn mount_id(&self, _dir: &Path) -> impl Future<Output = Result<Option<u128>, DiskError>> {
        async { Ok(None) }
    }

    /// Takes an exclusive inter-process lock on a file, creating the file if necessary. The lock is
    /// held until the returned guard is dropped or the process exits. Fails immediately
    /// ([`DiskError::is_locked`]) if another process holds the lock.
    fn lock(&self, path: &Path) -> impl Future<Output = Result<Self::Lock, DiskError>>;

    /// Returns whether the disk that holds `path` is completing its operations. Only a
    /// [`WatchedDisk`](crate::WatchedDisk) can detect a hang.
    fn health(&self, _path: &Path) -> DiskHealth {
        DiskHealth::Responsive
    }
}

/// One of the writes of [`File::write_in_order`].
pub struct WriteAt<'a, F: ?Sized> {
    /// The file to write to.
    pub file: &'a F,
    /// The part of the buffer to write.
    pub range: Range<usize>,
    /// The position in the file, in bytes.
    pub offset: u64,
}

/// Implements [`File::write_in_order`] with one call to [`File::write_at`] per write.
pub async fn write_each<F: File + ?Sized>(
    mut buf: F::Buf,
    writes: &[WriteAt<'_, F>],
) -> (Result<(), DiskError>, F::Buf) {
    for write in writes {
        buf = match write
            .file
            .write_at(buf, write.range.clone(), write.offset)
            .await
        {
            (Ok(()), buf) => buf,
            failed => return failed,
        };
    }
    (Ok(()), buf)
}

/// An open file. Operations may run concurrently, in which case they reach the disk in an
/// unspecified order. A dropped (canceled) operation may still take effect later.
///
/// Do not mix buffered and direct I/O on a page: after writing a page in one mode, sync the file
/// before accessing that page in the other mode. The simulated disks panic if this rule is broken.
pub trait File: 'static {
    /// The buffer type used for I/O.
    type Buf: DiskBuf;

    /// Reads into `buf[range]` from `offset`. Returns the number of bytes read and the buffer. A
    /// short read happens only at the end of the file.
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

    /// Performs a few writes from `buf` to files on one disk, each after the previous one has
    /// succeeded. This costs less than separate calls to [`File::write_at`].
    fn write_in_order(
        buf: Self::Buf,
        writes: &[WriteAt<'_, Self>],
    ) -> impl Future<Output = (Result<(), DiskError>, Self::Buf)> {
        write_each(buf, writes)
    }

    /// Makes written bytes (and the length needed to read them) durable.
    fn sync_data(&self) -> impl Future<Output = Result<(), DiskError>>;

    /// Reserves space and extends the file; the new bytes read as zero. Fails with
    /// [`DiskError::is_unsupported`] on file systems that cannot reserve space. Prefer
    /// [`File::allocate`], which works on any file system.
    fn reserve(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), DiskError>>;

    /// Extends the file to `offset + length`; the new bytes read as zero. The space is reserved if
    /// the file system supports it. NFS before version 4.2, many FUSE file systems and ext3 cannot
    /// reserve space, so on those file systems a later write may fail because the disk is full. No
    /// other call may change the file's length concurrently.
    fn allocate(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), DiskError>> {
        let end = offset.saturating_add(length);
        async move {
            match self.reserve(offset, length).await {
                // The kernel remembers that reservations are unsupported, so attempting one on
                // every call costs nothing.
                Err(error) if error.is_unsupported() => {}
                outcome => return outcome,
            }
            // Extend the file in one step, as a reservation would, so that a crash leaves either
            // the old length or the new one. Writing zeros could leave an intermediate length, and
            // is unnecessary: the journal writes its own zeros afterward, and replicas do not need
            // them.
            if self.length().await? < end {
                self.truncate(end).await?;
            }
            Ok(())
        }
    }

    /// Returns the space of `range`, which must be aligned to [`ALIGN`], to the file system if that
    /// is supported. The length stays the same. Each page then holds either zeros or its old bytes,
    /// also after a crash.
    fn punch_hole(&self, _range: Range<u64>) -> impl Future<Output = Result<(), DiskError>> {
        async { Ok(()) }
    }

    /// Returns whether all of `range` is currently in the page cache, or `false` if that is
    /// unknown.
    fn is_cached(&self, _range: Range<u64>) -> bool {
        false
    }

    /// Starts loading `range` into the page cache, even if the future is not polled. The future
    /// resolves once the reads are submitted, and dropping it earlier cancels them. This is only a
    /// hint: any error is reported by the read that needs the bytes.
    fn prefetch(&self, _range: Range<u64>) -> LocalBoxFuture<'static, ()> {
        Box::pin(async {})
    }

    /// Asks the kernel to start writing `range` to the device, which speeds up the next sync. This
    /// does not make anything durable, and any error is reported by the next sync.
    fn start_writeback(&self, _range: Range<u64>) {}

    /// Writes the dirty pages of `range` to the device and waits for them, so that the caller
    /// decides in which order files reach the disk. This does not make anything durable, but an
    /// error is a failed sync ([`DiskOp::Sync`]).
    fn write_back(&self, _range: Range<u64>) -> impl Future<Output = Result<(), DiskError>> {
        async { Ok(()) }
    }

    /// Sets the file's length.
    fn truncate(&self, length: u64) -> impl Future<Output = Result<(), DiskError>>;

    /// Returns the file's length in bytes.
    fn length(&self) -> impl Future<Output = Result<u64, DiskError>>;

    /// Returns whether the file is known to have no name left, in any directory. Such a file can
    /// never get a name again.
    fn is_deleted(&self) -> impl Future<Output = Result<bool, DiskError>> {
        async { Ok(false) }
    }
}
