//! Copies several files at once, up to a limit.

use std::future::Future;
use tokio::task::JoinSet;

/// The running tasks.
pub(super) struct Jobs {
    set: JoinSet<()>,
    limit: usize,
}

impl Jobs {
    /// Allows at most `limit` tasks at once.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            set: JoinSet::new(),
            limit,
        }
    }

    /// Starts a task as soon as there is room.
    pub(super) async fn start(&mut self, job: impl Future<Output = ()> + Send + 'static) {
        while self.set.len() >= self.limit {
            self.one_ends().await;
        }
        self.set.spawn(tracing::Instrument::in_current_span(job));
    }

    /// Returns when all have ended.
    pub(super) async fn finish(mut self) {
        while !self.set.is_empty() {
            self.one_ends().await;
        }
    }

    async fn one_ends(&mut self) {
        if let Some(Err(error)) = self.set.join_next().await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }
}
