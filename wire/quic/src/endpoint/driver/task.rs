//! The endpoint task. Each time it is polled (a "turn"), it sends datagrams, receives datagrams and
//! fires timers, each within a budget.

use super::connection::{ConnectionState, SharedConnection};
use super::socket::{Receiver, Sender, respond};
use super::table::{ConnectionTable, SharedEndpoint};
use quinn::AsyncTimer;
use quinn_proto::{
    ConnectionError, ConnectionEvent, ConnectionHandle, DatagramEvent, TransportError,
    TransportErrorCode,
};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// The number of batches that one connection may send before yielding to the next.
const BATCHES_PER_CONNECTION: usize = 4;
/// The number of bytes that may be sent before yielding to the thread's other tasks.
const SEND_BYTES_PER_TURN: usize = 960 << 10;
/// Serving a connection counts as at least this many bytes. A turn can then answer as many
/// heartbeats as it can receive.
const SERVE_COST_BYTES: usize = SEND_BYTES_PER_TURN / 128;
/// The timers of connections that were opened together also expire together.
const TIMERS_PER_TURN: usize = 128;

/// The maximum number of receive calls, and of bytes received, per turn. Everything received in one
/// turn is covered by a single acknowledgment. This reduces ACK traffic as much as QUIC's ACK
/// frequency extension would.
const RECEIVES_PER_TURN: usize = 32;
const RECEIVE_BYTES_PER_TURN: usize = 512 << 10;
/// A datagram for a handshake counts as this many bytes, because it can require checking signatures.
const HANDSHAKE_COST_BYTES: usize = 16 << 10;

struct Task {
    endpoint: Arc<SharedEndpoint>,
    receiver: Receiver,
    /// Consecutive datagrams for one connection, which are delivered together.
    events: Vec<ConnectionEvent>,
    sender: Sender,
    timers: BTreeSet<(Instant, ConnectionHandle)>,
    /// The runtime timer and its deadline.
    alarm: Option<(Instant, Pin<Box<dyn AsyncTimer>>)>,
}

/// Drives the endpoint until its handle and all its connections are gone, or until the socket
/// fails.
pub(super) fn run(endpoint: &Arc<SharedEndpoint>) -> impl Future<Output = ()> + use<> {
    let mut task = Task {
        endpoint: Arc::clone(endpoint),
        receiver: Receiver::new(Arc::clone(&endpoint.socket)),
        sender: Sender::new(Arc::clone(&endpoint.socket)),
        events: Vec::new(),
        timers: BTreeSet::new(),
        alarm: None,
    };
    async move {
        if let Err(error) = poll_fn(|cx| task.turn(cx)).await {
            tracing::error!("the QUIC endpoint stopped because its socket failed: {error}");
        }
    }
}

impl Task {
    fn turn(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let endpoint = Arc::clone(&self.endpoint);
        let table = &mut *endpoint.table.lock();
        endpoint.run_queue.begin_turn();
        // Send before receiving. Other tasks then get to run between this receive and the next
        // send, so acknowledgments can piggyback on their responses.
        let can_send = self.send(cx, table)?.is_ready();
        let has_more = self.receive(cx, table)?.is_ready();
        table.is_backlogged = has_more;
        let now = endpoint.runtime.now();
        self.fire_timers(now, table);
        if table.is_flush_awaited && can_send && endpoint.run_queue.is_empty() {
            table.is_flush_awaited = false;
            endpoint.progressed.notify_waiters();
        }
        if table.is_orphaned && table.connections.is_empty() {
            return Poll::Ready(Ok(()));
        }
        if self.poll_alarm(now, cx).is_ready() || has_more {
            cx.waker().wake_by_ref();
        } else {
            endpoint.run_queue.end_turn(cx.waker(), can_send);
        }
        Poll::Pending
    }

    /// Receives datagrams up to the turn's budget. Returns `Pending` once the socket is empty.
    fn receive(
        &mut self,
        cx: &mut Context<'_>,
        table: &mut ConnectionTable,
    ) -> Poll<io::Result<()>> {
        let mut bytes = 0;
        for _ in 0..RECEIVES_PER_TURN {
            bytes += ready!(self.receive_once(cx, table))?;
            if bytes >= RECEIVE_BYTES_PER_TURN {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Makes one receive call, and returns its cost in bytes.
    fn receive_once(
        &mut self,
        cx: &mut Context<'_>,
        table: &mut ConnectionTable,
    ) -> Poll<io::Result<usize>> {
        let endpoint = &*self.endpoint;
        let (mut now, mut response) = (None, Vec::new());
        let (events, mut current, mut handshakes) = (&mut self.events, None, 0);
        let received = self.receiver.poll_receive(cx, |meta, ecn, datagram| {
            let now = *now.get_or_insert_with(|| endpoint.runtime.now());
            response.clear();
            match table
                .proto
                .handle(now, meta.addr, meta.dst_ip, ecn, datagram, &mut response)
            {
                Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                    if let Some(previous) = current.replace(handle).filter(|it| *it != handle) {
                        handshakes += deliver(&table.connections[&previous], events);
                    }
                    events.push(event);
                }
                Some(DatagramEvent::NewConnection(attempt)) if table.is_closed => {
                    table.refuse(attempt, &*endpoint.socket);
                }
                Some(DatagramEvent::NewConnection(attempt)) => {
                    table.attempts.push_back((attempt, now));
                    endpoint.attempts_changed.notify_waiters();
                }
                Some(DatagramEvent::Response(transmit)) => {
                    respond(&*endpoint.socket, &transmit, &response);
                }
                None => {}
            }
        });
        if let Some(handle) = current {
            handshakes += deliver(&table.connections[&handle], events);
        }
        received.map_ok(|bytes| bytes + handshakes * HANDSHAKE_COST_BYTES)
    }

    fn fire_timers(&mut self, now: Instant, table: &ConnectionTable) {
        let mut budget = TIMERS_PER_TURN;
        while let Some(&(deadline, handle)) = self.timers.first()
            && deadline <= now
            && budget > 0
        {
            budget -= 1;
            self.timers.pop_first();
            let Some(connection) = table.connections.get(&handle) else {
                continue;
            };
            let state = &mut *connection.lock();
            state.timer = None;
            state.proto.handle_timeout(now);
            connection.dispatch_events(state);
            connection.schedule(state);
        }
    }

    /// Sends data for queued connections. Returns `Pending` if the socket is full.
    fn send(&mut self, cx: &mut Context<'_>, table: &mut ConnectionTable) -> Poll<io::Result<()>> {
        let mut budget = SEND_BYTES_PER_TURN;
        while self.sender.poll_flush(cx)?.is_ready() {
            let next = (budget > 0).then(|| self.endpoint.run_queue.pop());
            let Some(handle) = next.flatten() else {
                return Poll::Ready(Ok(()));
            };
            // The connection may have drained since it was queued.
            if let Some(connection) = table.connections.get(&handle).cloned() {
                let bytes = self.serve(cx, table, handle, &connection)?;
                budget = budget.saturating_sub(bytes.max(SERVE_COST_BYTES));
            }
        }
        Poll::Pending
    }

    /// Sends one connection's pending data and sets its timer. Returns the number of bytes sent.
    fn serve(
        &mut self,
        cx: &mut Context<'_>,
        table: &mut ConnectionTable,
        handle: ConnectionHandle,
        connection: &SharedConnection,
    ) -> io::Result<usize> {
        let (mut batches, mut bytes) = (0, 0);
        let mut now = self.endpoint.runtime.now();
        loop {
            let mut state = connection.lock();
            while let Some(event) = state.proto.poll_endpoint_events() {
                if event.is_drained() {
                    table.connections.remove(&handle);
                    self.endpoint.progressed.notify_waiters();
                }
                if let Some(event) = table.proto.handle_event(handle, event) {
                    state.proto.handle_event(event);
                }
            }
            let ConnectionState { proto, large, .. } = &mut *state;
            match large.as_ref().and_then(|it| it.incoming()) {
                Some(token) if proto.is_drained() => self.receiver.reassembler.forget(token),
                Some(token) if batches == 0 => self.receiver.reassembler.admit(token),
                _ => {}
            }
            let batch = self.sender.fill(now, proto, large.as_deref_mut());
            if state.proto.is_drained()
                && table.connections.contains_key(&handle)
                && batch.is_none()
            {
                // The connection drained during this send. Loop again to notify the endpoint.
                continue;
            }
            let Some(batch) = batch else {
                state.is_queued = false;
                connection.dispatch_events(&mut state);
                self.set_timer(handle, &mut state);
                return Ok(bytes);
            };
            // Release the lock, so that writers on other threads do not wait for the system call.
            drop(state);
            batches += 1;
            bytes += batch.bytes;
            if self.sender.poll_flush(cx)?.is_pending() || batches == BATCHES_PER_CONNECTION {
                self.set_timer(handle, &mut connection.lock());
                self.endpoint.run_queue.push(handle);
                return Ok(bytes);
            }
            // A short batch may have emptied the pacer. The time that it took to send would earn
            // credit for another packet or two, and so on, in a trickle of tiny system calls.
            if batch.is_full {
                now = self.endpoint.runtime.now();
            }
        }
    }

    fn set_timer(&mut self, handle: ConnectionHandle, state: &mut ConnectionState) {
        let next_deadline = state
            .proto
            .poll_timeout()
            .filter(|_| !state.proto.is_drained());
        // If the existing timer fires earlier than necessary, leave it alone. Nearly every packet
        // postpones the deadline, and an early wakeup is cheaper than updating the timer each time.
        if let (Some(current), Some(next_deadline)) = (state.timer, next_deadline)
            && current <= next_deadline
        {
            return;
        }
        if let Some(current) = std::mem::replace(&mut state.timer, next_deadline) {
            self.timers.remove(&(current, handle));
        }
        self.timers
            .extend(next_deadline.map(|next_deadline| (next_deadline, handle)));
    }

    /// Returns `Ready` if a timer may have expired.
    fn poll_alarm(&mut self, now: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let Some(&(first, _)) = self.timers.first() else {
            return Poll::Pending;
        };
        let runtime = &self.endpoint.runtime;
        // Check the clock directly first. The runtime's timers round up to whole milliseconds,
        // which would slow down pacing.
        if first <= now {
            return Poll::Ready(());
        }
        let (deadline, alarm) = self
            .alarm
            .get_or_insert_with(|| (first, runtime.new_timer(first)));
        if first < *deadline {
            *deadline = first;
            alarm.as_mut().reset(first);
        }
        alarm.as_mut().poll(cx).map(|()| self.alarm = None)
    }
}

/// Passes datagrams to their connection. Returns how many of them belong to a handshake.
fn deliver(connection: &SharedConnection, events: &mut Vec<ConnectionEvent>) -> usize {
    let state = &mut *connection.lock();
    let mut handshakes = 0;
    for event in events.drain(..) {
        handshakes += usize::from(state.proto.is_handshaking());
        // Do not pass events to a drained connection. The endpoint has already been told to remove
        // it, so if a malformed packet revived it, its timer would outlive its table entry.
        if !state.proto.is_drained() {
            state.proto.handle_event(event);
        }
    }
    connection.dispatch_events(state);
    connection.schedule(state);
    handshakes
}

impl Drop for Task {
    /// Fails all connections and wakes all waiters, since nothing more can be sent.
    fn drop(&mut self) {
        let table = &mut *self.endpoint.table.lock();
        table.is_closed = true;
        table.is_flush_awaited = false;
        let reason = ConnectionError::TransportError(TransportError {
            code: TransportErrorCode::INTERNAL_ERROR,
            frame: None,
            reason: "the endpoint has stopped".into(),
        });
        for connection in std::mem::take(&mut table.connections).into_values() {
            connection.terminate(&mut connection.lock(), reason.clone());
        }
        while let Some((attempt, _)) = table.attempts.pop_front() {
            table.proto.ignore(attempt);
        }
        self.endpoint.attempts_changed.notify_waiters();
        self.endpoint.progressed.notify_waiters();
    }
}
