//! The ledger's records and framing, and a small bounded queue.

use crate::rng::scramble;
use crate::trace::hash_name;
use bytes::{Buf, Bytes, BytesMut};
use hadal_env::{NetError, RecvStream};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};

/// A record sent by a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Record {
    pub(super) client: u32,
    pub(super) sequence: u64,
    pub(super) payload: Vec<u8>,
}

/// The size of a record's header, which holds the body's length and hash. The body follows, and
/// consists of the client ID, the sequence number and the payload. The format is the same on disk
/// and on the wire.
const HEADER_LEN: usize = 4 + 8;
const IDS_LEN: usize = 4 + 8;
const BODY_MAX: usize = 4096;

impl Record {
    /// Creates the record with the given IDs, deriving its payload from them.
    pub(super) fn make(client: u32, sequence: u64) -> Self {
        let seed = scramble(u64::from(client) << 40 ^ sequence);
        let payload = (0..seed % 900)
            .map(|index| scramble(seed ^ (index / 8)).to_le_bytes()[index as usize % 8])
            .collect();
        Self {
            client,
            sequence,
            payload,
        }
    }

    pub(super) fn id(&self) -> (u32, u64) {
        (self.client, self.sequence)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut body = Vec::with_capacity(IDS_LEN + self.payload.len());
        body.extend_from_slice(&self.client.to_le_bytes());
        body.extend_from_slice(&self.sequence.to_le_bytes());
        body.extend_from_slice(&self.payload);
        out.extend_from_slice(&(body.len() as u32).to_le_bytes());
        out.extend_from_slice(&hash_name(&body).to_le_bytes());
        out.extend_from_slice(&body);
    }

    /// Parses the first record and returns it with its length in bytes. Returns `None` if the
    /// record is incomplete or corrupt.
    pub(super) fn parse(bytes: &[u8], verify_hash: bool) -> Option<(Self, usize)> {
        let mut rest = bytes;
        if rest.len() < HEADER_LEN + IDS_LEN {
            return None;
        }
        let length = rest.get_u32_le() as usize;
        let hash = rest.get_u64_le();
        if !(IDS_LEN..=BODY_MAX).contains(&length) || rest.len() < length {
            return None;
        }
        let mut body = &rest[..length];
        if verify_hash && hash_name(body) != hash {
            return None;
        }
        let (client, sequence) = (body.get_u32_le(), body.get_u64_le());
        Some((
            Self {
                client,
                sequence,
                payload: body.to_vec(),
            },
            HEADER_LEN + length,
        ))
    }

    /// Parses records up to the first invalid one. Returns the records and their total length in
    /// bytes.
    pub(super) fn parse_all(bytes: &[u8], verify_hash: bool) -> (Vec<Self>, usize) {
        let (mut records, mut at) = (Vec::new(), 0);
        while let Some((record, length)) = Self::parse(&bytes[at..], verify_hash) {
            records.push(record);
            at += length;
        }
        (records, at)
    }
}

/// Reads records from a stream.
pub(super) struct Reader<R> {
    stream: R,
    buffer: BytesMut,
}

impl<R: RecvStream> Reader<R> {
    pub(super) fn new(stream: R) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
        }
    }

    /// Returns the next record, or `None` at the end of the stream.
    pub(super) async fn next(&mut self) -> Result<Option<Record>, NetError> {
        loop {
            if let Some((record, length)) = Record::parse(&self.buffer, true) {
                self.buffer.advance(length);
                return Ok(Some(record));
            }
            match self.stream.read_chunk(64 << 10).await? {
                Some(chunk) => self.buffer.extend_from_slice(&chunk),
                None => return Ok(None),
            }
        }
    }
}

/// Encodes an acknowledgment, which is a record with no payload.
pub(super) fn ack((client, sequence): (u32, u64)) -> Bytes {
    let mut out = Vec::new();
    Record {
        client,
        sequence,
        payload: Vec::new(),
    }
    .encode(&mut out);
    out.into()
}

/// A queue between tasks on the same node.
pub(super) struct Queue<T> {
    state: Rc<RefCell<(VecDeque<T>, Vec<Waker>)>>,
}

impl<T> Clone for Queue<T> {
    fn clone(&self) -> Self {
        Self {
            state: Rc::clone(&self.state),
        }
    }
}

/// The maximum queue length. Queues stay below this limit because clients wait for acknowledgments
/// before sending more records.
const QUEUE_MAX: usize = 1024;

impl<T> Queue<T> {
    pub(super) fn new() -> Self {
        Self {
            state: Rc::default(),
        }
    }

    pub(super) fn push(&self, item: T) {
        let mut state = self.state.borrow_mut();
        assert!(
            state.0.len() < QUEUE_MAX,
            "a ledger queue exceeded its limit of {QUEUE_MAX} items"
        );
        state.0.push_back(item);
        state.1.drain(..).for_each(Waker::wake);
    }

    /// Waits until the queue is not empty, then removes and returns up to `max` items.
    pub(super) async fn take(&self, max: usize) -> Vec<T> {
        poll_fn(|cx| {
            let mut state = self.state.borrow_mut();
            if state.0.is_empty() {
                state.1.push(cx.waker().clone());
                return Poll::Pending;
            }
            let count = state.0.len().min(max);
            Poll::Ready(state.0.drain(..count).collect())
        })
        .await
    }
}
