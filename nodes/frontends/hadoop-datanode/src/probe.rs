//! Distinguishes a killed DataNode from a paused one.
//!
//! In HDFS, the kernel resets a killed node's TCP connections immediately, while a node that is
//! merely unresponsive times out after a minute. Over QUIC, both cases look like silence. However,
//! the kernel responds to a datagram sent to a closed port with an ICMP error, which a probe can
//! detect. If a firewall drops the ICMP error, the node counts as silent
//! ([`hadal_quic::Liveness`]).

use crate::status::Failure;
use futures_util::future::join_all;
use hadal_datanode::LocalShard;
use hadal_env::Sockets;
use hadal_proto::{Fault, FaultClass};
use hadal_types::BlockPoolId;
use std::net::SocketAddr;

/// How long a pipeline may be silent before its nodes are probed, and the interval between probes.
pub(crate) const PROBE_INTERVAL_MS: u64 = 1_000;

/// Probes a pipeline's `targets` once and blames the first dead one.
pub(crate) async fn find_dead(
    shard: &LocalShard<impl Sockets>,
    pool: &BlockPoolId,
    targets: &[SocketAddr],
) -> Option<Failure> {
    let env = shard.env();
    let closed = join_all(
        targets
            .iter()
            .map(|address| env.is_udp_port_closed(*address)),
    )
    .await;
    let index = closed.iter().position(|is_closed| *is_closed)?;
    // A firewall that rejects this host's packets sends the same ICMP error as a closed port. Check
    // whether this node is isolated before blaming the target.
    if let Some(fault) = shard.diagnose_links(pool).await {
        return Some(Failure::here(fault));
    }
    let message = format!("no DataNode is listening on {}", targets[index]);
    Some(Failure::of(
        index + 1,
        Fault::new(FaultClass::Retry, message),
    ))
}

/// Probes a pipeline's `targets` periodically until one of them is found dead.
pub(crate) async fn first_dead(
    shard: &LocalShard<impl Sockets>,
    pool: &BlockPoolId,
    targets: &[SocketAddr],
) -> Failure {
    let env = shard.env();
    loop {
        env.sleep_until(env.now().after_ms(PROBE_INTERVAL_MS)).await;
        if let Some(failure) = find_dead(shard, pool, targets).await {
            return failure;
        }
    }
}
