//! Sectors that cannot be read when a store is opened. One costs the replica it belongs to; many fail the volume.

use crate::StoreError;
use hadal_env::DiskOp;
use std::cell::Cell;

/// How many replicas of one volume may be unreadable at a start. With more, the disk itself is failing.
pub(crate) const UNREADABLE_MAX: u32 = 16;

/// How often an unreadable replica is tried. An attempt takes a handful of reads.
const ATTEMPTS: u32 = 8;

/// `EIO`: the device failed to read.
const IO_ERROR: i32 = 5;

/// The unreadable replicas of one volume, counted while it is opened.
#[derive(Debug, Default)]
pub(crate) struct Unreadable {
    replicas: Cell<u32>,
}

impl Unreadable {
    /// Whether the error concerns one file or slot only: a read failed, or the device could not open the file.
    pub(crate) fn is_local(error: &StoreError) -> bool {
        match error {
            StoreError::Disk(error) if error.op == DiskOp::Read => true,
            StoreError::Disk(error) if error.op == DiskOp::Open => {
                error.source.raw_os_error() == Some(IO_ERROR)
            }
            _ => false,
        }
    }

    /// Counts one replica as unreadable, because of this error.
    ///
    /// # Errors
    /// The error itself, when it concerns more than that replica, or there were too many.
    pub(crate) fn tolerate(&self, error: StoreError) -> Result<(), StoreError> {
        if !Self::is_local(&error) || self.replicas.get() == UNREADABLE_MAX {
            return Err(error);
        }
        self.replicas.set(self.replicas.get() + 1);
        Ok(())
    }

    /// Runs `attempt`, and again when it meets an unreadable sector: the next read may succeed, and this may be the last
    /// replica of its block. `None` when all attempts failed and the replica counts as unreadable.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<Option<T>, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let mut outcome = attempt().await;
        for _ in 1..ATTEMPTS {
            if !outcome.as_ref().is_err_and(Self::is_local) {
                break;
            }
            outcome = attempt().await;
        }
        match outcome {
            Ok(found) => Ok(Some(found)),
            Err(error) => self.tolerate(error).map(|()| None),
        }
    }
}
