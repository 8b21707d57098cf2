//! The change feed.

use crate::error::Result;
use crate::metadata::time;
use futures_util::stream::{BoxStream, Stream, StreamExt};
use hadal_client_core::{Change, ClientError, EventBatch};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

/// A stream of the changes to the namespace, in order and exactly once, even across failovers.
///
/// The stream remains usable after an error. After a [gap](crate::Error::missing_transactions), it
/// continues with the oldest available change. Otherwise, it continues where it left off.
#[must_use = "streams do nothing unless polled"]
pub struct Changes(pub(crate) BoxStream<'static, Result<EventBatch, ClientError>>);

impl Changes {
    /// Waits for the next transaction. This method is cancel safe.
    pub async fn next_transaction(&mut self) -> Result<Option<Transaction>> {
        self.next().await.transpose()
    }
}

impl Stream for Changes {
    type Item = Result<Transaction>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let batch = ready!(self.0.poll_next_unpin(cx));
        Poll::Ready(batch.map(|batch| Ok(Transaction(batch?))))
    }
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

/// One atomic change to the namespace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transaction(EventBatch);

crate::unwraps_to!(Transaction => EventBatch);

impl Transaction {
    /// The ID to save in order to resume after this transaction.
    pub fn id(&self) -> u64 {
        self.0.txid.0
    }

    /// The time on the NameNode's clock.
    pub fn time(&self) -> SystemTime {
        time(self.0.time_ms)
    }

    /// What happened. Only a concat has more than one event.
    pub fn events(&self) -> impl Iterator<Item = Event<'_>> {
        self.0.events.iter().map(|event| Event {
            path: &event.path,
            kind: match &event.change {
                Change::Mkdir { .. } => EventKind::CreateDir,
                Change::Create { .. } => EventKind::Create,
                Change::Append { .. } => EventKind::Append,
                Change::Close { length } => EventKind::Close(*length),
                Change::Truncate { length } => EventKind::Truncate(*length),
                Change::Rename { to } => EventKind::Rename(to),
                Change::Unlink => EventKind::Remove,
                Change::Times { .. }
                | Change::Replication { .. }
                | Change::Owner { .. }
                | Change::Permission { .. }
                | Change::Acl { .. }
                | Change::SetXAttr { .. }
                | Change::RemoveXAttr { .. } => EventKind::Attributes,
            },
        })
    }
}

/// A change to one path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Event<'a> {
    /// The absolute path at the time of the change.
    pub path: &'a str,
    /// What happened to it.
    pub kind: EventKind<'a>,
}

/// What happened to a path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum EventKind<'a> {
    /// A directory was created.
    CreateDir,
    /// A file was created or replaced, and is open for writing.
    Create,
    /// A file was reopened for writing.
    Append,
    /// A file was closed with this many bytes. As in HDFS, the length is unknown after a concat.
    Close(Option<u64>),
    /// A file was shortened to this many bytes.
    Truncate(u64),
    /// A file or directory was moved to this path, replacing anything that was there.
    Rename(&'a str),
    /// A file was removed, or a directory with everything under it.
    Remove,
    /// The times, owner, permissions, ACL, replication or extended attributes changed.
    Attributes,
}
