//! The transport's measurements of the network path between this node and another.

use std::time::Duration;

/// Statistics for the path to one peer. If there are several connections to the peer, the
/// round-trip time and MTU are the worst values among them, and the other fields are sums.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PathStats {
    /// The smoothed round-trip time, as defined in RFC 9002.
    pub round_trip: Duration,
    /// The number of bytes that may be in flight.
    pub congestion_window: u64,
    /// The largest UDP payload known to get through, in bytes.
    pub mtu: u16,
    /// The number of packets sent. Never decreases.
    pub sent_packets: u64,
    /// How many of the `sent_packets` were declared lost. MTU probes are excluded, except for one
    /// that is in flight during a switch to or from large packets.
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
