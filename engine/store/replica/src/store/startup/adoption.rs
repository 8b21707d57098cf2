//! Adds the replicas that HDFS left on the volumes to the map at startup.

use super::{Loader, rank};
use crate::adopted::IndexEntry;
use crate::adopted::tombstones::Fate;
use crate::replica::adopted::{AdoptedFiles, AdoptedReplica};
use crate::replica::file::Access;
use crate::volume::trashed::Trashed;
use crate::{CorruptReplica, CreateSpec, ReplicaWriter, StoreError};
use bytes::Bytes;
use hadal_env::Disk;
use hadal_types::{Block, ReplicaState, mix};

impl<D: Disk> Loader<'_, D> {
    /// Loads the volume's lower layer, if any. The store's own replicas must be in the map.
    pub(crate) async fn adopt_volume(&mut self) -> Result<(), StoreError> {
        let volume = self.volume;
        let Some((mut entries, tombstones)) = volume.open_lower().await? else {
            return Ok(());
        };
        self.report.damaged_tombstones += tombstones.damaged;
        if entries.iter().any(|it| !tombstones.contains(it.block().id)) {
            volume.check_lower().await?;
        }
        // A crash can tear a copy, but that is no reason to report the original as corrupt.
        self.report.corrupt.retain(|corrupt| {
            corrupt.storage != volume.storage
                || tombstones.contains(corrupt.id)
                || !entries.iter().any(|it| it.block().id == corrupt.id)
        });
        // Inserting in the map's order avoids several cache misses per replica.
        entries.sort_unstable_by_key(|it| mix(it.block().id));
        for entry in entries {
            let block = entry.block();
            match tombstones.fate(block.id) {
                Fate::Live => {
                    let is_suspect = tombstones.may_be_missing(block.id);
                    if !is_suspect || volume.has_adopted_file(block).await? {
                        match self.adopt(&entry, is_suspect).await {
                            // The tombstone is missing, as after a crash.
                            Err(StoreError::OutOfSpace { .. })
                                if self.store.find(block.id).is_ok() => {}
                            Err(full @ StoreError::OutOfSpace { .. }) => {
                                self.report.postponed.push((block.id, full))
                            }
                            other => other?,
                        }
                    }
                }
                Fate::Trashed(upgrade) => volume.shared.add_trash(Trashed::adopted(upgrade, block)),
                Fate::Deleted => volume.lower().hold(block),
                Fate::Unlinked => {}
            }
        }
        Ok(())
    }

    async fn adopt(&mut self, entry: &IndexEntry, is_suspect: bool) -> Result<(), StoreError> {
        let volume = self.volume;
        let block = entry.block();
        let state = if entry.is_open {
            ReplicaState::Rwr
        } else {
            ReplicaState::Finalized
        };
        // A crash interrupted a copy. Duplicates on other volumes are left to the merge.
        if let Ok(other) = self.store.find(block.id) {
            self.report.removed += 1;
            // A copy whose sync failed passes verification in the page cache, but may never reach
            // the device. It must not replace the original, unless a tombstone is damaged or the
            // original went missing and was replicated again.
            let is_unconfirmed = self.report.damaged_tombstones == 0 && !is_suspect;
            let order = rank(other.block(), other.state()).cmp(&rank(block, state));
            if order.is_gt() || (order.is_eq() && !is_unconfirmed && other.persist().await.is_ok())
            {
                return volume.set_fate(block, Fate::Deleted).await;
            }
            self.store.purge_replica(&other).await?;
        }
        if entry.is_open {
            return Box::pin(self.adopt_open(block)).await;
        }
        self.store.list_adopted(volume, block);
        Ok(())
    }

    /// Replaces a replica that was being written with an RWR replica in Hadal's format.
    async fn adopt_open(&mut self, block: Block) -> Result<(), StoreError> {
        let volume = self.volume;
        let Err(error) = self.copy_open(block).await else {
            return volume.set_fate(block, Fate::Deleted).await;
        };
        if let Ok(partial) = self.store.find(block.id) {
            self.store.purge_replica(&partial).await?;
        }
        let what = match &error {
            StoreError::Corrupt { what, .. } => *what,
            StoreError::ChecksumMismatch { .. } => "data does not match its checksums",
            _ => {
                volume.alive()?;
                self.report.postponed.push((block.id, error));
                return Ok(());
            }
        };
        // HDFS does not write the header of the meta file until the first data arrives.
        if block.length == 0 {
            return volume.set_fate(block, Fate::Deleted).await;
        }
        // Keep the files even after finalization, because they may be the last copy.
        let [data, _] = volume.lower().paths(block);
        self.report.corrupt.push(CorruptReplica {
            id: block.id,
            known: Some((block.generation_stamp, block.length)),
            storage: volume.storage,
            kept: Some(data),
            what,
        });
        volume.set_fate(block, Fate::Unlinked).await
    }

    async fn copy_open(&self, block: Block) -> Result<(), StoreError> {
        let volume = self.volume;
        let source = AdoptedReplica::new(volume, block);
        let files = source.open(Access::Cached).await?;
        let length = files.open_length().await?;
        let spec = CreateSpec {
            bytes_per_checksum: files.geometry.bytes_per_checksum as u32,
            writer_crc: files.geometry.writer_crc,
            expected_length: length,
            storage: Some(volume.storage),
        };
        let writer = self
            .store
            .create_rbw(block.id, block.generation_stamp, spec)
            .await?;
        copy_prefix(&files, length, writer).await?;
        let copy = self.store.find(block.id)?;
        copy.release_reservation(length);
        copy.meta.borrow_mut().state = ReplicaState::Rwr;
        Ok(())
    }
}

async fn copy_prefix<D: Disk>(
    files: &AdoptedFiles<D>,
    length: u64,
    mut writer: ReplicaWriter<D>,
) -> Result<(), StoreError> {
    for offset in (0..length).step_by(files.geometry.group) {
        let mut part = files.read_part(offset, length, Access::Cached).await?;
        // Return the read buffer to the pool first, because the write may have to wait for one.
        part.data = Bytes::copy_from_slice(&part.data);
        writer.write(offset, &[part.data], &part.checksums).await?;
    }
    writer.sync().await?;
    writer.set_visible_length(length);
    writer.keep_for_recovery().await
}
