//! Probes other DataNodes to find out whether this one is isolated.

use super::BlockPoolService;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hadal_blockpool::Isolation;
use hadal_blockpool::isolation::ROUND_MS;
use hadal_env::{Env, Expect, within};
use hadal_proto::datanode::{PROBED_PEERS_MAX, Peer};
use hadal_proto::transfer::{Request, TransferProtocol};
use hadal_quic::{CallClient, CallError, ConnectionPool};
use hadal_types::Role;
use std::future::ready;
use std::rc::Rc;

/// How long to wait for the first peer before probing the others. The first peer normally responds
/// within this time, so most rounds take only one call.
const HEAD_START_MS: u64 = 250;
/// The pause after a failed round of probes. It prevents a busy loop when probes fail instantly.
const RETRY_MS: u64 = 100;

/// Runs a round of probes every `datanode.peer_check_interval`, and whenever a pipeline loses its
/// next node.
pub(crate) async fn run<E: Env>(service: Rc<BlockPoolService<E>>) {
    let (env, links) = (&service.env, &service.common.links);
    // Use separate connections, so that probes do not queue behind block data.
    let pool = ConnectionPool::new(env.clone(), PROBED_PEERS_MAX);
    loop {
        let round = links.get(|isolation| isolation.begin_round(env.now()));
        links.take_ack();
        let reached = reach_any(env, &pool, &round.peers).await || links.take_ack();
        let was_isolated = links.get(Isolation::impairment).is_some();
        // Streams that still need a round of probes after this update will request one.
        let mark = links.probe_requested.mark();
        links.update(|isolation| isolation.end_round(env.now(), round, reached));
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
        let is_undecided = links.get(|isolation| isolation.is_undecided(env.now()));
        if is_undecided || impairment.is_some() != was_isolated {
            service.each_actor(|actor, now| actor.heartbeat_now(now));
        }
        if !reached {
            env.sleep_until(env.now().after_ms(RETRY_MS)).await;
        }
        if !is_undecided {
            let requested = links.probe_requested.changed(mark);
            within(env, service.config.peer_check_interval_ms, requested).await;
        }
    }
}

/// Returns whether any of the peers responds within a round.
async fn reach_any<E: Env>(env: &E, pool: &ConnectionPool<E>, peers: &[Peer]) -> bool {
    let probes = peers.iter().enumerate().map(|(index, peer)| async move {
        if index > 0 {
            env.sleep_until(env.now().after_ms(HEAD_START_MS)).await;
        }
        probe(pool, peer).await
    });
    let any = probes.collect::<FuturesUnordered<_>>().any(ready);
    let reached = within(env, ROUND_MS, any).await == Some(true);
    if !reached {
        // An unresponsive connection backs off, so it would be slow to detect that the link has
        // recovered.
        peers.iter().for_each(|peer| pool.forget(peer.address));
    }
    reached
}

async fn probe<E: Env>(pool: &ConnectionPool<E>, peer: &Peer) -> bool {
    let expect = Expect::node(Role::Datanode, peer.name.clone());
    let Ok(conn) = pool.connect(peer.address, &expect).await else {
        return false;
    };
    let response =
        CallClient::<TransferProtocol>::call_once(&conn, &Request::GetDatanodeInfo).await;
    // Even a rejection shows that the link works.
    !matches!(response, Err(CallError::Net(_)))
}
