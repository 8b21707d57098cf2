//! [`hadal_env::Conn`] and its streams over quinn.

use crate::certificate::Holder;
use crate::code;
use crate::connection_counts::CountedConnection;
use crate::credentials::{Credentials, seconds};
use crate::tls;
use bytes::Bytes;
use hadal_env::{Conn, NetError, NetErrorKind, RecvStream, SendStream};
use hadal_types::{FormatVersion, LogLimit, Principal, Role};
use quinn::{Connection, ConnectionError, ReadError, VarInt, WriteError};
use rustls_pki_types::CertificateDer;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, SystemTime};

/// QUIC error codes from here on carry a TLS alert in their low byte (RFC 9001, 4.8).
const CRYPTO_ERRORS: std::ops::Range<u64> = 0x100..0x200;

/// The receive window of a connection with a node: more than all its streams can fill. Otherwise a few unread streams would stop all
/// others, and pipelines that cross the same DataNodes in different orders could wait for each other for ever.
const NODE_WINDOW: u64 = 1 << 40;

#[derive(Clone, Debug)]
pub(crate) struct NetworkConn(Arc<ConnectionInner>);

/// What a connection's clones and streams share.
pub(crate) struct ConnectionInner {
    connection: Connection,
    /// Named in errors.
    principal: Principal,
    addr: SocketAddr,
    version: FormatVersion,
    /// When the peer's certificate expires, in seconds since 1970.
    not_after_s: i64,
    /// The credentials that accepted it.
    accepted_by: Mutex<Arc<Credentials>>,
    /// That of its endpoint.
    refusal_limit: Arc<LogLimit>,
    /// Counts the connection of a user.
    _counted: Option<CountedConnection<Principal>>,
}

impl std::fmt::Debug for ConnectionInner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ConnectionInner({} at {})", self.principal, self.addr)
    }
}

impl ConnectionInner {
    fn error(&self, kind: NetErrorKind, said: impl std::fmt::Display) -> NetError {
        NetError::new(kind, format!("{} at {}: {said}", self.principal, self.addr))
    }

    fn lost(&self, error: &ConnectionError) -> NetError {
        let (kind, said) = classify(error, NetErrorKind::Lost);
        self.error(kind, said)
    }

    /// Why the peer would be refused if it dialled now; `None` if it would be accepted.
    pub(crate) fn refusal(
        &self,
        credentials: &Arc<Credentials>,
        now: SystemTime,
    ) -> Option<rustls::Error> {
        let mut accepted_by = self
            .accepted_by
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        // Certificates are verified again only when something changed: this takes a while for thousands of peers.
        if self.not_after_s >= seconds(now) && Arc::ptr_eq(&accepted_by, credentials) {
            return None;
        }
        let refusal = credentials.refusal(&certificates(&self.connection), now);
        if refusal.is_none() {
            *accepted_by = Arc::clone(credentials);
        }
        refusal
    }

    /// Closes the connection because of a [`ConnectionInner::refusal`].
    pub(crate) fn end(&self, refusal: &rustls::Error) {
        let Self {
            principal, addr, ..
        } = self;
        if self.connection.close_reason().is_none() {
            tracing::info!("the connection with {principal} at {addr} ends: {refusal}");
        }
        let reason = format!(
            "the certificate of {principal} is not accepted any more ({refusal}): dial again with a renewed one"
        );
        self.connection
            .close(var_int(code::CLOSED), reason.as_bytes());
    }
}

/// The certificates that the peer presented, its own first.
pub(crate) fn certificates(connection: &Connection) -> Vec<CertificateDer<'static>> {
    let chain = connection.peer_identity();
    let chain = chain.and_then(|any| any.downcast::<Vec<CertificateDer<'static>>>().ok());
    chain.map(|chain| *chain).unwrap_or_default()
}

/// Classifies the end of a connection. `silent` is the kind for a peer that does not answer.
pub(crate) fn classify(error: &ConnectionError, silent: NetErrorKind) -> (NetErrorKind, String) {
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
            let said = String::from_utf8_lossy(&close.reason);
            if CRYPTO_ERRORS.contains(&number) {
                return tls::explain(number as u8, &said, true);
            }
            // CONNECTION_REFUSED (RFC 9000, 20.1): an endpoint that has no room.
            let kind = if number == 2 {
                NetErrorKind::Unreachable
            } else {
                NetErrorKind::Closed
            };
            (kind, close.to_string())
        }
        ConnectionError::ApplicationClosed(close) => {
            let said = String::from_utf8_lossy(&close.reason);
            if close.error_code.into_inner() == code::REFUSED {
                return (NetErrorKind::Untrusted, said.into_owned());
            }
            (
                NetErrorKind::Closed,
                format!(
                    "closed by the peer with code {}: {said}",
                    close.error_code.into_inner()
                ),
            )
        }
        ConnectionError::Reset => (NetErrorKind::Lost, "the peer restarted".into()),
        ConnectionError::TimedOut => (silent, "no answer in time".into()),
        ConnectionError::LocallyClosed => (NetErrorKind::Closed, "closed by this side".into()),
        ConnectionError::VersionMismatch => (
            NetErrorKind::Unreachable,
            "the peer speaks another version of QUIC".into(),
        ),
        ConnectionError::CidsExhausted => (
            NetErrorKind::Unreachable,
            "this endpoint has no connection id left: raise the number of endpoints".into(),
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
        counted: Option<CountedConnection<Principal>>,
    ) -> Self {
        if !matches!(peer.principal.role, Role::Client | Role::Admin) {
            connection.set_receive_window(var_int(NODE_WINDOW));
        }
        Self(Arc::new(ConnectionInner {
            addr: connection.remote_address(),
            connection,
            principal: peer.principal,
            version,
            not_after_s: peer.not_after_s,
            accepted_by: Mutex::new(accepted_by),
            refusal_limit,
            _counted: counted,
        }))
    }

    pub(crate) fn downgrade(&self) -> Weak<ConnectionInner> {
        Arc::downgrade(&self.0)
    }

    fn streams(&self, pair: (quinn::SendStream, quinn::RecvStream)) -> (NetworkSend, NetworkRecv) {
        let (send, recv) = pair;
        let peer = &self.0;
        (
            NetworkSend {
                stream: send,
                peer: Arc::clone(peer),
                ended: false,
            },
            NetworkRecv {
                stream: recv,
                peer: Arc::clone(peer),
                stopped: None,
            },
        )
    }

    pub(crate) fn stats(&self) -> quinn::ConnectionStats {
        self.0.connection.stats()
    }
}

impl Conn for NetworkConn {
    type Send = NetworkSend;
    type Recv = NetworkRecv;

    fn peer(&self) -> &Principal {
        &self.0.principal
    }

    fn remote_addr(&self) -> SocketAddr {
        self.0.connection.remote_address()
    }

    fn version(&self) -> FormatVersion {
        self.0.version
    }

    async fn open(&self) -> Result<(NetworkSend, NetworkRecv), NetError> {
        match self.0.connection.open_bi().await {
            Ok(pair) => Ok(self.streams(pair)),
            Err(error) => Err(self.0.lost(&error)),
        }
    }

    async fn accept(&self) -> Result<(NetworkSend, NetworkRecv), NetError> {
        match self.0.connection.accept_bi().await {
            Ok(pair) => Ok(self.streams(pair)),
            Err(error) => Err(self.0.lost(&error)),
        }
    }

    fn close(&self, code: u64, reason: &str) {
        self.0.connection.close(var_int(code), reason.as_bytes());
    }

    async fn closed(&self) -> NetError {
        let error = self.0.connection.closed().await;
        self.0.lost(&error)
    }

    fn is_closed(&self) -> bool {
        self.0.connection.close_reason().is_some()
    }

    fn round_trip(&self) -> Option<Duration> {
        Some(self.0.connection.rtt())
    }

    fn refusal_limit(&self) -> Option<Arc<LogLimit>> {
        Some(Arc::clone(&self.0.refusal_limit))
    }
}

#[derive(Debug)]
pub(crate) struct NetworkSend {
    stream: quinn::SendStream,
    peer: Arc<ConnectionInner>,
    ended: bool,
}

impl NetworkSend {
    fn failed(&self, error: WriteError) -> NetError {
        match error {
            WriteError::Stopped(code) => self.peer.error(
                NetErrorKind::Reset(code.into_inner()),
                "stopped by the receiver",
            ),
            WriteError::ConnectionLost(error) => self.peer.lost(&error),
            error @ (WriteError::ClosedStream | WriteError::ZeroRttRejected) => {
                self.peer.error(NetErrorKind::Closed, error)
            }
        }
    }
}

impl SendStream for NetworkSend {
    async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), NetError> {
        match self.stream.write_chunk(chunk).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.failed(error)),
        }
    }

    async fn write_chunks(&mut self, chunks: &mut [Bytes]) -> Result<(), NetError> {
        match self.stream.write_all_chunks(chunks).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn finish(&mut self) {
        self.ended = true;
        // Fails only if the stream has already ended, which is fine.
        self.stream.finish().ok();
    }

    fn reset(&mut self, code: u64) {
        self.ended = true;
        self.stream.reset(var_int(code)).ok();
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
    stream: quinn::RecvStream,
    peer: Arc<ConnectionInner>,
    stopped: Option<u64>,
}

impl NetworkRecv {
    fn failed(&self, error: ReadError) -> NetError {
        match error {
            ReadError::Reset(code) => self.peer.error(
                NetErrorKind::Reset(code.into_inner()),
                "reset by the sender",
            ),
            ReadError::ConnectionLost(error) => self.peer.lost(&error),
            error => match self.stopped {
                Some(code) => self
                    .peer
                    .error(NetErrorKind::Reset(code), "stopped by this side"),
                None => self.peer.error(NetErrorKind::Closed, error),
            },
        }
    }
}

impl RecvStream for NetworkRecv {
    async fn read_chunk(&mut self, max: usize) -> Result<Option<Bytes>, NetError> {
        match self.stream.read_chunk(max, true).await {
            Ok(chunk) => Ok(chunk.map(|chunk| chunk.bytes)),
            Err(error) => Err(self.failed(error)),
        }
    }

    async fn read_pieces(&mut self, pieces: &mut [Bytes]) -> Result<Option<usize>, NetError> {
        assert!(!pieces.is_empty(), "there is room for a piece");
        match self.stream.read_chunks(pieces).await {
            Ok(read) => Ok(read),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn stop(&mut self, code: u64) {
        if self.stream.stop(var_int(code)).is_ok() {
            self.stopped = Some(code);
        }
    }
}

impl Drop for NetworkRecv {
    fn drop(&mut self) {
        // quinn itself would stop an unfinished stream with code 0. This code gives the reason.
        if self.stopped.is_none() {
            self.stream.stop(var_int(code::DROPPED)).ok();
        }
    }
}
