//! Settings of the transport.

use crate::conn::var_int;
use hadal_types::FormatRange;
use quinn::congestion::CubicConfig;
use quinn::{IdleTimeout, MtuDiscoveryConfig, TransportConfig, VarInt};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// Datagram payload that fits every Ethernet path without jumbo frames, in bytes.
pub const SAFE_MTU: u16 = 1452;
/// Datagram payload that path discovery tries to reach, for paths with jumbo frames.
pub const JUMBO_MTU: u16 = 8900;
/// Datagram payload between peers on one machine.
pub const LOOPBACK_MTU: u16 = 65000;
/// Initial congestion window in datagrams (RFC 9002, 7.2), and the larger one for loopback, where nothing congests.
const INITIAL_WINDOW_DATAGRAMS: u64 = 10;
const LOOPBACK_WINDOW_DATAGRAMS: u64 = 32;
/// Round-trip time assumed before one was measured, in ms. A lost first datagram is repeated after three of these.
const INITIAL_RTT_MS: u64 = 100;

/// From this round trip on, a connection to a DataNode is a long path.
pub(crate) const LONG_ROUND_TRIP: Duration = Duration::from_millis(4);
/// How many times larger the windows of a long path are. With much more, scattered losses could leave
/// over 1024 gaps in a stream, and quinn would close the connection.
pub const LONG_PATH_FACTOR: u64 = 4;
/// A packet is declared lost when this many later ones have arrived, or after 9/8 of a round trip.
/// QUIC's default of 3 takes the reordering of bonded links for congestion. quinn drops packets that
/// are 128 late, so waiting for more would not help.
const REORDERING_PACKETS: u32 = 128;
/// How long a path stays at the smallest MTU after a burst of losses looked like a black hole.
const BLACK_HOLE_COOLDOWN: Duration = Duration::from_secs(1);

/// The kind of network between two peers, which decides the settings of their connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PathKind {
    Loopback,
    Local,
    /// It needs larger windows to stay full. Elsewhere they would only let slow readers take memory.
    Long,
}

impl PathKind {
    pub(crate) fn to(address: SocketAddr, is_long: bool) -> Self {
        // If the remote address is a loopback address, so is the local one.
        match (address.ip().to_canonical().is_loopback(), is_long) {
            (true, _) => Self::Loopback,
            (false, false) => Self::Local,
            (false, true) => Self::Long,
        }
    }
}

/// Why an endpoint cannot be made.
#[derive(Debug, Error)]
pub enum TransportError {
    /// The socket could not be used.
    #[error("cannot use the UDP socket: {0}")]
    Socket(#[from] std::io::Error),
    /// TLS does not accept the identity.
    #[error("cannot set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// An option is out of its range.
    #[error("option {option} is {value}, but must be {range}")]
    Option {
        /// Its name.
        option: &'static str,
        /// What it was set to.
        value: u64,
        /// What it may be.
        range: &'static str,
    },
}

/// Settings of the transport. The windows are those for a LAN. Connections to DataNodes that are 4 ms
/// away or more get four times as much.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransportOptions {
    /// The versions that this node speaks.
    pub formats: FormatRange,
    /// Datagram payload in bytes on every path. `None`: [`SAFE_MTU`], discovered upward to [`JUMBO_MTU`], and
    /// [`LOOPBACK_MTU`] towards loopback addresses.
    pub mtu: Option<u16>,
    /// A connection on which nothing arrives for so long is lost, in milliseconds.
    pub idle_timeout_ms: u32,
    /// Replaces `idle_timeout_ms`, if it is longer, on connections that are dialed with
    /// [`hadal_env::Expect::may_pause`]. A listener offers it to every peer: QUIC uses the shorter
    /// timeout of the two sides, so the dialer decides.
    pub pause_timeout_ms: u32,
    /// An idle connection sends a keep-alive datagram this often, in milliseconds; 0: never.
    pub keep_alive_ms: u32,
    /// A hand-shake that takes longer has failed, in milliseconds.
    pub handshake_timeout_ms: u32,
    /// Bytes that a sender may be ahead of its reader, per stream.
    pub stream_window: u32,
    /// Bytes that a user may be ahead of this side on all streams of a connection together. Nodes have no such limit.
    pub user_window: u32,
    /// Bytes on all streams of a connection that this side has sent and the peer's transport has not acknowledged.
    pub send_window: u32,
    /// Streams a peer may have open on a connection.
    pub concurrent_streams: u32,
    /// The same for peers that are nodes, if it is more. Each stream can hold the beginning of a large request, so those
    /// who only make calls should have few for users.
    pub node_streams: u32,
    /// Connections that one user may have open to this endpoint. Nodes may have any number.
    pub user_connections: usize,
    /// Above this number of unfinished incoming hand-shakes, a peer must first prove its address (QUIC's Retry):
    /// datagrams with forged addresses then take no memory.
    pub retry_above: usize,
    /// Above this number of unfinished incoming hand-shakes, further ones are refused.
    pub refuse_above: usize,
    /// Accepted connections that may wait for [`hadal_env::Net::accept`]. Further ones count as unfinished
    /// hand-shakes.
    pub backlog: usize,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            formats: hadal_env::formats(),
            mtu: None,
            idle_timeout_ms: 10_000,
            pause_timeout_ms: 0,
            keep_alive_ms: 3_000,
            handshake_timeout_ms: 3_000,
            stream_window: 2 << 20,
            user_window: 64 << 20,
            send_window: 8 << 20,
            concurrent_streams: 4096,
            node_streams: 4096,
            user_connections: 10_000,
            retry_above: 64,
            refuse_above: 1024,
            backlog: 256,
        }
    }
}

impl TransportOptions {
    pub(crate) fn check(&self) -> Result<(), TransportError> {
        let out = |option, value, range| {
            Err(TransportError::Option {
                option,
                value,
                range,
            })
        };
        if let Some(mtu) = self.mtu
            && !(1200..=65507).contains(&mtu)
        {
            return out("mtu", u64::from(mtu), "1200 to 65507 bytes");
        }
        if self.stream_window < 64 << 10 || self.stream_window > 1 << 28 {
            return out(
                "stream_window",
                u64::from(self.stream_window),
                "64 KiB to 256 MiB",
            );
        }
        for (option, bytes) in [
            ("user_window", self.user_window),
            ("send_window", self.send_window),
        ] {
            if !(self.stream_window..=1 << 29).contains(&bytes) {
                return out(option, u64::from(bytes), "stream_window to 512 MiB");
            }
        }
        if self.handshake_timeout_ms == 0 {
            return out("handshake_timeout_ms", 0, "at least 1");
        }
        if self.idle_timeout_ms == 0 || self.keep_alive_ms >= self.idle_timeout_ms {
            return out(
                "keep_alive_ms",
                u64::from(self.keep_alive_ms),
                "below idle_timeout_ms, which is at least 1",
            );
        }
        if self.backlog == 0 {
            return out("backlog", 0, "at least 1");
        }
        Ok(())
    }

    /// The settings of one connection.
    pub(crate) fn transport(&self, path: PathKind, may_pause: bool) -> Arc<TransportConfig> {
        let pause_ms = if may_pause { self.pause_timeout_ms } else { 0 };
        let idle_timeout = VarInt::from_u32(self.idle_timeout_ms.max(pause_ms));
        let (initial, bound, window_datagrams) = match self.mtu {
            Some(mtu) => (mtu, mtu, INITIAL_WINDOW_DATAGRAMS),
            None if path == PathKind::Loopback => {
                (LOOPBACK_MTU, LOOPBACK_MTU, LOOPBACK_WINDOW_DATAGRAMS)
            }
            None => (SAFE_MTU, JUMBO_MTU, INITIAL_WINDOW_DATAGRAMS),
        };
        let mut discovery = MtuDiscoveryConfig::default();
        discovery
            .upper_bound(bound)
            .black_hole_cooldown(BLACK_HOLE_COOLDOWN);
        let factor = if path == PathKind::Long {
            LONG_PATH_FACTOR
        } else {
            1
        };
        // The initial window grows with the MTU: quinn's default never lets a datagram of 12 000 bytes out.
        let mut cubic = CubicConfig::default();
        cubic.initial_window(window_datagrams * u64::from(initial));
        let mut transport = TransportConfig::default();
        transport
            .initial_mtu(initial)
            .mtu_discovery_config(Some(discovery))
            .congestion_controller_factory(Arc::new(cubic))
            .initial_rtt(Duration::from_millis(INITIAL_RTT_MS))
            .stream_receive_window(var_int(factor * u64::from(self.stream_window)))
            // `NetworkConn` lifts this limit once the peer has shown that it is a node.
            .receive_window(VarInt::from_u32(self.user_window))
            .packet_threshold(REORDERING_PACKETS)
            .send_window(factor * u64::from(self.send_window))
            .max_concurrent_bidi_streams(VarInt::from_u32(self.concurrent_streams))
            .max_concurrent_uni_streams(VarInt::from_u32(1))
            .max_idle_timeout(Some(IdleTimeout::from(idle_timeout)))
            .datagram_receive_buffer_size(None);
        if self.keep_alive_ms > 0 {
            let interval = Duration::from_millis(u64::from(self.keep_alive_ms));
            transport.keep_alive_interval(Some(interval));
        }
        Arc::new(transport)
    }
}
