//! Accepts connections of Hadoop's clients.

use crate::connection;
use crate::namenode::Namenode;
use crate::options::Options;
use hadal_client::TokioRuntime;
use hadal_quic::{ConnectionCounts, Identity, QuicNet, TransportError, TransportOptions};
use hadal_types::{BlockPoolId, LogLimit};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The pause after an error of the listener, which usually means that there are no more file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why the server cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// The TCP port is not available.
    #[error("cannot listen for Hadoop's clients on TCP {address}: {source}")]
    Listen {
        /// Which address.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// The endpoint for connections to the NameNode cannot be created.
    #[error("cannot make an endpoint to reach the NameNode: {0}")]
    Endpoint(#[from] TransportError),
}

/// State that all connections share.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) namenode: Namenode,
    /// The id of the block pool, once known. It never changes.
    pub(crate) pool: OnceLock<BlockPoolId>,
    /// Permits for connections.
    pub(crate) places: Arc<Semaphore>,
    /// Limits the lines that clients can cause in a loop, such as those about refusals.
    pub(crate) log_limit: LogLimit,
    /// The bytes of answers that clients have not read yet.
    unsent: AtomicUsize,
}

/// The memory limit for unread answers of all clients. Above it slow clients are dropped sooner.
const UNSENT_MAX: usize = 256 << 20;
const PATIENCE_WHEN_FULL: Duration = Duration::from_secs(1);

/// An answer that is being sent.
pub(crate) struct Unsent<'a> {
    shared: &'a Shared,
    length: usize,
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        let unsent = &self.shared.unsent;
        unsent.fetch_sub(self.length, Ordering::Relaxed);
    }
}

impl Shared {
    /// Counts the bytes of an answer until it is sent.
    pub(crate) fn hold(&self, length: usize) -> Unsent<'_> {
        self.unsent.fetch_add(length, Ordering::Relaxed);
        Unsent {
            shared: self,
            length,
        }
    }

    /// How long a client may read nothing before it is dropped.
    pub(crate) fn patience(&self) -> Duration {
        let usual = Duration::from_millis(self.options.client_timeout_ms);
        if self.unsent.load(Ordering::Relaxed) > UNSENT_MAX {
            usual.min(PATIENCE_WHEN_FULL)
        } else {
            usual
        }
    }

    /// Whether there are so many connections that idle clients must make room.
    pub(crate) fn is_crowded(&self) -> bool {
        self.places.available_permits() < self.options.connections_max / 2
    }

    /// How many connections one host may have: all while there is room, and a quarter when others may need it.
    fn most_of_one_host(&self) -> usize {
        if self.is_crowded() {
            (self.options.connections_max / 4).max(1)
        } else {
            self.options.connections_max
        }
    }
}

/// Hadoop RPC for one NameNode.
pub struct Server {
    listener: TcpListener,
    shared: Arc<Shared>,
}

impl Server {
    /// Starts to listen. `identity` is the NameNode's own certificate, which it also uses towards the NameNode.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn bind(options: Options, identity: &Identity) -> Result<Self, StartError> {
        let address = options.listen;
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|source| StartError::Listen { address, source })?;
        let runtime = TokioRuntime::new(endpoint(options.namenode, identity)?);
        tracing::info!(
            "hdfs:// for Hadoop's clients on TCP {address}: {}",
            options.access
        );
        let shared = Arc::new(Shared {
            namenode: Namenode::new(runtime, &options),
            pool: OnceLock::new(),
            places: Arc::new(Semaphore::new(options.connections_max)),
            log_limit: LogLimit::default(),
            unsent: AtomicUsize::new(0),
            options,
        });
        Ok(Self { listener, shared })
    }

    /// The address on which it listens.
    ///
    /// # Errors
    /// The error of the system.
    pub fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves clients until the future is dropped. This also ends all connections.
    pub async fn run(self) {
        let mut connections = JoinSet::new();
        // Hadoop's clients say themselves who they are, so only their address can be held against them.
        let hosts = ConnectionCounts::default();
        loop {
            let place = Arc::clone(&self.shared.places).acquire_owned().await;
            let place = place.expect("nobody closes the semaphore");
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    let most = self.shared.most_of_one_host();
                    let Some(counted) = hosts.admit(peer.ip(), most) else {
                        tracing::debug!("{peer} is refused: its host has {most} connections");
                        continue;
                    };
                    let shared = Arc::clone(&self.shared);
                    connections.spawn(async move {
                        match connection::serve(&shared, stream, peer).await {
                            Ok(()) => tracing::debug!("{peer} left"),
                            Err(error) => tracing::debug!("connection of {peer} ended: {error}"),
                        }
                        drop((place, counted));
                    });
                }
                Err(error) => {
                    tracing::warn!("accepting Hadoop's clients: {error}");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
            while let Some(ended) = connections.try_join_next() {
                if let Err(error) = ended {
                    tracing::error!("a connection of a Hadoop client ended: {error}");
                }
            }
        }
    }
}

/// The endpoint for the server's own connections.
fn endpoint(namenode: SocketAddr, identity: &Identity) -> Result<QuicNet, TransportError> {
    let any: IpAddr = if namenode.is_ipv6() {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0))?;
    let runtime = Arc::new(quinn::TokioRuntime);
    QuicNet::new(
        socket,
        runtime,
        identity,
        &TransportOptions::default(),
        false,
    )
}
