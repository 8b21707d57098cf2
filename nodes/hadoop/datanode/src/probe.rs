//! Tells a killed DataNode from a paused one.
//!
//! With HDFS, a killed node's kernel resets the TCP connections at once, and a node that is only
//! silent gets a minute. QUIC sees silence in both cases. But the kernel answers a datagram to a
//! closed port with an ICMP error. If a firewall drops that, the stream timeout applies.

use crate::status::Failure;
use futures_util::future::join_all;
use hadal_proto::{Fault, FaultClass};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::{sleep, timeout};

/// How long a pipeline may be silent before its nodes are probed, and the time between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a probe waits for the ICMP error.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);

/// Waits for `work`, unless one of the `targets` of the pipeline turns out to be dead first.
pub(crate) async fn unless_dead<T>(
    targets: &[SocketAddr],
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        outcome = work => outcome,
        failure = first_dead(targets) => Err(failure),
    }
}

/// Probes the `targets` of a pipeline after each [`PROBE_INTERVAL`], until one of them is dead.
pub(crate) async fn first_dead(targets: &[SocketAddr]) -> Failure {
    loop {
        sleep(PROBE_INTERVAL).await;
        let closed = join_all(targets.iter().copied().map(is_closed)).await;
        if let Some(index) = closed.iter().position(|is_closed| *is_closed) {
            let message = format!("no DataNode listens on {}", targets[index]);
            return Failure::of(index + 1, Fault::new(FaultClass::Retry, message));
        }
    }
}

async fn is_closed(address: SocketAddr) -> bool {
    let probe = async {
        let any: IpAddr = match address {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(address).await?;
        // Too short for a QUIC packet, so a running node ignores it.
        socket.send(&[0]).await?;
        socket.ready(Interest::ERROR).await?;
        socket.take_error()
    };
    let outcome = timeout(PROBE_TIMEOUT, probe).await;
    matches!(outcome, Ok(Ok(Some(error))) if error.kind() == io::ErrorKind::ConnectionRefused)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_silent_node_is_not_taken_for_a_dead_one() {
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let targets = [
            silent.local_addr().unwrap(),
            (Ipv4Addr::LOCALHOST, 1).into(),
        ];
        assert_eq!(first_dead(&targets).await.node, 2);
    }
}
