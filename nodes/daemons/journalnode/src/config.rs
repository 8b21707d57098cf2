//! Settings of a JournalNode, and the reasons why it may not start.

use hadal_env::DiskError;
use hadal_types::{FormatRange, FormatVersion};
use std::net::SocketAddr;
use std::path::PathBuf;
use store_journal::JournalError;
use store_record::RecordError;
use thiserror::Error;

/// Settings of a JournalNode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JournalnodeConfig {
    /// Node id, as in its certificate and in the other nodes' configurations.
    pub name: String,
    /// Data directory; created when missing.
    pub dir: PathBuf,
    /// The other JournalNodes of the quorum: id and address. List all of them. A node votes only after enough of them
    /// have confirmed that its disk is no old copy.
    pub peers: Vec<(String, SocketAddr)>,
    /// How long a lease of the active role lasts, in milliseconds (`ha.lease_ttl`).
    pub lease_ttl_ms: u32,
    /// Software version shown to operators.
    pub software: String,
    /// Space for records in a new segment, in bytes; a multiple of 4096. A full segment grows.
    pub segment_bytes: u64,
}

impl JournalnodeConfig {
    /// Defaults for this node.
    #[must_use]
    pub fn new(name: String, dir: PathBuf, peers: Vec<(String, SocketAddr)>) -> Self {
        Self {
            name,
            dir,
            peers,
            lease_ttl_ms: hadal_failover::LEASE_TTL_MS,
            software: env!("CARGO_PKG_VERSION").to_owned(),
            segment_bytes: 1 << 20,
        }
    }
}

/// Why a JournalNode could not start.
#[derive(Debug, Error)]
pub enum RunError {
    /// The directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process serves the directory.
    #[error("{dir} is in use by another process: stop it, or give this JournalNode another directory", dir = .dir.display())]
    Locked {
        /// Which directory.
        dir: PathBuf,
    },
    /// The promises cannot be read any more.
    #[error(
        "{path}: the promises of this JournalNode are damaged ({what}). Move the data directory away: the node then joins as a learner and is filled again",
        path = .path.display()
    )]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What was found.
        what: String,
    },
    /// The directory was written by software that is too new, or too old.
    #[error(
        "{dir} is stored in format version {found}, and this software reads {readable}: start the software that wrote it",
        dir = .dir.display()
    )]
    Version {
        /// Which directory.
        dir: PathBuf,
        /// The version found.
        found: FormatVersion,
        /// What this software reads.
        readable: FormatRange,
    },
    /// There are segments, but no record of promises: the file was removed.
    #[error(
        "{dir} holds edits but no promises file: it was removed by hand. Move the data directory away: the node then joins as a learner",
        dir = .dir.display()
    )]
    PromisesMissing {
        /// Which directory.
        dir: PathBuf,
    },
    /// The file of the promises failed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The segments cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
}
