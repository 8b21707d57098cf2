//! Decides how a DataNode handles each frame of an incoming block, when it acknowledges the frame,
//! when it finalizes the replica, and which node to blame when the pipeline breaks. The driver is
//! `nodes/daemons/datanode/src/transfer/receive.rs`.

use crate::ack_tracker::{AckTimer, AckTracker};
use alloc::format;
use alloc::string::String;
use hadal_proto::frame::{Ack, AppendFrame, FLAG_HFLUSH, FLAG_HSYNC, FrameKind};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, Planted, Tick};

/// A pipeline failure. `bad_node` is the position of the node at fault, if any, counting from this
/// node (0). Each node increments the position as the error travels upstream, so the client learns
/// which node to replace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PipelineError {
    /// The position of the node at fault, where 0 is this node.
    pub bad_node: Option<u8>,
    /// What went wrong.
    pub fault: Fault,
}

impl PipelineError {
    /// Creates an error that blames this node.
    #[must_use]
    pub fn here(fault: Fault) -> Self {
        Self {
            bad_node: Some(0),
            fault,
        }
    }

    /// Creates an error that blames the next node.
    #[must_use]
    pub fn next(reason: impl Into<String>) -> Self {
        Self {
            bad_node: Some(1),
            fault: Fault::new(FaultClass::Retry, reason),
        }
    }

    /// Creates an error for a lost connection to the writer or the previous node. It blames no
    /// node, because there is no upstream connection on which to report the error.
    #[must_use]
    pub fn upstream(reason: impl Into<String>) -> Self {
        Self {
            bad_node: None,
            fault: Fault::new(FaultClass::Retry, reason),
        }
    }

    /// Extracts the fault, if any, from the next node's acknowledgment. If the acknowledgment does
    /// not name a bad node, the next node itself is blamed.
    #[must_use]
    pub fn from_ack(ack: &Ack) -> Option<Self> {
        let downstream_index = ack.bad_node.unwrap_or(0);
        Some(Self {
            bad_node: Some(downstream_index.saturating_add(1)),
            fault: ack.fault.clone()?,
        })
    }
}

/// The state of the downstream nodes when the block starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Downstream {
    /// This node is the last in the pipeline.
    None,
    /// The downstream nodes have not all confirmed that they are set up. The timeout for that
    /// runs from the given time, even if the writer sends no frame.
    Opening(Tick),
    /// All downstream nodes are set up.
    Ready,
}

/// How durable data must be before it is acknowledged. Each level includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Durability {
    /// The data has been verified but may still be in process memory.
    Received,
    /// The data survives a crash of the process (`hflush`).
    Flushed,
    /// The data has been synced to the device (`hsync`).
    Synced,
}

/// What to do with a frame after forwarding it to the next node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Work {
    /// Bring all data so far to the given durability.
    Flush(Durability),
    /// This was the last frame. Finalize the replica once [`BlockReceiver::may_finalize`] returns
    /// true.
    End,
    /// Abort the pipeline with this error.
    Fail(PipelineError),
}

/// The stage that the block has reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Frames are still arriving.
    Open,
    /// The last frame has arrived, with this sequence number. The replica is not finalized yet.
    Ending(u64),
    /// The replica is finalized. Downstream nodes may still be finalizing theirs.
    Finalized,
}

/// Whether all nodes are set up, and whether the writer has been notified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SetupState {
    Pending,
    Confirmed,
    Reported,
}

/// The state machine for receiving one block.
#[derive(Clone, Debug)]
pub struct BlockReceiver {
    block: Block,
    slow_ms: u64,
    phase: Phase,
    setup: SetupState,
    acks: AckTracker,
    /// Tracks how long this node has been waiting for the next node's acknowledgment.
    ack_timer: AckTimer,
    /// One bit for each downstream node, set if that node reports being slow. The lowest bit is the
    /// next node.
    slow_downstream: u64,
    /// Whether this node's last write or flush took too long.
    is_slow: bool,
    /// Whether the replica must be synced to the device before the last frame is acknowledged.
    sync_at_end: bool,
}

impl BlockReceiver {
    /// Creates a receiver for `block`. The node reports itself as slow when a write or flush takes
    /// at least `slow_ms`. A value of 0 disables this.
    #[must_use]
    pub fn new(block: Block, downstream: Downstream, sync_at_end: bool, slow_ms: u64) -> Self {
        let waits_for_downstream =
            downstream != Downstream::None && !Planted::AckBeforeDownstream.is_on();
        Self {
            block,
            slow_ms,
            phase: Phase::Open,
            setup: match downstream {
                Downstream::Opening(_) => SetupState::Pending,
                Downstream::None | Downstream::Ready => SetupState::Confirmed,
            },
            acks: AckTracker::new(waits_for_downstream),
            ack_timer: match downstream {
                Downstream::Opening(since) => AckTimer::default().sent(since),
                Downstream::None | Downstream::Ready => AckTimer::default(),
            },
            slow_downstream: 0,
            is_slow: false,
            sync_at_end,
        }
    }

    // ---- frames from the writer

    /// Handles a frame whose data, if any, has been verified and stored. `length` is the replica's
    /// length. The caller must forward the frame to the next node before doing the returned work, so
    /// that all nodes flush at the same time.
    pub fn handle_frame(&mut self, now: Tick, head: &AppendFrame, length: u64) -> Work {
        let bad_request =
            |message| PipelineError::here(Fault::new(FaultClass::BadRequest, message));
        let end = match head.kind {
            // Cannot overflow, because the store rejects an offset beyond the replica's end.
            FrameKind::Data => head.offset + u64::from(head.payload_length),
            FrameKind::Finish => head.offset,
            FrameKind::Flush | FrameKind::Sync | FrameKind::KeepAlive | FrameKind::Abort => length,
        };
        self.acks.handle_received(head.sequence, end);
        if !self.acks.downstream_is_complete() {
            self.ack_timer = self.ack_timer.sent(now);
        }
        if let Some(durability) = durability_of(head) {
            return Work::Flush(durability);
        }
        match head.kind {
            FrameKind::Finish if length != head.offset => Work::Fail(bad_request(format!(
                "{} ends at byte {}, but {length} bytes were received",
                self.block, head.offset
            ))),
            FrameKind::Finish => {
                self.sync_at_end |= head.flags & FLAG_HSYNC != 0;
                self.phase = Phase::Ending(head.sequence);
                Work::End
            }
            _ => Work::Fail(PipelineError::upstream("the writer abandoned the block")),
        }
    }

    /// Records that this node finished the work for frame `sequence`, which took `elapsed_ms`
    /// milliseconds.
    pub fn handle_done(&mut self, sequence: u64, elapsed_ms: u64) {
        self.is_slow = self.slow_ms > 0 && elapsed_ms >= self.slow_ms;
        self.acks.handle_local(sequence);
    }

    // ---- acknowledgments from the next node

    /// Handles an acknowledgment from the next node.
    ///
    /// # Errors
    /// Fails if the acknowledgment reports a fault.
    pub fn handle_ack(&mut self, now: Tick, ack: &Ack) -> Result<(), PipelineError> {
        if let Some(error) = PipelineError::from_ack(ack) {
            return Err(error);
        }
        if self.setup == SetupState::Pending {
            self.setup = SetupState::Confirmed;
        }
        if let Some(sequence) = ack.sequence {
            self.slow_downstream = ack.slow_nodes;
            self.acks.handle_downstream(sequence);
        }
        self.ack_timer = AckTimer::after_ack(now, self.acks.downstream_is_complete());
        Ok(())
    }

    /// Handles the end of the next node's acknowledgment stream.
    ///
    /// # Errors
    /// Fails if any frames are still unacknowledged.
    pub fn handle_end_of_acks(&self) -> Result<(), PipelineError> {
        if self.acks.downstream_is_complete() {
            Ok(())
        } else {
            Err(PipelineError::next("the next node closed the stream"))
        }
    }

    /// Returns the deadline for the next acknowledgment, after which the next node is considered
    /// failed. If no frames are outstanding, returns when to check again.
    #[must_use]
    pub fn ack_deadline(&self, now: Tick, timeout_ms: u64) -> Tick {
        self.ack_timer.deadline(now, timeout_ms)
    }

    // ---- outputs

    /// Returns the next acknowledgment to send to the writer, if any. If it has a sequence number,
    /// the caller must first make all bytes up to its offset visible to readers, because every new
    /// reader must see data whose flush has been acknowledged.
    pub fn poll_ack(&mut self) -> Option<Ack> {
        if self.setup == SetupState::Confirmed {
            self.setup = SetupState::Reported;
            return Some(Ack::for_stream(0));
        }
        let (sequence, offset) = self.acks.poll_ack()?;
        Some(Ack {
            slow_nodes: self.slow_downstream << 1 | u64::from(self.is_slow),
            ..Ack::for_frame(sequence, offset)
        })
    }

    /// Returns whether the last frame has arrived. After that, the caller must not accept more
    /// frames.
    #[must_use]
    pub fn has_all_frames(&self) -> bool {
        self.phase != Phase::Open
    }

    /// Returns whether the replica can be finalized. This requires that all frames have arrived and
    /// every downstream node has the data. A single finalized replica therefore proves that every
    /// node in the pipeline has the data.
    #[must_use]
    pub fn may_finalize(&self) -> bool {
        matches!(self.phase, Phase::Ending(_)) && self.acks.downstream_has_caught_up()
    }

    /// Returns whether the replica must be synced to the device when it is finalized.
    #[must_use]
    pub fn syncs_at_end(&self) -> bool {
        self.sync_at_end && !Planted::SkipSync.is_on()
    }

    /// Records that the replica has been finalized.
    pub fn handle_finalized(&mut self) {
        if let Phase::Ending(sequence) = self.phase {
            self.phase = Phase::Finalized;
            self.acks.handle_local(sequence);
        }
    }

    /// Returns whether every frame has been acknowledged to the writer.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.phase == Phase::Finalized && self.acks.open_frames() == 0
    }
}

/// Returns the durability that a frame requests, or `None` if it ends the stream.
#[must_use]
pub fn durability_of(head: &AppendFrame) -> Option<Durability> {
    let flags = match head.kind {
        FrameKind::Data | FrameKind::KeepAlive => head.flags,
        FrameKind::Flush => head.flags | FLAG_HFLUSH,
        FrameKind::Sync => head.flags | FLAG_HSYNC,
        FrameKind::Finish | FrameKind::Abort => return None,
    };
    let syncs = !Planted::SkipSync.is_on() && !Planted::SkipHsync.is_on();
    Some(if flags & FLAG_HSYNC != 0 && syncs {
        Durability::Synced
    } else if flags & (FLAG_HFLUSH | FLAG_HSYNC) != 0 && !Planted::SkipHflush.is_on() {
        Durability::Flushed
    } else {
        Durability::Received
    })
}

#[cfg(test)]
mod tests;
