//! Adapts async operations to tokio's poll-based `AsyncRead` and `AsyncWrite` traits.

use crate::error::ClientError;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};

/// An operation that owns its stream and returns it along with the result.
type Operation<T> = Pin<Box<dyn Future<Output = (T, Result<(), ClientError>)> + Send>>;

/// The poll-based operation in progress, if any.
///
/// A caller may stop polling at any time, and the operation must later resume where it left off.
/// The operation therefore owns the stream, while the caller holds a placeholder that contains this
/// value.
pub(crate) struct Polled<T>(
    /// Never locked. The mutex exists only to keep the stream `Sync`.
    Mutex<Option<Operation<T>>>,
);

impl<T> Polled<T> {
    pub(crate) fn none() -> Self {
        Self(Mutex::new(None))
    }

    pub(crate) fn begin(
        &mut self,
        operation: impl Future<Output = (T, Result<(), ClientError>)> + Send + 'static,
    ) {
        *self.slot() = Some(Box::pin(operation));
    }

    fn slot(&mut self) -> &mut Option<Operation<T>> {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Polls the operation. Returns the stream and the result once it finishes, or `None` if no
    /// operation is in progress.
    pub(crate) fn poll_done(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<(T, Result<(), ClientError>)>> {
        let slot = self.slot();
        let Some(operation) = slot else {
            return Poll::Ready(None);
        };
        let done = ready!(operation.as_mut().poll(context));
        *slot = None;
        Poll::Ready(Some(done))
    }
}
