//! The tokio implementation of [`Runtime`], which is what applications use.

use crate::error::ClientError;
#[cfg(target_os = "linux")]
use crate::local_file;
use crate::options::ClientOptions;
#[cfg(target_os = "linux")]
use crate::pages::Buffers;
use hadal_env::{Clock, Random, Runtime};
use hadal_quic::{Identity, QuicNet, TransportOptions, host};
use hadal_types::Tick;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;

/// The requested socket buffer size in bytes. The operating system may grant less.
const SOCKET_BUFFER: usize = 8 << 20;

/// The maximum number of entries in the cache that records whether an address is local.
const LOCAL_ADDRESSES_MAX: usize = 4096;

/// The most sockets that a client uses unless it is configured to use more.
const AUTO_SOCKETS_MAX: usize = 4;

/// An endpoint that is bound on first use.
type LazyNet = LazyLock<QuicNet, Box<dyn FnOnce() -> QuicNet + Send>>;

/// A [`Runtime`] backed by tokio. It provides the client's clock, random numbers and UDP endpoint.
#[derive(Clone)]
pub struct TokioRuntime {
    net: Arc<LazyNet>,
    start: Instant,
    /// Caches whether each address belongs to this machine.
    is_local: Arc<Mutex<BTreeMap<IpAddr, bool>>>,
    /// Buffers for reading local files.
    #[cfg(target_os = "linux")]
    buffers: Buffers,
}

impl TokioRuntime {
    /// Returns a runtime for each of a client's sockets. One task drives all connections on a
    /// socket, so a client needs several sockets to encrypt on several cores.
    pub(crate) fn for_sockets(
        options: &ClientOptions,
        identity: &Identity,
        tokio: &Handle,
        quinn: Arc<dyn quinn::Runtime>,
    ) -> Result<Vec<Self>, ClientError> {
        let namenode = options.namenodes.first();
        let namenode =
            namenode.ok_or_else(|| ClientError::Setup("no NameNode is listed".into()))?;
        // Bind to the wildcard address in the NameNodes' address family.
        let wildcard = host::wildcard_for(&namenode.address);
        let transport = TransportOptions {
            mtu: options.mtu,
            large_packets: options.large_packets,
            idle_timeout_ms: options.connection_timeout_ms,
            keep_alive_ms: options.connection_timeout_ms / 3,
            ..TransportOptions::default()
        };
        let count = match options.sockets {
            0 => tokio.metrics().num_workers().min(AUTO_SOCKETS_MAX),
            count => count.into(),
        };
        let (identity, tokio) = (identity.clone(), tokio.clone());
        let open = move || {
            let _context = tokio.enter();
            let socket = bind(wildcard).map_err(|error| format!("bind: {error}"))?;
            QuicNet::new(socket, Arc::clone(&quinn), &identity, &transport, false)
                .map_err(|error| format!("QUIC: {error}"))
        };
        let first = open().map_err(|error| {
            ClientError::Setup(format!("cannot create the client endpoint: {error}"))
        })?;
        let start = Instant::now();
        let runtime = |index| {
            let (open, first) = (open.clone(), first.clone());
            // The other sockets only add throughput, so the first one can stand in for them.
            let net = move || match index {
                0 => first,
                _ => open().unwrap_or(first),
            };
            Self {
                net: Arc::new(LazyNet::new(Box::new(net))),
                start,
                is_local: Arc::default(),
                #[cfg(target_os = "linux")]
                buffers: Buffers::default(),
            }
        };
        Ok((0..count).map(runtime).collect())
    }

    /// Returns the endpoint if it has been used.
    pub(crate) fn used_net(&self) -> Option<&QuicNet> {
        LazyLock::get(&self.net)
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
        let mut cache = self.is_local.lock();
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
