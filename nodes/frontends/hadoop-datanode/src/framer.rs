//! Turns a client's packets into frames, and decides when to flush.
//!
//! Hadoop's protocol has no flush request: an `hflush` just waits for the acknowledgment of the last
//! packet, and any acknowledged packet must survive the death of the process. Flushing after each
//! packet would be correct, but a bulk writer is served with a quarter of the flushes.

use crate::ack_book::{AckBook, Sent};
use crate::chunker::Chunker;
use bytes::Bytes;
use hadal_hadoop::transfer::{HEARTBEAT, Packet};
use hadal_proto::Fault;
use hadal_proto::frame::{AppendFrame, FLAG_HFLUSH, FLAG_HSYNC, FrameKind};
use hadal_quic::Frame;
use hadal_types::Planted;
use std::collections::VecDeque;

/// Clients fill their packets to about 64 KiB. A smaller one ends with an `hflush`.
const FULL_PACKET: usize = 60 << 10;
/// Full packets that may share a flush while no further packet has arrived. The Go client waits for
/// acknowledgments after five.
const PACKETS_PER_FLUSH: usize = 4;
/// Packets that may share a flush in any case.
const PACKETS_PER_FLUSH_MAX: usize = 16;

/// The frames of one block.
pub(crate) struct Framer {
    chunker: Chunker,
    frames: VecDeque<Frame>,
    next_sequence: u64,
    /// Packets since the last flush.
    unflushed: usize,
    pub(crate) book: AckBook,
}

impl Framer {
    pub(crate) fn new(chunker: Chunker) -> Self {
        Self {
            chunker,
            frames: VecDeque::new(),
            next_sequence: 0,
            unflushed: 0,
            book: AckBook::default(),
        }
    }

    /// Takes a packet. `is_followed`: the next one has arrived already.
    pub(crate) fn handle_packet(
        &mut self,
        packet: &Packet,
        is_followed: bool,
    ) -> Result<(), Fault> {
        let header = packet.header;
        self.book.handle_sent(Sent::Packet(header.seqno));
        self.unflushed += 1;
        if header.seqno != HEARTBEAT {
            for piece in self.chunker.cut(packet)? {
                self.push(
                    FrameKind::Data,
                    piece.offset,
                    piece.checksums,
                    vec![piece.data],
                );
            }
        }
        let sync = if header.sync_block() { FLAG_HSYNC } else { 0 };
        let expects_more = packet.data.len() >= FULL_PACKET && self.unflushed < PACKETS_PER_FLUSH;
        if header.last_packet_in_block {
            self.push(
                FrameKind::Finish,
                self.chunker.received(),
                Bytes::new(),
                Vec::new(),
            );
            self.flush(sync);
        } else if sync != 0
            || self.unflushed >= PACKETS_PER_FLUSH_MAX
            || !(is_followed || expects_more)
        {
            self.flush(sync);
        }
        Ok(())
    }

    /// Whether packets wait for a flush. If no other packet follows shortly, call [`Self::handle_pause`].
    pub(crate) fn has_unflushed(&self) -> bool {
        self.unflushed > 0
    }

    /// The client has stopped sending, so it may be waiting for acknowledgments.
    pub(crate) fn handle_pause(&mut self) {
        self.flush(0);
    }

    pub(crate) fn poll_frame(&mut self) -> Option<Frame> {
        self.frames.pop_front()
    }

    /// Makes the newest frame request a flush, with these further flags.
    fn flush(&mut self, flags: u8) {
        if self.frames.is_empty() {
            self.push(FrameKind::Flush, 0, Bytes::new(), Vec::new());
        }
        let head = &mut self.frames.back_mut().expect("there is a frame").head;
        head.flags |= flags;
        if head.kind == FrameKind::Data && !Planted::AckUnflushedPackets.is_on() {
            head.flags |= FLAG_HFLUSH;
        }
        self.book.handle_sent(Sent::Flush(head.sequence));
        self.unflushed = 0;
    }

    fn push(&mut self, kind: FrameKind, offset: u64, aux: Bytes, payload: Vec<Bytes>) {
        let head = AppendFrame {
            kind,
            flags: 0,
            aux_length: aux.len() as u32,
            payload_length: payload.iter().map(Bytes::len).sum::<usize>() as u32,
            // Only frames on a connection have a checksum of their own.
            crc: 0,
            sequence: self.next_sequence,
            offset,
        };
        self.next_sequence += 1;
        self.frames.push_back(Frame { head, aux, payload });
    }
}
