//! Serves one connection: the TLS handshake, and a login for each request.

use crate::access::Peer;
use crate::authentication::{Authenticator, KerberosEnabled, Refusal};
use crate::cors::{self, AllowedOrigins, FromAllowedOrigin};
use crate::data_threads::{Placement, Socket};
use crate::interim::{Interim, InterimStream};
use crate::memory::{SMALL_BUFFER_BYTES, SMALL_READ_BYTES, limit_unsent};
use crate::probes::Probe;
use crate::tls::Https;
use crate::upload::{Upload, finish};
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CACHE_CONTROL};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use hadal_auth::{PendingConnection, PendingConnections};
use hadal_hadoop::access::Origin;
use hadal_quic::Limit;
use hadal_shard::is_peer_privileged;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::{Mutex, MutexGuard};
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};
use tower_service::Service;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to send the headers of its next request.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection is safe from eviction once it has logged in, or needs no login. During a
/// flood of idle connections, this also sets the rate at which others are accepted.
const GRACE_PERIOD: Duration = Duration::from_millis(250);

/// What a server offers on each of its connections.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) routes: Router,
    pub(crate) origins: AllowedOrigins,
    pub(crate) https: Option<Https>,
    pub(crate) authenticator: Option<Arc<Authenticator>>,
    pub(crate) large_buffers: Arc<Semaphore>,
    /// The connections that have stayed on the control thread beyond their grace period.
    pub(crate) lingering: (Arc<PendingConnections>, Limit),
}

/// A plain or encrypted socket. As a trait object, it lets hyper be compiled once for both.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// One client connection. It holds no login, because a proxy may share it among users.
pub(crate) struct Connection {
    site: Site,
    origin: Origin,
    placement: Arc<Placement>,
    /// Notified when a request is accepted, which ends the login.
    accepted: Notify,
    /// Why the last request was challenged. Most logins start with a challenge, so it is logged
    /// only if the client does not answer it.
    unanswered: Mutex<Option<&'static str>>,
}

impl Connection {
    pub(crate) fn new(site: Site, origin: Origin, placement: Arc<Placement>) -> Arc<Self> {
        Arc::new(Self {
            site,
            origin,
            placement,
            accepted: Notify::new(),
            unanswered: Mutex::default(),
        })
    }

    /// Answers requests until the connection is closed or evicted.
    pub(crate) async fn run(
        self: Arc<Self>,
        stream: TcpStream,
        login: Option<(PendingConnection, Limit)>,
    ) -> io::Result<()> {
        let is_evicted =
            async { self.is_evicted_before_login(login).await || self.is_evicted_later().await };
        tokio::select! {
            biased;
            true = is_evicted => Ok(()),
            outcome = Arc::clone(&self).serve(stream) => outcome,
        }
    }

    /// Waits until a request is accepted, or the connection must make room for another one.
    async fn is_evicted_before_login(&self, login: Option<(PendingConnection, Limit)>) -> bool {
        let Some((mut login, limit)) = login else {
            return false;
        };
        tokio::select! {
            biased;
            () = self.accepted.notified() => false,
            () = login.evicted() => {
                limit.record_hit(format_args!("closed a connection from {}", self.origin.address));
                self.log_refusal("too many connections have not logged in");
                true
            }
        }
    }

    /// Waits until the connection makes a data request, or must make room for another one. Every
    /// client starts on the control thread, so idle connections there would lock out all users.
    async fn is_evicted_later(&self) -> bool {
        let ((table, limit), address) = (&self.site.lingering, self.origin.address);
        let evicted = async {
            sleep(GRACE_PERIOD).await;
            table.enter(address).evicted().await;
            limit.record_hit(format_args!("closed a connection from {address}"));
        };
        tokio::select! {
            biased;
            () = self.placement.released.notified() => false,
            () = evicted => true,
        }
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) -> io::Result<()> {
        let (mut builder, mut read_max) = (http1::Builder::new(), usize::MAX);
        let large_buffers = Arc::clone(&self.site.large_buffers).try_acquire_owned();
        if large_buffers.is_err() {
            builder.max_buf_size(SMALL_BUFFER_BYTES);
            read_max = SMALL_READ_BYTES;
            limit_unsent(&stream)?;
        }
        let origin = self.origin_with_owner(&stream).await;
        let interim = Arc::<Interim>::default();
        let stream = InterimStream {
            stream: self.handshake(stream).await?,
            interim: Arc::clone(&interim),
            read_max,
        };
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(Peer(origin));
            request.extensions_mut().insert(Arc::clone(&self.placement));
            let (connection, interim) = (Arc::clone(&self), Arc::clone(&interim));
            async move {
                let respond = |request| connection.respond(request);
                Ok::<_, Infallible>(interim.during(request.map(Body::new), respond).await)
            }
        });
        builder
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(io::Error::other)
    }

    async fn origin_with_owner(&self, stream: &TcpStream) -> Origin {
        // With Kerberos, only the login counts.
        if self.site.authenticator.is_some() {
            return self.origin;
        }
        let lookup = is_peer_privileged(|| Ok((stream.peer_addr()?, stream.local_addr()?)));
        self.origin.with_owner(lookup).await
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let stream = Socket::new(stream, Arc::clone(&self.placement));
        let Some(https) = self.site.https.clone() else {
            return Ok(Box::new(stream));
        };
        let handshake = timeout(HANDSHAKE_TIMEOUT, https.acceptor().accept(stream)).await;
        let handshake = handshake.unwrap_or_else(|elapsed| Err(io::Error::from(elapsed)));
        let stream = handshake.inspect_err(|error| {
            // A client that only connects and disconnects is usually a liveness probe.
            if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::TimedOut) {
                self.log_refusal(&format!("the TLS handshake failed: {error}"));
            }
        })?;
        Ok(Box::new(stream))
    }

    async fn respond(&self, mut request: Request) -> Response {
        let origins = &self.site.origins;
        let page = origins.find(request.headers()).cloned();
        if page.is_some() {
            request.extensions_mut().insert(FromAllowedOrigin);
        }
        // Browsers send no credentials with a preflight request.
        let preflight = page.as_ref().and_then(|_| cors::preflight(&request));
        let mut response = match preflight {
            Some(response) => response,
            None => self.authenticate_and_route(request).await,
        };
        origins.share(page, response.headers_mut());
        response
    }

    async fn authenticate_and_route(&self, request: Request) -> Response {
        let Some(authenticator) = &self.site.authenticator else {
            self.accepted.notify_one();
            return self.route(request).await;
        };
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(KerberosEnabled);
        let mut headers = HeaderMap::new();
        let outcome = authenticator
            .authenticate(&parts, self.origin, &mut headers)
            .await;
        let mut response = match (outcome, Probe::at(parts.uri.path())) {
            (Ok(authenticated), _) => {
                self.accepted.notify_one();
                *self.unanswered() = None;
                // Java logs in with an OPTIONS request, and then uses the cookie.
                if parts.method == Method::OPTIONS {
                    StatusCode::OK.into_response()
                } else {
                    parts.extensions.insert(authenticated);
                    self.route(Request::from_parts(parts, body)).await
                }
            }
            (Err(refusal), Some(probe)) => {
                // Log failed logins here too, or a probe would be a way to try credentials unseen.
                if parts.headers.contains_key(AUTHORIZATION) {
                    self.record(&refusal);
                }
                let response = self.route(Request::from_parts(parts, Body::empty())).await;
                probe.without_details(response.status())
            }
            (Err(Refusal::Anonymous(_)), None) if authenticator.is_open(parts.uri.path()) => {
                self.route(Request::from_parts(parts, Body::empty())).await
            }
            (Err(refusal), None) => {
                self.record(&refusal);
                // Draining a refused upload costs as much as receiving it.
                if !body.is_end_stream() {
                    self.placement.leave_control_thread().await;
                }
                let upload = Upload::new(&parts.headers, body);
                finish(Ok(refusal.into_response()), Some(upload)).await
            }
        };
        response.headers_mut().extend(headers);
        let private = HeaderValue::from_static("no-store");
        response.headers_mut().insert(CACHE_CONTROL, private);
        response
    }

    async fn route(&self, request: Request) -> Response {
        let Ok(response) = self.site.routes.clone().call(request).await;
        response
    }

    fn record(&self, refusal: &Refusal) {
        if let Refusal::Anonymous(cause) = *refusal {
            let earlier = self.unanswered().replace(cause);
            if let Some(cause) = earlier {
                self.log_refusal(cause);
            }
        } else {
            *self.unanswered() = None;
            self.log_refusal(refusal.cause());
        }
    }

    fn unanswered(&self) -> MutexGuard<'_, Option<&'static str>> {
        self.unanswered.lock()
    }

    fn log_refusal(&self, cause: &str) {
        if let Some(authenticator) = &self.site.authenticator {
            authenticator.log_refusal(self.origin.address, None, cause);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let unanswered = self.unanswered().take();
        if let Some(cause) = unanswered {
            self.log_refusal(cause);
        }
    }
}

#[cfg(test)]
mod tests;
