//! The HTTP server.

use crate::access::Peer;
use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use hadal_hadoop::access::Origin;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::net::sockopt;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tower_service::Service;

/// Maximum number of connections. Additional connections wait to be accepted.
const CONNECTIONS_MAX: usize = 4096;
/// Length of the kernel's queue of connections that wait to be accepted. Tokio's default of 128
/// overflows when a job's tasks connect at once, and each dropped attempt costs a second or more.
const BACKLOG: i32 = 4096;
/// How long a client has to send the headers of its next request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A client that reads nothing for this long is disconnected.
const STALL_TIMEOUT_MS: u32 = 300_000;
/// How long to back off after an error that is not specific to one client, such as too many open
/// files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves `routes` until the future is dropped. Connections that are still open at that point are
/// closed when the runtime shuts down.
pub async fn serve(listener: TcpListener, routes: Router) {
    accept_connections(listener, move |stream, origin| {
        let routes = routes.clone();
        serve_requests(stream, origin, move |request: Request| {
            routes.clone().call(request)
        })
    })
    .await;
}

/// Spawns a task for each connection.
pub(crate) async fn accept_connections<F>(
    listener: TcpListener,
    serve_client: impl Fn(TcpStream, Origin) -> F,
) where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    if let Err(error) = rustix::net::listen(&listener, BACKLOG) {
        tracing::warn!("cannot raise the HTTP listener's backlog: {error}");
    }
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!("cannot accept an HTTP connection: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let local = prepare(&stream).and_then(|()| stream.local_addr());
        let client =
            local.map(|local| serve_client(stream, Origin::from_addresses(peer.ip(), local.ip())));
        tokio::spawn(async move {
            let outcome = match client {
                Ok(client) => client.await,
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                tracing::debug!("HTTP connection from {peer} closed: {error}");
            }
            drop(permit);
        });
    }
}

/// Answers the requests on one connection.
pub(crate) async fn serve_requests<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    client: Origin,
    respond: impl Fn(Request) -> F,
) -> io::Result<()>
where
    F: Future<Output = Result<Response, Infallible>>,
{
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(Peer(client));
        respond(request.map(Body::new))
    });
    let mut server = http1::Builder::new();
    server
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT);
    server
        .serve_connection(TokioIo::new(stream), service)
        .await
        .map_err(io::Error::other)
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    // Enable keepalives, so that a client may stay idle but a dead host is still detected.
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, HEAD_TIMEOUT)?;
    sockopt::set_tcp_user_timeout(stream, STALL_TIMEOUT_MS)?;
    Ok(())
}
