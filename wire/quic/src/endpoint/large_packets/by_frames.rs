//! Congestion control that counts Ethernet frames. Cubic grows by packets, so a connection with
//! large ones would otherwise crowd out all other traffic.

use parking_lot::Mutex;
use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::{Connection, RttEstimator};
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16};
use std::time::Instant;

/// How many packets may exceed the window after a restart. quinn has forgotten the round-trip time,
/// so it would be slow to recover if nothing were acknowledged.
const RESTART_PACKETS: u64 = 10;

/// Builds one connection's controllers and communicates with them, since quinn owns them.
pub(super) struct Control {
    standard: Arc<dyn ControllerFactory + Send + Sync>,
    /// Holds the controller during [`Self::restart_discovery`].
    carried: Mutex<Option<Box<ByFrames>>>,
    /// The size of a probe that quinn counts as in flight, but that was never sent.
    pub(super) withheld_bytes: AtomicU16,
    /// Set by every loss and ECN mark.
    pub(super) saw_congestion: AtomicBool,
    /// Set by a loss after which no large packet has arrived, as in a black hole.
    pub(super) saw_tail_loss: AtomicBool,
}

impl Control {
    pub(super) fn new(standard: Arc<dyn ControllerFactory + Send + Sync>) -> Self {
        Self {
            standard,
            carried: Mutex::default(),
            withheld_bytes: AtomicU16::default(),
            saw_congestion: AtomicBool::default(),
            saw_tail_loss: AtomicBool::default(),
        }
    }

    /// Returns quinn to its initial packet size, but keeps the congestion window. `frame` is the
    /// path's MTU if packets will outgrow it, and `probe` is the size of the probe in flight.
    pub(super) fn restart_discovery(
        &self,
        now: Instant,
        proto: &mut Connection,
        frame: Option<u16>,
        probe: Option<u16>,
    ) {
        let controller = proto.congestion_state().clone_box().into_any();
        let mut controller: Box<ByFrames> = controller
            .downcast()
            .expect("this factory built the controller");
        controller.restart_window = Some(controller.window());
        controller.frame = frame;
        controller.abandoned_probe = probe.map(|bytes| (now, bytes.into()));
        controller.large_acked = None;
        *self.carried.lock() = Some(controller);
        proto.path_changed(now);
    }
}

impl ControllerFactory for Control {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let carried = self.carried.lock().take();
        if let Some(mut controller) = carried {
            controller.resize(mtu);
            return controller;
        }
        Box::new(ByFrames {
            inner: Arc::clone(&self.standard).build(now, mtu),
            control: self,
            packet: mtu,
            frame: None,
            restart_window: None,
            abandoned_probe: None,
            large_acked: None,
        })
    }
}

struct ByFrames {
    inner: Box<dyn Controller>,
    control: Arc<Control>,
    packet: u16,
    /// The path's MTU, while packets may be larger.
    frame: Option<u16>,
    /// The window at the last restart, until the next acknowledgment.
    restart_window: Option<u64>,
    /// The time of the last restart, and the size of the probe that was then in flight. quinn
    /// mistakes its loss for congestion.
    abandoned_probe: Option<(Instant, u64)>,
    /// When the newest acknowledged large packet was sent.
    large_acked: Option<Instant>,
}

impl ByFrames {
    fn resize(&mut self, packet: u16) {
        self.packet = packet;
        self.inner.on_mtu_update(self.frame.unwrap_or(packet));
    }
}

impl Controller for ByFrames {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.restart_window = None;
        let frames = self.frame.map_or(1, |frame| bytes.div_ceil(frame.into()));
        if frames > 1 {
            self.large_acked = self.large_acked.max(Some(sent));
        }
        for _ in 0..frames {
            self.inner
                .on_ack(now, sent, bytes / frames, app_limited, rtt);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        let is_probe = |&mut (restart, bytes): &mut _| sent <= restart && lost == bytes;
        if self.abandoned_probe.take_if(is_probe).is_some() {
            return;
        }
        self.control.saw_congestion.store(true, Relaxed);
        let was_large = self.frame.is_some_and(|frame| lost > frame.into());
        if was_large && self.large_acked.is_some_and(|acked| acked < sent) {
            self.control.saw_tail_loss.store(true, Relaxed);
        }
        self.inner
            .on_congestion_event(now, sent, is_persistent, lost);
    }

    fn on_mtu_update(&mut self, packet: u16) {
        // Only a black hole shrinks packets, and it also ends the use of large ones.
        if packet < self.packet {
            self.frame = None;
        }
        self.resize(packet);
    }

    fn window(&self) -> u64 {
        let packet = u64::from(self.packet);
        let floor = match (self.restart_window, self.frame) {
            (Some(window), _) => window + RESTART_PACKETS * packet,
            // Two packets must fit with room to spare, or each would wait for a delayed ACK.
            (None, Some(_)) => 3 * packet,
            (None, None) => 0,
        };
        self.inner.window().max(floor) + u64::from(self.control.withheld_bytes.load(Relaxed))
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self {
            inner: self.inner.clone_box(),
            control: Arc::clone(&self.control),
            ..*self
        })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
