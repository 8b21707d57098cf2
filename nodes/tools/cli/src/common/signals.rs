//! Handles the signals that terminate a command: Ctrl-C, `kill` and terminal hangup.

use anyhow::{Context, Result};
use futures_util::future::select_all;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// After a signal, the exit code is this value plus the signal number, as in a shell.
const SIGNAL_EXIT_BASE: i32 = 128;

/// A set of installed signal handlers. While they are installed, these signals do not terminate the
/// process. SIGHUP remains ignored if the command was started with `nohup`.
pub struct Signals(Vec<(i32, Signal)>);

impl Signals {
    /// Installs the handlers. Must be called inside a runtime.
    pub fn listen() -> Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
        if !is_ignored(&status, SignalKind::hangup()) {
            kinds.push(SignalKind::hangup());
        }
        let handlers = kinds
            .into_iter()
            .map(|kind| Ok((kind.as_raw_value(), signal(kind)?)));
        let handlers: std::io::Result<Vec<_>> = handlers.collect();
        Ok(Self(handlers.context("cannot install signal handlers")?))
    }

    /// Waits for the next signal and returns the corresponding exit code.
    pub async fn next(&mut self) -> i32 {
        let next = self.0.iter_mut().map(|(number, signal)| {
            Box::pin(async move {
                signal.recv().await;
                SIGNAL_EXIT_BASE + *number
            })
        });
        select_all(next).await.0
    }
}

/// Returns whether a process ignores `signal`, given the contents of its `/proc/PID/status`.
fn is_ignored(status: &str, signal: SignalKind) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    // The mask has one bit per signal, starting with signal 1.
    mask.is_some_and(|mask| mask >> (signal.as_raw_value() - 1) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_parsed_from_proc_status() {
        let status = "Name:\tx\nSigIgn:\t0000000000001001\n";
        assert!(is_ignored(status, SignalKind::hangup()));
        assert!(!is_ignored(status, SignalKind::interrupt()));
        assert!(!is_ignored("", SignalKind::hangup()));
    }
}
