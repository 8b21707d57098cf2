//! Handles this JournalNode's side of the active NameNode's lease.

use crate::node::Node;
use crate::witness;
use hadal_env::Env;
use hadal_failover::Voter;
use hadal_proto::Fault;
use hadal_proto::election::{Call, ElectionProtocol, Request, Response};
use hadal_proto::qjournal::Standing;
use hadal_quic::Responder;
use hadal_types::{Principal, Role};
use std::rc::Rc;

/// Handles an election request.
pub(crate) fn handle<E: Env>(
    node: &Rc<Node<E>>,
    from: &Principal,
    request: &Request,
    responder: Responder<ElectionProtocol>,
) {
    if request.call != Call::Probe || from.role != Role::Namenode {
        return responder.answer(answer(node, from, request));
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
    let mut grantor = node.grantor.borrow_mut();
    grantor.handle_request(now, from, request, voter)
}
