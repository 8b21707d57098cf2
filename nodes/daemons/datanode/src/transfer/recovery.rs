//! Block recovery, both as the primary DataNode that coordinates it and as a participant.
//! `hadal_blockpool::recovery` decides which replicas participate and what the block's final length
//! is.

use super::kept_stamp::call_active;
use super::truncate_copy::init_copy;
use crate::error::fault_of;
use crate::shard::Shard;
use crate::shard::copy_up::copy_up;
use futures_util::future::{join_all, select};
use hadal_blockpool::PipelineError;
use hadal_blockpool::recovery::{
    LocationResponse, Participant, RecoveryError, conclude, locations, plan,
};
use hadal_env::{Env, Expect};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::{self, ChangeKind, RecoveryWork};
use hadal_proto::transfer::{
    DamagedRange, ON_LOST_DISK, ReplicaDamage, ReplicaInfo, Request, Response, STARTING,
    TransferProtocol,
};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallClient;
use hadal_types::{
    Block, BlockId, BlockPoolId, GenerationStamp, Planted, Role, StorageUuid, TxId, shard_of,
};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use store_replica::StoreError;

/// How long to wait for a location that is starting. A silent one takes about as long to give up on.
const STARTUP_WAIT_MS: u64 = 3_000;
const STARTUP_POLL_MS: u64 = 100;

/// Handles the RECOVERBLOCK command by coordinating the block's recovery in a separate task.
pub(crate) fn recover<E: Env>(shard: &Rc<Shard<E>>, work: RecoveryWork) {
    let mut next = shard.recoveries.borrow_mut().admit(work);
    if next.is_none() {
        return;
    }
    let primary = Rc::clone(shard);
    shard.env.spawn("datanode recovery", async move {
        while let Some(work) = next {
            coordinate_recovery(&primary, &work).await;
            next = primary.recoveries.borrow_mut().finish();
        }
    });
}

async fn coordinate_recovery<E: Env>(shard: &Rc<Shard<E>>, work: &RecoveryWork) {
    let (block, recovery_id, locations) = (work.block, work.recovery_id, locations(work));
    let queries = locations
        .iter()
        .map(|location| query_location(shard, work, *location));
    let responses = join_all(queries).await;
    match synchronize(shard, work, &responses).await {
        // The NameNode rejects the result unless this is the latest recovery that it has started.
        Ok((length, commit)) => match call_active(shard, commit).await {
            Ok(_) => {
                shard.env.count_event("block recoveries");
                tracing::info!(
                    "recovered {block} with length {length} and generation stamp {recovery_id}"
                );
            }
            Err(PipelineError { fault, .. }) => {
                tracing::warn!("recovery {recovery_id} of {block} was not committed: {fault}");
            }
        },
        Err(error @ RecoveryError::Preempted { .. }) => tracing::info!("{error}"),
        Err(error) => {
            tracing::warn!("{error}");
            let answers = locations.iter().zip(&responses);
            let lost = answers.filter(|it| matches!(it.1, LocationResponse::OnLostDisk(_)));
            let report = datanode::Request::RecoveryFailed {
                block: block.id,
                recovery_id,
                lost_disks: lost.map(|((target, _), _)| target.datanode).collect(),
            };
            // Without the report, the NameNode tries again after a timeout.
            if work.pipeline.is_some() {
                drop(with_timeout(shard, shard.notices.call_active(report)).await);
            }
        }
    }
}

/// Makes the replicas identical. Returns their length, and the request that commits them.
async fn synchronize<E: Env>(
    shard: &Rc<Shard<E>>,
    work: &RecoveryWork,
    responses: &[LocationResponse],
) -> Result<(u64, datanode::Request), RecoveryError> {
    let (locations, plan) = (locations(work), plan(work, responses)?);
    // All patches come first, because an updated replica can no longer be their source.
    let patches = plan
        .participants
        .iter()
        .map(|it| patch_location(shard, work, it));
    let patched = plan.participants.iter().zip(join_all(patches).await);
    let updates = patched.map(async |(participant, patched)| {
        patched.map_err(|fault| fault.message)?;
        update_location(shard, work, locations[participant.location], participant).await
    });
    let results = join_all(updates).await;
    for (participant, result) in plan.participants.iter().zip(&results) {
        if let Err(reason) = result {
            let name = &locations[participant.location].0.name;
            tracing::warn!("recovery of {}: {name}: {reason}", work.block);
        }
    }
    let done = conclude(work, &plan, &results)?;
    let commit = datanode::Request::CommitBlockSynchronization {
        block: work.block.id,
        recovery_id: work.recovery_id,
        length: done.length,
        nodes: done.nodes,
        delete: done.delete,
        members: done.members,
        rotted_bytes: plan.rotted_bytes,
    };
    Ok((done.length, commit))
}

/// Returns the result of `call`, or `None` after the stream timeout. An unresponsive DataNode must
/// not stall the recovery.
async fn with_timeout<E: Env, T>(shard: &Rc<Shard<E>>, call: impl Future<Output = T>) -> Option<T> {
    shard.within(shard.config.stream_timeout_ms, call).await
}

/// Makes a single call to another DataNode. A busy DataNode gets the whole stream timeout, but the
/// call fails within seconds if the DataNode does not even answer probes. This gives up sooner than a
/// pipeline does, because a mistake costs only a copy, and other recoveries are waiting.
pub(super) async fn call<E: Env>(
    shard: &Rc<Shard<E>>,
    target: &ReplicaTarget,
    id: BlockId,
    request: &Request,
) -> Result<Response, Fault> {
    let retry_fault = |reason: String| Fault::new(FaultClass::Retry, reason);
    let address = target
        .address_for(id)
        .ok_or_else(|| retry_fault(format!("malformed address {}", target.address)))?;
    let expect = Expect::node(Role::Datanode, target.name.clone());
    let exchange = async {
        let conn = shard
            .peers
            .connect(address, &expect)
            .await
            .map_err(|error| retry_fault(error.to_string()))?;
        let response = CallClient::<TransferProtocol>::call_once(&conn, request).await;
        if response.is_ok() {
            shard.liveness.note_response(&address.into());
        }
        response.map_err(|error| match error.fault() {
            Some(fault) => fault.clone(),
            // A pooled connection breaks like this if the peer has restarted since its last use.
            None => retry_fault(error.to_string()).with_value(STARTING),
        })
    };
    let silence = async {
        Box::pin(shard.liveness.first_miss(&address.into())).await;
        let now = shard.env.now();
        shard.silent_peers.borrow_mut().insert(now, target.datanode);
        Err(retry_fault("the DataNode is not responding".into()))
    };
    let (response, silence) = (pin!(exchange), pin!(silence));
    match with_timeout(shard, select(response, silence)).await {
        Some(first) => first.factor_first().0,
        None => Err(retry_fault("timed out waiting for a response".into())),
    }
}

/// Like [`call`], but gives a DataNode that is starting a few seconds. DataNodes often restart
/// together, and the first one to be ready must not close files without the others' copies.
async fn call_once_started<E: Env>(
    shard: &Rc<Shard<E>>,
    target: &ReplicaTarget,
    id: BlockId,
    request: &Request,
) -> Result<Response, Fault> {
    let env = &shard.env;
    let is_starting = |it: &Fault| (it.class, it.value) == (FaultClass::Retry, STARTING);
    let deadline = env.now().after_ms(STARTUP_WAIT_MS);
    loop {
        match call(shard, target, id, request).await {
            Err(fault) if is_starting(&fault) && env.now() < deadline => {
                env.sleep_until(env.now().after_ms(STARTUP_POLL_MS)).await;
            }
            outcome => return outcome,
        }
    }
}

pub(super) fn pool_of<E: Env>(shard: &Rc<Shard<E>>) -> BlockPoolId {
    shard.identity().map(|it| it.pool).unwrap_or_default()
}

/// Returns whether the replica on `target` belongs to this shard. An internal block may belong to a
/// different shard than its group, and that shard is called like any other DataNode.
pub(super) fn is_local<E: Env>(shard: &Rc<Shard<E>>, target: &ReplicaTarget, id: BlockId) -> bool {
    let identity = shard.identity();
    identity.is_ok_and(|it| it.datanode == target.datanode)
        && shard_of(id, shard.config.shards) == shard.index
}

async fn query_location<E: Env>(
    shard: &Rc<Shard<E>>,
    work: &RecoveryWork,
    (target, block): (&ReplicaTarget, Block),
) -> LocationResponse {
    let (recovery_id, source) = (work.recovery_id, work.source);
    // A damaged member of a group is rebuilt from the others instead.
    let accepts_damage = work.group.is_none();
    let expects_all_disks = work.with_all_disks.contains(&target.datanode);
    let result = if is_local(shard, target, block.id) {
        let rules = (accepts_damage, expects_all_disks);
        // Stopping the local writer can hang on a bad disk, which must not delay recovery on the
        // other DataNodes.
        let init = init_replica(shard, block, recovery_id, source, rules);
        let timed_out = || Err(Fault::new(FaultClass::Retry, "the disk is not responding"));
        with_timeout(shard, init).await.unwrap_or_else(timed_out)
    } else {
        let request = Request::InitReplicaRecovery {
            pool: pool_of(shard),
            block,
            recovery_id,
            source,
            accepts_damage,
            expects_all_disks,
        };
        match call_once_started(shard, target, block.id, &request).await {
            Ok(Response::ReplicaInfo { info }) => Ok(info),
            Ok(other) => Err(unexpected(&other)),
            Err(fault) => Err(fault),
        }
    };
    match result {
        Ok(Some(info)) => LocationResponse::Replica(info),
        Ok(None) => LocationResponse::Absent,
        Err(fault) if fault.class == FaultClass::RecoveryInProgress => LocationResponse::Preempted,
        Err(fault) if (fault.class, fault.value) == (FaultClass::DiskFailed, ON_LOST_DISK) => {
            LocationResponse::OnLostDisk(fault.message)
        }
        // None of these shows that the replica is useless. A disk may just be full, for example.
        Err(fault)
            if matches!(
                fault.class,
                FaultClass::Retry
                    | FaultClass::WrongShard
                    | FaultClass::Busy
                    | FaultClass::DiskFailed
            ) =>
        {
            LocationResponse::Silent(fault.message)
        }
        Err(fault) => LocationResponse::Failed(fault.message),
    }
}

pub(super) fn unexpected(response: &Response) -> Fault {
    let message = format!("unexpected response: {}", response.name());
    Fault::new(FaultClass::BadRequest, message)
}

async fn patch_location<E: Env>(
    shard: &Rc<Shard<E>>,
    work: &RecoveryWork,
    participant: &Participant,
) -> Result<(), Fault> {
    let (id, recovery_id) = (work.block.id, work.recovery_id);
    for patch in &participant.patches {
        let request = Request::PatchReplica {
            pool: pool_of(shard),
            id,
            recovery_id,
            source: work.locations[patch.source].clone(),
            start: patch.range.start,
            end: patch.range.end,
        };
        call(shard, &work.locations[participant.location], id, &request).await?;
    }
    for extension in &participant.extensions {
        let request = Request::ExtendReplica {
            pool: pool_of(shard),
            id,
            recovery_id,
            source: work.locations[extension.source].clone(),
            start: extension.range.start,
            end: extension.range.end,
        };
        call(shard, &work.locations[participant.location], id, &request).await?;
    }
    Ok(())
}

async fn update_location<E: Env>(
    shard: &Rc<Shard<E>>,
    work: &RecoveryWork,
    (target, block): (&ReplicaTarget, Block),
    participant: &Participant,
) -> Result<StorageUuid, String> {
    let new_length = participant.new_length;
    let block = Block {
        length: participant.old_length,
        ..block
    };
    if is_local(shard, target, block.id) {
        return update_replica(shard, block, work.recovery_id, new_length, work.upgrade)
            .await
            .map_err(|fault| fault.message);
    }
    let request = Request::UpdateReplica {
        pool: pool_of(shard),
        block,
        recovery_id: work.recovery_id,
        new_length,
        upgrade: work.upgrade,
    };
    match call(shard, target, block.id, &request).await {
        Ok(Response::Updated { storage }) => Ok(storage),
        Ok(other) => Err(unexpected(&other).message),
        Err(fault) => Err(fault.message),
    }
}

/// Runs InitReplicaRecovery on this node.
pub(crate) async fn init_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    recovery_id: GenerationStamp,
    source: Option<Block>,
    (accepts_damage, expects_all_disks): (bool, bool),
) -> Result<Option<ReplicaInfo>, Fault> {
    if let Some(source) = source {
        return init_copy(shard, block, source, recovery_id).await.map(Some);
    }
    let found = freeze_replica(shard, block, recovery_id, accepts_damage).await?;
    // The NameNode learns of the disk from a heartbeat, and decides whether its next attempt waits.
    if found.is_none()
        && expects_all_disks
        && !shard.common.has_all_disks.load(Relaxed)
        && !Planted::OverlookRemovedVolume.is_on()
    {
        let message = format!("{block} may be on a disk that the NameNode has yet to miss");
        return Err(Fault::new(FaultClass::Retry, message));
    }
    Ok(found)
}

/// Stops the writer so that the replica can no longer change, and returns the replica's state from
/// before the recovery, or `None` if there is no replica.
pub(crate) async fn freeze_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    recovery_id: GenerationStamp,
    accepts_damage: bool,
) -> Result<Option<ReplicaInfo>, Fault> {
    let store = shard.store()?;
    let owner = Rc::clone(shard);
    let init = async move {
        copy_up(&owner, block.id).await?;
        let is_loading = owner.common.loading_volumes.get() > 0;
        let (id, stamp) = (block.id, block.generation_stamp);
        let found = if accepts_damage {
            store.init_salvage(id, stamp, recovery_id).await
        } else {
            let found = store.init_recovery(id, stamp, recovery_id).await;
            found.map(|it| it.zip(Some(Vec::new())))
        };
        let found = found.map_err(|error| match error {
            StoreError::OnFailedVolume { .. } => {
                Fault::new(FaultClass::DiskFailed, error.to_string()).with_value(ON_LOST_DISK)
            }
            _ => fault_of(&error),
        });
        let Some((found, damage)) = found? else {
            if is_loading && !Planted::DenyUnloadedReplicas.is_on() {
                let message = format!("{block} may be on a volume that has not been loaded yet");
                return Err(Fault::new(FaultClass::Retry, message));
            }
            return Ok(None);
        };
        // Another shard may have just marked the volume as failed, but the replica may still exist.
        let gone = || Fault::new(FaultClass::Retry, format!("{block} is no longer available"));
        let replica = store.get(id).ok_or_else(gone)?;
        if let Some(first) = damage.first() {
            let (storage, offset) = (replica.storage, first.range.start);
            tracing::warn!(
                "the replica of {} in {storage} is damaged at byte {offset}",
                found.block
            );
        }
        let ranges = damage.iter().map(|it| DamagedRange {
            start: it.range.start,
            end: it.range.end,
            is_rot: it.is_rot,
        });
        Ok(Some(ReplicaInfo {
            block: found.block,
            state: found.original_state,
            storage: replica.storage,
            has_all_flushes: found.has_all_flushes,
            damage: (!damage.is_empty()).then(|| ReplicaDamage {
                bytes_per_checksum: replica.bytes_per_checksum,
                ranges: ranges.collect(),
            }),
        }))
    };
    shard.disk_of(block.id).run(init).await?
}

/// Runs UpdateReplica on this node. Finalizes the replica with the new length and with the recovery
/// ID as its generation stamp, then reports it. `block.length` is the length that [`init_replica`]
/// returned, and must still be current. If the replica is truncated while `upgrade` is in progress,
/// a copy of the original is saved in the trash.
pub(crate) async fn update_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    recovery_id: GenerationStamp,
    new_length: u64,
    upgrade: Option<TxId>,
) -> Result<StorageUuid, Fault> {
    let update = finalize_recovered(Rc::clone(shard), block, recovery_id, new_length, upgrade);
    shard.disk_of(block.id).run(update).await?
}

async fn finalize_recovered<E: Env>(
    shard: Rc<Shard<E>>,
    block: Block,
    recovery_id: GenerationStamp,
    new_length: u64,
    upgrade: Option<TxId>,
) -> Result<StorageUuid, Fault> {
    let store = shard.store()?;
    if let Some(upgrade) = upgrade.filter(|_| new_length < block.length) {
        store
            .copy_to_trash(block.id, upgrade)
            .await
            .map_err(|error| fault_of(&error))?;
    }
    let may_be_damaged = store.is_being_salvaged(block.id);
    let done = store
        .update_recovered(block.id, recovery_id, block.length, new_length)
        .await
        .map_err(|error| fault_of(&error))?;
    if may_be_damaged {
        shard.check_replica(block.id).await;
    }
    let storage = store
        .get(block.id)
        .map(|info| info.storage)
        .unwrap_or_default();
    shard
        .report_change(storage, done, ChangeKind::Received)
        .await;
    Ok(storage)
}
