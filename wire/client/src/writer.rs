//! Writes to the end of a file.

use crate::error::Result;
use crate::polled::Polled;
use bytes::Bytes;
use hadal_client_core::{Dfs, EcPolicy, SyncOptions, Writer, pinned_inode_path};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::AsyncWrite;

/// How far a flush takes the data. Each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FlushLevel {
    Visible,
    Durable,
    LengthRecorded,
}

/// A file that is open for appending, returned by [`Client::create`](crate::Client::create) and
/// [`Client::append`](crate::Client::append). It has its own buffer.
///
/// **Call [`close`](Self::close) or `shutdown` when you are done.** Dropping the writer can lose
/// unflushed data, and keeps other clients from writing the file until the lease expires.
///
/// `flush` makes the data visible to new readers, like `hflush` in HDFS. It does nothing for a
/// striped file, whose data is neither visible nor durable until the file is closed.
///
/// # Errors
/// A write may report success while it is still in progress. If it then fails, the next call
/// returns the error, and later ones fail with `BrokenPipe`. Flushed data remains readable. After
/// `QuotaExceeded`, the file ends with its last full block.
#[must_use = "the file stays open until it is closed"]
pub struct FileWriter {
    dfs: Dfs,
    writer: Polled<Writer>,
    pinned_path: String,
    ec_policy: Option<EcPolicy>,
    /// The position once the operation in progress has finished.
    pending_position: u64,
    /// Set if the operation in progress is a flush or a sync.
    flushing: Option<FlushLevel>,
    /// The position of the last successful flush.
    flushed: Option<u64>,
}

impl FileWriter {
    /// The maximum number of bytes to copy from the caller at a time.
    pub(crate) const COPY_MAX: usize = 1 << 20;

    pub(crate) fn new(dfs: Dfs, writer: Writer) -> Self {
        let file = writer.written_file();
        Self {
            dfs,
            pinned_path: pinned_inode_path(&file.path, file.inode),
            ec_policy: writer.ec_policy(),
            writer: Polled::new(writer),
            pending_position: 0,
            flushing: None,
            flushed: None,
        }
    }

    /// The offset of the next write. After an append, this includes the file's original length.
    pub fn position(&self) -> u64 {
        self.writer
            .get()
            .map_or(self.pending_position, Writer::position)
    }

    /// For Hadal's own front ends. Not part of the stable API.
    #[doc(hidden)]
    pub fn ec_policy(&self) -> Option<EcPolicy> {
        self.ec_policy
    }

    /// A path that refers to this file even after a rename.
    pub fn pinned_path(&self) -> &str {
        &self.pinned_path
    }

    /// Writes all of `data` without copying it. If the future is dropped,
    /// [`position`](Self::position) shows whether `data` was accepted, and the next call finishes
    /// writing it.
    pub async fn write_bytes(&mut self, data: Bytes) -> Result<()> {
        self.idle().await?;
        self.pending_position += data.len() as u64;
        self.writer.run(|it| it.write_bytes(data)).await.map(drop)
    }

    /// Flushes the data and waits until it is on the disk of every replica, like `hsync` in HDFS.
    /// For a striped file, this fails with `Unsupported` and leaves the writer usable.
    pub async fn sync_data(&mut self) -> Result<()> {
        self.sync(FlushLevel::Durable).await
    }

    /// Like [`sync_data`](Self::sync_data), but also updates the length in the file's metadata.
    pub async fn sync_all(&mut self) -> Result<()> {
        self.sync(FlushLevel::LengthRecorded).await
    }

    async fn sync(&mut self, level: FlushLevel) -> Result<()> {
        // If every retry started a new sync, an impatient caller would never see one finish.
        let is_resumed = self.flushing >= Some(level);
        self.idle().await?;
        if is_resumed {
            return Ok(());
        }
        let options = SyncOptions {
            update_length: level == FlushLevel::LengthRecorded,
            end_block: false,
        };
        self.flushing = Some(level);
        let synced = self.writer.run(move |it| it.hsync_with(options)).await;
        self.flushing = None;
        synced.map(drop)
    }

    /// Writes the remaining data and closes the file. The data is then on disk, unless
    /// `client.sync_on_close` is off. Closing the file again has no effect.
    pub async fn close(&mut self) -> Result<()> {
        if !self.idle().await?.is_closed() {
            self.writer.run(Writer::close).await?;
        }
        Ok(())
    }

    /// Closes the file at `len`, the position at which it was opened for appending. For Hadal's own
    /// front ends. Not part of the stable API.
    #[doc(hidden)]
    pub async fn undo_append(&mut self, len: u64) -> Result<()> {
        self.flushing = None;
        Ok(self.writer.interrupt().await.undo_append(len).await?)
    }

    /// Removes the whole file, even if the writer has failed or was closed. Does nothing if the
    /// file has been renamed or replaced, or if another writer has taken it over.
    ///
    /// This method is not cancel safe: the file may remain, and stay open until its lease expires.
    pub async fn discard(mut self) -> Result<()> {
        let file = self.writer.interrupt().await.written_file();
        drop(self.writer);
        self.dfs.discard(&file).await?;
        Ok(())
    }

    async fn idle(&mut self) -> Result<&mut Writer> {
        poll_fn(|cx| self.poll_idle(cx)).await?;
        Ok(self.writer.idle())
    }

    fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let result = ready!(self.writer.poll_idle(cx));
        self.pending_position = self.writer.idle().position();
        if self.flushing.take().is_some() && result.is_ok() {
            self.flushed = Some(self.pending_position);
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for FileWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_idle(cx))?;
        let len = data.len().min(Self::COPY_MAX);
        let data = Bytes::copy_from_slice(&data[..len]);
        self.pending_position += len as u64;
        self.writer
            .begin(async move |mut it| (it.write_bytes(data).await, it));
        // The write usually finishes immediately. If it does not, it is still safe to report
        // success, because the operation has its own copy of the bytes.
        let _ = self.poll_idle(cx)?;
        Poll::Ready(Ok(len))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.flushing.is_none() {
            ready!(self.poll_idle(cx))?;
            let is_flushed = self.flushed == Some(self.position());
            let writer = self.writer.idle();
            // Generic code such as `tokio::io::copy` flushes routinely, so this must not fail for a
            // striped file.
            if !is_flushed && !writer.is_closed() && writer.ec_policy().is_none() {
                self.flushing = Some(FlushLevel::Visible);
                self.writer.begin(async |mut it| (it.hflush().await, it));
            }
        }
        self.poll_idle(cx).map_err(Into::into)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_idle(cx))?;
            if self.writer.idle().is_closed() {
                return Poll::Ready(Ok(()));
            }
            self.writer.begin(async |mut it| (it.close().await, it));
        }
    }
}

impl fmt::Debug for FileWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileWriter").finish_non_exhaustive()
    }
}
