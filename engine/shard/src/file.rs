//! Files accessed through the shard's ring.

use crate::directory::blocking;
use crate::page_cache;
use crate::ring::submitted;
use crate::{Cores, ShardBuf};
use hadal_env::{ALIGN, DiskError, DiskOp, File};
use nix::sys::stat::fstat;
use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::PathBuf;
use tokio_uring::buf::BoundedBuf;

/// An open file. It uses the ring for writes, syncs, space reservations and uncached reads.
#[derive(Debug)]
pub struct ShardFile {
    file: tokio_uring::fs::File,
    path: PathBuf,
    direct: bool,
    /// The `errno` of the first failed sync. Every later sync returns the same error, because the
    /// kernel reports a lost write only once, and the next sync would succeed without having saved
    /// anything.
    sync_failed: Cell<Option<i32>>,
}

impl ShardFile {
    pub(crate) fn new(file: tokio_uring::fs::File, path: PathBuf, direct: bool) -> Self {
        Self {
            file,
            path,
            direct,
            sync_failed: Cell::new(None),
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

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        // SAFETY: The result borrows `self.file`, which keeps the descriptor open.
        unsafe { BorrowedFd::borrow_raw(self.file.as_raw_fd()) }
    }

    async fn read_loop(
        &self,
        mut buf: ShardBuf,
        range: Range<usize>,
        offset: u64,
    ) -> (io::Result<usize>, ShardBuf) {
        let mut done = 0;
        if !self.direct {
            // A task that reads only cached data must still yield to other tasks.
            tokio::task::coop::consume_budget().await;
            done = page_cache::read(self.fd(), &mut buf.as_mut()[range.clone()], offset);
        }
        while done < range.len() {
            let slice = buf.slice(range.start + done..range.end);
            let (result, slice) = submitted(self.file.read_at(slice, offset + done as u64)).await;
            buf = slice.into_inner();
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
            let slice = buf.slice(range.start + done..range.end);
            let (result, slice) =
                submitted(self.file.write_at(slice, offset + done as u64).submit()).await;
            buf = slice.into_inner();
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

    async fn sync_data(&self) -> Result<(), DiskError> {
        let result = match self.sync_failed.get() {
            None => submitted(self.file.sync_data()).await,
            Some(errno) => Err(io::Error::from_raw_os_error(errno)),
        };
        result.map_err(|source| {
            self.sync_failed
                .set(Some(source.raw_os_error().unwrap_or(libc::EIO)));
            self.error(DiskOp::Sync, source)
        })
    }

    async fn reserve(&self, offset: u64, length: u64) -> Result<(), DiskError> {
        if length == 0 {
            return Ok(());
        }
        submitted(self.file.fallocate(offset, length, 0))
            .await
            .map_err(|source| self.error(DiskOp::Allocate, explain_unsupported(source)))
    }

    fn is_cached(&self, range: Range<u64>) -> bool {
        page_cache::holds(self.fd(), range)
    }

    fn start_writeback(&self, range: Range<u64>) {
        if let Ok(fd) = self.fd().try_clone_to_owned() {
            tokio::task::spawn_blocking(move || {
                Cores.unpin_thread();
                page_cache::start_writeback(&fd, range);
            });
        }
    }

    async fn truncate(&self, length: u64) -> Result<(), DiskError> {
        // Use a blocking thread, because io_uring cannot truncate and freeing a large file's space
        // is slow.
        let result = match self.fd().try_clone_to_owned() {
            Ok(fd) => blocking(move || std::fs::File::from(fd).set_len(length)).await,
            Err(error) => Err(error),
        };
        result.map_err(|source| self.error(DiskOp::Truncate, source))
    }

    async fn length(&self) -> Result<u64, DiskError> {
        let stat = fstat(self.fd().as_fd())
            .map_err(|errno| self.error(DiskOp::Directory, errno.into()))?;
        Ok(u64::try_from(stat.st_size).unwrap_or(0))
    }
}
