//! The format version of a data directory, which tracks that of the namespace.
//!
//! Every edit starts with its format version, so the directory's version follows from the edits.
//! The exception is a directory from before a conversion. It keeps its version until the upgrade is
//! finalized, so that the old release can open it for a rollback, which reads no edits.

use crate::records::first_version;
use bytes::Bytes;
use hadal_proto::edit::{Edit, EditOp};
use hadal_proto::qjournal::Records;
use hadal_proto::{decode, decode_versioned, encode};
use hadal_qjournal::acceptor::AcceptorRecord;
use hadal_types::{FormatRange, FormatVersion};

/// Longer records cannot be a `FinishUpgrade` edit, and need not be decoded.
const FINISH_UPGRADE_BYTES_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(crate) struct Version {
    present: FormatVersion,
    /// The versions that this software runs on.
    formats: FormatRange,
}

impl Version {
    pub(crate) fn new(present: FormatVersion, formats: FormatRange) -> Self {
        Self { present, formats }
    }

    pub(crate) fn present(self) -> FormatVersion {
        self.present
    }

    /// Returns the version of the directory once it holds `records`.
    pub(crate) fn raised_by(self, records: &Bytes) -> Self {
        let found = if self.present < self.formats.oldest {
            self.finalized_in(records)
        } else {
            first_version(records)
        };
        let found = found.map_or(self.present, |it| it.min(self.formats.newest));
        Self::new(self.present.max(found), self.formats)
    }

    /// Returns a version that can store all of `promises`. A node that has missed the finalization
    /// would otherwise drop the fields that were added since.
    pub(crate) fn fit_for(self, promises: &AcceptorRecord) -> Self {
        let fits = |it| decode::<AcceptorRecord>(encode(promises, it), it).as_ref() == Ok(promises);
        if self.present >= self.formats.oldest || fits(self.present) {
            return self;
        }
        Self::new(self.formats.oldest, self.formats)
    }

    /// Returns the version that an edit in `records` finalizes.
    fn finalized_in(self, records: &Bytes) -> Option<FormatVersion> {
        Records::new(records.clone())
            .flatten()
            .filter(|record| record.op.len() <= FINISH_UPGRADE_BYTES_MAX)
            .filter_map(|record| decode_versioned::<Edit>(record.op, self.formats.readable()).ok())
            .find_map(|edit| match edit.op {
                EditOp::FinishUpgrade { version } => Some(version),
                _ => None,
            })
    }
}
