//! The quorum journal protocol for JournalNodes and NameNodes, implemented without clocks, disks or
//! networking. This crate's `README.md` explains the protocol.
//!
//! * [`acceptor`]: the JournalNode side, which makes promises, appends batches in order and takes
//!   part in recovery.
//! * [`writer`]: the NameNode side, which claims an epoch, recovers the log, and then writes, rolls
//!   and purges it.
//! * [`reader`]: chooses which records to read from which JournalNode.
//! * [`tail`]: lets a standby follow committed edits.
//! * [`first_start`]: decides whether a new namespace may be created.
//! * [`purged`]: decides whether edits that no node serves were purged.
//! * [`recovery`]: decides which content of an in-progress segment survives.
//!
//! The state machines all follow the same pattern. The `handle_*` methods deliver inputs,
//! `poll_output` returns the driver's next action, and `poll_timeout` returns when to call
//! `handle_timeout`.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod acceptor;
pub mod first_start;
pub mod purged;
pub mod reader;
pub mod readiness;
pub mod recovery;
pub mod tail;
pub mod writer;

/// Verifies framed records and computes the running digest. The arguments are the digest before the
/// records, the first txid, and the records. Returns the last txid and the digest at that point, or
/// `None` if a checksum, length or txid is wrong.
///
/// All nodes in a cluster must use the same function. The driver supplies it (the edit store
/// provides one), so this crate needs no checksum code.
pub type DigestFn = fn(
    hadal_proto::qjournal::LogDigest,
    hadal_types::TxId,
    &bytes::Bytes,
) -> Option<(hadal_types::TxId, hadal_proto::qjournal::LogDigest)>;

/// Returns the size of a majority of `nodes`.
#[must_use]
pub const fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}
