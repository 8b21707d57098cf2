//! The requests that an actor makes to its driver.

use alloc::string::String;
use alloc::vec::Vec;
use hadal_proto::client::BadReplica;
use hadal_proto::datanode::{DigestRequest, ReplicaChange};
use hadal_types::{Block, DatanodeUuid, StorageUuid};

/// An action that the driver must perform for an actor.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ActorOutput {
    /// Request the NameNode's version and identity.
    SendVersionRequest,
    /// Register with the NameNode.
    SendRegister,
    /// Send a heartbeat. The heartbeat also requests report slots, because a NameNode accepts only
    /// a few block reports at a time.
    SendHeartbeat {
        /// Storages that need to send a block report.
        wants_report: Vec<StorageUuid>,
    },
    /// Send an incremental block report.
    SendIncremental {
        /// The report's sequence number, which stays the same if the report is resent.
        sequence: u64,
        /// The replica changes, oldest first.
        changes: Vec<ReplicaChange>,
    },
    /// Send a full block report for a storage.
    SendReport {
        /// The storage to report.
        storage: StorageUuid,
        /// Identifies this report.
        report_id: u64,
        /// The sequence number of the last incremental report whose changes are included in this
        /// report.
        includes: u64,
    },
    /// Send one round of a digest report for a storage. The driver must read the digests
    /// immediately, before any replica changes. The NameNode knows only about the changes made so
    /// far, so it would treat a later change as a mismatch.
    SendDigest {
        /// The storage to report.
        storage: StorageUuid,
        /// Identifies this report. All rounds use the same ID.
        report_id: u64,
        /// The sequence number of the last incremental report whose changes are included in this
        /// report.
        includes: u64,
        /// What the NameNode requested in the previous round, or `None` for the first round, which
        /// sends the root digest.
        ask: Option<DigestRequest>,
    },
    /// Report corrupt replicas.
    SendBadBlocks {
        /// The replicas that were found to be corrupt.
        blocks: Vec<BadReplica>,
    },
    /// Report an error for operators to see.
    SendErrorReport {
        /// A human-readable description of the error.
        message: String,
    },
    /// Report the failure of a transfer that this NameNode requested.
    SendTransferFailed {
        /// The block that was being transferred.
        block: Block,
        /// The target that failed, or zero if the failure was on this DataNode.
        target: DatanodeUuid,
    },
}
