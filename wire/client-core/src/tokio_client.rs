//! The client on tokio.
//!
//! Generic code, and the body of any `async fn`, is compiled again in every crate that uses it.
//! The types here are not generic and box the client's futures, so that those are compiled once.

mod access_keys;
mod calls;
mod management;
mod objects;
mod parts;
mod relay;
mod streams;

pub use objects::Staged;
pub use parts::{Order, Part, PartReader};
pub use relay::RelayReader;
pub use streams::{Reader, Writer};

use crate::dfs::DistributedFileSystem;
use crate::encryption::KeySource;
use crate::error::ClientError;
use crate::login;
use crate::options::ClientOptions;
use crate::peers::Peers;
use crate::tokio_runtime::TokioRuntime;
use futures_util::future::{BoxFuture, join_all};
use hadal_config::{Config, dev_dir};
use hadal_kms::Login;
use hadal_proto::client::ProxiedUser;
use hadal_quic::{Identity, QuicNet};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// How long [`Dfs::close`] waits for its last datagrams to be sent.
const CLOSE_WAIT: Duration = Duration::from_millis(20);
/// The maximum number of proxied users whose sessions are kept for reuse.
const SESSIONS_MAX: usize = 128;
/// A session that has been idle this long is not reused, because it caches the server's defaults.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(60);
/// An unused connection to a DataNode is kept for one to two of these periods.
const EVICTION_PERIOD: Duration = Duration::from_secs(60);

type Operation<'a, T> = BoxFuture<'a, Result<T, ClientError>>;

/// A [`DistributedFileSystem`] on tokio, as returned by [`connect`].
#[derive(Clone)]
pub struct Dfs {
    fs: DistributedFileSystem<TokioRuntime>,
    endpoint: Arc<Endpoint>,
}

/// What the handles of all users share.
struct Endpoint {
    owner: DistributedFileSystem<TokioRuntime>,
    /// The name in the certificate.
    name: String,
    tokio: Handle,
    sockets: Vec<TokioRuntime>,
    /// The clients of proxied users and when each was last requested, oldest first. An open file
    /// keeps its client alive even after the client is evicted.
    sessions: Mutex<Vec<(Instant, DistributedFileSystem<TokioRuntime>)>>,
}

/// A client's use of resources.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Stats {
    /// The calls to NameNodes so far for this user, not counting retries.
    pub namenode_calls: u64,
    /// The bytes of the memory budget that the streams of all users hold now.
    pub reserved_memory: usize,
    /// The UDP sockets in use.
    pub sockets: usize,
}

/// Creates a client on the current tokio runtime.
///
/// This binds a new UDP endpoint and spawns the client's background task. Connections to the
/// cluster are established on first use.
///
/// # Errors
/// Returns [`ClientError::Setup`] if there is no runtime, `options` lists no NameNodes, or the
/// endpoint cannot be created.
pub fn connect(options: ClientOptions, identity: &Identity) -> Result<Dfs, ClientError> {
    connect_on(options, identity, Arc::new(quinn::TokioRuntime))
}

/// Like [`connect`], but takes the options and the user's [identity](login::identity) from
/// `config`, which may block.
pub fn connect_as_configured(config: &Config) -> Result<Dfs, ClientError> {
    dev_dir::require_running(config).map_err(|error| ClientError::Setup(error.to_string()))?;
    let options = ClientOptions::from_config(config)?;
    connect(options, &login::identity(config)?)
}

/// Like [`connect`], but uses the given `quinn::Runtime` for the endpoint.
pub fn connect_on(
    mut options: ClientOptions,
    identity: &Identity,
    quinn: Arc<dyn quinn::Runtime>,
) -> Result<Dfs, ClientError> {
    let tokio = Handle::try_current().map_err(|error| ClientError::Setup(error.to_string()))?;
    let name = identity.principal().name.clone();
    if let KeySource::SimpleKms(settings) = &options.keys {
        options.keys = KeySource::kms(settings, Login::User(name.clone()));
    }
    let sockets = TokioRuntime::for_sockets(&options, identity, &tokio, quinn)?;
    let (fs, background) = DistributedFileSystem::start(&sockets, options, None);
    tokio.spawn(background.run());
    tokio.spawn(evict_unused(Arc::downgrade(&fs.shared.peers)));
    let endpoint = Arc::new(Endpoint {
        owner: fs.clone(),
        name,
        tokio,
        sockets,
        sessions: Mutex::default(),
    });
    Ok(Dfs { fs, endpoint })
}

/// Drops unused connections, which keepalives would otherwise hold open forever.
async fn evict_unused(peers: Weak<Peers<TokioRuntime>>) {
    loop {
        tokio::time::sleep(EVICTION_PERIOD).await;
        let Some(peers) = peers.upgrade() else { return };
        peers.evict_unused();
    }
}

impl Dfs {
    /// Returns the user that this client acts as.
    #[must_use]
    pub fn user(&self) -> &str {
        let proxied = self.fs.shared.options.proxied.as_ref();
        proxied.map_or(&self.endpoint.name, |user| &user.name)
    }

    /// Returns a client that acts for `user` over this client's connections, and within its memory
    /// budget. NameNodes accept this only with a node's certificate.
    #[must_use]
    pub fn as_user(&self, user: &ProxiedUser) -> Self {
        let (endpoint, now) = (Arc::clone(&self.endpoint), Instant::now());
        let mut sessions = self.endpoint.sessions.lock();
        sessions.retain(|(used, _)| now - *used < SESSION_IDLE_MAX);
        let known = sessions
            .iter()
            .rposition(|(_, fs)| fs.shared.options.proxied.as_ref() == Some(user));
        let fs = match known {
            Some(index) => sessions.remove(index).1,
            None => {
                let (fs, background) = endpoint.owner.as_user(user.clone());
                endpoint.tokio.spawn(background.run());
                fs
            }
        };
        if sessions.len() == SESSIONS_MAX {
            sessions.remove(0);
        }
        sessions.push((now, fs.clone()));
        Self { fs, endpoint }
    }

    /// Returns the client's current use of resources.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let shared = &self.fs.shared;
        Stats {
            namenode_calls: shared.namenodes.calls(),
            reserved_memory: shared.options.memory_budget - shared.budget.available(),
            sockets: self.used_sockets().count(),
        }
    }

    fn used_sockets(&self) -> impl Iterator<Item = &QuicNet> {
        let sockets = self.endpoint.sockets.iter();
        sockets.filter_map(TokioRuntime::used_net)
    }

    /// Closes all connections and waits briefly for the peers to be notified. Call this before the
    /// program exits.
    ///
    /// As with [`DistributedFileSystem::disconnect`], open files stay open until their lease
    /// expires. Dropping the client also closes its connections, but only if the runtime keeps
    /// running afterward.
    pub async fn close(&self) {
        self.fs.disconnect();
        // If a peer misses the closing datagram, its connection simply times out.
        let closing = join_all(self.used_sockets().map(QuicNet::flush).collect::<Vec<_>>());
        drop(tokio::time::timeout(CLOSE_WAIT, closing).await);
    }

    /// Returns the underlying client, for workloads that also run in the simulator.
    #[must_use]
    pub fn into_generic(self) -> DistributedFileSystem<TokioRuntime> {
        self.fs
    }
}
