//! Probes other DataNodes to find out which are unreachable, and whether this one is isolated.

use super::BlockPoolService;
use crate::common::links::Links;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, select_biased};
use hadal_blockpool::Isolation;
use hadal_blockpool::isolation::{Outcome, PROBE_TIMEOUT_MS, Probe};
use hadal_env::{Env, Expect, within};
use hadal_proto::datanode::{PROBED_PEERS_MAX, Peer};
use hadal_proto::transfer::{Request, TransferProtocol};
use hadal_quic::{CallClient, CallError, ConnectionPool};
use hadal_types::Role;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// Probes each peer every `datanode.peer_check_interval`, and whenever a pipeline loses its next
/// node. The probes are independent, so that a dead peer does not delay news of the others.
pub(crate) async fn run<E: Env>(service: Rc<BlockPoolService<E>>) {
    let (env, links) = (&service.env, &service.common.links);
    // Use separate connections, so that probes do not queue behind block data. Leave room for
    // probes of peers that have just left the sample.
    let pool = ConnectionPool::new(env.clone(), 2 * PROBED_PEERS_MAX);
    let (mut probes, mut was_isolated) = (FuturesUnordered::new(), false);
    loop {
        let mark = links.probe_requested.mark();
        while let Some(probe) = links.poll_probe(env.now()) {
            probes.push(run_probe(env, links, &pool, probe));
        }
        let due = links.get(Isolation::poll_timeout);
        let wait_ms = due
            .ms_since(env.now())
            .clamp(1, service.config.peer_check_interval_ms);
        let mut requested = pin!(within(env, wait_ms, links.probe_requested.changed(mark)).fuse());
        let wants_heartbeat = select_biased! {
            wants_heartbeat = probes.select_next_some() => wants_heartbeat,
            _ = requested => false,
        };
        let impairment = links.get(Isolation::impairment);
        match &impairment {
            Some(impairment) if !was_isolated => {
                let message = format!(
                    "{impairment}; it gets no new replicas until the network or firewall is fixed"
                );
                tracing::error!("{message}");
                service.each_actor(|actor, _| actor.push_error(message.clone()));
            }
            None if was_isolated => tracing::info!("this DataNode is no longer isolated"),
            _ => {}
        }
        if wants_heartbeat || impairment.is_some() != was_isolated {
            service.each_actor(|actor, now| actor.heartbeat_now(now));
        }
        was_isolated = impairment.is_some();
    }
}

/// Runs a probe and records its outcome. Returns whether to send a heartbeat now.
async fn run_probe<E: Env>(env: &E, links: &Links, pool: &ConnectionPool<E>, probe: Probe) -> bool {
    let peer = &probe.peer;
    links.take_ack(peer.uuid);
    let outcome = match within(env, PROBE_TIMEOUT_MS, call(env, pool, peer))
        .await
        .flatten()
    {
        Some(latency) => Outcome::Responded(latency),
        None => {
            // An unresponsive connection backs off, so it would be slow to detect that the link has
            // recovered.
            pool.forget(peer.address);
            if links.take_ack(peer.uuid) {
                Outcome::Excused
            } else {
                Outcome::Failed
            }
        }
    };
    links.handle_probe(env.now(), &probe, outcome)
}

/// Returns how long the peer takes to respond, not counting the handshake.
async fn call<E: Env>(env: &E, pool: &ConnectionPool<E>, peer: &Peer) -> Option<Duration> {
    let expect = Expect::node(Role::Datanode, peer.name.clone());
    let conn = pool.connect(peer.address, &expect).await.ok()?;
    let started = env.now();
    let response =
        CallClient::<TransferProtocol>::call_once(&conn, &Request::GetDatanodeInfo).await;
    // Even a rejection shows that the link works.
    (!matches!(response, Err(CallError::Net(_)))).then(|| env.now().since(started))
}
