//! Gathers the facts for [`hadal_qjournal::readiness`].

use crate::node::Node;
use crate::peers::Peer;
use futures_util::future::join_all;
use hadal_env::{Env, Expect, Net, within};
use hadal_proto::admin::{AdminProtocol, Diagnosis, Request, Response};
use hadal_qjournal::readiness::{NotReady, check_progress, check_standing, check_without_writer};
use hadal_quic::CallClient;
use hadal_types::{Role, TxId};

/// How long to wait for a peer. By default, a kubelet's probe times out after one second.
const PEER_TIMEOUT_MS: u64 = 700;

pub(crate) async fn diagnose<E: Env>(node: &Node<E>) -> Diagnosis {
    let problem = node.stuck_disk();
    let not_ready = match &problem {
        Some(problem) => Some(problem.detail.clone()),
        None => check(node).await.err().map(|reason| reason.to_string()),
    };
    Diagnosis {
        problems: problem.into_iter().collect(),
        not_ready: not_ready.unwrap_or_default(),
        availability_zone: node.config.availability_zone.clone(),
        append_us: node.appends.borrow().median_us(node.env.now()),
    }
}

/// Returns the txid that was committed when the current writer connected, if there is one.
pub(crate) fn catch_up_goal<E: Env>(node: &Node<E>) -> Option<TxId> {
    let promised = node.acceptor.borrow().record().promised;
    let streams = node.streams.borrow();
    let heads = streams.values().filter_map(|it| it.first_head.get());
    heads
        .filter(|it| it.epoch == promised)
        .map(|it| it.committed.txid)
        .max()
}

async fn check<E: Env>(node: &Node<E>) -> Result<(), NotReady> {
    check_standing(node.acceptor.borrow().standing())?;
    if node.grantor.borrow().is_quiet(node.env.now()) {
        return Err(NotReady::Quiet);
    }
    if let Some(goal) = catch_up_goal(node) {
        return check_progress(node.acceptor.borrow().committed().txid, goal);
    }
    let queries = node.peers.iter().map(|peer| has_writer(&node.env, peer));
    check_without_writer(&join_all(queries).await)
}

async fn has_writer<E: Env>(env: &E, peer: &Peer) -> Option<bool> {
    let query = async {
        let expect = Expect::node(Role::Journalnode, peer.name.clone());
        let conn = env.net().connect(&peer.address, &expect).await.ok()?;
        match CallClient::<AdminProtocol>::call_once(&conn, &Request::JournalStats).await {
            Ok(Response::JournalStats { stats }) => Some(stats.has_writer),
            _ => None,
        }
    };
    within(env, PEER_TIMEOUT_MS, query).await.flatten()
}
