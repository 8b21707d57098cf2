//! Multipart uploads.

use crate::error::{STORE, store_error};
use crate::put_result;
use async_trait::async_trait;
use bytes::{Buf, Bytes};
use hadal_client::StagedWriter;
use object_store::path::Path;
use object_store::{Error, MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

/// A multipart upload. Parts are stored in the order in which they were submitted. The caller may
/// await them in any order, or several at once, but a file can only be written sequentially. Parts
/// are therefore queued, and awaiting one also writes all earlier parts.
///
/// The NameNode's multipart uploads would end a block with each part, and copy the data in a zone.
pub(crate) struct Upload {
    location: Path,
    parts: Arc<Parts>,
    /// The total number of bytes submitted.
    length: u64,
}

struct Parts {
    /// Parts that have been submitted but not yet written. The queue holds at most as many parts as
    /// the caller has in flight.
    queue: Mutex<VecDeque<Bytes>>,
    file: AsyncMutex<File>,
}

struct File {
    /// `None` once the upload has been completed or aborted.
    staged: Option<StagedWriter>,
    /// `piece` is the buffer that is being written, and `start` is its offset in the file.
    piece: Bytes,
    start: u64,
}

impl Upload {
    pub(crate) fn new(location: Path, staged: StagedWriter) -> Self {
        let file = File {
            staged: Some(staged),
            piece: Bytes::new(),
            start: 0,
        };
        Self {
            location,
            parts: Arc::new(Parts {
                queue: Mutex::default(),
                file: AsyncMutex::new(file),
            }),
            length: 0,
        }
    }

    async fn take(&mut self) -> Result<StagedWriter> {
        let staged = self.parts.file.lock().await.staged.take();
        staged.ok_or_else(|| self.already_finished())
    }

    fn already_finished(&self) -> Error {
        Error::Generic {
            store: STORE,
            source: format!(
                "the upload of {} has already been completed or aborted",
                self.location
            )
            .into(),
        }
    }
}

impl Parts {
    fn next(&self) -> Option<Bytes> {
        let mut queue = self.queue.lock();
        queue.pop_front()
    }

    /// Writes queued parts until the file is `length` bytes long. If the future is dropped partway
    /// through, the next call resumes where it left off.
    async fn write_up_to(&self, length: u64) -> hadal_client::Result<()> {
        let File {
            staged,
            piece,
            start,
        } = &mut *self.file.lock().await;
        // The upload has already been completed or aborted. The error for that is reported
        // elsewhere, by [`Upload::already_finished`].
        let Some(staged) = staged else {
            return Ok(());
        };
        while staged.position() < length {
            // The position falls back if a canceled write fails. The next write then fails too.
            let written = staged.position().saturating_sub(*start);
            let mut remaining = piece.clone();
            remaining.advance(
                usize::try_from(written).expect("the position is within the current piece"),
            );
            if remaining.is_empty() {
                *start += piece.len() as u64;
                *piece = self.next().expect("every submitted part is queued");
                continue;
            }
            staged.write_bytes(remaining).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl MultipartUpload for Upload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        self.length += data.content_length() as u64;
        self.parts.queue.lock().extend(data);
        let (parts, length) = (Arc::clone(&self.parts), self.length);
        let location = self.location.clone();
        Box::pin(async move {
            let written = parts.write_up_to(length).await;
            written.map_err(|error| store_error(&location, error))
        })
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let written = self.parts.write_up_to(self.length).await;
        written.map_err(|error| store_error(&self.location, error))?;
        let published = self.take().await?.publish().await.map(put_result);
        published.map_err(|error| store_error(&self.location, error))
    }

    async fn abort(&mut self) -> Result<()> {
        let discarded = self.take().await?.discard().await;
        discarded.map_err(|error| store_error(&self.location, error))
    }
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Upload({}, {} bytes)", self.location, self.length)
    }
}
