//! A cache of cluster clients, with one client per user and host.

use hadal_client_core::{ClientError, ClientOptions, Dfs, Identity, ProxiedUser, connect};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Maximum number of cached clients. Each client has its own socket and connections.
const CLIENTS_MAX: usize = 128;
/// Clients that have been idle this long are closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

struct CachedClient {
    user: ProxiedUser,
    dfs: Dfs,
    last_used: Instant,
}

/// The client cache. An open file keeps its client alive even after the client is evicted.
pub(crate) struct Clients {
    options: ClientOptions,
    identity: Identity,
    open: Mutex<Vec<CachedClient>>,
}

impl Clients {
    /// Creates an empty cache. Must be called inside a tokio runtime, because it spawns a task that
    /// closes idle clients.
    pub(crate) fn new(options: ClientOptions, identity: Identity) -> Arc<Self> {
        let clients = Arc::new(Self {
            options,
            identity,
            open: Mutex::default(),
        });
        tokio::spawn(close_idle(Arc::downgrade(&clients)));
        clients
    }

    fn open(&self) -> MutexGuard<'_, Vec<CachedClient>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the client for this user, creating it if necessary.
    pub(crate) fn for_user(&self, user: &ProxiedUser) -> Result<Dfs, ClientError> {
        let mut open = self.open();
        let last_used = Instant::now();
        if let Some(cached) = open.iter_mut().find(|cached| cached.user == *user) {
            cached.last_used = last_used;
            return Ok(cached.dfs.clone());
        }
        if open.len() == CLIENTS_MAX {
            let oldest = (0..open.len()).min_by_key(|at| open[*at].last_used);
            open.swap_remove(oldest.expect("the cache is full, so it is not empty"));
        }
        let options = ClientOptions {
            proxied: Some(user.clone()),
            ..self.options.clone()
        };
        let dfs = connect(options, &self.identity)?;
        open.push(CachedClient {
            user: user.clone(),
            dfs: dfs.clone(),
            last_used,
        });
        Ok(dfs)
    }
}

async fn close_idle(clients: Weak<Clients>) {
    loop {
        tokio::time::sleep(IDLE_TIMEOUT / 4).await;
        let Some(clients) = clients.upgrade() else {
            return;
        };
        clients
            .open()
            .retain(|open| open.last_used.elapsed() < IDLE_TIMEOUT);
    }
}
