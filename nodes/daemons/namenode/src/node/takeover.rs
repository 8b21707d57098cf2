//! A failover that is requested from its target, as Hadoop's `haadmin` does it. This only relays
//! the request: the active NameNode's controller decides, as for any other handover.

use super::Node;
use hadal_env::{Env, Expect, Net, pause, within};
use hadal_proto::ha::{HaProtocol, Request};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallClient;
use hadal_types::{HaState, Role};
use std::rc::Rc;

/// Longer than a restarted standby's safe mode extension, and shorter than `haadmin`'s timeout.
const TIMEOUT_MS: u64 = 45_000;
const RETRY_MS: u64 = 500;

/// Completes once this NameNode is active. After a timeout, the fault names the last obstacle.
pub(crate) async fn take_over<E: Env>(node: Rc<Node<E>>) -> Result<(), Fault> {
    let mut obstacle = String::from("the active NameNode is not responding");
    let attempts = async {
        loop {
            let state = node.role.controller.read().state();
            match state {
                HaState::Active => return Ok(()),
                HaState::Observer => return Err("it is an observer".to_owned()),
                _ => {}
            }
            match request_handover(&node).await {
                Ok(()) => return Ok(()),
                Err(reason) => obstacle = reason,
            }
            pause(&node.env, RETRY_MS).await;
        }
    };
    let outcome = within(&node.env, TIMEOUT_MS, attempts).await;
    outcome.unwrap_or(Err(obstacle)).map_err(|reason| {
        let message = format!("{} cannot become active: {reason}", node.config.name);
        Fault::new(FaultClass::InvalidArgument, message)
    })
}

async fn request_handover<E: Env>(node: &Node<E>) -> Result<(), String> {
    let not_ready = node.diagnosis().not_ready;
    if !not_ready.is_empty() {
        return Err(not_ready);
    }
    let active = node.role.active_hint(node.env.now(), &node.config.name);
    let peer = node.config.peers.iter().find(|it| it.name == active);
    let peer = peer.ok_or("no NameNode is active, so none can hand over")?;
    let expect = Expect::node(Role::Namenode, active);
    let conn = node.env.net().connect(&peer.address, &expect).await;
    let conn = conn.map_err(|error| error.to_string())?;
    let request = Request::Yield {
        to: node.config.name.clone(),
        force_active: false,
    };
    let outcome = CallClient::<HaProtocol>::call_once(&conn, &request).await;
    outcome.map(drop).map_err(|error| error.to_string())
}
