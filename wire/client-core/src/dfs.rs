//! The file system client and its operations on paths.

use crate::background::{Background, OPEN_QUEUE};
use crate::batches;
use crate::budget::Budget;
use crate::error::ClientError;
use crate::input::{DfsInputStream, SharedHedging};
use crate::local::SkipList;
use crate::namenode::{Namenodes, Origin};
use crate::objects::Objects;
use crate::options::{ClientOptions, CreateOptions};
use crate::output::DfsOutputStream;
use crate::peers::Peers;
use crate::snapshot::{check_same_snapshot, relocating_path};
use crate::trash::Trash;
use crate::writers::{Opening, Writers};
use futures_channel::mpsc;
use futures_util::lock::Mutex as AsyncMutex;
use hadal_env::Runtime;
use hadal_proto::client::{
    ContentSummary, FileStatus, FsStats, Listing, LocatedBlocks, OpenFile, ProxiedUser, Reply,
    Request, Response, ServerDefaults,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{ClientId, HaState, InodeId, TxId};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The number of entries requested per page of a directory listing.
const LISTING_PAGE: u32 = 1000;
/// The number of blocks to locate per call. Larger requests would delay other clients' calls.
pub(crate) const LOCATIONS_PAGE: u32 = 250;
/// The most blocks that a gateway's reader locates at a time, because it may have thousands.
const GATEWAY_LOCATIONS: u32 = 64;
/// The maximum interval between lease renewals while files are open.
const RENEWAL_MAX_MS: u64 = 30_000;
/// The polling interval while waiting for in-flight calls that may open a file.
const OPENING_WAIT_MS: u64 = 10;

/// The state shared by all clones of a client.
pub(crate) struct ClientInner<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) options: ClientOptions,
    pub(crate) namenodes: Namenodes<R>,
    pub(crate) peers: Arc<Peers<R>>,
    /// Local DataNodes that do not allow short-circuit reads.
    pub(crate) skip_list: Arc<SkipList>,
    pub(crate) hedging: Arc<SharedHedging>,
    pub(crate) budget: Budget,
    /// The client whose connections this one shares. Its background task drives `peers`.
    parent: Option<Arc<Self>>,
    defaults: OnceLock<ServerDefaults>,
    pub(crate) writers: Arc<Writers>,
    pub(crate) small_blocks: mpsc::Sender<batches::Queued>,
    /// Held while a task reclaims a file from a dropped or failed stream.
    reclaiming: AsyncMutex<()>,
    /// The interval between lease renewals, in milliseconds.
    renewal_ms: AtomicU64,
}

impl<R: Runtime> ClientInner<R> {
    pub(crate) fn renewal_period_ms(&self) -> u64 {
        self.renewal_ms.load(Ordering::Relaxed)
    }
}

/// A client for a Hadal file system on any [`Runtime`]. On tokio, use [`Dfs`](crate::Dfs) instead.
///
/// Cloning is cheap, and all clones share the same connections, lease and call IDs.
///
/// # Errors
/// Calls to the NameNode are retried and fail over automatically, as configured in
/// [`ClientOptions::failover`]. Any such call can return [`ClientError::Fault`] if the NameNode
/// rejects it, or [`ClientError::Unreachable`] if no NameNode responds within the retry window.
/// Individual methods document only the errors that are specific to them.
pub struct DistributedFileSystem<R: Runtime> {
    pub(crate) shared: Arc<ClientInner<R>>,
    /// Set on a gateway's handle for one request.
    pub(crate) origin: Option<Arc<Origin>>,
}

impl<R: Runtime> Clone for DistributedFileSystem<R> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            origin: self.origin.clone(),
        }
    }
}

/// Returns the error for a response that does not match its request.
#[must_use]
pub fn unexpected(response: &Response) -> ClientError {
    ClientError::Protocol(format!("unexpected response type {}", response.name()))
}

fn no_such_path(path: &str) -> ClientError {
    let message = format!("`{path}': No such file or directory");
    Fault::new(FaultClass::NotFound, message).into()
}

/// Calls the NameNode, and returns an error if the response does not match the pattern.
macro_rules! call {
    ($self:ident, $request:expr, $pattern:pat => $value:expr) => {
        match $self.call($request).await? {
            $pattern => Ok($value),
            other => Err(unexpected(&other)),
        }
    };
}

pub(crate) use call;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Creates a client on the given runtime.
    ///
    /// Also returns the client's [`Background`] task, which must run for as long as the client is
    /// in use. On tokio, use [`connect`](crate::connect) instead.
    ///
    /// # Panics
    /// Panics if `options` lists no NameNodes.
    pub fn new(runtime: R, options: ClientOptions) -> (Self, Background<R>) {
        Self::start(&[runtime], options, None)
    }

    /// Creates a client that acts for `user`, with its own leases but this client's connections
    /// and a share of its memory budget.
    pub(crate) fn as_user(&self, user: ProxiedUser) -> (Self, Background<R>) {
        let shared = &self.shared;
        let options = ClientOptions {
            proxied: Some(user),
            ..shared.options.clone()
        };
        Self::start(std::slice::from_ref(&shared.runtime), options, Some(shared))
    }

    /// `sockets` has one runtime per network endpoint. The first one also reaches the NameNodes.
    pub(crate) fn start(
        sockets: &[R],
        options: ClientOptions,
        parent: Option<&Arc<ClientInner<R>>>,
    ) -> (Self, Background<R>) {
        let runtime = sockets[0].clone();
        assert!(
            !options.namenodes.is_empty(),
            "a client needs the address of at least one NameNode"
        );
        let (opens, queue) = mpsc::channel(OPEN_QUEUE);
        let (writers, first_opened) = Writers::new();
        let (small_blocks, queued_blocks) = mpsc::channel(batches::BLOCK_QUEUE);
        // Set the low bit, because an ID of 0 means "no client".
        let id = (u128::from(runtime.random_u64()) << 64) | u128::from(runtime.random_u64()) | 1;
        let mut inner = ClientInner {
            namenodes: Namenodes::new(
                runtime.clone(),
                options.clone(),
                ClientId(id),
                opens.clone(),
            ),
            peers: Arc::new(Peers::new(sockets, opens)),
            skip_list: Arc::default(),
            hedging: Arc::default(),
            budget: Budget::new(options.memory_budget),
            parent: parent.cloned(),
            runtime: runtime.clone(),
            options,
            defaults: OnceLock::new(),
            writers,
            small_blocks,
            reclaiming: AsyncMutex::default(),
            renewal_ms: AtomicU64::new(RENEWAL_MAX_MS),
        };
        if let Some(parent) = &inner.parent {
            inner.namenodes.share_connections(&parent.namenodes);
            inner.peers = Arc::clone(&parent.peers);
            inner.skip_list = Arc::clone(&parent.skip_list);
            inner.hedging = Arc::clone(&parent.hedging);
            inner.budget = match &inner.options.proxied {
                Some(user) => parent.budget.for_user(&user.name),
                None => parent.budget.clone(),
            };
        }
        let shared = Arc::new(inner);
        let background = Background {
            runtime,
            shared: Arc::downgrade(&shared),
            opens: queue,
            first_opened,
            queued_blocks,
        };
        (
            Self {
                shared,
                origin: None,
            },
            background,
        )
    }

    /// Closes all connections, so that the nodes do not have to wait for their idle timeout.
    ///
    /// Files that are open for writing stay open until their lease expires. The client remains
    /// usable, and reconnects on the next call. Does nothing if the connections are another client's.
    pub fn disconnect(&self) {
        if self.shared.parent.is_none() {
            self.shared.namenodes.disconnect();
            self.shared.peers.disconnect();
        }
    }

    /// Returns the ID under which this client holds its leases.
    #[must_use]
    pub fn client_id(&self) -> ClientId {
        self.shared.namenodes.client_id()
    }

    /// Returns the highest transaction ID that this client has seen in a response.
    #[must_use]
    pub fn seen_txid(&self) -> TxId {
        self.shared.namenodes.seen()
    }

    /// Sends an arbitrary request to the NameNode, with the usual retries. Intended for tools and
    /// tests.
    pub fn call(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        self.shared.namenodes.call(request, self.origin.as_deref())
    }

    /// Makes a call that may open a file for writing.
    ///
    /// The file may still be open because one of this client's own streams was dropped or failed.
    /// In that case, this method first closes the file through lease recovery. The client has to do
    /// this itself, because the NameNode cannot tell an abandoned stream from one that is still
    /// writing.
    pub(crate) async fn call_opening(
        &self,
        request: Request,
    ) -> Result<(Reply, Opening), ClientError> {
        let shared = &self.shared;
        // Only one task may reclaim files at a time. Without the lock, a second task could reclaim
        // a file that the first has just reopened.
        let mut reclaiming = None;
        loop {
            let opening = shared.writers.begin(self.origin.clone());
            let origin = self.origin.as_deref();
            let fault = match shared
                .namenodes
                .send_to_active(request.clone(), origin)
                .await
            {
                Ok(reply) => return Ok((reply, opening)),
                Err(ClientError::Fault(fault)) => fault,
                Err(error) => return Err(error),
            };
            drop(opening);
            let is_ours = fault.class == FaultClass::AlreadyBeingCreated
                && fault.hint == self.client_id().to_string();
            let inode = InodeId(fault.value);
            if !is_ours || self.has_local_writer(inode).await {
                return Err(fault.into());
            }
            if reclaiming.is_none() {
                reclaiming = Some(shared.reclaiming.lock().await);
                continue;
            }
            // Start lease recovery without waiting for it to finish. The next attempt to open the
            // file does the waiting.
            call!(self, Request::ReleaseLease { inode }, Response::Flag { .. } => ())?;
        }
    }

    /// Returns whether one of this client's streams is writing the file.
    async fn has_local_writer(&self, inode: InodeId) -> bool {
        let ClientInner {
            writers, runtime, ..
        } = &*self.shared;
        let mark = writers.mark();
        while writers.has_pending_before(mark) {
            runtime
                .sleep_until(runtime.now().after_ms(OPENING_WAIT_MS))
                .await;
        }
        writers.is_open(inode)
    }

    /// Returns the cluster's defaults for new files. The result is cached after the first call.
    pub async fn server_defaults(&self) -> Result<ServerDefaults, ClientError> {
        if let Some(defaults) = self.shared.defaults.get() {
            return Ok(defaults.clone());
        }
        let defaults =
            call!(self, Request::GetServerDefaults, Response::Defaults { defaults } => defaults)?;
        let renewal = (defaults.lease_soft_limit_ms / 2).clamp(100, RENEWAL_MAX_MS);
        self.shared.renewal_ms.store(renewal, Ordering::Relaxed);
        Ok(self.shared.defaults.get_or_init(|| defaults).clone())
    }

    /// Returns the status of a file or directory, or `None` if the path does not exist.
    pub async fn try_file_status(&self, path: &str) -> Result<Option<FileStatus>, ClientError> {
        call!(self, Request::GetFileInfo { path: path.into() }, Response::FileInfo { status } => status)
    }

    /// Returns the status of a file or directory.
    ///
    /// # Errors
    /// Fails with [`FaultClass::NotFound`] if the path does not exist.
    pub async fn file_status(&self, path: &str) -> Result<FileStatus, ClientError> {
        self.try_file_status(path)
            .await?
            .ok_or_else(|| no_such_path(path))
    }

    /// Synchronizes this client with the active NameNode.
    ///
    /// Afterward, this client's reads from standbys and observers (see
    /// [`ClientOptions::read_from`]) reflect every change that was acknowledged to any client
    /// before the call.
    pub async fn msync(&self) -> Result<(), ClientError> {
        self.shared.namenodes.msync(self.origin.as_deref()).await
    }

    /// Returns one page of a directory listing, along with the number of entries that remain.
    ///
    /// The page starts after the name `start_after`. Pass an empty string to get the first page.
    ///
    /// # Errors
    /// Fails with [`FaultClass::NotFound`] if the path does not exist.
    pub async fn list_page(&self, path: &str, start_after: &str) -> Result<Listing, ClientError> {
        let request = Request::GetListing {
            path: path.into(),
            start_after: start_after.into(),
            limit: LISTING_PAGE,
            locations: false,
        };
        let listing = call!(self, request, Response::Listing { listing } => listing)?;
        Ok(listing.ok_or_else(|| no_such_path(path))?.unpack())
    }

    /// Lists all entries in a directory, sorted by name. If `path` is a file, returns just that
    /// file.
    ///
    /// # Errors
    /// Fails with [`FaultClass::NotFound`] if the path does not exist.
    pub async fn list(&self, path: &str) -> Result<Vec<FileStatus>, ClientError> {
        let mut all: Vec<FileStatus> = Vec::new();
        loop {
            let after = all.last().map_or("", |last| &last.name);
            let page = self.list_page(path, after).await?;
            let is_last = page.remaining == 0 || page.entries.is_empty();
            all.extend(page.entries);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Returns the file and directory counts and the total size of the tree at `path`.
    pub async fn content_summary(&self, path: &str) -> Result<ContentSummary, ClientError> {
        let request = Request::GetContentSummary { path: path.into() };
        call!(self, request, Response::ContentSummary { summary } => summary)
    }

    /// Creates a directory. If `create_parent` is set, also creates any missing parent directories.
    pub async fn mkdirs(
        &self,
        path: &str,
        permission: u16,
        create_parent: bool,
    ) -> Result<bool, ClientError> {
        self.mkdirs_with(path, permission, None, create_parent)
            .await
    }

    /// Like [`mkdirs`](Self::mkdirs), for callers that apply a umask. See
    /// [`CreateOptions::unmasked`].
    pub async fn mkdirs_with(
        &self,
        path: &str,
        permission: u16,
        unmasked: Option<u16>,
        create_parent: bool,
    ) -> Result<bool, ClientError> {
        let request = Request::Mkdirs {
            path: path.into(),
            permission,
            unmasked,
            create_parent,
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Deletes a file or directory. A directory must be empty unless `recursive` is set.
    ///
    /// Returns `false` if the path does not exist or is the root.
    pub async fn delete(&self, path: &str, recursive: bool) -> Result<bool, ClientError> {
        let request = Request::Delete {
            path: path.into(),
            recursive,
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Renames a file or directory. An existing destination is replaced only if `overwrite` is set.
    pub async fn rename(&self, from: &str, to: &str, overwrite: bool) -> Result<(), ClientError> {
        let request = Request::Rename {
            from: from.into(),
            to: to.into(),
            overwrite,
            to_trash: false,
        };
        call!(self, request, Response::Done => ())
    }

    /// Atomically renames `from` to `to`, or moves it into `to` if that is a directory. Equivalent
    /// to Hadoop's `FileSystem.rename`.
    ///
    /// Returns `false` if the source does not exist, the destination already exists, or the
    /// destination's parent does not exist.
    pub async fn move_path(&self, from: &str, to: &str) -> Result<bool, ClientError> {
        let request = Request::Move {
            from: from.into(),
            to: to.into(),
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Sets the permission bits of a file or directory.
    pub async fn set_permission(&self, path: &str, permission: u16) -> Result<(), ClientError> {
        call!(self, Request::SetPermission { path: path.into(), permission }, Response::Done => ())
    }

    /// Sets the owner and group of a file or directory. `None` leaves a value unchanged.
    pub async fn set_owner(
        &self,
        path: &str,
        owner: Option<&str>,
        group: Option<&str>,
    ) -> Result<(), ClientError> {
        let request = Request::SetOwner {
            path: path.into(),
            owner: owner.unwrap_or_default().into(),
            group: group.unwrap_or_default().into(),
        };
        call!(self, request, Response::Done => ())
    }

    /// Sets the modification and access times, in milliseconds since the Unix epoch. `None` leaves
    /// a value unchanged.
    pub async fn set_times(
        &self,
        path: &str,
        modified_ms: Option<u64>,
        accessed_ms: Option<u64>,
    ) -> Result<(), ClientError> {
        let request = Request::SetTimes {
            path: path.into(),
            modified_ms,
            accessed_ms,
        };
        call!(self, request, Response::Done => ())
    }

    /// Sets a file's replication factor. Returns `false` if there is no file at `path`.
    pub async fn set_replication(&self, path: &str, replication: u16) -> Result<bool, ClientError> {
        let request = Request::SetReplication {
            path: path.into(),
            replication,
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Starts lease recovery for a file. Returns `true` if the file is already closed.
    ///
    /// To wait for recovery to finish, use
    /// [`recover_lease_and_wait`](Self::recover_lease_and_wait).
    pub async fn recover_lease(&self, path: &str) -> Result<bool, ClientError> {
        call!(self, Request::RecoverLease { path: path.into() }, Response::Flag { value } => value)
    }

    /// Lists the files under `path` that are open for writing.
    pub async fn list_open_files(&self, path: &str) -> Result<Vec<OpenFile>, ClientError> {
        self.collect_open_files(|after| Request::ListOpenFiles {
            after,
            path: path.into(),
        })
        .await
    }

    /// Lists the open files under `path` whose blocks prevent a DataNode from being decommissioned.
    pub async fn list_files_blocking_decommission(
        &self,
        path: &str,
    ) -> Result<Vec<OpenFile>, ClientError> {
        self.collect_open_files(|after| Request::ListFilesBlockingDecommission {
            after,
            path: path.into(),
        })
        .await
    }

    async fn collect_open_files(
        &self,
        page: impl Fn(InodeId) -> Request,
    ) -> Result<Vec<OpenFile>, ClientError> {
        let mut all: Vec<OpenFile> = Vec::new();
        let mut after = Some(InodeId(0));
        while let Some(from) = after {
            let (files, next) =
                call!(self, page(from), Response::OpenFiles { files, next } => (files, next))?;
            all.extend(files);
            after = next.filter(|next| *next > from);
        }
        Ok(all)
    }

    /// Returns the blocks that cover a byte range of a file, along with their locations.
    pub async fn locations(
        &self,
        path: &str,
        offset: u64,
        length: u64,
    ) -> Result<LocatedBlocks, ClientError> {
        let host = self.shared.namenodes.host();
        self.locations_for(path, offset, length, host).await
    }

    /// Like [`Self::locations`], but sorts each block's locations by their distance from
    /// `reader_host`.
    pub async fn locations_for(
        &self,
        path: &str,
        offset: u64,
        length: u64,
        reader_host: Option<IpAddr>,
    ) -> Result<LocatedBlocks, ClientError> {
        self.locate(path, offset, length, reader_host, false).await
    }

    /// Like [`Self::locations_for`]. If `opens` is set, the call counts as an access to the file.
    pub(crate) async fn locate(
        &self,
        path: &str,
        offset: u64,
        length: u64,
        reader_host: Option<IpAddr>,
        opens: bool,
    ) -> Result<LocatedBlocks, ClientError> {
        let end = offset.saturating_add(length);
        let first = self.locate_page(path.into(), offset..end, LOCATIONS_PAGE, reader_host, opens);
        let (mut all, mut next) = first.await?;
        while let Some(offset) = next {
            let next_page;
            (next_page, next) = self
                .locations_page(path, offset..end, reader_host, Some(&all))
                .await?;
            let blocks = all.blocks.into_iter().chain(next_page.blocks).collect();
            all = LocatedBlocks {
                blocks,
                // The pinned path is not raw, even if `path` is.
                encryption: all.encryption,
                ..next_page
            };
        }
        Ok(all)
    }

    /// Locates the blocks that a reader at `offset` needs next.
    pub(crate) async fn locate_ahead(
        &self,
        path: &str,
        offset: u64,
        opens: bool,
    ) -> Result<LocatedBlocks, ClientError> {
        let (span, host) = (
            self.shared.options.locations_span,
            self.shared.namenodes.host(),
        );
        if self.shared.parent.is_none() {
            return self.locate(path, offset, span, host, opens).await;
        }
        let range = offset..offset.saturating_add(span);
        let page = self.locate_page(path.into(), range, GATEWAY_LOCATIONS, host, opens);
        Ok(page.await?.0)
    }

    /// Like [`Self::locations_for`], but returns one page, and the offset of the next if there is
    /// one. `previous` is an earlier page, whose list of blocks may have been emptied.
    pub async fn locations_page(
        &self,
        path: &str,
        range: Range<u64>,
        reader_host: Option<IpAddr>,
        previous: Option<&LocatedBlocks>,
    ) -> Result<(LocatedBlocks, Option<u64>), ClientError> {
        // Pin the path, because it may refer to a different file by now.
        let file = previous.map_or_else(|| path.into(), |it| relocating_path(path, it));
        let (page, next) = self
            .locate_page(file, range, LOCATIONS_PAGE, reader_host, false)
            .await?;
        if let Some(previous) = previous {
            check_same_snapshot(path, previous, &page)?;
        }
        Ok((page, next))
    }

    pub(crate) async fn locate_page(
        &self,
        path: String,
        range: Range<u64>,
        limit: u32,
        reader_host: Option<IpAddr>,
        opens: bool,
    ) -> Result<(LocatedBlocks, Option<u64>), ClientError> {
        let request = Request::GetBlockLocations {
            path,
            offset: range.start,
            length: range.end - range.start,
            limit,
            opens,
            reader_host,
        };
        let page = call!(self, request, Response::Locations { locations } => locations)?;
        // There are more blocks in the range if the page is full and the file has a later block.
        let has_more = page.blocks.len() == limit as usize && page.tail.is_some();
        let next = page.blocks.last().map(|it| it.offset + it.block.length);
        Ok((page, next.filter(|it| has_more && *it < range.end)))
    }

    /// Returns cluster-wide file system statistics.
    pub async fn fs_stats(&self) -> Result<FsStats, ClientError> {
        call!(self, Request::GetFsStats, Response::FsStats { stats } => stats)
    }

    /// Returns the HA state of the NameNode that responds, and the name of the active NameNode.
    pub async fn service_state(&self) -> Result<(HaState, String), ClientError> {
        call!(self, Request::GetServiceState, Response::ServiceState { state, active } => (state, active))
    }

    /// Returns the trash of `user`, who is normally the user that this client acts as.
    #[must_use]
    pub fn trash(&self, user: &str) -> Trash<R> {
        Trash::new(self.clone(), user)
    }

    /// Returns the operations on staged files, multipart uploads and objects.
    #[must_use]
    pub fn objects(&self) -> Objects<R> {
        Objects(self.clone())
    }

    /// Opens a file for reading.
    ///
    /// # Errors
    /// Returns [`ClientError::LengthUnknown`] if the file is still being written and no DataNode
    /// reports the length of its last block.
    pub async fn open(&self, path: &str) -> Result<DfsInputStream<R>, ClientError> {
        DfsInputStream::open(self.clone(), path).await
    }

    /// Creates a file and opens it for writing.
    ///
    /// # Errors
    /// Fails with [`FaultClass::AlreadyBeingCreated`] if another stream, from this client or any
    /// other, is writing a file at `path`. If that writer has died, call
    /// [`recover_lease`](Self::recover_lease) to close its file. The library does this
    /// automatically for this client's own dropped or failed streams.
    pub async fn create(
        &self,
        path: &str,
        options: &CreateOptions,
    ) -> Result<DfsOutputStream<R>, ClientError> {
        DfsOutputStream::create(self.clone(), path, options).await
    }
}
