//! Conversions between the edit store and the protocol.

use bytes::Bytes;
use hadal_proto::codec::peek_version;
use hadal_proto::qjournal::{CommitMark, Edits, LogDigest, Records};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{FormatVersion, TxId};
use store_journal::{Batch, JournalError};

/// Verifies framed records and returns the digest after the last one. This is the
/// [`hadal_qjournal::DigestFn`] that every cluster uses.
#[must_use]
pub fn log_digest(before: LogDigest, first: TxId, records: &Bytes) -> Option<(TxId, LogDigest)> {
    let batch = Batch::verify(records.clone(), first, before.0).ok()?;
    Some((batch.last(), LogDigest(batch.digest())))
}

/// Returns the format version of the first edit in `records`.
#[must_use]
pub fn first_version(records: &Bytes) -> Option<FormatVersion> {
    let first = Records::new(records.clone()).next()?.ok()?;
    peek_version(&first.op).ok()
}

/// Builds the response for a range of records. The response reports `committed` as the end of this
/// node's log.
#[must_use]
pub fn edits(batch: &Batch, committed: CommitMark) -> Edits {
    let count = batch.last().0 + 1 - batch.first().0;
    Edits {
        first: batch.first(),
        count: u32::try_from(count).expect("a range of records is only a few MiB"),
        records: batch.bytes().clone(),
        digest_before: LogDigest(batch.digest_before()),
        digest_end: LogDigest(batch.digest()),
        committed,
        held: committed.txid,
    }
}

/// Converts a store error into the fault to send to the caller.
#[must_use]
pub fn journal_fault(error: &JournalError) -> Fault {
    let class = match error {
        JournalError::Disk(_) | JournalError::Poisoned(_) => FaultClass::DiskFailed,
        JournalError::Unreadable { .. } => FaultClass::Corrupt,
        JournalError::TxidUnavailable { .. } | JournalError::NoSegment { .. } => {
            FaultClass::NotFound
        }
        JournalError::OtherNamespace { .. } => FaultClass::IdentityMismatch,
        _ => FaultClass::Internal,
    };
    Fault::new(class, error.to_string())
}
