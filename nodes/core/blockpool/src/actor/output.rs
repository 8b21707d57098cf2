//! What an actor asks of its driver.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{DigestAsk, ReplicaChange};
use hadal_types::{Block, DatanodeUuid, StorageUuid};

/// What the driver must do for an actor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ActorOutput {
    /// Ask for version and identity.
    SendVersionRequest,
    /// Register.
    SendRegister,
    /// Send a heartbeat. It asks for permission to report these storages: a NameNode admits few reports at a time.
    SendHeartbeat {
        /// Storages whose block report is due.
        wants_report: Vec<StorageUuid>,
    },
    /// Send this incremental report.
    SendIncremental {
        /// Its number. A report that is sent again keeps it.
        sequence: u64,
        /// What changed.
        changes: Vec<ReplicaChange>,
    },
    /// Send a full report of this storage.
    SendReport {
        /// The storage.
        storage: StorageUuid,
        /// Number of the report.
        report_id: u64,
        /// The last incremental report whose changes are part of this one.
        includes: u64,
    },
    /// Send a round of a digest report of this storage. The caller must read the digests before it does anything else: all
    /// earlier changes were sent, and a later one would look like a difference.
    SendDigest {
        /// The storage.
        storage: StorageUuid,
        /// Number of the report.
        report_id: u64,
        /// The last incremental report whose changes are part of this one.
        includes: u64,
        /// What the NameNode asked for in the last round; `None` for the first round, which sends the root.
        ask: Option<DigestAsk>,
    },
    /// Report these corrupt replicas.
    SendBadBlocks {
        /// The replicas.
        blocks: Vec<BadReplica>,
    },
    /// Report an error that operators should know of.
    SendErrorReport {
        /// What happened, in words.
        message: String,
    },
    /// Report that a copy this NameNode ordered failed.
    SendTransferFailed {
        /// The replica that was to be copied.
        block: Block,
        /// The target that failed; zero if this DataNode did.
        target: DatanodeUuid,
    },
}
