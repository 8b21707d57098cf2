//! Provides the files for a short-circuit reader and notifies the reader when they become stale.

use hadal_hadoop::transfer::short_circuit::{
    CHECKSUM_HEADER_BYTES, SEGMENT_BYTES, SLOT_BYTES, checksum_file,
};
use hadal_shard::SharedWords;
use rustix::fs::{FlockOperation, MemfdFlags, SealFlags, fcntl_add_seals, flock, memfd_create};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use store_replica::{Borrower, LentData, Loan, Recall};
use tokio::sync::OwnedSemaphorePermit;

/// Size of a word. The first word of a slot holds its flags.
const WORD_BYTES: u64 = 8;

/// A slot in a client's shared memory.
pub(super) struct Slot {
    pub(super) segment: Arc<SharedWords>,
    pub(super) index: u64,
}

/// A replica that a client has open.
pub(super) struct Lease {
    /// `None` if the client does not use shared memory.
    slot: Option<Slot>,
    checksums: File,
    /// A copy of the data, for a replica that is not stored in its own file.
    copy: OnceLock<File>,
    is_recalled: AtomicBool,
    /// Covers the memory and the descriptors of the two files.
    permits: OnceLock<[OwnedSemaphorePermit; 3]>,
}

/// Returns the size in bytes of the in-memory files needed to share this replica with a client.
pub(super) fn memory_for(loan: &Loan) -> usize {
    let copy = match &loan.data {
        LentData::File(_) => 0,
        LentData::Copy(bytes) => bytes.len(),
    };
    copy + 4 * loan.checksums.len()
}

fn memory_file(name: &str) -> io::Result<File> {
    Ok(memfd_create(name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?.into())
}

/// Creates a shared memory segment for slots, along with the file to pass to the client.
pub(super) fn new_segment() -> io::Result<(SharedWords, File)> {
    SharedWords::new(
        "hadal-short-circuit-slots",
        (SEGMENT_BYTES / WORD_BYTES) as usize,
    )
}

/// Fills an in-memory file, seals it against every change except shrinking, and reopens it
/// read-only.
fn publish(file: &File, content: &[u8]) -> io::Result<File> {
    file.write_all_at(content, 0)?;
    fcntl_add_seals(file, SealFlags::WRITE | SealFlags::GROW | SealFlags::SEAL)?;
    file.set_permissions(Permissions::from_mode(0o400))?;
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

impl Lease {
    pub(super) fn new(slot: Option<Slot>) -> io::Result<Self> {
        Ok(Self {
            slot,
            checksums: memory_file("hadal-checksums")?,
            copy: OnceLock::new(),
            is_recalled: AtomicBool::new(false),
            permits: OnceLock::new(),
        })
    }

    /// Returns read-only descriptors for the data and the checksums. This call blocks.
    pub(super) fn open(
        &self,
        loan: &Loan,
        permits: [OwnedSemaphorePermit; 3],
    ) -> io::Result<[File; 2]> {
        self.permits.get_or_init(|| permits);
        let data = match &loan.data {
            LentData::File(path) => File::open(path)?,
            LentData::Copy(bytes) => {
                let copy = memory_file("hadal-replica")?;
                publish(self.copy.get_or_init(|| copy), bytes)?
            }
        };
        let content = checksum_file(loan.crc_type, loan.bytes_per_checksum, &loan.checksums);
        let checksums = publish(&self.checksums, &content)?;
        // The lock is passed along with the descriptor and is released when the client closes the
        // descriptor.
        flock(&checksums, FlockOperation::NonBlockingLockShared)?;
        // The DataNode recalls a lease when its replica changes. Check for that last. If the lease
        // has not been recalled by now, the path still referred to this replica when the file was
        // opened. Any later recall will find the files fully written.
        if self.is_recalled.load(Ordering::SeqCst) {
            return Err(io::Error::other("the replica has changed"));
        }
        Ok([data, checksums])
    }

    /// Returns whether the client has closed the files, by checking whether it has released its
    /// lock. If a client releases the lock but keeps the files open, they are considered closed and
    /// get truncated.
    pub(super) fn is_closed(&self) -> bool {
        flock(&self.checksums, FlockOperation::NonBlockingLockExclusive).is_ok()
    }
}

impl Drop for Lease {
    /// Frees the memory even if the client keeps its descriptors.
    fn drop(&mut self) {
        for file in self.copy.get().into_iter().chain([&self.checksums]) {
            if let Err(error) = file.set_len(0) {
                tracing::warn!("cannot free the memory of a short-circuit read: {error}");
            }
        }
    }
}

impl Borrower for Lease {
    fn recall(&self, reason: Recall) {
        self.is_recalled.store(true, Ordering::SeqCst);
        if let Some(Slot { segment, index }) = &self.slot {
            segment[(index * SLOT_BYTES / WORD_BYTES) as usize].store(0, Ordering::SeqCst);
        }
        if reason == Recall::Removed {
            return;
        }
        // The Java client only checks the slot when it starts reading, so a stream in progress
        // would mistake the changed data for corruption. Truncating the checksum file causes an I/O
        // error instead, which makes the client reopen the block. If there is no slot, also
        // truncate the copy of the data. Otherwise, even new streams would read stale data.
        let copy = self.copy.get().filter(|_| self.slot.is_none());
        let copy = copy.map_or(Ok(()), |copy| copy.set_len(0));
        if let Err(error) = self.checksums.set_len(CHECKSUM_HEADER_BYTES).and(copy) {
            tracing::warn!(
                "cannot notify a short-circuit reader that its replica has changed: {error}"
            );
        }
    }
}
