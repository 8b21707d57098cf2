//! The signals that end a command: Ctrl-C, `kill`, a closed terminal.

use anyhow::{Context, Result};
use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Base of the exit code after a signal: the signal's number is added, as shells do.
const SIGNALLED: i32 = 128;

/// The signals being watched. While this exists, they no longer end the process by themselves. A closed terminal is
/// ignored if `nohup` started the command.
pub(crate) struct Signals(Vec<(i32, Signal)>);

impl Signals {
    /// Starts watching. Call it inside a runtime.
    pub(crate) fn listen() -> Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        if !is_ignored(&status, SignalKind::hangup()) {
            kinds.push(SignalKind::hangup());
        }
        let listened = kinds
            .into_iter()
            .map(|kind| Ok((kind.as_raw_value(), signal(kind)?)));
        let listened: std::io::Result<Vec<_>> = listened.collect();
        Ok(Self(listened.context("cannot listen to signals")?))
    }

    /// Waits for the next signal and returns the exit code for it.
    pub(crate) async fn next(&mut self) -> i32 {
        let next = self.0.iter_mut().map(|(number, signal)| {
            Box::pin(async move {
                signal.recv().await;
                SIGNALLED + *number
            })
        });
        select_all(next).await.0
    }
}

/// Whether the process with this `/proc/PID/status` ignores a signal.
fn is_ignored(status: &str, signal: SignalKind) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The mask has one bit for each signal, starting with signal 1.
    mask.is_some_and(|mask| mask >> (signal.as_raw_value() - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read_from_the_process_s_status() {
        let status = "Name:\tx\nSigIgn:\t0000000000001001\n";
        assert!(is_ignored(status, SignalKind::hangup()));
        assert!(!is_ignored(status, SignalKind::interrupt()));
        assert!(!is_ignored("", SignalKind::hangup()));
    }
}
