//! The listener, which handles the handshakes of many peers concurrently.

use crate::code;
use crate::conn::{NetworkConn, classify, is_user, var_int};
use crate::driver::{Connection, Listener};
use crate::lane;
use crate::options::PathKind;
use crate::route::QuicConn;
use crate::tls;
use crate::transport::{GREETING, PortState, verified_peer};
use hadal_env::{NetErrorKind, uptime};
use hadal_types::Role;
use quinn::{ConnectionError, Dir, VarInt};
use quinn_proto::Incoming;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A guard that counts one in-progress handshake.
struct HalfOpen(Arc<PortState>);

impl HalfOpen {
    fn new(shared: &Arc<PortState>) -> Self {
        shared.half_open.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(shared))
    }
}

impl Drop for HalfOpen {
    fn drop(&mut self) {
        self.0.half_open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts connection attempts until the endpoint closes, running each handshake in its own task.
pub(crate) async fn accept_all(
    listener: Listener,
    shared: Arc<PortState>,
    accepted_tx: async_channel::Sender<QuicConn>,
) {
    let options = &shared.options;
    while let Some(incoming) = listener.next().await {
        let half_open = shared.half_open.load(Ordering::Relaxed);
        if half_open >= options.refuse_above {
            listener.refuse(incoming);
            continue;
        }
        if half_open >= options.retry_above && !incoming.remote_address_validated() {
            // Require address validation. A peer with a spoofed address never receives the retry
            // token, so it cannot continue the handshake.
            listener.retry(incoming);
            continue;
        }
        let counted = HalfOpen::new(&shared);
        let (listener, accepted_tx) = (listener.clone(), accepted_tx.clone());
        shared.runtime.spawn(Box::pin(async move {
            if let Some(conn) = receive(&listener, incoming, &counted.0).await {
                // This fails only if the accepting side is gone, in which case the connection is
                // closed.
                accepted_tx.send(conn).await.ok();
            }
        }));
    }
}

async fn receive(listener: &Listener, incoming: Incoming, shared: &PortState) -> Option<QuicConn> {
    let addr = incoming.remote_address();
    let configs = shared.configs();
    let is_datanode = shared.identity.principal().role == Role::Datanode;
    let path = PathKind::to(
        addr,
        is_datanode && lane::is_marked_long(incoming.orig_dst_cid()),
    );
    let handshake = async {
        let connection = listener.accept(incoming, configs.server(path))?;
        connection.established().await?;
        let peer = match verified_peer(&connection) {
            Ok(peer) => peer,
            Err(reason) => {
                log(shared, addr, format_args!("rejected peer: {reason}"));
                connection.close(var_int(code::REFUSED), &reason);
                return Ok(None);
            }
        };
        let PortState { options, .. } = shared;
        let Some(version) = tls::version(&connection, options.formats) else {
            let supported = options.formats;
            let reason = format!(
                "{} does not support this node's {supported}; upgrade the older side",
                peer.principal
            );
            log(shared, addr, format_args!("rejected peer: {reason}"));
            connection.close(var_int(code::from_formats(supported)), "no common version");
            return Ok(None);
        };
        let is_node = !is_user(&peer.principal);
        let mut counted = None;
        if !is_node {
            let max_connections = options.user_connections;
            counted = shared
                .user_connections
                .admit(peer.principal.clone(), max_connections);
            if counted.is_none() {
                let reason = format!(
                    "{} already has {max_connections} connections to this node, the maximum allowed by cluster.user_connections",
                    peer.principal
                );
                log(shared, addr, format_args!("rejected peer: {reason}"));
                connection.close(var_int(code::CLOSED), &reason);
                return Ok(None);
            }
        }
        if is_node && options.node_streams > options.concurrent_streams {
            let streams = VarInt::from_u32(options.node_streams);
            connection.update(|proto| proto.set_max_concurrent_streams(Dir::Bi, streams));
        }
        greet(&connection).await?;
        let accepted_by = Arc::clone(&configs.credentials);
        let limit = Arc::clone(&shared.refusal_limit);
        let conn = NetworkConn::new(connection, peer, accepted_by, version, limit, counted);
        Ok(Some(shared.identity.connected(conn)))
    };
    match shared.until(shared.handshake_deadline(), handshake).await {
        Some(Ok(conn)) => conn,
        Some(Err(error)) => {
            let (_, reason) = classify(&error, NetErrorKind::Unreachable);
            log(shared, addr, format_args!("handshake failed: {reason}"));
            None
        }
        None => {
            log(shared, addr, "handshake timed out");
            None
        }
    }
}

/// Logs why a peer could not connect. Any host can trigger these lines, so they are rate-limited.
fn log(shared: &PortState, addr: SocketAddr, reason: impl Display) {
    if let Some(suppressed) = shared.handshake_log_limit.admit(uptime()) {
        tracing::warn!(%addr, "{reason}{suppressed}");
    }
}

async fn greet(connection: &Connection) -> Result<(), ConnectionError> {
    let greeting = connection.open(Dir::Uni).await?;
    // The write fails only if the connection has ended, which the next operation on it will report.
    connection.update(|proto| proto.send_stream(greeting).write(&[GREETING]).ok());
    connection.finish(greeting);
    Ok(())
}
