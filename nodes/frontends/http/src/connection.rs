//! The HTTP server for nodes that use HTTPS, Kerberos or both.

use crate::authentication::{Authenticator, Refusal};
use crate::server::{accept_connections, serve_requests};
use crate::tls::Https;
use crate::upload::{Upload, finish};
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use hadal_auth::{PendingConnection, PendingConnections};
use hadal_hadoop::access::Origin;
use std::convert::Infallible;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tower_service::Service;

/// Maximum number of connections that have not had a request accepted yet. This is well below the
/// limit for all connections, so anonymous clients cannot fill the server.
const PENDING_MAX: usize = if cfg!(test) { 8 } else { 1024 };
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Like [`serve`](crate::serve), but optionally over TLS and with a login for every route.
pub async fn serve_secure(
    listener: TcpListener,
    routes: Router,
    https: Option<Https>,
    authenticator: Option<Arc<Authenticator>>,
) {
    let pending = PendingConnections::new(PENDING_MAX);
    accept_connections(listener, move |stream, origin| {
        let login = pending.enter(origin.address);
        let connection = Arc::new(Connection {
            origin,
            routes: routes.clone(),
            authenticator: authenticator.clone(),
            accepted: Notify::new(),
            unanswered: Mutex::default(),
        });
        let https = https.clone();
        async move {
            tokio::select! {
                biased;
                () = connection.evicted(login) => Ok(()),
                outcome = Arc::clone(&connection).serve(stream, https) => outcome,
            }
        }
    })
    .await;
}

/// One client connection. It holds no login, because a proxy may share it among users.
struct Connection {
    origin: Origin,
    routes: Router,
    authenticator: Option<Arc<Authenticator>>,
    /// Notified when a request is accepted, which protects the connection from eviction.
    accepted: Notify,
    /// Why the last request was challenged. Most logins start with a challenge, so it is logged
    /// only if the client does not answer it.
    unanswered: Mutex<Option<&'static str>>,
}

impl Connection {
    /// Completes if the connection must close to make room for another one.
    async fn evicted(&self, mut login: PendingConnection) {
        tokio::select! {
            biased;
            () = self.accepted.notified() => {}
            () = login.evicted() => {
                self.log_refusal("too many connections have not logged in");
                return;
            }
        }
        drop(login);
        std::future::pending::<()>().await;
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, https: Option<Https>) -> io::Result<()> {
        let connection = Arc::clone(&self);
        let respond = move |request: Request| {
            let connection = Arc::clone(&connection);
            async move { Ok::<_, Infallible>(connection.respond(request).await) }
        };
        let Some(Https(config)) = https else {
            return serve_requests(stream, self.origin, respond).await;
        };
        let handshake = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await;
        let handshake = handshake.unwrap_or_else(|elapsed| Err(io::Error::from(elapsed)));
        let stream = handshake.inspect_err(|error| {
            // A client that only connects and disconnects is usually a liveness probe.
            if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::TimedOut) {
                self.log_refusal(&format!("the TLS handshake failed: {error}"));
            }
        })?;
        serve_requests(stream, self.origin, respond).await
    }

    async fn respond(&self, request: Request) -> Response {
        let Some(authenticator) = &self.authenticator else {
            self.accepted.notify_one();
            return self.route(request).await;
        };
        let (mut parts, body) = request.into_parts();
        let mut headers = HeaderMap::new();
        let outcome = authenticator
            .authenticate(&parts, self.origin, &mut headers)
            .await;
        let mut response = match outcome {
            Ok(authenticated) => {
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
            Err(Refusal::Anonymous(_)) if authenticator.is_open(parts.uri.path()) => {
                let is_health_check = parts.uri.path() == "/healthz";
                let response = self.route(Request::from_parts(parts, Body::empty())).await;
                if is_health_check {
                    without_details(response.status())
                } else {
                    response
                }
            }
            Err(refusal) => {
                self.record(&refusal);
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
        let Ok(response) = self.routes.clone().call(request).await;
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
        self.unanswered
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn log_refusal(&self, cause: &str) {
        if let Some(authenticator) = &self.authenticator {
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

/// Answers an anonymous health check. The full answer can name hosts and directories.
fn without_details(status: StatusCode) -> Response {
    let text = match status {
        StatusCode::OK => "ok\n",
        StatusCode::SERVICE_UNAVAILABLE => "unhealthy; log in to see the reason\n",
        _ => "",
    };
    (status, text).into_response()
}

#[cfg(test)]
mod tests;
