//! Moves a FINALIZED replica to another volume.
//!
//! The copy is built outside the map while the original stays available and unlocked. Once the copy
//! is durable, it takes the original's place, unless the original has changed in the meantime. The
//! original is deleted last. A crash can leave both, and startup then keeps the newer one, or the
//! first one if they are equal.

use super::writer::BodyGuard;
use crate::replica::Replica;
use crate::{CreateSpec, ReadPart, ReplicaStore, ReplicaWriter, StoreError};
use bytes::Bytes;
use hadal_env::Disk;
use hadal_types::{Block, ReplicaState, StorageUuid};
use std::rc::Rc;

/// A move in progress.
#[must_use = "a move must end with `commit` or `abort`, which remove the replica that is left over"]
pub struct ReplicaMove<D: Disk> {
    store: ReplicaStore<D>,
    block: Block,
    original: Rc<Replica<D>>,
    /// The original's writer token when the move began. A deletion changes the token as it starts.
    token: u64,
    copy: Rc<Replica<D>>,
}

impl<D: Disk> ReplicaStore<D> {
    /// Starts moving a replica to `storage`. The caller reads the replica at its own pace, and
    /// passes the data to [`ReplicaMove::write`].
    ///
    /// # Errors
    /// Fails if the replica is already on `storage`, is already moving, or does not fit there.
    pub async fn begin_move(
        &self,
        block: Block,
        storage: StorageUuid,
    ) -> Result<ReplicaMove<D>, StoreError> {
        let (id, stamp) = (block.id, block.generation_stamp);
        let original = self.find(id)?;
        let info = original.info();
        if info.storage == storage {
            return Err(StoreError::AlreadyExists {
                id,
                state: info.state,
                stamp,
            });
        }
        self.begin_copy(original, block, storage).await
    }

    /// Like [`Self::begin_move`], but the copy of an adopted replica may be on the same storage.
    pub(super) async fn begin_copy(
        &self,
        original: Rc<Replica<D>>,
        block: Block,
        storage: StorageUuid,
    ) -> Result<ReplicaMove<D>, StoreError> {
        let (id, stamp) = (block.id, block.generation_stamp);
        let info = original.describe().await?;
        // If the original was deleted meanwhile, a new replica may be using the block's file names.
        original.check_present()?;
        let spec = CreateSpec {
            bytes_per_checksum: info.bytes_per_checksum,
            writer_crc: info.writer_crc,
            expected_length: block.length,
            storage: Some(storage),
        };
        let copy = self.create_unlisted(id, stamp, &spec, ReplicaState::Temporary)?;
        self.inner.moving.borrow_mut().insert(id);
        let token = original.meta.borrow().writer;
        Ok(ReplicaMove {
            store: self.clone(),
            block,
            original,
            token,
            copy,
        })
    }
}

impl<D: Disk> ReplicaMove<D> {
    fn writer(&self) -> ReplicaWriter<D> {
        ReplicaWriter::new(self.store.clone(), self.copy.clone(), 1)
    }

    /// Fails if an append, a recovery or a deletion has taken over the original.
    fn check_unchanged(&self) -> Result<(), StoreError> {
        let original = &self.original;
        original.check_present()?;
        if original.state() != ReplicaState::Finalized
            || original.block() != self.block
            || original.meta.borrow().writer != self.token
        {
            return Err(StoreError::Fenced { id: self.block.id });
        }
        Ok(())
    }

    /// Appends the original's next part to the copy.
    pub async fn write(&self, mut part: ReadPart) -> Result<(), StoreError> {
        self.check_unchanged()?;
        // Return the read buffer to the pool first, because the write may have to wait for one.
        part.data = Bytes::copy_from_slice(&part.data);
        self.writer()
            .write(part.offset, &[part.data], &part.checksums)
            .await
    }

    /// Returns whether the original has readers. This is meaningful only after the switch.
    #[must_use]
    pub fn has_readers(&self) -> bool {
        Rc::strong_count(&self.original) > 1
    }

    /// Makes the copy durable, switches to it, awaits `switched`, and deletes the original. Nothing
    /// can modify the replica until this returns.
    ///
    /// # Errors
    /// If the move fails before the switch, the copy is removed and `switched` never runs.
    pub async fn commit(&self, switched: impl Future<Output = ()>) -> Result<(), StoreError> {
        let finished = self.writer().finish(true).await;
        // Keep the copy locked until the original is gone. Otherwise, the replica could be reported
        // as deleted and then reappear after a crash.
        let guard = self.copy.body.lock().await;
        let original_guard = match finished.and_then(|copied| self.switch(copied)) {
            Ok(original_guard) => original_guard,
            Err(error) => {
                drop(guard);
                self.abort().await?;
                return Err(error);
            }
        };
        switched.await;
        let deleted = self
            .store
            .delete_locked(&self.original, original_guard)
            .await?;
        drop(guard);
        self.store.collect(deleted).await
    }

    /// Puts the copy in the map, and returns the lock on the original.
    fn switch(&self, copied: Block) -> Result<BodyGuard<'_, D>, StoreError> {
        assert_eq!(copied, self.block, "a move must copy the whole replica");
        self.check_unchanged()?;
        self.copy.volume.alive()?;
        // Do not wait for the lock, because operations that queued up behind the move would fail.
        let guard = self.original.body.try_lock();
        let guard = guard.ok_or(StoreError::Fenced { id: self.block.id })?;
        self.store.list(self.copy.clone());
        Ok(guard)
    }

    /// Removes the copy.
    pub async fn abort(&self) -> Result<(), StoreError> {
        self.store.purge_replica(&self.copy).await
    }
}

impl<D: Disk> Drop for ReplicaMove<D> {
    fn drop(&mut self) {
        self.store.inner.moving.borrow_mut().remove(&self.block.id);
    }
}
