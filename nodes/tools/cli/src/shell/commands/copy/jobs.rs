//! Copies several files concurrently, up to a limit.

use std::future::Future;
use tokio::task::JoinSet;

/// A bounded set of running tasks.
pub(super) struct Jobs {
    set: JoinSet<()>,
    limit: usize,
}

impl Jobs {
    /// Creates a set that runs at most `limit` tasks at once.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            set: JoinSet::new(),
            limit,
        }
    }

    /// Starts a task, first waiting until fewer than the limit are running.
    pub(super) async fn start(&mut self, job: impl Future<Output = ()> + Send + 'static) {
        while self.set.len() >= self.limit {
            self.wait_for_one().await;
        }
        self.set.spawn(tracing::Instrument::in_current_span(job));
    }

    /// Waits for all tasks to finish.
    pub(super) async fn finish(mut self) {
        while !self.set.is_empty() {
            self.wait_for_one().await;
        }
    }

    async fn wait_for_one(&mut self) {
        if let Some(Err(error)) = self.set.join_next().await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }
}
