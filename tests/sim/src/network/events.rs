//! Handles network events: deliveries, flow control credit, connection closes and idle timeouts.

use super::pipe::Item;
use super::state::{ConnKey, NetEvent, NetState, StreamKey};
use crate::node::{NodeId, Status};
use crate::trace::Tag;
use crate::world::{Fire, WorldState, nanos};
use hadal_env::{NetError, NetErrorKind};
use std::task::Waker;
use std::time::Duration;

/// How long TCP keeps sending new data without acknowledgments. After a tail loss probe and a
/// retransmission timeout, Linux only repeats the oldest segment.
const TCP_STALL_DELAY: Duration = Duration::from_millis(500);

/// Wakes all tasks in the list and clears it.
pub(super) fn wake_all(wakers: &mut Vec<Waker>) {
    for waker in wakers.drain(..) {
        waker.wake();
    }
}

/// Adds a waker to the list unless its task is already there.
pub(super) fn register_waker(list: &mut Vec<Waker>, waker: &Waker) {
    if !list.iter().any(|other| other.will_wake(waker)) {
        list.push(waker.clone());
    }
}

/// Sends an item. Items on the same pipe arrive in order.
pub(super) fn send(
    shared: &WorldState,
    net: &mut NetState,
    conn: ConnKey,
    stream: StreamKey,
    side: usize,
    item: Item,
) {
    let now = shared.now.get();
    let Some(state) = net.conn(conn) else { return };
    let (from, to) = (state.sides[side].node, state.sides[1 - side].node);
    let delay = net.delay(from, to, item.len());
    net.counters.messages += 1;
    net.counters.bytes += item.len() as u64;
    let Some(pipe) = net.pipe(conn, stream, side) else {
        return;
    };
    if let Some(at) = pipe.push(now + delay, item) {
        shared.arm(at, Fire::Net(NetEvent::Deliver { conn, stream, side }));
    }
}

/// Handles an event.
pub(crate) fn handle_event(shared: &WorldState, event: NetEvent) {
    let mut net = shared.net.borrow_mut();
    match event {
        NetEvent::Deliver { conn, stream, side } => deliver(shared, &mut net, conn, stream, side),
        NetEvent::Credit {
            conn,
            stream,
            side,
            bytes,
        } => {
            let Some(state) = net.conn(conn) else { return };
            let (from, to) = (state.sides[1 - side].node, state.sides[side].node);
            let cut = net.is_cut(from, to);
            let Some(pipe) = net.pipe(conn, stream, side) else {
                return;
            };
            if cut {
                pipe.held_credit += bytes;
            } else {
                pipe.credit(bytes);
            }
        }
        NetEvent::Stop {
            conn,
            stream,
            side,
            code,
        } => {
            let Some(pipe) = net.pipe(conn, stream, side) else {
                return;
            };
            pipe.stopped.get_or_insert(code);
            pipe.wake_writer();
        }
        NetEvent::Close { conn, side, error } => {
            let Some(state) = net.conn(conn) else { return };
            let (from, to) = (state.sides[1 - side].node, state.sides[side].node);
            // TCP's FIN cannot overtake data that is waiting for acknowledgments.
            let mut streams = state.streams.iter().flat_map(|slot| &slot.stream);
            let is_stuck = state.is_tcp && streams.any(|it| it.pipes[1 - side].stalled);
            // A lost close message is not retransmitted. The peer finds out when its idle timeout
            // expires.
            if !is_stuck && !net.is_cut(from, to) {
                end_side(shared, &mut net, conn, side, error);
            }
        }
        NetEvent::Idle { conn, side, since } => {
            let Some(state) = net.conn(conn) else { return };
            if state.sides[side].silent_since == Some(since) {
                mark_lost(shared, &mut net, conn, side, "idle timeout");
            }
        }
        NetEvent::Unknown { conn, side } => {
            let Some(state) = net.conn(conn) else { return };
            let (from, to) = (state.sides[1 - side].node, state.sides[side].node);
            if !net.is_cut(from, to) {
                mark_lost(shared, &mut net, conn, side, "reset by the peer's host");
            }
        }
        NetEvent::Refused { conn, side } => {
            let message = "the certificate was revoked or has expired";
            let refused = NetError::new(NetErrorKind::Untrusted, message);
            end_side(shared, &mut net, conn, side, refused);
            let verifier_error = NetError::new(NetErrorKind::Closed, message);
            end_side(shared, &mut net, conn, 1 - side, verifier_error);
        }
    }
}

fn mark_lost(shared: &WorldState, net: &mut NetState, conn: ConnKey, side: usize, reason: &str) {
    let Some(state) = net.conn(conn) else { return };
    if state.sides[side].ended.is_none() {
        let detail = format!("{}: {reason}", state.sides[1 - side].principal);
        net.counters.lost += 1;
        end_side(
            shared,
            net,
            conn,
            side,
            NetError::new(NetErrorKind::Lost, detail),
        );
    }
}

fn deliver(shared: &WorldState, net: &mut NetState, conn: ConnKey, stream: StreamKey, side: usize) {
    let now = shared.now.get();
    let Some(state) = net.conn(conn) else { return };
    let (from, to) = (state.sides[side].node, state.sides[1 - side].node);
    let receiver_ended = state.sides[1 - side].ended.is_some();
    let loses_acks = state.is_tcp && net.is_cut(to, from);
    let cut = net.is_cut(from, to);
    let Some(state) = net.conn(conn) else { return };
    let Some(pipe) = state.stream(stream).map(|stream| &mut stream.pipes[side]) else {
        return;
    };
    pipe.scheduled = false;
    if receiver_ended {
        return;
    }
    let has_timed_out =
        loses_acks && now - *pipe.unacknowledged_since.get_or_insert(now) > nanos(TCP_STALL_DELAY);
    if cut || has_timed_out {
        pipe.stalled = true;
        net.counters.stalls += 1;
        return;
    }
    let (bytes, next) = pipe.arrive(now);
    pipe.wake_reader();
    if let Some(next) = next {
        shared.arm(next, Fire::Net(NetEvent::Deliver { conn, stream, side }));
    }
    shared.note(
        Tag::Message,
        u64::from(from.0) << 32 | u64::from(to.0),
        (u64::from(stream.index) << 32) ^ bytes as u64,
        || {
            format!(
                "{from:?} to {to:?}: {bytes} bytes on stream {}",
                stream.index
            )
        },
    );
    // The peer learns about a stream when the stream's first frame arrives. At that point, it also
    // learns about all streams opened earlier.
    if state
        .stream(stream)
        .is_some_and(|stream| stream.opener == side)
        && state.sides[side].unannounced.contains(&stream)
    {
        while let Some(announced) = state.sides[side].unannounced.pop_front() {
            state.sides[1 - side].accept.push_back(announced);
            if announced == stream {
                break;
            }
        }
        wake_all(&mut state.sides[1 - side].waiting);
    }
}

/// Ends one side of a connection.
pub(super) fn end_side(
    shared: &WorldState,
    net: &mut NetState,
    key: ConnKey,
    side: usize,
    error: NetError,
) {
    let Some(conn) = net.conn(key) else { return };
    if conn.sides[side].ended.is_some() {
        return;
    }
    conn.sides[side].ended = Some(error);
    wake_all(&mut conn.sides[side].waiting);
    for slot in &mut conn.streams {
        if let Some(stream) = &mut slot.stream {
            stream.pipes[side].wake_writer();
            stream.pipes[1 - side].wake_reader();
        }
    }
    update_idle_timers(shared, net, key);
}

/// The maximum delay before a connection with an expired certificate is closed. Nodes close such
/// connections at staggered times, so that no peer loses all of its connections at once.
pub(crate) const MAX_EXPIRY_CLOSE_DELAY: Duration = Duration::from_secs(3);

/// Closes every connection where one side no longer accepts the other's certificate. The rejected
/// node can reconnect once it has a new certificate.
pub(crate) fn close_untrusted_connections(shared: &WorldState) {
    let mut net = shared.net.borrow_mut();
    if net.revoked.is_empty() && net.certificates.is_empty() {
        return;
    }
    for conn in net.keys() {
        let Some(state) = net.conn(conn).filter(|state| !state.is_tcp) else {
            continue;
        };
        let [one, other] = &state.sides;
        let (one, other) = ((one.node, one.valid_until), (other.node, other.valid_until));
        for (side, (node, valid_until), (verifier, _)) in [(0, one, other), (1, other, one)] {
            let delay = if net.revoked.contains(&node) {
                0
            } else if valid_until <= shared.wall_ms(verifier) {
                net.rng.below(nanos(MAX_EXPIRY_CLOSE_DELAY))
            } else {
                continue;
            };
            shared.arm_in(delay, Fire::Net(NetEvent::Refused { conn, side }));
        }
    }
}

/// Closes one side of a connection and notifies the peer.
pub(super) fn close(
    shared: &WorldState,
    net: &mut NetState,
    key: ConnKey,
    side: usize,
    message: &str,
) {
    let Some(conn) = net.conn(key) else { return };
    if conn.sides[side].ended.is_some() {
        return;
    }
    let (from, to) = (conn.sides[side].node, conn.sides[1 - side].node);
    let (local, remote) = (
        conn.sides[side].principal.clone(),
        conn.sides[1 - side].principal.clone(),
    );
    let in_flight = conn
        .streams
        .iter()
        .filter(|_| conn.is_tcp)
        .flat_map(|slot| &slot.stream);
    let delivered = in_flight
        .map(|stream| stream.pipes[side].last_at)
        .max()
        .unwrap_or(0);
    let delay = delivered.saturating_sub(shared.now.get()) + net.delay(from, to, 0);
    end_side(
        shared,
        net,
        key,
        side,
        NetError::new(
            NetErrorKind::Closed,
            format!("{remote}: closed by this side: {message}"),
        ),
    );
    let error = NetError::new(
        NetErrorKind::Closed,
        format!("{local}: closed by the peer: {message}"),
    );
    shared.arm_in(
        delay,
        Fire::Net(NetEvent::Close {
            conn: key,
            side: 1 - side,
            error,
        }),
    );
}

/// Starts or stops the idle timer on each side of a connection, depending on whether packets from
/// the peer can reach that side.
fn update_idle_timers(shared: &WorldState, net: &mut NetState, key: ConnKey) {
    let now = shared.now.get();
    if !net.config.drops_silent_tcp && net.conn(key).is_some_and(|conn| conn.is_tcp) {
        return;
    }
    let idle = net.config.idle_timeout_ms * 1_000_000;
    for side in 0..2 {
        let Some(conn) = net.conn(key) else { return };
        let (me, peer) = (&conn.sides[side], &conn.sides[1 - side]);
        if me.ended.is_some() {
            continue;
        }
        let (to, from, incarnation, peer_ended) =
            (me.node, peer.node, peer.incarnation, peer.ended.is_some());
        let peer_is_sending = !peer_ended && {
            let nodes = shared.nodes.borrow();
            let peer = &nodes[from.index()];
            peer.incarnation == incarnation && peer.status == Status::Up
        };
        let is_receiving = peer_is_sending && !net.is_cut(from, to);
        let Some(conn) = net.conn(key) else { return };
        let me = &mut conn.sides[side];
        if is_receiving {
            me.silent_since = None;
        } else if me.silent_since.is_none() {
            me.silent_since = Some(now);
            shared.arm(
                now + idle,
                Fire::Net(NetEvent::Idle {
                    conn: key,
                    side,
                    since: now,
                }),
            );
        }
    }
}

/// Updates the idle timers of all connections after a link or node changes state.
pub(crate) fn update_all_idle_timers(shared: &WorldState) {
    let mut net = shared.net.borrow_mut();
    for key in net.keys() {
        update_idle_timers(shared, &mut net, key);
    }
}

/// Resends held-back messages after links have been repaired.
pub(super) fn links_healed(shared: &WorldState) {
    {
        let mut net = shared.net.borrow_mut();
        for key in net.keys() {
            let mut to_resend = Vec::new();
            for side in 0..2 {
                let Some(conn) = net.conn(key) else { continue };
                let (from, to) = (conn.sides[side].node, conn.sides[1 - side].node);
                let (cut, reverse_cut) = (net.is_cut(from, to), net.is_cut(to, from));
                let Some(conn) = net.conn(key) else { continue };
                for (index, slot) in conn.streams.iter_mut().enumerate() {
                    let Some(stream) = &mut slot.stream else {
                        continue;
                    };
                    let pipe = &mut stream.pipes[side];
                    if !reverse_cut {
                        pipe.unacknowledged_since = None;
                    }
                    if !reverse_cut && pipe.held_credit > 0 {
                        let held_bytes = std::mem::take(&mut pipe.held_credit);
                        pipe.credit(held_bytes);
                    }
                    if pipe.stalled && !cut {
                        pipe.stalled = false;
                        pipe.scheduled = true;
                        to_resend.push((
                            StreamKey {
                                index: index as u32,
                                generation: slot.generation,
                            },
                            side,
                        ));
                    }
                }
            }
            for (stream, side) in to_resend {
                let wait = net.rng.range(1_000_000, 300_000_000);
                shared.arm_in(
                    wait,
                    Fire::Net(NetEvent::Deliver {
                        conn: key,
                        stream,
                        side,
                    }),
                );
            }
        }
    }
    update_all_idle_timers(shared);
}

/// Handles a process exit. The seed decides whether peers notice immediately (the host resets their
/// connections) or only after the idle timeout.
pub(crate) fn node_ended(shared: &WorldState, node: NodeId) {
    {
        let mut net = shared.net.borrow_mut();
        for endpoint in &mut net.endpoints {
            if endpoint.node == node {
                endpoint.accept.clear();
                endpoint.tcp_backlog = None;
                endpoint.waiting.clear();
            }
        }
        let reset_immediately = net.rng.chance(1, 2);
        for key in net.keys() {
            for side in 0..2 {
                let Some(conn) = net.conn(key) else { continue };
                if conn.sides[side].node != node || conn.sides[side].released {
                    continue;
                }
                conn.sides[side].released = true;
                conn.sides[side].ended.get_or_insert_with(|| {
                    NetError::new(NetErrorKind::Closed, "the process exited")
                });
                conn.sides[side].waiting.clear();
                if reset_immediately {
                    let delay = net.rng.range(100_000, 5_000_000);
                    shared.arm_in(
                        delay,
                        Fire::Net(NetEvent::Unknown {
                            conn: key,
                            side: 1 - side,
                        }),
                    );
                }
            }
            net.remove_if_released(key);
        }
    }
    update_all_idle_timers(shared);
}

/// Handles a process start. The new process does not know the old connections, so it resets them.
pub(crate) fn node_started(shared: &WorldState, node: NodeId) {
    let mut net = shared.net.borrow_mut();
    net.powered_off.retain(|it| *it != node);
    for key in net.keys() {
        for side in 0..2 {
            let Some(conn) = net.conn(key) else { continue };
            if conn.sides[1 - side].node == node
                && conn.sides[1 - side].released
                && conn.sides[side].ended.is_none()
            {
                let delay = net.rng.range(1_000_000, 1_000_000_000);
                shared.arm_in(delay, Fire::Net(NetEvent::Unknown { conn: key, side }));
            }
        }
    }
}
