//! JournalNode settings and startup errors.

use hadal_env::{Address, Ballast, DiskError};
use hadal_proto::election::Port;
use hadal_proto::qjournal::HdfsJournal;
use hadal_types::{FormatRange, FormatVersion};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use store_journal::JournalError;
use store_record::RecordError;
use thiserror::Error;

/// Settings for a JournalNode.
#[derive(Clone, Debug)]
pub struct JournalnodeConfig {
    /// The node ID, as it appears in this node's certificate and in the other nodes'
    /// configurations.
    pub name: String,
    /// The data directory, which is created if it does not exist.
    pub dir: PathBuf,
    /// The ID and address of every other JournalNode in the quorum. The list must be complete,
    /// because a node only votes after enough peers have confirmed that its disk was not restored
    /// from an old backup.
    pub peers: Vec<(String, Address)>,
    /// The duration of the active NameNode's lease, in milliseconds (`ha.lease_ttl`).
    pub lease_ttl_ms: u32,
    /// The software version shown to operators.
    pub software: String,
    /// The availability zone of this host, if it is known. It is only shown to operators.
    pub availability_zone: Option<String>,
    /// The space allocated for records in a new segment, in bytes. Must be a multiple of 4096. A
    /// segment grows when it fills up.
    pub segment_bytes: u64,
    /// The size of the [`Ballast`]. Defaults to 0.
    pub ballast_bytes: u64,
    /// Where the node publishes the result of its disk check.
    pub disk_status: DiskStatus,
    /// What `hadal import journalnode` found on this host.
    pub hdfs_journals: Vec<HdfsJournal>,
    /// The ports that this node probes when a NameNode asks whether it is reachable.
    pub probe_targets: Vec<ProbeTarget>,
}

/// One client port of a NameNode.
#[derive(Clone, Debug)]
pub struct ProbeTarget {
    /// The NameNode's node ID.
    pub namenode: String,
    /// What the port serves.
    pub port: Port,
    /// The address that clients use.
    pub address: Address,
}

/// The result of a JournalNode's latest disk check. Clones share it across threads.
#[derive(Clone, Default, Debug)]
pub struct DiskStatus(Arc<Mutex<Option<String>>>);

impl DiskStatus {
    /// Describes what is wrong with the disk, if anything.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.0.lock().clone()
    }

    pub(crate) fn set(&self, problem: Option<String>) {
        *self.0.lock() = problem;
    }
}

impl JournalnodeConfig {
    pub(crate) fn ballast<'a, D>(&'a self, disk: &'a D) -> Ballast<'a, D> {
        Ballast {
            disk,
            dir: &self.dir,
            bytes_max: self.ballast_bytes,
        }
    }

    /// Creates a configuration for this node with default settings.
    #[must_use]
    pub fn new(name: String, dir: PathBuf, peers: Vec<(String, Address)>) -> Self {
        Self {
            name,
            dir,
            peers,
            lease_ttl_ms: hadal_failover::LEASE_TTL_MS,
            software: env!("CARGO_PKG_VERSION").to_owned(),
            availability_zone: None,
            segment_bytes: 1 << 20,
            ballast_bytes: 0,
            disk_status: DiskStatus::default(),
            hdfs_journals: Vec::new(),
            probe_targets: Vec::new(),
        }
    }
}

/// An error that prevents a JournalNode from starting.
#[derive(Debug, Error)]
pub enum RunError {
    /// The directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process is using the directory.
    #[error("{dir} is in use by another process: stop it, or give this JournalNode another directory", dir = .dir.display())]
    Locked {
        /// The path of the locked directory.
        dir: PathBuf,
    },
    /// The promises file is no longer readable.
    #[error(
        "{path}: this JournalNode's promises file is corrupt ({description}). Move the data directory aside, and the node will rejoin as a learner and catch up",
        path = .path.display()
    )]
    Damaged {
        /// The path of the corrupt file.
        path: PathBuf,
        /// A description of the corruption.
        description: String,
    },
    /// The directory was written by software that is too new or too old.
    #[error(
        "{dir} uses format version {found}, but this software supports {readable}: {remedy}",
        dir = .dir.display(),
        remedy = .readable.remedy_for(*.found)
    )]
    Version {
        /// The path of the data directory.
        dir: PathBuf,
        /// The format version found in the directory.
        found: FormatVersion,
        /// The format versions that this software can read.
        readable: FormatRange,
    },
    /// The directory has segments but no promises file, which means that the file was deleted.
    #[error(
        "{dir} contains edits, but its promises file was deleted manually. Move the data directory aside, and the node will rejoin as a learner",
        dir = .dir.display()
    )]
    PromisesMissing {
        /// The path of the data directory.
        dir: PathBuf,
    },
    /// The promises file could not be accessed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The segments cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
}
