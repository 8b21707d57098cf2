//! Translates pipeline failures into the form that Hadoop clients expect.

use hadal_hadoop::transfer::Status;
use hadal_proto::frame::Ack;
use hadal_proto::{Fault, FaultClass};

/// Why a pipeline failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    /// Index of the failed node in the pipeline, where 0 is the local node.
    pub(crate) node: usize,
    pub(crate) status: Status,
    pub(crate) is_busy: bool,
    /// A human-readable description of the failure.
    pub(crate) reason: String,
}

impl Failure {
    /// Creates a failure that blames the local node.
    pub(crate) fn here(fault: Fault) -> Self {
        Self::of(0, fault)
    }

    pub(crate) fn of(node: usize, fault: Fault) -> Self {
        Self {
            node,
            status: status_of(fault.class),
            is_busy: fault.class == FaultClass::Busy,
            reason: fault.message,
        }
    }

    /// Returns the failure reported by an acknowledgment, if any. If the acknowledgment names no
    /// node, the local node is blamed, because the client has to exclude some node from the
    /// pipeline.
    pub(crate) fn from_ack(ack: &Ack) -> Option<Self> {
        let node = ack.bad_node.unwrap_or(0);
        Some(Self::of(node.into(), ack.fault.clone()?))
    }
}

pub(crate) fn status_of(class: FaultClass) -> Status {
    match class {
        FaultClass::Corrupt => Status::ErrorChecksum,
        // This status makes Hadoop readers fetch the block locations from the NameNode again.
        FaultClass::Forbidden | FaultClass::InvalidToken => Status::ErrorAccessToken,
        FaultClass::Unsupported => Status::ErrorUnsupported,
        FaultClass::Restarting => Status::OobRestart,
        _ => Status::Error,
    }
}
