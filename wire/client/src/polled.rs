//! Adapts async operations to tokio's poll-based `AsyncRead` and `AsyncWrite` traits.

use crate::error::Result;
use futures_util::future::BoxFuture;
use hadal_client_core::ClientError;
use parking_lot::Mutex;
use std::task::{Context, Poll, ready};

type Outcome<T> = (Result<(), ClientError>, T);

/// A stream, or the operation in progress on it.
///
/// A caller may stop polling at any time, and the operation must later resume where it left off.
/// The operation therefore owns the stream, and returns it along with the result.
pub(crate) struct Polled<T> {
    idle: Option<T>,
    /// Never locked. The mutex exists only to keep the stream `Sync`.
    operation: Option<Mutex<BoxFuture<'static, Outcome<T>>>>,
}

impl<T> Polled<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self {
            idle: Some(stream),
            operation: None,
        }
    }

    /// Returns the stream, unless an operation is in progress.
    pub(crate) fn get(&self) -> Option<&T> {
        self.idle.as_ref()
    }

    /// Returns the stream. [`Self::poll_idle`] must have been ready.
    pub(crate) fn idle(&mut self) -> &mut T {
        self.idle.as_mut().expect("no operation is in progress")
    }

    /// Starts an operation. [`Self::poll_idle`] must have been ready.
    pub(crate) fn begin<F>(&mut self, operation: impl FnOnce(T) -> F)
    where
        F: Future<Output = Outcome<T>> + Send + 'static,
    {
        let stream = self.idle.take().expect("no operation is in progress");
        self.operation = Some(Mutex::new(Box::pin(operation(stream))));
    }

    /// Finishes the operation in progress, if any, and returns its result.
    pub(crate) fn poll_idle(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        if let Some(operation) = &mut self.operation {
            let operation = operation.get_mut();
            let (result, stream) = ready!(operation.as_mut().poll(cx));
            *self = Self::new(stream);
            result?;
        }
        Poll::Ready(Ok(()))
    }
}
