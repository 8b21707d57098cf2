//! The lease keeper, which runs the failover controller's timers and sends its calls to
//! JournalNodes and other NameNodes.
//!
//! In a daemon, the lease keeper has its own thread and connections, so nothing the serving shard
//! does can delay a renewal. If the serving shard hangs, the controller stops receiving health
//! reports and gives up the lease.

use super::controller::SharedController;
use super::peers::{self, Peer, PortCheck};
use crate::config::{JournalnodePeer, NamenodeConfig};
use crate::connection::{self, Change};
use crate::journal_latency::MemberLatency;
use hadal_env::{Env, next_turn, pause, until, within};
use hadal_failover::Output;
use hadal_failover::controller::{CallTag, Jn};
use hadal_proto::election::{Call, ElectionProtocol, LeaseRequest, Port, Request, Response};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::{CallClient, CallError};
use hadal_types::{Epoch, LogLimit, NamespaceInfo};
use std::cell::RefCell;
use std::rc::Rc;

/// The maximum sleep time, so that a missed wakeup cannot stop renewals forever.
const SLEEP_MS: u64 = 1_000;
/// The delay before asking a JournalNode for its lease limit again.
const LIMIT_RETRY_MS: u64 = 1_000;
/// The average pause between one JournalNode's probes of this NameNode.
const PROBE_PAUSE_MS: u64 = 2_000;
/// The average pause while a JournalNode's complaint has yet to be confirmed.
const CONFIRM_PAUSE_MS: u64 = 250;
/// The timeout for a round of probes. A JournalNode may wait for this NameNode and then for the
/// others, and older releases wait 5 s each time.
const PROBE_ROUND_TIMEOUT_MS: u64 = 15_000;

/// Maintains a NameNode's lease on whichever thread calls [`LeaseKeeper::run`].
pub struct LeaseKeeper {
    controller: SharedController,
    /// The JournalNodes that grant the lease. Empty if no lease is needed, which is the case with a
    /// single NameNode or a shared edits directory.
    journalnodes: Vec<JournalnodePeer>,
    peers: Vec<Peer>,
    info: NamespaceInfo,
    is_http_crowded: fn() -> bool,
    latency: MemberLatency,
}

/// State shared by the tasks of a running lease keeper.
struct Keeper<E> {
    env: E,
    controller: SharedController,
    journalnodes: Vec<(
        JournalnodePeer,
        RefCell<Option<CallClient<ElectionProtocol>>>,
    )>,
    peers: Vec<Peer>,
    info: NamespaceInfo,
    is_http_crowded: fn() -> bool,
    latency: MemberLatency,
    call_timeout_ms: u64,
    is_closed: PortCheck,
    log_limit: LogLimit,
}

impl LeaseKeeper {
    pub(crate) fn new(
        controller: SharedController,
        config: &NamenodeConfig,
        info: NamespaceInfo,
        latency: MemberLatency,
    ) -> Self {
        Self {
            controller,
            journalnodes: if config.needs_lease() {
                config.journalnodes.clone()
            } else {
                Vec::new()
            },
            peers: config.peers.iter().cloned().map(Peer::new).collect(),
            info,
            is_http_crowded: config.is_http_crowded,
            latency,
        }
    }

    /// Maintains the lease for as long as the future is polled.
    pub async fn run<E: Env>(self, env: E, is_closed: PortCheck) {
        let journalnodes = self.journalnodes.into_iter();
        let call_timeout_ms = self.controller.read().config().call_timeout_ms();
        let keeper = Rc::new(Keeper {
            env: env.clone(),
            controller: self.controller,
            journalnodes: journalnodes.map(|it| (it, RefCell::default())).collect(),
            peers: self.peers,
            info: self.info,
            is_http_crowded: self.is_http_crowded,
            latency: self.latency,
            call_timeout_ms,
            is_closed,
            log_limit: LogLimit::default(),
        });
        for jn in 0..keeper.journalnodes.len() {
            let link = keep_link(Rc::clone(&keeper), jn);
            env.spawn("namenode election link", link);
        }
        for peer in 0..keeper.peers.len() {
            let keeper = Rc::clone(&keeper);
            let link = async move {
                peers::run(
                    &keeper.env,
                    &keeper.info,
                    &keeper.peers[peer],
                    &keeper.is_closed,
                )
                .await
            };
            env.spawn("namenode peer link", link);
        }
        let controller = &keeper.controller;
        loop {
            let now = env.now();
            controller.read_notices(now);
            if controller.read().poll_timeout() <= now {
                controller.update().handle_timeout(now);
            }
            let mark = controller.keeper.mark();
            while let Some(output) = controller.next_keeper_output() {
                env.spawn(
                    "namenode election call",
                    execute(Rc::clone(&keeper), output),
                );
            }
            let due = controller.read().poll_timeout();
            let due = due.min(now.after_ms(SLEEP_MS));
            next_turn(&env, due, controller.keeper.changed(mark)).await;
        }
    }
}

/// Executes one output. The outcome of a call goes back to the controller.
async fn execute<E: Env>(keeper: Rc<Keeper<E>>, output: Output) {
    match output {
        Output::Call { jn, id, request } => call_journalnode(&keeper, jn, id, request).await,
        Output::SendNotice { notice } => keeper.env.send_notice(notice.address, notice.payload),
        Output::CallPeer { peer, id, request } => {
            let outcome = peers::ask(&keeper.peers, &peer, &request).await;
            let now = keeper.env.now();
            let mut controller = keeper.controller.update();
            match outcome {
                Ok(outcome) => controller.handle_peer_reply(now, &peer, id, outcome),
                Err(reason) => controller.handle_peer_failed(now, &peer, id, &reason),
            }
        }
        Output::CheckPeer { peer } => {
            let env = &keeper.env;
            if peers::named(&keeper.peers, &peer)
                .is_gone(env, &keeper.is_closed)
                .await
            {
                keeper
                    .controller
                    .update()
                    .handle_peer_gone(env.now(), &peer);
            }
        }
        Output::Resumed { after_ms, cause } => {
            keeper.env.count_event("resumed leases");
            if let Some(suppressed) = keeper.log_limit.admit(keeper.env.now()) {
                tracing::warn!("resumed service after {after_ms} ms: {cause}{suppressed}");
            }
        }
        Output::ElectionFailed { reason } => {
            let now = keeper.env.now();
            let Some(suppressed) = keeper.log_limit.admit(now) else {
                return;
            };
            let winner = keeper.controller.read().active_hint(now);
            if winner.is_some_and(|it| it.serving) || keeper.controller.is_cluster_starting(now) {
                tracing::info!("did not win the active lease: {reason}{suppressed}");
            } else {
                tracing::warn!("failed to win the active lease: {reason}{suppressed}");
            }
        }
        other => unreachable!("the serving shard executes {other:?}"),
    }
}

async fn call_journalnode<E: Env>(keeper: &Keeper<E>, jn: Jn, id: CallTag, mut request: Request) {
    let sent = keeper.env.now();
    if let Call::Lease { lease } = &mut request.call {
        lease.notice = keeper.controller.issue_notice(sent);
    }
    let outcome = ask(keeper, jn, &request).await;
    let now = keeper.env.now();
    if outcome.is_ok() && matches!(request.call, Call::Lease { .. }) {
        keeper.latency.handle_round_trip(now, jn, sent);
    }
    let mut controller = keeper.controller.update();
    match outcome {
        Ok(outcome) => controller.handle_reply(now, jn, id, outcome),
        Err(reason) => controller.handle_call_failed(now, jn, id, &reason),
    }
}

/// Returns the JournalNode's response, or the reason there was none.
async fn ask<E: Env>(
    keeper: &Keeper<E>,
    jn: Jn,
    request: &Request,
) -> Result<Result<Response, Fault>, String> {
    let client = keeper.journalnodes[jn].1.borrow().clone();
    let client = client.ok_or("not connected")?;
    let deadline = keeper.env.now().after_ms(keeper.call_timeout_ms);
    match until(&keeper.env, deadline, client.call(request)).await {
        Some(Ok(response)) => Ok(Ok(response)),
        Some(Err(CallError::Fault(fault))) => Ok(Err(fault)),
        Some(Err(error)) => Err(error.to_string()),
        None => Err(format!("no response within {} ms", keeper.call_timeout_ms)),
    }
}

/// Maintains a connection to JournalNode `jn` forever. Connection changes are not logged here,
/// because the connection that reads edits already logs them ([`crate::role::links`]).
async fn keep_link<E: Env>(keeper: Rc<Keeper<E>>, jn: Jn) {
    let (member, client) = &keeper.journalnodes[jn];
    connection::keep(&keeper.env, member, |change| match change {
        Change::Connected((_, opened)) => {
            let probing = request_probes(Rc::clone(&keeper), jn, CallClient::clone(&opened));
            keeper.env.spawn("namenode witness", probing);
            let learning = learn_lease_limit(Rc::clone(&keeper), jn, CallClient::clone(&opened));
            keeper.env.spawn("namenode lease limit", learning);
            *client.borrow_mut() = Some(opened);
        }
        Change::Lost(_) => *client.borrow_mut() = None,
        Change::Unreachable(_) => {}
    })
    .await;
}

/// Keeps asking a JournalNode to probe this NameNode's ports, until the connection is lost.
async fn request_probes<E: Env>(
    keeper: Rc<Keeper<E>>,
    jn: Jn,
    client: CallClient<ElectionProtocol>,
) {
    let request = Request {
        namespace_id: keeper.info.namespace_id,
        call: Call::Probe,
    };
    let env = &keeper.env;
    let report = |probes: &[_]| {
        keeper
            .controller
            .update()
            .reachability()
            .handle_probes(env.now(), jn, probes)
    };
    while !client.is_closed() {
        let is_urgent = keeper
            .controller
            .update()
            .reachability()
            .needs_confirmation(jn);
        pause(
            env,
            if is_urgent {
                CONFIRM_PAUSE_MS
            } else {
                PROBE_PAUSE_MS
            },
        )
        .await;
        match within(env, PROBE_ROUND_TIMEOUT_MS, client.call(&request)).await {
            Some(Ok(Response::Probed { mut probes })) => {
                // A full HTTP port is silent, and anyone can fill it. That must not move the role.
                if (keeper.is_http_crowded)() {
                    probes.retain(|it| it.port != Port::Http);
                }
                report(&probes);
            }
            _ => report(&[]),
        }
    }
    report(&[]);
}

/// Finds out the longest lease that a JournalNode grants, so that a standby notices a mismatch
/// before it has to take over. The limit only changes with a restart, so asking once per connection
/// is enough.
async fn learn_lease_limit<E: Env>(
    keeper: Rc<Keeper<E>>,
    jn: Jn,
    client: CallClient<ElectionProtocol>,
) {
    // Request a lease that is too long. The JournalNode rejects it without side effects and
    // includes its limit in the fault.
    let lease = LeaseRequest {
        term: 0,
        seq: 0,
        ttl_ms: u32::MAX,
        epoch: Epoch(0),
        last_epoch: Epoch(0),
        serving: false,
        notice: None,
    };
    let request = Request {
        namespace_id: keeper.info.namespace_id,
        call: Call::Lease { lease },
    };
    let env = &keeper.env;
    while let Err(CallError::Fault(fault)) = client.call(&request).await {
        if fault.class == FaultClass::InvalidArgument {
            keeper
                .controller
                .update()
                .handle_lease_limit(jn, fault.value);
            return;
        }
        // A JournalNode that has just started may not be voting yet.
        env.sleep_until(env.now().after_ms(LIMIT_RETRY_MS)).await;
    }
}
