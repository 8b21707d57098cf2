//! Decides which packets can be acknowledged to a client.

use std::collections::VecDeque;

/// An item sent down the pipeline. Items are tracked in the order they were sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sent {
    /// The data from the packet with this sequence number.
    Packet(i64),
    /// A frame that requests a flush, identified by its sequence number. Once it is acknowledged,
    /// all earlier data will survive a process crash on any node.
    Flush(u64),
}

/// Delays each packet's ack until a flush that covers the packet has completed. This is needed
/// because Hadoop clients assume that acknowledged packets have been flushed, and implement hflush
/// by waiting for acks. Hadal's DataNodes, however, acknowledge data that is still in memory unless
/// the writer requests a flush.
#[derive(Default)]
pub(crate) struct AckTracker {
    waiting: VecDeque<Sent>,
    /// The number of packets in `waiting`.
    packets: usize,
    acknowledged: Option<u64>,
}

impl AckTracker {
    pub(crate) fn handle_sent(&mut self, sent: Sent) {
        self.packets += usize::from(matches!(sent, Sent::Packet(_)));
        self.waiting.push_back(sent);
    }

    /// Records that the pipeline has acknowledged all frames up to this one.
    pub(crate) fn handle_ack(&mut self, frame: u64) {
        self.acknowledged = self.acknowledged.max(Some(frame));
    }

    /// Removes and returns the packets that can now be acknowledged.
    pub(crate) fn take_ready(&mut self) -> Vec<i64> {
        let flushed =
            |sent: &Sent| matches!(sent, Sent::Flush(frame) if Some(*frame) <= self.acknowledged);
        let Some(last) = self.waiting.iter().rposition(flushed) else {
            return Vec::new();
        };
        let ready = self.waiting.drain(..=last);
        let ready: Vec<i64> = ready
            .filter_map(|sent| match sent {
                Sent::Packet(number) => Some(number),
                Sent::Flush(_) => None,
            })
            .collect();
        self.packets -= ready.len();
        ready
    }

    /// Returns the number of unacknowledged packets.
    pub(crate) fn packets(&self) -> usize {
        self.packets
    }

    /// Returns the oldest unacknowledged packet.
    pub(crate) fn oldest(&self) -> Option<i64> {
        self.waiting.iter().find_map(|sent| match sent {
            Sent::Packet(number) => Some(*number),
            Sent::Flush(_) => None,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_acked_only_after_a_later_flush() {
        let mut ack_tracker = AckTracker::default();
        for sent in [
            Sent::Packet(0),
            Sent::Packet(1),
            Sent::Flush(2),
            Sent::Packet(2),
        ] {
            ack_tracker.handle_sent(sent);
        }
        ack_tracker.handle_ack(1);
        assert!(
            ack_tracker.take_ready().is_empty(),
            "the packets were received but not flushed"
        );
        ack_tracker.handle_ack(3);
        assert_eq!(ack_tracker.take_ready(), [0, 1]);
        assert_eq!(ack_tracker.oldest(), Some(2));
        // The ack can arrive before the frame is recorded here.
        ack_tracker.handle_ack(4);
        assert!(ack_tracker.take_ready().is_empty());
        ack_tracker.handle_sent(Sent::Flush(4));
        assert_eq!(ack_tracker.take_ready(), [2]);
        assert!(ack_tracker.is_empty());
    }
}
