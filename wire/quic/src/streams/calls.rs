//! The client side of a call stream. Many calls can be in flight on one stream, and responses can
//! arrive in any order.

use crate::streams::call_frame::{FrameError, read_call_frame};
use crate::streams::code;
use crate::streams::reader::Reader;
use bytes::Bytes;
use futures_util::future::{Either, select};
use hadal_env::{Address, Conn, Expect, Net, NetError, NetErrorKind, RecvStream, SendStream};
use hadal_proto::codec::{Output, Wire};
use hadal_proto::frame::{Answer, Prelude, StreamKind, put_call_frame};
use hadal_proto::{DecodeError, Fault, FaultClass, Protocol};
use hadal_types::FormatVersion;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use thiserror::Error;

/// The default limit on outstanding calls per stream. Both sides enforce it by making further calls
/// wait.
pub const CALLS_IN_FLIGHT: usize = 1024;

/// The maximum number of encoded bytes queued for the stream. New frames wait while the queue is
/// full.
pub(crate) const QUEUE_BYTES: usize = 4 << 20;

/// The error returned by a failed call.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CallError {
    /// The stream or connection ended. The call may or may not have been executed.
    #[error(transparent)]
    Net(#[from] NetError),
    /// The peer responded with a fault, or rejected the stream with a code that maps to one.
    #[error("{name}: {0}", name = .0.class.hadoop_name())]
    Fault(Fault),
    /// The response is not a valid message for this protocol.
    #[error("cannot decode the response: {0}")]
    BadResponse(DecodeError),
}

impl CallError {
    /// Returns the peer's fault if this error contains one.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        match self {
            Self::Fault(fault) => Some(fault),
            Self::Net(_) | Self::BadResponse(_) => None,
        }
    }

    /// Whether the same call may succeed shortly, on this node or another one. The call may already
    /// have been executed, so a retry must use the same call ID.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Net(error) => !matches!(
                error.kind,
                NetErrorKind::Untrusted | NetErrorKind::Incompatible
            ),
            Self::Fault(fault) => fault.is_retriable(),
            Self::BadResponse(_) => false,
        }
    }

    pub(crate) fn ended(error: NetError) -> Self {
        if let NetErrorKind::Reset(number) = error.kind
            && let Some(fault) = code::fault(number, &error.detail)
        {
            return Self::Fault(fault);
        }
        Self::Net(error)
    }
}

/// Makes calls to one peer using one protocol. Clones share the stream, which ends when the last
/// clone is dropped.
pub struct CallClient<P> {
    handle: Arc<Handle>,
    protocol: PhantomData<fn() -> P>,
}

impl<P> Clone for CallClient<P> {
    fn clone(&self) -> Self {
        Self {
            handle: Arc::clone(&self.handle),
            protocol: PhantomData,
        }
    }
}

impl<P> std::fmt::Debug for CallClient<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CallClient").finish_non_exhaustive()
    }
}

impl<P: Protocol> CallClient<P> {
    /// Opens a call stream that allows at most [`CALLS_IN_FLIGHT`] outstanding calls. Returns the
    /// client and a driver future that performs the I/O. Spawn the driver or poll it alongside the
    /// calls.
    ///
    /// The driver completes when the stream or connection ends, or when the last client is dropped,
    /// and returns the reason. Pending calls then fail with [`CallError::Net`], or with
    /// [`CallError::Fault`] if the peer rejected the stream. Dropping the driver also fails all
    /// pending calls.
    ///
    /// # Errors
    /// Fails if the connection ends before a stream can be opened.
    pub async fn open<C: Conn>(
        conn: &C,
    ) -> Result<(Self, impl Future<Output = NetError> + use<P, C>), NetError> {
        Self::open_with(conn, CALLS_IN_FLIGHT).await
    }

    /// Like [`CallClient::open`], but allows at most `in_flight` outstanding calls.
    ///
    /// # Errors
    /// See [`CallClient::open`].
    pub async fn open_with<C: Conn>(
        conn: &C,
        in_flight: usize,
    ) -> Result<(Self, impl Future<Output = NetError> + use<P, C>), NetError> {
        let (send, recv) = conn.open().await?;
        let version = conn.version();
        let mut queue = Vec::with_capacity(4096);
        Prelude {
            kind: StreamKind::Call,
            protocol: P::ID,
        }
        .encode(&mut Output::new(&mut queue, version));
        let shared = Arc::new(CallTable {
            response_cap: P::RESPONSE_CAP,
            in_flight,
            version,
            state: Mutex::new(CallTableState {
                queue,
                ..CallTableState::default()
            }),
        });
        let driver = drive(DriverGuard(Arc::clone(&shared)), send, recv);
        let client = Self {
            handle: Arc::new(Handle { shared }),
            protocol: PhantomData,
        };
        Ok((client, driver))
    }

    /// Connects to a peer and opens a call stream as [`CallClient::open`] does.
    ///
    /// # Errors
    /// Fails if the connection cannot be established or a stream cannot be opened on it.
    pub async fn dial<N: Net>(
        net: &N,
        address: &Address,
        expect: &Expect,
    ) -> Result<(N::Conn, Self, impl Future<Output = NetError> + use<P, N>), NetError> {
        let conn = net.connect(address, expect).await?;
        let (client, driver) = Self::open(&conn).await?;
        Ok((conn, client, driver))
    }

    /// Makes a single call on a new stream.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the call fails.
    pub async fn call_once<C: Conn>(
        conn: &C,
        request: &P::Request,
    ) -> Result<P::Response, CallError> {
        let (client, driver) = Self::open(conn).await?;
        match select(pin!(client.call(request)), pin!(driver)).await {
            Either::Left((result, _)) => result,
            // The stream has ended, so the call now fails with the reason.
            Either::Right((_, call)) => call.await,
        }
    }

    /// Makes a call, waiting if too many are outstanding. A canceled call keeps its slot until the
    /// response arrives, because the peer is still working on it.
    ///
    /// # Errors
    /// Returns a [`CallError`] if the call fails.
    pub async fn call(&self, request: &P::Request) -> Result<P::Response, CallError> {
        let shared = &self.handle.shared;
        let mut admission = Admission {
            shared,
            ticket: None,
        };
        let id = poll_fn(|cx| admission.poll(cx, request, P::REQUEST_CAP)).await?;
        let mut pending = Pending {
            shared,
            id: Some(id),
        };
        let body = poll_fn(|cx| pending.poll(cx)).await?;
        match hadal_proto::decode::<Answer<P::Response>>(body, shared.version) {
            Ok(Answer(Ok(response))) => Ok(response),
            Ok(Answer(Err(fault))) => Err(CallError::Fault(fault)),
            Err(error) => Err(CallError::BadResponse(error)),
        }
    }

    /// The negotiated format version.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.handle.shared.version
    }

    /// Whether the stream has ended, in which case all further calls fail immediately.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.handle.shared.lock().ended.is_some()
    }

    /// The number of calls that are currently awaiting a response.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.handle.shared.lock().used
    }
}

struct Handle {
    shared: Arc<CallTable>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        state.clients_dropped = true;
        let writer = state.writer.take();
        drop(state);
        wake(writer);
    }
}

struct CallTable {
    response_cap: usize,
    in_flight: usize,
    version: FormatVersion,
    state: Mutex<CallTableState>,
}

#[derive(Default)]
struct CallTableState {
    slots: Vec<Slot>,
    /// The indices of unused slots.
    free: Vec<u32>,
    /// The number of slots in use.
    used: usize,
    /// Encoded frames, which the writer takes as one batch.
    queue: Vec<u8>,
    /// The writer's waker, set while the queue is empty.
    writer: Option<Waker>,
    /// Calls that are waiting for room, keyed by ticket so that they are admitted in arrival order.
    waiting: BTreeMap<u64, Waker>,
    next_ticket: u64,
    /// Whether the last [`CallClient`] has been dropped.
    clients_dropped: bool,
    /// Why the stream ended, once it has.
    ended: Option<NetError>,
}

/// A call in flight. The call's wire ID combines the slot's generation and index, so a late
/// response is never delivered to a newer call that reuses the slot.
struct Slot {
    generation: u32,
    progress: Progress,
}

enum Progress {
    Free,
    Waiting(Option<Waker>),
    Responded(Bytes),
    /// The caller stopped waiting. The slot stays in use until the response arrives, because the
    /// peer is still working on the call.
    Abandoned,
}

impl CallTable {
    fn lock(&self) -> MutexGuard<'_, CallTableState> {
        self.state.lock()
    }

    fn poll_batch(&self, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        let mut state = self.lock();
        if !state.queue.is_empty() {
            let capacity = state.queue.len().clamp(1024, 64 << 10);
            let batch = mem::replace(&mut state.queue, Vec::with_capacity(capacity));
            let next = state.next_admissible(self.in_flight);
            drop(state);
            wake(next);
            return Poll::Ready(Some(Bytes::from(batch)));
        }
        if state.clients_dropped {
            return Poll::Ready(None);
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Delivers a response to its call. Returns `false` if no call with that ID is in flight.
    fn deliver_response(&self, id: u64, body: Bytes) -> bool {
        let index = id as u32;
        let generation = (id >> 32) as u32;
        let mut state = self.lock();
        let Some(slot) = state.slots.get_mut(index as usize) else {
            return false;
        };
        if slot.generation != generation {
            return false;
        }
        match mem::replace(&mut slot.progress, Progress::Free) {
            Progress::Waiting(waker) => {
                slot.progress = Progress::Responded(body);
                drop(state);
                wake(waker);
            }
            Progress::Abandoned => {
                let next = state.release(index);
                drop(state);
                wake(next);
            }
            other @ (Progress::Free | Progress::Responded(_)) => {
                slot.progress = other;
                return false;
            }
        }
        true
    }

    fn end(&self, error: NetError) {
        let mut state = self.lock();
        if state.ended.is_some() {
            return;
        }
        state.ended = Some(error);
        state.queue = Vec::new();
        let mut wakers: Vec<Waker> = mem::take(&mut state.waiting).into_values().collect();
        for slot in &mut state.slots {
            if let Progress::Waiting(waker) = &mut slot.progress {
                wakers.extend(waker.take());
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl CallTableState {
    /// Frees a slot and returns the waker of the next waiting call.
    fn release(&mut self, index: u32) -> Option<Waker> {
        let slot = &mut self.slots[index as usize];
        slot.progress = Progress::Free;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(index);
        self.used -= 1;
        self.waiting.pop_first().map(|(_, waker)| waker)
    }

    fn has_capacity(&self, in_flight: usize) -> bool {
        self.used < in_flight && self.queue.len() < QUEUE_BYTES
    }

    /// Returns the waker of the next waiting call, if there is room for it.
    fn next_admissible(&mut self, in_flight: usize) -> Option<Waker> {
        if !self.has_capacity(in_flight) {
            return None;
        }
        self.waiting.pop_first().map(|(_, waker)| waker)
    }

    fn admit(&mut self) -> u64 {
        self.used += 1;
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot {
                generation: 0,
                progress: Progress::Free,
            });
            u32::try_from(self.slots.len() - 1)
                .expect("the number of calls in flight fits in a u32")
        });
        let slot = &mut self.slots[index as usize];
        slot.progress = Progress::Waiting(None);
        u64::from(slot.generation) << 32 | u64::from(index)
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A call waiting to be sent.
struct Admission<'a> {
    shared: &'a CallTable,
    /// The call's place in the wait queue, assigned the first time it has to wait.
    ticket: Option<u64>,
}

impl Admission<'_> {
    /// Tries to enqueue the request, which may be at most `cap` bytes when encoded.
    fn poll<T: Wire>(
        &mut self,
        cx: &Context<'_>,
        request: &T,
        cap: usize,
    ) -> Poll<Result<u64, CallError>> {
        let mut state = self.shared.lock();
        if let Some(error) = &state.ended {
            return Poll::Ready(Err(CallError::ended(error.clone())));
        }
        let first_in_line = match self.ticket {
            Some(ticket) => state
                .waiting
                .first_key_value()
                .is_none_or(|(first, _)| *first >= ticket),
            None => state.waiting.is_empty(),
        };
        if !state.has_capacity(self.shared.in_flight) || !first_in_line {
            let ticket = *self.ticket.get_or_insert_with(|| {
                state.next_ticket += 1;
                state.next_ticket
            });
            state.waiting.insert(ticket, cx.waker().clone());
            return Poll::Pending;
        }
        let id = state.admit();
        let start = state.queue.len();
        let version = self.shared.version;
        let put = put_call_frame(&mut state.queue, version, id, |out| request.encode(out));
        // The frame length, excluding the length field itself.
        let length = state.queue.len() - start - 4;
        let encode_fault = match put {
            Err(unsupported) => Some(Fault::from(unsupported)),
            Ok(()) if length > cap => Some(Fault::new(
                FaultClass::BadRequest,
                format!(
                    "the request is {length} bytes, which exceeds the limit of {cap} per call; split it into smaller calls"
                ),
            )),
            Ok(()) => None,
        };
        if let Some(fault) = encode_fault {
            state.queue.truncate(start);
            let next = state.release(id as u32);
            drop(state);
            wake(next);
            return Poll::Ready(Err(CallError::Fault(fault)));
        }
        if let Some(ticket) = self.ticket.take() {
            state.waiting.remove(&ticket);
        }
        // There may be room for the next call too, because each batch that the writer takes frees
        // up space for many calls.
        let next = state.next_admissible(self.shared.in_flight);
        let writer = state.writer.take();
        drop(state);
        wake(writer);
        wake(next);
        Poll::Ready(Ok(id))
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.shared.lock();
        // If this call is no longer queued, it was already woken. Pass the wakeup on to the next
        // call.
        let next = if state.waiting.remove(&ticket).is_none() {
            state.waiting.pop_first().map(|(_, waker)| waker)
        } else {
            None
        };
        drop(state);
        wake(next);
    }
}

/// A call that is awaiting its response.
struct Pending<'a> {
    shared: &'a CallTable,
    id: Option<u64>,
}

impl Pending<'_> {
    fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<Bytes, CallError>> {
        let index = self.id.expect("polled after completion") as u32;
        let mut state = self.shared.lock();
        let slot = &mut state.slots[index as usize];
        if let Progress::Responded(body) = &mut slot.progress {
            let body = mem::take(body);
            let next = state.release(index);
            self.id = None;
            drop(state);
            wake(next);
            return Poll::Ready(Ok(body));
        }
        if let Some(error) = &state.ended {
            return Poll::Ready(Err(CallError::ended(error.clone())));
        }
        match &mut state.slots[index as usize].progress {
            Progress::Waiting(Some(waker)) => waker.clone_from(cx.waker()),
            progress => *progress = Progress::Waiting(Some(cx.waker().clone())),
        }
        Poll::Pending
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        let mut state = self.shared.lock();
        let slot = &mut state.slots[id as u32 as usize];
        let next = match slot.progress {
            Progress::Responded(_) => state.release(id as u32),
            _ => {
                slot.progress = Progress::Abandoned;
                None
            }
        };
        drop(state);
        wake(next);
    }
}

/// Fails all pending calls if the driver is dropped before it completes.
struct DriverGuard(Arc<CallTable>);

impl Drop for DriverGuard {
    fn drop(&mut self) {
        self.0.end(NetError::new(
            NetErrorKind::Closed,
            "the task that drives this call stream was dropped",
        ));
    }
}

async fn drive<S: SendStream, R: RecvStream>(guard: DriverGuard, mut send: S, recv: R) -> NetError {
    let shared = &guard.0;
    let mut reader = Reader::new(recv);
    let error = {
        let writing = pin!(write(shared, &mut send));
        let reading = pin!(read(shared, &mut reader));
        match select(writing, reading).await {
            Either::Left((error, _)) | Either::Right((error, _)) => error,
        }
    };
    shared.end(error.clone());
    error
}

async fn write<S: SendStream>(shared: &CallTable, send: &mut S) -> NetError {
    while let Some(batch) = poll_fn(|cx| shared.poll_batch(cx)).await {
        if let Err(error) = send.write_chunk(batch).await {
            return error;
        }
    }
    send.finish();
    NetError::new(
        NetErrorKind::Closed,
        "all clients of this call stream were dropped",
    )
}

async fn read<R: RecvStream>(shared: &CallTable, reader: &mut Reader<R>) -> NetError {
    loop {
        match read_call_frame(reader, shared.response_cap).await {
            Ok(Some((id, body))) => {
                if !shared.deliver_response(id, body) {
                    reader.stop(code::of(FaultClass::BadRequest));
                    return NetError::new(
                        NetErrorKind::Lost,
                        format!("the peer responded to call {id:#x}, which is not in flight"),
                    );
                }
            }
            Ok(None) => {
                return NetError::new(NetErrorKind::Closed, "the peer ended the call stream");
            }
            Err(FrameError::Net(error)) => return error,
            Err(FrameError::Malformed(error)) => {
                reader.stop(code::of(FaultClass::BadRequest));
                return NetError::new(
                    NetErrorKind::Lost,
                    format!("the peer sent a malformed response: {error}"),
                );
            }
        }
    }
}
