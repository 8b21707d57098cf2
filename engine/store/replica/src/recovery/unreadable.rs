//! Handles unreadable sectors while a store is being opened. A single bad sector affects only the
//! replica that it belongs to. If there are too many bad sectors, the whole volume is marked as
//! failed.

use crate::StoreError;
use hadal_env::DiskOp;
use std::cell::Cell;

/// Maximum number of unreadable replicas per volume at startup. Exceeding this limit indicates that
/// the disk itself is failing.
pub(crate) const UNREADABLE_MAX: u32 = 16;

/// Number of attempts to read a replica before giving up. Each attempt takes a handful of reads.
const ATTEMPTS: u32 = 8;

/// `EIO`, which indicates that the device failed to read.
const IO_ERROR: i32 = 5;

/// Counts the unreadable replicas on a volume while it is being opened.
#[derive(Debug, Default)]
pub(crate) struct Unreadable {
    replicas: Cell<u32>,
}

impl Unreadable {
    /// Returns whether the error affects only one file or slot, meaning that a read failed or that
    /// opening the file caused an I/O error.
    pub(crate) fn is_local(error: &StoreError) -> bool {
        match error {
            StoreError::Disk(error) if error.op == DiskOp::Read => true,
            StoreError::Disk(error) if error.op == DiskOp::Open => {
                error.source.raw_os_error() == Some(IO_ERROR)
            }
            _ => false,
        }
    }

    /// Counts one replica as unreadable because of `error`.
    ///
    /// # Errors
    /// Returns `error` if it affects more than that replica, or if too many replicas are already
    /// unreadable.
    pub(crate) fn tolerate(&self, error: StoreError) -> Result<(), StoreError> {
        if !Self::is_local(&error) || self.replicas.get() == UNREADABLE_MAX {
            return Err(error);
        }
        self.replicas.set(self.replicas.get() + 1);
        Ok(())
    }

    /// Runs `attempt`, retrying if it hits an unreadable sector. Retrying is worthwhile because a
    /// later read may succeed, and this could be the last replica of its block. If every attempt
    /// fails, counts the replica as unreadable and returns `None`.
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
