//! Writes to an open replica.

use crate::queue::DiskQueue;
use crate::replica::Replica;
use crate::replica::write::Body;
use crate::replica::write::writeback::Writeback;
use crate::{ReplicaInfo, ReplicaStore, StoreError};
use bytes::Bytes;
use futures_util::lock::MutexGuard;
use hadal_env::Disk;
use hadal_types::{Block, ReplicaState};
use std::rc::{Rc, Weak};

/// The exclusive writer of an open replica. The writer is stopped if the replica is recovered,
/// deleted or taken over by another pipeline. Its next call then returns [`StoreError::Fenced`].
///
/// While gathering data, the writer holds one aligned buffer of at most `group_bytes`, which
/// [`ReplicaWriter::rest`] releases. In-flight writes hold up to `writes_in_flight` more buffers.
/// Dropping the writer leaves the replica and its buffer as they are, so call
/// [`ReplicaWriter::keep_for_recovery`] when the connection is lost.
pub struct ReplicaWriter<D: Disk> {
    store: ReplicaStore<D>,
    replica: Rc<Replica<D>>,
    token: u64,
    /// The number of bytes that the replica had when this writer took over.
    inherited: u64,
    writes_behind: bool,
}

impl<D: Disk> ReplicaWriter<D> {
    pub(crate) fn new(store: ReplicaStore<D>, replica: Rc<Replica<D>>, token: u64) -> Self {
        let inherited = replica.meta.borrow().received;
        Self {
            store,
            replica,
            token,
            inherited,
            writes_behind: false,
        }
    }

    async fn hold(&self) -> Result<BodyGuard<'_, D>, StoreError> {
        let guard = self.replica.body.lock().await;
        self.replica.volume.alive()?;
        if !self.is_current() || guard.is_none() {
            return Err(StoreError::Fenced {
                id: self.replica.id,
            });
        }
        Ok(guard)
    }

    fn body<'a>(&self, guard: &'a mut BodyGuard<'_, D>) -> &'a mut Body<D> {
        let body = guard
            .as_mut()
            .expect("hold() checked that the replica has a body");
        if self.writes_behind {
            body.allow_write_behind(&self.replica);
        }
        body
    }

    /// Returns whether this is still the replica's writer, meaning that no recovery, takeover or
    /// deletion has stopped it.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.visibility().is_current()
    }

    /// Returns the replica's current metadata.
    #[must_use]
    pub fn info(&self) -> ReplicaInfo {
        self.replica.info()
    }

    /// Makes the writer take its turns in `queue`. Call this before the first write. If it
    /// `syncs_on_close`, data goes to the device while more arrives. That is a hint, and affects no
    /// guarantee. The caller must heed [`Writeback::is_full`]. Returns `None` if the writer is being
    /// stopped.
    pub fn join_queue(
        &mut self,
        queue: Rc<dyn DiskQueue>,
        syncs_on_close: bool,
    ) -> Option<Rc<Writeback>> {
        self.try_body(|body| body.join_queue(&self.replica, queue, syncs_on_close))
    }

    /// Keeps the replica in the page cache, for a reader that is expected soon.
    pub fn prefer_cache(&mut self) {
        self.try_body(Body::prefer_cache);
    }

    /// Calls `action` unless the replica is busy, or this writer has been stopped.
    fn try_body<T>(&self, action: impl FnOnce(&mut Body<D>) -> T) -> Option<T> {
        let mut guard = self.replica.body.try_lock().filter(|_| self.is_current())?;
        guard.as_deref_mut().map(action)
    }

    /// Writes one packet, which may be split into any number of slices. `checksums` holds a
    /// little-endian CRC32C for every chunk that the packet touches. The data is verified as it is
    /// copied into the aligned buffer. On [`StoreError::ChecksumMismatch`], the chunks before the
    /// bad one have been accepted.
    ///
    /// `offset` must be the number of bytes received so far, or a chunk boundary at or below that.
    /// Bytes that were already received are verified and skipped. This happens when a client
    /// resends a partial chunk after a flush, or whole packets after a pipeline recovery. If a
    /// packet starts mid-chunk, as in an append, its first checksum covers only the packet's own
    /// bytes.
    ///
    /// Resent bytes that predate this writer are not compared with the replica. The writer may lack
    /// read permission, and could otherwise work them out from which checksums are accepted.
    ///
    /// This normally returns without waiting for the disk. It waits only if no buffer is free, or if
    /// the maximum number of writes is already in flight.
    pub async fn write(
        &mut self,
        offset: u64,
        data: &[Bytes],
        checksums: &[u8],
    ) -> Result<(), StoreError> {
        self.gather(offset, data, checksums, false).await.map(drop)
    }

    /// Like [`Self::write`], but also returns the packet for forwarding. Its bytes then come from the
    /// buffer that the disk writes from, unless the packet is short.
    pub async fn write_and_share(
        &mut self,
        offset: u64,
        data: &[Bytes],
        checksums: &[u8],
    ) -> Result<Vec<Bytes>, StoreError> {
        let shared = self.gather(offset, data, checksums, true).await?;
        Ok(shared.unwrap_or_else(|| data.to_vec()))
    }

    async fn gather(
        &self,
        offset: u64,
        data: &[Bytes],
        checksums: &[u8],
        shares: bool,
    ) -> Result<Option<Vec<Bytes>>, StoreError> {
        let mut guard = self.hold().await?;
        // A writer that flushes keeps only a small reservation, so many of them could fill the disk.
        if self.replica.meta.borrow().reservation == 0
            && self.replica.volume.is_exhausted()
            && data.iter().any(|it| !it.is_empty())
        {
            return Err(StoreError::OutOfSpace { wanted: 0 });
        }
        self.body(&mut guard)
            .write(
                &self.replica,
                self.inherited,
                offset,
                data,
                checksums,
                shares,
            )
            .await
    }

    /// Lets [`Self::flush`] leave bytes in write buffers, if the process has any and
    /// [`ReplicaStore::set_format`] permits it. In return, call [`Self::write_behind`] within a second
    /// of each flush.
    pub fn allow_write_behind(&mut self) {
        self.writes_behind = true;
    }

    /// Implements hflush. Makes every byte received survive a crash of this process, and returns the
    /// number of bytes. Unless they can stay in write buffers, this waits until the kernel has written
    /// them. A small TEMPORARY replica offers no such guarantee and stays in memory.
    pub async fn flush(&mut self) -> Result<u64, StoreError> {
        let mut guard = self.hold().await?;
        let (body, counters) = (self.body(&mut guard), &self.replica.volume.counters);
        if body.buffer(&self.replica).await? {
            counters.update(|c| c.flushes_buffered += 1);
        } else {
            body.prefer_cache();
            body.flush(&self.replica).await?;
            counters.update(|c| c.flushes_written += 1);
        }
        Ok(body.received())
    }

    /// Writes out what flushes have left in write buffers, and adapts the size of the gather buffer to
    /// the bytes received since the last call.
    pub async fn write_behind(&mut self) -> Result<(), StoreError> {
        let mut guard = self.hold().await?;
        let body = self.body(&mut guard);
        body.write_out(&self.replica).await?;
        body.shrink(&self.replica);
        Ok(())
    }

    /// Implements hsync. Waits until every byte received is on the device.
    pub async fn sync(&mut self) -> Result<u64, StoreError> {
        let mut guard = self.hold().await?;
        let body = self.body(&mut guard);
        body.sync(&self.replica).await?;
        Ok(body.received())
    }

    /// Returns the size of the buffer that [`Self::rest`] would free.
    #[must_use]
    pub fn buffer_bytes(&self) -> usize {
        self.try_body(|body| body.buffer_bytes()).unwrap_or(0)
    }

    /// Flushes the received data and frees the buffers of an idle writer. The next write acquires
    /// new buffers.
    pub async fn rest(&mut self) -> Result<(), StoreError> {
        let mut guard = self.hold().await?;
        self.body(&mut guard).rest(&self.replica).await
    }

    /// Records that every downstream node has acknowledged `length` bytes. The last node of a
    /// pipeline passes the number of bytes it has received. These bytes become visible to readers
    /// once they are flushed, and pipeline recovery preserves them. The value never decreases.
    pub fn set_visible_length(&self, length: u64) {
        self.visibility().extend_to(length);
    }

    /// Returns a handle that sets the visible length while this writer is busy.
    #[must_use]
    pub fn visibility(&self) -> Visibility<D> {
        Visibility {
            replica: Rc::downgrade(&self.replica),
            token: self.token,
        }
    }

    /// Closes the replica and marks it FINALIZED. If `durable` is set, the replica is on the device
    /// when this returns. Otherwise, it stays FINALIZED after a restart only if all of its data
    /// passes verification.
    pub async fn finish(self, durable: bool) -> Result<Block, StoreError> {
        let mut guard = self.hold().await?;
        let stamp = self.replica.stamp();
        let body = self.body(&mut guard);
        if let Err(error) = body.finish(&self.replica, stamp, durable).await {
            abandon_writer(&self.replica, &mut guard).await;
            self.replica.take_over();
            return Err(error);
        }
        *guard = None;
        self.replica.take_over();
        self.replica.resume_loans().await?;
        Ok(self.replica.block())
    }

    /// Handles a lost connection. Flushes the received data, frees the buffers, and leaves an RBW
    /// replica in place for pipeline recovery. A TEMPORARY replica is deleted.
    pub async fn keep_for_recovery(self) -> Result<(), StoreError> {
        let mut guard = self.hold().await?;
        if self.replica.meta.borrow().state == ReplicaState::Temporary {
            drop(guard);
            return self.store.purge_replica(&self.replica).await;
        }
        let body = self.body(&mut guard);
        let flushed = match body.flush(&self.replica).await {
            Ok(()) => body.record_sync(&self.replica).await,
            failed => failed,
        };
        match flushed {
            Ok(()) => *guard = None,
            Err(_) => abandon_writer(&self.replica, &mut guard).await,
        }
        self.replica.take_over();
        flushed
    }
}

/// Controls how much of an open replica readers see. It has no effect once its writer has stopped.
pub struct Visibility<D: Disk> {
    replica: Weak<Replica<D>>,
    token: u64,
}

impl<D: Disk> Visibility<D> {
    /// See [`ReplicaWriter::is_current`].
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.replica.upgrade().is_some_and(|replica| {
            let meta = replica.meta.borrow();
            !meta.gone && meta.writer == self.token
        })
    }

    /// Records that other nodes may show `length` bytes to readers. Call this before forwarding
    /// them. `has_caught_up` means that the writer has resent whatever an earlier pipeline received.
    pub fn accept(&self, length: u64, has_caught_up: bool) {
        let Some(replica) = self.replica.upgrade() else {
            return;
        };
        let mut meta = replica.meta.borrow_mut();
        if meta.writer == self.token {
            meta.history.accepted = meta.history.accepted.max(length);
            meta.history.is_catching_up &= !has_caught_up;
        }
    }

    /// See [`ReplicaWriter::set_visible_length`].
    pub fn extend_to(&self, length: u64) {
        let Some(replica) = self.replica.upgrade() else {
            return;
        };
        let mut meta = replica.meta.borrow_mut();
        if meta.writer == self.token {
            meta.acked = meta.acked.max(length.min(meta.received));
        }
    }
}

pub(crate) type BodyGuard<'a, D> = MutexGuard<'a, Option<Box<Body<D>>>>;

/// Stops a writer after a failed write, usually caused by a full disk, and frees its buffers. The
/// replica keeps the data that is already on disk. The rest is lost, but it was never acknowledged
/// as flushed.
pub(crate) async fn abandon_writer<D: Disk>(replica: &Replica<D>, guard: &mut BodyGuard<'_, D>) {
    if let Some(body) = guard.as_mut() {
        body.abandon(replica).await;
    }
    **guard = None;
    let mut meta = replica.meta.borrow_mut();
    meta.received = meta.on_disk;
    meta.acked = meta.acked.min(meta.on_disk);
}
