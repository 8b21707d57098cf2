//! The lease of the active role at this JournalNode.

use crate::node::Node;
use hadal_env::Env;
use hadal_failover::Voter;
use hadal_proto::Fault;
use hadal_proto::election::{Request, Response};
use hadal_proto::qjournal::Standing;
use hadal_types::Principal;
use std::rc::Rc;

/// Answers at once, because leases are not written down: a node that restarted grants none until old ones have
/// expired. A promise counts here even before it is durable. That only makes the node refuse earlier.
pub(crate) fn answer<E: Env>(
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
