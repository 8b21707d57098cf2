//! A connection's handle, and the state that the handle shares with the endpoint task.

use super::run_queue::RunQueue;
use crate::endpoint::large_packets::LargePackets;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quinn::Runtime;
use quinn_proto::{
    self as proto, ConnectionError, ConnectionHandle, Dir, Event, FinishError, StreamEvent,
    StreamId, VarInt,
};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Instant;
use tokio::sync::Notify;

/// The factor by which a peer's stream limit grows once the peer uses half of it.
const STREAMS_GROWTH: u64 = 4;

/// The reason a stream no longer accepts data.
pub(crate) enum WriteError {
    /// The receiver stopped the stream with this code.
    Stopped(VarInt),
    /// This side has finished or reset the stream.
    Ended,
    ConnectionLost(ConnectionError),
}

/// The reason a stream no longer delivers data.
#[derive(Clone, Debug)]
pub(crate) enum ReadError {
    /// The sender reset the stream with this code.
    Reset(VarInt),
    /// This side stopped the stream with this code.
    Stopped(VarInt),
    ConnectionLost(ConnectionError),
}

/// The state shared between a connection's handle and the endpoint task.
pub(super) struct SharedConnection {
    handle: ConnectionHandle,
    state: Mutex<ConnectionState>,
    run_queue: Arc<RunQueue>,
    /// Notified when the handshake completes or the connection ends.
    phase_changed: Notify,
    /// Notified when a stream can be opened or accepted, or the connection ends.
    streams_changed: Notify,
}

pub(super) struct ConnectionState {
    pub(super) proto: proto::Connection,
    /// Present if `proto` is configured for large packets, even if the peer has declined them.
    pub(super) large: Option<Box<LargePackets>>,
    /// Whether the connection is in the run queue.
    pub(super) is_queued: bool,
    /// The connection's deadline in the endpoint's timer set. It may be earlier than necessary.
    pub(super) timer: Option<Instant>,
    is_established: bool,
    /// How far the peer's stream limit may grow.
    streams_max: u32,
    error: Option<ConnectionError>,
    readers: BTreeMap<StreamId, Waker>,
    writers: BTreeMap<StreamId, Waker>,
}

impl ConnectionState {
    /// Raises the peer's stream limit if it is getting close. The caller must then schedule the
    /// connection.
    fn grant_streams(&mut self) {
        let granted = self.proto.max_concurrent_streams(Dir::Bi);
        let max = u64::from(self.streams_max);
        if granted < max && 2 * self.proto.streams().remote_open_streams(Dir::Bi) >= granted {
            let next = STREAMS_GROWTH * granted;
            // quinn does not announce a small increase, so the last step must not be one.
            let next = if 2 * next > max { max } else { next };
            self.proto
                .set_max_concurrent_streams(Dir::Bi, VarInt::from_u32(next as u32));
        }
    }
}

impl SharedConnection {
    pub(super) fn lock(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock()
    }

    /// Queues the connection so that the endpoint task sends its pending data.
    pub(super) fn schedule(&self, state: &mut ConnectionState) {
        if !mem::replace(&mut state.is_queued, true) {
            self.run_queue.push(self.handle);
        }
    }

    /// Drains the connection's events and wakes the tasks waiting on them.
    pub(super) fn dispatch_events(&self, state: &mut ConnectionState) {
        let wake = |waker: Option<Waker>| waker.into_iter().for_each(Waker::wake);
        while let Some(event) = state.proto.poll() {
            match event {
                Event::Connected => {
                    state.is_established = true;
                    self.phase_changed.notify_waiters();
                }
                Event::ConnectionLost { reason } => self.terminate(state, reason),
                Event::Stream(StreamEvent::Readable { id }) => wake(state.readers.remove(&id)),
                Event::Stream(StreamEvent::Writable { id } | StreamEvent::Stopped { id, .. }) => {
                    wake(state.writers.remove(&id));
                }
                Event::Stream(StreamEvent::Opened { .. }) => {
                    state.grant_streams();
                    self.streams_changed.notify_waiters();
                }
                Event::Stream(StreamEvent::Available { .. }) => {
                    self.streams_changed.notify_waiters();
                }
                Event::Stream(StreamEvent::Finished { .. })
                | Event::HandshakeDataReady
                | Event::DatagramReceived
                | Event::DatagramsUnblocked => {}
            }
        }
    }

    /// Fails all pending and future operations. Only the first reason is kept.
    pub(super) fn terminate(&self, state: &mut ConnectionState, reason: ConnectionError) {
        state.error.get_or_insert(reason);
        let waiting = [mem::take(&mut state.readers), mem::take(&mut state.writers)];
        for (_, waker) in waiting.into_iter().flatten() {
            waker.wake();
        }
        self.phase_changed.notify_waiters();
        self.streams_changed.notify_waiters();
    }

    pub(super) fn close(&self, now: Instant, code: VarInt, reason: Bytes) {
        let state = &mut *self.lock();
        if state.error.is_none() {
            state.proto.close(now, code, reason);
            self.terminate(state, ConnectionError::LocallyClosed);
            self.schedule(state);
        }
    }
}

/// A connection handle. Dropping it closes the connection with code 0.
pub(crate) struct Connection {
    pub(super) shared: Arc<SharedConnection>,
    runtime: Arc<dyn Runtime>,
}

impl Connection {
    pub(super) fn new(
        handle: ConnectionHandle,
        proto: proto::Connection,
        large: Option<Box<LargePackets>>,
        run_queue: Arc<RunQueue>,
        runtime: Arc<dyn Runtime>,
    ) -> Self {
        let shared = Arc::new(SharedConnection {
            handle,
            state: Mutex::new(ConnectionState {
                proto,
                large,
                is_queued: false,
                timer: None,
                is_established: false,
                streams_max: 0,
                error: None,
                readers: BTreeMap::new(),
                writers: BTreeMap::new(),
            }),
            run_queue,
            phase_changed: Notify::new(),
            streams_changed: Notify::new(),
        });
        shared.schedule(&mut shared.lock());
        Self { shared, runtime }
    }

    /// Calls `read` with a reference to the connection's state machine.
    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&proto::Connection) -> T) -> T {
        read(&self.shared.lock().proto)
    }

    /// Updates the state machine and schedules any resulting transmissions.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut proto::Connection) -> T) -> T {
        let state = &mut *self.shared.lock();
        let result = change(&mut state.proto);
        self.shared.schedule(state);
        result
    }

    /// Allows large packets in both directions. The peer must have been authenticated.
    pub(crate) fn agree_on_large_packets(&self) {
        let state = &mut *self.shared.lock();
        if let Some(large) = &mut state.large {
            large.agree(&state.proto);
        }
        self.shared.schedule(state);
    }

    /// Returns the largest datagram known to reach the peer, in bytes. Packets may be larger.
    pub(crate) fn path_mtu(&self) -> u16 {
        let state = self.shared.lock();
        let segment_size = state.large.as_ref().and_then(|it| it.segment_size());
        segment_size.unwrap_or(state.proto.current_mtu())
    }

    /// Lets the peer's stream limit grow up to `max`.
    pub(crate) fn allow_streams(&self, max: u32) {
        let state = &mut *self.shared.lock();
        state.streams_max = max;
        state.grant_streams();
        self.shared.schedule(state);
    }

    /// Returns whether the peer must close a stream before it can open another.
    pub(crate) fn is_at_stream_limit(&self) -> bool {
        let state = &mut *self.shared.lock();
        state.proto.streams().remote_open_streams(Dir::Bi) >= state.streams_max.into()
    }

    async fn wait_for<T>(
        &self,
        change: &Notify,
        mut check: impl FnMut(&mut ConnectionState) -> Option<T>,
    ) -> T {
        loop {
            let changed = change.notified();
            if let Some(value) = check(&mut self.shared.lock()) {
                return value;
            }
            changed.await;
        }
    }

    /// Waits for the handshake to complete.
    pub(crate) async fn established(&self) -> Result<(), ConnectionError> {
        self.wait_for(&self.shared.phase_changed, |state| {
            let established = state.is_established.then_some(Ok(()));
            established.or_else(|| state.error.clone().map(Err))
        })
        .await
    }

    pub(crate) async fn closed(&self) -> ConnectionError {
        self.wait_for(&self.shared.phase_changed, |state| state.error.clone())
            .await
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.shared.lock().error.is_some()
    }

    pub(crate) fn close(&self, code: VarInt, reason: &str) {
        let reason = Bytes::copy_from_slice(reason.as_bytes());
        self.shared.close(self.runtime.now(), code, reason);
    }

    /// Opens a stream as soon as the peer's stream limit allows it.
    pub(crate) async fn open(&self, dir: Dir) -> Result<StreamId, ConnectionError> {
        self.wait_for(&self.shared.streams_changed, |state| match &state.error {
            Some(error) => Some(Err(error.clone())),
            None => state.proto.streams().open(dir).map(Ok),
        })
        .await
    }

    /// Accepts the next stream that the peer opened, even if the connection has since ended.
    pub(crate) async fn accept(&self, dir: Dir) -> Result<StreamId, ConnectionError> {
        self.wait_for(&self.shared.streams_changed, |state| {
            let Some(id) = state.proto.streams().accept(dir) else {
                return state.error.clone().map(Err);
            };
            self.shared.schedule(state);
            Some(Ok(id))
        })
        .await
    }

    /// Writes `chunks` to the stream, advancing the slice past the data that was accepted.
    pub(crate) fn poll_write(
        &self,
        cx: &mut Context<'_>,
        id: StreamId,
        chunks: &mut &mut [Bytes],
    ) -> Poll<Result<(), WriteError>> {
        let state = &mut *self.shared.lock();
        if let Some(error) = &state.error {
            return Poll::Ready(Err(WriteError::ConnectionLost(error.clone())));
        }
        while chunks.iter().any(|chunk| !chunk.is_empty()) {
            match state.proto.send_stream(id).write_chunks(chunks) {
                Ok(written) => *chunks = &mut mem::take(chunks)[written.chunks..],
                Err(proto::WriteError::Blocked) => {
                    state.writers.insert(id, cx.waker().clone());
                    return Poll::Pending;
                }
                Err(proto::WriteError::Stopped(code)) => {
                    return Poll::Ready(Err(WriteError::Stopped(code)));
                }
                Err(proto::WriteError::ClosedStream) => return Poll::Ready(Err(WriteError::Ended)),
            }
            self.shared.schedule(state);
        }
        Poll::Ready(Ok(()))
    }

    /// Closes the sending half after the data already written. Does nothing if it is already
    /// closed.
    pub(crate) fn finish(&self, id: StreamId) {
        let state = &mut *self.shared.lock();
        state.writers.remove(&id);
        let mut stream = state.proto.send_stream(id);
        // If the receiver has stopped the stream, finishing it is not enough. It has to be reset to
        // be freed.
        if let Err(FinishError::Stopped(code)) = stream.finish() {
            stream.reset(code).ok();
        }
        self.shared.schedule(state);
    }

    /// Aborts the sending half and discards undelivered data. Does nothing if it is already closed.
    pub(crate) fn reset(&self, id: StreamId, code: VarInt) {
        let state = &mut *self.shared.lock();
        state.writers.remove(&id);
        if state.proto.send_stream(id).reset(code).is_ok() {
            self.shared.schedule(state);
        }
    }

    /// Reads up to `max_bytes` from a stream into `pieces`. Returns the number of pieces filled, or
    /// `None` at the end of the stream. Data that arrived before the connection ended is still
    /// delivered.
    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        stream: &mut Inbound,
        mut max_bytes: usize,
        pieces: &mut [Bytes],
    ) -> Poll<Result<Option<usize>, ReadError>> {
        assert!(
            max_bytes > 0 && !pieces.is_empty(),
            "the read buffer must not be empty"
        );
        if let Some(end) = &stream.end {
            return Poll::Ready(end.clone().map(|()| None));
        }
        let state = &mut *self.shared.lock();
        let mut half = state.proto.recv_stream(stream.id);
        let mut chunks = half.read(true).expect("the stream has not ended");
        let mut count = 0;
        while count < pieces.len() && max_bytes > 0 && stream.end.is_none() {
            match chunks.next(max_bytes) {
                Ok(Some(chunk)) => {
                    max_bytes -= chunk.bytes.len();
                    pieces[count] = chunk.bytes;
                    count += 1;
                }
                Ok(None) => stream.end = Some(Ok(())),
                Err(proto::ReadError::Reset(code)) => {
                    stream.end = Some(Err(ReadError::Reset(code)))
                }
                Err(proto::ReadError::Blocked) => break,
            }
        }
        if chunks.finalize().should_transmit() {
            self.shared.schedule(state);
        }
        match (count, &stream.end, &state.error) {
            (1.., _, _) => Poll::Ready(Ok(Some(count))),
            (0, Some(end), _) => Poll::Ready(end.clone().map(|()| None)),
            (0, None, Some(error)) => Poll::Ready(Err(ReadError::ConnectionLost(error.clone()))),
            (0, None, None) => {
                state.readers.insert(stream.id, cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Asks the sender to stop. Does nothing if the stream has ended.
    pub(crate) fn stop(&self, stream: &mut Inbound, code: VarInt) {
        let state = &mut *self.shared.lock();
        state.readers.remove(&stream.id);
        if stream.end.is_none() {
            stream.end = Some(Err(ReadError::Stopped(code)));
            state.proto.recv_stream(stream.id).stop(code).ok();
            self.shared.schedule(state);
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.close(VarInt::from_u32(0), "");
    }
}

/// The receiving half of a stream.
#[derive(Debug)]
pub(crate) struct Inbound {
    id: StreamId,
    /// How the stream ended. Cached because the state machine reports it only once and then forgets
    /// the stream.
    end: Option<Result<(), ReadError>>,
}

impl From<StreamId> for Inbound {
    fn from(id: StreamId) -> Self {
        Self { id, end: None }
    }
}
