//! A shard's open files.

use super::descriptor::Descriptor;
use super::lane::CHAIN_MAX;
use super::page_cache;
use super::volume::{Timed, Volume};
use crate::ShardBuf;
use futures_util::future::{FutureExt, LocalBoxFuture, Shared};
use hadal_env::{ALIGN, DiskError, DiskOp, File, WriteAt, write_each};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::retry_on_intr;
use std::cell::RefCell;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::PathBuf;
use std::sync::Arc;

/// An open file.
#[derive(Debug)]
pub struct ShardFile {
    file: Arc<Descriptor>,
    path: PathBuf,
    direct: bool,
    syncs: Syncs,
}

/// A sync that outlives its caller. The error is an `errno`.
type SharedSync = Shared<LocalBoxFuture<'static, Result<(), i32>>>;

/// The syncs of a file that are not known to have succeeded. The kernel reports a lost write only
/// once, and any other sync would succeed without having saved anything. A sync therefore also
/// fails if an earlier or a concurrent one does, even one that was canceled.
#[derive(Debug, Default)]
struct Syncs(RefCell<Vec<SharedSync>>);

impl Syncs {
    async fn run(&self, sync: impl Future<Output = io::Result<()>> + 'static) -> Result<(), i32> {
        if let Some(errno) = self.0.borrow().iter().find_map(|it| it.peek()?.err()) {
            return Err(errno);
        }
        let errno = |error: io::Error| error.raw_os_error().unwrap_or(libc::EIO);
        let sync = sync
            .map(move |result| result.map_err(errno))
            .boxed_local()
            .shared();
        self.0.borrow_mut().push(sync.clone());
        sync.await?;
        self.0.borrow_mut().retain(|it| it.peek() != Some(&Ok(())));
        let others = self.0.borrow().clone();
        for other in others {
            other.await?;
        }
        Ok(())
    }
}

impl ShardFile {
    pub(super) fn new(file: Arc<Descriptor>, path: PathBuf, direct: bool) -> Self {
        Self {
            file,
            path,
            direct,
            syncs: Syncs::default(),
        }
    }

    fn error(&self, op: DiskOp, source: io::Error) -> DiskError {
        DiskError::new(op, &self.path, source)
    }

    /// Rejects invalid ranges with a descriptive error. The kernel would return only a bare
    /// `EINVAL`.
    fn check(
        &self,
        op: DiskOp,
        buf: &ShardBuf,
        range: &Range<usize>,
        offset: u64,
    ) -> Result<(), DiskError> {
        let reject =
            |text: String| Err(self.error(op, io::Error::new(io::ErrorKind::InvalidInput, text)));
        let capacity = buf.as_ref().len();
        if range.start > range.end || range.end > capacity {
            return reject(format!(
                "range {range:?} is out of bounds for a buffer of {capacity} bytes"
            ));
        }
        let end = u64::try_from(range.len())
            .ok()
            .and_then(|length| offset.checked_add(length));
        if end.is_none_or(|end| i64::try_from(end).is_err()) {
            return reject(format!("offset {offset} exceeds the maximum file size"));
        }
        let aligned = range.start.is_multiple_of(ALIGN)
            && range.end.is_multiple_of(ALIGN)
            && offset.is_multiple_of(ALIGN as u64);
        if self.direct && !aligned {
            return reject(format!(
                "range {range:?} at offset {offset} is not aligned to {ALIGN} bytes, as direct I/O requires"
            ));
        }
        Ok(())
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.file.file().as_fd()
    }

    fn volume(&self) -> &'static Volume {
        self.file.volume
    }

    /// Runs `work`, which reads the file, on one of its disk's threads.
    pub(crate) async fn reading<T: Send + 'static>(
        &self,
        work: impl FnOnce(&std::fs::File) -> T + Send + 'static,
    ) -> T {
        self.file.on(&self.volume().reads, work).await
    }

    async fn read_loop(
        &self,
        mut buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<usize>, ShardBuf) {
        let mut done = 0;
        while done < range.len() {
            let rest = range.start + done..range.end;
            let (result, returned) = self.file.read_at(buf, rest, offset + done as u64).await;
            buf = returned;
            match result {
                Ok(0) => break,
                Ok(bytes) => done += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return (Err(error), buf),
            }
            // A direct read stops mid-block only at the end of the file, and another read from
            // there would be misaligned.
            if self.direct && !done.is_multiple_of(ALIGN) {
                break;
            }
        }
        (Ok(done), buf)
    }

    async fn write_loop(
        &self,
        mut buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<()>, ShardBuf) {
        let mut done = 0;
        while done < range.len() {
            let rest = range.start + done..range.end;
            let write = vec![(self.file.clone(), rest, offset + done as u64)];
            let (result, returned) = self.file.write(buf, write).await;
            buf = returned;
            let before = done;
            match result {
                Ok(bytes) => done += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return (Err(error), buf),
            }
            if self.direct {
                // Direct I/O must resume at a block boundary, so rewrite the partial block.
                done = done / ALIGN * ALIGN;
            }
            if done == before {
                return (Err(io::Error::from(io::ErrorKind::WriteZero)), buf);
            }
        }
        (Ok(()), buf)
    }
}

/// Maps the three error codes that mean "cannot reserve space" to a single error. `EINVAL` cannot
/// have another cause here, because the range is never empty and the file is a regular file.
fn explain_unsupported(source: io::Error) -> io::Error {
    match source.raw_os_error() {
        Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINVAL) => io::Error::new(
            io::ErrorKind::Unsupported,
            "the file system cannot reserve space",
        ),
        _ => source,
    }
}

impl File for ShardFile {
    type Buf = ShardBuf;

    async fn read_at(
        &self,
        buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<usize, DiskError>, ShardBuf) {
        if let Err(error) = self.check(DiskOp::Read, &buf, &range, offset) {
            return (Err(error), buf);
        }
        let (result, buf) = self.read_loop(buf, range, offset).await;
        (
            result.map_err(|source| self.error(DiskOp::Read, source)),
            buf,
        )
    }

    async fn write_at(
        &self,
        buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (Result<(), DiskError>, ShardBuf) {
        if let Err(error) = self.check(DiskOp::Write, &buf, &range, offset) {
            return (Err(error), buf);
        }
        let (result, buf) = self.write_loop(buf, range, offset).await;
        (
            result.map_err(|source| self.error(DiskOp::Write, source)),
            buf,
        )
    }

    async fn write_in_order(
        buf: ShardBuf,
        writes: &[WriteAt<'_, Self>],
    ) -> (Result<(), DiskError>, ShardBuf) {
        if !(1..=CHAIN_MAX).contains(&writes.len()) {
            return Box::pin(write_each(buf, writes)).await;
        }
        let mut chain = Vec::with_capacity(writes.len());
        for WriteAt {
            file,
            range,
            offset,
        } in writes
        {
            if let Err(error) = file.check(DiskOp::Write, &buf, range, *offset) {
                return (Err(error), buf);
            }
            chain.push((file.file.clone(), range.clone(), *offset));
        }
        let total: usize = writes.iter().map(|write| write.range.len()).sum();
        match writes[0].file.file.write(buf, chain).await {
            (Ok(bytes), buf) if bytes == total => (Ok(()), buf),
            // A failing device must be noticed, even if a second attempt would succeed.
            (Err(source), buf) if source.raw_os_error() == Some(libc::EIO) => {
                (Err(writes[0].file.error(DiskOp::Write, source)), buf)
            }
            // Repeating the writes completes a short one, and shows which file an error is about.
            (_, buf) => Box::pin(write_each(buf, writes)).await,
        }
    }

    async fn sync_data(&self) -> Result<(), DiskError> {
        let file = self.file.clone();
        let result = self.syncs.run(async move { file.sync_data().await }).await;
        result.map_err(|errno| self.error(DiskOp::Sync, io::Error::from_raw_os_error(errno)))
    }

    async fn reserve(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        if length == 0 {
            return Ok(());
        }
        self.file
            .allocate(offset, length)
            .await
            .map_err(|source| self.error(DiskOp::Allocate, explain_unsupported(source)))
    }

    async fn punch_hole(&self, range: Range<u64>) -> Result<(), DiskError> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let punched = self.file.on(&self.volume().writes, move |file| {
            retry_on_intr(|| fallocate(file, flags, range.start, range.end - range.start))
        });
        match punched.await.map_err(|it| explain_unsupported(it.into())) {
            Err(source) if source.kind() == io::ErrorKind::Unsupported => Ok(()),
            outcome => outcome.map_err(|source| self.error(DiskOp::Allocate, source)),
        }
    }

    fn prefetch(&self, range: Range<u64>) -> LocalBoxFuture<'static, ()> {
        let (tx, submitted) = tokio::sync::oneshot::channel::<()>();
        let file = self.file.clone();
        self.volume().reads.spawn(move || {
            if !tx.is_closed() {
                page_cache::prefetch(file.file(), range);
            }
        });
        Box::pin(submitted.map(|_| ()))
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        self.file.is_cached(range)
    }

    fn start_writeback(&self, range: Range<u64>) {
        let fd = self.file.clone();
        self.volume()
            .writes
            .spawn(move || page_cache::start_writeback(fd.file(), range));
    }

    async fn write_back(&self, range: Range<u64>) -> Result<(), DiskError> {
        let _time = self.volume().time(Timed::Sync);
        let fd = self.file.clone();
        let write = self
            .volume()
            .writes
            .run(move || page_cache::write_back(fd.file(), range));
        let result = self.syncs.run(write).await;
        result.map_err(|errno| self.error(DiskOp::Sync, io::Error::from_raw_os_error(errno)))
    }

    async fn truncate(&self, length: u64) -> Result<(), DiskError> {
        // Use a blocking thread, because io_uring cannot truncate and freeing a large file's space
        // is slow.
        let threads = &self.volume().writes;
        let result = self.file.on(threads, move |it| it.set_len(length)).await;
        result.map_err(|source| self.error(DiskOp::Truncate, source))
    }

    async fn length(&self) -> Result<u64, DiskError> {
        let stat = self.file.stat().await;
        let stat = stat.map_err(|source| self.error(DiskOp::Directory, source))?;
        Ok(u64::try_from(stat.st_size).unwrap_or(0))
    }

    async fn is_deleted(&self) -> Result<bool, DiskError> {
        // A cached link count may miss a link that another host has made.
        if self.volume().is_remote() {
            return Ok(false);
        }
        let stat = self.file.stat().await;
        let stat = stat.map_err(|source| self.error(DiskOp::Directory, source))?;
        Ok(stat.st_nlink == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::sync::oneshot;

    #[test]
    fn sync_fails_if_a_concurrent_or_canceled_sync_got_the_error() {
        for is_canceled in [false, true] {
            let syncs = Syncs::default();
            let (finish, finished) = oneshot::channel();
            let mut first = Box::pin(syncs.run(async { finished.await.unwrap() }));
            assert_eq!(first.as_mut().now_or_never(), None);
            if is_canceled {
                drop(first);
            }
            let mut second = pin!(syncs.run(async { Ok(()) }));
            assert_eq!(second.as_mut().now_or_never(), None);
            finish
                .send(Err(io::Error::from_raw_os_error(libc::ENOSPC)))
                .unwrap();
            assert_eq!(second.now_or_never(), Some(Err(libc::ENOSPC)));
        }
    }
}
