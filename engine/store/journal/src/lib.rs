//! The edit segments on one disk, for a JournalNode or for a directory shared by NameNodes.
//!
//! This crate makes bytes durable and reports what is on the disk. It does not know what an edit means. Who may write,
//! which segment wins and what is committed is decided in `nodes/core/qjournal`.
//!
//! # Files of a journal directory
//!
//! | name | holds |
//! |---|---|
//! | `edits_inprogress_<first>` | a segment being written; `<first>` is its first txid, 20 digits |
//! | `edits_<first>-<last>` | a finalised segment |
//! | `edits_<first>.copy` | a segment being fetched from a peer, not yet in place; removed at open |
//! | `spare` | a zero-written file that becomes the next segment |
//! | `retired_<number>` | what was purged and is not removed yet, or a spare in the making; removed at open |
//! | `*.tmp` | an operation that a crash interrupted; removed at open |
//!
//! # A segment
//!
//! One header block ([`SegmentHeader`]), then records back to back ([`frame`]), then zeros to the end of the file. A
//! record stands at the same offset on every node. Zeros are written ahead of the records, so that a durable append
//! changes no metadata of the filesystem. The file grows in fixed steps. So a length that is none of them shows that
//! the file was truncated.
//!
//! The table [`RECOVERY`] says what a scan concludes from what it finds.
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
    BATCH_BYTES_MAX, Batch, Digest, EMPTY_DIGEST, PAYLOAD_BYTES_MAX, RECORD_HEAD_LEN, Record,
    digest_after, frame,
};
pub use recovery::{End, Facts, RECOVERY, Row, Stop};
pub use types::{Appended, Chunk, Options, Place, Purged, SegmentInfo, Start, Tail};
pub use view::{SegmentView, ViewError};
pub use writer::QUEUE_BYTES_MAX;
