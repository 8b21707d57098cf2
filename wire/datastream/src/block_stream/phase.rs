//! The phases of writing a block.

use hadal_types::{DatanodeUuid, Tick};

/// The current phase of a block write.
///
/// Failures change the nodes and the generation stamp, but normally do not move the block back to
/// an earlier phase. The exception is a stream that breaks after the block is finished but before
/// the writer learns the result. In that case, the block is closed again.
#[derive(Debug)]
pub(super) enum Phase {
    /// No node has accepted the block yet, so it can be abandoned.
    SettingUp { end: Option<End> },
    /// A finished block is being reopened for append. Its replicas start out FINALIZED. If `tried`
    /// is set, pipeline setup has been attempted or a replacement node has joined, so some replicas
    /// may already be open.
    Reopening { tried: bool },
    /// A pipeline has accepted the block. After any later failure, the block continues on the
    /// remaining nodes.
    Streaming {
        end: Option<End>,
        restart: Option<Restart>,
    },
    /// Every node has finalized its replica.
    Finished,
}

/// The end of the block, as requested by the writer.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    pub(super) length: u64,
    /// Whether the end-of-block frame has been sent.
    pub(super) sent: bool,
}

/// A restarting node that the stream is waiting for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restart {
    pub(super) node: DatanodeUuid,
    /// When to stop waiting.
    pub(super) deadline: Option<Tick>,
}

impl Phase {
    /// Returns the end of the block if it has been requested but not yet acknowledged by every
    /// node.
    pub(super) fn end(&self) -> Option<End> {
        match self {
            Self::SettingUp { end } | Self::Streaming { end, .. } => *end,
            Self::Reopening { .. } | Self::Finished => None,
        }
    }

    pub(super) fn end_mut(&mut self) -> Option<&mut End> {
        match self {
            Self::SettingUp { end } | Self::Streaming { end, .. } => end.as_mut(),
            Self::Reopening { .. } | Self::Finished => None,
        }
    }

    /// Returns the restarting node that the stream is waiting for, if any.
    pub(super) fn restart(&self) -> Option<Restart> {
        match self {
            Self::Streaming { restart, .. } => *restart,
            _ => None,
        }
    }
}
