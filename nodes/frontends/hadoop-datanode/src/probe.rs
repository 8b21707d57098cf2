//! Tells a killed DataNode from a paused one.
//!
//! With HDFS, a killed node's kernel resets the TCP connections at once, and a node that is only
//! silent gets a minute. QUIC sees silence in both cases. But the kernel answers a datagram to a
//! closed port with an ICMP error. If a firewall drops that, the stream timeout applies.

use crate::status::Failure;
use futures_util::future::join_all;
use hadal_env::Sockets;
use hadal_proto::{Fault, FaultClass};
use std::net::SocketAddr;

/// How long a pipeline may be silent before its nodes are probed, and the time between probes.
pub(crate) const PROBE_INTERVAL_MS: u64 = 1_000;

/// Probes the `targets` of a pipeline once, and returns the first one that is dead.
pub(crate) async fn find_dead(env: &impl Sockets, targets: &[SocketAddr]) -> Option<Failure> {
    let closed = join_all(
        targets
            .iter()
            .map(|address| env.is_udp_port_closed(*address)),
    )
    .await;
    let index = closed.iter().position(|is_closed| *is_closed)?;
    let message = format!("no DataNode listens on {}", targets[index]);
    Some(Failure::of(
        index + 1,
        Fault::new(FaultClass::Retry, message),
    ))
}

/// Probes the `targets` of a pipeline after each interval, until one of them is dead.
pub(crate) async fn first_dead(env: &impl Sockets, targets: &[SocketAddr]) -> Failure {
    loop {
        env.sleep_until(env.now().after_ms(PROBE_INTERVAL_MS)).await;
        if let Some(failure) = find_dead(env, targets).await {
            return failure;
        }
    }
}
