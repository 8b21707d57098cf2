//! The listener, which handles the hand-shakes of many peers concurrently.

use crate::code;
use crate::conn::{QuicConn, classify, var_int};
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
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::Poll;

/// Counts one unfinished hand-shake.
pub(crate) struct HalfOpen(Arc<Shared>);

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

/// A peer that is admitted to its hand-shake.
pub(crate) struct Admitted {
    incoming: Incoming,
    counted: HalfOpen,
}

/// The queue of the hand-shakes that one thread is to do.
pub(crate) type Lane = async_channel::Sender<Admitted>;

/// Admits hand-shakes and distributes them over the lanes, until the endpoint closes or `gone` does.
pub(crate) async fn accept_all(
    endpoint: Endpoint,
    shared: Arc<Shared>,
    gone: async_channel::Receiver<Infallible>,
) {
    let options = &shared.options;
    let mut turn: usize = 0;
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
        let mut lanes = shared.lanes.lock().unwrap_or_else(PoisonError::into_inner);
        lanes.retain(|lane| !lane.is_closed());
        if lanes.is_empty() {
            incoming.refuse();
            continue;
        }
        let lane = &lanes[lane_for(turn, lanes.len())];
        turn = turn.wrapping_add(1);
        // Each lane has room for all hand-shakes that may be unfinished.
        drop(lane.try_send(Admitted { incoming, counted }));
    }
}

/// Which of so many `lanes` gets the connection with this number. The first one also receives the datagrams of all, which is about
/// a seventh of all lanes' work. So the others take turns, and it gets one connection after as many rounds as they are: half of all
/// with two lanes, a fifth with three, a tenth with four.
fn lane_for(number: usize, lanes: usize) -> usize {
    let others = lanes - 1;
    match number % (others * others + 1) {
        0 => 0,
        turn => 1 + turn % others,
    }
}

/// Does the hand-shakes of one lane, each in a task of its own on this thread, until nobody accepts connections here
/// any more.
pub(crate) async fn shake_hands(
    shared: Arc<Shared>,
    admitted: async_channel::Receiver<Admitted>,
    accepting: async_channel::Sender<QuicConn>,
) {
    while let Ok(Admitted { incoming, counted }) = admitted.recv().await {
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
        let conn = QuicConn::new(connection, peer, accepted_by, version, limit, counted);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lane_that_receives_for_all_gets_fewer_connections() {
        let shares = |lanes| {
            let mut counts = vec![0; lanes];
            (0..100).for_each(|number| counts[lane_for(number, lanes)] += 1);
            counts
        };
        assert_eq!(shares(1), [100]);
        assert_eq!(shares(2), [50, 50]);
        assert_eq!(shares(3), [20, 40, 40]);
        assert_eq!(shares(4), [10, 30, 30, 30]);
    }
}
