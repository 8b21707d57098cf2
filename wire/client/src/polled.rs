//! Keeps a stream's operation alive between polls, for tokio's poll-based traits and for futures
//! that may be canceled.

use crate::error::Result;
use futures_util::future::{AbortHandle, Abortable, BoxFuture};
use hadal_client_core::ClientError;
use parking_lot::Mutex;
use std::future::poll_fn;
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
    /// Set if the operation may be interrupted.
    abort: Option<AbortHandle>,
}

impl<T> Polled<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self {
            idle: Some(stream),
            operation: None,
            abort: None,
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

    /// Runs an operation, which stays in progress if the future is dropped, until it is finished or
    /// [interrupted](Self::interrupt). [`Self::poll_idle`] must have been ready.
    pub(crate) async fn run<F>(&mut self, operation: F) -> Result<&mut T>
    where
        T: Send + 'static,
        F: FnOnce(&mut T) -> BoxFuture<'_, Result<(), ClientError>> + Send + 'static,
    {
        let (abort, registration) = AbortHandle::new_pair();
        self.begin(|mut stream| async move {
            let result = Abortable::new(operation(&mut stream), registration).await;
            (result.unwrap_or(Ok(())), stream)
        });
        self.abort = Some(abort);
        self.finish().await
    }

    /// Finishes the operation in progress, if any, and returns the stream.
    pub(crate) async fn finish(&mut self) -> Result<&mut T> {
        poll_fn(|cx| self.poll_idle(cx)).await?;
        Ok(self.idle())
    }

    /// Returns the stream to a caller that is giving it up. Stops an operation from [`Self::run`],
    /// which may be waiting for a stalled node, and waits for any other.
    pub(crate) async fn interrupt(&mut self) -> &mut T {
        if let Some(abort) = &self.abort {
            abort.abort();
        }
        // Whether the operation succeeds no longer matters.
        drop(self.finish().await);
        self.idle()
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
