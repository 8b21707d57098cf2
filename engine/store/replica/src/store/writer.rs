//! Writing one open replica.

use crate::replica::Replica;
use crate::replica::body::Body;
use crate::{ReplicaInfo, ReplicaStore, StoreError};
use bytes::Bytes;
use futures_util::lock::MutexGuard;
use hadal_env::Disk;
use hadal_types::{Block, ReplicaState};
use std::rc::Rc;

/// The one writer of an open replica. A recovery, a take-over by another pipeline or a deletion stops it: its
/// next call answers [`StoreError::Fenced`].
///
/// It holds one aligned buffer of at most `group_bytes` while bytes are gathered (until [`ReplicaWriter::rest`]), and up to
/// `writes_in_flight` more. Dropping it leaves the replica as it is, with its buffer; call
/// [`ReplicaWriter::keep_for_recovery`] when the connection is lost.
pub struct ReplicaWriter<D: Disk> {
    store: ReplicaStore<D>,
    replica: Rc<Replica<D>>,
    token: u64,
}

impl<D: Disk> ReplicaWriter<D> {
    pub(crate) fn new(store: ReplicaStore<D>, replica: Rc<Replica<D>>, token: u64) -> Self {
        Self {
            store,
            replica,
            token,
        }
    }

    async fn hold(&self) -> Result<Held<'_, D>, StoreError> {
        let held = self.replica.body.lock().await;
        self.replica.volume.alive()?;
        if !self.is_current() || held.is_none() {
            return Err(StoreError::Fenced {
                id: self.replica.id,
            });
        }
        Ok(held)
    }

    /// Whether this is still the replica's writer: no recovery, take-over or deletion has stopped it.
    #[must_use]
    pub fn is_current(&self) -> bool {
        let meta = self.replica.meta.borrow();
        !meta.gone && meta.writer == self.token
    }

    /// What is known of the replica.
    #[must_use]
    pub fn info(&self) -> ReplicaInfo {
        self.replica.info()
    }

    /// Takes one packet, in any number of slices. `checksums` holds a little-endian CRC32C for every chunk the packet
    /// touches. Bytes are verified while they are copied into the aligned buffer; on
    /// [`StoreError::ChecksumMismatch`] the chunks before the bad one were taken.
    ///
    /// `offset` is the number of bytes received so far, or the start of a chunk at or below it: bytes known already (a
    /// partial chunk sent again after a flush, or whole packets sent again after a pipeline recovery) are verified and
    /// skipped. A packet that starts inside a chunk (append) has a first checksum over its own bytes only.
    ///
    /// Waits only for a buffer, or for the oldest write when enough are in flight.
    pub async fn write(
        &mut self,
        offset: u64,
        data: &[Bytes],
        checksums: &[u8],
    ) -> Result<(), StoreError> {
        let mut held = self.hold().await?;
        held.as_mut()
            .expect("held")
            .write(&self.replica, offset, data, checksums)
            .await
    }

    /// hflush: the kernel has completed the write of every byte received; they survive the death of this process.
    /// Returns how many. (A small TEMPORARY replica promises nothing and stays in memory.)
    pub async fn flush(&mut self) -> Result<u64, StoreError> {
        let mut held = self.hold().await?;
        let body = held.as_mut().expect("held");
        body.flush(&self.replica).await?;
        Ok(body.received())
    }

    /// hsync: as [`ReplicaWriter::flush`], and on the device.
    pub async fn sync(&mut self) -> Result<u64, StoreError> {
        let mut held = self.hold().await?;
        let body = held.as_mut().expect("held");
        body.sync(&self.replica).await?;
        Ok(body.received())
    }

    /// For an idle writer: flushes what was received and frees the buffers. The next bytes take new ones.
    pub async fn rest(&mut self) -> Result<(), StoreError> {
        let mut held = self.hold().await?;
        held.as_mut().expect("held").rest(&self.replica).await
    }

    /// Tells the store that every node downstream has acknowledged this many bytes (for the last node of a pipeline: that it
    /// received them). Readers see them once they are on disk; a pipeline recovery keeps them. Never goes back.
    pub fn set_visible_length(&self, length: u64) {
        let mut meta = self.replica.meta.borrow_mut();
        if meta.writer == self.token {
            meta.acked = meta.acked.max(length.min(meta.received));
        }
    }

    /// Closes the replica: FINALIZED. With `durable` it is on the device at return. Otherwise a restart keeps it FINALIZED
    /// only if all of it verifies.
    pub async fn finish(self, durable: bool) -> Result<Block, StoreError> {
        let mut held = self.hold().await?;
        let stamp = self.replica.stamp();
        let body = held.as_mut().expect("held");
        if let Err(error) = body.finish(&self.replica, stamp, durable).await {
            abandon_writer(&self.replica, &mut held).await;
            self.replica.take_over();
            return Err(error);
        }
        *held = None;
        self.replica.take_over();
        Ok(self.replica.block())
    }

    /// For a lost connection: flushes what was received, frees the buffers, and leaves an RBW to pipeline recovery. A
    /// TEMPORARY replica is deleted.
    pub async fn keep_for_recovery(self) -> Result<(), StoreError> {
        let mut held = self.hold().await?;
        if self.replica.meta.borrow().state == ReplicaState::Temporary {
            drop(held);
            let deleted = self.store.delete_replica(&self.replica).await?;
            return self.store.collect(deleted).await;
        }
        let flushed = held.as_mut().expect("held").flush(&self.replica).await;
        match flushed {
            Ok(()) => *held = None,
            Err(_) => abandon_writer(&self.replica, &mut held).await,
        }
        self.replica.take_over();
        flushed
    }
}

pub(crate) type Held<'a, D> = MutexGuard<'a, Option<Box<Body<D>>>>;

/// Ends a writer after a failed write, mostly on a full disk, and frees its buffers. The replica keeps what is on disk. The
/// rest is lost, but was never acknowledged as flushed.
pub(crate) async fn abandon_writer<D: Disk>(replica: &Replica<D>, held: &mut Held<'_, D>) {
    if let Some(body) = held.as_mut() {
        // The running writes own buffers, so they must end first. Their outcome changes nothing.
        let _ = body.drain(replica).await;
    }
    **held = None;
    let mut meta = replica.meta.borrow_mut();
    meta.received = meta.on_disk;
    meta.acked = meta.acked.min(meta.on_disk);
}
