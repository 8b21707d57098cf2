//! Block recovery, both as the primary DataNode that coordinates it and as a participant.
//! `hadal_blockpool::recovery` decides which replicas participate and what the block's final length
//! is.

use super::truncate_copy::init_copy;
use crate::error::fault_of;
use crate::shard::Shard;
use crate::shard::copy_up::copy_up;
use futures_util::future::join_all;
use hadal_blockpool::recovery::{
    LocationResponse, Participant, RecoveryError, conclude, locations, plan,
};
use hadal_env::{Env, Expect};
use hadal_proto::client::ReplicaTarget;
use hadal_proto::datanode::{self, ChangeKind, RecoveryWork};
use hadal_proto::transfer::{ReplicaInfo, Request, Response, TransferProtocol};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallClient;
use hadal_types::{
    Block, BlockId, BlockPoolId, GenerationStamp, Planted, Role, StorageUuid, TxId, shard_of,
};
use std::rc::Rc;

/// The maximum number of recoveries that this node coordinates at once. Additional commands are
/// ignored, and the NameNode reissues them.
const RECOVERIES_MAX: u32 = 64;

/// Handles the RECOVERBLOCK command by coordinating the block's recovery in a separate task.
pub(crate) fn recover<E: Env>(shard: &Rc<Shard<E>>, work: RecoveryWork) {
    let Some(guard) = shard.common.recoveries.try_increment(RECOVERIES_MAX) else {
        tracing::warn!(
            "not recovering {} now: {RECOVERIES_MAX} recoveries are already running",
            work.block
        );
        return;
    };
    let primary = Rc::clone(shard);
    shard.env.spawn("datanode recovery", async move {
        match coordinate_recovery(&primary, &work).await {
            Ok(()) => primary.env.count_event("block recoveries"),
            Err(Failure::Recovery(error @ RecoveryError::Preempted { .. })) => {
                tracing::info!("{error}");
            }
            Err(Failure::Recovery(error)) => tracing::warn!("{error}"),
            Err(Failure::Commit(reason)) => tracing::warn!(
                "recovery {} of {} was not committed: {reason}",
                work.recovery_id,
                work.block
            ),
        }
        drop(guard);
    });
}

enum Failure {
    Recovery(RecoveryError),
    Commit(String),
}

async fn coordinate_recovery<E: Env>(
    shard: &Rc<Shard<E>>,
    work: &RecoveryWork,
) -> Result<(), Failure> {
    let locations = locations(work);
    let queries = locations
        .iter()
        .map(|location| query_location(shard, work, *location));
    let responses = join_all(queries).await;
    let plan = plan(work, &responses).map_err(Failure::Recovery)?;
    let updates = plan
        .participants
        .iter()
        .map(|it| update_location(shard, work, locations[it.location], *it));
    let results = join_all(updates).await;
    for (participant, result) in plan.participants.iter().zip(&results) {
        if let Err(reason) = result {
            let name = &locations[participant.location].0.name;
            tracing::warn!("recovery of {}: {name}: {reason}", work.block);
        }
    }
    let done = conclude(work, &plan, &results).map_err(Failure::Recovery)?;
    let commit = datanode::Request::CommitBlockSynchronization {
        block: work.block.id,
        recovery_id: work.recovery_id,
        length: done.length,
        nodes: done.nodes,
        delete: done.delete,
        members: done.members,
    };
    commit_to_active(shard, commit)
        .await
        .map_err(Failure::Commit)?;
    tracing::info!(
        "recovered {} with length {} and generation stamp {}",
        work.block,
        done.length,
        work.recovery_id
    );
    Ok(())
}

/// Reports the result to the currently active NameNode, which may not be the one that requested the
/// recovery. The NameNode rejects the result if it has since started another recovery.
async fn commit_to_active<E: Env>(
    shard: &Rc<Shard<E>>,
    commit: datanode::Request,
) -> Result<(), String> {
    match with_timeout(shard, shard.notices.call_active(commit)).await {
        Some(response) => response.map(drop).map_err(|fault| fault.to_string()),
        None => Err("the NameNode is not responding".into()),
    }
}

/// Returns the result of `call`, or `None` after the stream timeout. An unresponsive DataNode must
/// not stall the recovery.
async fn with_timeout<E: Env, T>(shard: &Rc<Shard<E>>, call: impl Future<Output = T>) -> Option<T> {
    shard.within(shard.config.stream_timeout_ms, call).await
}

/// Makes a single call to another DataNode.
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
        response.map_err(|error| match error.fault() {
            Some(fault) => fault.clone(),
            None => retry_fault(error.to_string()),
        })
    };
    with_timeout(shard, exchange)
        .await
        .unwrap_or_else(|| Err(retry_fault("timed out waiting for a response".into())))
}

fn pool_of<E: Env>(shard: &Rc<Shard<E>>) -> BlockPoolId {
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
    let result = if is_local(shard, target, block.id) {
        // Stopping the local writer can hang on a bad disk, which must not delay recovery on the
        // other DataNodes.
        with_timeout(shard, init_replica(shard, block, recovery_id, source))
            .await
            .unwrap_or_else(|| Err(Fault::new(FaultClass::Retry, "the disk is not responding")))
    } else {
        let request = Request::InitReplicaRecovery {
            pool: pool_of(shard),
            block,
            recovery_id,
            source,
        };
        match call(shard, target, block.id, &request).await {
            Ok(Response::ReplicaInfo { info }) => Ok(info),
            Ok(other) => Err(Fault::new(
                FaultClass::BadRequest,
                format!("unexpected response: {}", other.name()),
            )),
            Err(fault) => Err(fault),
        }
    };
    match result {
        Ok(Some(info)) => LocationResponse::Replica(info),
        Ok(None) => LocationResponse::Absent,
        Err(fault) if fault.class == FaultClass::RecoveryInProgress => LocationResponse::Preempted,
        Err(fault) if matches!(fault.class, FaultClass::Retry | FaultClass::WrongShard) => {
            LocationResponse::Silent(fault.message)
        }
        Err(fault) => LocationResponse::Failed(fault.message),
    }
}

async fn update_location<E: Env>(
    shard: &Rc<Shard<E>>,
    work: &RecoveryWork,
    (target, block): (&ReplicaTarget, Block),
    participant: Participant,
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
        Ok(other) => Err(format!("unexpected response: {}", other.name())),
        Err(fault) => Err(fault.message),
    }
}

/// Runs InitReplicaRecovery on this node.
pub(crate) async fn init_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    recovery_id: GenerationStamp,
    source: Option<Block>,
) -> Result<Option<ReplicaInfo>, Fault> {
    match source {
        Some(source) => init_copy(shard, block, source, recovery_id).await.map(Some),
        None => freeze_replica(shard, block, recovery_id).await,
    }
}

/// Stops the writer so that the replica can no longer change, and returns the replica's state from
/// before the recovery, or `None` if there is no replica.
pub(crate) async fn freeze_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    block: Block,
    recovery_id: GenerationStamp,
) -> Result<Option<ReplicaInfo>, Fault> {
    let store = shard.store()?;
    let owner = Rc::clone(shard);
    let init = async move {
        copy_up(&owner, block.id).await?;
        let _paused = owner
            .within(owner.work_timeout_ms(), owner.backlogs.drain(block.id))
            .await;
        let is_loading = owner.common.loading_volumes.get() > 0;
        let found = store.init_recovery(block.id, block.generation_stamp, recovery_id);
        let Some(found) = found.await.map_err(|error| fault_of(&error))? else {
            if is_loading && !Planted::DenyUnloadedReplicas.is_on() {
                let message = format!("{block} may be on a volume that has not been loaded yet");
                return Err(Fault::new(FaultClass::Retry, message));
            }
            return Ok(None);
        };
        // Another shard may have just marked the volume as failed, but the replica may still exist.
        let gone = || Fault::new(FaultClass::Retry, format!("{block} is no longer available"));
        Ok(Some(ReplicaInfo {
            block: found.block,
            state: found.original_state,
            storage: store.get(block.id).ok_or_else(gone)?.storage,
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
    let done = store
        .update_recovered(block.id, recovery_id, block.length, new_length)
        .await
        .map_err(|error| fault_of(&error))?;
    let storage = store
        .get(block.id)
        .map(|info| info.storage)
        .unwrap_or_default();
    shard
        .report_change(storage, done, ChangeKind::Received)
        .await;
    Ok(storage)
}
