//! Per-shard front end state, and the state that all shards share.

use crate::options::Options;
use async_channel::Sender;
use hadal_auth::{PendingConnection, PendingConnections};
use hadal_env::Sockets;
use hadal_hadoop::client::DIFF_REPORTS_MAX;
use hadal_namenode::LocalCalls;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{ConnectionCounts, CountedConnection};
use hadal_types::{BlockPoolId, LogLimit};
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Counts a connection against the limits until it is dropped.
pub(crate) struct Admission {
    _permit: OwnedSemaphorePermit,
    _host_slot: CountedConnection<IpAddr>,
}

/// The limit that a connection counts against.
pub(crate) enum Slot {
    /// The client has yet to authenticate.
    Pending(PendingConnection),
    Admitted {
        _admission: Admission,
    },
}

impl Slot {
    /// Completes when the connection must close to make room for another one.
    pub(crate) async fn evicted(&mut self) {
        match self {
            Self::Pending(login) => login.evicted().await,
            Self::Admitted { .. } => std::future::pending().await,
        }
    }
}

/// Settings and limits that apply to the whole NameNode. `D` is a detached connection.
pub(crate) struct ServerContext<D> {
    pub(crate) options: Options,
    /// The block pool ID, cached on first use. It never changes.
    pub(crate) pool: OnceLock<BlockPoolId>,
    /// One permit per connection.
    pub(crate) connections: Arc<Semaphore>,
    /// Connection counts per address. Hadoop clients can claim any user name, so limits can only be
    /// enforced by address.
    pub(crate) hosts: ConnectionCounts<IpAddr>,
    pub(crate) logins: Arc<PendingConnections>,
    /// Total size of partial requests and unsent responses across all connections, in bytes.
    pub(crate) buffered: AtomicUsize,
    /// One permit per snapshot diff report that is being collected.
    pub(crate) diff_reports: Semaphore,
    /// Queues of new connections, indexed by shard.
    pub(crate) inboxes: Vec<Sender<(D, Slot)>>,
    log_limit: LogLimit,
}

impl<D> ServerContext<D> {
    pub(crate) fn new(options: Options, inboxes: Vec<Sender<(D, Slot)>>) -> Self {
        Self {
            pool: OnceLock::new(),
            connections: Arc::new(Semaphore::new(options.connections_max)),
            hosts: ConnectionCounts::default(),
            logins: PendingConnections::new(options.logins_max),
            buffered: AtomicUsize::new(0),
            diff_reports: Semaphore::new(DIFF_REPORTS_MAX),
            log_limit: LogLimit::default(),
            inboxes,
            options,
        }
    }

    /// Waits until there is room for another connection.
    pub(crate) async fn connection_permit(&self) -> OwnedSemaphorePermit {
        let permit = Arc::clone(&self.connections).acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }

    /// Admits a connection, unless its host has too many.
    pub(crate) fn admit(
        &self,
        permit: OwnedSemaphorePermit,
        host: IpAddr,
    ) -> Result<Admission, Fault> {
        let limit = self.connections_per_host_max();
        let Some(host_slot) = self.hosts.admit(host, limit) else {
            let message = format!("host {host} has reached the limit of {limit} connections");
            return Err(Fault::new(FaultClass::Busy, message));
        };
        Ok(Admission {
            _permit: permit,
            _host_slot: host_slot,
        })
    }

    /// Returns whether there are so many connections that idle clients should be disconnected.
    pub(crate) fn is_crowded(&self) -> bool {
        self.connections.available_permits() < self.options.connections_max / 2
    }

    /// Returns the per-host connection limit. This is normally the server-wide limit, but drops to
    /// a quarter of that limit when [`Self::is_crowded`] is true.
    fn connections_per_host_max(&self) -> usize {
        if self.is_crowded() {
            (self.options.connections_max / 4).max(1)
        } else {
            self.options.connections_max
        }
    }

    pub(crate) fn is_over_memory_budget(&self) -> bool {
        self.buffered.load(Ordering::Relaxed) > self.options.buffered_max
    }
}

/// The front end on one shard.
pub struct FrontEnd<E: Sockets> {
    pub(crate) env: E,
    pub(crate) namenode: LocalCalls,
    pub(crate) shared: Arc<ServerContext<E::Detached>>,
}

impl<E: Sockets> FrontEnd<E> {
    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }

    /// Logs a message with rate limiting. Use this for events that clients can trigger repeatedly.
    pub(crate) fn log(&self, line: impl Display) {
        if let Some(suppressed) = self.shared.log_limit.admit(self.env.now()) {
            tracing::info!("{line}{suppressed}");
        }
    }
}
