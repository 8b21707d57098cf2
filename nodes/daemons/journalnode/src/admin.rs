//! Handles the admin requests that operators and tests send to a JournalNode.

use crate::node::Node;
use crate::readiness;
use hadal_env::Env;
use hadal_proto::admin::{JournalStats, NodeStatus, Request, Response, SegmentStatus};
use hadal_proto::qjournal::Standing;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{HaState, Principal};
use std::rc::Rc;

pub(crate) async fn answer<E: Env>(
    node: &Rc<Node<E>>,
    caller: &Principal,
    request: &Request,
) -> Result<Response, Fault> {
    request.authorize(caller)?;
    if *request == Request::Diagnose {
        let diagnosis = readiness::diagnose(node).await;
        return Ok(Response::Diagnosis { diagnosis });
    }
    let acceptor = node.acceptor.borrow();
    match request {
        Request::GetStatus => Ok(Response::Status {
            status: NodeStatus {
                name: node.config.name.clone(),
                state: HaState::Initializing,
                safe_mode: acceptor.standing() == Standing::Unconfirmed,
                info: acceptor.info().cloned().unwrap_or_default(),
                software: node.config.software.clone(),
                wall_ms: node.env.wall_ms(),
            },
        }),
        Request::JournalStats => {
            let state = acceptor.state();
            Ok(Response::JournalStats {
                stats: JournalStats {
                    promised: state.promised,
                    writer: state.writer,
                    committed: state.committed.txid,
                    learner: state.standing == Standing::Learner,
                    has_writer: readiness::catch_up_goal(node).is_some(),
                    segments: acceptor
                        .segments()
                        .map(|segment| SegmentStatus {
                            first: segment.first,
                            last: segment.last,
                            finalized: segment.finalized,
                        })
                        .collect(),
                },
            })
        }
        other => Err(Fault::new(
            FaultClass::Unsupported,
            format!("JournalNodes do not support {}", other.name()),
        )),
    }
}
