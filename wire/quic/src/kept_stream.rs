//! A call stream that is opened when it is first needed, and again after it has ended.

use crate::calls::CallClient;
use futures_util::lock::Mutex as AsyncMutex;
use hadal_proto::Protocol;

/// One call stream for all callers of a peer.
pub struct KeptStream<P>(AsyncMutex<Option<CallClient<P>>>);

impl<P> Default for KeptStream<P> {
    fn default() -> Self {
        Self(AsyncMutex::new(None))
    }
}

impl<P: Protocol> KeptStream<P> {
    /// The stream, unless it has ended or somebody is just opening it.
    pub fn get(&self) -> Option<CallClient<P>> {
        let kept = self.0.try_lock()?;
        kept.as_ref().filter(|it| !it.is_closed()).cloned()
    }

    /// The stream. If there is none, `open` makes it, while other callers wait.
    ///
    /// # Errors
    /// That of `open`. The next caller then tries for itself.
    pub async fn get_or_open<E>(
        &self,
        open: impl Future<Output = Result<CallClient<P>, E>>,
    ) -> Result<CallClient<P>, E> {
        let mut kept = self.0.lock().await;
        if let Some(client) = kept.as_ref().filter(|it| !it.is_closed()) {
            return Ok(client.clone());
        }
        Ok(kept.insert(open.await?).clone())
    }

    /// Makes the next caller open a new stream. One that is just being opened is left alone.
    pub fn forget(&self) {
        if let Some(mut kept) = self.0.try_lock() {
            *kept = None;
        }
    }
}
