//! Files that appear at their path only once they are complete.

use crate::attributes::to_ms;
use crate::client::Client;
use crate::error::Result;
use crate::metadata::{Permissions, time};
use crate::multipart::{Upload, UploadId, Uploads};
use crate::object::{Attributes, Checksum, ChecksumKind, Condition, ETag, Version};
use crate::options::CreateOptions;
use crate::staged_stream::StagedStream;
use bytes::Bytes;
use hadal_client_core::{self as core, EcPolicy};
use hadal_config::config::Client as Settings;
use hadal_proto::object::Digests;
use hadal_proto::staging::{Destination, Overrides, Parents, Receipt};
use std::fmt;
use std::time::SystemTime;

/// Options for [`Client::stage`] and [`Client::create_upload`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct StageOptions {
    file: CreateOptions,
    pub(crate) attributes: Attributes,
    condition: Condition,
    implicit_parents: bool,
    force: bool,
    relayed: bool,
    expected_len: Option<u64>,
    temporary_name: bool,
    batched: bool,
}

impl StageOptions {
    /// Returns the options for a file that replaces any other.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the file's permissions and layout, and whether parents are created. The
    /// [condition](Self::condition) takes the place of `overwrite` and `must_exist`.
    pub fn file(mut self, options: CreateOptions) -> Self {
        self.file = options;
        self
    }

    /// Sets the headers to store with the file.
    pub fn attributes(mut self, attributes: Attributes) -> Self {
        self.attributes = attributes;
        self
    }

    /// Sets what must be at the path, both when the file is staged and when it is published.
    pub fn condition(mut self, condition: Condition) -> Self {
        self.condition = condition;
        self
    }

    /// Sets whether missing parents are created as implicit directories, which
    /// [`Client::remove_object`] removes along with their last entry.
    pub fn implicit_parents(mut self, implicit: bool) -> Self {
        self.implicit_parents = implicit;
        self
    }

    /// Sets whether to replace a file that the user may remove but not write, as a rename does.
    pub fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// Sets whether the data comes from a peer that may stall, as in a gateway. See also
    /// [`StagedWriter::wait_for`].
    ///
    /// DataNodes then reserve no space for bytes that have not arrived. Beyond its first 256 KiB, a
    /// striped file waits until the memory budget has room for a stripe, and fails with `TimedOut`
    /// after `client.stream_timeout`.
    pub fn relayed(mut self, relayed: bool) -> Self {
        self.relayed = relayed;
        self
    }

    /// Sets how many bytes will be written at most, so that a short file does not need quota for a
    /// whole block. A file that turns out longer is stored in smaller blocks than usual.
    pub fn expected_len(mut self, len: impl Into<Option<u64>>) -> Self {
        self.expected_len = len.into();
        self
    }

    /// Sets whether to use a [temporary name](StagedWriter#temporary-names). This lets you give
    /// the file an ACL or extended attributes before you publish it.
    pub fn temporary_name(mut self, temporary_name: bool) -> Self {
        self.temporary_name = temporary_name;
        self
    }

    /// Sets whether a file of up to 256 KiB may share its stream, and the DataNodes' syncs and reports,
    /// with others that this client writes at the same time. This pays off from about a dozen files,
    /// and needs [`CreateOptions::preallocate`]. [`Client::write_many`] does all that for you.
    pub fn batched(mut self, batched: bool) -> Self {
        self.batched = batched;
        self
    }

    /// Returns these options for one of many files, which has `len` bytes.
    pub(crate) fn for_batch(&self, len: u64) -> Self {
        let file = self.file.clone().preallocate(len > 0);
        self.clone().file(file).expected_len(len).batched(true)
    }

    pub(crate) fn destination(&self, settings: &Settings) -> Destination {
        Destination {
            parents: match (self.file.creates_parents(), self.implicit_parents) {
                (false, _) => Parents::Existing,
                (true, false) => Parents::Ordinary,
                (true, true) => Parents::Implicit,
            },
            condition: self.condition.to_wire(),
            force: self.force,
            umask: Some(settings.umask.0),
        }
    }

    fn resolve(&self, settings: &Settings) -> core::StageOptions {
        core::StageOptions {
            headers: self.attributes.to_wire(),
            is_relayed: self.relayed,
            expected_length: self.expected_len,
            needs_name: self.temporary_name,
            is_batched: self.batched,
            ..core::StageOptions::new(self.file.resolve(settings), self.destination(settings))
        }
    }
}

/// What a file gets at the moment when it is [published](StagedWriter::publish_with).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[must_use]
pub struct PublishOptions {
    digests: Option<Digests>,
    overrides: Overrides,
    times: Option<(SystemTime, SystemTime)>,
}

impl PublishOptions {
    /// Returns options that add nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records the MD5 of the contents, which becomes the file's [`ETag`], and optionally another
    /// checksum. The caller computes both.
    pub fn digest(mut self, md5: [u8; 16], checksum: Option<Checksum>) -> Self {
        self.digests = Some(Digests {
            etag: ETag::from_md5(md5).0,
            checksum: checksum.map(Checksum::into_wire),
            parts: Vec::new(),
        });
        self
    }

    /// Sets the owner and the group, under the rules of [`Client::chown`].
    pub fn owner(mut self, owner: Option<&str>, group: Option<&str>) -> Self {
        self.overrides.owner = owner.unwrap_or_default().into();
        self.overrides.group = group.unwrap_or_default().into();
        self
    }

    /// Sets the permissions, regardless of the umask and of any default ACL.
    pub fn permissions(mut self, permissions: impl Into<Option<Permissions>>) -> Self {
        self.overrides.permission = permissions.into().map(Permissions::mode);
        self
    }

    /// Sets the modification and access times.
    pub fn times(mut self, modified: SystemTime, accessed: SystemTime) -> Self {
        self.times = Some((modified, accessed));
        self
    }
}

/// A file as it was when it was published. It may have been replaced since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Published(pub(crate) Receipt);

impl Published {
    /// See [`Metadata::etag`](crate::Metadata::etag).
    pub fn etag(&self) -> ETag {
        ETag(self.0.etag)
    }

    /// The version, for a later [`Condition::Version`].
    pub fn version(&self) -> Version {
        Version(self.0.version)
    }

    /// The length in bytes.
    pub fn len(&self) -> u64 {
        self.0.length
    }

    /// Whether the file has no bytes.
    pub fn is_empty(&self) -> bool {
        self.0.length == 0
    }

    /// The modification time.
    pub fn modified(&self) -> SystemTime {
        time(self.0.modified_ms)
    }
}

/// A file that has no path until it is [published](Self::publish), returned by [`Client::stage`].
/// Readers see either the old file or all of the new one.
///
/// ```no_run
/// # async fn example(client: hadal_client::Client) -> hadal_client::Result<()> {
/// use hadal_client::{Condition, StageOptions};
///
/// let (object, file) = client.open_object("/state").await?;
/// let new = file.read_at(..).await?.to_ascii_uppercase();
///
/// let unchanged = Condition::Version(object.metadata().version());
/// let mut writer = client.stage("/state", &StageOptions::new().condition(unchanged)).await?;
/// writer.write_bytes(new.into()).await?;
/// writer.publish().await?;
/// # Ok(())
/// # }
/// ```
///
/// Dropping the writer discards the file in the background. If the program dies, the NameNode does.
///
/// # Temporary names
/// With [`StageOptions::temporary_name`], the file is written as `.NAME.RANDOM._COPYING_` next to
/// its target and then renamed, and a program that dies leaves it behind. Attributes,
/// [`PublishOptions`] and conditions other than `Any` and `Absent` then fail with `Unsupported`.
#[must_use = "the file is discarded unless it is published"]
pub struct StagedWriter(StagedStream);

impl StagedWriter {
    /// The number of bytes accepted so far.
    pub fn position(&self) -> u64 {
        self.0.position()
    }

    /// For Hadal's own front ends. Not part of the stable API.
    #[doc(hidden)]
    pub fn ec_policy(&self) -> Option<EcPolicy> {
        self.0.ec_policy
    }

    /// Writes all of `data`, copying it only if it is small. If the future is dropped,
    /// [`position`](Self::position) shows whether `data` was accepted, and the next call finishes
    /// writing it.
    pub async fn write_bytes(&mut self, data: Bytes) -> Result<()> {
        self.0.write_bytes(data).await
    }

    /// Awaits `source`, which supplies the next data. If the source is slow, the writer returns its
    /// window to the memory budget, and keeps only an unfinished packet (`client.packet_size`) or
    /// stripe. This method is cancel safe if `source` is.
    pub async fn wait_for<T>(&mut self, source: impl Future<Output = T>) -> Result<T> {
        Ok(self.0.idle().await?.wait_for(source).await?)
    }

    /// Sends the remaining data, after which nothing more may be written. Publishing does this too.
    /// Call it first if you need to cancel the slow step without risking an unknown outcome.
    pub async fn finish(&mut self) -> Result<()> {
        self.0.finish().await
    }

    /// The file's [temporary path](Self#temporary-names), if it has one.
    pub fn temporary_path(&self) -> Option<&str> {
        self.0.temporary_path.as_deref()
    }

    /// Atomically puts the file at its path.
    ///
    /// When this returns, the change is in the journal, and every DataNode in the pipeline has
    /// synced the data to disk, unless `client.sync_on_close` is off.
    ///
    /// # Errors
    /// Fails if the [`Condition`] does not hold, and with `IsADirectory` or `NotADirectory` if the
    /// path conflicts with another. The file is then still staged. After `TimedOut`, or if the
    /// future is dropped, it may have been published. The next call continues a dropped one, with
    /// that one's options, and returns its result.
    pub async fn publish(&mut self) -> Result<Published> {
        self.publish_with(&PublishOptions::new()).await
    }

    /// Like [`publish`](Self::publish), with options.
    pub async fn publish_with(&mut self, options: &PublishOptions) -> Result<Published> {
        let (modified, accessed) = options.times.unzip();
        let overrides = Overrides {
            modified_ms: modified.map(to_ms).transpose()?,
            accessed_ms: accessed.map(to_ms).transpose()?,
            ..options.overrides.clone()
        };
        let published = self.0.publish(options.digests.clone(), overrides);
        Ok(Published(published.await?))
    }

    /// Like dropping the writer, but waits for the NameNode. Never removes a published file.
    /// If the future is dropped, the file may remain staged until its lease expires.
    pub async fn discard(mut self) -> Result<()> {
        self.0.discard().await
    }
}

impl fmt::Debug for StagedWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedWriter").finish_non_exhaustive()
    }
}

/// # Staged files and multipart uploads
impl Client {
    /// Starts a file that will appear at `path`. It gets the group, ACL, policies and encryption of
    /// a file that is created there.
    ///
    /// With [`CreateOptions::preallocate`], a small file takes two NameNode calls and one round
    /// trip through its DataNodes.
    pub async fn stage(&self, path: &str, options: &StageOptions) -> Result<StagedWriter> {
        let options = options.resolve(&self.settings);
        let file = self.core().stage(path, options).await?;
        Ok(StagedWriter(StagedStream::new(file)))
    }

    /// Starts a multipart upload to `path`. `checksum` is recorded for its completion.
    /// Without it, the file does not keep the checksums of its parts.
    pub async fn create_upload(
        &self,
        path: &str,
        options: &StageOptions,
        checksum: Option<ChecksumKind>,
    ) -> Result<Upload> {
        let options = options.resolve(&self.settings);
        let checksum = checksum.map(ChecksumKind::to_wire);
        let id = self.core().create_upload(path, &options, checksum).await?;
        Ok(self.upload(path, UploadId(id)))
    }

    /// Returns a handle to an upload in progress, without checking that it exists.
    pub fn upload(&self, path: &str, id: UploadId) -> Upload {
        Upload::new(self.core().clone(), path, id)
    }

    /// Streams the uploads under `directory` that the user may abort, sorted by key and then by ID.
    /// Their paths, like `prefix` and the path in `after`, are relative to `directory`.
    ///
    /// The stream starts after the given upload or, without an ID, after all uploads to that path.
    pub fn list_uploads(
        &self,
        directory: &str,
        prefix: &str,
        after: Option<(&str, Option<UploadId>)>,
    ) -> Uploads {
        Uploads::new(self.core().clone(), directory.into(), prefix.into(), after)
    }
}
