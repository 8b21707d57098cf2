//! Accepts connections of Hadoop's clients.

use crate::client::Client;
use crate::datanode::Datanode;
use crate::operations;
use crate::options::Options;
use crate::waiting::Waiting;
use hadal_env::uptime;
use hadal_hadoop::access::{Refusal, may_connect};
use hadal_hadoop::transfer::PACKET_LEN_MAX;
use hadal_quic::{Identity, TransportError};
use hadal_types::{LeftOut, LogLimit};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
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
    /// The endpoint for connections to the DataNode cannot be created.
    #[error("cannot make an endpoint to reach the DataNode: {0}")]
    Endpoint(#[from] TransportError),
}

/// State that all connections share.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) datanode: Datanode,
    pub(crate) waiting: Waiting,
    /// Permits for large packets, one per KiB.
    pub(crate) large_packets: Arc<Semaphore>,
    /// When this server started, which it does with the process.
    pub(crate) started: Instant,
    log_limit: LogLimit,
}

impl Shared {
    /// Whether there may be a line in the log that clients can cause in a loop, and what that line ends with.
    pub(crate) fn may_log(&self) -> Option<LeftOut> {
        self.log_limit.admit(uptime())
    }
}

/// DataTransferProtocol for one DataNode.
pub struct Server {
    listener: TcpListener,
    shared: Arc<Shared>,
}

impl Server {
    /// Starts to listen. `identity` is the DataNode's own certificate, which it also uses towards the DataNode.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn bind(options: Options, identity: &Identity) -> Result<Self, StartError> {
        let address = options.listen;
        let listener = TcpListener::bind(address).await;
        let listener = listener.map_err(|source| StartError::Listen { address, source })?;
        let datanode = Datanode::new(
            options.datanode,
            options.shards,
            options.stream_timeout_ms,
            identity,
        )?;
        // Room for at least one packet of the largest size.
        let large_packets = options.large_packets.max(2 * PACKET_LEN_MAX);
        let shared = Arc::new(Shared {
            datanode,
            waiting: Waiting::new(options.waiting_max),
            large_packets: Arc::new(Semaphore::new(large_packets >> 10)),
            started: Instant::now(),
            log_limit: LogLimit::default(),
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

    fn lets_in(&self, address: SocketAddr) -> bool {
        may_connect(&self.shared.options.access.networks, address.ip())
    }

    /// Serves clients until the future is dropped. This also ends all connections.
    pub async fn run(self) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((_, address)) if !self.lets_in(address) => {
                        if let Some(left_out) = self.shared.may_log() {
                            let reason = Refusal::Address(address.ip());
                            tracing::info!("a client from {address} is refused: {reason}{left_out}");
                        }
                    }
                    Ok((stream, address)) => {
                        let shared = Arc::clone(&self.shared);
                        connections.spawn(async move {
                            match Client::new(stream, address, &shared) {
                                Ok(client) => operations::serve(client, &shared).await,
                                Err(error) => tracing::debug!("{address} left at once: {error}"),
                            }
                        });
                    }
                    Err(error) => {
                        tracing::warn!("accepting Hadoop's clients: {error}");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(ended) = connections.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!("a connection of a Hadoop client ended: {error}");
                    }
                }
            }
        }
    }
}
