//! The change feed as a [`Stream`].

use crate::dfs::{DistributedFileSystem, call, unexpected};
use crate::error::ClientError;
use futures_util::{Stream, stream};
use hadal_env::Runtime;
use hadal_proto::client::{Request, Response};
use hadal_proto::feed::{EventBatch, EventPage};
use hadal_types::TxId;
use std::collections::VecDeque;

/// The polling interval of a consumer that has just caught up. It doubles while nothing changes.
const POLL_MIN_MS: u64 = 20;
const POLL_MAX_MS: u64 = 500;

impl<R: Runtime> DistributedFileSystem<R> {
    /// Returns the txid of the last committed edit. Pass it to [`Self::events`] to follow all later
    /// changes.
    ///
    /// # Errors
    /// Fails with `AccessDenied` unless the caller is a superuser.
    pub async fn current_txid(&self) -> Result<TxId, ClientError> {
        call!(self, Request::GetCurrentTxid, Response::CurrentTxid { txid } => txid)
    }

    /// Streams the changes after the txid `after`, in order and exactly once, even across
    /// failovers. The stream never ends. Only superusers may read it.
    ///
    /// # Errors
    /// The stream remains usable after an error. After [`ClientError::MissingEvents`], it continues
    /// with the oldest available event. After any other error, it continues where it left off.
    pub fn events(
        &self,
        after: TxId,
    ) -> impl Stream<Item = Result<EventBatch, ClientError>> + Unpin + use<R> {
        self.events_until(after, TxId(u64::MAX))
    }

    /// Like [`Self::events`], but ends after the edit `last`.
    pub fn events_until(
        &self,
        after: TxId,
        last: TxId,
    ) -> impl Stream<Item = Result<EventBatch, ClientError>> + Unpin + use<R> {
        let consumer = Consumer {
            dfs: self.clone(),
            next: TxId(after.0.saturating_add(1)),
            last,
            batches: VecDeque::new(),
            missing_from: None,
            pause_ms: 0,
        };
        Box::pin(stream::unfold(consumer, |mut consumer| async move {
            let item = consumer.next_batch().await.transpose()?;
            Some((item, consumer))
        }))
    }

    async fn event_page(&self, from: TxId) -> Result<EventPage, ClientError> {
        call!(self, Request::GetEvents { from }, Response::Events { page } => page)
    }
}

struct Consumer<R: Runtime> {
    dfs: DistributedFileSystem<R>,
    /// The first txid of the next page.
    next: TxId,
    last: TxId,
    /// The rest of the current page.
    batches: VecDeque<EventBatch>,
    /// The start of a gap whose end is not known yet.
    missing_from: Option<TxId>,
    /// How long to wait before requesting the next page.
    pause_ms: u64,
}

impl<R: Runtime> Consumer<R> {
    async fn next_batch(&mut self) -> Result<Option<EventBatch>, ClientError> {
        while self.batches.is_empty() && (self.next <= self.last || self.missing_from.is_some()) {
            self.fetch().await?;
        }
        Ok(self
            .batches
            .pop_front()
            .filter(|batch| batch.txid <= self.last))
    }

    async fn fetch(&mut self) -> Result<(), ClientError> {
        if self.pause_ms > 0 {
            let runtime = &self.dfs.shared.runtime;
            runtime
                .sleep_until(runtime.now().after_ms(self.pause_ms))
                .await;
        }
        // Back off unless this call makes progress.
        self.pause_ms = (2 * self.pause_ms).clamp(POLL_MIN_MS, POLL_MAX_MS);
        let from = self.next;
        let page = self.dfs.event_page(from).await?;
        if page.next > from {
            let is_behind = page.next <= page.committed;
            self.pause_ms = if is_behind { 0 } else { POLL_MIN_MS };
        }
        self.next = page.next;
        self.batches = page.batches.into();
        if page.first > from {
            self.missing_from.get_or_insert(from);
            if page.first == page.next {
                // The gap may continue on the next page. Report all of it as one error.
                return Ok(());
            }
        }
        match self.missing_from.take() {
            Some(first) => Err(ClientError::MissingEvents {
                first,
                last: TxId(page.first.0.saturating_sub(1)),
            }),
            None => Ok(()),
        }
    }
}
