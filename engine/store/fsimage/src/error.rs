//! Errors from image operations.

use hadal_env::DiskError;
use hadal_types::{FormatRange, FormatVersion, TxId};

use crate::SectionId;

/// A failed image operation.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The disk failed. A writer that returns this error cannot continue and must be dropped or
    /// aborted.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The image is corrupt.
    #[error("image {txid} is unreadable: invalid {what} at byte {offset}")]
    Damaged {
        /// The image's txid.
        txid: TxId,
        /// The part of the image that failed verification.
        what: &'static str,
        /// The byte offset of the corruption in the file.
        offset: u64,
    },
    /// Images exist, but none of them can be read.
    #[error("none of the {} images can be read; the newest failed with: {}", .0.len(), .0[0].error)]
    NoneReadable(Vec<Skipped>),
    /// The image belongs to another namespace.
    #[error("image {txid} belongs to namespace {found}, expected {expected}")]
    OtherNamespace {
        /// The image's txid.
        txid: TxId,
        /// The namespace ID in the image.
        found: u64,
        /// This node's namespace ID.
        expected: u64,
    },
    /// The image was written by software that is too new or too old.
    #[error("image {txid} uses format version {found}, but this software reads {readable}")]
    UnknownVersion {
        /// The image's txid.
        txid: TxId,
        /// The image's format version.
        found: FormatVersion,
        /// The versions that this software can read.
        readable: FormatRange,
    },
    /// The image has no such section.
    #[error("image {txid} has no section {}", .section.0)]
    NoSection {
        /// The image's txid.
        txid: TxId,
        /// The requested section.
        section: SectionId,
    },
    /// A received image is valid but is not the one that the sender announced.
    #[error(
        "image {txid} was received intact, but its digest differs from the one the sender announced"
    )]
    OtherImage {
        /// The image's txid.
        txid: TxId,
    },
}

/// A corrupt image that was skipped in favor of an older one.
#[derive(Debug)]
pub struct Skipped {
    /// The image's txid.
    pub txid: TxId,
    /// The reason the image could not be read.
    pub error: Box<ImageError>,
}
