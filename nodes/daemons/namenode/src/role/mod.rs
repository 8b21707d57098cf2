//! The NameNode's role loop: load the namespace, tail the journal as a standby, claim the journal,
//! catch up, serve, and start over when the role is lost.

pub(crate) mod catch_up;
pub(crate) mod links;
pub(crate) mod tail;

use crate::checkpoint;
use crate::election::active_role::RoleCommand;
use crate::error::RunError;
use crate::format_check::check_namespace;
use crate::node::Node;
use catch_up::catch_up;
use futures_util::future::{Either, select};
use hadal_blocks::SafeModeHistory;
use hadal_env::{Env, next_turn, until};
use hadal_failover::StepDownReason;
use hadal_namesystem::Namesystem;
use hadal_proto::admin::Promotion;
use hadal_proto::qjournal::{CommitMark, LogDigest};
use hadal_qjournal::writer::Event;
use hadal_types::{Epoch, HaState, Planted, Tick};
use std::ops::ControlFlow;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// How long clients are redirected to the successor after a handover. After that, the JournalNodes
/// can report which NameNode is active.
const HINT_MS: u64 = 2_000;

/// The interval between checks of why the journal is stalled.
const STALL_CHECK_MS: u64 = 1_000;

/// How long a demotion waits for the last edits to reach the journal.
const DRAIN_TIMEOUT_MS: u64 = 3_000;

/// How long a NameNode that has lost the lease waits for its last edits. If they reach the journal
/// before a successor claims it, the namespace need not be reloaded.
const LAST_EDITS_TIMEOUT_MS: u64 = 50;

/// The state of the in-memory namespace when a role ends.
enum NamespaceState {
    /// The NameNode continues as a standby from this state, possibly with unconfirmed edits.
    Usable,
    /// The journal does not continue this state, so it must be dropped and reloaded.
    Unusable(String),
}

/// Cycles between following and serving forever. Returns only on error.
pub(crate) async fn run_roles<E: Env>(node: &Rc<Node<E>>) -> Result<(), RunError> {
    let mut history = None;
    loop {
        let mut digest = load(node, history).await?;
        node.role
            .controller
            .update()
            .handle_ready(node.env.now(), true);
        node.env.notify_ready();
        let reason = loop {
            match follow_then_serve(node, &mut digest).await {
                Ok(NamespaceState::Usable) => {}
                Ok(NamespaceState::Unusable(reason)) => break reason,
                Err(diverged @ RunError::Diverged { .. }) => break diverged.to_string(),
                Err(error) => return Err(error),
            }
        };
        history = Some(discard_namespace(node, &reason).await);
    }
}

/// Withdraws from any election and frees the namespace.
async fn discard_namespace<E: Env>(node: &Rc<Node<E>>, reason: &str) -> SafeModeHistory {
    tracing::warn!("reloading the namespace: {reason}");
    node.env.count_event("namespace reloads");
    node.role.reloads.update(|count| count + 1);
    // A lease that was just won must not be held while loading, nor acted on afterward.
    node.role
        .controller
        .update()
        .handle_ready(node.env.now(), false);
    claim_failed(node, reason);
    abandon_claim(node);
    let fault = node.starting();
    if let Some(namesystem) = node.namesystem.borrow_mut().as_mut() {
        namesystem.fail_node_calls(&fault);
    }
    node.turn();
    while node.role.take_role_command().is_some() {}

    let namesystem = node.namesystem.take().expect("the namespace is loaded");
    node.activity.note_discarded(&namesystem);
    node.edit_log.note_loss();
    node.edit_log.set_missing(None);
    node.calls.fail_clients(&node.starting());
    node.turn();
    while !node.calls.awaiting_role.is_empty() {
        node.env.yield_now().await;
        node.turn();
    }
    let history = namesystem.blocks().safe_mode_history();
    // Freeing millions of inodes is slow, so do it on another core. Wait for it, because the host
    // may not have room for two namespaces.
    node.env.compute(move || drop(namesystem)).await;
    history
}

/// Loads the newest image, or an empty namespace. Returns the journal's running digest at the
/// image's txid. `history` is set for a reload.
pub(crate) async fn load<E: Env>(
    node: &Rc<Node<E>>,
    history: Option<SafeModeHistory>,
) -> Result<LogDigest, RunError> {
    let (mut namesystem, digest) = checkpoint::load(node).await?;
    let now = node.env.now();
    if let Some(history) = history {
        namesystem.restore_safe_mode(history);
    }
    // This visits every group and open file.
    let begun = node.env.compute(move || {
        namesystem.begin(now);
        namesystem
    });
    let mut namesystem = begun.await;
    if node.config.ha.not_become_active_in_safe_mode {
        // Safe mode normally starts counting blocks once the standby has caught up with the
        // journal. If all NameNodes restart, none of them can catch up until one becomes active and
        // establishes the commit point. But with this setting, none can become active while in safe
        // mode. To avoid that deadlock, count the image's blocks right away.
        namesystem.count_blocks(now);
    }
    if node.calls.are_relayed.get() {
        namesystem.hold_replies_in_driver();
    }
    if let Some(helpers) = &node.config.helpers {
        namesystem.set_helpers(Arc::clone(helpers));
    }
    // Empty lists would admit every DataNode and cancel all decommissioning.
    let hosts = node.read_hosts().await.unwrap_or_else(|reason| {
        tracing::error!("{reason}; keeping the previous lists");
        node.last_hosts()
    });
    namesystem.set_hosts(node.env.now(), hosts);
    // No await may follow, or a transition in the meantime would be missed.
    if node.role.controller.read().state() == HaState::Observer {
        namesystem.follow_as(node.env.now(), HaState::Observer);
    }
    tracing::info!("namespace loaded at txid {}", namesystem.applied());
    node.policies.install(&mut namesystem);
    // The controller may stand for election before the next health check.
    node.report_safe_mode(&namesystem);
    *node.namesystem.borrow_mut() = Some(namesystem);
    Ok(digest)
}

/// Follows the journal until this NameNode wins the lease. Then claims the journal, catches up, and
/// serves until it leaves the active role.
async fn follow_then_serve<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<NamespaceState, RunError> {
    let followed = follow_until_claim(node, digest).await;
    node.edit_log.note_tail_stopped();
    if let ControlFlow::Break(()) = followed? {
        return Ok(NamespaceState::Unusable("it fetched a newer image".into()));
    }
    let lease_won = node.env.now();
    let Some((epoch, end)) = claim(node).await else {
        return Ok(NamespaceState::Usable);
    };
    let claimed = node.env.now();
    let stop_reason = {
        let catching_up = pin!(catch_up(node, digest, end));
        let commanded = pin!(wait_for_stop_command(node));
        match drive(node, select(catching_up, commanded)).await {
            Either::Left((Ok(()), _)) => None,
            // Stay a standby, since another NameNode may have the edits that the journal is
            // missing. If there is no other NameNode, the process exits with the error.
            Either::Left((
                Err(mismatch @ (RunError::Gap { .. } | RunError::JournalBehind { .. })),
                _,
            )) if !node.config.peers.is_empty() => {
                tracing::error!("cannot become active in epoch {epoch}: {mismatch}");
                claim_failed(node, &mismatch.to_string());
                return Ok(NamespaceState::Usable);
            }
            Either::Left((Err(error), _)) => return Err(error),
            Either::Right((reason, _)) => Some(reason),
        }
    };
    if let Some(reason) = stop_reason {
        tracing::warn!("abandoned the claim of epoch {epoch} while catching up: {reason}");
        abandon_claim(node);
        return Ok(NamespaceState::Usable);
    }
    // The check at startup misses an old backup that was restored next to a newer identity file.
    check_namespace(node)?;
    if !start_serving(node, epoch, end) {
        return Ok(leave(node));
    }
    note_promotion(node, epoch, lease_won, claimed);
    let tree = serve_as_active(node).await;
    *digest = node.edit_log.writer.committed_digest();
    Ok(tree)
}

/// Applies committed edits until the controller requests a claim. Returns early if the namespace
/// must be reloaded first.
async fn follow_until_claim<E: Env>(
    node: &Rc<Node<E>>,
    digest: &mut LogDigest,
) -> Result<ControlFlow<()>, RunError> {
    loop {
        let command = {
            let following = pin!(tail::follow(node, digest));
            let commanded = pin!(next_role_command(node));
            match drive(node, select(following, commanded)).await {
                Either::Left((ended, _)) => return ended.map(ControlFlow::Break),
                Either::Right((command, _)) => command,
            }
        };
        match command {
            RoleCommand::Claim => return Ok(ControlFlow::Continue(())),
            // This NameNode was not serving, so there is nothing to finish, but the controller
            // still expects a confirmation.
            RoleCommand::StepDown(_) | RoleCommand::Handover { .. } => {
                let mut controller = node.role.controller.update();
                controller.handle_resigned(node.env.now());
            }
        }
    }
}

/// Claims the journal by establishing a new epoch on a majority of JournalNodes and recovering the
/// end of the log. Returns the new epoch and the recovered end. Returns `None` if the claim failed
/// or was stopped by a command, for example because the lease was lost.
pub(crate) async fn claim<E: Env>(node: &Rc<Node<E>>) -> Option<(Epoch, CommitMark)> {
    // DataNodes ignore commands from epochs below the highest they have seen.
    let known = node
        .namesystem
        .borrow()
        .as_ref()
        .map(Namesystem::known_epoch);
    node.edit_log
        .writer
        .start_claim(node.env.now(), known.unwrap_or_default());
    let outcome = {
        let claimed = pin!(next_event(node, |event| match event {
            Event::Recovered { epoch, end } => Some(Ok((epoch, end))),
            Event::ClaimFailed { error } => Some(Err(error)),
            _ => None,
        }));
        let commanded = pin!(wait_for_stop_command(node));
        match drive(node, select(claimed, commanded)).await {
            Either::Left((outcome, _)) => Ok(outcome),
            Either::Right((reason, _)) => Err(reason),
        }
    };
    match outcome {
        Ok(Ok((epoch, end))) => {
            let mut controller = node.role.controller.update();
            controller.handle_claimed(node.env.now(), epoch);
            Some((epoch, end))
        }
        Ok(Err(error)) => {
            tracing::warn!("cannot claim the journal: {error}");
            claim_failed(node, &error.to_string());
            None
        }
        Err(reason) => {
            tracing::warn!("abandoned the claim: {reason}");
            abandon_claim(node);
            None
        }
    }
}

fn claim_failed<E: Env>(node: &Rc<Node<E>>, reason: &str) {
    node.edit_log.resign();
    let mut controller = node.role.controller.update();
    controller.handle_claim_failed(node.env.now(), reason);
}

fn abandon_claim<E: Env>(node: &Rc<Node<E>>) {
    node.edit_log.resign();
    let mut controller = node.role.controller.update();
    controller.handle_resigned(node.env.now());
}

/// Becomes active. Returns `false` if the lease has already expired.
fn start_serving<E: Env>(node: &Rc<Node<E>>, epoch: Epoch, end: CommitMark) -> bool {
    let now = node.env.now();
    if !node.role.controller.update().handle_serving(now, epoch) {
        return false;
    }
    node.edit_log.set_missing(None);
    node.edit_log.writer.start_log(end.digest);
    node.edit_log
        .writer
        .update(|writer| writer.begin(now))
        .expect("the claim just succeeded");
    let mut slot = node.namesystem.borrow_mut();
    let namesystem = slot
        .as_mut()
        .expect("the namespace is loaded before serving");
    if namesystem.has_unconfirmed_edits() {
        let (first, last) = (end.txid.next(), namesystem.applied());
        tracing::info!("writing edits {first} to {last} again, which never reached the journal");
        node.env.count_event("terms that rewrote edits");
    }
    namesystem.become_active(now, node.env.wall_ms(), epoch, end.txid.next());
    node.edit_log.segment.set(end.txid.next());
    if !node.config.peers.is_empty() {
        node.env.count_event("elections");
    }
    tracing::info!("active in epoch {epoch} from txid {}", end.txid.next());
    true
}

/// Logs how long each phase of the failover took, and records it for the web UI.
fn note_promotion<E: Env>(node: &Rc<Node<E>>, epoch: Epoch, lease_won: Tick, claimed: Tick) {
    let renewed = node.role.controller.read().other_renewed();
    let promotion = Promotion {
        epoch,
        at_ms: node.env.wall_ms(),
        lease_ms: renewed.map(|renewed| lease_won.ms_since(renewed)),
        claim_ms: claimed.ms_since(lease_won),
        catch_up_ms: node.env.now().ms_since(claimed),
    };
    let lease = match promotion.lease_ms {
        Some(ms) => format!("{ms} ms after another NameNode's last renewal"),
        None => "with no known previous holder".into(),
    };
    tracing::info!(
        "active in epoch {epoch}: lease {lease}, claim {} ms, catch-up {} ms",
        promotion.claim_ms,
        promotion.catch_up_ms
    );
    node.role.note_promotion(promotion);
}

/// The reason this NameNode is leaving the active role.
enum LeaveReason {
    /// The journal accepts no more edits from this writer.
    Lost(String),
    /// The controller has given up the lease, or the lease has lapsed.
    SteppedDown(StepDownReason),
    /// The role is being handed over to another NameNode.
    Handover { to: String, reason: String },
    /// An operator demoted this NameNode.
    Demoted,
    /// DataNodes have seen a higher epoch and ignore this one, so the journal must be claimed again
    /// with an epoch above theirs.
    EpochTooLow,
}

/// Serves until a newer writer appears, the journal fails, the lease is lost, or the role is handed
/// over.
async fn serve_as_active<E: Env>(node: &Rc<Node<E>>) -> NamespaceState {
    node.kick();
    let end = wait_for_leave_reason(node).await;
    let mut deadline = Tick::NEVER;
    let is_graceful = match &end {
        LeaveReason::Handover { to, reason } => {
            tracing::info!("handing the active role over to {to}: {reason}");
            let until = node.env.now().after_ms(HINT_MS);
            node.role.set_successor(to, until);
            true
        }
        LeaveReason::Demoted => {
            tracing::info!("leaving the active role at an operator's request");
            // The controller applies a timeout to handovers but not to demotions, so set one here.
            deadline = node.env.now().after_ms(DRAIN_TIMEOUT_MS);
            true
        }
        LeaveReason::EpochTooLow => {
            tracing::info!("claiming the journal again with an epoch that DataNodes will accept");
            true
        }
        LeaveReason::SteppedDown(reason) => {
            tracing::error!("lost the active role: {reason}");
            // The lease guards serving. Writing is guarded by the epoch alone.
            let deadline = node.env.now().after_ms(LAST_EDITS_TIMEOUT_MS);
            drive(node, until(&node.env, deadline, all_committed(node))).await;
            false
        }
        LeaveReason::Lost(reason) => {
            tracing::error!("lost the active role: {reason}");
            false
        }
    };
    if is_graceful {
        node.role.set_handing_over(true);
        let interruption = {
            let finished = pin!(until(&node.env, deadline, finish(node)));
            let stopped = pin!(wait_for_stop_command(node));
            match drive(node, select(finished, stopped)).await {
                Either::Left((Some(outcome), _)) => outcome.err(),
                Either::Left((None, _)) => Some("the last edits were not committed in time".into()),
                Either::Right((reason, _)) => Some(reason),
            }
        };
        if let Some(reason) = interruption {
            tracing::error!("graceful exit from the active role was interrupted: {reason}");
        }
    }
    leave(node)
}

async fn wait_for_leave_reason<E: Env>(node: &Rc<Node<E>>) -> LeaveReason {
    loop {
        let next = {
            let lost = pin!(journal_lost(node));
            let commanded = pin!(next_role_command(node));
            let too_low = pin!(epoch_too_low(node));
            match drive(node, select(lost, select(commanded, too_low))).await {
                Either::Left((reason, _)) => return LeaveReason::Lost(reason),
                Either::Right((Either::Left((command, _)), _)) => command,
                Either::Right((Either::Right(_), _)) => return LeaveReason::EpochTooLow,
            }
        };
        match next {
            RoleCommand::StepDown(StepDownReason::Ordered) => return LeaveReason::Demoted,
            RoleCommand::StepDown(reason) => return LeaveReason::SteppedDown(reason),
            RoleCommand::Handover { to, reason } => return LeaveReason::Handover { to, reason },
            // This NameNode is already active, and only the commands above can make it a standby.
            RoleCommand::Claim => {}
        }
    }
}

/// Resolves once this NameNode's epoch is too low for the DataNodes and all applied edits are
/// committed.
async fn epoch_too_low<E: Env>(node: &Rc<Node<E>>) {
    loop {
        let mark = node.edit_log.committed.mark();
        let is_too_low = |namesystem: &Namesystem| {
            namesystem.needs_higher_epoch() && namesystem.committed() >= namesystem.applied()
        };
        if node.namesystem.borrow().as_ref().is_some_and(is_too_low) {
            return;
        }
        node.edit_log.committed.changed(mark).await;
    }
}

/// Resolves with the reason when the journal stops accepting edits from this writer.
async fn journal_lost<E: Env>(node: &Rc<Node<E>>) -> String {
    next_event(node, |event| handle_event(node, event)).await
}

/// Handles a journal writer event while active. If the event ends the active role, returns the
/// reason.
fn handle_event<E: Env>(node: &Rc<Node<E>>, event: Event) -> Option<String> {
    match event {
        Event::Fenced { by } => Some(format!("a newer writer holds epoch {by}")),
        Event::QuorumFailed { reasons } => {
            let reasons: Vec<String> = reasons
                .into_iter()
                .map(|(name, reason)| format!("{name}: {reason}"))
                .collect();
            Some(format!(
                "too many JournalNodes are rejecting writes: {}",
                reasons.join("; ")
            ))
        }
        Event::QuorumSlow { silent } => {
            tracing::error!(
                "no majority of JournalNodes is responding; waiting for {}",
                silent.join(", ")
            );
            node.edit_log.set_silent(Some(silent));
            node.fail_waiting_calls();
            node.env
                .spawn("namenode stalled journal", resolve_stall(Rc::clone(node)));
            None
        }
        Event::QuorumBack => {
            tracing::info!("a majority of JournalNodes is responding again");
            node.edit_log.set_silent(None);
            None
        }
        Event::SegmentStarted { first } => {
            tracing::info!("journal segment {first} started");
            None
        }
        Event::Recovered { .. }
        | Event::ClaimFailed { .. }
        | Event::Committed { .. }
        | Event::Finished { .. } => None,
    }
}

/// Gives up the active role because the journal is stalled, unless the JournalNodes' own disks are
/// to blame. In that case, the other NameNodes would also be unable to write, and stepping down
/// would only interrupt reads.
async fn resolve_stall<E: Env>(node: Rc<Node<E>>) {
    let (env, edit_log) = (&node.env, &node.edit_log);
    let epoch = || node.role.controller.read().serving_epoch();
    let stalled_epoch = epoch();
    let mut was_stuck = false;
    loop {
        let is_stuck = edit_log.is_majority_stuck(env).await;
        if edit_log.unavailable().is_none() || epoch() != stalled_epoch {
            return;
        }
        // After the disks have recovered, allow one more interval for the acks to arrive.
        if !is_stuck && !was_stuck {
            return node
                .role
                .controller
                .update()
                .handle_journal_stalled(env.now());
        }
        was_stuck = is_stuck;
        env.sleep_until(env.now().after_ms(STALL_CHECK_MS)).await;
    }
}

/// Waits until all accepted edits are committed, then finalizes the last segment so that the next
/// writer has nothing to recover.
pub(crate) async fn finish<E: Env>(node: &Rc<Node<E>>) -> Result<(), String> {
    {
        let committed = pin!(all_committed(node));
        let lost = pin!(journal_lost(node));
        if let Either::Right((reason, _)) = select(committed, lost).await {
            return Err(reason);
        }
    }
    let now = node.env.now();
    let finishing = node.edit_log.writer.update(|writer| writer.finish(now));
    finishing.map_err(|error| error.to_string())?;
    next_event(node, |event| match event {
        Event::Finished { .. } => Some(Ok(())),
        other => handle_event(node, other).map(Err),
    })
    .await
}

/// Resolves once all accepted edits are committed.
async fn all_committed<E: Env>(node: &Rc<Node<E>>) {
    let _watch = node.watch_commits();
    loop {
        let mark = node.edit_log.committed.mark();
        let done = node
            .namesystem
            .borrow()
            .as_ref()
            .is_none_or(|namesystem| namesystem.committed() >= namesystem.applied());
        if done {
            return;
        }
        node.edit_log.committed.changed(mark).await;
    }
}

/// Becomes a standby. The writer is stopped first, because nothing may be written after the
/// namespace has left the active role.
fn leave<E: Env>(node: &Rc<Node<E>>) -> NamespaceState {
    node.edit_log.set_silent(None);
    node.edit_log.resign();
    // The namespace's committed txid must match the writer's committed digest.
    node.note_commits();
    let mut slot = node.namesystem.borrow_mut();
    let namesystem = slot.as_mut().expect("the namespace is loaded");
    let dirty = namesystem.become_standby(node.env.now());
    if namesystem.has_unconfirmed_edits() {
        let (committed, last) = (namesystem.committed(), namesystem.applied());
        tracing::warn!("edits {} to {last} may not be committed", committed.next());
        node.upgrade
            .note_committed(committed, node.edit_log.losses());
        node.edit_log.note_loss();
    }
    drop(slot);
    let now = node.env.now();
    let mut controller = node.role.controller.update();
    controller.handle_ready(now, !dirty);
    controller.handle_resigned(now);
    drop(controller);
    node.role.set_handing_over(false);
    if let Some(audit) = &node.config.audit {
        audit.give_up_if_stuck();
    }
    node.turn();
    fail_held(node);
    if dirty {
        NamespaceState::Unusable("an uncommitted edit cannot outlive its epoch".into())
    } else {
        NamespaceState::Usable
    }
}

/// Fails the calls whose responses are held on other shards. The namesystem has already failed the
/// ones that it held itself.
fn fail_held<E: Env>(node: &Rc<Node<E>>) {
    let slot = node.namesystem.borrow();
    let Some(namesystem) = slot.as_ref() else {
        return;
    };
    // The other threads may not have seen the latest commit that this thread knows about.
    node.edit_log.writer.outboxes.commit(namesystem.committed());
    node.calls.fail_held(&namesystem.outcome_unknown());
}

/// Waits for a command from the controller.
async fn next_role_command<E: Env>(node: &Rc<Node<E>>) -> RoleCommand {
    loop {
        let mark = node.wake.mark();
        let command = node.role.take_role_command();
        if let Some(command) = command {
            return command;
        }
        node.wake.changed(mark).await;
    }
}

/// Waits for a command that aborts a claim or a handover, and returns the reason.
async fn wait_for_stop_command<E: Env>(node: &Rc<Node<E>>) -> String {
    loop {
        match next_role_command(node).await {
            RoleCommand::StepDown(reason) => return reason.to_string(),
            RoleCommand::Handover { to, .. } => {
                return format!("the role is being handed over to {to}");
            }
            RoleCommand::Claim => {}
        }
    }
}

/// Waits for an event for which `choose` returns a value, discarding any earlier events.
async fn next_event<E: Env, T>(
    node: &Rc<Node<E>>,
    mut choose: impl FnMut(Event) -> Option<T>,
) -> T {
    loop {
        let mark = node.wake.mark();
        while let Some(event) = node.edit_log.writer.next_event() {
            if let Some(chosen) = choose(event) {
                return chosen;
            }
        }
        node.wake.changed(mark).await;
    }
}

/// Runs `future` to completion while executing the namesystem's outputs ([`Node::turn`]) and
/// timers. The role loop must await through this function, or no edits or responses would be sent.
pub(crate) async fn drive<E: Env, T>(node: &Rc<Node<E>>, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    // The timer outlives the turns, because an early wakeup is cheaper than setting it for each call.
    let mut timer_due = Tick::NEVER;
    let mut timer = pin!(node.env.sleep_until(timer_due));
    loop {
        let mark = node.wake.mark();
        node.turn();
        let now = node.env.now();
        if next_timer(node, now) <= now {
            fire_timers(node, now);
            node.turn();
        }
        let turn = pin!(async {
            // Work that is divided into steps kicks the loop after each one. Without a yield here,
            // the next step would follow at once, even if `future` itself has yielded.
            let is_kicked = node.wake.mark() != mark;
            let now = node.env.now();
            let due = if is_kicked {
                now
            } else {
                next_timer(node, now)
            };
            let woken = pin!(node.wake.changed(mark));
            if due <= now {
                return next_turn(&node.env, due, woken).await;
            }
            if due < timer_due {
                timer_due = due;
                timer.set(node.env.sleep_until(due));
            }
            if let Either::Right(_) = select(woken, timer.as_mut()).await {
                timer_due = Tick::NEVER;
            }
        });
        match select(future.as_mut(), turn).await {
            Either::Left((value, _)) => {
                node.turn();
                return value;
            }
            Either::Right(_) => {}
        }
    }
}

fn next_timer<E: Env>(node: &Rc<Node<E>>, now: Tick) -> Tick {
    let namesystem = node
        .namesystem
        .borrow()
        .as_ref()
        .and_then(|namesystem| next_timeout(node, namesystem));
    // Sleep for at most a minute, so that a clock jump or missed wakeup cannot stall the NameNode
    // forever.
    let latest = now.after_ms(60_000);
    namesystem.unwrap_or(latest).min(latest)
}

/// Returns the deadline of the namesystem's next timer. Its timers produce edits, so only DataNode
/// reports continue while edits are not allowed.
fn next_timeout<E: Env>(node: &Node<E>, namesystem: &Namesystem) -> Option<Tick> {
    if node.are_timers_held.get() {
        None
    } else if node.may_edit(namesystem) {
        namesystem.poll_timeout()
    } else {
        namesystem.has_datanode_report().then(Tick::default)
    }
}

fn fire_timers<E: Env>(node: &Rc<Node<E>>, now: Tick) {
    let wall_ms = node.env.wall_ms();
    if let Some(namesystem) = node.namesystem.borrow_mut().as_mut()
        && next_timeout(node, namesystem).is_some_and(|at| at <= now)
    {
        if node.may_edit(namesystem) {
            namesystem.handle_timeout_with(now, wall_ms, &|name| node.env.name_work(name));
        } else {
            namesystem.continue_datanode_report(now, wall_ms);
        }
        node.env.name_work("main");
        if !Planted::SpinOnDueTimer.is_on() {
            hold_timers(node);
        }
    }
}

/// Holds the timers until every task that is ready now has run. Yielding is not enough, because
/// the role loop is the shard's main future, which is polled again after every few tasks.
fn hold_timers<E: Env>(node: &Rc<Node<E>>) {
    node.are_timers_held.set(true);
    let held = Rc::clone(node);
    node.env.spawn("namenode timers", async move {
        held.are_timers_held.set(false);
        held.kick();
    });
}
