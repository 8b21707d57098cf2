//! The queue between the namespace thread and the audit log writer thread.

use super::event::AuditEvent;
use hadal_config::config::OnFull;
use hadal_env::Notify;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long the writer lets events accumulate between writes. On a busy NameNode this avoids having
/// to wake the writer, which costs much more than queuing an event.
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// The maximum capacity that a text buffer retains after it is cleared.
const TEXT_CAPACITY_MAX: usize = 4 << 20;

/// The length of a log4j timestamp, such as `2020-08-15 04:08:44,462`.
const TIME_LEN: usize = 23;

/// The prefix of every line, with space reserved for the timestamp.
const HEAD: &[u8] = b"                        INFO FSNamesystem.audit: ";

/// Lines waiting to be written, complete except for their timestamps.
#[derive(Default)]
pub struct AuditText {
    text: Vec<u8>,
    /// The response time (in milliseconds since the Unix epoch) and length of each line.
    lines: Vec<(u64, usize)>,
}

impl AuditText {
    fn push(&mut self, event: &AuditEvent) {
        let begin = self.text.len();
        self.text.extend_from_slice(HEAD);
        for part in event.parts() {
            self.text.extend_from_slice(part.as_bytes());
        }
        self.text.push(b'\n');
        self.lines.push((event.at_ms, self.text.len() - begin));
    }

    fn clear(&mut self) {
        self.text.clear();
        self.text.shrink_to(TEXT_CAPACITY_MAX);
        self.lines.clear();
    }

    /// Returns the number of lines.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lines.len()
    }

    /// Yields each line's response time, in milliseconds since the Unix epoch, along with the 23
    /// bytes reserved for its timestamp.
    pub fn times(&mut self) -> impl Iterator<Item = (u64, &mut [u8])> {
        let mut rest = &mut self.text[..];
        self.lines.iter().map(move |(at_ms, length)| {
            let (line, after) = std::mem::take(&mut rest).split_at_mut(*length);
            rest = after;
            (*at_ms, &mut line[..TIME_LEN])
        })
    }

    /// Returns the text of all lines.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }
}

/// A queue of events that have not been written yet. Clones share the queue.
#[derive(Clone)]
pub struct AuditLog {
    shared: Arc<Inner>,
}

struct Inner {
    queue: Mutex<Queue>,
    /// Wakes the writer.
    filled: Condvar,
    /// Wakes calls that are waiting for room.
    emptied: Notify,
    is_full: AtomicBool,
    on_full: OnFull,
    capacity: usize,
    /// The number of events lost since startup.
    lost: AtomicU64,
}

#[derive(Default)]
struct Queue {
    lines: AuditText,
    /// The number of events dropped since the writer last drained the queue.
    dropped: u64,
    /// Whether the writer found the queue empty and is waiting for the next event.
    writer_is_waiting: bool,
    has_ended: bool,
}

impl AuditLog {
    /// Creates a queue that holds at most `capacity` events.
    #[must_use]
    pub fn new(capacity: usize, on_full: OnFull) -> Self {
        let shared = Inner {
            queue: Mutex::default(),
            filled: Condvar::new(),
            emptied: Notify::new(),
            is_full: AtomicBool::new(false),
            on_full,
            capacity,
            lost: AtomicU64::new(0),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        let queue = self.shared.queue.lock();
        queue.unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn push(&self, event: &AuditEvent) {
        let shared = &*self.shared;
        let mut queue = self.queue();
        let length = queue.lines.count();
        // With `OnFull::Wait`, events are never dropped. Calls that were already in progress when
        // the queue filled up can therefore push it past its capacity.
        if length >= shared.capacity && shared.on_full == OnFull::Drop {
            queue.dropped += 1;
            shared.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.lines.push(event);
        if length + 1 == shared.capacity {
            shared.is_full.store(true, Ordering::Relaxed);
        }
        let writer_is_waiting = std::mem::take(&mut queue.writer_is_waiting);
        drop(queue);
        if writer_is_waiting || length == shared.capacity / 2 {
            shared.filled.notify_one();
        }
    }

    /// Returns whether calls may proceed, which is the case if the queue is not full or is
    /// configured to drop excess events.
    pub(crate) fn has_room(&self) -> bool {
        self.shared.on_full != OnFull::Wait || !self.shared.is_full.load(Ordering::Relaxed)
    }

    /// Resolves once the queue [has room](Self::has_room).
    pub(crate) async fn room(&self) {
        while !self.has_room() {
            let mark = self.shared.emptied.mark();
            // Check again, because the writer may have drained the queue before the mark was taken.
            if !self.has_room() {
                self.shared.emptied.changed(mark).await;
            }
        }
    }

    /// Waits for events and swaps them into `written`, whose memory the queue then reuses. Called
    /// by the writer thread. Returns the number of events that were dropped since the previous
    /// call, or `None` once [`Self::end`] has been called and the queue is empty.
    pub fn take(&self, written: &mut AuditText) -> Option<u64> {
        written.clear();
        let shared = &*self.shared;
        let keep_batching =
            |queue: &mut Queue| queue.lines.count() <= shared.capacity / 2 && !queue.has_ended;
        let waited = shared
            .filled
            .wait_timeout_while(self.queue(), BATCH_DELAY, keep_batching);
        let (queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let waited = shared.filled.wait_while(queue, |queue| {
            queue.writer_is_waiting = queue.lines.count() == 0 && !queue.has_ended;
            queue.writer_is_waiting
        });
        let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
        if queue.lines.count() == 0 {
            return None;
        }
        std::mem::swap(&mut queue.lines, written);
        let dropped = std::mem::take(&mut queue.dropped);
        let was_full = shared.is_full.swap(false, Ordering::Relaxed);
        drop(queue);
        if was_full {
            shared.emptied.notify();
        }
        Some(dropped)
    }

    /// Signals that there will be no more events. The writer exits after writing the remaining
    /// ones.
    pub fn end(&self) {
        self.queue().has_ended = true;
        self.shared.filled.notify_one();
    }

    /// Counts events that the writer failed to write.
    pub fn count_lost(&self, events: u64) {
        self.shared.lost.fetch_add(events, Ordering::Relaxed);
    }

    /// Returns the number of events lost since startup.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.shared.lost.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use hadal_proto::admin::Request;

    fn event(at_ms: u64) -> AuditEvent {
        let event = AuditEvent::for_admin_request(
            at_ms,
            "ann",
            [127, 0, 0, 1].into(),
            &Request::RefreshNodes,
        );
        event.expect("RefreshNodes is audited")
    }

    fn times(lines: &mut AuditText) -> Vec<u64> {
        lines.times().map(|(at_ms, _)| at_ms).collect()
    }

    #[test]
    fn dropped_events_are_counted() {
        let log = AuditLog::new(2, OnFull::Drop);
        (0..5).for_each(|at| log.push(&event(at)));
        assert!(log.room().now_or_never().is_some(), "calls should not wait");
        let mut batch = AuditText::default();
        assert_eq!(log.take(&mut batch), Some(3));
        assert_eq!((times(&mut batch), log.lost()), (vec![0, 1], 3));
        log.push(&event(5));
        log.end();
        assert_eq!(log.take(&mut batch), Some(0));
        assert_eq!(times(&mut batch), [5]);
        assert_eq!(log.take(&mut batch), None);
    }

    #[test]
    fn calls_wait_for_room_and_lose_nothing() {
        let log = AuditLog::new(2, OnFull::Wait);
        log.push(&event(0));
        assert!(log.room().now_or_never().is_some());
        log.push(&event(1));
        assert!(
            log.room().now_or_never().is_none(),
            "the queue should be full"
        );
        // Simulate a call that was already in progress.
        log.push(&event(2));
        let mut batch = AuditText::default();
        assert_eq!(log.take(&mut batch), Some(0));
        assert_eq!((times(&mut batch), log.lost()), (vec![0, 1, 2], 0));
        assert!(log.room().now_or_never().is_some());
    }
}
