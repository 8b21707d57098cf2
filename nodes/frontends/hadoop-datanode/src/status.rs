//! Converts failures of a pipeline for Hadoop's clients.

use hadal_hadoop::transfer::Status;
use hadal_proto::frame::Ack;
use hadal_proto::{Fault, FaultClass};

/// Why a pipeline failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    /// Index of the failed node; 0 is this one.
    pub(crate) node: usize,
    pub(crate) status: Status,
    /// The reason, for people.
    pub(crate) reason: String,
}

impl Failure {
    /// A failure of this node.
    pub(crate) fn here(fault: Fault) -> Self {
        Self::of(0, fault)
    }

    pub(crate) fn of(node: usize, fault: Fault) -> Self {
        Self {
            node,
            status: status_of(fault.class),
            reason: fault.message,
        }
    }

    /// The failure that an acknowledgement reports. If it names no node, this one is blamed, as the client must leave
    /// one out.
    pub(crate) fn in_ack(ack: &Ack) -> Option<Self> {
        let node = ack.bad_node.unwrap_or(0);
        Some(Self::of(node.into(), ack.fault.clone()?))
    }
}

pub(crate) fn status_of(class: FaultClass) -> Status {
    match class {
        FaultClass::Corrupt => Status::ErrorChecksum,
        // Hadoop's readers ask the NameNode for the locations again.
        FaultClass::Forbidden | FaultClass::InvalidToken => Status::ErrorAccessToken,
        FaultClass::Unsupported => Status::ErrorUnsupported,
        FaultClass::Restarting => Status::OobRestart,
        _ => Status::Error,
    }
}
