//! The tokio implementation of [`Runtime`], which is what applications use.

use crate::dfs::DistributedFileSystem;
use crate::error::ClientError;
#[cfg(target_os = "linux")]
use crate::local_file;
use crate::options::ClientOptions;
#[cfg(target_os = "linux")]
use crate::pages::Buffers;
use hadal_env::{Clock, Random, Runtime};
use hadal_quic::{Identity, QuicNet, TransportOptions, host};
use hadal_types::Tick;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The requested socket buffer size in bytes. The operating system may grant less.
const SOCKET_BUFFER: usize = 8 << 20;

/// The maximum number of entries in the cache that records whether an address is local.
const LOCAL_ADDRESSES_MAX: usize = 4096;

/// How long [`DistributedFileSystem::close`] waits for its last datagrams to be sent.
const CLOSE_WAIT: Duration = Duration::from_millis(20);

/// A [`Runtime`] backed by tokio. It provides the client's clock, random numbers and UDP endpoint.
#[derive(Clone)]
pub struct TokioRuntime {
    net: QuicNet,
    start: Instant,
    /// Caches whether each address belongs to this machine.
    is_local: Arc<Mutex<BTreeMap<IpAddr, bool>>>,
    /// Buffers for reading local files.
    #[cfg(target_os = "linux")]
    buffers: Buffers,
}

impl TokioRuntime {
    /// Creates a runtime that uses an existing QUIC endpoint.
    #[must_use]
    pub fn new(net: QuicNet) -> Self {
        Self {
            net,
            start: Instant::now(),
            is_local: Arc::default(),
            #[cfg(target_os = "linux")]
            buffers: Buffers::default(),
        }
    }
}

impl Clock for TokioRuntime {
    fn now(&self) -> Tick {
        Tick(u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX - 1))
    }

    fn wall_ms(&self) -> u64 {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or(Duration::ZERO);
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn sleep_until(&self, deadline: Tick) -> impl Future<Output = ()> {
        tokio::time::sleep_until((self.start + Duration::from_nanos(deadline.0)).into())
    }
}

impl Random for TokioRuntime {
    fn random_u64(&self) -> u64 {
        getrandom::u64().expect("failed to get random numbers from the operating system")
    }
}

impl Runtime for TokioRuntime {
    type Net = QuicNet;

    fn net(&self) -> &QuicNet {
        &self.net
    }

    fn is_local_address(&self, address: IpAddr) -> bool {
        let mut cache = self.is_local.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(is_local) = cache.get(&address) {
            return *is_local;
        }
        let is_local = host::is_local(address);
        if cache.len() < LOCAL_ADDRESSES_MAX {
            cache.insert(address, is_local);
        }
        is_local
    }

    // Elsewhere the default fails, and the client reads over the network.
    #[cfg(target_os = "linux")]
    fn open_local(&self, socket: &str, ticket: u128) -> hadal_env::Opening {
        local_file::open(socket, ticket, self.buffers.clone())
    }
}

impl DistributedFileSystem<TokioRuntime> {
    /// Closes all connections and waits briefly for the peers to be notified. Call this before the
    /// program exits.
    ///
    /// As with [`DistributedFileSystem::disconnect`], open files stay open until their lease
    /// expires. Dropping the client also closes its connections, but only if the runtime keeps
    /// running afterward.
    pub async fn close(&self) {
        self.disconnect();
        // If a peer misses the closing datagram, its connection simply times out.
        let closing = self.shared.runtime.net.flush();
        drop(tokio::time::timeout(CLOSE_WAIT, closing).await);
    }
}

/// Creates a client on the current tokio runtime.
///
/// This binds a new UDP endpoint and spawns the client's background task. Connections to the
/// cluster are established on first use.
///
/// # Errors
/// Returns [`ClientError::Setup`] if the endpoint cannot be created.
///
/// # Panics
/// Panics if called outside a tokio runtime, or if `options` lists no NameNodes.
pub fn connect(
    options: ClientOptions,
    identity: &Identity,
) -> Result<DistributedFileSystem<TokioRuntime>, ClientError> {
    connect_on(options, identity, Arc::new(quinn::TokioRuntime))
}

/// Like [`connect`], but uses the given `quinn::Runtime` for the endpoint.
///
/// # Errors
/// Returns the same errors as [`connect`].
pub fn connect_on(
    options: ClientOptions,
    identity: &Identity,
    runtime: Arc<dyn quinn::Runtime>,
) -> Result<DistributedFileSystem<TokioRuntime>, ClientError> {
    let setup = |step: &str, error: &dyn std::fmt::Display| {
        ClientError::Setup(format!(
            "cannot create the client endpoint: {step}: {error}"
        ))
    };
    // Bind to the wildcard address in the NameNodes' address family.
    let first = options.namenodes.first().expect("no NameNode is listed");
    let wildcard = host::wildcard_for(&first.address);
    let socket = bind(wildcard).map_err(|error| setup("bind", &error))?;
    let transport = TransportOptions {
        mtu: options.mtu,
        idle_timeout_ms: options.connection_timeout_ms,
        keep_alive_ms: options.connection_timeout_ms / 3,
        ..TransportOptions::default()
    };
    let net = QuicNet::new(socket, runtime, identity, &transport, false)
        .map_err(|error| setup("QUIC", &error))?;
    let (dfs, background) = DistributedFileSystem::new(TokioRuntime::new(net), options);
    tokio::spawn(background.run());
    Ok(dfs)
}

fn bind(wildcard: IpAddr) -> std::io::Result<UdpSocket> {
    let address = SocketAddr::new(wildcard, 0);
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if wildcard.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    // Ignore errors, because smaller buffers only reduce throughput. `hadal doctor` explains how to
    // raise the limit.
    drop(socket.set_recv_buffer_size(SOCKET_BUFFER));
    drop(socket.set_send_buffer_size(SOCKET_BUFFER));
    socket.bind(&address.into())?;
    Ok(socket.into())
}
