//! The listener, which handles the hand-shakes of many peers concurrently.

use crate::code;
use crate::conn::{NetworkConn, classify, var_int};
use crate::route::QuicConn;
use crate::tls;
use crate::transport::{GREETING, Shared, is_loopback, verified};
use hadal_env::{NetErrorKind, uptime};
use hadal_types::Role;
use quinn::{Connection, ConnectionError, Endpoint, Incoming, VarInt};
use std::convert::Infallible;
use std::fmt::Display;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

/// Counts one unfinished hand-shake.
struct HalfOpen(Arc<Shared>);

impl HalfOpen {
    fn new(shared: &Arc<Shared>) -> Self {
        shared.half_open.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(shared))
    }
}

impl Drop for HalfOpen {
    fn drop(&mut self) {
        self.0.half_open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Admits hand-shakes and does each in a task of its own, until the endpoint closes or `gone` does.
pub(crate) async fn accept_all(
    endpoint: Endpoint,
    shared: Arc<Shared>,
    accepting: async_channel::Sender<QuicConn>,
    gone: async_channel::Receiver<Infallible>,
) {
    let options = &shared.options;
    loop {
        let incoming = {
            let mut next = pin!(endpoint.accept());
            let mut gone = pin!(gone.recv());
            poll_fn(|cx| {
                if gone.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(None);
                }
                next.as_mut().poll(cx)
            })
            .await
        };
        let Some(incoming) = incoming else { return };
        let half_open = shared.half_open.load(Ordering::Relaxed);
        if half_open >= options.refuse_above {
            incoming.refuse();
            continue;
        }
        if half_open >= options.retry_above && !incoming.remote_address_validated() {
            // A peer with a forged address never returns with the token.
            incoming.retry().ok();
            continue;
        }
        let counted = HalfOpen::new(&shared);
        let accepting = accepting.clone();
        shared.runtime.spawn(Box::pin(async move {
            if let Some(conn) = receive(incoming, &counted.0).await {
                // Fails only if nobody accepts connections any more. This one then closes.
                accepting.send(conn).await.ok();
            }
        }));
    }
}

async fn receive(incoming: Incoming, shared: &Shared) -> Option<QuicConn> {
    let addr = incoming.remote_address();
    let configs = shared.configs();
    let config = if is_loopback(addr) {
        &configs.server_loopback
    } else {
        &configs.server
    };
    let handshake = async {
        let connecting = incoming.accept_with(Arc::clone(config))?;
        let connection = connecting.await?;
        let peer = match verified(&connection) {
            Ok(peer) => peer,
            Err(reason) => {
                log(shared, addr, format_args!("peer refused: {reason}"));
                connection.close(var_int(code::REFUSED), reason.as_bytes());
                return Ok(None);
            }
        };
        let Shared { options, .. } = shared;
        let Some(version) = tls::version(&connection, options.formats) else {
            let ours = options.formats;
            let reason = format!(
                "{} speaks none of the {ours} of this node: upgrade the older one",
                peer.principal
            );
            log(shared, addr, format_args!("peer refused: {reason}"));
            connection.close(var_int(code::of_formats(ours)), b"no common version");
            return Ok(None);
        };
        let is_node = !matches!(peer.principal.role, Role::Client | Role::Admin);
        let mut counted = None;
        if !is_node {
            let most = options.user_connections;
            counted = shared.user_connections.admit(peer.principal.clone(), most);
            if counted.is_none() {
                let reason = format!(
                    "{} has {most} connections to this node already, the most that cluster.user_connections allows",
                    peer.principal
                );
                log(shared, addr, format_args!("peer refused: {reason}"));
                connection.close(var_int(code::CLOSED), reason.as_bytes());
                return Ok(None);
            }
        }
        if is_node && options.node_streams > options.concurrent_streams {
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(options.node_streams));
        }
        greet(&connection).await?;
        let accepted_by = Arc::clone(&configs.credentials);
        let limit = Arc::clone(&shared.refusal_limit);
        let conn = NetworkConn::new(connection, peer, accepted_by, version, limit, counted);
        Ok(Some(shared.identity.connected(conn)))
    };
    match shared.in_time(handshake).await {
        Some(Ok(conn)) => conn,
        Some(Err(error)) => {
            let (_, reason) = classify(&error, NetErrorKind::Unreachable);
            log(shared, addr, format_args!("hand-shake failed: {reason}"));
            None
        }
        None => {
            log(shared, addr, "hand-shake not done in time");
            None
        }
    }
}

/// Logs why a peer gets no connection. Anybody can cause such lines, so they are limited.
fn log(shared: &Shared, addr: SocketAddr, reason: impl Display) {
    if let Some(left_out) = shared.stranger_limit.admit(uptime()) {
        tracing::warn!(%addr, "{reason}{left_out}");
    }
}

async fn greet(connection: &Connection) -> Result<(), ConnectionError> {
    let mut greeting = connection.open_uni().await?;
    // A failing write means that the connection has ended. Whoever uses it next finds out.
    greeting.write_all(&[GREETING]).await.ok();
    greeting.finish().ok();
    Ok(())
}
