//! What a DataNode does with each frame of a block that it receives, when it acknowledges it, when it finalises the replica, and whom
//! it blames when the pipeline breaks. `nodes/daemons/datanode/src/transfer/receive.rs` carries it out.

use crate::ack_book::{AckBook, AckTimer};
use alloc::format;
use alloc::string::String;
use hadal_proto::frame::{Ack, AppendFrame, FLAG_HFLUSH, FLAG_HSYNC, FrameKind};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, Planted, Tick};

/// Why a pipeline broke. `bad_node` is the node to blame, if one is, counted from this one, which is 0. Each node on the way back to
/// the client adds one, so the client learns which node to replace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PipelineError {
    /// The node to blame.
    pub bad_node: Option<u8>,
    /// What went wrong.
    pub fault: Fault,
}

impl PipelineError {
    /// This node is to blame.
    #[must_use]
    pub fn here(fault: Fault) -> Self {
        Self {
            bad_node: Some(0),
            fault,
        }
    }

    /// The next node is to blame.
    #[must_use]
    pub fn next(reason: impl Into<String>) -> Self {
        Self {
            bad_node: Some(1),
            fault: Fault::new(FaultClass::Retry, reason),
        }
    }

    /// The writer, or the node before this one, is gone. No node is to blame, and nobody is left to be told.
    #[must_use]
    pub fn upstream(reason: impl Into<String>) -> Self {
        Self {
            bad_node: None,
            fault: Fault::new(FaultClass::Retry, reason),
        }
    }

    /// The fault in an acknowledgement of the next node, if it has one. If that node blames nobody, it is to blame itself.
    #[must_use]
    pub fn from_ack(ack: &Ack) -> Option<Self> {
        let behind = ack.bad_node.unwrap_or(0);
        Some(Self {
            bad_node: Some(behind.saturating_add(1)),
            fault: ack.fault.clone()?,
        })
    }
}

/// The nodes downstream when the block begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Downstream {
    /// There are none: this node is the last of the pipeline.
    None,
    /// They have not confirmed yet that all of them are set up.
    Opening,
    /// All of them are set up.
    Ready,
}

/// Where bytes must have got to before they are acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// They were verified, and may be in the memory of the process.
    Received,
    /// The kernel has them (`hflush`).
    Flushed,
    /// The device has them (`hsync`).
    Synced,
}

/// What to do with a frame after it was forwarded to the next node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Work {
    /// Verify and write its data, then make everything so far as durable as this.
    Write(Durability),
    /// It has no data. Make everything so far as durable as this.
    Flush(Durability),
    /// It was the last frame. The replica is finalised once [`BlockReceiver::may_finalise`] says so.
    End,
    /// Give up.
    Fail(PipelineError),
}

/// How far the block is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Frames arrive.
    Open,
    /// The last frame arrived, which has this sequence number. The replica is not finalised yet.
    Ending(u64),
    /// The replica is finalised. The nodes downstream may still be about to finalise theirs.
    Finalised,
}

/// Whether the writer knows that all nodes are set up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SetUp {
    Pending,
    Confirmed,
    Told,
}

/// Receives one block.
#[derive(Clone, Debug)]
pub struct BlockReceiver {
    block: Block,
    slow_ms: u64,
    phase: Phase,
    set_up: SetUp,
    book: AckBook,
    /// How long the next node has not acknowledged.
    ack_timer: AckTimer,
    /// One bit for each node downstream that reports itself as slow. The lowest is that of the next node.
    slow_behind: u64,
    /// This node's last write or flush took too long.
    slow_here: bool,
    /// The replica must be on the device before its end is acknowledged.
    sync_at_end: bool,
    /// The writer paused, and the buffers of the replica were freed.
    is_resting: bool,
}

impl BlockReceiver {
    /// For this block. The node reports itself as slow when a write or flush takes `slow_ms` or longer; 0: never.
    #[must_use]
    pub fn new(block: Block, downstream: Downstream, sync_at_end: bool, slow_ms: u64) -> Self {
        let waits = downstream != Downstream::None && !Planted::AckBeforeDownstream.is_on();
        Self {
            block,
            slow_ms,
            phase: Phase::Open,
            set_up: match downstream {
                Downstream::Opening => SetUp::Pending,
                Downstream::None | Downstream::Ready => SetUp::Confirmed,
            },
            book: AckBook::new(waits),
            ack_timer: AckTimer::default(),
            slow_behind: 0,
            slow_here: false,
            sync_at_end,
            is_resting: false,
        }
    }

    // ---- frames of the writer

    /// A frame arrived. `length` is how many bytes of the block arrived before it. The frame is to be forwarded to the next node
    /// first, so that all nodes write at the same time; then comes the returned work.
    ///
    /// # Errors
    /// For a frame that must not be forwarded.
    pub fn handle_frame(
        &mut self,
        now: Tick,
        head: &AppendFrame,
        length: u64,
    ) -> Result<Work, PipelineError> {
        self.is_resting = false;
        let bad_request =
            |message| PipelineError::here(Fault::new(FaultClass::BadRequest, message));
        let end = match head.kind {
            FrameKind::Data => {
                let end = head.offset.checked_add(u64::from(head.payload_length));
                let message = || format!("a frame at byte {} of {}", head.offset, self.block);
                end.ok_or_else(|| bad_request(message()))?
            }
            FrameKind::Finish => head.offset,
            FrameKind::Flush | FrameKind::Sync | FrameKind::KeepAlive | FrameKind::Abort => length,
        };
        self.book.handle_received(head.sequence, end);
        if !self.book.downstream_is_complete() {
            self.ack_timer = self.ack_timer.sent(now);
        }
        Ok(match head.kind {
            FrameKind::Data => Work::Write(durability(head.flags)),
            FrameKind::Flush => Work::Flush(durability(head.flags | FLAG_HFLUSH)),
            FrameKind::Sync => Work::Flush(durability(head.flags | FLAG_HSYNC)),
            FrameKind::KeepAlive => Work::Flush(durability(head.flags)),
            FrameKind::Abort => {
                Work::Fail(PipelineError::upstream("the writer abandoned the block"))
            }
            FrameKind::Finish if length != head.offset => Work::Fail(bad_request(format!(
                "{} ends at byte {}, but {length} bytes arrived",
                self.block, head.offset
            ))),
            FrameKind::Finish => {
                self.sync_at_end |= head.flags & FLAG_HSYNC != 0;
                self.phase = Phase::Ending(head.sequence);
                Work::End
            }
        })
    }

    /// This node did its work for the frame with this sequence number, which took so long.
    pub fn handle_done(&mut self, sequence: u64, took_ms: u64) {
        self.slow_here = self.slow_ms > 0 && took_ms >= self.slow_ms;
        self.book.handle_local(sequence);
    }

    /// No frame came for a while. A program may pause for as long as it likes, and a dead one is noticed by its connection, so this is
    /// no failure. Returns whether the buffers of the replica are to be freed for other streams; the next frame takes new ones.
    pub fn handle_silence(&mut self) -> bool {
        !core::mem::replace(&mut self.is_resting, true)
    }

    /// Whether the buffers were freed and nothing arrived since.
    #[must_use]
    pub fn is_resting(&self) -> bool {
        self.is_resting
    }

    // ---- acknowledgements of the next node

    /// The next node acknowledged something.
    ///
    /// # Errors
    /// When it reports a fault.
    pub fn handle_ack(&mut self, now: Tick, ack: &Ack) -> Result<(), PipelineError> {
        if let Some(broken) = PipelineError::from_ack(ack) {
            return Err(broken);
        }
        if self.set_up == SetUp::Pending {
            self.set_up = SetUp::Confirmed;
        }
        if let Some(sequence) = ack.sequence {
            self.slow_behind = ack.slow_nodes;
            self.book.handle_downstream(sequence);
            self.ack_timer = AckTimer::after_ack(now, self.book.downstream_is_complete());
        }
        Ok(())
    }

    /// The next node ended its acknowledgements.
    ///
    /// # Errors
    /// When some are missing.
    pub fn handle_end_of_acks(&self) -> Result<(), PipelineError> {
        if self.book.downstream_is_complete() {
            Ok(())
        } else {
            Err(PipelineError::next("the next node ended the stream"))
        }
    }

    /// When the next node counts as failed unless it acknowledges something. While nothing is outstanding: when to ask again.
    #[must_use]
    pub fn ack_deadline(&self, now: Tick, timeout_ms: u64) -> Tick {
        self.ack_timer.deadline(now, timeout_ms)
    }

    // ---- what follows

    /// The acknowledgement to send to the writer, if one is due. If it has a sequence number, the bytes before its offset must become
    /// visible to readers first: once a flush is acknowledged, every new reader must see them.
    pub fn poll_ack(&mut self) -> Option<Ack> {
        if self.set_up == SetUp::Confirmed {
            self.set_up = SetUp::Told;
            return Some(Ack::of_stream(0));
        }
        let (sequence, offset) = self.book.poll_ack()?;
        Some(Ack {
            slow_nodes: self.slow_behind << 1 | u64::from(self.slow_here),
            ..Ack::of_frame(sequence, offset)
        })
    }

    /// Whether the last frame arrived. No more are to be taken then.
    #[must_use]
    pub fn has_all_frames(&self) -> bool {
        self.phase != Phase::Open
    }

    /// Whether the replica is to be finalised now: all frames arrived, and every node downstream has the bytes. So one finalised
    /// replica proves that all nodes of the pipeline have them.
    #[must_use]
    pub fn may_finalise(&self) -> bool {
        matches!(self.phase, Phase::Ending(_)) && self.book.downstream_has_what_is_here()
    }

    /// Whether the replica must be on the device when it is finalised.
    #[must_use]
    pub fn syncs_at_end(&self) -> bool {
        self.sync_at_end && !Planted::SkipSync.is_on()
    }

    /// The replica is finalised.
    pub fn handle_finalised(&mut self) {
        if let Phase::Ending(sequence) = self.phase {
            self.phase = Phase::Finalised;
            self.book.handle_local(sequence);
        }
    }

    /// Whether everything was acknowledged to the writer.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.phase == Phase::Finalised && self.book.open_frames() == 0
    }
}

/// What the flags of a frame ask for.
fn durability(flags: u8) -> Durability {
    let syncs = !Planted::SkipSync.is_on() && !Planted::SkipHsync.is_on();
    if flags & FLAG_HSYNC != 0 && syncs {
        Durability::Synced
    } else if flags & (FLAG_HFLUSH | FLAG_HSYNC) != 0 && !Planted::SkipHflush.is_on() {
        Durability::Flushed
    } else {
        Durability::Received
    }
}

#[cfg(test)]
mod tests;
