//! The queue of packets that have not yet been acknowledged by the whole pipeline.

use crate::packet::Packet;
use alloc::collections::VecDeque;

/// Unacknowledged packets in block order: first those already sent, then those waiting to be sent.
#[derive(Debug, Default)]
pub(crate) struct Unacked {
    sent: VecDeque<Packet>,
    waiting: VecDeque<Packet>,
    bytes: usize,
}

impl Unacked {
    /// Appends a packet to the queue.
    pub(crate) fn push(&mut self, packet: Packet) {
        self.bytes += packet.length;
        self.waiting.push_back(packet);
    }

    /// Returns the next packet to send, and marks it as sent.
    pub(crate) fn poll_send(&mut self) -> Option<&Packet> {
        let packet = self.waiting.pop_front()?;
        self.sent.push_back(packet);
        self.sent.back()
    }

    /// Removes the packets that end at or before block offset `acked`.
    pub(crate) fn handle_acked(&mut self, acked: u64) {
        while let Some(packet) = self.sent.pop_front_if(|packet| packet.end() <= acked) {
            self.bytes -= packet.length;
        }
    }

    /// Requeues all packets, in order, after the stream is lost.
    pub(crate) fn handle_lost(&mut self) {
        self.sent.append(&mut self.waiting);
        core::mem::swap(&mut self.sent, &mut self.waiting);
    }

    /// The total size of all packets, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether every packet has been sent.
    pub(crate) fn all_sent(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The block offset at which the last packet ends.
    pub(crate) fn end(&self) -> Option<u64> {
        let last = self.waiting.back().or(self.sent.back());
        last.map(Packet::end)
    }
}
