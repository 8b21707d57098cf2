//! The listener, which handles the handshakes of many peers concurrently.

use crate::certificates::tls;
use crate::endpoint::conn::{NetworkConn, classify, is_user, var_int};
use crate::endpoint::driver::{Connection, Listener};
use crate::endpoint::lane;
use crate::endpoint::options::PathKind;
use crate::endpoint::route::QuicConn;
use crate::endpoint::transport::{ACCEPTS_LARGE_PACKETS, GREETING, PortState, verified_peer};
use crate::streams::code;
use crate::streams::relay::yield_now;
use hadal_env::{NetErrorKind, uptime};
use hadal_types::Role;
use quinn::{ConnectionError, Dir};
use quinn_proto::Incoming;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How many attempts are handled before the thread's other tasks run. Each can take a key exchange
/// and a signature, so thousands at once would stall the established connections.
const ATTEMPTS_PER_TURN: usize = 16;

/// Accepts connection attempts until the endpoint closes, running each handshake in its own task.
pub(crate) async fn accept_all(
    listener: Listener,
    shared: Arc<PortState>,
    accepted_tx: async_channel::Sender<QuicConn>,
) {
    let options = &shared.options;
    // A dialer last resends its attempt after 70% of the timeout, and still needs time to finish.
    let max_wait = Duration::from_millis(options.handshake_timeout_ms.into()) / 6;
    let mut handled = 0;
    while let Some((incoming, arrived)) = listener.next().await {
        let (addr, handshakes) = (incoming.remote_address(), &shared.handshakes);
        let queued = listener.queued();
        if queued + 1 == handshakes.max() {
            handshakes.record_hit("ignoring new connections");
            shared.overloads.fetch_add(1, Ordering::Relaxed);
        }
        if queued >= ATTEMPTS_PER_TURN && shared.runtime.now() > arrived + max_wait {
            // Under overload, spend CPU time only on handshakes that can still finish in time.
            shared.overloads.fetch_add(1, Ordering::Relaxed);
            log(
                &shared,
                addr,
                "postponed a handshake, because this thread is overloaded",
            );
            listener.ignore(incoming);
            continue;
        }
        if handshakes.used() >= options.retry_above.min(handshakes.max() / 2)
            && !incoming.remote_address_validated()
        {
            // Require address validation. A peer with a spoofed address never receives the retry
            // token, so it cannot continue the handshake.
            listener.retry(incoming);
        } else if let Some(permit) = handshakes.try_acquire(addr) {
            let (listener, accepted_tx) = (listener.clone(), accepted_tx.clone());
            let port = Arc::clone(&shared);
            shared.runtime.spawn(Box::pin(async move {
                if let Some(conn) = receive(&listener, incoming, &port).await {
                    // This fails only if the accepting side is gone, in which case the connection
                    // is closed.
                    accepted_tx.send(conn).await.ok();
                }
                drop(permit);
            }));
        } else {
            listener.refuse(incoming);
        }
        handled += 1;
        // Emptying the socket comes first. A queue there delays every connection, and once it is
        // long enough, every handshake times out after its CPU time has been spent.
        if handled == ATTEMPTS_PER_TURN || listener.is_backlogged() {
            handled = 0;
            yield_now().await;
        }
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
    let is_offered = lane::offers_large_packets(incoming.orig_dst_cid());
    let (transport, large) =
        shared
            .options
            .transport(path, || (shared.route_payload)(addr), true, is_offered);
    let accepts_large = large.is_some();
    let handshake = async {
        let connection = listener.accept(incoming, configs.server(transport), large)?;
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
        // A gateway carries the streams of many users, so it gets a node's limits.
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
                let limit = &shared.user_connection_limit;
                limit.record_hit(format_args!("refused {} at {addr}", peer.principal));
                connection.close(var_int(code::CLOSED), &reason);
                return Ok(None);
            }
        }
        let node_streams = if is_node { options.node_streams } else { 0 };
        connection.allow_streams(options.concurrent_streams.max(node_streams));
        let counted = counted.map(|counted| (counted, shared.user_stream_limit.clone()));
        greet(&connection, accepts_large).await?;
        let accepted_by = Arc::clone(&configs.credentials);
        let limit = Arc::clone(&shared.refusal_limit);
        let conn = NetworkConn::new(connection, peer, accepted_by, version, limit, counted, path);
        Ok(Some(shared.identity.connected(conn)))
    };
    let (kind, reason) = match shared.until(shared.handshake_deadline(), handshake).await {
        Some(Ok(conn)) => return conn,
        Some(Err(error)) => classify(&error, NetErrorKind::Unreachable),
        None => (NetErrorKind::Unreachable, "timed out".into()),
    };
    // A client dials several nodes at once, and may exit as soon as one of them has answered.
    if !matches!(kind, NetErrorKind::Closed | NetErrorKind::Unreachable) {
        log(shared, addr, format_args!("handshake failed: {reason}"));
    } else if let Some(suppressed) = shared.handshake_log_limit.admit(uptime()) {
        tracing::info!(%addr, "the peer did not finish its handshake: {reason}{suppressed}");
    }
    None
}

/// Logs why a peer could not connect. Any host can trigger these lines, so they are rate-limited.
fn log(shared: &PortState, addr: SocketAddr, reason: impl Display) {
    if let Some(suppressed) = shared.handshake_log_limit.admit(uptime()) {
        tracing::warn!(%addr, "{reason}{suppressed}");
    }
}

async fn greet(connection: &Connection, accepts_large: bool) -> Result<(), ConnectionError> {
    let greeting = connection.open(Dir::Uni).await?;
    let bytes: &[u8] = if accepts_large {
        connection.agree_on_large_packets();
        &[GREETING, ACCEPTS_LARGE_PACKETS]
    } else {
        &[GREETING]
    };
    // The write fails only if the connection has ended, which the next operation on it will report.
    connection.update(|proto| proto.send_stream(greeting).write(bytes).ok());
    connection.finish(greeting);
    Ok(())
}
