//! Files that are uploaded in parts, possibly by several processes.

use crate::error::{Error, Result};
use crate::metadata::{Metadata, time};
use crate::object::{Checksum, ChecksumKind, Condition};
use crate::staged::Published;
use crate::staged_stream::StagedStream;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use hadal_client_core::{Dfs, FaultClass, multipart_md5, unexpected};
use hadal_proto::client::{Request, Response};
use hadal_proto::staging::{self as wire, Completion, PartTag, UploadCursor};
use std::fmt;
use std::pin::Pin;
use std::str::FromStr;
use std::task::{Context, Poll};
use std::time::SystemTime;

/// The number of uploads to request per call.
const UPLOADS_PAGE: u32 = 1000;

/// Identifies an [`Upload`]. It displays as 16 hexadecimal digits, and is not a secret. Later
/// uploads have higher IDs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UploadId(pub(crate) wire::UploadId);

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0.value)
    }
}

/// Fails with [`Reason::NoSuchUpload`](crate::Reason::NoSuchUpload).
impl FromStr for UploadId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let id = u64::from_str_radix(text, 16).map(|value| Self(wire::UploadId { value }));
        id.ok().filter(|id| id.to_string() == text).ok_or_else(|| {
            let message = format!("{text:?} is not an upload ID");
            Error::new(FaultClass::NoSuchUpload, message)
        })
    }
}

/// Describes an upload in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct UploadInfo {
    /// The ID to pass to [`Client::upload`](crate::Client::upload).
    pub id: UploadId,
    /// The target. In [`Uploads`], it is relative to the listed directory.
    pub path: String,
    /// The user who started it.
    pub owner: String,
    /// When it was started.
    pub created: SystemTime,
    /// The checksum that was announced then.
    pub checksum: Option<ChecksumKind>,
}

impl UploadInfo {
    fn new(upload: wire::UploadInfo) -> Self {
        Self {
            id: UploadId(upload.id),
            path: upload.path,
            owner: upload.owner,
            created: time(upload.created_ms),
            checksum: upload.checksum.map(ChecksumKind::from_wire),
        }
    }
}

/// Describes a finished part of an upload.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PartInfo {
    /// From 1 to 10,000.
    pub number: u16,
    /// The length in bytes.
    pub len: u64,
    /// As given to [`PartWriter::finish`].
    pub md5: [u8; 16],
    /// As given to [`PartWriter::finish`].
    pub checksum: Option<Checksum>,
    /// When it was finished.
    pub modified: SystemTime,
}

/// The result of [`Upload::list_parts`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PartList {
    /// The upload that the parts belong to.
    pub upload: UploadInfo,
    /// The parts, sorted by number.
    pub parts: Vec<PartInfo>,
    /// Whether more parts follow.
    pub is_truncated: bool,
}

/// Options for [`Upload::complete`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct CompleteOptions {
    condition: Condition,
    checksum: Option<Checksum>,
    min_part_len: u64,
}

impl CompleteOptions {
    /// Returns the options for replacing any file with parts of any length.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets what must be at the path.
    pub fn condition(mut self, condition: Condition) -> Self {
        self.condition = condition;
        self
    }

    /// Records a checksum of the whole file, which the caller computes.
    pub fn checksum(mut self, checksum: impl Into<Option<Checksum>>) -> Self {
        self.checksum = checksum.into();
        self
    }

    /// Requires each part but the last to have at least this many bytes.
    pub fn min_part_len(mut self, bytes: u64) -> Self {
        self.min_part_len = bytes;
        self
    }
}

/// A multipart upload, returned by [`Client::create_upload`](crate::Client::create_upload).
///
/// The NameNode keeps its state, so any of the user's clients can continue it, and dropping this
/// handle does not abort it. Once it has ended, all calls but an abort fail with
/// [`Reason::NoSuchUpload`](crate::Reason::NoSuchUpload).
#[derive(Clone)]
pub struct Upload {
    dfs: Dfs,
    path: String,
    id: UploadId,
    source: Option<u64>,
}

impl Upload {
    pub(crate) fn new(dfs: Dfs, path: &str, id: UploadId) -> Self {
        let path = path.into();
        Self {
            dfs,
            path,
            id,
            source: None,
        }
    }

    /// Says that this handle's parts are copied from `source`. If the upload would replace that file
    /// with one that grants more access, staging a part then fails with `PermissionDenied`.
    #[must_use]
    pub fn copying(mut self, source: &Metadata) -> Self {
        self.source = Some(source.ino());
        self
    }

    /// The ID to pass to [`Client::upload`](crate::Client::upload).
    pub fn id(&self) -> UploadId {
        self.id
    }

    /// Starts the part with a `number` from 1 to 10,000. Set `preallocate` unless it is empty. See
    /// [`StageOptions::expected_len`](crate::StageOptions::expected_len) for `expected_len`.
    pub async fn stage_part(
        &self,
        number: u16,
        preallocate: bool,
        expected_len: Option<u64>,
    ) -> Result<PartWriter> {
        let upload = self.id.0;
        let file = self
            .dfs
            .stage_part(&self.path, upload, preallocate, expected_len, self.source)
            .await?;
        Ok(PartWriter {
            file: StagedStream::new(file),
            upload,
            number,
        })
    }

    /// Describes the upload and its first `limit` parts with numbers above `after`.
    pub async fn list_parts(&self, after: u16, limit: u32) -> Result<PartList> {
        let page = self.dfs.list_parts(&self.path, self.id.0, after, limit);
        let page = page.await?;
        let part = |part: wire::PartInfo| PartInfo {
            number: part.tag.number,
            len: part.length,
            md5: part.tag.md5,
            checksum: part.checksum.map(Checksum::from_wire),
            modified: time(part.modified_ms),
        };
        Ok(PartList {
            upload: UploadInfo::new(page.upload),
            parts: page.parts.into_iter().map(part).collect(),
            is_truncated: page.is_truncated,
        })
    }

    /// Atomically publishes the parts with these ascending numbers and MD5s as one file, and drops
    /// all others. For a while, repeating the call returns the same result.
    ///
    /// No data is copied, except in an encryption zone, where each part has its own key. If the
    /// future is dropped, the call continues in the background.
    ///
    /// # Errors
    /// See [`Reason`](crate::Reason). A refused call leaves the upload as it was.
    pub async fn complete(
        &self,
        parts: &[(u16, [u8; 16])],
        options: &CompleteOptions,
    ) -> Result<Published> {
        let parts = parts.iter().map(|&(number, md5)| PartTag { number, md5 });
        let parts: Vec<_> = parts.collect();
        let completion = Completion {
            md5: multipart_md5(&parts),
            parts,
            part_len_min: options.min_part_len,
            checksum: options.checksum.clone().map(Checksum::into_wire),
            condition: options.condition.to_wire(),
            copy: None,
        };
        let completed = self.dfs.complete_upload(&self.path, self.id.0, completion);
        Ok(Published(completed.await?))
    }

    /// Drops the upload and its parts. Does nothing if it has already ended, even by completion.
    pub async fn abort(&self) -> Result<()> {
        let (path, upload) = (self.path.clone(), self.id.0);
        self.dfs.call(Request::AbortUpload { path, upload }).await?;
        Ok(())
    }
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Upload({}, {})", self.path, self.id)
    }
}

/// Writes one part of an [`Upload`], like a [relayed](crate::StageOptions::relayed) staged file.
#[must_use = "the part is discarded unless it is finished"]
pub struct PartWriter {
    file: StagedStream,
    upload: wire::UploadId,
    number: u16,
}

impl PartWriter {
    /// The number of bytes accepted so far.
    pub fn position(&self) -> u64 {
        self.file.position()
    }

    /// See [`StagedWriter::write_bytes`](crate::StagedWriter::write_bytes).
    pub async fn write_bytes(&mut self, data: Bytes) -> Result<()> {
        self.file.write_bytes(data).await
    }

    /// See [`StagedWriter::wait_for`](crate::StagedWriter::wait_for).
    pub async fn wait_for<T>(&mut self, source: impl Future<Output = T>) -> Result<T> {
        Ok(self.file.idle().await?.wait_for(source).await?)
    }

    /// Adds the part to its upload, in place of any other with its number. It is then as durable as
    /// a published file. The caller computes `md5` and `checksum`.
    ///
    /// This method is not cancel safe: the part is either added or discarded.
    pub async fn finish(mut self, md5: [u8; 16], checksum: Option<Checksum>) -> Result<()> {
        let (number, checksum) = (self.number, checksum.map(Checksum::into_wire));
        let tag = PartTag { number, md5 };
        let file = self.file.idle().await?;
        Ok(file.commit_part(self.upload, tag, checksum).await?)
    }
}

impl fmt::Debug for PartWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartWriter").finish_non_exhaustive()
    }
}

/// A stream of uploads, returned by [`Client::list_uploads`](crate::Client::list_uploads). It
/// fetches one page at a time, and ends after an error.
#[must_use = "streams do nothing unless polled"]
pub struct Uploads(BoxStream<'static, Result<UploadInfo>>);

impl Uploads {
    pub(crate) fn new(
        dfs: Dfs,
        path: String,
        prefix: String,
        after: Option<(&str, Option<UploadId>)>,
    ) -> Self {
        let first = after.map_or_else(UploadCursor::default, |(path, id)| UploadCursor {
            path: path.into(),
            id: id.map_or(wire::UploadId { value: u64::MAX }, |it| it.0),
        });
        let pages = stream::try_unfold(Some(first), move |after| {
            let dfs = dfs.clone();
            let request = after.map(|after| Request::ListUploads {
                path: path.clone(),
                prefix: prefix.clone(),
                after,
                limit: UPLOADS_PAGE,
            });
            async move {
                let Some(request) = request else {
                    return Ok(None);
                };
                match dfs.call(request).await? {
                    Response::Uploads { uploads, next } => Ok(Some((uploads, next))),
                    other => Err(Error::from(unexpected(&other))),
                }
            }
        });
        let pages = pages.map_ok(|page| stream::iter(page).map(UploadInfo::new).map(Ok));
        Self(pages.try_flatten().boxed())
    }

    /// Returns the next upload, or `None` at the end. This method is cancel safe.
    pub async fn next_upload(&mut self) -> Result<Option<UploadInfo>> {
        self.try_next().await
    }
}

impl Stream for Uploads {
    type Item = Result<UploadInfo>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Uploads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Uploads").finish_non_exhaustive()
    }
}
