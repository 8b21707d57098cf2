//! Lends finalized replicas to short-circuit readers.

use super::reader::read_slot;
use crate::layout::format::verified;
use crate::layout::geometry::PAGE;
use crate::replica::Location;
use crate::replica::file::{Access, ReplicaFile};
use crate::replica::load::read_tail;
use crate::volume::loans::{Borrower, LentData, Loan};
use crate::{ReplicaStore, StoreError};
use bytes::Bytes;
use hadal_env::{Disk, File};
use hadal_types::{BlockId, CrcType, GenerationStamp, ReplicaState};
use std::sync::Arc;

impl<D: Disk> ReplicaStore<D> {
    /// Lends a FINALIZED replica whose generation stamp is at least `stamp`.
    ///
    /// # Errors
    /// Returns [`StoreError::NotFound`], [`StoreError::StaleStamp`], [`StoreError::Unfinalized`],
    /// or any error from reading the checksums.
    pub async fn lend(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        borrower: &Arc<dyn Borrower>,
    ) -> Result<Loan, StoreError> {
        let replica = self.find(id)?;
        let guard = replica.body.lock().await;
        replica.check_present()?;
        let (state, actual) = (replica.state(), replica.stamp());
        if state != ReplicaState::Finalized {
            return Err(StoreError::Unfinalized { id, state });
        }
        if actual < stamp {
            return Err(StoreError::StaleStamp {
                id,
                actual,
                wanted: stamp,
            });
        }
        replica.volume.loans.add(id, borrower);
        let (length, location) = (replica.visible(), replica.meta.borrow().location.clone());
        let (data, checksums) = match location {
            Location::File(file) => (
                LentData::File(file.path.clone()),
                prepare(&file, length).await?,
            ),
            Location::Adopted(adopted) => {
                // These files never change, and holding the lock would make a copy-up fail.
                drop(guard);
                return adopted.loan().await;
            }
            Location::Slot(lease) if length > 0 => {
                let part = read_slot(&replica, &lease, 0, length).await?;
                // Copy the data so that a slow borrower does not tie up a pooled buffer.
                let data = Bytes::copy_from_slice(&part.data);
                (LentData::Copy(data), part.crcs().collect())
            }
            Location::Slot(_) | Location::Memory => (LentData::Copy(Bytes::new()), Vec::new()),
        };
        let bytes_per_checksum = replica.geometry.bytes_per_checksum as u32;
        Ok(Loan {
            data,
            bytes_per_checksum,
            crc_type: CrcType::Crc32c,
            checksums,
        })
    }
}

/// Ensures that the data file contains exactly the block's data, and returns the block's checksums.
async fn prepare<D: Disk>(file: &ReplicaFile<D>, length: u64) -> Result<Vec<u32>, StoreError> {
    let (volume, geometry) = (&file.volume, file.geometry);
    let handles = file.open().await?;
    let whole = geometry.whole(length);
    let mut checksums = Vec::with_capacity(geometry.chunks(length as usize));
    for start in (0..whole).step_by(geometry.group) {
        let end = whole.min(start + geometry.group as u64);
        checksums.extend(file.read_checksums(start..end).await?);
    }
    // Sync if the file was written with direct I/O, because the borrower reads through the page
    // cache. Also sync if a crash interrupted a truncation, because the bytes past the end can be
    // removed safely only after a sync.
    if file.required_access(0) == Some(Access::Direct) || file.data_length.get() > length {
        file.sync().await?;
    }
    if whole < length {
        let corrupt = |what| StoreError::Corrupt { id: file.id, what };
        let tail = file.tail.get().ok_or(corrupt("missing tail record"))?;
        let buf = volume.disk.buf(PAGE + 2 * geometry.unit).await;
        let (buf, record) = read_tail(file, tail, buf, 0).await?;
        let bytes = (length - whole) as usize;
        let (stored, copy) = (PAGE..PAGE + bytes, PAGE + bytes..PAGE + 2 * bytes);
        let chunk = geometry.bytes_per_checksum;
        if verified(chunk, &buf.as_ref()[stored.clone()], &record.checksums) < bytes {
            return Err(corrupt("data does not match its checksums"));
        }
        checksums.extend(&record.checksums[..geometry.chunks(bytes)]);
        // A crash or a full disk may have left the copy in the data file incomplete.
        let (read, buf) = handles.data.read_at(buf, copy.clone(), whole).await;
        if volume.check(read)? < bytes || buf.as_ref()[copy] != buf.as_ref()[stored.clone()] {
            file.begin_data_write(Access::Cached, length);
            volume.check(handles.data.write_at(buf, stored, whole).await.0)?;
        }
    }
    file.truncate_to(length).await?;
    Ok(checksums)
}
