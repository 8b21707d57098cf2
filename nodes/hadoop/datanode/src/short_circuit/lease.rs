//! The files that a short-circuit reader gets, and how it learns that they are outdated.

use hadal_hadoop::transfer::short_circuit::{
    CHECKSUM_HEADER_BYTES, SEGMENT_BYTES, SLOT_BYTES, checksum_file,
};
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use store_replica::{Borrower, LentData, Loan, Recall};
use tokio::sync::OwnedSemaphorePermit;

/// A slot in a client's shared memory.
pub(super) struct Slot {
    pub(super) segment: Arc<File>,
    pub(super) index: u64,
}

/// One replica that a client has open.
pub(super) struct Lease {
    slot: Slot,
    checksums: File,
    /// The data of a replica that has no file of its own.
    copy: OnceLock<File>,
    is_recalled: AtomicBool,
    memory: OnceLock<OwnedSemaphorePermit>,
}

/// The bytes of memory that the files of a loan take.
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

/// Shared memory for slots. The client may write to it, but cannot change its size.
pub(super) fn new_segment() -> io::Result<File> {
    let file = memory_file("hadal-short-circuit-slots")?;
    file.set_len(SEGMENT_BYTES)?;
    fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::SEAL)?;
    Ok(file)
}

/// Fills a memory file, seals it against all changes but shrinking, and opens it again for reading only.
fn publish(file: &File, content: &[u8]) -> io::Result<File> {
    file.write_all_at(content, 0)?;
    fcntl_add_seals(file, SealFlags::WRITE | SealFlags::GROW | SealFlags::SEAL)?;
    file.set_permissions(Permissions::from_mode(0o400))?;
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

impl Lease {
    pub(super) fn new(slot: Slot) -> io::Result<Self> {
        Ok(Self {
            slot,
            checksums: memory_file("hadal-checksums")?,
            copy: OnceLock::new(),
            is_recalled: AtomicBool::new(false),
            memory: OnceLock::new(),
        })
    }

    /// Read-only descriptors of the data and the checksums. This blocks.
    pub(super) fn open(&self, loan: &Loan, memory: OwnedSemaphorePermit) -> io::Result<[File; 2]> {
        self.memory.get_or_init(|| memory);
        let data = match &loan.data {
            LentData::File(path) => File::open(path)?,
            LentData::Copy(bytes) => {
                let copy = memory_file("hadal-replica")?;
                publish(self.copy.get_or_init(|| copy), bytes)?
            }
        };
        let content = checksum_file(loan.bytes_per_checksum, &loan.checksums);
        let checksums = publish(&self.checksums, &content)?;
        // Checked last: a later recall finds the files complete, and the path still led to this replica.
        if self.is_recalled.load(Ordering::SeqCst) {
            return Err(io::Error::other("the replica has changed"));
        }
        Ok([data, checksums])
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
        let Slot { segment, index } = &self.slot;
        let mut outcome = segment.write_all_at(&[0; 8], index * SLOT_BYTES);
        if reason == Recall::Changed {
            // Java checks the slot only when it starts to read. A stream that is under way would
            // take the changed data for corrupt. Without checksums it gets an I/O error instead, on
            // which it opens the replica again.
            outcome = outcome.and(self.checksums.set_len(CHECKSUM_HEADER_BYTES));
        }
        if let Err(error) = outcome {
            tracing::warn!(
                "cannot tell a short-circuit reader that its replica has changed: {error}"
            );
        }
    }
}
