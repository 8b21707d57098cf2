//! The queue between the thread of the namespace and the one that writes the audit log.

use super::event::AuditEvent;
use hadal_config::config::OnFull;
use hadal_env::Notify;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long the writer lets events gather between two writes. So on a busy NameNode nobody has to wake it, which takes much longer
/// than noting an event.
const GATHERING: Duration = Duration::from_millis(10);

/// The most text for which a queue keeps memory.
const TEXT_KEPT: usize = 4 << 20;

/// Bytes of a time as log4j writes it: `2020-08-15 04:08:44,462`.
const TIME_LEN: usize = 23;

/// How a line begins, with room for the time.
const HEAD: &[u8] = b"                        INFO FSNamesystem.audit: ";

/// Lines on their way to the file, complete but for the time.
#[derive(Default)]
pub struct AuditText {
    text: Vec<u8>,
    /// For each line when its operation was answered, in milliseconds since 1970, and its length.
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
        self.text.shrink_to(TEXT_KEPT);
        self.lines.clear();
    }

    /// How many there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.lines.len()
    }

    /// For each line when its operation was answered, in milliseconds since 1970, and the 23 bytes for that time.
    pub fn times(&mut self) -> impl Iterator<Item = (u64, &mut [u8])> {
        let mut rest = &mut self.text[..];
        self.lines.iter().map(move |(at_ms, length)| {
            let (line, after) = std::mem::take(&mut rest).split_at_mut(*length);
            rest = after;
            (*at_ms, &mut line[..TIME_LEN])
        })
    }

    /// All lines.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }
}

/// The events that are not written yet. Clones share them.
#[derive(Clone)]
pub struct AuditLog {
    shared: Arc<Shared>,
}

struct Shared {
    queue: Mutex<Queue>,
    /// Wakes the writer.
    filled: Condvar,
    /// Wakes calls that wait for room.
    emptied: Notify,
    is_full: AtomicBool,
    on_full: OnFull,
    most: usize,
    /// Since the start.
    lost: AtomicU64,
}

#[derive(Default)]
struct Queue {
    lines: AuditText,
    /// Dropped since the writer last came.
    dropped: u64,
    /// The writer found nothing, and waits for the next event.
    is_awaited: bool,
    has_ended: bool,
}

impl AuditLog {
    /// A queue of at most `most` events.
    #[must_use]
    pub fn new(most: usize, on_full: OnFull) -> Self {
        let shared = Shared {
            queue: Mutex::default(),
            filled: Condvar::new(),
            emptied: Notify::new(),
            is_full: AtomicBool::new(false),
            on_full,
            most,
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
        // With `Wait` there can be some more: calls that were under way when it became full.
        if length >= shared.most && shared.on_full == OnFull::Drop {
            queue.dropped += 1;
            shared.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.lines.push(event);
        if length + 1 == shared.most {
            shared.is_full.store(true, Ordering::Relaxed);
        }
        let is_awaited = std::mem::take(&mut queue.is_awaited);
        drop(queue);
        if is_awaited || length == shared.most / 2 {
            shared.filled.notify_one();
        }
    }

    /// Whether calls may go on: the queue is not full, or drops what is too much.
    pub(crate) fn has_room(&self) -> bool {
        self.shared.on_full != OnFull::Wait || !self.shared.is_full.load(Ordering::Relaxed)
    }

    /// Resolves once it [has room](Self::has_room).
    pub(crate) async fn room(&self) {
        while !self.has_room() {
            let mark = self.shared.emptied.mark();
            // Again, since the writer may have come before the mark.
            if !self.has_room() {
                self.shared.emptied.changed(mark).await;
            }
        }
    }

    /// For the writer: waits for events, and exchanges them for `written`, which keeps its memory. Returns how many were dropped
    /// after them; `None` after [`Self::end`], when there are no more.
    pub fn take(&self, written: &mut AuditText) -> Option<u64> {
        written.clear();
        let shared = &*self.shared;
        let gathers =
            |queue: &mut Queue| queue.lines.count() <= shared.most / 2 && !queue.has_ended;
        let waited = shared
            .filled
            .wait_timeout_while(self.queue(), GATHERING, gathers);
        let (queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let waited = shared.filled.wait_while(queue, |queue| {
            queue.is_awaited = queue.lines.count() == 0 && !queue.has_ended;
            queue.is_awaited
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

    /// There will be no more events: the writer ends when it has written the last.
    pub fn end(&self) {
        self.queue().has_ended = true;
        self.shared.filled.notify_one();
    }

    /// For the writer: counts events that it could not write.
    pub fn count_lost(&self, events: u64) {
        self.shared.lost.fetch_add(events, Ordering::Relaxed);
    }

    /// How many events were lost since the start.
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
        let event =
            AuditEvent::of_operator(at_ms, "ann", [127, 0, 0, 1].into(), &Request::RefreshNodes);
        event.expect("it is logged")
    }

    fn times(lines: &mut AuditText) -> Vec<u64> {
        lines.times().map(|(at_ms, _)| at_ms).collect()
    }

    #[test]
    fn what_does_not_fit_is_counted() {
        let log = AuditLog::new(2, OnFull::Drop);
        (0..5).for_each(|at| log.push(&event(at)));
        assert!(log.room().now_or_never().is_some(), "no call waits");
        let mut taken = AuditText::default();
        assert_eq!(log.take(&mut taken), Some(3));
        assert_eq!((times(&mut taken), log.lost()), (vec![0, 1], 3));
        log.push(&event(5));
        log.end();
        assert_eq!(log.take(&mut taken), Some(0));
        assert_eq!(times(&mut taken), [5]);
        assert_eq!(log.take(&mut taken), None);
    }

    #[test]
    fn calls_wait_for_room_and_lose_nothing() {
        let log = AuditLog::new(2, OnFull::Wait);
        log.push(&event(0));
        assert!(log.room().now_or_never().is_some());
        log.push(&event(1));
        assert!(log.room().now_or_never().is_none(), "it is full");
        // A call that was under way already.
        log.push(&event(2));
        let mut taken = AuditText::default();
        assert_eq!(log.take(&mut taken), Some(0));
        assert_eq!((times(&mut taken), log.lost()), (vec![0, 1, 2], 0));
        assert!(log.room().now_or_never().is_some());
    }
}
