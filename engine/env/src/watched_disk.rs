//! A disk that reports its operations to an [`IoWatch`].

use crate::io_watch::IoClass;
use crate::{
    ALIGN, Clock, Create, DirEntry, Disk, DiskError, DiskHealth, File, IoWatch, OpenOptions, Space,
};
use core::convert::Infallible;
use core::future::{Future, poll_fn};
use core::ops::Range;
use core::pin::pin;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Wraps a disk, and reports the operations under each watched directory to that directory's
/// [`IoWatch`]. It never fails or cancels an operation.
#[derive(Clone)]
pub struct WatchedDisk<D> {
    disk: D,
    watches: Rc<[(PathBuf, IoWatch)]>,
}

impl<D: Disk> WatchedDisk<D> {
    /// Watches the given directories. Operations on other paths are not tracked.
    pub fn new(disk: D, watches: impl IntoIterator<Item = (PathBuf, IoWatch)>) -> Self {
        let watches = watches.into_iter().collect();
        Self { disk, watches }
    }

    /// Returns the watch of the innermost watched directory that contains `path`.
    #[must_use]
    pub fn watch_of(&self, path: &Path) -> Option<&IoWatch> {
        let containing = self.watches.iter().filter(|(dir, _)| path.starts_with(dir));
        let innermost = containing.max_by_key(|(dir, _)| dir.as_os_str().len());
        innermost.map(|(_, watch)| watch)
    }

    /// Writes and reads the file at `path` with direct I/O every `interval_ms`, forever. This lets
    /// the watch notice a hang on an idle disk, see that a busy disk is making progress, and know
    /// when a hang has ended. Errors are ignored, because a disk that returns errors is not hung.
    pub async fn probe(&self, clock: &impl Clock, path: &Path, interval_ms: u64) -> Infallible {
        let pause = || clock.sleep_until(clock.now().after_ms(interval_ms));
        // Hold on to the buffers between probes, because hung operations may exhaust the pool.
        let (mut written, mut read) = (self.buf(ALIGN).await, self.buf(ALIGN).await);
        written.as_mut().fill(0);
        let file = loop {
            match self.open(path, OpenOptions::create().direct()).await {
                Ok(file) => break file,
                Err(_) => pause().await,
            }
        };
        // The loops are independent, so that a stuck write does not hide whether reads work.
        let mut writes = pin!(async {
            loop {
                written = file.write_at(written, 0..ALIGN, 0).await.1;
                pause().await;
            }
        });
        let mut reads = pin!(async {
            loop {
                pause().await;
                read = file.read_at(read, 0..ALIGN, 0).await.1;
            }
        });
        poll_fn(|context| {
            let _: core::task::Poll<Infallible> = writes.as_mut().poll(context);
            reads.as_mut().poll(context)
        })
        .await
    }

    fn track<T>(
        &self,
        path: &Path,
        class: IoClass,
        operation: impl Future<Output = T>,
    ) -> impl Future<Output = T> {
        track(self.watch_of(path), class, false, operation)
    }
}

fn track<T>(
    watch: Option<&IoWatch>,
    class: IoClass,
    is_direct: bool,
    operation: impl Future<Output = T>,
) -> impl Future<Output = T> {
    // Each async layer stores its own copy of the future that it wraps. Boxing the future keeps
    // those copies small.
    let operation = Box::pin(operation);
    async move {
        match watch {
            Some(watch) => watch.track(class, is_direct, operation).await,
            None => operation.await,
        }
    }
}

impl<D: Disk> Disk for WatchedDisk<D> {
    type File = WatchedFile<D::File>;
    type Buf = D::Buf;
    type Lock = D::Lock;

    fn buf(&self, capacity: usize) -> impl Future<Output = D::Buf> {
        self.disk.buf(capacity)
    }

    async fn open(&self, path: &Path, options: OpenOptions) -> Result<Self::File, DiskError> {
        let class = match options.create {
            Create::No => IoClass::Read,
            Create::IfMissing | Create::New => IoClass::Write,
        };
        let watch = self.watch_of(path);
        Ok(WatchedFile {
            file: track(watch, class, false, self.disk.open(path, options)).await?,
            watch: watch.cloned(),
            is_direct: options.direct,
        })
    }

    fn create_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        self.track(path, IoClass::Write, self.disk.create_dir_all(path))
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
        self.track(from, IoClass::Write, self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        self.track(path, IoClass::Write, self.disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        // Not tracked, for the same reason as `read_dir`.
        self.disk.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> impl Future<Output = Result<(), DiskError>> {
        self.track(path, IoClass::Sync, self.disk.sync_dir(path))
    }

    fn exists(&self, path: &Path) -> impl Future<Output = Result<bool, DiskError>> {
        self.track(path, IoClass::Read, self.disk.exists(path))
    }

    fn space(&self, path: &Path) -> impl Future<Output = Result<Space, DiskError>> {
        self.track(path, IoClass::Read, self.disk.space(path))
    }

    fn lock(&self, path: &Path) -> impl Future<Output = Result<D::Lock, DiskError>> {
        self.track(path, IoClass::Write, self.disk.lock(path))
    }

    fn health(&self, path: &Path) -> DiskHealth {
        self.watch_of(path).map(IoWatch::health).unwrap_or_default()
    }
}

/// A file that was opened through a [`WatchedDisk`].
pub struct WatchedFile<F> {
    file: F,
    watch: Option<IoWatch>,
    is_direct: bool,
}

impl<F> WatchedFile<F> {
    /// Returns the underlying file. Operations on it are not tracked.
    pub fn get_ref(&self) -> &F {
        &self.file
    }
}

impl<F: File> File for WatchedFile<F> {
    type Buf = F::Buf;

    fn read_at(
        &self,
        buf: F::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> impl Future<Output = (Result<usize, DiskError>, F::Buf)> {
        let read = self.file.read_at(buf, range, offset);
        track(self.watch.as_ref(), IoClass::Read, self.is_direct, read)
    }

    fn write_at(
        &self,
        buf: F::Buf,
        range: Range<usize>,
        offset: u64,
    ) -> impl Future<Output = (Result<(), DiskError>, F::Buf)> {
        let write = self.file.write_at(buf, range, offset);
        track(self.watch.as_ref(), IoClass::Write, self.is_direct, write)
    }

    fn sync_data(&self) -> impl Future<Output = Result<(), DiskError>> {
        track(
            self.watch.as_ref(),
            IoClass::Sync,
            false,
            self.file.sync_data(),
        )
    }

    fn reserve(&self, offset: u64, length: u64) -> impl Future<Output = Result<(), DiskError>> {
        let reserve = self.file.reserve(offset, length);
        track(self.watch.as_ref(), IoClass::Write, false, reserve)
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        self.file.is_cached(range)
    }

    fn start_writeback(&self, range: Range<u64>) {
        self.file.start_writeback(range);
    }

    fn truncate(&self, length: u64) -> impl Future<Output = Result<(), DiskError>> {
        let truncate = self.file.truncate(length);
        track(self.watch.as_ref(), IoClass::Write, false, truncate)
    }

    fn length(&self) -> impl Future<Output = Result<u64, DiskError>> {
        track(
            self.watch.as_ref(),
            IoClass::Read,
            false,
            self.file.length(),
        )
    }
}
