//! Large packets: Hadal's own extension of QUIC, which spreads one packet over several datagrams.
//!
//! Most of quinn's CPU time is spent per packet. It has no call that sets the packet size, so this
//! module steers its path MTU discovery, which is configured to search up to the large size:
//!
//! * With standard packets, probes above the largest allowed datagram are withheld, and the others
//!   are sent whole. quinn finds the path's real MTU.
//! * With large packets, everything above that MTU is split into [`segments`], so all probes succeed.
//! * Each switch restarts the search.
//!
//! Each direction of a connection switches on its own. [`crate::endpoint::transport`] describes how the peers
//! agree on the extension.

mod by_frames;
pub(crate) mod segments;

use by_frames::Control;
use quinn::congestion::ControllerFactory;
use quinn_proto::{Connection, Side, Transmit};
use segments::{Splitter, Token};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The datagram size that every QUIC path carries.
pub(crate) const MIN_MTU: u16 = 1200;
/// A congestion window of fewer large packets recovers badly from a loss.
const MIN_WINDOW_PACKETS: u64 = 8;
/// How many bytes must be sent in full packets, without congestion, before large ones are tried.
const BULK_BYTES: usize = 1 << 20;
/// The same, if congestion has left the window small. A sender that needs a larger window has
/// grown one by then.
const BULK_BYTES_WITH_SMALL_WINDOW: usize = 16 << 20;
/// A packet counts as full if it has at most this many bytes to spare.
const FULL_PACKET_SLACK: usize = 32;
/// quinn gives up on a packet size after this many probes.
const MAX_LOST_PROBES: u64 = 3;
/// The range of the pause after a fallback. The shortest outlasts quinn's own pause after a black
/// hole, so that the real MTU is found first.
const MIN_BACKOFF: Duration = Duration::from_secs(2);
const MAX_BACKOFF: Duration = Duration::from_secs(64);

static SENT_BYTES: AtomicU64 = AtomicU64::new(0);
static FALLBACKS: AtomicU64 = AtomicU64::new(0);

/// Returns how many bytes this process has sent in large packets, excluding probes.
#[must_use]
pub fn large_packet_bytes() -> u64 {
    SENT_BYTES.load(Relaxed)
}

/// Returns how often a connection of this process has returned from large to standard packets.
#[must_use]
pub fn large_packet_fallbacks() -> u64 {
    FALLBACKS.load(Relaxed)
}

/// A connection's limits, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub(crate) initial_mtu: u16,
    pub(crate) max_mtu: u16,
    pub(crate) max_packet: u16,
}

#[derive(Clone, Copy)]
enum Mode {
    Standard,
    /// The fields describe the path at the time of the switch.
    Large {
        since: Instant,
        mtu: u16,
        peer: SocketAddr,
        lost_probes: u64,
    },
    /// One more batch goes out in the smallest segments. It crosses even a black hole, and its
    /// acknowledgment restores the round-trip time that quinn forgets in the switch.
    Leaving,
}

/// An MTU probe in flight. It is over once `packet` or `lost_probes` has changed in quinn.
#[derive(Clone, Copy)]
struct Probe {
    bytes: u16,
    packet: u16,
    lost_probes: u64,
}

/// How to send a batch of packets.
pub(crate) enum Treatment<'a> {
    Whole,
    Withhold,
    /// In segments of at most this many bytes.
    Split(&'a mut Splitter, u16),
}

/// Decides when one connection sends large packets.
pub(crate) struct LargePackets {
    sizes: Sizes,
    control: Arc<Control>,
    /// The two directions, once the peers have agreed.
    splitter: Option<Splitter>,
    incoming: Option<Token>,
    mode: Mode,
    probe: Option<Probe>,
    /// Whether the search for the real MTU has little left to find.
    knows_mtu: bool,
    black_holes: u64,
    was_congested: bool,
    /// The bytes sent in full packets since the last congestion.
    bulk_bytes: usize,
    retry_at: Option<Instant>,
    backoff: Duration,
}

impl LargePackets {
    pub(crate) fn new(sizes: Sizes, standard: Arc<dyn ControllerFactory + Send + Sync>) -> Self {
        Self {
            sizes,
            control: Arc::new(Control::new(standard)),
            splitter: None,
            incoming: None,
            mode: Mode::Standard,
            probe: None,
            knows_mtu: false,
            black_holes: 0,
            was_congested: false,
            bulk_bytes: 0,
            retry_at: None,
            backoff: MIN_BACKOFF,
        }
    }

    /// Returns the congestion control that the connection must use.
    pub(crate) fn controller(&self) -> Arc<dyn ControllerFactory + Send + Sync> {
        self.control.clone()
    }

    /// Records that the authenticated peer supports large packets.
    pub(crate) fn agree(&mut self, proto: &Connection) {
        let token = |sender: Side| {
            let (mut token, context) = ([0; 8], [u8::from(sender.is_server())]);
            let session = proto.crypto_session();
            session
                .export_keying_material(&mut token, b"EXPORTER-hadal-segments", &context)
                .ok()?;
            Some(Token::from_le_bytes(token))
        };
        self.splitter = token(proto.side()).map(Splitter::new);
        self.incoming = token(!proto.side());
    }

    /// Returns the token of the peer's segments.
    pub(crate) fn incoming(&self) -> Option<Token> {
        self.incoming
    }

    /// Returns the largest datagram to send, while packets may be larger than that.
    pub(crate) fn segment_size(&self) -> Option<u16> {
        match self.mode {
            Mode::Standard => None,
            Mode::Large { mtu, .. } => Some(mtu),
            Mode::Leaving => Some(MIN_MTU),
        }
    }

    /// Reacts to what quinn has learned about the path. Call this before building each batch.
    pub(crate) fn observe(&mut self, now: Instant, proto: &Connection) {
        let path = proto.stats().path;
        let progress = (path.current_mtu, path.lost_plpmtud_probes);
        let is_black_hole = path.black_holes_detected > self.black_holes;
        if is_black_hole
            || self
                .probe
                .is_some_and(|it| (it.packet, it.lost_probes) != progress)
        {
            self.end_probe();
        }
        let is_congested = self.control.saw_congestion.swap(false, Relaxed);
        let is_tail_lost = self.control.saw_tail_loss.swap(false, Relaxed);
        if is_congested {
            (self.was_congested, self.bulk_bytes) = (true, 0);
        }
        match self.mode {
            Mode::Large {
                since,
                peer,
                lost_probes,
                ..
            } if is_black_hole
                || is_tail_lost
                || (is_congested && is_window_small(proto, path.current_mtu))
                || path.lost_plpmtud_probes >= lost_probes + MAX_LOST_PROBES
                || peer != proto.remote_address() =>
            {
                FALLBACKS.fetch_add(1, Relaxed);
                if now >= since + MAX_BACKOFF {
                    self.backoff = MIN_BACKOFF;
                }
                self.retry_at = Some(now + self.backoff);
                self.backoff = MAX_BACKOFF.min(2 * self.backoff);
                self.mode = Mode::Leaving;
            }
            // After a failed migration, quinn restores the previous path and its packet size.
            Mode::Standard if path.current_mtu > self.sizes.max_mtu => self.mode = Mode::Leaving,
            _ => {}
        }
        if is_black_hole {
            // quinn has already returned to the smallest packets.
            (self.mode, self.black_holes) = (Mode::Standard, path.black_holes_detected);
            self.retry_at = self.retry_at.max(Some(now + MIN_BACKOFF));
            self.knows_mtu = false;
        }
    }

    /// Decides how to send what quinn has just built, and switches modes if it is time to.
    pub(crate) fn treat(
        &mut self,
        now: Instant,
        proto: &mut Connection,
        batch: Option<&Transmit>,
    ) -> Treatment<'_> {
        let Some(batch) = batch else {
            // If the search were not over, quinn would have built its next probe, except during
            // its pause after a black hole.
            self.knows_mtu |= self.probe.is_none() && self.may_retry(now);
            return Treatment::Whole;
        };
        let (bytes, packet) = (
            batch.segment_size.unwrap_or(batch.size) as u16,
            proto.current_mtu(),
        );
        let mut split_at = self.segment_size().filter(|size| bytes > *size);
        if bytes > packet {
            // quinn also probes addresses that it has not validated, which could amplify an attack.
            if matches!(self.mode, Mode::Leaving) {
                split_at = None;
            }
            self.end_probe();
            let lost_probes = proto.stats().path.lost_plpmtud_probes;
            self.probe = Some(Probe {
                bytes,
                packet,
                lost_probes,
            });
            // Once jumbo frames have failed, the rest of the search is not worth waiting for.
            self.knows_mtu = packet == self.sizes.max_mtu
                || (packet == self.sizes.initial_mtu && bytes < 2 * packet);
            if split_at.is_none() && bytes > self.sizes.max_mtu {
                self.control.withheld_bytes.store(bytes, Relaxed);
                return Treatment::Withhold;
            }
        } else if split_at.is_some() {
            SENT_BYTES.fetch_add(batch.size as u64, Relaxed);
            if matches!(self.mode, Mode::Leaving) {
                self.switch(now, proto, Mode::Standard);
            }
        } else if matches!(self.mode, Mode::Standard)
            && batch.size + FULL_PACKET_SLACK >= packet.into()
        {
            self.bulk_bytes = self.bulk_bytes.saturating_add(batch.size);
            if self.should_try(now, proto) {
                let mode = Mode::Large {
                    since: now,
                    mtu: packet,
                    peer: proto.remote_address(),
                    lost_probes: proto.stats().path.lost_plpmtud_probes,
                };
                self.switch(now, proto, mode);
            }
        }
        match (&mut self.splitter, split_at) {
            (Some(splitter), Some(size)) => Treatment::Split(splitter, size),
            _ => Treatment::Whole,
        }
    }

    fn may_retry(&self, now: Instant) -> bool {
        self.retry_at.is_none_or(|at| now >= at)
    }

    fn should_try(&self, now: Instant, proto: &Connection) -> bool {
        let required = if self.was_congested && is_window_small(proto, self.sizes.max_packet) {
            BULK_BYTES_WITH_SMALL_WINDOW
        } else {
            BULK_BYTES
        };
        self.splitter.is_some()
            && self.knows_mtu
            && self.bulk_bytes >= required
            && self.may_retry(now)
            // A fallback returns quinn to the initial size, which a narrower path would drop.
            && (self.sizes.initial_mtu..=self.sizes.max_packet / 2).contains(&proto.current_mtu())
    }

    fn switch(&mut self, now: Instant, proto: &mut Connection, mode: Mode) {
        (self.mode, self.knows_mtu, self.bulk_bytes) = (mode, false, 0);
        let probe = self.probe.map(|it| it.bytes);
        self.control
            .restart_discovery(now, proto, self.segment_size(), probe);
        self.end_probe();
    }

    fn end_probe(&mut self) {
        self.probe = None;
        self.control.withheld_bytes.store(0, Relaxed);
    }
}

fn is_window_small(proto: &Connection, packet: u16) -> bool {
    proto.congestion_state().window() < MIN_WINDOW_PACKETS * u64::from(packet)
}
