//! Connections to the other NameNodes for `HaProtocol` calls.
//!
//! If the configuration mistakenly lists a NameNode from another cluster, the active role could be
//! handed to it. To prevent that, no calls are made to such a peer once it has identified itself.
//! The mismatch is logged, and commands that target the peer fail with an explanation.

use crate::config::NamenodePeer;
use crate::images::fetch::describe;
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hadal_env::{Conn, Env, Expect, pause, within};
use hadal_proto::Fault;
use hadal_proto::ha::{HaProtocol, Request, Response};
use hadal_quic::{CallClient, CallError};
use hadal_types::{NamespaceInfo, Role};
use std::cell::RefCell;
use std::future::{pending, ready};
use std::net::SocketAddr;
use std::pin::pin;

/// The average delay between attempts to connect to a NameNode.
const REDIAL_MS: u64 = 300;
/// How long to wait for a peer's host to refuse a connection.
const REFUSAL_TIMEOUT_MS: u64 = 500;

/// A port at a NameNode's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerPort {
    /// The Hadoop RPC port, which may be disabled.
    Tcp(SocketAddr),
    /// The QUIC port. Its refusals are ICMP errors, which are rate-limited and often filtered.
    Udp(SocketAddr),
}

/// Returns whether a host says that nothing listens on a port. It needs no timeout.
pub type PortCheck = Box<dyn Fn(PeerPort) -> LocalBoxFuture<'static, bool>>;

/// Another NameNode.
pub(crate) struct Peer {
    member: NamenodePeer,
    client: RefCell<Option<CallClient<HaProtocol>>>,
    /// An error message, set if the peer belongs to another cluster.
    cluster_mismatch: RefCell<Option<String>>,
    /// The ports on which a refusal means that the process has ended.
    ports: RefCell<Vec<PeerPort>>,
}

impl Peer {
    pub(crate) fn new(member: NamenodePeer) -> Self {
        Self {
            member,
            client: RefCell::default(),
            cluster_mismatch: RefCell::default(),
            ports: RefCell::default(),
        }
    }

    /// Returns whether the peer's process has ended, as opposed to being paused or cut off.
    pub(crate) async fn is_gone(&self, env: &impl Env, is_closed: &PortCheck) -> bool {
        let signs: FuturesUnordered<_> = self
            .ports
            .borrow()
            .iter()
            .map(|it| is_closed(*it))
            .collect();
        let client = self.client.borrow().clone();
        if let Some(client) = client {
            // A restarted process has the ports open again, but resets the old connection.
            let is_reset = async move {
                let outcome = client.call(&Request::GetHealth).await;
                !matches!(outcome, Ok(_) | Err(CallError::Fault(_)))
            };
            signs.push(is_reset.boxed_local());
        }
        within(env, REFUSAL_TIMEOUT_MS, signs.any(ready)).await == Some(true)
    }

    /// Forgets the ports that are refused although the peer is running.
    async fn forget_closed_ports(&self, env: &impl Env, is_closed: &PortCheck) {
        let ports = self.ports.borrow().clone();
        for port in ports {
            if within(env, REFUSAL_TIMEOUT_MS, is_closed(port)).await == Some(true) {
                self.ports.borrow_mut().retain(|it| *it != port);
            }
        }
    }
}

/// Keeps a connection to another NameNode. Never returns.
pub(crate) async fn run<E: Env>(
    env: &E,
    local_info: &NamespaceInfo,
    peer: &Peer,
    is_closed: &PortCheck,
) {
    let member = &peer.member;
    let expect = Expect::node(Role::Namenode, member.name.clone());
    loop {
        let mut is_checked = check_identity(env, local_info, peer).await;
        match CallClient::dial(env.net(), &member.address, &expect).await {
            Ok(_) if peer.cluster_mismatch.borrow().is_some() => {}
            Ok((conn, client, driver)) => {
                tracing::debug!("connected to NameNode {}", member.name);
                *peer.client.borrow_mut() = Some(client);
                let address = conn.remote_addr();
                *peer.ports.borrow_mut() = vec![PeerPort::Tcp(address), PeerPort::Udp(address)];
                // A starting peer accepts connections before it can describe itself.
                let mismatch = pin!(async {
                    while !is_checked {
                        pause(env, REDIAL_MS).await;
                        is_checked = check_identity(env, local_info, peer).await;
                    }
                    if peer.cluster_mismatch.borrow().is_none() {
                        peer.forget_closed_ports(env, is_closed).await;
                        pending::<()>().await;
                    }
                });
                if let Either::Left((error, _)) = select(pin!(driver), mismatch).await {
                    tracing::info!("lost the connection to NameNode {}: {error}", member.name);
                }
                *peer.client.borrow_mut() = None;
            }
            Err(error) => tracing::debug!("NameNode {}: {error}", member.name),
        }
        pause(env, REDIAL_MS).await;
    }
}

/// Checks that the peer serves the same namespace. If the peer does not respond because it is
/// starting or down, keeps the previous result and returns `false`.
async fn check_identity<E: Env>(env: &E, local_info: &NamespaceInfo, peer: &Peer) -> bool {
    let member = &peer.member;
    let Ok(description) = describe(env, member).await else {
        return false;
    };
    let peer_info = &description.info;
    let same = (local_info.namespace_id, &local_info.cluster_id)
        == (peer_info.namespace_id, &peer_info.cluster_id);
    let reason = (!same).then(|| {
        format!(
            "{} at {} belongs to cluster {}, namespace {}, but this NameNode belongs to cluster {}, namespace {}: the configuration lists NameNodes from two clusters",
            member.name,
            member.address,
            peer_info.cluster_id,
            peer_info.namespace_id,
            local_info.cluster_id,
            local_info.namespace_id
        )
    });
    let previous = peer.cluster_mismatch.replace(reason.clone());
    if let Some(reason) = reason.filter(|reason| previous.as_ref() != Some(reason)) {
        tracing::error!("{reason}");
    }
    true
}

pub(crate) fn named<'a>(peers: &'a [Peer], name: &str) -> &'a Peer {
    let peer = peers.iter().find(|peer| peer.member.name == name);
    peer.expect("the controller only calls configured peers")
}

/// Calls another NameNode. Returns its response, or the reason there was none.
pub(crate) async fn ask(
    peers: &[Peer],
    name: &str,
    request: &Request,
) -> Result<Result<Response, Fault>, String> {
    let peer = named(peers, name);
    let client = peer.client.borrow().clone();
    let Some(client) = client else {
        let cluster_mismatch = peer.cluster_mismatch.borrow().clone();
        return Err(cluster_mismatch.unwrap_or_else(|| "not connected".into()));
    };
    match client.call(request).await {
        Ok(response) => Ok(Ok(response)),
        Err(CallError::Fault(fault)) => Ok(Err(fault)),
        Err(error) => Err(error.to_string()),
    }
}
