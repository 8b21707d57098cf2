//! Sequential, positioned and vectored reads.

use crate::error::Result;
use crate::polled::Polled;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use hadal_client_core::{EcPolicy, Order, Part, PartReader, Reader, RelayReader};
use std::fmt;
use std::io::{self, SeekFrom};
use std::ops::{Bound, Range, RangeBounds};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, ReadBuf};

/// Ranges at most this many bytes apart are cheaper to read with one request than with two.
const GAP_MAX: u64 = 64 << 10;
/// Ranges are not merged beyond this many bytes, so that large reads still run in parallel.
const MERGED_MAX: u64 = 4 << 20;
/// The maximum number of concurrent requests per vectored read.
const REQUESTS_MAX: usize = 16;
/// A shorter range, in bytes, is not worth spawning tasks for.
const PARALLEL_MIN: u64 = 4 << 20;

/// A file that is open for reading, returned by [`Client::open`](crate::Client::open).
///
/// Clones have their own position, but share the block locations. A read calls the NameNode only
/// for blocks that have not been located yet, or whose locations no longer work.
///
/// A `File` ends where the file did when it was opened or [refreshed](Self::refresh), and is not
/// affected by a rename. If the file is removed or replaced, reads fail with `NotFound` once the
/// DataNodes have dropped its data.
/// After a [publish](crate::StagedWriter::publish) or [`remove_object`](crate::Client::remove_object),
/// they keep it for up to `namenode.grace_period`, so that readers can finish.
pub struct File {
    /// Never read. All other streams are derived from it.
    origin: Arc<Reader>,
    cursor: Cursor,
}

impl File {
    pub(crate) fn new(origin: Reader) -> Self {
        Self {
            cursor: Cursor::new(origin.range(0..u64::MAX)),
            origin: Arc::new(origin),
        }
    }

    /// The length in bytes when the file was opened or refreshed, including what was flushed.
    pub fn len(&self) -> u64 {
        self.origin.length()
    }

    /// Whether the file had no bytes when it was opened or refreshed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the file had a writer when it was opened or refreshed. If not, [`len`](Self::len) is
    /// the length at which it was closed.
    pub fn is_being_written(&self) -> bool {
        self.origin.is_being_written()
    }

    /// Extends this `File` to what has been flushed by now, and returns the new length. The position
    /// does not move. Clones and streams that already exist keep their length.
    ///
    /// If the future is dropped, nothing changes, and the next call starts over.
    ///
    /// ```no_run
    /// # async fn follow(client: hadal_client::Client) -> std::io::Result<()> {
    /// let mut log = client.open("/log").await?;
    /// loop {
    ///     tokio::io::copy(&mut log, &mut tokio::io::sink()).await?;
    ///     if !log.is_being_written() {
    ///         return Ok(());
    ///     }
    ///     tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    ///     log.refresh().await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails with `NotFound` if the file has been removed or replaced.
    pub async fn refresh(&mut self) -> Result<u64> {
        self.origin = Arc::new(self.origin.reopen().await?);
        self.cursor = Cursor::new(self.origin.range(self.cursor.position..u64::MAX));
        Ok(self.len())
    }

    /// The inode number.
    pub fn ino(&self) -> u64 {
        self.origin.inode().0
    }

    /// For Hadal's own front ends. Not part of the stable API.
    #[doc(hidden)]
    pub fn ec_policy(&self) -> Option<EcPolicy> {
        self.origin.ec_policy()
    }

    /// A path that refers to this file even after a rename. Open it to see appended data. A path
    /// in a snapshot or in `/.reserved/raw` is returned unchanged.
    pub fn pinned_path(&self) -> String {
        self.origin.pinned_path()
    }

    /// Reads a byte range without moving the position. The result is shorter than the range only if
    /// the file ends first. The blocks of a large range are read in parallel.
    pub async fn read_at(&self, range: impl RangeBounds<u64>) -> Result<Bytes> {
        Ok(self.read_vec(self.clamp(&range)).await?.into())
    }

    /// Reads a range that lies within the file.
    pub(crate) async fn read_vec(&self, range: Range<u64>) -> Result<Vec<u8>> {
        let (start, len) = (range.start, range.end - range.start);
        if len < PARALLEL_MIN {
            return Ok(self.origin.range(range).read_to_end().await?);
        }
        let mut contents = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
        let mut parts = self.parts(range, Order::Any);
        while let Some(part) = parts.next_part().await? {
            let mut at = (part.offset - start) as usize;
            for piece in part.pieces {
                contents[at..][..piece.len()].copy_from_slice(&piece);
                at += piece.len();
            }
        }
        Ok(contents)
    }

    /// Like [`read_at`](Self::read_at) for each range, but concurrent, and with one request for
    /// ranges that are close together. The ranges may overlap and be in any order.
    pub async fn read_ranges(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.read_merged(ranges.iter().map(|it| self.clamp(it)).collect())
            .await
    }

    fn read_merged(&self, ranges: Vec<Range<u64>>) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        Box::pin(async move {
            let merged = merge(ranges.clone());
            let reads = stream::iter(merged.clone()).map(|range| self.read_at(range));
            let buffers: Vec<Bytes> = reads.buffered(REQUESTS_MAX).try_collect().await?;
            let cut = |range: Range<u64>| {
                let index = merged.partition_point(|it| it.end < range.end);
                let base = merged[index].start;
                buffers[index].slice((range.start - base) as usize..(range.end - base) as usize)
            };
            Ok(ranges.into_iter().map(cut).collect())
        })
    }

    /// Streams a byte range without moving the position, and without copying the data.
    pub fn chunks(&self, range: impl RangeBounds<u64>) -> Chunks {
        Chunks(Some(Cursor::new(self.origin.range(self.clamp(&range)))))
    }

    /// Like [`chunks`](Self::chunks), but reads in background tasks, and with [`Order::Any`] from
    /// several blocks at once. This is the fastest way to copy a large file. Each byte is returned
    /// once, and each block in progress buffers only one part in addition to its read-ahead.
    pub fn parts(&self, range: impl RangeBounds<u64>, order: Order) -> Parts {
        let reader = PartReader::new(self.origin.range(self.clamp(&range)), order);
        Parts(
            stream::try_unfold(reader, PartReader::next_part)
                .err_into()
                .boxed(),
        )
    }

    /// Like [`chunks`](Self::chunks), for passing the bytes on to a peer that may stall. Each chunk
    /// is a buffer of its own with up to 128 KiB.
    ///
    /// The stream reads ahead only while its consumer takes 2 MiB per second, and only within the
    /// memory budget. Otherwise, it holds no data and no DataNode's stream between chunks.
    pub fn relay(&self, range: impl RangeBounds<u64>) -> Relay {
        let reader = RelayReader::new(self.origin.range(self.clamp(&range)));
        let chunks = stream::try_unfold(reader, RelayReader::next_chunk);
        Relay(chunks.err_into().boxed())
    }

    fn clamp(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = self.len().min(match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        });
        start.min(end)..end
    }
}

/// Returns ranges with increasing ends, such that each of `ranges` lies in the first one that
/// reaches its end.
fn merge(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let is_near = next.start <= last.end + GAP_MAX && next.end - last.start <= MERGED_MAX;
        if is_near {
            last.end = last.end.max(next.end);
        }
        next.end <= last.end
    });
    ranges
}

impl Clone for File {
    fn clone(&self) -> Self {
        Self {
            origin: Arc::clone(&self.origin),
            cursor: Cursor::new(self.origin.range(self.cursor.position..u64::MAX)),
        }
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("File").finish_non_exhaustive()
    }
}

/// Exposes the buffers received from the network without copying them.
impl AsyncBufRead for File {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        Poll::Ready(Ok(ready!(self.get_mut().cursor.poll_fill(cx))?.peek()))
    }

    fn consume(mut self: Pin<&mut Self>, amount: usize) {
        self.cursor.position += amount as u64;
    }
}

impl AsyncRead for File {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0 {
            let bytes = ready!(self.as_mut().poll_fill_buf(cx))?;
            let len = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..len]);
            self.consume(len);
        }
        Poll::Ready(Ok(()))
    }
}

/// No request is sent until the next read. Seeking past the end is allowed. After a seek, read-ahead
/// starts small and grows while the reads are sequential.
impl AsyncSeek for File {
    fn start_seek(mut self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => self.len().checked_add_signed(offset),
            SeekFrom::Current(offset) => self.cursor.position.checked_add_signed(offset),
        };
        self.cursor.position = position.ok_or_else(|| {
            let message =
                format!("cannot seek to {to:?}: the position would be negative or overflow");
            io::Error::new(io::ErrorKind::InvalidInput, message)
        })?;
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.cursor.position))
    }
}

/// A stream of a file's bytes, returned by [`File::chunks`]. It ends after an error.
#[must_use = "streams do nothing unless polled"]
pub struct Chunks(Option<Cursor>);

impl Chunks {
    /// Returns the next bytes, or `None` at the end. This method is cancel safe.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        self.try_next().await
    }
}

impl Stream for Chunks {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(cursor) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let chunk = ready!(cursor.poll_fill(cx)).map(Reader::take_buffered);
        match &chunk {
            Ok(Some(bytes)) => cursor.position += bytes.len() as u64,
            Ok(None) | Err(_) => self.0 = None,
        }
        Poll::Ready(chunk.transpose())
    }
}

impl fmt::Debug for Chunks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chunks").finish_non_exhaustive()
    }
}

/// A stream of a file's parts, returned by [`File::parts`]. It ends after an error.
#[must_use = "streams do nothing unless polled"]
pub struct Parts(BoxStream<'static, Result<Part>>);

impl Parts {
    /// Returns the next part, or `None` at the end. This method is cancel safe.
    pub async fn next_part(&mut self) -> Result<Option<Part>> {
        self.try_next().await
    }
}

impl Stream for Parts {
    type Item = Result<Part>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}

/// A stream of a file's bytes, returned by [`File::relay`]. It ends after an error.
#[must_use = "streams do nothing unless polled"]
pub struct Relay(BoxStream<'static, Result<Bytes>>);

impl Relay {
    /// Returns the next bytes, or `None` at the end. This method is cancel safe.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        self.try_next().await
    }
}

impl Stream for Relay {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Relay").finish_non_exhaustive()
    }
}

/// A position, which can move while the reader is busy.
struct Cursor {
    position: u64,
    reader: Polled<Reader>,
}

impl Cursor {
    fn new(reader: Reader) -> Self {
        Self {
            position: reader.position(),
            reader: Polled::new(reader),
        }
    }

    /// Returns the reader once it has buffered the bytes at the position, or is at the end.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<&mut Reader>> {
        loop {
            ready!(self.reader.poll_idle(cx))?;
            let reader = self.reader.idle();
            if reader.position() != self.position {
                reader.seek(self.position);
            }
            if reader.has_next() {
                return Poll::Ready(Ok(self.reader.idle()));
            }
            self.reader.begin(async |mut it| (it.fill().await, it));
        }
    }
}
