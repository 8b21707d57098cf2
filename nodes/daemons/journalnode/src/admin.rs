//! Handles the admin requests that operators and tests send to a JournalNode.

use crate::node::Node;
use hadal_env::Env;
use hadal_proto::admin::{Diagnosis, JournalStats, NodeStatus, Request, Response, SegmentStatus};
use hadal_proto::qjournal::Standing;
use hadal_proto::{Fault, FaultClass};
use hadal_types::{HaState, Principal};
use std::rc::Rc;

pub(crate) fn answer<E: Env>(
    node: &Rc<Node<E>>,
    caller: &Principal,
    request: &Request,
) -> Result<Response, Fault> {
    request.authorize(caller)?;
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
        Request::Diagnose => Ok(Response::Diagnosis {
            diagnosis: Diagnosis {
                problems: node.stuck_disk().into_iter().collect(),
                ..Diagnosis::default()
            },
        }),
        other => Err(Fault::new(
            FaultClass::Unsupported,
            format!("JournalNodes do not support {}", other.name()),
        )),
    }
}
