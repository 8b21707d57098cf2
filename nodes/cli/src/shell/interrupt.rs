//! How a signal ends a verb: it stops working, and removes what it did not finish.

use super::failure::Failure;
use std::future::Future;
use tokio::sync::watch;

#[derive(Clone, Copy, Default, Debug)]
struct State {
    stopped: bool,
    /// Number of operations whose results must not be left as they are.
    unfinished: usize,
}

/// Whether a signal has ended the command, and what it still has to clean up. Clones share it.
#[derive(Clone, Default, Debug)]
pub(crate) struct Interrupt(watch::Sender<State>);

/// Something to be finished or removed before the command ends: a temporary file, or a file open for writing.
#[derive(Debug)]
pub(crate) struct Unfinished(watch::Sender<State>);

impl Interrupt {
    /// Tells the command to end.
    pub(crate) fn stop(&self) {
        self.0.send_modify(|state| state.stopped = true);
    }

    /// Whether the command is to end.
    pub(crate) fn is_stopped(&self) -> bool {
        self.0.borrow().stopped
    }

    /// Registers something unfinished, until the returned value is dropped. Fails if the command is to end, so that
    /// nothing new is begun.
    pub(crate) fn begin(&self) -> Result<Unfinished, Failure> {
        let begun = self.0.send_if_modified(|state| {
            state.unfinished += usize::from(!state.stopped);
            !state.stopped
        });
        if begun {
            Ok(Unfinished(self.0.clone()))
        } else {
            Err(Failure::Stopped)
        }
    }

    /// Runs `work` until it is done, or until the command is to end.
    pub(crate) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut state = self.0.subscribe();
        tokio::select! {
            outcome = work => outcome,
            // Fails only if the sender is gone, and that is `self`.
            _ = state.wait_for(|state| state.stopped) => Err(Failure::Stopped),
        }
    }

    /// Waits until nothing is unfinished.
    pub(crate) async fn tidy(&self) {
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
    async fn what_is_at_work_stops_and_is_waited_for() {
        let interrupt = Interrupt::default();
        interrupt.tidy().await;
        let unfinished = interrupt.begin().unwrap();
        let done = interrupt.unless_stopped(async { Ok(1) }).await;
        assert_eq!(done.unwrap(), 1);
        interrupt.stop();
        assert!(interrupt.is_stopped() && interrupt.begin().is_err());
        let stopped: Result<(), _> = interrupt.unless_stopped(std::future::pending()).await;
        assert!(matches!(stopped, Err(Failure::Stopped)));
        let mut tidy = std::pin::pin!(interrupt.tidy());
        assert!(futures_util::poll!(&mut tidy).is_pending());
        drop(unfinished);
        tidy.await;
    }
}
