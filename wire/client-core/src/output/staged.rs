//! Writes a file that has no path until it is published.
//!
//! If the caller needs a path sooner, a temporary name and a rename stand in.

use super::{BlockCursor, DfsOutputStream};
use crate::budget::Reservation;
use crate::dfs::{DistributedFileSystem, unexpected};
use crate::encryption::FileCipher;
use crate::error::ClientError;
use crate::objects::version_and_etag;
use crate::options::{CreateOptions, StageOptions};
use crate::temporary::{hide_temporary_path, temporary_path};
use bytes::Bytes;
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::erasure::EcPolicy;
use hadal_proto::object::{Checksum, Digests, Header, ObjectMetadata};
use hadal_proto::staging::{
    Condition, Destination, Overrides, Parents, PartTag, Receipt, UploadId, Written,
};
use hadal_proto::{Fault, FaultClass, inode_path};
use hadal_types::InodeId;

/// Writes of fewer bytes are copied together until there are this many. Otherwise, each could keep
/// a much larger buffer alive until its packet is full.
const GATHER_BYTES: usize = 16 << 10;
/// The most bytes of a stripe that a relayed file may buffer outside the memory budget.
const UNRESERVED_MAX: u64 = 256 << 10;
/// The interval between attempts to reserve a stripe.
const RESERVE_PAUSE_MS: u64 = 50;

/// What becomes of the file.
enum Target {
    /// It is published at the path of its stream.
    Path(Destination, Vec<Header>),
    /// It joins a multipart upload.
    Upload,
    /// It has a temporary name, and is renamed.
    Rename { path: String, overwrite: bool },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Writing,
    /// The DataNodes have all the data.
    Finished,
    /// The file was published, committed or discarded.
    Ended,
}

/// A staged file, returned by [`Objects::stage`](crate::Objects::stage) and
/// [`Objects::stage_part`](crate::Objects::stage_part). If it is dropped, the NameNode expires it.
pub struct StagedFile<R: Runtime> {
    stream: DfsOutputStream<R>,
    target: Target,
    phase: Phase,
    /// Small writes, which end at the file offset `gathered_end`.
    gathered: Vec<u8>,
    gathered_end: u64,
    /// The memory for the unfinished stripe of a relayed file.
    stripe: Option<Reservation>,
    is_batched: bool,
}

impl<R: Runtime> StagedFile<R> {
    fn new(stream: DfsOutputStream<R>, target: Target) -> Self {
        Self {
            stream,
            target,
            phase: Phase::Writing,
            gathered: Vec::new(),
            gathered_end: 0,
            stripe: None,
            is_batched: false,
        }
    }

    pub(crate) async fn for_path(
        dfs: &DistributedFileSystem<R>,
        path: &str,
        options: StageOptions,
    ) -> Result<Self, ClientError> {
        let destination = options.destination;
        let can_rename = options.headers.is_empty()
            && matches!(destination.condition, Condition::Any | Condition::Absent);
        if !options.needs_name {
            let defaults = dfs.server_defaults().await?;
            let request = Request::Stage {
                path: path.into(),
                destination,
                options: options.file.to_wire(&defaults),
                expected_length: options.expected_length,
                first_block: options.file.first_block,
                writer_host: dfs.shared.namenodes.host(),
            };
            let target = Target::Path(destination, options.headers);
            let mut file = Self::open(dfs, path, request, target, options.is_relayed).await?;
            file.is_batched = options.is_batched;
            return Ok(file);
        }
        if !can_rename {
            return Err(needs_staging(path, "attributes and conditional updates"));
        }
        let temporary = temporary_path(path, dfs.shared.runtime.random_u64());
        let file = CreateOptions {
            overwrite: false,
            must_exist: false,
            create_parent: destination.parents != Parents::Existing,
            ..options.file
        };
        let stream = Box::pin(dfs.create(&temporary, &file)).await;
        let stream = stream.map_err(|error| hide_temporary_path(error, &temporary, path))?;
        let (path, overwrite) = (path.into(), destination.condition == Condition::Any);
        Ok(Self::new(stream, Target::Rename { path, overwrite }))
    }

    pub(crate) async fn for_upload(
        dfs: &DistributedFileSystem<R>,
        path: &str,
        upload: UploadId,
        first_block: bool,
        expected_length: Option<u64>,
        source: Option<InodeId>,
    ) -> Result<Self, ClientError> {
        let request = Request::StagePart {
            path: path.into(),
            upload,
            expected_length,
            first_block,
            writer_host: dfs.shared.namenodes.host(),
            source,
        };
        Self::open(dfs, path, request, Target::Upload, true).await
    }

    async fn open(
        dfs: &DistributedFileSystem<R>,
        path: &str,
        request: Request,
        target: Target,
        is_relayed: bool,
    ) -> Result<Self, ClientError> {
        let (mut stream, status) = DfsOutputStream::call_create(dfs.clone(), path, request).await?;
        stream.file.is_relayed = is_relayed;
        let mut file = Self::new(stream, target);
        if let Some(encryption) = &status.encryption {
            let cipher = FileCipher::fetch(dfs, path, encryption).await;
            if cipher.is_err() {
                file.discard_or_log().await;
            }
            file.stream.cipher = Some(cipher?);
        }
        Ok(file)
    }

    /// Returns the number of bytes accepted so far.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.stream.position().max(self.gathered_end)
    }

    /// Returns the policy if the file is striped.
    #[must_use]
    pub fn ec_policy(&self) -> Option<EcPolicy> {
        self.stream.ec_policy()
    }

    /// Returns the file's path if it has a temporary name.
    #[must_use]
    pub fn temporary_path(&self) -> Option<&str> {
        matches!(self.target, Target::Rename { .. }).then_some(self.stream.file.path.as_str())
    }

    /// Returns whether the file may still be staged.
    pub(crate) fn is_staged(&self) -> bool {
        self.phase != Phase::Ended
    }

    /// Like [`DfsOutputStream::write_bytes`].
    pub async fn write_bytes(&mut self, data: Bytes) -> Result<(), ClientError> {
        let outcome = async {
            if self.phase != Phase::Writing {
                return Err(self.closed());
            }
            let end = self.position() + data.len() as u64;
            self.reserve_stripe(end).await?;
            if self.gathered.len().max(data.len()) >= GATHER_BYTES {
                self.write_gathered().await?;
            }
            if data.len() >= GATHER_BYTES {
                return self.stream.write_bytes(data).await;
            }
            self.gathered.extend_from_slice(&data);
            self.gathered_end = end;
            Ok(())
        }
        .await;
        outcome.map_err(|error| self.name_target(error))
    }

    async fn write_gathered(&mut self) -> Result<(), ClientError> {
        // A canceled call may have written some of the bytes.
        let unwritten = self.gathered_end.saturating_sub(self.stream.position()) as usize;
        if unwritten > 0 {
            self.stream.check_open()?;
            let rest = &self.gathered[self.gathered.len() - unwritten..];
            self.stream.write_all(rest).await?;
        }
        self.gathered.clear();
        Ok(())
    }

    /// Waits for the memory that a relayed, striped file needs in order to grow to `end`. A stripe
    /// cannot be sent until it is full, so stalled peers could otherwise hold megabytes each.
    async fn reserve_stripe(&mut self, end: u64) -> Result<(), ClientError> {
        let (file, shared) = (&self.stream.file, &self.stream.dfs.shared);
        let is_due = file.is_relayed && end > UNRESERVED_MAX && self.stripe.is_none();
        let Some(policy) = file.ec_policy.filter(|_| is_due) else {
            return Ok(());
        };
        let (runtime, options) = (&shared.runtime, &shared.options);
        let bytes = policy.cell_size() as usize * usize::from(policy.data());
        let deadline = runtime.now().after_ms(options.stream_timeout_ms);
        while runtime.now() < deadline {
            self.stripe = shared.budget.try_reserve(bytes.min(shared.budget.limit()));
            if self.stripe.is_some() {
                return Ok(());
            }
            let next = runtime.now().after_ms(RESERVE_PAUSE_MS);
            runtime.sleep_until(next).await;
        }
        let message = format!(
            "no memory for a stripe of {} ({bytes} bytes); retry, or raise client.memory_budget",
            file.path
        );
        Err(Fault::new(FaultClass::Retry, message).into())
    }

    /// Waits until all packets are acknowledged, which returns their memory to the budget.
    pub async fn drain(&mut self) -> Result<(), ClientError> {
        let outcome = match &mut self.stream.cursor {
            BlockCursor::Inside(pipeline) => pipeline.drain().await,
            BlockCursor::InGroup(group) => group.drain().await,
            _ => Ok(()),
        };
        self.stream.invalidate_on_error(outcome)
    }

    /// Sends the remaining data and finalizes the last block, unless that has been done.
    pub async fn finish(&mut self) -> Result<(), ClientError> {
        let outcome = async {
            match self.phase {
                Phase::Writing => self.write_gathered().await?,
                Phase::Finished => return Ok(()),
                Phase::Ended => return Err(self.closed()),
            }
            match self.target {
                Target::Rename { .. } => Box::pin(self.stream.close()).await?,
                Target::Path(..) | Target::Upload => {
                    if self.is_batched {
                        Box::pin(self.stream.write_in_batch()).await?;
                    }
                    self.stream.finish_blocks().await?;
                }
            }
            (self.phase, self.stripe) = (Phase::Finished, None);
            Ok(())
        }
        .await;
        outcome.map_err(|error| self.name_target(error))
    }

    /// Puts the file at its path. If the NameNode refuses, the file is still staged.
    ///
    /// # Panics
    /// Panics if the file is a part of an upload.
    pub async fn publish(
        &mut self,
        digests: Option<Digests>,
        overrides: Overrides,
    ) -> Result<Receipt, ClientError> {
        self.finish().await?;
        let overrides = (overrides != Overrides::default()).then(|| Box::new(overrides));
        let (destination, headers) = match &self.target {
            Target::Path(destination, headers) => (*destination, headers.clone()),
            Target::Rename { path, .. } if digests.is_some() || overrides.is_some() => {
                return Err(needs_staging(path, "options for publishing"));
            }
            Target::Rename { path, overwrite } => {
                let (path, overwrite) = (path.clone(), *overwrite);
                let renamed = Box::pin(self.rename(&path, overwrite)).await;
                return renamed.map_err(|error| self.name_target(error));
            }
            Target::Upload => panic!("a part cannot be published on its own"),
        };
        let request = Request::Publish {
            path: self.stream.file.path.clone(),
            destination,
            file: self.written(),
            metadata: Box::new(ObjectMetadata { digests, headers }),
            overrides,
        };
        match self.hand_over(request).await? {
            Response::Published { receipt } => Ok(receipt),
            other => Err(unexpected(&other)),
        }
    }

    async fn rename(&mut self, path: &str, overwrite: bool) -> Result<Receipt, ClientError> {
        let (dfs, file) = (&self.stream.dfs, inode_path(self.stream.file.inode));
        let status = dfs.file_status(&file).await?;
        match dfs.rename(&file, path, overwrite).await {
            Err(ClientError::Fault(fault)) if fault.class == FaultClass::AlreadyExists => {
                return Err(Fault::new(FaultClass::ConditionFailed, fault.message).into());
            }
            outcome => outcome?,
        }
        self.end();
        let (version, etag) = version_and_etag(&status);
        Ok(Receipt {
            inode: status.inode,
            length: status.length,
            modified_ms: status.modified_ms,
            version,
            etag,
        })
    }

    /// Makes the file a part of the upload that it was staged for.
    pub async fn commit_part(
        &mut self,
        upload: UploadId,
        tag: PartTag,
        checksum: Option<Checksum>,
    ) -> Result<(), ClientError> {
        self.finish().await?;
        let request = Request::CommitPart {
            path: self.stream.file.path.clone(),
            upload,
            file: self.written(),
            tag,
            checksum,
        };
        self.hand_over(request).await.map(drop)
    }

    pub(crate) fn written(&self) -> Written {
        assert!(self.phase == Phase::Finished, "the last block is final");
        Written {
            inode: self.stream.file.inode,
            last: self.stream.last_block(),
        }
    }

    /// Makes a call that closes the file and gives it to the NameNode.
    pub(crate) async fn hand_over(&mut self, request: Request) -> Result<Response, ClientError> {
        let response = self.stream.call_closing(request).await?;
        self.end();
        Ok(response)
    }

    /// Drops the file, unless it has been published or committed.
    pub async fn discard(&mut self) -> Result<(), ClientError> {
        if !self.is_staged() {
            return Ok(());
        }
        self.end();
        let (dfs, file) = (&self.stream.dfs, self.stream.written_file());
        if matches!(self.target, Target::Rename { .. }) {
            return dfs.discard(&file).await.map(drop);
        }
        // A `Publish` whose outcome is unknown may have succeeded, and `Discard` would then delete
        // the published file. This client may even be appending to it by now.
        if dfs.shared.writers.is_open(file.inode) {
            return Ok(());
        }
        match dfs.call(Request::ReleaseLease { inode: file.inode }).await {
            Err(error) if error.is_not_found() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    pub(crate) async fn discard_or_log(&mut self) {
        let Err(error) = Box::pin(self.discard()).await else {
            return;
        };
        match self.temporary_path() {
            Some(path) => tracing::warn!("failed to remove the temporary file {path}: {error}"),
            None => tracing::debug!("a staged file is left to expire: {error}"),
        }
    }

    fn end(&mut self) {
        (self.phase, self.stripe) = (Phase::Ended, None);
        self.stream.invalidate();
    }

    fn closed(&self) -> ClientError {
        let path = self.stream.file.path.clone();
        ClientError::StreamClosed { path }
    }

    fn name_target(&self, error: ClientError) -> ClientError {
        match &self.target {
            Target::Rename { path, .. } => hide_temporary_path(error, &self.stream.file.path, path),
            Target::Path(..) | Target::Upload => error,
        }
    }
}

fn needs_staging(path: &str, feature: &str) -> ClientError {
    let message = format!(
        "{feature} are not supported for {path}, which is written under a temporary name; they \
         require a staged file"
    );
    Fault::new(FaultClass::Unsupported, message).into()
}
