//! Captures the daemons' log output.

use std::io::{self, Write};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use tracing::subscriber::{NoSubscriber, with_default};
use tracing::{Dispatch, Level};

/// A dummy second subscriber that keeps log statements enabled.
///
/// If there is only one subscriber, `tracing` decides whether a log statement is enabled on the
/// first thread that reaches it, and caches the result for all threads. If that thread belongs to a
/// test that does not capture logs, the statement stays disabled. With two subscribers, `tracing`
/// checks both instead.
static DUMMY_SUBSCRIBER: LazyLock<Dispatch> =
    LazyLock::new(|| Dispatch::new(NoSubscriber::default()));

/// A shared buffer of captured log lines.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs `action` and returns its result along with the log output of the simulated nodes on this
/// thread. Captures `info` and above, which is what operators see by default.
pub fn logged<T>(action: impl FnOnce() -> T) -> (T, String) {
    LazyLock::force(&DUMMY_SUBSCRIBER);
    let lines = Lines::default();
    let writer = lines.clone();
    let log = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(Level::INFO)
        .with_writer(move || writer.clone())
        .finish();
    let value = with_default(log, action);
    let lines = lines.0.lock().unwrap_or_else(PoisonError::into_inner);
    (value, String::from_utf8_lossy(&lines).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_statement_is_captured_even_if_another_thread_ran_it_first() {
        let log_line = || tracing::info!("the disk is full");
        let ((), log) = logged(|| {
            std::thread::spawn(log_line)
                .join()
                .expect("the thread does not panic");
            log_line();
        });
        assert_eq!(log.matches("the disk is full").count(), 1, "{log}");
    }
}
