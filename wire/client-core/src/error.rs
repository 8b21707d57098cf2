//! The library's error types.

use hadal_datastream::PipelineError;
use hadal_env::NetError;
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallError;
use hadal_types::{Block, TxId};
use thiserror::Error;

/// An error returned by a client operation.
#[derive(Debug, Error)]
pub enum ClientError {
    /// A NameNode or DataNode rejected the operation. Match on the fault's class to decide how to
    /// handle it.
    #[error("{0}")]
    Fault(Fault),
    /// The client could not reach any NameNode within the retry window. For a call to a specific
    /// node, this error means that the node was unreachable.
    #[error(
        "no response from {namenodes}: {reason}; check that the cluster is up and that the addresses in the client configuration are correct"
    )]
    Unreachable {
        /// The names and addresses of the nodes that were tried.
        namenodes: String,
        /// Why the most recent attempts failed.
        reason: String,
    },
    /// A block's write pipeline failed and could not be recovered.
    #[error("{0}")]
    Pipeline(#[from] PipelineError),
    /// No replica of a block could be read, or too few members of a striped group.
    #[error("could not obtain block {block} of {path}: {reason}")]
    BlockMissing {
        /// The block that could not be read.
        block: Block,
        /// The path of the file that contains the block.
        path: String,
        /// The error from the last replica that was tried.
        reason: String,
    },
    /// The file was deleted or replaced while it was being read, and its remaining data is no
    /// longer available.
    #[error(
        "{path} was deleted or replaced while it was being read, and the rest of the original file is no longer available"
    )]
    FileGone {
        /// The path that the file was opened with.
        path: String,
    },
    /// The file's last block is still being written, and no DataNode reported its length.
    ///
    /// Opening the file fails in this case, because a reader could otherwise miss bytes that were
    /// already flushed. Equivalent to `CannotObtainBlockLengthException` in HDFS.
    #[error(
        "could not obtain the length of the open block {block} of {path}: {reason}; if the writer has died, recover the file's lease"
    )]
    LengthUnknown {
        /// The block whose length is unknown.
        block: Block,
        /// The path of the file that contains the block.
        path: String,
        /// The error from the last DataNode that was queried.
        reason: String,
    },
    /// The file's last block did not reach minimal replication before the close timed out.
    #[error(
        "could not close {path}: its last block has not reached minimal replication after {waited_ms} ms; the data is on the DataNodes, so recover the file's lease to close it"
    )]
    NotClosed {
        /// The path of the file that is still open.
        path: String,
        /// How long the client waited, in milliseconds.
        waited_ms: u64,
    },
    /// The stream has already been closed or has failed. If it failed, an earlier call returned the
    /// underlying error.
    #[error("the stream for {path} is closed")]
    StreamClosed {
        /// The path of the stream's file.
        path: String,
    },
    /// The change feed has a gap. Equivalent to `MissingEventsException` in HDFS.
    #[error(
        "the events of txids {first} to {last} are missing, because the edits were purged; scan for changes, and then continue after txid {last}"
    )]
    MissingEvents {
        /// The first txid in the gap.
        first: TxId,
        /// The last txid in the gap.
        last: TxId,
    },
    /// A peer sent a message that violates the protocol.
    #[error("protocol error: {0}")]
    Protocol(String),
    /// The local endpoint or identity could not be set up.
    #[error("{0}")]
    Setup(String),
}

impl ClientError {
    /// Returns the fault class if a node rejected the operation.
    #[must_use]
    pub fn class(&self) -> Option<FaultClass> {
        match self {
            Self::Fault(fault) => Some(fault.class),
            _ => None,
        }
    }

    /// Returns whether this error means that the path does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.class() == Some(FaultClass::NotFound)
    }

    /// Returns whether a path exceeds the limit on length or depth. Renames can create such paths,
    /// so a walk over a tree must expect this.
    #[must_use]
    pub fn is_path_too_long(&self) -> bool {
        matches!(self, Self::Fault(fault) if fault.class == FaultClass::InvalidArgument
            && fault.message.contains(": Pathname too long."))
    }
}

impl From<Fault> for ClientError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

/// The reason a single attempt to call a peer failed.
#[derive(Debug)]
pub(crate) enum AttemptError {
    Fault(Fault),
    Net(String),
}

impl From<CallError> for AttemptError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Fault(fault) => Self::Fault(fault),
            other => Self::Net(other.to_string()),
        }
    }
}

impl From<NetError> for AttemptError {
    fn from(error: NetError) -> Self {
        Self::Net(error.to_string())
    }
}

impl std::fmt::Display for AttemptError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Fault(fault) => write!(f, "{fault}"),
            Self::Net(reason) => f.write_str(reason),
        }
    }
}
