//! Calls to the other JournalNodes.

use crate::node::Node;
use hadal_env::{Address, Notify};
use hadal_env::{Env, Expect, within};
use hadal_proto::qjournal::{QjournalProtocol, Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_qjournal::acceptor::QueryId;
use hadal_quic::{CallClient, CallError};
use hadal_types::Role;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// How long to wait for a response before considering a peer unreachable, in milliseconds.
const RESPONSE_TIMEOUT_MS: u64 = 5_000;

/// Another JournalNode.
pub(crate) struct Peer {
    pub(crate) name: String,
    pub(crate) address: Address,
    client: RefCell<Option<CallClient<QjournalProtocol>>>,
    /// The next request for exchanging incarnation counts. A newer request replaces one that has
    /// not been sent yet.
    pending: RefCell<Option<Request>>,
    wake: Notify,
    /// Whether this node has already logged that the peer belongs to another namespace.
    mismatch_logged: Cell<bool>,
}

impl Peer {
    pub(crate) fn new(name: String, address: Address) -> Self {
        Self {
            name,
            address,
            client: RefCell::new(None),
            pending: RefCell::new(None),
            wake: Notify::new(),
            mismatch_logged: Cell::new(false),
        }
    }

    pub(crate) fn queue_exchange(&self, request: Request) {
        *self.pending.borrow_mut() = Some(request);
        self.wake.notify();
    }
}

/// Returns the call stream to a peer, opening one if necessary.
pub(crate) async fn client<E: Env>(
    node: &Rc<Node<E>>,
    peer: usize,
) -> Result<CallClient<QjournalProtocol>, String> {
    let peer = &node.peers[peer];
    if let Some(client) = peer.client.borrow().clone().filter(|c| !c.is_closed()) {
        return Ok(client);
    }
    let expect = Expect::node(Role::Journalnode, peer.name.clone());
    let unreachable = |error: hadal_env::NetError| format!("JournalNode {}: {error}", peer.name);
    let dialed = CallClient::dial(node.env.net(), &peer.address, &expect).await;
    let (conn, client, driver) = dialed.map_err(unreachable)?;
    node.env.spawn("journalnode peer calls", async move {
        let _conn = conn;
        driver.await;
    });
    *peer.client.borrow_mut() = Some(client.clone());
    Ok(client)
}

/// Exchanges incarnation counts with a peer whenever there is an update to send.
pub(crate) async fn run<E: Env>(node: Rc<Node<E>>, index: usize) {
    loop {
        let peer = &node.peers[index];
        let mark = peer.wake.mark();
        let next = peer.pending.borrow_mut().take();
        let Some(request) = next else {
            peer.wake.changed(mark).await;
            continue;
        };
        let exchange = exchange_counts(&node, index, &request);
        let counts = within(&node.env, RESPONSE_TIMEOUT_MS, exchange)
            .await
            .flatten();
        let name = peer.name.clone();
        node.acceptor.borrow_mut().handle_counts(&name, counts);
        node.pump();
    }
}

/// Sends a call from the acceptor to a peer.
pub(crate) async fn query<E: Env>(node: Rc<Node<E>>, id: QueryId, name: String, request: Request) {
    let response = within(&node.env, RESPONSE_TIMEOUT_MS, call(&node, &name, &request)).await;
    let outcome =
        response.unwrap_or_else(|| Err(peer_fault(&name, "timed out waiting for a response")));
    let now = node.env.now();
    node.acceptor
        .borrow_mut()
        .handle_peer_response(now, id, outcome);
    node.pump();
}

fn peer_fault(name: &str, reason: impl std::fmt::Display) -> Fault {
    Fault::new(FaultClass::Retry, format!("JournalNode {name}: {reason}"))
}

async fn call<E: Env>(
    node: &Rc<Node<E>>,
    name: &str,
    request: &Request,
) -> Result<Response, Fault> {
    let peer = node.peers.iter().position(|peer| peer.name == name);
    let peer = peer.ok_or_else(|| peer_fault(name, "not a configured peer"))?;
    let client = client(node, peer)
        .await
        .map_err(|reason| peer_fault(name, reason))?;
    match client.call(request).await {
        Ok(response) => Ok(response),
        Err(CallError::Fault(fault)) => Err(fault),
        Err(error) => Err(peer_fault(name, error)),
    }
}

async fn exchange_counts<E: Env>(
    node: &Rc<Node<E>>,
    peer: usize,
    request: &Request,
) -> Option<hadal_proto::qjournal::Counts> {
    let client = match client(node, peer).await {
        Ok(client) => client,
        Err(reason) => {
            tracing::debug!("{reason}");
            return None;
        }
    };
    match client.call(request).await {
        Ok(Response::Counts { counts }) => {
            node.peers[peer].mismatch_logged.set(false);
            Some(counts)
        }
        Ok(other) => {
            tracing::warn!(
                "unexpected response from {}: {}",
                node.peers[peer].name,
                other.name()
            );
            None
        }
        Err(error) => {
            let name = &node.peers[peer].name;
            let fault = error.fault().map(|fault| fault.class);
            // This is not fatal, because JournalNodes briefly disagree while a cluster is being
            // reformatted.
            if fault == Some(FaultClass::IdentityMismatch)
                && !node.peers[peer].mismatch_logged.replace(true)
            {
                tracing::error!(
                    "{} belongs to a different cluster than JournalNode {name}: {error}; one of them has the wrong data directory, unless a rolling upgrade was just rolled back, in which case the next writer will fix this",
                    node.config.dir.display()
                );
            }
            tracing::debug!("{name}: {error}");
            None
        }
    }
}
