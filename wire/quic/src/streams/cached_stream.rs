//! A call stream that is opened on first use and reopened after it ends.

use crate::streams::calls::CallClient;
use futures_util::lock::Mutex as AsyncMutex;
use hadal_proto::Protocol;

/// A cached call stream that all callers of a given peer share.
pub struct CachedStream<P>(AsyncMutex<Option<CallClient<P>>>);

impl<P> Default for CachedStream<P> {
    fn default() -> Self {
        Self(AsyncMutex::new(None))
    }
}

impl<P: Protocol> CachedStream<P> {
    /// Returns the stream if it is open, or `None` if it has ended or is still being opened.
    pub fn get(&self) -> Option<CallClient<P>> {
        let cached = self.0.try_lock()?;
        cached
            .as_ref()
            .filter(|stream| !stream.is_closed())
            .cloned()
    }

    /// Returns the stream, awaiting `open` to create one if necessary. Other callers wait in the
    /// meantime.
    ///
    /// # Errors
    /// Returns the error from `open`. The next caller then makes its own attempt.
    pub async fn get_or_open<E>(
        &self,
        open: impl Future<Output = Result<CallClient<P>, E>>,
    ) -> Result<CallClient<P>, E> {
        let mut cached = self.0.lock().await;
        if let Some(client) = cached.as_ref().filter(|stream| !stream.is_closed()) {
            return Ok(client.clone());
        }
        Ok(cached.insert(open.await?).clone())
    }

    /// Forces the next caller to open a new stream. Has no effect on a stream that is currently
    /// being opened.
    pub fn forget(&self) {
        if let Some(mut cached) = self.0.try_lock() {
            *cached = None;
        }
    }
}
