//! Signal handling for file commands. On a signal, a command stops working and removes anything it
//! left unfinished.

use super::failure::Failure;
use std::future::Future;
use tokio::sync::watch;

#[derive(Clone, Copy, Default, Debug)]
struct InterruptState {
    stopped: bool,
    /// Number of operations that still need to be finished or cleaned up.
    unfinished: usize,
}

/// Tracks whether a signal has interrupted the command, and what remains to be cleaned up. Clones
/// share the same state.
#[derive(Clone, Default, Debug)]
pub(crate) struct Interrupt(watch::Sender<InterruptState>);

/// A guard for something that must be finished or removed before the command exits, such as a
/// temporary file or a file that is open for writing.
#[derive(Debug)]
pub(crate) struct Unfinished(watch::Sender<InterruptState>);

impl Interrupt {
    /// Signals the command to stop.
    pub(crate) fn stop(&self) {
        self.0.send_modify(|state| state.stopped = true);
    }

    /// Returns whether the command has been interrupted.
    pub(crate) fn is_stopped(&self) -> bool {
        self.0.borrow().stopped
    }

    /// Registers a piece of unfinished work, which is tracked until the returned guard is dropped.
    /// Fails if the command has been interrupted, so that no new work starts.
    pub(crate) fn begin(&self) -> Result<Unfinished, Failure> {
        let registered = self.0.send_if_modified(|state| {
            state.unfinished += usize::from(!state.stopped);
            !state.stopped
        });
        if registered {
            Ok(Unfinished(self.0.clone()))
        } else {
            Err(Failure::Stopped)
        }
    }

    /// Runs `work` until it completes or the command is interrupted.
    pub(crate) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut state = self.0.subscribe();
        tokio::select! {
            outcome = work => outcome,
            // This fails only if the sender is dropped, and `self` owns the sender.
            _ = state.wait_for(|state| state.stopped) => Err(Failure::Stopped),
        }
    }

    /// Waits until all unfinished work has been completed or cleaned up.
    pub(crate) async fn wait_for_cleanup(&self) {
        let mut state = self.0.subscribe();
        let _ = state.wait_for(|state| state.unfinished == 0).await;
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.unfinished -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn interrupt_stops_work_and_waits_for_cleanup() {
        let interrupt = Interrupt::default();
        interrupt.wait_for_cleanup().await;
        let unfinished = interrupt.begin().unwrap();
        let done = interrupt.unless_stopped(async { Ok(1) }).await;
        assert_eq!(done.unwrap(), 1);
        interrupt.stop();
        assert!(interrupt.is_stopped() && interrupt.begin().is_err());
        let stopped: Result<(), _> = interrupt.unless_stopped(std::future::pending()).await;
        assert!(matches!(stopped, Err(Failure::Stopped)));
        let mut wait_for_cleanup = std::pin::pin!(interrupt.wait_for_cleanup());
        assert!(futures_util::poll!(&mut wait_for_cleanup).is_pending());
        drop(unfinished);
        wait_for_cleanup.await;
    }
}
