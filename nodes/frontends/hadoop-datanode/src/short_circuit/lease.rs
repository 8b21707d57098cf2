//! Provides the files for a short-circuit reader and notifies the reader when they become stale.

use hadal_hadoop::transfer::short_circuit::{SEGMENT_BYTES, SLOT_BYTES};
use hadal_shard::SharedWords;
use rustix::fs::{FlockOperation, MemfdFlags, SealFlags, fcntl_add_seals, flock, memfd_create};
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use store_replica::{Borrower, BorrowerKind, Loan};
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
    kind: BorrowerKind,
    /// The in-memory files of a [`Loan::Copies`], and the permits for their memory and descriptors.
    copies: OnceLock<([File; 2], Vec<OwnedSemaphorePermit>)>,
    is_recalled: AtomicBool,
}

/// Creates a shared memory segment for slots, along with the file to pass to the client.
pub(super) fn new_segment() -> io::Result<(SharedWords, File)> {
    SharedWords::new(
        "hadal-short-circuit-slots",
        (SEGMENT_BYTES / WORD_BYTES) as usize,
    )
}

/// Creates an in-memory file that is sealed against every change except shrinking.
fn memory_file(content: &[u8]) -> io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let file = File::from(memfd_create("hadal-replica", flags)?);
    file.write_all_at(content, 0)?;
    fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::GROW | SealFlags::SEAL)?;
    file.set_permissions(Permissions::from_mode(0o400))?;
    Ok(file)
}

fn reopen_read_only(file: &File) -> io::Result<File> {
    File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

impl Lease {
    pub(super) fn new(slot: Option<Slot>, is_java_client: bool) -> Self {
        let kind = match slot {
            Some(_) => BorrowerKind::Notified,
            None if is_java_client => BorrowerKind::Streaming,
            None => BorrowerKind::Mapping,
        };
        Self {
            slot,
            kind,
            copies: OnceLock::new(),
            is_recalled: AtomicBool::new(false),
        }
    }

    /// Returns read-only descriptors for the data and the checksums. This call blocks.
    pub(super) fn open(
        &self,
        loan: &Loan,
        permits: Vec<OwnedSemaphorePermit>,
    ) -> io::Result<[File; 2]> {
        let files = match loan {
            Loan::Files([data, checksums]) => {
                let checksums = File::open(checksums)?;
                // The lock travels with the descriptor, and lasts until the client closes it.
                flock(&checksums, FlockOperation::NonBlockingLockShared)?;
                [File::open(data)?, checksums]
            }
            Loan::Copies([data, checksums]) => {
                let copies = [memory_file(data)?, memory_file(checksums)?];
                let ([data, checksums], _) = self.copies.get_or_init(|| (copies, permits));
                [reopen_read_only(data)?, reopen_read_only(checksums)?]
            }
        };
        // Check this last. If the lease has not been recalled by now, the paths still referred to
        // this replica when they were opened.
        if self.is_recalled.load(Ordering::SeqCst) {
            return Err(io::Error::other("the replica has changed"));
        }
        Ok(files)
    }

    /// Frees the memory of a lease that the client has given up, even if it kept its descriptors.
    /// This is not done on drop, because streams must survive the DataNode's shutdown.
    pub(super) fn release(self: Arc<Self>) {
        for file in self.copies.get().into_iter().flat_map(|(files, _)| files) {
            if let Err(error) = file.set_len(0) {
                tracing::warn!("cannot free the memory of a short-circuit read: {error}");
            }
        }
    }
}

impl Borrower for Lease {
    fn kind(&self) -> BorrowerKind {
        self.kind
    }

    fn recall(&self) {
        self.is_recalled.store(true, Ordering::SeqCst);
        if let Some(Slot { segment, index }) = &self.slot {
            segment[(index * SLOT_BYTES / WORD_BYTES) as usize].store(0, Ordering::SeqCst);
        }
    }
}
