//! Keeps this process's most recent log lines in memory for the node's web UI.

use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

/// Maximum number of lines to keep.
const LINES_MAX: usize = 2_000;
/// Maximum number of bytes to keep per line.
const LINE_BYTES_MAX: usize = 4_096;

static LINES: Mutex<Lines> = Mutex::new(Lines::new());

/// A single log line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogLine {
    /// The line's sequence number within this process, starting at 1.
    pub number: u64,
    /// Timestamp in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The severity of the event.
    pub level: Level,
    /// The message, followed by its fields.
    pub text: String,
}

/// The most recent lines, oldest first.
struct Lines {
    last: u64,
    buffer: VecDeque<LogLine>,
}

impl Lines {
    const fn new() -> Self {
        Self {
            last: 0,
            buffer: VecDeque::new(),
        }
    }

    fn push(&mut self, at_ms: u64, level: Level, mut text: String) {
        if text.len() > LINE_BYTES_MAX {
            text.truncate(text.floor_char_boundary(LINE_BYTES_MAX));
            text.push('…');
        }
        if self.buffer.len() == LINES_MAX {
            self.buffer.pop_front();
        }
        self.last += 1;
        self.buffer.push_back(LogLine {
            number: self.last,
            at_ms,
            level,
            text,
        });
    }
}

fn lines() -> MutexGuard<'static, Lines> {
    LINES.lock()
}

/// A layer that records every line that passes the filter.
pub(crate) struct RecentLog;

impl<S: Subscriber> Layer<S> for RecentLog {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        let written = DefaultFields::new().format_fields(Writer::new(&mut text), event);
        // A value that fails to format must not crash the process.
        if written.is_err() {
            return;
        }
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        let at_ms = since_epoch.map_or(0, |since_epoch| since_epoch.as_millis() as u64);
        lines().push(at_ms, *event.metadata().level(), text);
    }
}

/// Returns up to `limit` of the most recent lines that match `predicate`, newest first.
pub fn recent_log(limit: usize, predicate: impl Fn(&LogLine) -> bool) -> Vec<LogLine> {
    let lines = lines();
    let newest = lines.buffer.iter().rev();
    newest
        .filter(|line| predicate(line))
        .take(limit)
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn log_lines_are_recorded_with_their_fields() {
        let log = tracing_subscriber::registry().with(RecentLog);
        tracing::subscriber::with_default(log, || {
            tracing::warn!(volume = 3, "a disk is slow");
            tracing::info!("<script>");
        });
        let found = recent_log(10, |line| line.level <= Level::WARN);
        assert!(
            found
                .iter()
                .any(|line| line.text == "a disk is slow volume=3")
        );
        assert!(!found.iter().any(|line| line.text == "<script>"));
    }

    /// Guarantee: the log view uses a bounded amount of memory, however long the log is.
    #[test]
    fn old_lines_are_evicted_and_long_lines_are_truncated() {
        let mut lines = Lines::new();
        for _ in 0..=LINES_MAX {
            lines.push(0, Level::INFO, "é".repeat(LINE_BYTES_MAX));
        }
        assert_eq!(lines.buffer.len(), LINES_MAX);
        assert_eq!(lines.buffer[0].number, 2);
        assert!(lines.buffer[0].text.len() <= LINE_BYTES_MAX + '…'.len_utf8());
    }
}
