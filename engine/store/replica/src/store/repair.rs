//! Repairs a damaged FINALIZED replica without ever giving up its intact chunks.
//!
//! A replica with its own files is overwritten in place, which needs no free space. Intact chunks
//! get the bytes that they already have, so a crash leaves the replica no worse than it was. A slot
//! or an adopted replica is replaced by a copy, as in a move.

use crate::layout::format::{TailRecord, encode_checksums};
use crate::layout::geometry::PAGE;
use crate::replica::Replica;
use crate::replica::file::{Access, ReplicaFile};
use crate::replica::location::Location;
use crate::{Geometry, ReadPart, ReplicaMove, ReplicaStore, StoreError, checksums_of};
use bytes::Bytes;
use hadal_env::Disk;
use hadal_types::{Block, ReplicaState};
use std::ops::Range;
use std::rc::Rc;

/// A repair in progress.
#[must_use = "a repair must end with `commit` or `abort`"]
pub struct ReplicaRepair<D: Disk> {
    replica: Rc<Replica<D>>,
    block: Block,
    geometry: Geometry,
    target: Target<D>,
}

enum Target<D: Disk> {
    InPlace(Rc<ReplicaFile<D>>),
    Copy(ReplicaMove<D>),
}

fn check_unchanged<D: Disk>(replica: &Replica<D>, block: Block) -> Result<(), StoreError> {
    replica.check_present()?;
    if replica.state() != ReplicaState::Finalized || replica.block() != block {
        return Err(StoreError::Fenced { id: block.id });
    }
    Ok(())
}

impl<D: Disk> ReplicaRepair<D> {
    /// Starts repairing the FINALIZED replica that matches `block`. The caller passes the correct
    /// bytes of all [`Self::ranges`] to [`Self::write`], in order.
    ///
    /// # Errors
    /// Fails if there is no such replica, if it is moving, or if its copy does not fit.
    pub async fn begin(store: &ReplicaStore<D>, block: Block) -> Result<Self, StoreError> {
        let replica = store.find(block.id)?;
        check_unchanged(&replica, block)?;
        let (geometry, target) = match replica.location() {
            Location::File(file) => (file.geometry, Target::InPlace(file)),
            _ => {
                let chunk = replica.describe().await?.bytes_per_checksum;
                let geometry = Geometry::new(chunk, store.inner.options.group_bytes)?;
                let copy = store.begin_copy(replica.clone(), block, replica.volume.storage);
                (geometry, Target::Copy(copy.await?))
            }
        };
        Ok(Self {
            replica,
            block,
            geometry,
            target,
        })
    }

    /// Returns consecutive byte ranges that cover the replica.
    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> + use<D> {
        let (length, group) = (self.block.length, self.geometry.group);
        (0..length)
            .step_by(group)
            .map(move |start| start..length.min(start + group as u64))
    }

    /// Stores the range that starts at `offset`. `is_intact` means that the replica already has
    /// these bytes. The call must not be canceled.
    ///
    /// # Errors
    /// Fails if the replica has changed or its files are missing, or if the disk is full or fails.
    pub async fn write(&self, offset: u64, data: Bytes, is_intact: bool) -> Result<(), StoreError> {
        let checksums = checksums_of(&data, self.geometry.bytes_per_checksum);
        let part = ReadPart {
            offset,
            data,
            checksums,
        };
        match &self.target {
            Target::Copy(copy) => copy.write(part).await,
            Target::InPlace(_) if is_intact => Ok(()),
            Target::InPlace(file) => {
                let _guard = self.replica.body.lock().await;
                check_unchanged(&self.replica, self.block)?;
                overwrite(file, &part).await
            }
        }
    }

    /// Finishes the repair, which is durable when this returns.
    ///
    /// # Errors
    /// Same as [`Self::write`].
    pub async fn commit(self) -> Result<(), StoreError> {
        match &self.target {
            Target::Copy(copy) => copy.commit(async {}).await,
            Target::InPlace(_) => {
                let _guard = self.replica.body.lock().await;
                check_unchanged(&self.replica, self.block)?;
                // Short-circuit readers have a copy of the checksums, which may be what was damaged.
                self.replica.resume_loans().await
            }
        }
    }

    /// Gives up, and keeps the damaged replica.
    ///
    /// # Errors
    /// Fails if the disk does.
    pub async fn abort(self) -> Result<(), StoreError> {
        match &self.target {
            Target::Copy(copy) => copy.abort().await,
            Target::InPlace(_) => Ok(()),
        }
    }
}

/// Durably overwrites one group with its checksums, and the tail record if the group has one. The
/// writes cover whole pages, so that the kernel need not read a bad sector first.
async fn overwrite<D: Disk>(file: &ReplicaFile<D>, part: &ReadPart) -> Result<(), StoreError> {
    let (volume, geometry, handles) = (&file.volume, file.geometry, file.open().await?);
    let end = part.offset + part.data.len() as u64;
    let (units, rest) = part
        .data
        .split_at((geometry.whole(end) - part.offset) as usize);
    let crcs: Vec<u32> = part.crcs().collect();
    let (unit_crcs, rest_crcs) = crcs.split_at(geometry.chunks(units.len()));

    // Direct writes must be durable before the same pages are written through the cache.
    file.sync().await?;
    file.begin_data_write(Access::Cached, end);
    volume
        .write_bytes(&handles.data, &part.data, part.offset)
        .await?;
    if !units.is_empty() {
        let mut head = vec![0; geometry.head];
        encode_checksums(
            file.id,
            part.offset / geometry.bytes_per_checksum as u64,
            unit_crcs,
            &mut head,
        );
        let offset = geometry.head_offset(part.offset / geometry.group as u64);
        file.begin_meta_write(offset + head.len() as u64);
        volume.write_bytes(&handles.meta, &head, offset).await?;
    }
    if !rest.is_empty() {
        let tail = file.tail.get().filter(|it| it.bytes as usize == rest.len());
        let tail = tail.ok_or(StoreError::corrupt(file.id, "missing tail record"))?;
        // An intact header is left as it is, so that a torn write cannot invalidate it.
        let offset = geometry.tail_offset(tail.slot);
        let old = volume
            .read_bytes(handles.meta.as_ref(), offset..offset + PAGE as u64)
            .await;
        let old = old
            .ok()
            .filter(|it| it.len() == PAGE)
            .and_then(|it| TailRecord::decode(&geometry, &it));
        let record = TailRecord {
            id: file.id,
            unit: tail.unit,
            bytes: tail.bytes,
            sequence: tail.sequence,
            synced_length: old.map_or(end, |it| it.synced_length),
            checksums: rest_crcs.to_vec(),
        };
        let mut pages = vec![0; PAGE + rest.len().next_multiple_of(PAGE)];
        record.encode(&geometry, &mut pages[..PAGE]);
        pages[PAGE..][..rest.len()].copy_from_slice(rest);
        volume.write_bytes(&handles.meta, &pages, offset).await?;
    }
    file.sync().await
}
