//! Implements [`hadal_env::Net`] on top of quinn.
//!
//! The handshake ends with a **greeting**: after verifying the peer, the listener sends the byte
//! [`GREETING`] on a unidirectional stream. In TLS 1.3, the dialer finishes its handshake before
//! the listener has checked the dialer's certificate. Without the greeting, a rejected peer would
//! not find out until its first call.
//!
//! A dialer offers **large packets** with a mark in its initial connection ID, and the listener
//! accepts with a second byte in the greeting. A listener without the extension takes the mark for
//! random bytes, and a dialer that made no offer is never sent the second byte.

use crate::certificates::certificate::{Holder, holder, role_name};
use crate::certificates::credentials::{Credentials, seconds};
use crate::certificates::identity::Identity;
use crate::certificates::login::renewals;
use crate::certificates::tls;
use crate::endpoint::conn::{NetworkConn, certificates, classify, var_int};
use crate::endpoint::connection_counts::ConnectionCounts;
use crate::endpoint::driver::{Connection, Endpoint, ReadError};
use crate::endpoint::host;
use crate::endpoint::lane::{self, Lane};
use crate::endpoint::limit::Limit;
use crate::endpoint::listen::accept_all;
use crate::endpoint::options::{LONG_ROUND_TRIP, PathKind};
use crate::endpoint::route::QuicConn;
use crate::endpoint::stateless_reset;
use crate::streams::code;
use bytes::Bytes;
use futures_util::future::maybe_done;
use hadal_env::{Address, Expect, Net, NetError, NetErrorKind, Resolver, uptime};
use hadal_types::{FormatRange, LogLimit, Principal, Role};
use parking_lot::RwLock;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{AsyncUdpSocket, ClientConfig, Dir, Runtime, ServerConfig, TransportConfig};
use std::future::{Future, poll_fn};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::num::NonZeroU8;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::oneshot;

pub use crate::endpoint::options::{
    JUMBO_MTU, LONG_PATH_FACTOR, LOOPBACK_MTU, SAFE_MTU, TransportError, TransportOptions,
};

/// The byte that the listener sends once it has accepted a peer.
pub const GREETING: u8 = 1;
/// Follows [`GREETING`] if the listener accepts large packets.
pub(crate) const ACCEPTS_LARGE_PACKETS: u8 = 1;
/// On a high-latency path, the dialer reconnects to get larger flow control windows. This is the
/// timeout for reconnecting, in round trips. If it expires, the first connection is used instead.
const REDIAL_ROUND_TRIPS: u32 = 10;
/// A handshake that takes this long is probably on such a path, so the second one starts without
/// waiting for it. Otherwise, each hop of a new pipeline would cost four round trips.
const EARLY_REDIAL: Duration = Duration::from_millis(50);
/// Limits on the bytes buffered for handshakes that have not been admitted yet, per peer and in
/// total. A legitimate peer sends only a few datagrams at this stage.
const INCOMING_BUFFER: u64 = 64 << 10;
const INCOMING_BUFFERS: u64 = 4 << 20;

/// Shared by all endpoints, so that every thread can fall back to an address that any thread has
/// resolved.
static RESOLVER: LazyLock<Resolver> = LazyLock::new(Resolver::default);

/// TLS and transport settings for outgoing and incoming connections.
pub(crate) struct Configs {
    /// The credentials that these settings were built from.
    pub(crate) credentials: Arc<Credentials>,
    client: ClientConfig,
    server: ServerConfig,
}

impl Configs {
    fn new(
        credentials: Arc<Credentials>,
        options: &TransportOptions,
    ) -> Result<Self, TransportError> {
        let no_suite = |error: quinn::crypto::rustls::NoInitialCipherSuite| {
            rustls::Error::General(error.to_string())
        };
        let client = tls::client(&credentials, options.formats)?;
        let client = QuicClientConfig::try_from(client).map_err(no_suite)?;
        let server = tls::server(&credentials, options.formats)?;
        let server = QuicServerConfig::try_from(server).map_err(no_suite)?;
        let client = ClientConfig::new(Arc::new(client));
        let mut server = ServerConfig::with_crypto(Arc::new(server));
        server
            .max_incoming(options.refuse_above.max(1))
            .incoming_buffer_size(INCOMING_BUFFER)
            .incoming_buffer_size_total(INCOMING_BUFFERS);
        Ok(Self {
            credentials,
            client,
            server,
        })
    }

    pub(crate) fn server(&self, transport: Arc<TransportConfig>) -> Arc<ServerConfig> {
        let mut server = self.server.clone();
        server.transport_config(transport);
        Arc::new(server)
    }
}

/// A QUIC endpoint that dials and optionally listens. Clones share the endpoint. It stops listening
/// when the last clone is dropped, but existing connections stay open until they are dropped or
/// closed.
#[derive(Clone)]
pub struct QuicNet(Arc<Inner>);

impl std::fmt::Debug for QuicNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QuicNet")
            .field("local_addr", &self.0.local_addr)
            .finish_non_exhaustive()
    }
}

struct Inner {
    endpoint: Arc<Endpoint>,
    local_addr: SocketAddr,
    shared: Arc<PortState>,
    /// The queue of accepted connections. It is empty and closed if the endpoint does not listen.
    accepted: async_channel::Receiver<QuicConn>,
}

/// One of several sockets that share a port, ready to be sent to the thread that will use it. See
/// [`QuicNet::lanes`].
pub struct LaneSocket {
    socket: UdpSocket,
    lane: Lane,
    shared: Arc<PortState>,
}

impl LaneSocket {
    /// Creates a listening endpoint on this socket. Must be called on the runtime's thread.
    ///
    /// # Errors
    /// Returns a [`TransportError`] if the socket cannot be used.
    pub fn listen(self) -> Result<QuicNet, TransportError> {
        let socket = self.shared.runtime.wrap_udp_socket(self.socket)?;
        QuicNet::open(socket, self.shared, self.lane, true, None)
    }
}

/// The state shared by all endpoints and listeners on a port.
pub(crate) struct PortState {
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) identity: Identity,
    pub(crate) options: TransportOptions,
    /// See [`host::max_payload`]. A simulated network has no use for this host's routes.
    pub(crate) route_payload: fn(SocketAddr) -> Option<u16>,
    configs: RwLock<Arc<Configs>>,
    /// Counts the incoming handshakes in progress.
    pub(crate) handshakes: Limit,
    pub(crate) user_connection_limit: Limit,
    pub(crate) user_stream_limit: Limit,
    /// The connection count for each user. Nodes are not counted.
    pub(crate) user_connections: ConnectionCounts<Principal>,
    /// Rate-limits the log lines about rejected requests from connected peers.
    pub(crate) refusal_limit: Arc<LogLimit>,
    /// Rate-limits log lines about handshakes. This is separate from `refusal_limit`, so that
    /// unauthenticated hosts cannot use up the budget for messages about connected peers.
    pub(crate) handshake_log_limit: LogLimit,
    /// See [`Net::overloads`].
    pub(crate) overloads: AtomicU64,
}

impl PortState {
    fn new(
        runtime: Arc<dyn Runtime>,
        identity: &Identity,
        options: &TransportOptions,
        route_payload: fn(SocketAddr) -> Option<u16>,
        listens: bool,
    ) -> Result<Arc<Self>, TransportError> {
        let publish = |limit: Limit| if listens { limit.published() } else { limit };
        options.check()?;
        let configs = Configs::new(identity.credentials(), options)?;
        Ok(Arc::new(Self {
            runtime,
            identity: identity.clone(),
            options: options.clone(),
            route_payload,
            configs: RwLock::new(Arc::new(configs)),
            handshakes: publish(Limit::new(
                "quic_handshakes",
                "cluster.handshakes_max",
                options.refuse_above,
            )),
            user_connection_limit: publish(Limit::uncounted(
                "user_connections",
                "cluster.user_connections",
                options.user_connections,
            )),
            user_stream_limit: publish(Limit::uncounted(
                "user_streams",
                "cluster.user_streams",
                options.concurrent_streams as usize,
            )),
            user_connections: ConnectionCounts::default(),
            refusal_limit: Arc::default(),
            handshake_log_limit: LogLimit::default(),
            overloads: AtomicU64::new(0),
        }))
    }

    /// Returns the settings for the next connection, rebuilding them if the identity has changed.
    pub(crate) fn configs(&self) -> Arc<Configs> {
        let credentials = self.identity.credentials();
        let cached = {
            let cached = self.configs.read();
            Arc::clone(&cached)
        };
        if Arc::ptr_eq(&cached.credentials, &credentials) {
            return cached;
        }
        match Configs::new(credentials, &self.options) {
            Ok(configs) => {
                let configs = Arc::new(configs);
                let mut cached = self.configs.write();
                *cached = Arc::clone(&configs);
                configs
            }
            Err(error) => {
                tracing::error!("cannot use the new certificate: {error}");
                cached
            }
        }
    }

    /// Returns the deadline for a handshake that starts now.
    pub(crate) fn handshake_deadline(&self) -> Instant {
        self.runtime.now() + Duration::from_millis(self.options.handshake_timeout_ms.into())
    }

    /// Awaits `future`, or returns `None` if the deadline passes first.
    pub(crate) async fn until<T>(
        &self,
        deadline: Instant,
        future: impl Future<Output = T>,
    ) -> Option<T> {
        let mut timer = self.runtime.new_timer(deadline);
        let mut future = pin!(future);
        poll_fn(|cx| {
            if let Poll::Ready(value) = future.as_mut().poll(cx) {
                return Poll::Ready(Some(value));
            }
            timer.as_mut().poll(cx).map(|()| None)
        })
        .await
    }
}

impl QuicNet {
    /// Creates an endpoint on a bound, non-blocking UDP socket. Must be called on the runtime's
    /// thread, where the endpoint's tasks are spawned. `engine/shard` provides a runtime and a
    /// socket with large buffers, but `quinn::TokioRuntime` and any other socket also work.
    ///
    /// # Errors
    /// Returns a [`TransportError`] if the socket, identity or options are unusable.
    pub fn new(
        socket: UdpSocket,
        runtime: Arc<dyn Runtime>,
        identity: &Identity,
        options: &TransportOptions,
        listen: bool,
    ) -> Result<Self, TransportError> {
        let options = &options.fitted_to(&socket)?;
        let socket = runtime.wrap_udp_socket(socket)?;
        let shared = PortState::new(runtime, identity, options, host::max_payload, listen)?;
        Self::open(socket, shared, Lane::ONLY, listen, None)
    }

    /// Like [`QuicNet::new`], but accepts any kind of socket. `seed` makes quinn's random choices
    /// deterministic and is only for simulated networks.
    ///
    /// # Errors
    /// See [`QuicNet::new`].
    pub fn on_socket(
        socket: Arc<dyn AsyncUdpSocket>,
        runtime: Arc<dyn Runtime>,
        identity: &Identity,
        options: &TransportOptions,
        listen: bool,
        seed: Option<[u8; 32]>,
    ) -> Result<Self, TransportError> {
        let shared = PortState::new(runtime, identity, options, |_| None, listen)?;
        Self::open(socket, shared, Lane::ONLY, listen, seed)
    }

    /// Prepares an endpoint for each socket that shares a port, so that a multithreaded node needs
    /// only one port. The sockets must be in the order in which `hadal_shard::udp::bind_lanes`
    /// returned them. The handshake and per-user connection limits in `options` apply across all
    /// the endpoints.
    ///
    /// # Errors
    /// Returns a [`TransportError`] if the identity or options are unusable.
    ///
    /// # Panics
    /// Panics if there are no sockets or more than 255.
    pub fn lanes(
        sockets: Vec<UdpSocket>,
        runtime: Arc<dyn Runtime>,
        identity: &Identity,
        options: &TransportOptions,
    ) -> Result<Vec<LaneSocket>, TransportError> {
        let count = u8::try_from(sockets.len()).ok().and_then(NonZeroU8::new);
        let count = count.expect("a port must have between 1 and 255 sockets");
        let options = &options.fitted_to(&sockets[0])?;
        let shared = PortState::new(runtime, identity, options, host::max_payload, true)?;
        let lanes = sockets
            .into_iter()
            .zip(0..=u8::MAX)
            .map(|(socket, number)| LaneSocket {
                socket,
                lane: Lane { number, count },
                shared: Arc::clone(&shared),
            });
        Ok(lanes.collect())
    }

    fn open(
        socket: Arc<dyn AsyncUdpSocket>,
        shared: Arc<PortState>,
        lane: Lane,
        listen: bool,
        seed: Option<[u8; 32]>,
    ) -> Result<Self, TransportError> {
        let PortState {
            runtime,
            identity,
            options,
            ..
        } = &*shared;
        let local_addr = socket.local_addr()?;
        let mut endpoint_config = stateless_reset::endpoint_config(identity, local_addr, lane);
        endpoint_config
            .rng_seed(seed)
            .max_udp_payload_size(shared.options.max_payload())
            .expect("the maximum UDP payload is in range");
        let (transport, _) = options.transport(PathKind::Local, || None, true, false);
        let endpoint = Endpoint::new(
            endpoint_config,
            listen.then(|| shared.configs().server(transport)),
            socket,
            Arc::clone(runtime),
        )?;
        identity.start_reloader();
        let (accepted_tx, accepted) = async_channel::bounded(options.backlog);
        if listen {
            identity.add_listener(local_addr, accepted_tx.downgrade());
            let listener = accept_all(endpoint.listener(), Arc::clone(&shared), accepted_tx);
            runtime.spawn(Box::pin(listener));
        }
        Ok(Self(Arc::new(Inner {
            endpoint: Arc::new(endpoint),
            local_addr,
            shared,
            accepted,
        })))
    }

    /// Returns a handle that dials from the same socket with another certificate, so that one
    /// process can play many nodes. Incoming connections still see the original certificate.
    ///
    /// # Errors
    /// Returns a [`TransportError`] if the identity is unusable.
    pub fn with_identity(&self, identity: &Identity) -> Result<Self, TransportError> {
        let PortState {
            runtime,
            options,
            route_payload,
            ..
        } = &*self.0.shared;
        Ok(Self(Arc::new(Inner {
            endpoint: Arc::clone(&self.0.endpoint),
            local_addr: self.0.local_addr,
            shared: PortState::new(
                Arc::clone(runtime),
                identity,
                options,
                *route_payload,
                false,
            )?,
            accepted: self.0.accepted.clone(),
        })))
    }

    /// Closes all of this endpoint's connections and stops listening.
    pub fn close(&self, code: u64, reason: &str) {
        self.0.accepted.close();
        self.0.endpoint.close(var_int(code), reason);
    }

    /// Waits until every connection has ended and its peer has been notified. Call this after
    /// [`QuicNet::close`] and before the process exits.
    pub async fn wait_idle(&self) {
        self.0.endpoint.wait_idle().await;
    }

    /// Waits until all datagrams that can currently be sent have gone out, such as those that close
    /// a connection. Unlike [`QuicNet::wait_idle`], this does not wait for lost datagrams to be
    /// retransmitted.
    pub async fn flush(&self) {
        self.0.endpoint.flush().await;
    }

    /// The number of incoming handshakes in progress.
    #[must_use]
    pub fn half_open(&self) -> usize {
        self.0.shared.handshakes.used()
    }
}

impl Net for QuicNet {
    type Conn = QuicConn;

    async fn connect(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<QuicConn, NetError> {
        let (address, shared) = (address.into(), &self.0.shared);
        let version = shared.options.formats.newest;
        // Check this before resolving the name, so that a node's health check does not depend on
        // DNS.
        match shared
            .identity
            .connect_in_process(&address, expect, version)
        {
            Some(conn) => Ok(conn),
            None => hadal_env::connect(self, &address, expect).await,
        }
    }

    async fn dial(&self, addr: SocketAddr, expect: &Expect) -> Result<QuicConn, NetError> {
        let Inner {
            shared, endpoint, ..
        } = &*self.0;
        match dial_for_path(endpoint, shared, addr, expect).await {
            Some(Ok(conn)) => Ok(shared.identity.connected(conn)),
            Some(Err(error)) => Err(NetError::new(
                error.kind,
                format!("{} at {addr}: {}", describe_expected(expect), error.detail),
            )),
            None => Err(NetError::new(
                NetErrorKind::Unreachable,
                format!(
                    "{} at {addr}: no response within {} ms; check that it is running and that UDP is not blocked",
                    describe_expected(expect),
                    shared.options.handshake_timeout_ms
                ),
            )),
        }
    }

    async fn lookup(&self, name: &str) -> Result<Vec<IpAddr>, NetError> {
        RESOLVER
            .resolve(self, uptime(), name, host::start_lookup)
            .await
    }

    async fn delay(&self, ms: u64) {
        let shared = &self.0.shared;
        let deadline = shared.runtime.now() + Duration::from_millis(ms);
        shared.until(deadline, std::future::pending::<()>()).await;
    }

    fn source_ip(&self, peer: SocketAddr) -> Option<IpAddr> {
        match self.0.local_addr.ip() {
            bound if bound.is_unspecified() => host::source_ip(peer),
            bound => Some(bound),
        }
    }

    async fn accept(&self) -> Option<QuicConn> {
        self.0.accepted.recv().await.ok()
    }

    fn overloads(&self) -> u64 {
        self.0.shared.overloads.load(Ordering::Relaxed)
    }

    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr
    }

    fn formats(&self) -> FormatRange {
        self.0.shared.options.formats
    }
}

fn describe_expected(expect: &Expect) -> String {
    match &expect.name {
        Some(name) => format!("{}/{name}", expect.role),
        None => expect.role.to_string(),
    }
}

/// Connects with windows that suit the path. Returns `None` if the handshake times out.
///
/// quinn sets the stream window permanently during the handshake, before the round-trip time is
/// known. On a high-latency path, the dialer therefore needs a second connection.
async fn dial_for_path(
    endpoint: &Endpoint,
    shared: &PortState,
    addr: SocketAddr,
    expect: &Expect,
) -> Option<Result<NetworkConn, NetError>> {
    let (path, deadline) = (PathKind::to(addr, false), shared.handshake_deadline());
    let attempt = |path| shared.until(deadline, dial(endpoint, shared, addr, path, expect));
    let mut first = pin!(attempt(path));
    if path != PathKind::Local || expect.role != Role::Datanode {
        return first.await;
    }
    let (start_redial, redial_started) = oneshot::channel::<()>();
    let mut redial = pin!(maybe_done(async {
        let latest = shared.runtime.now() + EARLY_REDIAL;
        shared.until(latest, redial_started).await;
        Box::pin(attempt(PathKind::Long)).await?.ok()
    }));
    let first = poll_fn(|cx| {
        let outcome = first.as_mut().poll(cx);
        if outcome.is_pending() {
            let _ = redial.as_mut().poll(cx);
        }
        outcome
    });
    let conn = match first.await? {
        Ok(conn) if conn.shortest_round_trip() >= LONG_ROUND_TRIP => conn,
        outcome => return Some(outcome),
    };
    drop(start_redial);
    let latest = shared.runtime.now() + REDIAL_ROUND_TRIPS * conn.shortest_round_trip();
    shared.until(latest, redial.as_mut()).await;
    Some(Ok(redial.take_output().flatten().unwrap_or(conn)))
}

async fn dial(
    endpoint: &Endpoint,
    shared: &PortState,
    addr: SocketAddr,
    path: PathKind,
    expect: &Expect,
) -> Result<NetworkConn, NetError> {
    let configs = shared.configs();
    let to_net_error = |error: &quinn::ConnectionError| {
        let (kind, detail) = classify(error, NetErrorKind::Unreachable);
        let ours = &configs.credentials;
        if kind == NetErrorKind::Untrusted
            && ours.is_login
            && ours.not_after_s < seconds(SystemTime::now())
        {
            return NetError::new(kind, "the Kerberos login has expired; run `kinit`");
        }
        NetError::new(kind, detail)
    };
    let mut config = configs.client.clone();
    // Blocks go to and from DataNodes, and images travel between NameNodes.
    let carries_bulk = matches!(
        (shared.identity.principal().role, expect.role),
        (_, Role::Datanode) | (Role::Namenode, Role::Namenode)
    );
    let (transport, large) = shared.options.transport(
        path,
        || (shared.route_payload)(addr),
        expect.may_pause,
        carries_bulk,
    );
    let offers_large = large.is_some();
    config.transport_config(transport);
    config.initial_dst_cid_provider(Arc::new(move || lane::first_id(addr, path, offers_large)));
    let connection = endpoint
        .connect(config, large, addr, &role_name(expect.role))
        .map_err(|error| NetError::new(NetErrorKind::Unreachable, error.to_string()))?;
    connection
        .established()
        .await
        .map_err(|error| to_net_error(&error))?;
    let peer = verified_peer(&connection).and_then(|peer| {
        let principal = &peer.principal;
        if !expect.is_met_by(principal) {
            return Err(format!(
                "reached {principal} instead; check the address and the name configured for it"
            ));
        }
        Ok(peer)
    });
    let peer = peer.map_err(|reason| {
        connection.close(var_int(code::REFUSED), &reason);
        NetError::new(NetErrorKind::Untrusted, reason)
    })?;
    let ours = shared.options.formats;
    let Some(version) = tls::version(&connection, ours) else {
        // The listener closes the connection with a code that lists the versions it supports.
        let error = connection.closed().await;
        if let quinn::ConnectionError::ApplicationClosed(close) = &error
            && let Some(theirs) = code::formats(close.error_code.into_inner())
        {
            return Err(NetError::no_common_version(ours, theirs));
        }
        return Err(to_net_error(&error));
    };
    let greeting = connection.accept(Dir::Uni).await;
    let mut greeting = greeting.map_err(|error| to_net_error(&error))?.into();
    let mut first = [Bytes::new()];
    let read = poll_fn(|cx| connection.poll_read(cx, &mut greeting, 1, &mut first)).await;
    if offers_large {
        let mut second = [Bytes::new()];
        let read = poll_fn(|cx| connection.poll_read(cx, &mut greeting, 1, &mut second)).await;
        if read.is_ok() && *second[0] == [ACCEPTS_LARGE_PACKETS] {
            connection.agree_on_large_packets();
        }
    }
    connection.stop(&mut greeting, var_int(code::DROPPED));
    match read {
        Ok(Some(_)) if *first[0] == [GREETING] => {
            connection.allow_streams(shared.options.concurrent_streams);
            let accepted_by = Arc::clone(&configs.credentials);
            let limit = Arc::clone(&shared.refusal_limit);
            let conn = NetworkConn::new(connection, peer, accepted_by, version, limit, None, path);
            if configs.credentials.is_login {
                let presented = Arc::clone(&configs.credentials);
                let current = shared.identity.watch_credentials();
                let sending = renewals::send_all(conn.downgrade(), presented, current);
                shared.runtime.spawn(Box::pin(async {
                    sending.await;
                }));
            }
            Ok(conn)
        }
        Err(ReadError::ConnectionLost(error)) => Err(to_net_error(&error)),
        _ => {
            let reason = "the peer did not send a valid Hadal greeting";
            connection.close(var_int(code::REFUSED), reason);
            Err(NetError::new(NetErrorKind::Untrusted, reason))
        }
    }
}

/// Returns the peer's identity from the certificate that TLS verified.
pub(crate) fn verified_peer(connection: &Connection) -> Result<Holder, String> {
    let chain = certificates(connection);
    let Some(certificate) = chain.first() else {
        return Err("no certificate was presented".into());
    };
    holder(certificate).map_err(|error| {
        format!(
            "the certificate does not identify the peer: {error}; issue it with `hadal tls issue`"
        )
    })
}
