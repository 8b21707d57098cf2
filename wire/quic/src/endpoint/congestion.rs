//! Congestion control for hosts with small socket buffers.
//!
//! Cubic finds a receiver's limit by overflowing its buffer again and again. QUIC does not reveal the
//! size of that buffer, but the hosts of a cluster tend to be alike, so a sender goes by its own.
//!
//! Lowering quinn's send window is no substitute. With a window of one write, each write waits for
//! the delayed acknowledgment of the previous one's last packet.

use quinn::congestion::{Controller, ControllerFactory, CubicConfig};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The limit grows by one buffer for each such span of the round-trip time, because packets that are
/// on the wire take no buffer space.
const ROUND_TRIP_PER_BUFFER: Duration = Duration::from_micros(500);

/// Builds Cubic controllers whose window stays within `buffer` bytes on a short path.
pub(crate) struct CappedCubicConfig {
    pub(crate) cubic: Arc<CubicConfig>,
    pub(crate) buffer: u64,
}

impl ControllerFactory for CappedCubicConfig {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let (cubic, buffer) = (Arc::clone(&self.cubic).build(now, mtu), self.buffer);
        Box::new(CappedCubic {
            cubic,
            buffer,
            limit: buffer,
            min_round_trip: Duration::MAX,
        })
    }
}

struct CappedCubic {
    cubic: Box<dyn Controller>,
    buffer: u64,
    limit: u64,
    /// quinn forgets its own minimum when a connection switches to or from large packets.
    min_round_trip: Duration,
}

impl Controller for CappedCubic {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.min_round_trip = self.min_round_trip.min(rtt.min());
        self.limit =
            self.buffer * (1 + self.min_round_trip.div_duration_f32(ROUND_TRIP_PER_BUFFER) as u64);
        // If Cubic's window grew past the limit, shrinking it after a loss would have no effect.
        let may_not_grow = app_limited || self.cubic.window() >= self.limit;
        self.cubic.on_ack(now, sent, bytes, may_not_grow, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        self.cubic
            .on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window().min(self.limit)
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            cubic: self.cubic.clone_box(),
            ..*self
        })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window().min(self.buffer)
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
