//! What the transport has measured about the network between this node and another.

use std::time::Duration;

/// The path to one peer. Of several connections to it, the worst round trip and MTU count, and the
/// sums of the rest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PathStats {
    /// Smoothed, as in RFC 9002.
    pub round_trip: Duration,
    /// Bytes that may be in flight.
    pub congestion_window: u64,
    /// The largest UDP payload that is known to arrive, in bytes.
    pub mtu: u16,
    /// Only grows while the peer stays connected.
    pub sent_packets: u64,
    /// Those of `sent_packets` that were declared lost, apart from MTU probes.
    pub lost_packets: u64,
}

impl PathStats {
    pub(crate) fn merge(&mut self, other: Self) {
        self.round_trip = self.round_trip.max(other.round_trip);
        self.congestion_window = self
            .congestion_window
            .saturating_add(other.congestion_window);
        self.mtu = self.mtu.min(other.mtu);
        self.sent_packets += other.sent_packets;
        self.lost_packets += other.lost_packets;
    }
}
