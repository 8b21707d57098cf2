//! Handles this JournalNode's side of the active NameNode's lease.

use crate::node::{NetConn, Node};
use crate::witness;
use hadal_env::{Conn, Env, next_turn};
use hadal_failover::Voter;
use hadal_proto::Fault;
use hadal_proto::election::{Call, ElectionProtocol, Request, Response};
use hadal_proto::qjournal::Standing;
use hadal_quic::Responder;
use hadal_types::{Principal, Role, Tick};
use std::future::pending;
use std::rc::Rc;

/// Handles an election request.
pub(crate) fn handle<E: Env>(
    node: &Rc<Node<E>>,
    conn: &NetConn<E>,
    mut request: Request,
    responder: Responder<ElectionProtocol>,
) {
    let from = conn.peer();
    if let Call::Lease { lease } = &mut request.call
        && let Some(notice) = &mut lease.notice
        && notice.address.ip().is_unspecified()
    {
        let ip = conn.remote_addr().ip().to_canonical();
        notice.address.set_ip(ip);
    }
    if request.call != Call::Probe || from.role != Role::Namenode {
        return responder.answer(answer(node, from, &request));
    }
    // Renewals share the stream, and must not wait for a probe.
    let (node, caller) = (Rc::clone(node), from.name.clone());
    node.env.clone().spawn("journalnode probe", async move {
        let probes =
            witness::probe(&node.env, &node.prober, &node.config.probe_targets, &caller).await;
        responder.answer(Ok(Response::Probed { probes }));
    });
}

/// Answers a lease request. The response is immediate, because leases are not persisted.
/// Instead, a restarted node waits until all leases from before the restart have expired before it
/// grants new ones.
///
/// The request is checked against the promised epoch even if that promise is not durable yet. This
/// is safe, because it can only cause a request to be rejected sooner.
fn answer<E: Env>(
    node: &Rc<Node<E>>,
    from: &Principal,
    request: &Request,
) -> Result<Response, Fault> {
    let acceptor = node.acceptor.borrow();
    let voter = Voter {
        namespace_id: acceptor.info().map(|info| info.namespace_id),
        votes: acceptor.standing() == Standing::Voter && !acceptor.is_stopped(),
        promised: acceptor.record().promised,
    };
    let now = node.env.now();
    let response = node
        .grantor
        .borrow_mut()
        .handle_request(now, from, request, voter);
    send_due_notices(node, now);
    response
}

fn send_due_notices<E: Env>(node: &Node<E>, now: Tick) {
    for notice in node.grantor.borrow_mut().take_due_notices(now) {
        node.env.send_notice(notice.address, notice.payload);
    }
}

/// Notifies NameNodes whose grants have expired. Never returns.
pub(crate) async fn send_notices<E: Env>(node: Rc<Node<E>>) {
    loop {
        let now = node.env.now();
        send_due_notices(&node, now);
        let due = node.grantor.borrow().next_notice_check(now);
        next_turn(&node.env, due, pending::<()>()).await;
    }
}
