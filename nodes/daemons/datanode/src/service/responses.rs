//! Handles NameNode responses to the requests sent by [`crate::service::actors`].

use super::{ActorSlot, BlockPoolService, DISK_WAIT_MS, commands, epoch_record, sharing, trash};
use crate::error::{EXIT_REFUSED, EXIT_VOLUMES_FAILED, RunError};
use hadal_blockpool::{Actor, ClaimOutcome, Failure};
use hadal_env::Env;
use hadal_proto::datanode::{BlockKey, Claim, DigestRequest, Response, RolledBack};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallError;
use hadal_types::{Epoch, FormatVersion, HaState, NamespaceInfo, Planted, StorageUuid, Tick};
use std::rc::Rc;

/// The result of a call.
pub(crate) enum Outcome {
    Version(Result<Response, CallError>),
    Registered(Result<Response, CallError>),
    Heartbeat(Result<Response, CallError>),
    Incremental(Result<Response, CallError>),
    Report(StorageUuid, Result<(), CallError>),
    Digest(
        StorageUuid,
        Result<Option<DigestRequest>, CallError>,
        Option<Claim>,
    ),
    BadBlocks(Result<Response, CallError>),
    ErrorReport(Result<Response, CallError>),
    TransferFailed(Result<Response, CallError>),
    /// The call has already updated the queue of fingerprints.
    Fingerprints,
}

/// Handles a NameNode's response. If the NameNode rejected this DataNode, stops accepting commands
/// from that NameNode.
pub(crate) async fn handle_outcome<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    slot: &Rc<ActorSlot>,
    outcome: Outcome,
) {
    let was_refused = slot.actor.borrow().refusal().is_some();
    handle_response(service, slot, outcome).await;
    if let Some((reason, retry_at)) = slot.actor.borrow().refusal()
        && !was_refused
    {
        let name = &slot.peer.name;
        let wait_s = retry_at.ms_since(service.env.now()) / 1_000;
        tracing::error!("NameNode {name} rejected this DataNode; retrying in {wait_s} s: {reason}");
        service
            .offer_service
            .borrow_mut()
            .handle_actor_gone(slot.index);
    }
    let registered_epoch = service.registered_epoch();
    if service.last_served_in.replace(registered_epoch) != registered_epoch
        && registered_epoch > Epoch(0)
    {
        // The active NameNode has accepted this DataNode's registration. Another NameNode may have
        // rejected this DataNode earlier because a clone was using the same UUID. The active
        // NameNode decides which of the two is the real one, so retry the rejected registrations
        // now.
        let now = service.env.now();
        let slots = service.slots();
        for slot in slots.iter().filter(|slot| slot.foreign.borrow().is_none()) {
            slot.update(|actor| actor.retry_refused(now));
        }
    }
}

/// Waits for a write to the data directories, but lets a slow write finish in the background,
/// because the actor cannot send anything while waiting.
async fn write_briefly<E: Env>(
    service: &BlockPoolService<E>,
    write: impl Future<Output = ()> + 'static,
) {
    let timeout = service
        .env
        .sleep_until(service.env.now().after_ms(DISK_WAIT_MS));
    let (Ok(()) | Err(())) = service.first.detach_on(timeout, write).await;
}

/// Records the namespace's format version in the data directories. The recorded version never
/// decreases, even if a lagging standby reports an older one.
async fn record_format<E: Env>(service: &Rc<BlockPoolService<E>>, format: FormatVersion) {
    if service.format.get() >= Some(format) {
        return;
    }
    let Ok(store) = service.first.store() else {
        return;
    };
    // Update the field before writing the file. Other NameNodes report the same version at about
    // the same time, and two tasks must not write the file concurrently.
    let before = service.format.replace(Some(format));
    let known = service.common.activity.flushes().format.replace(format);
    if known.is_none() && format < FormatVersion::V8 {
        tracing::info!(
            "write buffers are off until the upgrade is finalized, so hflush waits for a disk write"
        );
    }
    let owner = Rc::clone(service);
    let write = async move {
        if let Err(error) = store.set_format(format).await {
            owner.format.set(before);
            tracing::error!("cannot record the namespace format version: {error}");
        }
    };
    write_briefly(service, write).await;
}

async fn handle_response<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    slot: &Rc<ActorSlot>,
    outcome: Outcome,
) {
    let now = service.env.now();
    if matches!(outcome, Outcome::Registered(_))
        && let Some(reason) = slot.foreign.borrow().as_deref()
    {
        // This NameNode belongs to a different cluster. Treat the registration as rejected
        // regardless of the response, because the volumes may not be open.
        return slot.actor.borrow_mut().handle_refused(now, reason);
    }
    match outcome {
        Outcome::Version(Ok(Response::Version {
            info,
            claim,
            software,
            rolled_back,
        })) => handle_version(service, slot, &info, &claim, &software, &rolled_back).await,
        Outcome::Registered(Ok(Response::Registered { info, keys, format })) => {
            handle_registered(service, slot, &info, &keys, format).await;
        }
        Outcome::Heartbeat(Ok(Response::Heartbeat {
            claim,
            commands,
            report_slot,
            keys,
            format,
            peers,
            early_gap_ms,
            awaited,
            shares,
            revocation,
        })) => {
            if let Some(shares) = shares {
                sharing::handle_shares(service, shares);
            }
            for block in awaited {
                service.common.awaited().insert(now, block);
            }
            // A standby that has just started knows only some of the DataNodes.
            if claim.state == HaState::Active && service.config.peer_check_interval_ms > 0 {
                service.common.links.handle_peers(now, peers);
            }
            if !Planted::ForgetNewKeys.is_on() {
                service.common.keys.learn(now, &keys);
            }
            record_format(service, format).await;
            // Apply the claim first, because a newly active NameNode may include commands in its
            // first heartbeat response.
            apply_claim(service, slot, &claim).await;
            if revocation > service.epoch_record.revocation.get() {
                let write = epoch_record::persist_revocation(Rc::clone(service), revocation);
                write_briefly(service, write).await;
            }
            if let Some(storage) = report_slot {
                service
                    .query_each_shard(move |shard| shard.repeat_damage(storage))
                    .await;
            }
            slot.actor.borrow_mut().set_early_gap(early_gap_ms);
            slot.actor.borrow_mut().handle_heartbeat(report_slot);
            commands::run_all(service, slot, commands);
        }
        Outcome::Incremental(Ok(Response::Reported {
            sequence,
            claim,
            commands,
        })) => {
            apply_claim(service, slot, &claim).await;
            slot.actor.borrow_mut().handle_incremental(sequence);
            commands::run_all(service, slot, commands);
        }
        Outcome::Digest(storage, Ok(ask), claim) => {
            if let Some(claim) = claim {
                apply_claim(service, slot, &claim).await;
            }
            let now = service.env.now();
            slot.actor.borrow_mut().handle_digest(now, storage, ask);
        }
        Outcome::Report(storage, Ok(())) => {
            slot.actor.borrow_mut().handle_report_done(now, storage)
        }
        Outcome::BadBlocks(result) => {
            handle_reported(
                slot,
                now,
                "bad block report",
                result,
                Actor::handle_bad_blocks,
            );
        }
        Outcome::ErrorReport(result) => {
            handle_reported(
                slot,
                now,
                "error report",
                result,
                Actor::handle_error_report,
            );
        }
        Outcome::TransferFailed(result) => {
            handle_reported(
                slot,
                now,
                "transfer failure report",
                result,
                Actor::handle_transfer_failed,
            );
        }
        Outcome::Fingerprints => {}
        Outcome::Version(result) => {
            let error = result.err();
            log_failure(slot, "version request", error.as_ref());
            match error.as_ref().and_then(CallError::fault) {
                Some(fault) if is_refusal(fault) => {
                    let reason = fault.message.clone();
                    slot.actor.borrow_mut().handle_refused(now, reason);
                }
                _ => slot.actor.borrow_mut().handle_version_failed(now),
            }
        }
        Outcome::Registered(result) => {
            let error = result.err();
            log_failure(slot, "registration", error.as_ref());
            match error.as_ref().and_then(CallError::fault) {
                // The NameNode's message assumes that this DataNode is the older one.
                Some(fault) if fault.class == FaultClass::IncorrectVersion => {
                    let mut fault = fault.clone();
                    fault.message +=
                        ", or convert an older namespace with `hadal namenode -upgrade`";
                    slot.actor.borrow_mut().handle_fault(now, &fault);
                }
                Some(fault) => slot.actor.borrow_mut().handle_fault(now, fault),
                None => slot.actor.borrow_mut().handle_register_failed(now),
            }
        }
        Outcome::Heartbeat(result) | Outcome::Incremental(result) => {
            call_failed(slot, "report", now, result.err());
        }
        Outcome::Report(storage, Err(error)) | Outcome::Digest(storage, Err(error), _) => {
            let fault = error.fault().cloned();
            // Waiting for a report slot is routine.
            if fault.as_ref().is_none_or(|it| it.class != FaultClass::Busy) {
                log_failure(slot, "block report", Some(&error));
            }
            slot.actor
                .borrow_mut()
                .handle_report_failed(now, storage, fault.as_ref());
        }
    }
}

/// Handles a NameNode's version response. The DataNode opens its volumes the first time a NameNode
/// in this cluster responds.
async fn handle_version<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    slot: &ActorSlot,
    info: &NamespaceInfo,
    claim: &Claim,
    software: &str,
    rolled_back: &[RolledBack],
) {
    let identity_check = service.offer_service.borrow_mut().handle_info(info);
    if let Err(error) = identity_check {
        let reason = format!("{error}; {}", service.identity_remedy(info));
        slot.foreign.replace(Some(reason));
        // Either side may be misconfigured, so keep running and retry. Register anyway, so that the
        // NameNode rejects the registration and shows the mismatch to the operator.
        let now = service.env.now();
        slot.actor.borrow_mut().handle_version(now);
        return;
    }
    slot.foreign.replace(None);
    // Start tracking token use before the volumes are opened. No replica can be created until then,
    // so this DataNode will see every use of a token that is signed from now on.
    service.common.keys.learn(service.env.now(), &[]);
    let was_open = service.first.is_open();
    match service.open_store(info).await {
        Ok(()) if service.first.is_open() => {
            trash::restore_from_trash(service, rolled_back).await;
            if !was_open {
                service.each_actor(|actor, now| actor.resume_handshake(now));
            }
            let now = service.env.now();
            slot.actor.borrow_mut().handle_version(now);
            apply_claim(service, slot, claim).await;
            tracing::info!(
                "NameNode {} is running version {software} with namespace ID {}",
                slot.peer.name,
                info.namespace_id
            );
        }
        // Another actor is opening the volumes. Try again later.
        Ok(()) => {
            let now = service.env.now();
            slot.actor.borrow_mut().defer_handshake(now);
        }
        Err(error) => {
            let code = match &error {
                RunError::VolumesFailed { .. } => EXIT_VOLUMES_FAILED,
                _ => EXIT_REFUSED,
            };
            service.env.stop(code, &error.to_string());
        }
    }
}

/// Handles a successful registration.
async fn handle_registered<E: Env>(
    service: &Rc<BlockPoolService<E>>,
    slot: &ActorSlot,
    info: &NamespaceInfo,
    keys: &[BlockKey],
    format: FormatVersion,
) {
    let now = service.env.now();
    // Check again, because the process at this address may have changed since the version request.
    let identity_check = service.offer_service.borrow_mut().handle_info(info);
    if let Err(error) = identity_check {
        let reason = format!("{error}; {}", service.identity_remedy(info));
        slot.actor.borrow_mut().handle_refused(now, reason);
        return;
    }
    if service.config.block_tokens && keys.is_empty() {
        tracing::error!(
            "NameNode {} does not sign block tokens, but this DataNode requires them from every client: set cluster.block_tokens to the same value on all hosts",
            slot.peer.name
        );
    }
    service.common.keys.learn(now, keys);
    record_format(service, format).await;
    service.env.notify_ready();
    slot.actor.borrow_mut().handle_registered(now);
    tracing::info!("registered with NameNode {}", slot.peer.name);
}

/// Returns whether the fault will recur until an operator intervenes.
fn is_refusal(fault: &Fault) -> bool {
    matches!(
        fault.class,
        FaultClass::IncorrectVersion | FaultClass::IdentityMismatch | FaultClass::Forbidden
    )
}

/// Calls `handle` to notify the actor whether a report was delivered, and logs any failure.
fn handle_reported(
    slot: &ActorSlot,
    now: Tick,
    call_name: &str,
    result: Result<Response, CallError>,
    handle: impl FnOnce(&mut Actor, Tick, Option<&Failure<'_>>),
) {
    let error = result.err();
    if error.is_some() {
        log_failure(slot, call_name, error.as_ref());
    }
    let failure = error.as_ref().map(failure_of);
    handle(&mut slot.actor.borrow_mut(), now, failure.as_ref());
}

fn failure_of(error: &CallError) -> Failure<'_> {
    match error {
        CallError::Fault(fault) => Failure::Fault(fault),
        CallError::Net(_) | CallError::BadResponse(_) => Failure::Lost,
    }
}

fn call_failed(slot: &ActorSlot, call_name: &str, now: Tick, error: Option<CallError>) {
    log_failure(slot, call_name, error.as_ref());
    let fault = match error {
        Some(CallError::Fault(fault)) => fault,
        _ => Fault::new(FaultClass::Retry, "the connection was lost"),
    };
    slot.actor.borrow_mut().handle_fault(now, &fault);
}

fn log_failure(slot: &ActorSlot, call_name: &str, error: Option<&CallError>) {
    let name = &slot.peer.name;
    match error {
        // A NameNode that is still starting asks for a retry, which is routine.
        Some(error @ CallError::Fault(fault)) if fault.class == FaultClass::Retry => {
            tracing::info!("{call_name} to NameNode {name} will be retried: {error}");
        }
        Some(error) => tracing::warn!("{call_name} to NameNode {name} failed: {error}"),
        None => tracing::warn!("{call_name} to NameNode {name} received an unexpected response"),
    }
}

/// Applies a NameNode's claim to be active. A newly acknowledged epoch is persisted before any
/// command from that epoch runs. If the epoch were not persisted, a restarted DataNode could accept
/// commands from the deposed NameNode and delete replicas that the new active relies on.
async fn apply_claim<E: Env>(service: &Rc<BlockPoolService<E>>, slot: &ActorSlot, claim: &Claim) {
    let outcome = service
        .offer_service
        .borrow_mut()
        .handle_claim(slot.index, claim);
    let name = &slot.peer.name;
    match outcome {
        ClaimOutcome::Unchanged => {}
        ClaimOutcome::Acknowledged { taken_over: false } => {
            tracing::info!(
                "acknowledging {name} as active in epoch {} at txid {}",
                claim.epoch,
                claim.txid
            );
        }
        ClaimOutcome::Acknowledged { taken_over: true } => {
            tracing::warn!(
                "acknowledging {name}, which is taking over as active in epoch {} at txid {}",
                claim.epoch,
                claim.txid
            );
        }
        ClaimOutcome::Ignored => {
            tracing::warn!(
                "ignoring {name}, which claims to be active in epoch {} at txid {}: a newer claim exists",
                claim.epoch,
                claim.txid
            );
        }
        ClaimOutcome::Lost => tracing::warn!("{name} is no longer active"),
    }
    let Some(epoch) = service.offer_service.borrow().poll_persist() else {
        return;
    };
    write_briefly(service, epoch_record::persist(Rc::clone(service), epoch)).await;
}
