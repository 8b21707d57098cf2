//! What the namesystem asks its driver to do.

use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use hadal_blocks::BlockEvent;
use hadal_proto::{Fault, admin, client, datanode};
use hadal_types::{BlockId, ClientId, GenerationStamp, InodeId, TxId};

/// One thing to do. The driver must hand outputs on in their order: edits come before the replies that depend on them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Hand these edits to the journal writer. They are already applied here. Everything made since the last poll is
    /// one batch (group commit).
    Edits {
        /// Txid of the first record; the others follow without gaps.
        first: TxId,
        /// The encoded edits, slices of one buffer.
        records: Vec<Bytes>,
    },
    /// Finish the journal segment and start the next one. The last edit of the old segment was in the batch before.
    RollSegment {
        /// First txid of the next segment.
        next: TxId,
    },
    /// Answer the request of this ticket.
    Reply {
        /// The ticket that its request came with.
        ticket: u64,
        /// The answer.
        answer: Answer,
        /// The answer must not leave before this edit is committed. Zero, unless the driver holds answers back itself:
        /// see [`crate::Namesystem::let_driver_hold_answers`].
        after: TxId,
    },
    /// For logs and metrics.
    Event(Event),
}

/// An answer to one request, in the protocol of that request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// To [`crate::Namesystem::handle_client`].
    Client(Result<client::Reply, Fault>),
    /// To [`crate::Namesystem::handle_datanode`].
    Datanode(Result<datanode::Response, Fault>),
    /// To [`crate::Namesystem::handle_admin`].
    Admin(Result<admin::Response, Fault>),
}

/// Something worth a log line or a metric.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Lease recovery of a file began: its lease had expired, or somebody asked for it.
    LeaseRecoveryStarted {
        /// The file.
        inode: InodeId,
        /// Who held the lease.
        holder: ClientId,
        /// The block under recovery and its recovery id; `None` if the file could be closed at once.
        block: Option<(BlockId, GenerationStamp)>,
    },
    /// A file was closed by lease recovery.
    LeaseRecovered {
        /// The file.
        inode: InodeId,
    },
    /// A DataNode reported an error for the operator to see.
    DatanodeError {
        /// Its name.
        name: String,
        /// Its message.
        message: String,
    },
    /// DataNodes have replicas whose ids were never given out. Any client can have made them, because there are no block
    /// tokens. New ids go on above them.
    InventedReplicas {
        /// The highest id.
        block: BlockId,
        /// The highest generation stamp.
        generation_stamp: GenerationStamp,
    },
    /// An event of the block manager.
    Block(BlockEvent),
    /// Calls were answered with a retriable error because this NameNode lost the active role.
    RepliesFailed {
        /// How many.
        count: usize,
    },
}
