//! The calls that treat files as objects, and what stands in for them on older clusters.

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use crate::input::DfsInputStream;
use crate::options::StageOptions;
use crate::output::StagedFile;
use crate::snapshot::reopening_path;
use hadal_env::Runtime;
use hadal_proto::client::{FileStatus, Request, Response};
use hadal_proto::object::{ChecksumKind, ETag, FileVersion, ObjectMetadata};
use hadal_proto::staging::{
    Completion, Condition, PartPage, PartTag, Receipt, UploadId, UploadMetadata,
};
use hadal_proto::{Fault, FaultClass, inode_path};
use hadal_types::{InodeId, Planted};
use md5::{Digest, Md5};

/// The number of blocks to locate when opening an object. Each needs a signed token, and many
/// readers want only a short range.
const OPEN_BLOCKS: u32 = 32;

/// A file's status, without locations, and its digests and headers.
pub type ObjectStatus = (FileStatus, ObjectMetadata);

/// Returns a file's version and entity tag. The NameNode gives a directory neither, so it gets a
/// version derived from its status, and the tag of an empty object.
#[must_use]
pub fn version_and_etag(status: &FileStatus) -> (FileVersion, ETag) {
    let derived = || {
        let value = FileVersion::new(status.inode, status.modified_ms, None).value ^ status.length;
        FileVersion { value }
    };
    let version = status.version.unwrap_or_else(derived);
    let etag = match status.is_dir {
        true => Some(ETag {
            hash: Md5::digest(b"").into(),
            parts: 0,
        }),
        false => status.etag(),
    };
    (
        version,
        etag.unwrap_or(ETag::of_version(status.inode, version)),
    )
}

/// Returns the hash in the entity tag of a file that consists of `parts`.
#[must_use]
pub fn multipart_md5(parts: &[PartTag]) -> [u8; 16] {
    let add = |hash: Md5, part: &PartTag| hash.chain_update(part.md5);
    parts.iter().fold(Md5::new(), add).finalize().into()
}

/// A client's operations on objects, returned by [`DistributedFileSystem::objects`].
pub struct Objects<R: Runtime>(pub(crate) DistributedFileSystem<R>);

impl<R: Runtime> Objects<R> {
    /// Describes a directory, or a file that the caller may read. The length and the version of an
    /// open file cover all that its writer has flushed.
    pub async fn object(&self, path: &str, with_parts: bool) -> Result<ObjectStatus, ClientError> {
        let object = self.get(path, 0, 0, with_parts).await?;
        if !object.0.under_construction {
            return Ok(object);
        }
        let (mut status, metadata) = self.locate(path, u64::MAX, 1, with_parts).await?;
        status.locations = None;
        Ok((status, metadata))
    }

    /// Like [`Self::get`], but asks the DataNodes for the length of an open file.
    async fn locate(
        &self,
        path: &str,
        offset: u64,
        limit: u32,
        with_parts: bool,
    ) -> Result<ObjectStatus, ClientError> {
        let (mut status, metadata) = self.get(path, offset, limit, with_parts).await?;
        // A striped file cannot be flushed.
        if status.under_construction
            && status.ec_policy.is_none()
            && !Planted::IgnoreFlushedLength.is_on()
        {
            Box::pin(DfsInputStream::include_flushed(
                self.0.clone(),
                path,
                &mut status,
            ))
            .await?;
        }
        Ok((status, metadata))
    }

    async fn get(
        &self,
        path: &str,
        offset: u64,
        limit: u32,
        with_parts: bool,
    ) -> Result<ObjectStatus, ClientError> {
        let request = Request::GetObject {
            path: path.into(),
            offset,
            limit,
            with_parts,
            reader_host: self.0.shared.namenodes.host(),
        };
        let dfs = &self.0;
        call!(dfs, request, Response::Object { status, metadata } => (*status, *metadata))
    }

    /// Describes a file and opens it, with the locations of the blocks from `offset` on. The stream
    /// starts at 0, and ends at the length in the status.
    pub async fn open_object(
        &self,
        path: &str,
        offset: u64,
        with_parts: bool,
    ) -> Result<(ObjectStatus, DfsInputStream<R>), ClientError> {
        loop {
            let (mut status, metadata) = self.locate(path, offset, OPEN_BLOCKS, with_parts).await?;
            if status.is_dir {
                let message = format!("`{path}': Is a directory");
                return Err(Fault::new(FaultClass::IsDirectory, message).into());
            }
            let mut stream = match status.locations.take() {
                Some(located) => DfsInputStream::located(self.0.clone(), path, *located).await?,
                // This takes a second call, before which the file may have been replaced.
                None => match Box::pin(self.0.open(&reopening_path(path, status.inode))).await {
                    Ok(stream) if stream.inode() == status.inode => stream,
                    Err(error) if !error.is_not_found() => return Err(error),
                    _ => continue,
                },
            };
            stream.limit(status.length);
            return Ok(((status, metadata), stream));
        }
    }

    /// See [`Request::DeleteObject`].
    pub async fn delete_object(
        &self,
        path: &str,
        condition: Condition,
        umask: u16,
    ) -> Result<bool, ClientError> {
        let request = Request::DeleteObject {
            path: path.into(),
            condition,
            umask,
        };
        let dfs = &self.0;
        call!(dfs, request, Response::Flag { value } => value)
    }

    /// Starts a file that will be published at `path`.
    pub async fn stage(
        &self,
        path: &str,
        options: StageOptions,
    ) -> Result<StagedFile<R>, ClientError> {
        StagedFile::for_path(&self.0, path, options).await
    }

    /// Starts a multipart upload to `path`.
    pub async fn create_upload(
        &self,
        path: &str,
        options: &StageOptions,
        checksum: Option<ChecksumKind>,
    ) -> Result<UploadId, ClientError> {
        let (dfs, headers) = (&self.0, options.headers.clone());
        let defaults = dfs.server_defaults().await?;
        let request = Request::CreateUpload {
            path: path.into(),
            destination: options.destination,
            options: options.file.to_wire(&defaults),
            metadata: UploadMetadata { headers, checksum },
        };
        call!(dfs, request, Response::UploadCreated { upload } => upload)
    }

    /// Starts a part of an upload. See [`CreateOptions`](crate::CreateOptions) for `first_block`,
    /// [`StageOptions`] for `expected_length`, and [`Request::StagePart`] for `source`.
    pub async fn stage_part(
        &self,
        path: &str,
        upload: UploadId,
        first_block: bool,
        expected_length: Option<u64>,
        source: Option<InodeId>,
    ) -> Result<StagedFile<R>, ClientError> {
        StagedFile::for_upload(&self.0, path, upload, first_block, expected_length, source).await
    }

    /// Returns an upload's first `limit` parts with numbers above `after`, in as many calls as that
    /// takes.
    pub async fn list_parts(
        &self,
        path: &str,
        upload: UploadId,
        mut after: u16,
        limit: u32,
    ) -> Result<PartPage, ClientError> {
        let (dfs, mut parts) = (&self.0, Vec::new());
        loop {
            let request = Request::ListParts {
                path: path.into(),
                upload,
                after,
                limit: limit - parts.len() as u32,
            };
            let mut page = call!(dfs, request, Response::Parts { page } => *page)?;
            let last = page.parts.last().map(|it| it.tag.number);
            parts.append(&mut page.parts);
            match last {
                Some(last) if page.is_truncated && parts.len() < limit as usize => after = last,
                _ => return Ok(PartPage { parts, ..page }),
            }
        }
    }

    /// Publishes an upload's parts as one file. If they are encrypted, copies them first.
    pub async fn complete_upload(
        &self,
        path: &str,
        upload: UploadId,
        completion: Completion,
    ) -> Result<Receipt, ClientError> {
        let request = |copy| Request::CompleteUpload {
            path: path.into(),
            upload,
            completion: Box::new(Completion {
                copy,
                ..completion.clone()
            }),
        };
        let needs_copy = |error: &ClientError| error.class() == Some(FaultClass::NeedsCopy);
        let mut outcome = self.0.call(request(None)).await;
        if outcome.as_ref().is_err_and(needs_copy) {
            let parts = self.list_parts(path, upload, 0, u32::MAX).await;
            let length = parts
                .as_ref()
                .ok()
                .map(|it| it.parts.iter().map(|part| part.length).sum());
            let mut copy = self.stage_part(path, upload, false, length, None).await?;
            let copied =
                async { self.copy_parts(path, parts?, &completion, &mut copy).await }.await;
            outcome = match copied {
                Ok(()) => copy.hand_over(request(Some(copy.written()))).await,
                // The parts may be gone because another client has completed or aborted the upload.
                Err(cause) => match self.0.call(request(None)).await {
                    Err(error) if needs_copy(&error) => Err(cause),
                    outcome => outcome,
                },
            };
            copy.discard_or_log().await;
        }
        match outcome? {
            Response::Published { receipt } => Ok(receipt),
            other => Err(unexpected(&other)),
        }
    }

    async fn copy_parts(
        &self,
        path: &str,
        uploaded: PartPage,
        completion: &Completion,
        copy: &mut StagedFile<R>,
    ) -> Result<(), ClientError> {
        let mut parts = uploaded.parts.into_iter();
        for tag in &completion.parts {
            // The NameNode cannot tell which bytes were copied, so compare the digests here too.
            let Some(part) = parts.find(|part| part.tag == *tag) else {
                let message = format!("part {} of {path} has been replaced", tag.number);
                return Err(Fault::new(FaultClass::InvalidPart, message).into());
            };
            let mut reader = self.0.open(&inode_path(part.inode)).await?;
            while let Some(bytes) = reader.read_chunk().await? {
                copy.write_bytes(bytes).await?;
            }
        }
        copy.finish().await
    }
}
