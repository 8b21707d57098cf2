//! Connects the failover controller to the serving shard. Controller commands go to the role loop,
//! and role change requests from operators and peers go to the controller.

use super::Node;
use super::health::{LOADING, ProblemLog};
use crate::election::active_role::{Requester, RoleCommand};
use crate::election::controller::ROLE_COMMANDS_MAX;
use hadal_env::{Env, Net};
use hadal_failover::{Command, CommandError, CommandId, Condition, Output};
use hadal_namesystem::Namesystem;
use hadal_proto::{Fault, FaultClass, admin, ha};
use hadal_quic::Responder;
use hadal_types::{HaState, Tick};
use std::rc::Rc;

/// How long checkpoints are blocked after a claim starts (HDFS's `preventCheckpointsUntil`). This
/// is longer than a claim is allowed to take.
const CHECKPOINT_BLOCK_MS: u64 = 30_000;
/// The interval between health reports to the controller.
const PROBE_INTERVAL_MS: u64 = 1_000;
/// A thread lags if its timers fire this late.
const LAG_MS: u64 = 100;

/// Processes the controller's pending commands. Returns `true` if there were any.
pub(crate) fn turn<E: Env>(node: &Rc<Node<E>>) -> bool {
    let mut any = false;
    loop {
        let Some((next_command, waiting)) = node.role.controller.next_shard_command() else {
            return any;
        };
        any = true;
        node.env
            .queue_length("orders of the controller", waiting, ROLE_COMMANDS_MAX);
        match next_command {
            Output::StartClaim => match report_barred(node) {
                Some(reason) => {
                    let mut controller = node.role.controller.update();
                    controller.handle_claim_failed(node.env.now(), &reason);
                }
                None => {
                    // A checkpoint must not delay the failover.
                    let until = node.env.now().after_ms(CHECKPOINT_BLOCK_MS);
                    node.images.policy.borrow_mut().prevent(until);
                    push(node, RoleCommand::Claim);
                }
            },
            Output::StepDown { reason } => push(node, RoleCommand::StepDown(reason)),
            Output::Handover { to, reason } => push(node, RoleCommand::Handover { to, reason }),
            Output::Follow { state } => follow_as(node, state),
            Output::CommandDone { command, outcome } => finish(node, command, outcome),
            output @ (Output::Call { .. }
            | Output::CallPeer { .. }
            | Output::CheckPeer { .. }
            | Output::SendNotice { .. }
            | Output::Resumed { .. }
            | Output::ElectionFailed { .. }) => {
                unreachable!("the lease keeper executes {output:?}")
            }
        }
    }
}

/// Tells the controller whether this NameNode may currently become active. If it may not, returns
/// the reason.
fn report_barred<E: Env>(node: &Rc<Node<E>>) -> Option<String> {
    if let Some(namesystem) = node.namesystem.borrow().as_ref() {
        node.report_safe_mode(namesystem);
    }
    let reason = node.barred();
    let mut controller = node.role.controller.update();
    controller.handle_barred(node.env.now(), reason.clone());
    reason
}

/// Switches between standby and observer. The operator gets the response next, so this cannot wait
/// for the role loop. A namespace that is still loading takes its state from the controller.
fn follow_as<E: Env>(node: &Rc<Node<E>>, state: HaState) {
    if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
        namesystem.follow_as(node.env.now(), state);
    }
    tracing::info!("transitioned to {state}");
    node.images.wake.notify();
    node.kick();
}

/// Queues a command for the role loop.
fn push<E: Env>(node: &Rc<Node<E>>, next_command: RoleCommand) {
    let waiting = node.role.push_role_command(next_command);
    node.env
        .queue_length("orders for the role loop", waiting, ROLE_COMMANDS_MAX);
    node.kick();
}

/// Starts a role change requested by an operator or a peer. The response is sent when the change
/// finishes.
pub(crate) fn command<E: Env>(node: &Rc<Node<E>>, command: Command, requester: Requester) {
    let id = node.role.begin_command(requester);
    report_barred(node);
    node.role
        .controller
        .update()
        .handle_command(node.env.now(), id, command);
    // The role loop does not process commands while it is loading the namespace.
    turn(node);
    node.kick();
}

/// Sends the response for the command with this ID.
fn finish<E: Env>(node: &Rc<Node<E>>, id: CommandId, outcome: Result<(), CommandError>) {
    let Some(requester) = node.role.end_command(id) else {
        return;
    };
    let outcome = outcome.map_err(|error| Fault::new(class(&error), error.to_string()));
    match requester {
        Requester::Operator(responder) => {
            let is_demoted =
                outcome.is_ok() && node.role.controller.read().state() != HaState::Active;
            match node.edit_log.directory().filter(|_| is_demoted).cloned() {
                // `haadmin` skips fencing once the demotion is confirmed, and a shared directory
                // would not reject a write that lands after the successor's claim. Wait for any
                // write in flight before confirming.
                Some(directory) => node.env.spawn("namenode demotion", async move {
                    let idle = directory.wait_until_idle().await;
                    responder.answer(idle.map(|()| admin::Response::Done));
                }),
                None => responder.answer(outcome.map(|()| admin::Response::Done)),
            }
        }
        Requester::Peer(responder) => responder.answer(outcome.map(|()| ha::Response::Done)),
    }
}

fn class(error: &CommandError) -> FaultClass {
    match error {
        CommandError::Busy => FaultClass::Busy,
        _ => FaultClass::InvalidArgument,
    }
}

/// Reports this NameNode's health to the controller forever. If the reports stop, the controller
/// assumes that the shard is hung.
pub(crate) async fn probe<E: Env>(node: Rc<Node<E>>) {
    let mut log = ProblemLog::default();
    loop {
        let now = node.env.now();
        node.note_commits();
        let state = node.namesystem.borrow().as_ref().map(Namesystem::state);
        if let Some(audit) = &node.config.audit {
            audit.check_progress(state == Some(HaState::Active));
        }
        let datanodes = node.responsive_datanodes();
        node.role
            .controller
            .update()
            .handle_datanodes(now, datanodes);
        let expected = node.role.controller.read().active_datanodes();
        if expected.is_some()
            && let Some(namesystem) = node.namesystem.borrow_mut().as_mut()
        {
            namesystem.expect_datanodes(expected);
        }
        let of_peers = node.role.controller.read().peer_namespace_budget();
        if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
            namesystem.review_memory(of_peers, || Some((node.config.memory)()?.available));
        }
        super::disk_space::review(&node, now);
        let findings = node.findings();
        let is_starting = node.role.controller.is_cluster_starting(node.env.now());
        log.update(
            &findings,
            is_starting && node.edit_log.directory().is_none(),
        );
        let condition = match state {
            Some(_) => findings.condition(),
            None => Condition::Failed(LOADING.into()),
        };
        node.role.controller.update().handle_health(now, condition);
        let are_most_silent = node.are_most_datanodes_silent(now);
        node.role
            .controller
            .update()
            .handle_datanode_loss(now, are_most_silent);
        report_barred(&node);
        node.kick();
        let is_late = lags_during_interval(&node.env, now).await;
        let has_lagged = node.calls.take_shard_lag().unwrap_or(is_late);
        node.role
            .controller
            .update()
            .reachability()
            .handle_lag(has_lagged);
    }
}

/// Sleeps for one health check interval from `start`. Returns whether this thread was too busy to
/// wake up on time, or to answer all handshakes.
pub(crate) async fn lags_during_interval<E: Env>(env: &E, start: Tick) -> bool {
    let due = start.after_ms(PROBE_INTERVAL_MS);
    let overloads = env.net().overloads();
    env.sleep_until(due).await;
    env.now().ms_since(due) >= LAG_MS || env.net().overloads() > overloads
}

/// Handles a call from another NameNode.
pub(crate) fn peer_call<E: Env>(
    node: &Rc<Node<E>>,
    request: ha::Request,
    responder: Responder<ha::HaProtocol>,
) {
    match request {
        ha::Request::GetHealth => {
            let health = node.health();
            responder.answer(Ok(ha::Response::Health { health }));
        }
        ha::Request::Stand { from } => {
            report_barred(node);
            let outcome = node
                .role
                .controller
                .update()
                .handle_stand(node.env.now(), &from);
            node.kick();
            responder.answer(outcome.map(|()| ha::Response::Done));
        }
        ha::Request::Yield { to, force_active } => command(
            node,
            Command::FailoverTo {
                peer: to,
                force_active,
            },
            Requester::Peer(responder),
        ),
    }
}
