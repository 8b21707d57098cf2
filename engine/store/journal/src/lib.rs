//! Stores edit log segments on one disk, either for a JournalNode or in a directory shared by
//! NameNodes.
//!
//! This crate makes bytes durable and reports what is on the disk. It does not interpret edits.
//! `nodes/core/qjournal` decides who may write, which segment wins, and what is committed.
//!
//! # Files in a journal directory
//!
//! | name | contents |
//! |---|---|
//! | `edits_inprogress_<first>` | a segment being written; `<first>` is its first txid, as 20 digits |
//! | `edits_<first>-<last>` | a finalized segment |
//! | `edits_<first>.copy` | a segment being fetched from a peer and not yet installed; removed on open |
//! | `spare` | a zero-filled file that will become the next segment |
//! | `retired_<number>` | a purged segment awaiting removal, or a spare being prepared; removed on open |
//! | `*.tmp` | left over from an operation interrupted by a crash; removed on open |
//!
//! # Segment format
//!
//! A segment consists of one header block ([`SegmentHeader`]), followed by back-to-back records
//! ([`frame`]) and then zeros to the end of the file. Each record is at the same offset on every
//! node. The file is filled with zeros in advance, so that a small append does not change any
//! file system metadata. The file grows in fixed steps, so a length that does not match a step
//! means that the file was truncated.
//!
//! [`Facts::decide`] defines how a scan interprets what it finds.
#![forbid(unsafe_code)]

mod copy;
mod error;
mod follower;
mod header;
mod journal;
mod lock;
mod purge;
mod read;
mod recent;
mod records;
mod recovery;
mod scan;
mod segment;
mod segments;
mod types;
mod view;
mod writer;

pub use copy::SegmentCopy;
pub use error::{BatchError, JournalError};
pub use follower::{Follower, Listed, list};
pub use header::SegmentHeader;
pub use journal::Journal;
pub use records::{
    BATCH_BYTES_MAX, Batch, Digest, EMPTY_DIGEST, PAYLOAD_BYTES_MAX, RECORD_HEAD_LEN, Record, frame,
};
pub use recovery::{End, Facts, Stop};
pub use types::{Appended, Chunk, InstallAs, Options, Purged, SegmentInfo, Start, Tail};
pub use view::{SegmentView, ViewError};
pub use writer::QUEUE_BYTES_MAX;
