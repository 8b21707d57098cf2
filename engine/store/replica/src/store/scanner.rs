//! Checks replicas for the block scanner and the directory scanner.

use super::directory::{DirectoryFindings, DirectoryScan};
use crate::{CachePolicy, ReadPart, ReplicaInfo, ReplicaStore, StoreError, VerifyOutcome};
use hadal_env::{Disk, DiskOp};
use hadal_types::{Block, BlockId, ReplicaState, StorageUuid};
use std::rc::Rc;

impl<D: Disk> ReplicaStore<D> {
    /// Returns whether a storage exists and has not failed. Unlike [`ReplicaStore::volumes`], this
    /// is cheap.
    #[must_use]
    pub fn is_usable(&self, storage: StorageUuid) -> bool {
        self.volume(storage).is_ok()
    }

    /// Returns whether `storage` is in service on a spinning disk.
    #[must_use]
    pub fn is_rotational(&self, storage: StorageUuid) -> bool {
        self.volume(storage)
            .is_ok_and(|it| it.shared.is_rotational())
    }

    /// Returns the FINALIZED replica on `storage` with the lowest `mix(id)` greater than `after`.
    #[must_use]
    pub fn next_finalized(&self, storage: StorageUuid, after: Option<u64>) -> Option<ReplicaInfo> {
        let from = after.map_or(Some(0), |key| key.checked_add(1))?;
        self.forget_failed();
        let map = self.inner.map.borrow();
        let (_, block) = map.finalized_from(from).find(|(on, _)| *on == storage)?;
        drop(map);
        self.get(block.id)
    }

    /// Compares a storage's directories with this shard's FINALIZED replicas, without reading any
    /// replica data. Replicas are created and deleted concurrently, so a difference is reported
    /// only if a second check confirms it. Before each batch, `pace` is awaited with the number of
    /// names or replicas in that batch.
    ///
    /// # Errors
    /// Returns an error if the volume fails or the storage does not exist.
    pub async fn compare_directories(
        &self,
        storage: StorageUuid,
        pace: impl AsyncFnMut(usize),
    ) -> Result<DirectoryFindings, StoreError> {
        DirectoryScan::new(self, &self.volume(storage)?)
            .run(pace)
            .await
    }

    /// Reads a replica and verifies every chunk. An unreadable chunk is treated as corrupt. Returns
    /// [`VerifyOutcome::Gone`] if the replica changes during the read, or if it is still open and
    /// its readable part is intact, leaving it for a later scan.
    pub async fn verify(&self, id: BlockId) -> Result<VerifyOutcome, StoreError> {
        self.verify_paced(id, async || {}, |_| {}, async |_| {})
            .await
    }

    /// Like [`ReplicaStore::verify`], but holds the result of `turn` during each read, and awaits
    /// `done` with the number of bytes afterward. `inspect` sees each intact part.
    pub async fn verify_paced<T>(
        &self,
        id: BlockId,
        mut turn: impl AsyncFnMut() -> T,
        mut inspect: impl FnMut(&ReadPart),
        mut done: impl AsyncFnMut(u64),
    ) -> Result<VerifyOutcome, StoreError> {
        let Ok(replica) = self.find(id) else {
            return Ok(VerifyOutcome::Gone);
        };
        let before = replica.info();
        let Some(length) = before.readable_length(before.bytes_flushed) else {
            return Ok(VerifyOutcome::Gone);
        };
        let is_open = before.state != ReplicaState::Finalized;
        let block = Block {
            length,
            ..before.block
        };
        let (mut reader, mut corruption) = match self
            .open_located(block, 0, length, CachePolicy::Never)
            .await
        {
            Ok(reader) => (Some(reader.without_read_ahead()), None),
            // The replica's file is missing, or the header of an adopted replica is unreadable.
            Err(error) => (None, Some(corruption_at(0, error)?)),
        };
        let mut bytes = 0;
        while let Some(reader) = reader.as_mut().filter(|reader| !reader.range().is_empty()) {
            let chunk = reader.bytes_per_checksum();
            let (turn, start) = (turn().await, bytes);
            let read = reader.verify_turn(|part| {
                inspect(part);
                bytes += part.data.len() as u64;
            });
            let read = read.await;
            drop(turn);
            match read {
                Ok(()) => done(bytes - start).await,
                Err(StoreError::OutOfRange { .. }) => return Ok(VerifyOutcome::Gone),
                Err(error) => {
                    corruption = Some(corruption_at(bytes / chunk as u64, error)?);
                    break;
                }
            }
        }
        // An open replica only grows for as long as it keeps its generation stamp.
        let is_unchanged = self
            .find(id)
            .is_ok_and(|current| Rc::ptr_eq(&current, &replica))
            && (replica.info() == before || (is_open && replica.stamp() == block.generation_stamp));
        Ok(match corruption {
            _ if !is_unchanged => VerifyOutcome::Gone,
            Some(outcome) => outcome,
            None if is_open => VerifyOutcome::Gone,
            None => VerifyOutcome::Ok { bytes },
        })
    }
}

/// Turns an error at `chunk` into a verdict on the replica, or returns it if it has another cause.
fn corruption_at(chunk: u64, error: StoreError) -> Result<VerifyOutcome, StoreError> {
    let what = match error {
        StoreError::Corrupt { what, .. } => what,
        StoreError::Disk(error) if error.op == DiskOp::Read => "the disk cannot read it",
        other => return Err(other),
    };
    Ok(VerifyOutcome::Corrupt { chunk, what })
}
