//! Actions that the namesystem asks its driver to perform.

use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_blocks::BlockEvent;
use hadal_namespace::access::trail::DecidingPolicies;
use hadal_proto::{Fault, admin, client, datanode};
use hadal_types::{BlockId, ClientId, GenerationStamp, InodeId, TxId};

/// An action for the driver. The driver must process outputs in order, because edits come before
/// the replies that depend on them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send these edits, which have already been applied locally, to the journal writer. All edits
    /// since the last poll form one batch (group commit).
    Edits {
        /// The txid of the first record. The rest follow without gaps.
        first: TxId,
        /// The encoded edits, which are slices of a single buffer.
        records: Vec<Bytes>,
    },
    /// Finalize the current journal segment and start the next one. The preceding batch contained
    /// the old segment's last edit.
    RollSegment {
        /// The first txid of the next segment.
        next: TxId,
    },
    /// Send the reply to a request.
    Reply {
        /// The ticket that was passed in with the request.
        ticket: u64,
        /// The response or fault to send.
        answer: Answer,
        /// The txid that must be committed before the reply is sent. Always zero unless the driver
        /// holds back replies itself (see [`crate::Namesystem::hold_replies_in_driver`]).
        after: TxId,
    },
    /// Note these policies for a client call's audit line. This precedes the reply, and is repeated
    /// if the call is evaluated in several steps.
    Policies {
        /// The ticket that was passed in with the call.
        ticket: u64,
        /// The policies that took part in this step.
        policies: DecidingPolicies,
    },
    /// Report an event to the logs and metrics.
    Event(Event),
}

/// The reply to a request, in that request's protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The reply to a [`crate::Namesystem::handle_client`] call.
    Client(Result<client::Reply, Fault>),
    /// The reply to a [`crate::Namesystem::handle_datanode`] call.
    Datanode(Result<datanode::Response, Fault>),
    /// The reply to a [`crate::Namesystem::handle_admin`] call.
    Admin(Result<admin::Response, Fault>),
}

/// An event to log or count in a metric.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Lease recovery started for a file, either because the lease expired or because a client
    /// requested it.
    LeaseRecoveryStarted {
        /// The file being recovered.
        inode: InodeId,
        /// The previous lease holder.
        holder: ClientId,
        /// The block under recovery and its recovery ID, or `None` if the file could be closed
        /// immediately.
        block: Option<(BlockId, GenerationStamp)>,
    },
    /// Lease recovery closed a file.
    LeaseRecovered {
        /// The file that was closed.
        inode: InodeId,
    },
    /// Block recovery found fewer bytes than the NameNode had recorded.
    BytesLost {
        /// The file's absolute path.
        path: String,
        /// The file's last block.
        block: BlockId,
        /// How many bytes are missing from the end of the block.
        bytes: u64,
    },
    /// A file that should have several replicas is being written to a single DataNode.
    SingleReplica {
        /// The file's absolute path.
        path: String,
    },
    /// The trash emptier deleted an expired checkpoint.
    TrashDeleted {
        /// The checkpoint's absolute path.
        path: String,
    },
    /// The trash emptier could not make or delete a checkpoint. It tries again in its next pass.
    TrashSkipped {
        /// The absolute path of the checkpoint, or of `Current`.
        path: String,
        /// The error message of the rename or delete.
        reason: String,
    },
    /// A DataNode reported an error that the operator should see.
    DatanodeError {
        /// The name of the reporting DataNode.
        name: String,
        /// The error text, as sent by the DataNode.
        message: String,
    },
    /// DataNodes have replicas with IDs that were never allocated. Block tokens are disabled, so
    /// any client could have created them. New IDs are allocated above the reported ones.
    UnallocatedReplicas {
        /// The highest reported block ID.
        block: BlockId,
        /// The highest reported generation stamp.
        generation_stamp: GenerationStamp,
    },
    /// All access keys were revoked, because newer metadata was discarded.
    AccessKeysRevoked {
        /// The number of access keys.
        count: usize,
    },
    /// A configured limit was reached.
    LimitReached {
        /// Which limit it was.
        limit: Limit,
        /// The number of calls that were rejected, or of entries that were dropped.
        count: u64,
    },
    /// An event from the block manager.
    Block(BlockEvent),
    /// Pending calls failed with a retriable error because this NameNode is no longer active.
    RepliesFailed {
        /// Number of calls that failed.
        count: usize,
    },
}

/// A limit that a large or busy cluster can reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// A file could not get more blocks.
    BlocksPerFile,
    /// A call was refused because the namespace is short of memory.
    NamespaceMemory,
    /// The retry cache dropped outcomes before they expired.
    RetryCache,
    /// A call could not wait for the journal, for a failover, or for a standby to catch up.
    WaitingCalls,
    /// A call could not wait for a tree walk, the restore of a converted group, or the KMS.
    LongCalls,
    /// A standby dropped a DataNode's reports, because too many were waiting for edits.
    QueuedReports,
}
