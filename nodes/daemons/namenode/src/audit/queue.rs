//! The queue between the namespace thread and the audit log writer thread.

use super::event::{AuditEvent, refused_login_line};
use hadal_config::config::OnFull;
use hadal_env::Notify;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// How long the writer lets events accumulate between writes. On a busy NameNode this avoids having
/// to wake the writer, which costs much more than queuing an event.
const BATCH_DELAY: Duration = Duration::from_millis(10);

/// How often [`AuditLog::take`] returns while the queue is empty, so that the writer can check its
/// disk.
const IDLE_CHECK: Duration = Duration::from_millis(500);
/// The writer counts as stuck after this many [progress checks](AuditLog::check_progress) without
/// progress. Counting checks instead of seconds avoids a false alarm after the process was paused.
const STUCK_CHECKS: u32 = 2;
/// After this many checks without progress, calls stop waiting for the writer, and their lines are
/// dropped. By then, another NameNode will have taken over, if one is able to.
const GIVE_UP_CHECKS: u32 = 10;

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
    fn push(&mut self, at_ms: u64, parts: &[&str]) {
        let begin = self.text.len();
        self.text.extend_from_slice(HEAD);
        for part in parts {
            self.text.extend_from_slice(part.as_bytes());
        }
        self.text.push(b'\n');
        self.lines.push((at_ms, self.text.len() - begin));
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
    /// Whether calls must wait for space in the queue.
    is_blocking: AtomicBool,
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
    /// The number of progress checks since the writer last polled the queue.
    idle_checks: u32,
    /// Whether events that do not fit are dropped even with [`OnFull::Wait`].
    has_given_up: bool,
}

impl AuditLog {
    /// Creates a queue that holds at most `capacity` events.
    #[must_use]
    pub fn new(capacity: usize, on_full: OnFull) -> Self {
        let shared = Inner {
            queue: Mutex::default(),
            filled: Condvar::new(),
            emptied: Notify::new(),
            is_blocking: AtomicBool::new(false),
            on_full,
            capacity,
            lost: AtomicU64::new(0),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.shared.queue.lock()
    }

    /// Records a refused login. This never waits for the writer, and can be called on any thread.
    /// `user` is the name that the client claimed, if it got that far.
    pub fn refused_login(
        &self,
        wall_ms: u64,
        address: IpAddr,
        protocol: &str,
        user: Option<&str>,
        cause: &str,
    ) {
        let line = refused_login_line(address, protocol, user, cause);
        // Anyone can cause these lines, so they must not fill the queue and hold up users' calls.
        self.push_line(wall_ms, &[line.as_str()], self.shared.capacity / 2);
    }

    pub(crate) fn push(&self, event: &AuditEvent) {
        self.push_line(event.at_ms, &event.parts(), usize::MAX);
    }

    /// Queues a line. Regardless of [`OnFull`], drops it if `length_max` lines are already queued.
    fn push_line(&self, at_ms: u64, parts: &[&str], length_max: usize) {
        let shared = &*self.shared;
        let mut queue = self.queue();
        let length = queue.lines.count();
        // Even while new calls wait for room, calls that were already in progress can push the
        // queue past its capacity.
        let calls_wait = self.blocks_calls() && !queue.has_given_up;
        if length >= length_max || (length >= shared.capacity && !calls_wait) {
            queue.dropped += 1;
            shared.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.lines.push(at_ms, parts);
        if length + 1 >= shared.capacity && calls_wait {
            shared.is_blocking.store(true, Ordering::Relaxed);
        }
        let writer_is_waiting = std::mem::take(&mut queue.writer_is_waiting);
        drop(queue);
        if writer_is_waiting || length == shared.capacity / 2 {
            shared.filled.notify_one();
        }
    }

    /// Returns whether calls may proceed, which is the case if the queue is not full or excess
    /// events are dropped.
    pub(crate) fn has_room(&self) -> bool {
        !self.shared.is_blocking.load(Ordering::Relaxed)
    }

    /// Returns whether calls are configured to wait when the queue is full.
    pub(crate) fn blocks_calls(&self) -> bool {
        self.shared.on_full == OnFull::Wait
    }

    /// Checks that the writer is making progress. Call this once a second. Waiting calls are
    /// released if the writer has been stuck for too long. If this NameNode is not active, they are
    /// released as soon as the writer is stuck, since they would only be redirected anyway.
    pub(crate) fn check_progress(&self, is_active: bool) {
        let mut queue = self.queue();
        queue.idle_checks = queue.idle_checks.saturating_add(1);
        let limit = if is_active {
            GIVE_UP_CHECKS
        } else {
            STUCK_CHECKS
        };
        self.give_up_after(queue, limit);
    }

    /// Releases the calls that wait for a stuck writer, once this NameNode has left the active role.
    pub(crate) fn give_up_if_stuck(&self) {
        self.give_up_after(self.queue(), STUCK_CHECKS);
    }

    fn give_up_after(&self, mut queue: MutexGuard<'_, Queue>, checks: u32) {
        if queue.idle_checks > checks {
            queue.has_given_up = true;
            self.release_calls(queue);
        }
    }

    /// Returns whether several seconds have passed since the writer last polled the queue.
    pub(crate) fn is_stuck(&self) -> bool {
        self.queue().idle_checks > STUCK_CHECKS
    }

    fn release_calls(&self, queue: MutexGuard<'_, Queue>) {
        let was_blocking = self.shared.is_blocking.swap(false, Ordering::Relaxed);
        drop(queue);
        if was_blocking {
            self.shared.emptied.notify();
        }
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

    /// Like [`Self::take_now`], but first waits up to half a second for events. Called by the
    /// writer thread. Returns `None` once [`Self::end`] has been called and the queue is empty.
    pub fn take(&self, written: &mut AuditText) -> Option<u64> {
        let shared = &*self.shared;
        let keep_batching =
            |queue: &mut Queue| queue.lines.count() <= shared.capacity / 2 && !queue.has_ended;
        let keep_waiting = |queue: &mut Queue| {
            queue.writer_is_waiting = queue.lines.count() == 0 && !queue.has_ended;
            queue.writer_is_waiting
        };
        let (mut queue, filled) = (self.queue(), &shared.filled);
        filled.wait_while_for(&mut queue, keep_batching, BATCH_DELAY);
        filled.wait_while_for(&mut queue, keep_waiting, IDLE_CHECK);
        let is_done = queue.has_ended && queue.lines.count() == 0;
        drop(queue);
        (!is_done).then(|| self.take_now(written))
    }

    /// Swaps the queued events into `written`, whose memory the queue then reuses. Returns the
    /// number of events that were dropped since the previous call.
    ///
    /// The writer must call this at least once a second, or it counts as stuck.
    pub fn take_now(&self, written: &mut AuditText) -> u64 {
        written.clear();
        let mut queue = self.queue();
        std::mem::swap(&mut queue.lines, written);
        (queue.idle_checks, queue.has_given_up) = (0, false);
        let dropped = std::mem::take(&mut queue.dropped);
        self.release_calls(queue);
        dropped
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
            crate::audit::Origin::Certificate([127, 0, 0, 1].into()),
            &Request::RefreshNodes,
        );
        event.expect("RefreshNodes is audited")
    }

    fn times(lines: &mut AuditText) -> Vec<u64> {
        lines.times().map(|(at_ms, _)| at_ms).collect()
    }

    #[test]
    fn refused_logins_never_hold_up_calls() {
        let log = AuditLog::new(4, OnFull::Wait);
        (0..10).for_each(|at| log.refused_login(at, [10, 0, 0, 1].into(), "rpc", None, "forged"));
        assert!(log.has_room());
        let mut batch = AuditText::default();
        assert_eq!(log.take_now(&mut batch), 8);
        assert_eq!(times(&mut batch), [0, 1]);
    }

    /// Guarantee: with `audit.on_full = "drop"`, calls never wait, and lost lines are counted.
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
    fn calls_stop_waiting_for_a_stuck_writer() {
        for (is_active, limit) in [(true, GIVE_UP_CHECKS), (false, STUCK_CHECKS)] {
            let log = AuditLog::new(1, OnFull::Wait);
            log.push(&event(0));
            (0..limit).for_each(|_| log.check_progress(is_active));
            assert!(!log.has_room());
            log.check_progress(is_active);
            log.push(&event(1));
            assert!(log.has_room() && log.is_stuck());
            let mut batch = AuditText::default();
            assert_eq!(
                log.take_now(&mut batch),
                1,
                "the lost line should be counted"
            );
            assert_eq!((times(&mut batch), log.is_stuck()), (vec![0], false));
            log.push(&event(2));
            assert!(
                !log.has_room(),
                "calls should wait again once the writer is back"
            );
        }
    }

    /// Guarantee: when the audit log is slow, calls wait and no line is lost.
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
