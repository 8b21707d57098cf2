//! The simulated network, modeled at the message level. Like QUIC, it provides connections between
//! authenticated peers, and each connection carries ordered, reliable byte streams.
//!
//! # Fault model
//!
//! * Each message's latency is determined by the seed. Data within a stream is ordered, but there
//!   is no ordering between streams. As in QUIC, lost packets only show up as extra delay, and
//!   duplicates are invisible.
//! * A **cut** link (one-way or two-way) holds back messages until it is repaired. A side that
//!   receives nothing within the idle timeout loses the connection
//!   ([`NetErrorKind::Lost`](hadal_env::NetErrorKind)). Keepalives are implicit. Partitions are
//!   sets of cut links: see [`Handle::isolate`], [`Handle::split`], [`Handle::cut`] and
//!   [`Handle::cut_one_way`]. [`Handle::clog`] adds a fixed delay, and [`Handle::set_loss`] adds
//!   random delays.
//! * When a node **crashes**, the seed decides whether its peers lose their connections immediately
//!   or after the idle timeout. A restarted node sends a reset when it receives a packet for an old
//!   connection. A paused node appears silent.
//! * A **notice** is lost if the link is cut or lossy, or if the receiver's buffer is full.
//! * A close message is lost if the link is cut.
//! * **Identity**: A node's role and name stand in for its certificate. A dial fails with
//!   `Untrusted` if the peer does not match the [`Expect`] value. It also fails if either side's
//!   certificate is revoked ([`Handle::revoke`]) or has expired according to the other side's
//!   clock. Revocation and expiry close existing connections too. [`Handle::certify`] issues a new
//!   certificate to a node.
//! * **DNS**: Host names resolve through [`Handle::set_dns_record`], and the server can hang
//!   ([`Handle::hang_dns`]). The real [`hadal_env::Resolver`] handles timeouts and fallback.
//! * **Backpressure**: Each stream has at most one window of bytes in flight. Writers wait for
//!   credit, which travels in the opposite direction and can be blocked by a cut link. The number
//!   of streams per side is limited.
//! * Streams behave as in quinn. An open stream keeps its connection alive. Opening a stream also
//!   announces all earlier streams to the peer. Dropping an unfinished send half resets the stream,
//!   and dropping an unfinished receive half stops it.

mod conn;
mod dns;
mod events;
mod notices;
mod partition;
mod pipe;
mod state;
mod stream;
mod tcp;
#[cfg(test)]
mod tests;

pub(crate) use conn::ModelConn;
pub(crate) use events::{
    MAX_EXPIRY_CLOSE_DELAY, close_untrusted_connections, handle_event, node_ended, node_started,
    update_all_idle_timers,
};
pub(crate) use state::{NetEvent, NetState};
pub(crate) use stream::{ModelRecv, ModelSend};
pub use tcp::{SimListener, SimStream};

use crate::node::{NodeId, Status};
use crate::trace::Tag;
use crate::world::{Handle, WorldState};
use events::{register_waker, wake_all};
use hadal_env::{Address, Expect, Net, NetError, NetErrorKind};
use hadal_types::{FormatRange, Principal};
use state::{ConnKey, Side};
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// The network's delays, timeouts and limits.
#[derive(Clone, Debug)]
pub struct NetConfig {
    /// One-way latency between two nodes, as the bounds of a uniform distribution in microseconds.
    pub latency_us: (u64, u64),
    /// One-way latency within a node, in microseconds.
    pub local_us: (u64, u64),
    /// Throughput in bytes per microsecond. The transfer time is added to the latency.
    pub bytes_per_us: u64,
    /// On average, one in this many messages takes an extra 2 to 30 ms. Set to 0 to disable these
    /// delays.
    pub hiccup_one_in: u64,
    /// The idle timeout. A side that receives nothing for this long considers the connection lost.
    pub idle_timeout_ms: u64,
    /// Whether the idle timeout also applies to TCP, as it does behind some firewalls.
    pub drops_silent_tcp: bool,
    /// A dial that gets no response fails after this long.
    pub handshake_timeout_ms: u64,
    /// Maximum number of bytes in flight per stream and direction.
    pub stream_window: usize,
    /// Maximum number of streams that each side may have open at once.
    pub streams_per_side: usize,
    /// Maximum number of connections waiting to be accepted per endpoint.
    pub backlog: usize,
}

impl Default for NetConfig {
    fn default() -> Self {
        Self {
            latency_us: (50, 400),
            local_us: (10, 50),
            bytes_per_us: 1000,
            hiccup_one_in: 1000,
            idle_timeout_ms: 5000,
            drops_silent_tcp: true,
            handshake_timeout_ms: 3000,
            stream_window: 1 << 20,
            streams_per_side: 1024,
            backlog: 1024,
        }
    }
}

/// A network endpoint that belongs to one of a node's processes.
#[derive(Clone)]
pub(crate) struct ModelNet {
    shared: Rc<WorldState>,
    node: NodeId,
    incarnation: u32,
    endpoint: usize,
}

/// The outcome of one attempt to reach a peer.
enum Attempt {
    Silence,
    Refused(NetError),
    Connected(ConnKey),
}

impl ModelNet {
    pub(crate) fn new(
        shared: Rc<WorldState>,
        node: NodeId,
        incarnation: u32,
        endpoint: usize,
    ) -> Self {
        Self {
            shared,
            node,
            incarnation,
            endpoint,
        }
    }

    fn sleep(&self, delay: u64) -> impl Future<Output = ()> + use<> {
        Handle {
            shared: Rc::clone(&self.shared),
        }
        .sleep(Duration::from_nanos(delay))
    }

    /// Simulates the first packet of a handshake arriving at `addr`.
    fn attempt(&self, addr: SocketAddr, expect: &Expect) -> Attempt {
        let shared = &self.shared;
        let mut net = shared.net.borrow_mut();
        let Some(endpoint) = net.by_addr.get(&addr).copied() else {
            return Attempt::Silence;
        };
        let peer = net.endpoints[endpoint].node;
        let (principal, incarnation, status, local_principal) = {
            let nodes = shared.nodes.borrow();
            let node = &nodes[peer.index()];
            (
                node.principal.clone(),
                node.incarnation,
                node.status.clone(),
                nodes[self.node.index()].principal.clone(),
            )
        };
        if status != Status::Up || net.is_cut(self.node, peer) || net.is_cut(peer, self.node) {
            return Attempt::Silence;
        }
        if let Some(remaining) = net
            .refusals
            .get_mut(&peer)
            .filter(|remaining| **remaining > 0)
        {
            *remaining -= 1;
            net.counters.refused += 1;
            return Attempt::Refused(NetError::new(
                NetErrorKind::Unreachable,
                format!("{addr}: the dial failed (injected)"),
            ));
        }
        if let Err(message) = check_identity(&principal, expect) {
            net.counters.refused += 1;
            return Attempt::Refused(NetError::new(
                NetErrorKind::Untrusted,
                format!("{addr}: {message}"),
            ));
        }
        let is_revoked = net.revoked.contains(&peer) || net.revoked.contains(&self.node);
        let has_expired = net.valid_until(peer) <= shared.wall_ms(self.node)
            || net.valid_until(self.node) <= shared.wall_ms(peer);
        if is_revoked || has_expired {
            net.counters.refused += 1;
            let reason = if is_revoked { "revoked" } else { "expired" };
            return Attempt::Refused(NetError::new(
                NetErrorKind::Untrusted,
                format!("{addr}: certificate {reason}"),
            ));
        }
        let (ours, theirs) = (net.formats_of(self.node), net.formats_of(peer));
        let Some(version) = ours.common(theirs) else {
            net.counters.refused += 1;
            return Attempt::Refused(NetError::no_common_version(ours, theirs));
        };
        if net.endpoints[endpoint].accept.len() >= net.config.backlog {
            return Attempt::Silence;
        }
        let (our_expiry, peer_expiry) = (net.valid_until(self.node), net.valid_until(peer));
        let dialer = Side::new(
            self.node,
            self.incarnation,
            self.endpoint,
            local_principal,
            our_expiry,
        );
        let listener = Side::new(peer, incarnation, endpoint, principal, peer_expiry);
        let key = net.add_conn(dialer, listener, version);
        let entry = &mut net.endpoints[endpoint];
        entry.accept.push_back(key);
        wake_all(&mut entry.waiting);
        drop(net);
        shared.note(Tag::Link, u64::from(self.node.0), u64::from(peer.0), || {
            format!("{:?} connects to {peer:?}", self.node)
        });
        Attempt::Connected(key)
    }
}

fn check_identity(principal: &Principal, expect: &Expect) -> Result<(), String> {
    if expect.is_met_by(principal) {
        return Ok(());
    }
    let name = expect.name.as_deref().unwrap_or("any");
    Err(format!(
        "expected {}/{name}, found {principal}",
        expect.role
    ))
}

impl Net for ModelNet {
    type Conn = ModelConn;

    async fn connect(
        &self,
        address: impl Into<Address>,
        expect: &Expect,
    ) -> Result<ModelConn, NetError> {
        hadal_env::connect(self, &address.into(), expect).await
    }

    async fn lookup(&self, name: &str) -> Result<Vec<IpAddr>, NetError> {
        self.query_dns(name).await
    }

    async fn delay(&self, ms: u64) {
        self.sleep(ms * 1_000_000).await;
    }

    fn source_ip(&self, _peer: SocketAddr) -> Option<IpAddr> {
        Some(self.local_addr().ip())
    }

    async fn dial(&self, addr: SocketAddr, expect: &Expect) -> Result<ModelConn, NetError> {
        if !self.shared.alive(self.node, self.incarnation) {
            return std::future::pending().await;
        }
        let deadline =
            self.shared.now.get() + self.shared.config.net.handshake_timeout_ms * 1_000_000;
        let mut backoff = 100_000_000;
        loop {
            let delay = {
                let mut net = self.shared.net.borrow_mut();
                let peer = net
                    .by_addr
                    .get(&addr)
                    .map_or(self.node, |endpoint| net.endpoints[*endpoint].node);
                net.delay(self.node, peer, 1200)
            };
            self.sleep(delay).await;
            match self.attempt(addr, expect) {
                Attempt::Connected(key) => {
                    let connection = ModelConn::new(&self.shared, key, 0);
                    self.sleep(delay).await;
                    return connection.ok_or_else(|| {
                        NetError::new(
                            NetErrorKind::Lost,
                            format!("{addr}: connection lost during the handshake"),
                        )
                    });
                }
                Attempt::Refused(error) => {
                    self.sleep(delay).await;
                    return Err(error);
                }
                Attempt::Silence => {
                    let now = self.shared.now.get();
                    if now >= deadline {
                        let detail = format!(
                            "{addr}: no response within {} ms",
                            self.shared.config.net.handshake_timeout_ms
                        );
                        return Err(NetError::new(NetErrorKind::Unreachable, detail));
                    }
                    self.sleep(backoff.min(deadline - now)).await;
                    backoff *= 2;
                }
            }
        }
    }

    async fn accept(&self) -> Option<ModelConn> {
        poll_fn(|cx| {
            if !self.shared.alive(self.node, self.incarnation) {
                return Poll::Pending;
            }
            loop {
                let next = {
                    let mut net = self.shared.net.borrow_mut();
                    let endpoint = &mut net.endpoints[self.endpoint];
                    let next = endpoint.accept.pop_front();
                    if next.is_none() {
                        register_waker(&mut endpoint.waiting, cx.waker());
                    }
                    next
                };
                let Some(key) = next else {
                    return Poll::Pending;
                };
                if let Some(conn) = ModelConn::new(&self.shared, key, 1) {
                    return Poll::Ready(Some(conn));
                }
            }
        })
        .await
    }

    fn local_addr(&self) -> SocketAddr {
        self.shared.net.borrow().endpoints[self.endpoint].addr
    }

    fn formats(&self) -> FormatRange {
        self.shared.net.borrow().formats_of(self.node)
    }
}
