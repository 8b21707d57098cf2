//! [`Runtime`] on tokio, which applications use.

use crate::dfs::DistributedFileSystem;
use crate::error::ClientError;
use crate::local_file;
use crate::options::ClientOptions;
use crate::pages::Buffers;
use hadal_env::{Clock, Opening, Random, Runtime};
use hadal_quic::{Identity, QuicNet, TransportOptions};
use hadal_types::Tick;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Requested size of the socket buffers, in bytes. The system may grant less.
const SOCKET_BUFFER: usize = 8 << 20;

/// Most addresses for which the client remembers whether they belong to this machine.
const HERE_MAX: usize = 4096;

/// How long [`DistributedFileSystem::close`] waits for its last datagrams to be sent.
const CLOSE_WAIT: Duration = Duration::from_millis(20);

/// A client's machine on tokio: its clock, its randomness, its UDP endpoint.
#[derive(Clone)]
pub struct TokioRuntime {
    net: QuicNet,
    start: Instant,
    /// Which addresses are this machine's.
    here: Arc<Mutex<BTreeMap<IpAddr, bool>>>,
    /// Buffers for reading local files.
    buffers: Buffers,
}

impl TokioRuntime {
    /// Uses an existing endpoint.
    #[must_use]
    pub fn new(net: QuicNet) -> Self {
        Self {
            net,
            start: Instant::now(),
            here: Arc::default(),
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
        getrandom::u64().expect("the operating system gives random numbers")
    }
}

impl Runtime for TokioRuntime {
    type Net = QuicNet;

    fn net(&self) -> &QuicNet {
        &self.net
    }

    fn is_here(&self, address: IpAddr) -> bool {
        let mut known = self.here.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(here) = known.get(&address) {
            return *here;
        }
        // Only addresses of this machine can be bound.
        let here = UdpSocket::bind((address, 0)).is_ok();
        if known.len() < HERE_MAX {
            known.insert(address, here);
        }
        here
    }

    fn open_local(&self, socket: &str, ticket: u128) -> Opening {
        local_file::open(socket, ticket, self.buffers.clone())
    }
}

impl DistributedFileSystem<TokioRuntime> {
    /// Closes every connection and returns when the peers have been told; call it before the program ends. As with
    /// [`DistributedFileSystem::disconnect`], open files stay open until their lease expires. A client that is only
    /// dropped closes its connections, too, if its runtime keeps running.
    pub async fn close(&self) {
        self.disconnect();
        // A peer that misses its closing datagram times the connection out.
        let closing = self.shared.runtime.net.flush();
        drop(tokio::time::timeout(CLOSE_WAIT, closing).await);
    }
}

/// A file system on the current tokio runtime. Makes a UDP endpoint of its own and spawns the background future.
///
/// # Errors
/// [`ClientError::Setup`] when the endpoint cannot be made.
pub fn connect(
    options: ClientOptions,
    identity: &Identity,
) -> Result<DistributedFileSystem<TokioRuntime>, ClientError> {
    connect_on(options, identity, Arc::new(quinn::TokioRuntime))
}

/// As [`connect`], with a `quinn::Runtime` chosen by the caller.
///
/// # Errors
/// As [`connect`].
pub fn connect_on(
    options: ClientOptions,
    identity: &Identity,
    runtime: Arc<dyn quinn::Runtime>,
) -> Result<DistributedFileSystem<TokioRuntime>, ClientError> {
    let setup = |what: &str, error: &dyn std::fmt::Display| {
        ClientError::Setup(format!(
            "cannot make the client's endpoint: {what}: {error}"
        ))
    };
    // Dial from a wildcard socket of the NameNodes' address family.
    let v6 = options
        .namenodes
        .first()
        .is_some_and(|namenode| namenode.address.is_ipv6());
    let any: SocketAddr = if v6 {
        (std::net::Ipv6Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    };
    let socket = UdpSocket::bind(any).map_err(|error| setup("bind", &error))?;
    let sizes = socket2::SockRef::from(&socket);
    // Best effort: smaller buffers are only slower. `hadal doctor` says how to raise the limit.
    drop(sizes.set_recv_buffer_size(SOCKET_BUFFER));
    drop(sizes.set_send_buffer_size(SOCKET_BUFFER));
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
