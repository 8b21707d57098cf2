//! The client and its operations on paths.

use crate::admin::Admin;
use crate::builder::ClientBuilder;
use crate::dir::ReadDir;
use crate::error::{Error, Result};
use crate::file::File;
use crate::metadata::{Capacity, Metadata, Usage};
use crate::options::{CreateOptions, DirOptions};
use crate::staged::{StageOptions, StagedWriter};
use crate::writer::FileWriter;
use bytes::Bytes;
use hadal_client_core::{
    AppendOptions, Dfs, FaultClass, FileChecksum, ProxiedUser, Restored, Stats, unexpected,
};
use hadal_config::config::Client as Settings;
use hadal_proto::client::{Request, Response};
use std::fmt;
use std::sync::Arc;

/// How long to wait for the DataNodes to agree on the length of a file's last block.
const RECOVERY_TIMEOUT_MS: u64 = 60_000;

/// A client for one Hadal file system. Create one per program and clone it: clones share their
/// connections, leases and memory budget.
///
/// # Errors
/// Calls are retried and fail over automatically, and each change is made at most once. See
/// [`Error::kind`] for the failures that remain.
#[derive(Clone)]
pub struct Client {
    dfs: Dfs,
    pub(crate) settings: Arc<Settings>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.user()).finish()
    }
}

/// # Connecting
impl Client {
    /// Creates a client with the configuration and login that the `hadal` command would use.
    ///
    /// The file is the one in `HADAL_CONFIG`, or else the first of these that exists:
    /// `hadal-dev/client.toml` (here or in a parent directory), `~/.config/hadal/client.toml`,
    /// `/etc/hadal/client.toml` and `/etc/hadal/hadal.toml`. Variables such as
    /// `HADAL_CLIENT__REPLICATION` override its settings.
    pub async fn from_env() -> Result<Self> {
        ClientBuilder::from_env().build().await
    }

    /// Returns a builder with the default settings. See also [`ClientBuilder::from_env`].
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Returns the name of the user that this client acts as.
    pub fn user(&self) -> &str {
        self.dfs.user()
    }

    /// Returns a client that acts as another user, without superuser privileges. It shares this
    /// client's connections and memory budget, and is cheap enough to request for every operation.
    ///
    /// This is for gateways, and needs a node's certificate. With any other, calls fail with
    /// `PermissionDenied`. The gateway must authenticate its users and keep its own audit log,
    /// because the NameNode does neither for these calls. It refuses a superuser's name.
    #[must_use]
    pub fn as_user(&self, name: &str) -> Self {
        self.as_proxied(&ProxiedUser {
            name: name.into(),
            may_be_superuser: false,
            client: None,
        })
    }

    /// Returns the operations that need superuser privileges.
    pub fn admin(&self) -> Admin {
        Admin::new(self.dfs.clone())
    }

    /// Returns the client's current use of resources.
    pub fn stats(&self) -> Stats {
        self.dfs.stats()
    }

    /// Makes later reads from observers reflect every change that any client has made so far.
    pub async fn msync(&self) -> Result<()> {
        Ok(self.dfs.msync().await?)
    }

    /// Closes the connections of this client and its clones, so that the nodes do not have to time
    /// them out after the program exits. This closes no files, and a later call reconnects.
    /// A client from [`as_user`](Self::as_user) only borrows its connections, and leaves them open.
    pub async fn close(&self) {
        self.dfs.close().await;
    }
}

/// For Hadal's own front ends. Not part of the stable API.
#[doc(hidden)]
impl Client {
    pub fn from_core(dfs: Dfs, settings: &Settings) -> Self {
        let settings = Arc::new(settings.clone());
        Self { dfs, settings }
    }

    pub fn core(&self) -> &Dfs {
        &self.dfs
    }

    /// Like [`Self::as_user`], but can describe the user's own connection for the audit log.
    pub fn as_proxied(&self, user: &ProxiedUser) -> Self {
        self.with_core(self.dfs.as_user(user))
    }

    pub(crate) fn with_core(&self, dfs: Dfs) -> Self {
        Self {
            dfs,
            settings: Arc::clone(&self.settings),
        }
    }
}

#[doc(hidden)]
impl From<Dfs> for Client {
    fn from(dfs: Dfs) -> Self {
        Self::from_core(dfs, &Settings::default())
    }
}

/// # Files
impl Client {
    /// Opens a file for reading.
    pub async fn open(&self, path: &str) -> Result<File> {
        Ok(File::new(self.dfs.open(path).await?))
    }

    /// Reads a whole file, several blocks at a time.
    pub async fn read(&self, path: &str) -> Result<Vec<u8>> {
        let file = self.open(path).await?;
        file.read_vec(0..file.len()).await
    }

    /// Reads a whole file. Fails with `InvalidData` if it is not UTF-8.
    pub async fn read_to_string(&self, path: &str) -> Result<String> {
        String::from_utf8(self.read(path).await?).map_err(|error| {
            Error::new(FaultClass::Corrupt, format!("`{path}': {error}"))
                .caused_by(error.utf8_error())
        })
    }

    /// Atomically creates or replaces a file, by [staging](Self::stage) and publishing it.
    pub async fn write(&self, path: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        let contents = contents.as_ref();
        let mut writer = self.stage_whole(path, contents).await?;
        for piece in contents.chunks(FileWriter::COPY_MAX) {
            writer.write_bytes(Bytes::copy_from_slice(piece)).await?;
        }
        writer.publish().await.map(drop)
    }

    /// Like [`write`](Self::write), but does not copy the contents.
    pub async fn write_bytes(&self, path: &str, contents: Bytes) -> Result<()> {
        let mut writer = self.stage_whole(path, &contents).await?;
        writer.write_bytes(contents).await?;
        writer.publish().await.map(drop)
    }

    async fn stage_whole(&self, path: &str, contents: &[u8]) -> Result<StagedWriter> {
        let file = CreateOptions::new().preallocate(!contents.is_empty());
        self.stage(path, &StageOptions::new().file(file)).await
    }

    /// Creates or replaces a file, and opens it for writing.
    pub async fn create(&self, path: &str) -> Result<FileWriter> {
        self.create_with(path, &CreateOptions::new().overwrite(true))
            .await
    }

    /// Like [`create`](Self::create), but fails atomically if the path exists.
    pub async fn create_new(&self, path: &str) -> Result<FileWriter> {
        self.create_with(path, &CreateOptions::new()).await
    }

    /// Creates a file with the given options, and opens it for writing.
    pub async fn create_with(&self, path: &str, options: &CreateOptions) -> Result<FileWriter> {
        let options = options.resolve(&self.settings);
        let writer = self.dfs.create(path, &options).await?;
        Ok(FileWriter::new(self.dfs.clone(), writer))
    }

    /// Opens an existing file for appending. Fails with `ResourceBusy` if it has a writer.
    pub async fn append(&self, path: &str) -> Result<FileWriter> {
        let writer = self.dfs.append(path, &AppendOptions::default()).await?;
        Ok(FileWriter::new(self.dfs.clone(), writer))
    }

    /// Like [`append`](Self::append), but starts a new block, as a striped file requires.
    pub async fn append_new_block(&self, path: &str) -> Result<FileWriter> {
        let writer = self.dfs.append(path, &AppendOptions { new_block: true });
        Ok(FileWriter::new(self.dfs.clone(), writer.await?))
    }

    /// Shortens a closed file to `len` bytes, and waits up to a minute until it can be written again.
    pub async fn truncate(&self, path: &str, len: u64) -> Result<()> {
        let recovery = self.dfs.truncate_and_wait(path, len, RECOVERY_TIMEOUT_MS);
        require_closed(path, recovery.await?)
    }

    /// Takes a file away from its writer, which may have died, and waits up to a minute until it is
    /// closed. The file keeps at least the bytes that were flushed.
    pub async fn recover_lease(&self, path: &str) -> Result<()> {
        let recovery = self.dfs.recover_lease_and_wait(path, RECOVERY_TIMEOUT_MS);
        require_closed(path, recovery.await?)
    }

    /// Moves the blocks of `sources`, in order, to the end of `target`, and removes the sources.
    pub async fn concat(&self, target: &str, sources: &[impl AsRef<str>]) -> Result<()> {
        let sources: Vec<String> = sources.iter().map(|it| it.as_ref().into()).collect();
        Ok(self.dfs.concat(target, &sources).await?)
    }

    /// Returns a closed file's checksum, which matches HDFS's for the same data and block size.
    pub async fn checksum(&self, path: &str) -> Result<FileChecksum> {
        Ok(self.dfs.file_checksum(path).await?)
    }
}

/// # Names and directories
impl Client {
    /// Returns the attributes of a file or directory.
    pub async fn metadata(&self, path: &str) -> Result<Metadata> {
        Ok(Metadata(self.dfs.file_status(path).await?))
    }

    /// Returns whether a path exists.
    pub async fn try_exists(&self, path: &str) -> Result<bool> {
        Ok(self.dfs.try_file_status(path).await?.is_some())
    }

    /// Streams a directory's entries in HDFS's order, which compares names as signed bytes.
    pub async fn read_dir(&self, path: &str) -> Result<ReadDir> {
        ReadDir::open(&self.dfs, path, false).await
    }

    /// Streams everything under a directory, depth first. Each directory precedes its entries.
    pub async fn walk_dir(&self, path: &str) -> Result<ReadDir> {
        ReadDir::open(&self.dfs, path, true).await
    }

    /// Creates a directory in an existing one. Unlike in `tokio::fs`, it may already exist.
    pub async fn create_dir(&self, path: &str) -> Result<()> {
        self.create_dir_with(path, &DirOptions::new()).await
    }

    /// Creates a directory and any missing parents.
    pub async fn create_dir_all(&self, path: &str) -> Result<()> {
        self.create_dir_with(path, &DirOptions::new().recursive(true))
            .await
    }

    /// Creates a directory with the given options, unless it exists.
    pub async fn create_dir_with(&self, path: &str, options: &DirOptions) -> Result<()> {
        let ((bits, unmasked), parents) = (options.resolve(&self.settings), options.recursive);
        self.dfs.mkdirs_with(path, bits, unmasked, parents).await?;
        Ok(())
    }

    /// Atomically renames a file or directory, replacing a file or an empty directory at `to`.
    /// Unlike in `tokio::fs`, the two paths must differ.
    pub async fn rename(&self, from: &str, to: &str) -> Result<()> {
        Ok(self.dfs.rename(from, to, true).await?)
    }

    /// Like [`rename`](Self::rename), but fails with `AlreadyExists` if `to` exists.
    pub async fn rename_new(&self, from: &str, to: &str) -> Result<()> {
        Ok(self.dfs.rename(from, to, false).await?)
    }

    /// Permanently removes a file or an empty directory, in a single call.
    pub async fn remove(&self, path: &str) -> Result<()> {
        self.delete(path, false).await
    }

    /// Checks that a path is a file, and then [removes](Self::remove) it.
    pub async fn remove_file(&self, path: &str) -> Result<()> {
        if self.metadata(path).await?.is_dir() {
            let message = format!("`{path}': Is a directory");
            return Err(Error::new(FaultClass::IsDirectory, message));
        }
        self.remove(path).await
    }

    /// Checks that a path is a directory, and then [removes](Self::remove) it if it is empty.
    pub async fn remove_dir(&self, path: &str) -> Result<()> {
        if self.metadata(path).await?.is_file() {
            return Err(Error::not_a_directory(path));
        }
        self.remove(path).await
    }

    /// Atomically and permanently removes a tree. Unlike in `tokio::fs`, it may be a single file.
    pub async fn remove_dir_all(&self, path: &str) -> Result<()> {
        self.delete(path, true).await
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        let (class, problem) = match self.dfs.delete(path, recursive).await? {
            true => return Ok(()),
            false if path == "/" => (FaultClass::InvalidArgument, "Cannot remove the root"),
            false => (FaultClass::NotFound, "No such file or directory"),
        };
        Err(Error::new(class, format!("`{path}': {problem}")))
    }

    /// Counts the files and bytes in a tree.
    pub async fn usage(&self, path: &str) -> Result<Usage> {
        Ok(Usage(self.dfs.content_summary(path).await?))
    }

    /// Returns a tree's quotas and the usage that counts toward them.
    pub async fn quota_usage(&self, path: &str) -> Result<Usage> {
        let request = Request::GetQuotaUsage { path: path.into() };
        match self.dfs.call(request).await? {
            Response::ContentSummary { summary } => Ok(Usage(summary)),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Returns the size of the file system.
    pub async fn capacity(&self) -> Result<Capacity> {
        let stats = self.dfs.fs_stats().await?;
        Ok(Capacity {
            total: stats.capacity,
            used: stats.used,
            available: stats.remaining,
        })
    }
}

/// # The trash
impl Client {
    /// Moves a file or directory to the user's trash, and returns its path there. Does nothing and
    /// returns `None` if the cluster's trash is off or the path is already in it.
    pub async fn move_to_trash(&self, path: &str) -> Result<Option<String>> {
        Ok(self.dfs.move_to_trash(path).await?)
    }

    /// Moves a file or directory back to where it was. `path` is either a path in the trash, or an
    /// original path, which selects the newest copy.
    pub async fn restore_from_trash(&self, path: &str) -> Result<Restored> {
        Ok(self.dfs.restore_from_trash(path).await?)
    }

    /// Removes what has expired in the user's trash, and starts the clock for the rest.
    pub async fn expunge_trash(&self) -> Result<()> {
        Ok(self.dfs.expunge_trash().await?)
    }

    /// Permanently removes everything in the user's trash. Only a superuser can list encryption
    /// zones, so for other users this skips all zones but that of the home directory.
    pub async fn empty_trash(&self) -> Result<()> {
        Ok(self.dfs.empty_trash().await?)
    }
}

fn require_closed(path: &str, is_closed: bool) -> Result<()> {
    if is_closed {
        return Ok(());
    }
    let message = format!("the last block of {path} is still being recovered; try again later");
    Err(Error::new(FaultClass::Retry, message))
}
