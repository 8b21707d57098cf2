//! The files in the shared directory that readers and the writer both use.

use hadal_env::Disk;
use hadal_journalnode::{journal_fault, promises, promises_path};
use hadal_proto::qjournal::CommitMark;
use hadal_proto::{Fault, FaultClass, decode_versioned};
use hadal_qjournal::acceptor::AcceptorRecord;
use hadal_types::FormatRange;
use std::path::{Path, PathBuf};
use store_journal::JournalError;
use store_record::{Contents, peek};

/// The name used for the directory wherever a JournalNode ID is expected.
pub(crate) const NAME: &str = "shared-edits";

/// Reads the `promises` file without taking the lock, which another NameNode may hold while it
/// writes.
pub(super) async fn record<D: Disk>(disk: &D, dir: &Path) -> Result<Option<AcceptorRecord>, Fault> {
    let contents = peek(disk, &promises_path(dir)).await;
    let contents = contents.map_err(|error| disk_fault(&error))?;
    let promises = promises(dir, contents, FormatRange::KNOWN)
        .map_err(|error| Fault::new(FaultClass::Corrupt, error.to_string()))?;
    Ok(promises.map(|promises| promises.record))
}

pub(super) fn lock_path(dir: &Path, boot_id: &str) -> PathBuf {
    dir.join(format!("in_use.{boot_id}.lock"))
}

pub(super) fn mark_path(dir: &Path) -> PathBuf {
    dir.join("committed")
}

/// Reads the most recently written commit mark.
pub(super) async fn mark<D: Disk>(disk: &D, dir: &Path) -> Result<CommitMark, Fault> {
    let contents = peek(disk, &mark_path(dir)).await;
    Ok(match contents.map_err(|error| disk_fault(&error))? {
        Contents::Present { payload, .. } => {
            decode_versioned(bytes::Bytes::from(payload), FormatRange::KNOWN)
                .map_err(|error| Fault::new(FaultClass::Corrupt, error.to_string()))?
        }
        // Fall back to an empty mark. This is safe, because a mark that is too low only delays
        // readers.
        Contents::Empty | Contents::Unreadable => CommitMark::default(),
    })
}

/// Converts a file system error to a retryable fault, because a network file system outage may be
/// temporary.
pub(super) fn disk_fault(error: &dyn std::fmt::Display) -> Fault {
    Fault::new(FaultClass::Retry, error.to_string())
}

pub(super) fn fault(error: &JournalError) -> Fault {
    match error {
        JournalError::Disk(error) => disk_fault(error),
        // The oldest available txid tells a standby that the edits were purged, so the standby
        // fetches an image.
        JournalError::TxidUnavailable {
            oldest: Some(oldest),
            ..
        } => journal_fault(error).with_value(oldest.0),
        other => journal_fault(other),
    }
}
