//! Implements [`hadal_env::Conn`] and its streams on top of quinn.

use crate::certificates::certificate::Holder;
use crate::certificates::credentials::{Credentials, seconds};
use crate::certificates::login::renewals::Renewals;
use crate::certificates::tls;
use crate::endpoint::connection_counts::CountedConnection;
use crate::endpoint::driver::{Connection, Inbound, ReadError, WriteError};
use crate::endpoint::limit::Limit;
use crate::endpoint::options::{LONG_PATH_FACTOR, PathKind};
use crate::endpoint::path_stats::PathStats;
use crate::streams::code;
use bytes::Bytes;
use hadal_env::{Conn, NetError, NetErrorKind, RecvStream, SendStream};
use hadal_types::{FormatVersion, LogLimit, Principal, Role};
use parking_lot::Mutex;
use quinn::{ConnectionError, Dir, StreamId, VarInt};
use rustls_pki_types::CertificateDer;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

/// QUIC error codes in this range carry a TLS alert in their low byte (RFC 9001, 4.8).
const CRYPTO_ERRORS: std::ops::Range<u64> = 0x100..0x200;

/// The receive window for a connection to a node. It exceeds the combined windows of all of the
/// connection's streams. With a smaller window, a few unread streams could stall all the others,
/// and pipelines that cross the same DataNodes in different orders could deadlock.
const NODE_WINDOW: u64 = 1 << 40;

static OPEN: AtomicUsize = AtomicUsize::new(0);

/// Returns the number of QUIC connections that this process holds, in both directions.
#[must_use]
pub fn open_connections() -> usize {
    OPEN.load(Ordering::Relaxed)
}

#[derive(Clone, Debug)]
pub(crate) struct NetworkConn(Arc<ConnectionInner>);

/// The state shared by a connection's clones and streams.
pub(crate) struct ConnectionInner {
    path: PathKind,
    pub(crate) connection: Connection,
    /// The peer's identity, which error messages include.
    principal: Principal,
    addr: SocketAddr,
    version: FormatVersion,
    /// When the peer's certificate expires, in seconds since the Unix epoch.
    not_after_s: i64,
    /// Set if the peer presented a login certificate.
    renewals: Option<Box<Mutex<Renewals>>>,
    /// The credentials against which the peer's certificate was last verified.
    accepted_by: Mutex<Arc<Credentials>>,
    /// The endpoint's rate limit for logging rejections.
    refusal_limit: Arc<LogLimit>,
    /// The sent and lost packet counts as of the last [`Self::sample`].
    sampled: Mutex<(u64, u64)>,
    /// If a user dialed: the entry in that user's connection count, and the limit on streams.
    user_limits: Option<(CountedConnection<Principal>, Limit)>,
}

impl Drop for ConnectionInner {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Ordering::Relaxed);
    }
}

impl std::fmt::Debug for ConnectionInner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ConnectionInner({} at {})", self.principal, self.addr)
    }
}

impl ConnectionInner {
    fn error(&self, kind: NetErrorKind, message: impl std::fmt::Display) -> NetError {
        NetError::new(
            kind,
            format!("{} at {}: {message}", self.principal, self.addr),
        )
    }

    fn lost(&self, error: &ConnectionError) -> NetError {
        let (kind, message) = classify(error, NetErrorKind::Lost);
        self.error(kind, message)
    }

    /// Returns the peer and its path statistics, with packet counts since the previous call.
    /// Returns `None` for closed connections. User connections are not sampled either, because the
    /// number of users is unbounded.
    pub(crate) fn sample(&self) -> Option<(&Principal, PathStats)> {
        if is_user(&self.principal) || self.connection.is_closed() {
            return None;
        }
        let mut sampled = self.sampled.lock();
        let path = self.connection.inspect(|proto| proto.stats().path);
        let (sent, lost) = std::mem::replace(&mut *sampled, (path.sent_packets, path.lost_packets));
        let stats = PathStats {
            round_trip: path.rtt,
            congestion_window: path.cwnd,
            mtu: self.connection.path_mtu(),
            sent_packets: path.sent_packets - sent,
            lost_packets: path.lost_packets - lost,
        };
        Some((&self.principal, stats))
    }

    /// Returns the reason the peer would be rejected if it connected now, or `None` if it would be
    /// accepted.
    pub(crate) fn refusal(
        &self,
        credentials: &Arc<Credentials>,
        now: SystemTime,
    ) -> Option<rustls::Error> {
        let mut accepted_by = self.accepted_by.lock();
        let renewals = self.renewals.as_ref().map(|renewals| {
            let mut renewals = renewals.lock();
            renewals.receive(&self.connection, credentials, now);
            renewals
        });
        let not_after_s = renewals
            .as_ref()
            .map_or(self.not_after_s, |it| it.not_after_s);
        // Verifying thousands of peers is slow, so skip it unless the credentials have changed or
        // the certificate has expired.
        if not_after_s >= seconds(now) && Arc::ptr_eq(&accepted_by, credentials) {
            return None;
        }
        let refusal = match renewals {
            Some(renewals) => credentials.refusal(&renewals.chain, now),
            None => credentials.refusal(&certificates(&self.connection), now),
        };
        if refusal.is_none() {
            *accepted_by = Arc::clone(credentials);
        }
        refusal
    }

    /// Closes the connection with the error returned by [`ConnectionInner::refusal`].
    pub(crate) fn end(&self, refusal: &rustls::Error) {
        let Self {
            principal, addr, ..
        } = self;
        if !self.connection.is_closed() {
            tracing::info!("closing the connection to {principal} at {addr}: {refusal}");
        }
        let reason = format!(
            "the certificate of {principal} is no longer accepted ({refusal}); reconnect with a renewed certificate"
        );
        self.connection.close(var_int(code::CLOSED), &reason);
    }
}

pub(crate) fn is_user(peer: &Principal) -> bool {
    matches!(peer.role, Role::Client | Role::Admin)
}

/// Returns the peer's certificate chain, leaf first.
pub(crate) fn certificates(connection: &Connection) -> Vec<CertificateDer<'static>> {
    let chain = connection.inspect(|proto| proto.crypto_session().peer_identity());
    let chain = chain.and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    chain.map(|chain| *chain).unwrap_or_default()
}

/// Classifies a connection error. `timeout_kind` is the kind to use if the peer did not respond.
pub(crate) fn classify(
    error: &ConnectionError,
    timeout_kind: NetErrorKind,
) -> (NetErrorKind, String) {
    match error {
        ConnectionError::TransportError(error) => {
            let number = u64::from(error.code);
            if CRYPTO_ERRORS.contains(&number) {
                return tls::explain(number as u8, &error.reason, false);
            }
            (NetErrorKind::Lost, error.to_string())
        }
        ConnectionError::ConnectionClosed(close) => {
            let number = u64::from(close.error_code);
            let message = String::from_utf8_lossy(&close.reason);
            if CRYPTO_ERRORS.contains(&number) {
                return tls::explain(number as u8, &message, true);
            }
            // CONNECTION_REFUSED (RFC 9000, 20.1) means that the endpoint is at capacity.
            let kind = if number == 2 {
                NetErrorKind::Unreachable
            } else {
                NetErrorKind::Closed
            };
            (kind, close.to_string())
        }
        ConnectionError::ApplicationClosed(close) => {
            let message = String::from_utf8_lossy(&close.reason);
            if close.error_code.into_inner() == code::REFUSED {
                return (NetErrorKind::Untrusted, message.into_owned());
            }
            (
                NetErrorKind::Closed,
                format!(
                    "closed by the peer with code {}: {message}",
                    close.error_code.into_inner()
                ),
            )
        }
        ConnectionError::Reset => (NetErrorKind::Lost, "the peer restarted".into()),
        ConnectionError::TimedOut => (timeout_kind, "timed out".into()),
        ConnectionError::LocallyClosed => (NetErrorKind::Closed, "closed locally".into()),
        ConnectionError::VersionMismatch => (
            NetErrorKind::Unreachable,
            "the peer uses a different version of QUIC".into(),
        ),
        ConnectionError::CidsExhausted => (
            NetErrorKind::Unreachable,
            "this endpoint has run out of connection IDs; increase the number of endpoints".into(),
        ),
    }
}

pub(crate) fn var_int(code: u64) -> VarInt {
    VarInt::from_u64(code).unwrap_or(VarInt::MAX)
}

impl NetworkConn {
    pub(crate) fn new(
        connection: Connection,
        peer: Holder,
        accepted_by: Arc<Credentials>,
        version: FormatVersion,
        refusal_limit: Arc<LogLimit>,
        user_limits: Option<(CountedConnection<Principal>, Limit)>,
        path: PathKind,
    ) -> Self {
        if !is_user(&peer.principal) {
            connection.update(|proto| proto.set_receive_window(var_int(NODE_WINDOW)));
        }
        let renewals = peer
            .is_login
            .then(|| Box::new(Mutex::new(Renewals::new(&connection, peer.not_after_s))));
        OPEN.fetch_add(1, Ordering::Relaxed);
        Self(Arc::new(ConnectionInner {
            addr: connection.inspect(|proto| proto.remote_address()),
            connection,
            principal: peer.principal,
            version,
            not_after_s: peer.not_after_s,
            renewals,
            accepted_by: Mutex::new(accepted_by),
            refusal_limit,
            sampled: Mutex::default(),
            user_limits,
            path,
        }))
    }

    pub(crate) fn downgrade(&self) -> Weak<ConnectionInner> {
        Arc::downgrade(&self.0)
    }

    fn streams(&self, id: StreamId) -> (NetworkSend, NetworkRecv) {
        let peer = &self.0;
        (
            NetworkSend {
                id,
                peer: Arc::clone(peer),
                ended: false,
            },
            NetworkRecv {
                stream: id.into(),
                peer: Arc::clone(peer),
            },
        )
    }

    pub(crate) fn shortest_round_trip(&self) -> Duration {
        self.0.connection.inspect(|proto| proto.min_rtt())
    }

    pub(crate) fn stats(&self) -> quinn::ConnectionStats {
        self.0.connection.inspect(|proto| proto.stats())
    }
}

impl Conn for NetworkConn {
    type Send = NetworkSend;
    type Recv = NetworkRecv;

    fn peer(&self) -> &Principal {
        &self.0.principal
    }

    fn peer_not_after_s(&self) -> Option<i64> {
        Some(self.0.not_after_s)
    }

    fn peer_used_kerberos(&self) -> bool {
        self.0.renewals.is_some()
    }

    fn window_factor(&self) -> usize {
        if self.0.path == PathKind::Long {
            LONG_PATH_FACTOR as usize
        } else {
            1
        }
    }

    fn remote_addr(&self) -> SocketAddr {
        let mut address = self.0.connection.inspect(|proto| proto.remote_address());
        // A dual-stack socket reports its IPv4 peers as `::ffff:a.b.c.d`.
        address.set_ip(address.ip().to_canonical());
        address
    }

    fn version(&self) -> FormatVersion {
        self.0.version
    }

    async fn open(&self) -> Result<(NetworkSend, NetworkRecv), NetError> {
        match self.0.connection.open(Dir::Bi).await {
            Ok(id) => Ok(self.streams(id)),
            Err(error) => Err(self.0.lost(&error)),
        }
    }

    async fn accept(&self) -> Result<(NetworkSend, NetworkRecv), NetError> {
        let inner = &*self.0;
        let accepted = inner.connection.accept(Dir::Bi).await;
        let id = accepted.map_err(|error| inner.lost(&error))?;
        if let Some((_, streams)) = &inner.user_limits
            && inner.connection.is_at_stream_limit()
        {
            streams.record_hit(format_args!(
                "further streams of {} must wait",
                inner.principal
            ));
        }
        Ok(self.streams(id))
    }

    fn close(&self, code: u64, reason: &str) {
        self.0.connection.close(var_int(code), reason);
    }

    async fn closed(&self) -> NetError {
        let error = self.0.connection.closed().await;
        self.0.lost(&error)
    }

    fn set_receive_window(&self, bytes: usize) {
        let window = var_int(bytes as u64);
        self.0
            .connection
            .update(|proto| proto.set_receive_window(window));
    }

    fn is_closed(&self) -> bool {
        self.0.connection.is_closed()
    }

    fn round_trip(&self) -> Option<Duration> {
        Some(self.0.connection.inspect(|proto| proto.rtt()))
    }

    fn refusal_limit(&self) -> Option<Arc<LogLimit>> {
        Some(Arc::clone(&self.0.refusal_limit))
    }
}

#[derive(Debug)]
pub(crate) struct NetworkSend {
    id: StreamId,
    peer: Arc<ConnectionInner>,
    ended: bool,
}

impl SendStream for NetworkSend {
    async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), NetError> {
        self.write_chunks(&mut [chunk]).await
    }

    async fn write_chunks(&mut self, mut chunks: &mut [Bytes]) -> Result<(), NetError> {
        let peer = &self.peer;
        let written = poll_fn(|cx| peer.connection.poll_write(cx, self.id, &mut chunks));
        written.await.map_err(|error| match error {
            WriteError::Stopped(code) => {
                peer.error(NetErrorKind::Reset(code.into()), "stopped by the receiver")
            }
            WriteError::ConnectionLost(error) => peer.lost(&error),
            WriteError::Ended => peer.error(NetErrorKind::Closed, "the stream has ended"),
        })
    }

    fn finish(&mut self) {
        self.ended = true;
        self.peer.connection.finish(self.id);
    }

    fn reset(&mut self, code: u64) {
        self.ended = true;
        self.peer.connection.reset(self.id, var_int(code));
    }
}

impl Drop for NetworkSend {
    fn drop(&mut self) {
        if !self.ended {
            self.reset(code::DROPPED);
        }
    }
}

#[derive(Debug)]
pub(crate) struct NetworkRecv {
    stream: Inbound,
    peer: Arc<ConnectionInner>,
}

impl NetworkRecv {
    async fn read(&mut self, max: usize, pieces: &mut [Bytes]) -> Result<Option<usize>, NetError> {
        let Self { stream, peer } = self;
        let read = poll_fn(|cx| peer.connection.poll_read(cx, stream, max, pieces));
        read.await.map_err(|error| match error {
            ReadError::Reset(code) => {
                peer.error(NetErrorKind::Reset(code.into()), "reset by the sender")
            }
            ReadError::Stopped(code) => {
                peer.error(NetErrorKind::Reset(code.into()), "stopped locally")
            }
            ReadError::ConnectionLost(error) => peer.lost(&error),
        })
    }
}

impl RecvStream for NetworkRecv {
    async fn read_chunk(&mut self, max: usize) -> Result<Option<Bytes>, NetError> {
        let mut piece = [Bytes::new()];
        let read = self.read(max, &mut piece).await?;
        Ok(read.and(piece.into_iter().next()))
    }

    async fn read_pieces(&mut self, pieces: &mut [Bytes]) -> Result<Option<usize>, NetError> {
        self.read(usize::MAX, pieces).await
    }

    fn stop(&mut self, code: u64) {
        self.peer.connection.stop(&mut self.stream, var_int(code));
    }
}

impl Drop for NetworkRecv {
    fn drop(&mut self) {
        self.stop(code::DROPPED);
    }
}
