//! The server side of a call stream.

use crate::streams::call_frame::{FrameError, read_call_frame};
use crate::streams::calls::{CALLS_IN_FLIGHT, QUEUE_BYTES};
use crate::streams::code;
use crate::streams::reader::Reader;
use crate::streams::refusals::RejectionLog;
use bytes::Bytes;
use hadal_env::{Conn, SendStream};
use hadal_proto::codec::{NotInVersion, Wire};
use hadal_proto::frame::{put_call_frame, put_outcome};
use hadal_proto::{DecodeError, Fault, FaultClass, Protocol};
use hadal_types::FormatVersion;
use parking_lot::{Mutex, MutexGuard};
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;

/// A batch of responses is charged to the [`Meter`] once its buffer is larger than this.
const UNCHARGED_BYTES: usize = 4 << 10;

/// Accounts for the memory of a stream's calls.
pub trait Meter: Send {
    /// Charges encoded responses. The value is dropped when the transport has freed them.
    fn charge(&self, bytes: usize) -> Box<dyn Send>;

    /// Returns whether to read another request. `has_backlog` means that charged responses are
    /// waiting for the transport. With no backlog and nothing outstanding, this must return `true`,
    /// because only progress on the stream makes it ask again.
    fn may_read(&self, outstanding: usize, has_backlog: bool) -> bool;
}

/// A request that has not been read because of its size.
#[derive(Clone, Copy, Debug)]
pub struct Oversized {
    /// The limit with which [`CallRequests::next_up_to`] reads it.
    pub length: usize,
}

/// A call stream opened by a peer, before it has been split into requests and responses.
pub struct CallStream<C: Conn> {
    pub(crate) version: FormatVersion,
    pub(crate) refusals: RejectionLog,
    pub(crate) protocol: hadal_proto::ProtocolId,
    pub(crate) send: C::Send,
    pub(crate) reader: Reader<C::Recv>,
}

impl<C: Conn> CallStream<C> {
    /// The negotiated format version.
    #[must_use]
    pub fn version(&self) -> FormatVersion {
        self.version
    }

    /// Splits the stream into its requests and a future that sends the responses. The future must
    /// be spawned. It completes once the stream has ended or failed and every [`Responder`] has
    /// been dropped. At most [`CALLS_IN_FLIGHT`] requests are outstanding at a time.
    ///
    /// # Panics
    /// Panics if `P` is not the protocol that the stream was opened for.
    pub fn split<P: Protocol>(self) -> (CallRequests<P, C>, impl Future<Output = ()> + use<P, C>) {
        self.split_with(CALLS_IN_FLIGHT)
    }

    /// Like [`CallStream::split`], but allows at most `outstanding` outstanding requests.
    ///
    /// # Panics
    /// See [`CallStream::split`].
    pub fn split_with<P: Protocol>(
        self,
        outstanding: usize,
    ) -> (CallRequests<P, C>, impl Future<Output = ()> + use<P, C>) {
        assert_eq!(
            self.protocol,
            P::ID,
            "a call stream must be split with the protocol it was opened for"
        );
        let shared = Arc::new(ResponseQueue {
            max_outstanding: outstanding,
            version: self.version,
            refusals: self.refusals,
            state: Mutex::new(QueueState {
                reading: true,
                ..QueueState::default()
            }),
        });
        let requests = CallRequests {
            shared: Arc::clone(&shared),
            reader: self.reader,
            read_bytes: 0,
            is_announced: false,
            protocol: PhantomData,
        };
        (requests, write(WriterGuard(shared), self.send))
    }
}

/// The requests on a call stream, in the order they were sent.
pub struct CallRequests<P: Protocol, C: Conn> {
    shared: Arc<ResponseQueue>,
    reader: Reader<C::Recv>,
    /// See [`Self::take_read_bytes`].
    pub(crate) read_bytes: usize,
    /// Whether the next request was reported as [`Oversized`], so it has already waited for room.
    is_announced: bool,
    protocol: PhantomData<fn() -> P>,
}

impl<P: Protocol, C: Conn> CallRequests<P, C> {
    /// Returns the next request and its [`Responder`], waiting if too many requests are
    /// outstanding. Returns `None` once the stream has ended, failed, or been reset because of a
    /// malformed frame ([`FaultClass::BadRequest`]). If a well-formed frame has a body that fails
    /// to decode, this responds with `BadRequest` and keeps the stream open. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<(P::Request, Responder<P>)> {
        self.next_up_to(P::REQUEST_CAP).await?.ok()
    }

    /// Charges further responses to `meter`, and lets it hold back requests.
    pub fn set_meter(&self, meter: Box<dyn Meter>) {
        self.shared.lock().meter = Some(meter);
    }

    /// Like [`Self::next`], but leaves a request of more than `limit` bytes unread, so that the
    /// caller can reserve memory for it.
    pub async fn next_up_to(
        &mut self,
        limit: usize,
    ) -> Option<Result<(P::Request, Responder<P>), Oversized>> {
        loop {
            if !mem::take(&mut self.is_announced)
                && !poll_fn(|cx| self.shared.poll_capacity(cx)).await
            {
                return None;
            }
            let (id, body) =
                match read_call_frame(&mut self.reader, limit.min(P::REQUEST_CAP)).await {
                    Ok(Some(frame)) => frame,
                    Err(FrameError::Malformed(DecodeError::TooLong { length, .. }))
                        if length <= P::REQUEST_CAP =>
                    {
                        self.is_announced = true;
                        return Some(Err(Oversized { length }));
                    }
                    Ok(None) | Err(FrameError::Net(_)) => {
                        self.shared.end_reading(None);
                        return None;
                    }
                    Err(FrameError::Malformed(error)) => {
                        tracing::debug!(%error, protocol = ?P::ID, "malformed call frame");
                        self.refuse(FaultClass::BadRequest);
                        return None;
                    }
                };
            self.read_bytes = self.read_bytes.saturating_add(body.len());
            self.shared.lock().outstanding += 1;
            let responder = Responder {
                caller: Some(Caller::Stream(Arc::clone(&self.shared))),
                id,
            };
            match hadal_proto::decode(body, self.shared.version) {
                Ok(request) => return Some(Ok((request, responder))),
                Err(error) => responder.answer(Err(Fault::new(
                    FaultClass::BadRequest,
                    format!(
                        "not a valid request for protocol {:?} version {}: {error}",
                        P::ID,
                        self.shared.version
                    ),
                ))),
            }
        }
    }

    /// Returns the number of request bytes read since the last call to this method.
    pub fn take_read_bytes(&mut self) -> usize {
        mem::take(&mut self.read_bytes)
    }

    fn refuse(&mut self, class: FaultClass) {
        self.reader.stop(code::of(class));
        self.shared.end_reading(Some(code::of(class)));
    }
}

impl<P: Protocol, C: Conn> Drop for CallRequests<P, C> {
    fn drop(&mut self) {
        self.shared.end_reading(None);
    }
}

/// Sends the response to one request, at any time and from any thread. Dropping it without
/// responding sends [`FaultClass::Retry`].
pub struct Responder<P: Protocol> {
    caller: Option<Caller<P>>,
    id: u64,
}

enum Caller<P: Protocol> {
    Stream(Arc<ResponseQueue>),
    /// A task in this process. It receives the outcome directly, with no encoding.
    Local(oneshot::Sender<Result<P::Response, Fault>>),
}

fn abandoned_fault() -> Fault {
    let message = "the node abandoned the call before its outcome was known; try again";
    Fault::new(FaultClass::Retry, message)
}

impl<P: Protocol> Responder<P> {
    /// Creates a responder for an in-process call, along with a future that resolves to the
    /// outcome.
    pub fn local() -> (Self, impl Future<Output = Result<P::Response, Fault>>) {
        let (tx, rx) = oneshot::channel();
        let caller = Some(Caller::Local(tx));
        let outcome = async move { rx.await.unwrap_or_else(|_| Err(abandoned_fault())) };
        (Self { caller, id: 0 }, outcome)
    }

    /// Queues the response, to be sent along with any others queued since the last write. A
    /// response that exceeds the call frame size limit is replaced with a fault, because the caller
    /// could not read it.
    pub fn answer(self, outcome: Result<P::Response, Fault>) {
        drop(self.answer_deferred(outcome));
    }

    /// Like [`Responder::answer`], but does not wake the sending thread until the returned value is
    /// dropped. This lets a batch of responses share one wakeup.
    pub fn answer_deferred(mut self, outcome: Result<P::Response, Fault>) -> PendingWake {
        self.put(outcome)
    }

    /// Returns whether a response could no longer be delivered.
    #[must_use]
    pub fn is_caller_gone(&self) -> bool {
        match &self.caller {
            Some(Caller::Stream(shared)) => shared.lock().writer_stopped,
            Some(Caller::Local(tx)) => tx.is_closed(),
            None => true,
        }
    }

    /// The ID that the caller assigned to this call on its stream. Useful for logging.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The format version of the caller's connection, or `None` for an in-process call.
    #[must_use]
    pub fn version(&self) -> Option<FormatVersion> {
        match self.caller.as_ref()? {
            Caller::Stream(shared) => Some(shared.version),
            Caller::Local(_) => None,
        }
    }

    fn put(&mut self, outcome: Result<P::Response, Fault>) -> PendingWake {
        let shared = match self.caller.take() {
            Some(Caller::Stream(shared)) => shared,
            Some(Caller::Local(tx)) => {
                // The caller may have stopped waiting.
                drop(tx.send(outcome));
                return PendingWake([None, None]);
            }
            None => return PendingWake([None, None]),
        };
        if let Err(fault) = &outcome {
            shared.refusals.log(fault);
        }
        let state = &mut *shared.lock();
        state.outstanding -= 1;
        if !state.writer_stopped {
            let start = state.out.len();
            if start == 0 {
                // Allocated only now, so that an idle stream has no buffer.
                state.out = Vec::with_capacity(state.last_batch_len.clamp(1024, 64 << 10));
            }
            let put = put_response(&mut state.out, shared.version, self.id, &outcome);
            // The frame length, excluding the length field itself.
            let length = state.out.len() - start - 4;
            let cap = P::RESPONSE_CAP;
            let encode_fault = match put {
                Err(unsupported) => Some(Fault::from(unsupported)),
                Ok(()) if length > cap => Some(Fault::new(
                    FaultClass::Internal,
                    format!(
                        "the response is {length} bytes, which exceeds the limit of {cap} per call; request less data"
                    ),
                )),
                Ok(()) => None,
            };
            if let Some(fault) = encode_fault {
                state.out.truncate(start);
                let fault = Err::<P::Response, _>(fault);
                put_response(&mut state.out, shared.version, self.id, &fault)
                    .expect("these faults can be encoded in every version");
            }
            let capacity = state.out.capacity();
            if capacity > state.charged_bytes + UNCHARGED_BYTES
                && let Some(meter) = &state.meter
            {
                state
                    .charges
                    .push(meter.charge(capacity - state.charged_bytes));
                state.charged_bytes = capacity;
            }
        }
        PendingWake([state.writer.take(), state.reader.take()])
    }
}

/// A deferred wakeup. Dropping it sends the queued responses.
#[must_use]
#[derive(Debug, Default)]
pub struct PendingWake([Option<Waker>; 2]);

impl PendingWake {
    /// Whether dropping this value has no effect, either because the sending task is already
    /// running or because the `PendingWake` of an earlier response will wake it.
    #[must_use]
    pub fn is_noop(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }
}

impl Drop for PendingWake {
    fn drop(&mut self) {
        self.0
            .iter_mut()
            .filter_map(Option::take)
            .for_each(Waker::wake);
    }
}

impl<P: Protocol> Drop for Responder<P> {
    fn drop(&mut self) {
        if self.caller.is_some() {
            drop(self.put(Err(abandoned_fault())));
        }
    }
}

impl<P: Protocol> std::fmt::Debug for Responder<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Responder")
            .field("protocol", &P::ID)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

fn put_response<T: Wire>(
    bytes: &mut Vec<u8>,
    version: FormatVersion,
    id: u64,
    outcome: &Result<T, Fault>,
) -> Result<(), NotInVersion> {
    put_call_frame(bytes, version, id, |out| put_outcome(out, outcome.as_ref()))
}

struct ResponseQueue {
    max_outstanding: usize,
    version: FormatVersion,
    refusals: RejectionLog,
    state: Mutex<QueueState>,
}

#[derive(Default)]
struct QueueState {
    /// Encoded responses, which the writer takes as one batch.
    out: Vec<u8>,
    last_batch_len: usize,
    meter: Option<Box<dyn Meter>>,
    /// The meter's charges for `out`, and their sum.
    charges: Vec<Box<dyn Send>>,
    charged_bytes: usize,
    /// The number of requests that have been read but not yet responded to.
    outstanding: usize,
    /// The writer's waker, set while there is nothing to send.
    writer: Option<Waker>,
    /// The reader's waker, set while there is no room for more requests.
    reader: Option<Waker>,
    /// Whether more requests may arrive.
    reading: bool,
    /// If set, the response stream is reset with this code.
    reset_code: Option<u64>,
    /// Whether the writer has stopped, so that no more responses can be sent.
    writer_stopped: bool,
}

impl ResponseQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    /// Waits until another request may be read. Returns `false` if no more requests will be read.
    fn poll_capacity(&self, cx: &Context<'_>) -> Poll<bool> {
        let mut state = self.lock();
        if state.writer_stopped || !state.reading {
            return Poll::Ready(false);
        }
        if state.outstanding < self.max_outstanding
            && state.out.len() < QUEUE_BYTES
            && state
                .meter
                .as_ref()
                .is_none_or(|it| it.may_read(state.outstanding, state.charged_bytes > 0))
        {
            return Poll::Ready(true);
        }
        state.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn end_reading(&self, reset_code: Option<u64>) {
        let mut state = self.lock();
        if !state.reading {
            return;
        }
        state.reading = false;
        state.reset_code = reset_code;
        let writer = state.writer.take();
        drop(state);
        writer.into_iter().for_each(Waker::wake);
    }

    fn poll_batch(&self, cx: &Context<'_>) -> Poll<Batch> {
        let mut state = self.lock();
        if let Some(code) = state.reset_code {
            return Poll::Ready(Batch::Reset(code));
        }
        if !state.out.is_empty() {
            let bytes = mem::take(&mut state.out);
            state.last_batch_len = bytes.len();
            let batch = match mem::take(&mut state.charged_bytes) {
                0 => Bytes::from(bytes),
                _ => Bytes::from_owner(ChargedBatch {
                    bytes,
                    _charges: mem::take(&mut state.charges),
                }),
            };
            let reader = state.reader.take();
            drop(state);
            reader.into_iter().for_each(Waker::wake);
            return Poll::Ready(Batch::Responses(batch));
        }
        if !state.reading && state.outstanding == 0 {
            return Poll::Ready(Batch::End);
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Keeps responses charged while the transport holds them for retransmission.
struct ChargedBatch {
    bytes: Vec<u8>,
    _charges: Vec<Box<dyn Send>>,
}

impl AsRef<[u8]> for ChargedBatch {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

enum Batch {
    Responses(Bytes),
    End,
    Reset(u64),
}

struct WriterGuard(Arc<ResponseQueue>);

impl Drop for WriterGuard {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.writer_stopped = true;
        state.out = Vec::new();
        state.charges.clear();
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }
}

async fn write<S: SendStream>(guard: WriterGuard, mut send: S) {
    loop {
        match poll_fn(|cx| guard.0.poll_batch(cx)).await {
            Batch::Responses(batch) => {
                if let Err(error) = send.write_chunk(batch).await {
                    tracing::debug!(%error, "failed to send responses");
                    return;
                }
            }
            Batch::End => {
                send.finish();
                return;
            }
            Batch::Reset(code) => {
                send.reset(code);
                return;
            }
        }
    }
}
