//! Transport settings.

use crate::endpoint::congestion::CappedCubicConfig;
use crate::endpoint::conn::var_int;
use crate::endpoint::large_packets::segments::MAX_PACKET;
use crate::endpoint::large_packets::{LargePackets, MIN_MTU, Sizes};
use hadal_types::FormatRange;
use quinn::congestion::{ControllerFactory, CubicConfig};
use quinn::{IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// The datagram payload size that fits on any Ethernet path without jumbo frames, in bytes.
pub const SAFE_MTU: u16 = 1452;
/// The upper bound for path MTU discovery, which suits paths with jumbo frames.
pub const JUMBO_MTU: u16 = 8900;
/// The datagram payload size between peers on the same machine.
pub const LOOPBACK_MTU: u16 = 65000;
/// The largest datagram payload accepted, which is the maximum for UDP.
const MAX_PAYLOAD: u16 = 65527;
/// The initial congestion window, in datagrams (RFC 9002, 7.2). Loopback has no congestion, so it
/// uses a larger one.
const INITIAL_WINDOW_DATAGRAMS: u64 = 10;
const LOOPBACK_WINDOW_DATAGRAMS: u64 = 32;
/// The round-trip time to assume until one has been measured, in milliseconds. A lost initial
/// datagram is resent after three times this long.
const INITIAL_RTT_MS: u64 = 100;

/// A connection to a DataNode counts as a long path if its round-trip time is at least this long.
pub(crate) const LONG_ROUND_TRIP: Duration = Duration::from_millis(4);
/// The factor by which a long path's windows are enlarged. With a much larger factor, scattered
/// losses could leave more than 1024 gaps in a stream, and quinn would close the connection.
pub const LONG_PATH_FACTOR: u64 = 4;
/// A packet is declared lost once this many later packets have arrived, or after 9/8 of a round
/// trip. With QUIC's default of 3, reordering on bonded links would be mistaken for congestion. A
/// higher threshold would not help, because quinn discards any packet that arrives 128 or more
/// packets out of order.
const REORDERING_PACKETS: u32 = 128;
/// How long a path stays at the minimum MTU after a burst of losses that looked like a black hole.
const BLACK_HOLE_COOLDOWN: Duration = Duration::from_secs(1);

/// How many streams a peer may open at first. quinn allocates about 85 bytes for every stream that
/// is merely allowed, so the driver raises the limit only when the peer approaches it.
const INITIAL_STREAMS: u32 = 16;

/// The kind of network between two peers, which determines their connection's settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PathKind {
    Loopback,
    Local,
    /// A high-latency path, which needs larger windows to stay saturated. On other paths, larger
    /// windows would only let slow readers tie up memory.
    Long,
}

impl PathKind {
    pub(crate) fn to(address: SocketAddr, is_long: bool) -> Self {
        // Checking the remote address is enough, because if it is a loopback address, so is the
        // local one.
        match (address.ip().to_canonical().is_loopback(), is_long) {
            (true, _) => Self::Loopback,
            (false, false) => Self::Local,
            (false, true) => Self::Long,
        }
    }
}

/// An error from creating an endpoint.
#[derive(Debug, Error)]
pub enum TransportError {
    /// The socket could not be used.
    #[error("cannot use the UDP socket: {0}")]
    Socket(#[from] std::io::Error),
    /// The TLS library rejected the identity.
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// An option is out of range.
    #[error("option {option} is {value}, but must be {range}")]
    Option {
        /// The name of the option.
        option: &'static str,
        /// The configured value.
        value: u64,
        /// A description of the allowed range.
        range: &'static str,
    },
}

/// Transport settings. The windows are sized for a LAN. Connections to DataNodes with a round-trip
/// time of 4 ms or more get windows four times as large.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransportOptions {
    /// The format versions that this node supports.
    pub formats: FormatRange,
    /// A fixed datagram payload size for all paths, in bytes. If `None`, loopback paths use
    /// [`LOOPBACK_MTU`], and other paths start at [`SAFE_MTU`], or at what a narrower route
    /// carries, and probe up to [`JUMBO_MTU`].
    pub mtu: Option<u16>,
    /// Whether connections that carry blocks or images may spread one packet over several
    /// datagrams, which saves CPU time. This is Hadal's own extension, and both peers must allow it.
    pub large_packets: bool,
    /// How long a connection may go without receiving anything before it is considered lost, in
    /// milliseconds.
    pub idle_timeout_ms: u32,
    /// The idle timeout for connections dialed with [`hadal_env::Expect::may_pause`]. It applies
    /// only if it is longer than `idle_timeout_ms`. A listener offers this timeout to every peer.
    /// Because QUIC uses the shorter of the two sides' timeouts, it takes effect only if the dialer
    /// offers it too.
    pub pause_timeout_ms: u32,
    /// The keepalive interval for idle connections, in milliseconds. Zero disables keepalives.
    pub keep_alive_ms: u32,
    /// The handshake timeout, in milliseconds.
    pub handshake_timeout_ms: u32,
    /// The flow control window for each stream, which is the maximum number of bytes that a sender
    /// may send before the receiver reads them.
    pub stream_window: u32,
    /// The flow control window for a user's connection, in bytes, shared by all of its streams.
    /// This limit does not apply to nodes.
    pub user_window: u32,
    /// The maximum number of bytes sent but not yet acknowledged by the peer's transport, across
    /// all streams on a connection.
    pub send_window: u32,
    /// The size of the socket's receive buffer, in bytes. An endpoint lowers this value to what the
    /// kernel granted, and shrinks its windows and its loopback datagrams to fit.
    pub socket_buffer: usize,
    /// The maximum number of streams that a peer may have open on a connection. The peer is
    /// granted them gradually, as it sends on those that it has.
    pub concurrent_streams: u32,
    /// The stream limit for peers that are nodes. It applies only if it is higher than
    /// `concurrent_streams`. This lets an endpoint that only serves calls keep `concurrent_streams`
    /// low for users, which matters because each stream can buffer part of a large request.
    pub node_streams: u32,
    /// The maximum number of connections that one user may have open to this endpoint. This limit
    /// does not apply to nodes.
    pub user_connections: usize,
    /// When this many incoming handshakes are in progress, new peers must first validate their
    /// address (QUIC's Retry), so that datagrams with spoofed addresses use no memory.
    pub retry_above: usize,
    /// When this many incoming handshakes are in progress, new ones are refused. As many again
    /// can wait to be started.
    pub refuse_above: usize,
    /// The maximum number of established connections waiting for [`hadal_env::Net::accept`].
    /// Connections beyond this limit count as in-progress handshakes.
    pub backlog: usize,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            formats: hadal_env::formats(),
            mtu: None,
            large_packets: true,
            idle_timeout_ms: 10_000,
            pause_timeout_ms: 0,
            keep_alive_ms: 3_000,
            handshake_timeout_ms: 3_000,
            stream_window: 2 << 20,
            user_window: 64 << 20,
            send_window: 8 << 20,
            socket_buffer: usize::MAX,
            concurrent_streams: 4096,
            node_streams: 1 << 17,
            user_connections: 10_000,
            retry_above: 64,
            refuse_above: 4096,
            backlog: 256,
        }
    }
}

impl TransportOptions {
    /// Returns the options for an endpoint on `socket`.
    pub(crate) fn fitted_to(&self, socket: &UdpSocket) -> std::io::Result<Self> {
        let reported = socket2::SockRef::from(socket).recv_buffer_size()?;
        // Linux reports twice the granted size, to cover its own bookkeeping.
        let granted = if cfg!(target_os = "linux") {
            reported / 2
        } else {
            reported
        };
        Ok(Self {
            socket_buffer: self.socket_buffer.min(granted),
            ..self.clone()
        })
    }

    /// Checks the options, as creating an endpoint does.
    ///
    /// # Errors
    /// Names the first option that is out of range.
    pub fn check(&self) -> Result<(), TransportError> {
        let out_of_range = |option, value, range| {
            Err(TransportError::Option {
                option,
                value,
                range,
            })
        };
        if let Some(mtu) = self.mtu
            && !(1200..=65507).contains(&mtu)
        {
            return out_of_range("mtu", u64::from(mtu), "1200 to 65507 bytes");
        }
        if self.stream_window < 64 << 10 || self.stream_window > 1 << 28 {
            return out_of_range(
                "stream_window",
                u64::from(self.stream_window),
                "64 KiB to 256 MiB",
            );
        }
        if !(16 << 10..=1 << 29).contains(&self.user_window) {
            return out_of_range("user_window", self.user_window.into(), "16 KiB to 512 MiB");
        }
        if !(self.stream_window..=1 << 29).contains(&self.send_window) {
            let range = "between stream_window and 512 MiB";
            return out_of_range("send_window", self.send_window.into(), range);
        }
        if self.handshake_timeout_ms == 0 {
            return out_of_range("handshake_timeout_ms", 0, "at least 1");
        }
        if self.idle_timeout_ms == 0 || self.keep_alive_ms >= self.idle_timeout_ms {
            return out_of_range(
                "keep_alive_ms",
                u64::from(self.keep_alive_ms),
                "less than idle_timeout_ms, which must be at least 1",
            );
        }
        if self.backlog == 0 {
            return out_of_range("backlog", 0, "at least 1");
        }
        Ok(())
    }

    /// Returns the largest datagram payload to send on loopback or to accept. A congestion window
    /// never falls below two datagrams, so those of several connections must fit in the buffer.
    pub(crate) fn max_payload(&self) -> u16 {
        let fitting = (self.socket_buffer / 16).clamp(JUMBO_MTU.into(), MAX_PAYLOAD.into());
        (fitting as u16).max(self.mtu.unwrap_or(0))
    }

    /// Builds the transport configuration for one connection. If `wants_large` is set, and large
    /// packets are enabled and would help, also returns the state that the driver needs for them.
    /// `route_payload` asks the host how large a datagram may be.
    pub(crate) fn transport(
        &self,
        path: PathKind,
        route_payload: impl FnOnce() -> Option<u16>,
        may_pause: bool,
        wants_large: bool,
    ) -> (Arc<TransportConfig>, Option<Box<LargePackets>>) {
        let pause_ms = if may_pause { self.pause_timeout_ms } else { 0 };
        let idle_timeout = VarInt::from_u32(self.idle_timeout_ms.max(pause_ms));
        let (initial, bound, window_datagrams) = match self.mtu {
            Some(mtu) => (mtu, mtu, INITIAL_WINDOW_DATAGRAMS),
            None if path == PathKind::Loopback => {
                let mtu = self.max_payload().min(LOOPBACK_MTU);
                (mtu, mtu, LOOPBACK_WINDOW_DATAGRAMS)
            }
            // Starting too large would keep large packets off. On older kernels, it would also make
            // quinn give up segmentation offload for the whole socket.
            None => {
                let mtu = route_payload().map_or(SAFE_MTU, |it| it.clamp(MIN_MTU, SAFE_MTU));
                (mtu, JUMBO_MTU, INITIAL_WINDOW_DATAGRAMS)
            }
        };
        // Leave room for enough datagrams that the peer does not delay its acknowledgments.
        let buffer = (self.socket_buffer as u64).max(4 * u64::from(bound));
        let (stream, send) = (u64::from(self.stream_window), u64::from(self.send_window));
        let (stream_window, send_window) = if path == PathKind::Long {
            (LONG_PATH_FACTOR * stream, LONG_PATH_FACTOR * send)
        } else {
            // This protects a small buffer from a peer with a large one. The window also covers
            // data that has left the socket but has not been read yet.
            (stream.min(buffer.saturating_mul(2)), send)
        };
        // Scale the initial window with the MTU. With quinn's default window, a 12,000-byte
        // datagram would never be sent.
        let mut cubic = CubicConfig::default();
        cubic.initial_window(window_datagrams * u64::from(initial));
        let cubic = Arc::new(cubic);
        let mut controller: Arc<dyn ControllerFactory + Send + Sync> = if buffer < stream {
            Arc::new(CappedCubicConfig { cubic, buffer })
        } else {
            cubic
        };
        let mut discovery = MtuDiscoveryConfig::default();
        discovery
            .upper_bound(bound)
            .black_hole_cooldown(BLACK_HOLE_COOLDOWN);
        let (max_packet, mut large) = (self.max_payload().min(MAX_PACKET), None);
        if wants_large && self.large_packets && initial <= max_packet / 2 {
            let sizes = Sizes {
                initial_mtu: initial,
                max_mtu: bound,
                max_packet,
            };
            controller = large
                .insert(Box::new(LargePackets::new(sizes, controller)))
                .controller();
            discovery.upper_bound(max_packet);
        }
        let mut transport = TransportConfig::default();
        transport
            .congestion_controller_factory(controller)
            .initial_mtu(initial)
            .mtu_discovery_config(Some(discovery))
            .initial_rtt(Duration::from_millis(INITIAL_RTT_MS))
            .stream_receive_window(var_int(stream_window))
            // `NetworkConn` lifts this limit once the peer has authenticated as a node.
            .receive_window(VarInt::from_u32(self.user_window))
            .packet_threshold(REORDERING_PACKETS)
            .send_window(send_window)
            .max_concurrent_bidi_streams(VarInt::from_u32(
                self.concurrent_streams.min(INITIAL_STREAMS),
            ))
            .max_concurrent_uni_streams(VarInt::from_u32(1))
            .max_idle_timeout(Some(IdleTimeout::from(idle_timeout)))
            .datagram_receive_buffer_size(None);
        if self.keep_alive_ms > 0 {
            let interval = Duration::from_millis(u64::from(self.keep_alive_ms));
            transport.keep_alive_interval(Some(interval));
        }
        (Arc::new(transport), large)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_starts_with_datagrams_that_fit_its_route() {
        for (setting, route, initial) in [
            (None, None, SAFE_MTU),
            (None, Some(8_972), SAFE_MTU),
            (None, Some(1_422), 1_422),
            (None, Some(548), MIN_MTU),
            (Some(1_300), Some(1_422), 1_300),
        ] {
            let options = TransportOptions {
                mtu: setting,
                ..TransportOptions::default()
            };
            let (config, large) = options.transport(PathKind::Local, || route, true, true);
            let config = format!("{config:?}");
            assert!(
                config.contains(&format!("initial_mtu: {initial},")),
                "{config}"
            );
            assert!(large.is_some());
        }
    }
}
