//! Lends FINALIZED replicas to programs on this host, which read them without the DataNode.

use crate::format::verified;
use crate::geometry::PAGE;
use crate::load::read_tail;
use crate::map::Location;
use crate::reader::read_slot;
use crate::replica_file::{Access, ReplicaFile};
use crate::{ReplicaStore, StoreError};
use bytes::Bytes;
use hadal_env::{Disk, File};
use hadal_types::{BlockId, GenerationStamp, ReplicaState};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// Why a loan ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recall {
    /// The replica is gone. Files that are open keep their content.
    Removed,
    /// The replica is about to be appended to or truncated, so its data file will no longer match
    /// the checksums of the loan.
    Changed,
}

/// The holder of a [`Loan`].
pub trait Borrower: Send + Sync {
    /// Called once, on the shard's thread, before any byte of the replica changes. Must not block.
    fn recall(&self, reason: Recall);
}

/// The bytes of a lent replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LentData {
    /// A file with exactly these bytes. It never holds another block.
    File(PathBuf),
    /// A copy. Small replicas share a file with other blocks, so that file is never lent.
    Copy(Bytes),
}

/// A replica as it was when it was lent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Loan {
    /// Its bytes.
    pub data: LentData,
    /// Data bytes per checksum.
    pub bytes_per_checksum: u32,
    /// The stored CRC32C of each chunk, so that the borrower notices damage to the data.
    pub checksums: Vec<u32>,
}

/// The borrowers of the replicas on one volume. A loan ends when its borrower is dropped.
#[derive(Default)]
pub(crate) struct Loans {
    borrowers: RefCell<BTreeMap<BlockId, Vec<Weak<dyn Borrower>>>>,
    /// How many loans may be added before those that have ended are swept out.
    until_sweep: Cell<usize>,
}

impl Loans {
    fn add(&self, id: BlockId, borrower: &Arc<dyn Borrower>) {
        let mut all = self.borrowers.borrow_mut();
        if self.until_sweep.get() == 0 {
            all.retain(|_, borrowers| {
                borrowers.retain(|borrower| borrower.strong_count() > 0);
                !borrowers.is_empty()
            });
            self.until_sweep
                .set(all.values().map(Vec::len).sum::<usize>() + 64);
        }
        self.until_sweep.set(self.until_sweep.get() - 1);
        all.entry(id).or_default().push(Arc::downgrade(borrower));
    }

    pub(crate) fn recall(&self, id: BlockId, reason: Recall) {
        let borrowers = self.borrowers.borrow_mut().remove(&id).unwrap_or_default();
        for borrower in borrowers.iter().filter_map(Weak::upgrade) {
            borrower.recall(reason);
        }
    }
}

impl<D: Disk> ReplicaStore<D> {
    /// Lends a FINALIZED replica whose stamp is at least `stamp`.
    ///
    /// # Errors
    /// [`StoreError::NotFound`], [`StoreError::StaleStamp`], [`StoreError::Unfinalized`], or why the
    /// checksums cannot be read.
    pub async fn lend(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        borrower: &Arc<dyn Borrower>,
    ) -> Result<Loan, StoreError> {
        let replica = self.find(id)?;
        let _unchanged = replica.body.lock().await;
        replica.check_present()?;
        let (state, here) = (replica.state(), replica.stamp());
        if state != ReplicaState::Finalized {
            return Err(StoreError::Unfinalized { id, state });
        }
        if here < stamp {
            return Err(StoreError::StaleStamp {
                id,
                here,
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
            Location::Slot(lease) if length > 0 => {
                let part = read_slot(&replica, &lease, 0, length).await?;
                // Copied, so that a slow borrower does not hold a buffer of the pool.
                let data = Bytes::copy_from_slice(&part.data);
                (LentData::Copy(data), part.crcs().collect())
            }
            Location::Slot(_) | Location::Memory => (LentData::Copy(Bytes::new()), Vec::new()),
        };
        let bytes_per_checksum = replica.geometry.bytes_per_checksum as u32;
        Ok(Loan {
            data,
            bytes_per_checksum,
            checksums,
        })
    }
}

/// Makes the data file exactly the block, and returns its checksums.
async fn prepare<D: Disk>(file: &ReplicaFile<D>, length: u64) -> Result<Vec<u32>, StoreError> {
    let (volume, geometry) = (&file.volume, file.geometry);
    let handles = file.open().await?;
    let whole = geometry.whole(length);
    let mut checksums = Vec::with_capacity(geometry.chunks(length as usize));
    for start in (0..whole).step_by(geometry.group) {
        let end = whole.min(start + geometry.group as u64);
        checksums.extend(file.read_checksums(start..end).await?);
    }
    // The borrower reads through the page cache. And after a crash in the middle of a truncation,
    // only a sync makes it safe to remove the bytes behind the end.
    if file.required_access(0) == Some(Access::Direct) || file.data_length.get() > length {
        file.sync().await?;
    }
    if whole < length {
        let corrupt = |what| StoreError::Corrupt { id: file.id, what };
        let tail = file.tail.get().ok_or(corrupt("no tail record"))?;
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
    file.cut_to(length).await?;
    Ok(checksums)
}
