//! The file system: operations on paths.

use crate::background::{Background, OPEN_QUEUE};
use crate::error::ClientError;
use crate::input::DfsInputStream;
use crate::local::Refusals;
use crate::namenode::Namenodes;
use crate::options::{ClientOptions, CreateOptions};
use crate::output::DfsOutputStream;
use crate::peers::Peers;
use crate::writers::{Opening, Writers};
use futures_channel::mpsc;
use futures_util::lock::Mutex as AsyncMutex;
use hadal_env::Runtime;
use hadal_proto::client::{
    ContentSummary, FileStatus, FsStats, LocatedBlocks, OpenFile, Reply, Request, Response,
    ServerDefaults,
};
use hadal_proto::{Fault, FaultClass, inode_path};
use hadal_types::{ClientId, HaState, InodeId, TxId};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Entries asked for per page of a listing.
const LISTING_PAGE: u32 = 1000;
/// Blocks asked for in one call. Locating more would delay the calls of other clients.
const LOCATIONS_PAGE: u32 = 250;
/// Leases are renewed at least this often while files are open.
const RENEWAL_MAX_MS: u64 = 30_000;
/// Pause between two checks whether calls that may open a file are answered.
const OPENING_WAIT_MS: u64 = 10;

/// What all handles of one client share.
pub(crate) struct Shared<R: Runtime> {
    pub(crate) runtime: R,
    pub(crate) options: ClientOptions,
    pub(crate) namenodes: Namenodes<R>,
    pub(crate) peers: Peers<R>,
    /// DataNodes on this host that give no access to their files.
    pub(crate) refusals: Refusals,
    defaults: OnceLock<ServerDefaults>,
    pub(crate) writers: Arc<Writers>,
    /// Held by the task that takes back files of streams that were dropped or failed.
    reclaiming: AsyncMutex<()>,
    /// How often leases are renewed.
    renewal_ms: AtomicU64,
}

impl<R: Runtime> Shared<R> {
    pub(crate) fn renewal_period_ms(&self) -> u64 {
        self.renewal_ms.load(Ordering::Relaxed)
    }
}

/// A file system. Clones share connections, lease and call ids.
pub struct DistributedFileSystem<R: Runtime> {
    pub(crate) shared: Arc<Shared<R>>,
}

impl<R: Runtime> Clone for DistributedFileSystem<R> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
        }
    }
}

pub(crate) fn unexpected(response: &Response) -> ClientError {
    ClientError::Protocol(format!("{} does not answer this call", response.name()))
}

fn no_such_path(path: &str) -> ClientError {
    let message = format!("`{path}': No such file or directory");
    Fault::new(FaultClass::NotFound, message).into()
}

/// Calls the NameNode. An answer that does not match the pattern is an error.
macro_rules! call {
    ($self:ident, $request:expr, $pattern:pat => $value:expr) => {
        match $self.shared.namenodes.call($request).await? {
            $pattern => Ok($value),
            other => Err(unexpected(&other)),
        }
    };
}

pub(crate) use call;

impl<R: Runtime> DistributedFileSystem<R> {
    /// A client on this runtime, and the future that must run as long as the client is used.
    ///
    /// # Panics
    /// When `options` names no NameNode.
    pub fn new(runtime: R, options: ClientOptions) -> (Self, Background<R>) {
        assert!(
            !options.namenodes.is_empty(),
            "a client needs the address of at least one NameNode"
        );
        let (opens, queue) = mpsc::channel(OPEN_QUEUE);
        let (writers, first_opened) = Writers::new();
        // Never 0, which stands for no client.
        let id = (u128::from(runtime.random_u64()) << 64) | u128::from(runtime.random_u64()) | 1;
        let shared = Arc::new(Shared {
            namenodes: Namenodes::new(
                runtime.clone(),
                options.clone(),
                ClientId(id),
                opens.clone(),
            ),
            peers: Peers::new(runtime.clone(), opens),
            refusals: Refusals::default(),
            runtime: runtime.clone(),
            options,
            defaults: OnceLock::new(),
            writers,
            reclaiming: AsyncMutex::default(),
            renewal_ms: AtomicU64::new(RENEWAL_MAX_MS),
        });
        let background = Background {
            runtime,
            shared: Arc::downgrade(&shared),
            opens: queue,
            first_opened,
        };
        (Self { shared }, background)
    }

    /// Closes the connections to all nodes, so that these need not wait for the idle time-out. Files open for writing
    /// stay open until their lease expires. A later call connects again.
    pub fn disconnect(&self) {
        self.shared.namenodes.disconnect();
        self.shared.peers.disconnect();
    }

    /// This client's id, the holder of its leases.
    #[must_use]
    pub fn client_id(&self) -> ClientId {
        self.shared.namenodes.client_id()
    }

    /// Highest txid this client has seen in an answer.
    #[must_use]
    pub fn seen_txid(&self) -> TxId {
        self.shared.namenodes.seen()
    }

    /// Any single call, for tools and tests.
    ///
    /// # Errors
    /// [`ClientError`], after retries.
    pub async fn call(&self, request: Request) -> Result<Response, ClientError> {
        self.shared.namenodes.call(request).await
    }

    /// A call that may open a file for writing. The file may still be open for this very client, from a stream that
    /// was dropped or failed. Lease recovery closes it first. Only the client knows this: to the NameNode it looks
    /// like a second writer beside the first.
    pub(crate) async fn call_opening(
        &self,
        request: Request,
    ) -> Result<(Reply, Opening), ClientError> {
        let shared = &self.shared;
        // Only one task at a time takes files back. A second one could take what the first has just opened again.
        let mut reclaiming = None;
        loop {
            let opening = shared.writers.begin();
            let fault = match shared.namenodes.ask_active(request.clone()).await {
                Ok(reply) => return Ok((reply, opening)),
                Err(ClientError::Fault(fault)) => fault,
                Err(error) => return Err(error),
            };
            drop(opening);
            let is_ours = fault.class == FaultClass::AlreadyBeingCreated
                && fault.hint == self.client_id().to_string();
            let inode = InodeId(fault.value);
            if !is_ours || self.is_written_here(inode).await {
                return Err(fault.into());
            }
            if reclaiming.is_none() {
                reclaiming = Some(shared.reclaiming.lock().await);
                continue;
            }
            // The recovery may only have begun. The next attempt waits for its end.
            call!(self, Request::ReleaseLease { inode }, Response::Flag { .. } => ())?;
        }
    }

    /// Whether a stream of this client writes the file.
    async fn is_written_here(&self, inode: InodeId) -> bool {
        let Shared {
            writers, runtime, ..
        } = &*self.shared;
        let mark = writers.mark();
        while writers.unanswered(mark) {
            runtime
                .sleep_until(runtime.now().after_ms(OPENING_WAIT_MS))
                .await;
        }
        writers.is_open(inode)
    }

    /// The cluster's defaults for new files. They are fetched once.
    ///
    /// # Errors
    /// [`ClientError`].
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

    /// Status of a path, `None` when there is nothing.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn try_file_status(&self, path: &str) -> Result<Option<FileStatus>, ClientError> {
        call!(self, Request::GetFileInfo { path: path.into() }, Response::FileInfo { status } => status)
    }

    /// Status of a path.
    ///
    /// # Errors
    /// [`ClientError`]; [`FaultClass::NotFound`] when there is nothing.
    pub async fn file_status(&self, path: &str) -> Result<FileStatus, ClientError> {
        self.try_file_status(path)
            .await?
            .ok_or_else(|| no_such_path(path))
    }

    /// Checks that this client's user has `access` to a path: a sum of 4 (read), 2 (write) and
    /// 1 (execute).
    ///
    /// # Errors
    /// [`ClientError`]; [`FaultClass::AccessDenied`] if the user does not have that access.
    pub async fn check_access(&self, path: &str, access: u8) -> Result<(), ClientError> {
        call!(self, Request::CheckAccess { path: path.into(), access }, Response::Done => ())
    }

    /// After this call, reads of this client from standbys and observers ([`ClientOptions::read_from`]) show
    /// everything that was acknowledged to any client before it.
    ///
    /// # Errors
    /// [`ClientError`]; the active NameNode is asked.
    pub async fn msync(&self) -> Result<(), ClientError> {
        self.shared.namenodes.msync().await
    }

    /// One page of a directory: the entries after the name `start_after` (empty for the first page), and how many
    /// more follow.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn list_page(
        &self,
        path: &str,
        start_after: &str,
    ) -> Result<(Vec<FileStatus>, u64), ClientError> {
        let request = Request::GetListing {
            path: path.into(),
            start_after: start_after.into(),
            limit: LISTING_PAGE,
            locations: false,
        };
        let listing = call!(self, request, Response::Listing { listing } => listing)?;
        let listing = listing.ok_or_else(|| no_such_path(path))?;
        Ok((listing.entries, listing.remaining))
    }

    /// A whole directory in name order, or the file itself.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn list(&self, path: &str) -> Result<Vec<FileStatus>, ClientError> {
        let (mut all, mut remaining) = self.list_page(path, "").await?;
        while remaining > 0 {
            let Some(last) = all.last() else { break };
            let after = last.name.clone();
            let (page, left) = self.list_page(path, &after).await?;
            if page.is_empty() {
                break;
            }
            all.extend(page);
            remaining = left;
        }
        Ok(all)
    }

    /// Counts and sizes below a path.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn content_summary(&self, path: &str) -> Result<ContentSummary, ClientError> {
        let request = Request::GetContentSummary { path: path.into() };
        call!(self, request, Response::ContentSummary { summary } => summary)
    }

    /// Creates a directory, and with `create_parent` also the missing ones above it.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn mkdirs(
        &self,
        path: &str,
        permission: u16,
        create_parent: bool,
    ) -> Result<bool, ClientError> {
        let request = Request::Mkdirs {
            path: path.into(),
            permission,
            create_parent,
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Removes a path. Returns `false` if the path does not exist, or is the root.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete(&self, path: &str, recursive: bool) -> Result<bool, ClientError> {
        let request = Request::Delete {
            path: path.into(),
            recursive,
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Renames a path. An existing target is replaced only with `overwrite`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn rename(&self, from: &str, to: &str, overwrite: bool) -> Result<(), ClientError> {
        let request = Request::Rename {
            from: from.into(),
            to: to.into(),
            overwrite,
            to_trash: false,
        };
        call!(self, request, Response::Done => ())
    }

    /// Renames a path to `to`, or moves it into `to` if that is a directory, in one atomic step like
    /// Hadoop's `FileSystem.rename`. Returns `false` if the source does not exist, or if the
    /// destination exists or has no parent.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn move_path(&self, from: &str, to: &str) -> Result<bool, ClientError> {
        let request = Request::Move {
            from: from.into(),
            to: to.into(),
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Sets permission bits.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn set_permission(&self, path: &str, permission: u16) -> Result<(), ClientError> {
        call!(self, Request::SetPermission { path: path.into(), permission }, Response::Done => ())
    }

    /// Sets owner and group; `None` keeps the present one.
    ///
    /// # Errors
    /// [`ClientError`].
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

    /// Sets the times in ms since 1970; `None` keeps the present one.
    ///
    /// # Errors
    /// [`ClientError`].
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

    /// Sets a file's replication. Returns `false` if there is no file at the path.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn set_replication(&self, path: &str, replication: u16) -> Result<bool, ClientError> {
        let request = Request::SetReplication {
            path: path.into(),
            replication,
        };
        call!(self, request, Response::Flag { value } => value)
    }

    /// Starts lease recovery; `true` once the file is closed.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn recover_lease(&self, path: &str) -> Result<bool, ClientError> {
        call!(self, Request::RecoverLease { path: path.into() }, Response::Flag { value } => value)
    }

    /// Files open for write below `path`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn list_open_files(&self, path: &str) -> Result<Vec<OpenFile>, ClientError> {
        self.open_files_by(|after| Request::ListOpenFiles {
            after,
            path: path.into(),
        })
        .await
    }

    /// Files open for write below `path` with a block that delays a decommission.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn list_files_blocking_decommission(
        &self,
        path: &str,
    ) -> Result<Vec<OpenFile>, ClientError> {
        self.open_files_by(|after| Request::ListFilesBlockingDecommission {
            after,
            path: path.into(),
        })
        .await
    }

    async fn open_files_by(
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

    /// Blocks of a range of a file with their locations.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn locations(
        &self,
        path: &str,
        offset: u64,
        length: u64,
    ) -> Result<LocatedBlocks, ClientError> {
        let host = self.shared.options.host;
        self.locations_for(path, offset, length, host).await
    }

    /// As [`Self::locations`], but sorted by distance from another host.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn locations_for(
        &self,
        path: &str,
        offset: u64,
        length: u64,
        reader_host: Option<IpAddr>,
    ) -> Result<LocatedBlocks, ClientError> {
        self.locate(path, offset, length, reader_host, false).await
    }

    /// As [`Self::locations_for`]. With `opens`, the call counts as an access to the file.
    pub(crate) async fn locate(
        &self,
        path: &str,
        offset: u64,
        length: u64,
        reader_host: Option<IpAddr>,
        opens: bool,
    ) -> Result<LocatedBlocks, ClientError> {
        let end = offset.saturating_add(length);
        let page = |path: String, offset: u64| async move {
            let request = Request::GetBlockLocations {
                path,
                offset,
                length: end - offset,
                limit: LOCATIONS_PAGE,
                opens,
                reader_host,
            };
            call!(self, request, Response::Locations { locations } => locations)
        };
        let mut all = page(path.into(), offset).await?;
        let mut page_len = all.blocks.len();
        // The range continues if the page is full and the file has a later block.
        while page_len == LOCATIONS_PAGE as usize
            && all.tail.is_some()
            && let Some(next) = all.blocks.last().map(|it| it.offset + it.block.length)
            && next < end
        {
            // Another file may have the path by now.
            let more = page(inode_path(all.inode), next).await?;
            page_len = more.blocks.len();
            let blocks = all.blocks.into_iter().chain(more.blocks).collect();
            all = LocatedBlocks { blocks, ..more };
        }
        Ok(all)
    }

    /// The whole cluster in numbers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn fs_stats(&self) -> Result<FsStats, ClientError> {
        call!(self, Request::GetFsStats, Response::FsStats { stats } => stats)
    }

    /// State of the NameNode that answers, and the name of the active one.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn service_state(&self) -> Result<(HaState, String), ClientError> {
        call!(self, Request::GetServiceState, Response::ServiceState { state, active } => (state, active))
    }

    /// Opens a file for reading.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn open(&self, path: &str) -> Result<DfsInputStream<R>, ClientError> {
        DfsInputStream::open(self.clone(), path).await
    }

    /// Creates a file and opens it for writing.
    ///
    /// # Errors
    /// [`ClientError`]; [`FaultClass::AlreadyBeingCreated`] while another stream writes a file of that name, of this
    /// client or another. If that writer is gone, [`recover_lease`](Self::recover_lease) closes its file. The library
    /// does so itself for dropped or failed streams of this client.
    pub async fn create(
        &self,
        path: &str,
        options: &CreateOptions,
    ) -> Result<DfsOutputStream<R>, ClientError> {
        DfsOutputStream::create(self.clone(), path, options).await
    }
}
