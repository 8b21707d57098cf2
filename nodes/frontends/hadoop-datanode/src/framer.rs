//! Converts a client's packets into frames and decides when to flush.
//!
//! Hadoop's protocol has no flush request. An `hflush` just waits for the last packet to be
//! acknowledged, so every acknowledged packet must survive a process crash. Flushing after each
//! packet would be correct, but flushes are batched instead. A bulk writer gets about two flushes
//! per window of unacknowledged packets, so that it never has to stop and wait for one.

use crate::ack_book::{AckTracker, Sent};
use crate::chunker::Chunker;
use bytes::Bytes;
use hadal_hadoop::transfer::{HEARTBEAT, Packet};
use hadal_proto::Fault;
use hadal_proto::frame::{AppendFrame, FLAG_HFLUSH, FLAG_HSYNC, FrameKind};
use hadal_quic::Frame;
use hadal_types::Planted;
use std::collections::VecDeque;

/// Clients fill their packets to about 64 KiB, so a smaller packet indicates an `hflush`.
const FULL_PACKET: usize = 60 << 10;
/// The fewest full packets per flush. The value is below five because the Go client waits for
/// acknowledgments after sending five packets.
const PACKETS_PER_FLUSH_MIN: usize = 4;
/// The most packets per flush. The Java client's window is 80 packets.
const PACKETS_PER_FLUSH_MAX: usize = 32;

/// Builds the frames for one block.
pub(crate) struct Framer {
    chunker: Chunker,
    frames: VecDeque<Frame>,
    next_sequence: u64,
    /// Number of packets received since the last flush.
    unflushed: usize,
    /// The most packets that the client has had unacknowledged. Its window is at least this large.
    window: usize,
    pub(crate) ack_tracker: AckTracker,
}

impl Framer {
    pub(crate) fn new(chunker: Chunker) -> Self {
        Self {
            chunker,
            frames: VecDeque::new(),
            next_sequence: 0,
            unflushed: 0,
            window: 0,
            ack_tracker: AckTracker::default(),
        }
    }

    /// Processes a packet. `has_next_packet` is true if the next packet has already arrived.
    pub(crate) fn handle_packet(
        &mut self,
        packet: &Packet,
        has_next_packet: bool,
    ) -> Result<(), Fault> {
        let header = packet.header;
        self.ack_tracker.handle_sent(Sent::Packet(header.seqno));
        self.unflushed += 1;
        if header.seqno != HEARTBEAT {
            for piece in self.chunker.split_packet(packet)? {
                self.push(
                    FrameKind::Data,
                    piece.offset,
                    piece.checksums,
                    vec![piece.data],
                );
            }
        }
        let sync = if header.sync_block() { FLAG_HSYNC } else { 0 };
        self.window = self.window.max(self.ack_tracker.packets());
        let batch = (self.window / 2).clamp(PACKETS_PER_FLUSH_MIN, PACKETS_PER_FLUSH_MAX);
        let expects_more = has_next_packet || packet.data.len() >= FULL_PACKET;
        if header.last_packet_in_block {
            self.push(
                FrameKind::Finish,
                self.chunker.received(),
                Bytes::new(),
                Vec::new(),
            );
            self.flush(sync);
        } else if sync != 0 || self.unflushed >= batch || !expects_more {
            self.flush(sync);
        }
        Ok(())
    }

    /// Returns whether any packets are waiting for a flush. If they are and no other packet arrives
    /// soon, the caller should call [`Self::handle_pause`].
    pub(crate) fn has_unflushed(&self) -> bool {
        self.unflushed > 0
    }

    /// Flushes when the client stops sending, since it may be waiting for acknowledgments.
    pub(crate) fn handle_pause(&mut self) {
        self.flush(0);
    }

    pub(crate) fn poll_frame(&mut self) -> Option<Frame> {
        self.frames.pop_front()
    }

    /// Marks the newest frame as a flush request and adds `flags` to it.
    fn flush(&mut self, flags: u8) {
        if self.frames.is_empty() {
            self.push(FrameKind::Flush, 0, Bytes::new(), Vec::new());
        }
        let head = &mut self
            .frames
            .back_mut()
            .expect("the frame queue is not empty")
            .head;
        head.flags |= flags;
        if head.kind == FrameKind::Data && !Planted::AckUnflushedPackets.is_on() {
            head.flags |= FLAG_HFLUSH;
        }
        self.ack_tracker.handle_sent(Sent::Flush(head.sequence));
        self.unflushed = 0;
    }

    fn push(&mut self, kind: FrameKind, offset: u64, aux: Bytes, payload: Vec<Bytes>) {
        let head = AppendFrame {
            kind,
            flags: 0,
            aux_length: aux.len() as u32,
            payload_length: payload.iter().map(Bytes::len).sum::<usize>() as u32,
            // Frames are only checksummed when they are sent over a connection.
            crc: 0,
            sequence: self.next_sequence,
            offset,
        };
        self.next_sequence += 1;
        self.frames.push_back(Frame { head, aux, payload });
    }
}
