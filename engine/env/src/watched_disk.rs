//! A disk that reports its operations to an [`IoWatch`].

use crate::io_watch::IoClass;
use crate::{
    ALIGN, Clock, Create, DirEntry, Disk, DiskError, DiskHealth, DiskOp, File, IoWatch,
    OpenOptions, Space, WriteAt, within,
};
use core::future::Future;
use core::ops::Range;
use futures_util::future::{LocalBoxFuture, join};
use std::io;
use std::path::Path;

/// Accesses one device, and reports the operations to its [`IoWatch`]. It never cancels an
/// operation, and rejects new ones only after [`IoWatch::close`].
#[derive(Clone)]
pub struct WatchedDisk<D> {
    disk: D,
    watch: IoWatch,
}

impl<D: Disk> WatchedDisk<D> {
    /// Wraps `disk`. Use the result only for paths on the device that `watch` stands for.
    pub fn new(disk: D, watch: IoWatch) -> Self {
        Self { disk, watch }
    }

    /// Writes and reads the file at `path` with direct I/O every `interval_ms`, until the watch is
    /// closed. This lets the watch notice a hang on an idle disk, see that a busy disk is making
    /// progress, and know when a hang has ended. Errors are ignored, because a disk that returns
    /// errors is not hung.
    pub async fn probe(&self, clock: &impl Clock, path: &Path, interval_ms: u64) {
        let is_due = async || {
            within(clock, interval_ms, self.watch.closed())
                .await
                .is_none()
        };
        // Hold on to the buffers between probes, because hung operations may exhaust the pool.
        let (mut written, mut read) = (self.buf(ALIGN).await, self.buf(ALIGN).await);
        written.as_mut().fill(0);
        let file = loop {
            if let Ok(file) = self.open(path, OpenOptions::create().direct()).await {
                break file;
            }
            if !is_due().await {
                return;
            }
        };
        // The loops are independent, so that a stuck write does not hide whether reads work.
        let writes = async {
            loop {
                written = file.write_at(written, 0..ALIGN, 0).await.1;
                if !is_due().await {
                    return;
                }
            }
        };
        let reads = async {
            while is_due().await {
                read = file.read_at(read, 0..ALIGN, 0).await.1;
            }
        };
        join(writes, reads).await;
    }

    /// Watches `work`, which reads from the device by other means, as if it were a single read.
    pub async fn track_read<T>(&self, work: impl Future<Output = T>) -> T {
        self.watch.track(IoClass::Read, false, 0, work).await
    }
}

fn check_open(watch: &IoWatch) -> Result<(), DiskError> {
    if watch.is_closed() {
        // Not `DiskOp::Read`, which would suggest that the data is damaged.
        let source = io::Error::other("its disk is out of service");
        return Err(DiskError::new(DiskOp::Open, "a file", source));
    }
    Ok(())
}

fn track<T>(
    watch: &IoWatch,
    class: IoClass,
    operation: impl Future<Output = Result<T, DiskError>>,
) -> impl Future<Output = Result<T, DiskError>> {
    // Each async layer stores its own copy of the future that it wraps. Boxing the future keeps
    // those copies small.
    let operation = Box::pin(operation);
    async move {
        check_open(watch)?;
        watch.track(class, false, 0, operation).await
    }
}

impl<D: Disk> Disk for WatchedDisk<D> {
    type File = WatchedFile<D::File>;
    type Buf = D::Buf;
    type Lock = D::Lock;

    fn buf(&self, capacity: usize) -> impl Future<Output = D::Buf> {
        self.disk.buf(capacity)
    }

    fn write_buffers(&self) -> Option<&dyn crate::WriteBuffers<D::Buf>> {
        self.disk.write_buffers()
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<Self::File, DiskError> {
        let class = match options.create {
            Create::No => IoClass::Read,
            Create::IfMissing | Create::New => IoClass::Write,
        };
        Ok(WatchedFile {
            file: track(&self.watch, class, self.disk.open(path, options)).await?,
            watch: self.watch.clone(),
            is_direct: options.direct,
        })
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Write, self.disk.create_dir_all(path))
    }

    fn read_dir(&self, path: &Path) -> impl Future<Output = Result<Vec<DirEntry>, DiskError>> {
        // Not tracked: listing millions of files takes minutes even on a healthy disk.
        self.disk.read_dir(path)
    }

    fn visit_dir(
        &self,
        path: &Path,
        wanted: impl FnMut(&str) -> bool,
        visit: impl FnMut(DirEntry),
    ) -> impl Future<Output = Result<(), DiskError>> {
        self.disk.visit_dir(path, wanted, visit)
    }

    fn rename(&self, from: &Path, to: &Path) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Write, self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Write, self.disk.remove_file(path))
    }

    async fn remove_dir_all(&self, path: &Path) -> Result<(), DiskError> {
        check_open(&self.watch)?;
        // Not tracked, for the same reason as `read_dir`.
        self.disk.remove_dir_all(path).await
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Sync, self.disk.sync_dir(path))
    }

    fn exists(&self, path: &Path) -> impl Future<Output = Result<bool, DiskError>> {
        track(&self.watch, IoClass::Read, self.disk.exists(path))
    }

    fn space(&self, path: &Path) -> impl Future<Output = Result<Space, DiskError>> {
        track(&self.watch, IoClass::Read, self.disk.space(path))
    }

    fn file_system(&self, dir: &Path) -> impl Future<Output = Result<Option<u64>, DiskError>> {
        track(&self.watch, IoClass::Read, self.disk.file_system(dir))
    }

    fn is_rotational(&self, path: &Path) -> impl Future<Output = Result<bool, DiskError>> {
        track(&self.watch, IoClass::Read, self.disk.is_rotational(path))
    }

    fn is_copy_on_write(&self, path: &Path) -> impl Future<Output = Result<bool, DiskError>> {
        track(&self.watch, IoClass::Read, self.disk.is_copy_on_write(path))
    }

    fn mount_id(&self, dir: &Path) -> impl Future<Output = Result<Option<u128>, DiskError>> {
        track(&self.watch, IoClass::Read, self.disk.mount_id(dir))
    }

    fn lock(&self, path: &Path) -> impl Future<Output = Result<D::Lock, DiskError>> {
        track(&self.watch, IoClass::Write, self.disk.lock(path))
    }

    fn health(&self, _path: &Path) -> DiskHealth {
        self.watch.health()
    }
}

/// A file that was opened through a [`WatchedDisk`].
pub struct WatchedFile<F> {
    file: F,
    watch: IoWatch,
    is_direct: bool,
}

impl<F> WatchedFile<F> {
    /// Returns the underlying file. Operations on it are not tracked.
    pub fn get_ref(&self) -> &F {
        &self.file
    }

    /// Resolves once reads from the file's disk hang.
    pub async fn reads_hang(&self) {
        self.watch.reaches(DiskHealth::ReadsHang).await;
    }
}

impl<F: File> File for WatchedFile<F> {
    type Buf = F::Buf;

    async fn read_at(
        &self,
        buf: F::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<usize, DiskError>, F::Buf) {
        if let Err(error) = check_open(&self.watch) {
            return (Err(error), buf);
        }
        let bytes = range.len();
        let read = Box::pin(self.file.read_at(buf, range, offset));
        self.watch
            .track(IoClass::Read, self.is_direct, bytes, read)
            .await
    }

    async fn write_at(
        &self,
        buf: F::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<(), DiskError>, F::Buf) {
        if let Err(error) = check_open(&self.watch) {
            return (Err(error), buf);
        }
        let bytes = range.len();
        let write = Box::pin(self.file.write_at(buf, range, offset));
        self.watch
            .track(IoClass::Write, self.is_direct, bytes, write)
            .await
    }

    async fn write_in_order(
        buf: F::Buf,
        writes: &[WriteAt<'_, Self>],
    ) -> (Result<(), DiskError>, F::Buf) {
        let Some(Self {
            watch, is_direct, ..
        }) = writes.first().map(|write| write.file)
        else {
            return (Ok(()), buf);
        };
        if let Err(error) = check_open(watch) {
            return (Err(error), buf);
        }
        let inner = writes.iter().map(|write| WriteAt {
            file: &write.file.file,
            range: write.range.clone(),
            offset: write.offset,
        });
        let inner: Vec<_> = inner.collect();
        let bytes: usize = writes.iter().map(|write| write.range.len()).sum();
        let write = Box::pin(F::write_in_order(buf, &inner));
        watch.track(IoClass::Write, *is_direct, bytes, write).await
    }

    fn sync_data(&self) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Sync, self.file.sync_data())
    }

    fn reserve(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), DiskError>> {
        let reserve = self.file.reserve(offset, length);
        track(&self.watch, IoClass::Write, reserve)
    }

    fn punch_hole(&self, range: Range<u64>) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Write, self.file.punch_hole(range))
    }

    fn prefetch(&self, range: Range<u64>) -> LocalBoxFuture<'static, ()> {
        if self.watch.is_closed() {
            return Box::pin(async {});
        }
        // The reads that follow are tracked.
        self.file.prefetch(range)
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        self.file.is_cached(range)
    }

    fn start_writeback(&self, range: Range<u64>) {
        self.file.start_writeback(range);
    }

    fn write_back(&self, range: Range<u64>) -> impl Future<Output = Result<(), DiskError>> {
        track(&self.watch, IoClass::Sync, self.file.write_back(range))
    }

    fn truncate(&self, length: u64) -> impl Future<Output = Result<(), DiskError>> {
        let truncate = self.file.truncate(length);
        track(&self.watch, IoClass::Write, truncate)
    }

    fn length(&self) -> impl Future<Output = Result<u64, DiskError>> {
        track(&self.watch, IoClass::Read, self.file.length())
    }

    fn is_deleted(&self) -> impl Future<Output = Result<bool, DiskError>> {
        track(&self.watch, IoClass::Read, self.file.is_deleted())
    }
}
