//! The quorum journal: what a JournalNode and a NameNode decide, without a clock, a disk or a network. `README.md` in
//! this crate explains the protocol.
//!
//! * [`acceptor`]: a JournalNode: promises, batches in order, recovery.
//! * [`writer`]: a NameNode: claim an epoch, recover, write, roll, purge.
//! * [`reader`]: which records to read from which JournalNode.
//! * [`tail`]: how a standby follows committed edits.
//! * [`recovery`]: which content of an unfinished segment survives.
//!
//! All of them work alike. `handle_*` reports that something arrived. `poll_output` returns what the driver must do
//! next. `poll_timeout` says when to call `handle_timeout`.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod acceptor;
pub mod reader;
pub mod recovery;
pub mod tail;
pub mod writer;

/// Verifies framed records and computes the running digest. Takes the digest before them, the txid of the first one
/// and the records; returns the last txid and the digest there, or `None` when a checksum, a length or the order of
/// txids is wrong.
///
/// All nodes of a cluster must use the same function. The driver supplies it (the edit store has one), so this crate
/// needs no checksum code.
pub type DigestFn = fn(
    hadal_proto::qjournal::LogDigest,
    hadal_types::TxId,
    &bytes::Bytes,
) -> Option<(hadal_types::TxId, hadal_proto::qjournal::LogDigest)>;

/// How many of `nodes` are a majority.
#[must_use]
pub const fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}
