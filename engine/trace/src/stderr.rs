//! Writes log lines to standard error from a dedicated thread.
//!
//! A write to standard error blocks if it goes to a pipe that nobody drains or to a disk that
//! hangs. A daemon must keep serving in that case, so lines are queued. Once the queue is full,
//! lines are dropped. `tracing-appender` does the same, but its shutdown path prints to the blocked
//! stream.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The maximum number of bytes waiting to be written.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// A write that takes longer than this counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);
/// How long [`flush_log`] waits for the queue to drain.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

static QUEUE: Queue = Queue::new();

/// Whether this process's log lines are reaching standard error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogStatus {
    /// Whether a write has been in progress for several seconds.
    pub is_blocked: bool,
    /// The number of lines dropped since startup.
    pub dropped_lines: u64,
}

/// Returns whether log lines are reaching standard error.
#[must_use]
pub fn log_status() -> LogStatus {
    let state = QUEUE.lock();
    LogStatus {
        is_blocked: (state.writing_since).is_some_and(|since| since.elapsed() > BLOCKED_AFTER),
        dropped_lines: state.dropped,
    }
}

/// Waits up to a second for queued log lines to be written. Call this before exiting the process.
pub fn flush_log() {
    let is_busy = |state: &mut State| !state.text.is_empty() || state.writing_since.is_some();
    (QUEUE.drained).wait_while_for(&mut QUEUE.lock(), is_busy, FLUSH_TIMEOUT);
}

/// A writer that queues each line for standard error, and never blocks.
#[derive(Clone, Copy, Debug)]
pub struct QueuedStderr(());

impl QueuedStderr {
    /// Starts the thread that drains the queue. Call this once per process.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    pub fn start() -> io::Result<Self> {
        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(|| {
            loop {
                QUEUE.write_next(&mut io::stderr());
            }
        })?;
        Ok(Self(()))
    }
}

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Queue {
    state: Mutex<State>,
    filled: Condvar,
    drained: Condvar,
}

struct State {
    text: Vec<u8>,
    writing_since: Option<Instant>,
    dropped: u64,
    /// The number of dropped lines that have already been reported in the log.
    dropped_reported: u64,
}

impl Queue {
    const fn new() -> Self {
        Self {
            state: Mutex::new(State {
                text: Vec::new(),
                writing_since: None,
                dropped: 0,
                dropped_reported: 0,
            }),
            filled: Condvar::new(),
            drained: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.text.len() >= QUEUE_BYTES_MAX {
            state.dropped += 1;
            return;
        }
        state.text.extend_from_slice(line);
        drop(state);
        self.filled.notify_one();
    }

    /// Waits for lines and writes them to `stream`.
    fn write_next(&self, stream: &mut impl Write) {
        let mut state = self.lock();
        (self.filled).wait_while(&mut state, |state| state.text.is_empty());
        let text = std::mem::take(&mut state.text);
        let dropped = state.dropped - state.dropped_reported;
        state.dropped_reported = state.dropped;
        let started = Instant::now();
        state.writing_since = Some(started);
        drop(state);
        // If standard error is closed, there is nowhere to report the failure.
        drop(stream.write_all(&text));
        if started.elapsed() > BLOCKED_AFTER {
            let seconds = started.elapsed().as_secs();
            tracing::warn!("writing the log to standard error was blocked for {seconds} s");
        }
        if dropped > 0 {
            tracing::warn!("dropped {dropped} log lines because standard error was not being read");
        }
        self.lock().writing_since = None;
        self.drained.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_new_lines_and_recovers_once_drained() {
        let (queue, line) = (Queue::new(), [b'x'; 1024]);
        for _ in 0..QUEUE_BYTES_MAX / line.len() + 3 {
            queue.push(&line);
        }
        assert_eq!(queue.lock().dropped, 3);
        let mut written = Vec::new();
        queue.write_next(&mut written);
        queue.push(b"last");
        queue.write_next(&mut written);
        assert_eq!(written.len(), QUEUE_BYTES_MAX + 4);
        assert!(written.ends_with(b"last"));
    }
}
