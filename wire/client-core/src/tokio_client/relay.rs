//! Reads a file for a consumer that may stall.
//!
//! An ordinary stream keeps its read-ahead and its DataNode's stream for as long as it exists. A
//! relay has them only while its consumer keeps up, and otherwise makes one short read per chunk.

use super::{Operation, Reader};
use crate::budget::Reservation;
use crate::error::ClientError;
use crate::local::CONGESTED_MS;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum length of a chunk, in bytes.
const CHUNK_MAX: u64 = 128 << 10;
/// How long a stream whose peer has stalled may keep its share of the memory budget.
pub(super) const PACE_PERIOD: Duration = Duration::from_secs(1);
/// A consumer keeps up if it takes this many bytes per period.
const PACE_BYTES: u64 = 2 << 20;
const CONGESTED: Duration = Duration::from_millis(CONGESTED_MS);
/// How long a relay waits for read-ahead after a congested short read. Some S3 clients give up
/// after three silent seconds.
const BACKOFF: Duration = Duration::from_secs(2);
const RESERVE_PAUSE: Duration = Duration::from_millis(50);

/// Reads a stream in chunks that share no memory with it.
pub struct RelayReader {
    /// Only tracks the position. The streams that read are derived from it.
    rest: Reader,
    /// `None` if the range fits in one chunk.
    pace: Option<Arc<Mutex<Pace>>>,
    /// The earliest time for another short read, if the last one met congestion.
    backoff_until: Option<Instant>,
}

#[derive(Default)]
struct Pace {
    /// The stream that reads ahead, between two chunks.
    parked: Option<(Reader, Reservation)>,
    /// The bytes consumed in this period.
    consumed: u64,
    /// Whether the consumer fell behind in the previous period.
    was_slow: bool,
    /// Whether the consumer is waiting for a chunk.
    is_reading: bool,
}

fn lock(pace: &Mutex<Pace>) -> MutexGuard<'_, Pace> {
    pace.lock()
}

/// Takes the read-ahead away from a slow consumer. This needs a task, because a stalled consumer
/// does not poll.
async fn watch(pace: Weak<Mutex<Pace>>) {
    loop {
        tokio::time::sleep(PACE_PERIOD).await;
        let Some(pace) = pace.upgrade() else { return };
        let mut pace = lock(&pace);
        let consumed = std::mem::take(&mut pace.consumed);
        // If it is the disk that is slow, short reads would only add seeks.
        pace.was_slow = consumed < PACE_BYTES && !pace.is_reading;
        if pace.was_slow {
            pace.parked = None;
        }
    }
}

impl RelayReader {
    /// Reads the rest of `reader`.
    #[must_use]
    pub fn new(reader: Reader) -> Self {
        Self {
            rest: reader,
            pace: None,
            backoff_until: None,
        }
    }

    /// Returns the next chunk and the reader, or `None` at the end.
    pub fn next_chunk(mut self) -> Operation<'static, Option<(Bytes, Self)>> {
        Box::pin(async move {
            let start = self.rest.position();
            let end = self.rest.length().min(start + CHUNK_MAX);
            if start >= end {
                return Ok(None);
            }
            if self.pace.is_none() && end < self.rest.length() {
                tokio::spawn(watch(Arc::downgrade(self.pace.insert(Arc::default()))));
            }
            let mut ahead = self.read_ahead();
            // Short reads would spend the user's disk time on seeks, so leave it to their streams
            // that do read ahead.
            let backoff_until = self.backoff_until.take();
            while ahead.is_none()
                && backoff_until.is_some_and(|it| Instant::now() < it)
                && self.rest.length() - start > PACE_BYTES
                && self.rest.0.user_holds_spare_memory()
            {
                tokio::time::sleep(RESERVE_PAUSE).await;
                ahead = self.read_ahead();
            }
            let chunk = match &mut ahead {
                Some((reader, _)) => copy(reader, end).await?,
                None => {
                    let started = Instant::now();
                    let chunk = copy(&mut self.rest.range(start..end), end).await?;
                    let now = Instant::now();
                    self.backoff_until = (now - started >= CONGESTED).then(|| now + BACKOFF);
                    chunk
                }
            };
            if let Some(pace) = &self.pace {
                let mut pace = lock(pace);
                pace.consumed += end - start;
                pace.is_reading = false;
                pace.parked = ahead.filter(|_| end < self.rest.length());
            }
            self.rest.seek(end);
            Ok(Some((chunk, self)))
        })
    }

    /// Returns a stream over all remaining bytes, if the consumer and the budget warrant one.
    fn read_ahead(&self) -> Option<(Reader, Reservation)> {
        let mut pace = lock(self.pace.as_deref()?);
        pace.is_reading = true;
        if pace.was_slow && pace.consumed < PACE_BYTES {
            return None;
        }
        pace.parked.take().or_else(|| {
            let buffer = self.rest.0.reserve_spare_buffer()?;
            let mut reader = self.rest.range(self.rest.position()..u64::MAX);
            reader.0.share_disks();
            Some((reader, buffer))
        })
    }
}

/// Copies the bytes up to the offset `end`. A slice would keep a whole frame alive.
async fn copy(reader: &mut Reader, end: u64) -> Result<Bytes, ClientError> {
    debug_assert!(end <= reader.length());
    let len = (end - reader.position()) as usize;
    let mut chunk = Vec::with_capacity(len);
    while chunk.len() < len {
        while !reader.has_next() {
            reader.fill().await?;
        }
        let taken = reader.peek().len().min(len - chunk.len());
        chunk.extend_from_slice(&reader.peek()[..taken]);
        reader.seek(reader.position() + taken as u64);
    }
    Ok(chunk.into())
}
