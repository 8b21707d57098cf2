//! Handles transfer protocol calls: length and checksum requests from readers, transfer commands,
//! and block recovery.

use super::admission::open_for_rebuild;
use super::block_checksum::block_checksum;
use super::group::converted_length;
use super::group_checksum::group_checksum;
use super::reopening::{finalized_stamp, require_writable};
use super::{copy, patches, recovery};
use crate::common::streams::Owner;
use crate::common::tokens::{check_pipeline, check_read_limit, require_datanode, require_operator};
use crate::error::fault_of;
use crate::shard::Shard;
use crate::shard::notice::Notice;
use crate::shard::pools::Pools;
use hadal_env::{Conn, DiskHealth, Env};
use hadal_proto::client::BlockToken;
use hadal_proto::transfer::{Request, Response, TransferProtocol, WriteStage};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::CallRequests;
use hadal_token::Access;
use hadal_types::{Block, BlockPoolId, Principal, Role};
use std::net::IpAddr;
use std::rc::Rc;

pub(crate) async fn serve_transfer<E: Env, C: Conn>(
    pools: Pools<E>,
    caller: Principal,
    host: Option<IpAddr>,
    mut requests: CallRequests<TransferProtocol, C>,
) {
    let caller = Rc::new(caller);
    while let Some((request, responder)) = requests.next().await {
        let shard = request.pool().map_or(pools.first(), |pool| pools.of(pool));
        let (shard, caller) = (Rc::clone(shard), Rc::clone(&caller));
        let env = shard.env.clone();
        env.spawn("datanode call", async move {
            responder.answer(transfer(&shard, &caller, host, request).await)
        });
    }
}

/// Rejects a request if the block is not served here or the caller's token does not grant access to
/// it.
pub(crate) async fn check<E: Env>(
    shard: &Shard<E>,
    caller: &Principal,
    pool: &BlockPoolId,
    block: Block,
    token: &BlockToken,
    access: Access,
) -> Result<(), Fault> {
    shard.check_block(pool, block.id)?;
    shard.check_token(caller, token, block.id, access).await
}

pub(crate) fn visible_length<E: Env>(shard: &Shard<E>, block: Block) -> Result<u64, Fault> {
    let store = shard.store()?;
    let has_unloaded_volume = shard.common.unloaded_volumes.get() > 0;
    let length = store.visible_length(block.id, block.generation_stamp);
    length.map_err(|error| {
        let fault = fault_of(&error);
        let has_failed_volume = || {
            has_unloaded_volume
                || store.is_on_failed_volume(block.id)
                || store.volumes().iter().any(|volume| volume.failed.is_some())
        };
        if fault.class == FaultClass::NotFound && has_failed_volume() {
            // Do not return `NotFound`: if no node in the pipeline has the block, the reader
            // assumes that the block is empty.
            let message = format!(
                "{}: it may have been on a failed or hung volume",
                fault.message
            );
            return Fault::new(FaultClass::DiskFailed, message);
        }
        fault
    })
}

/// Sends a notice to the service on the first shard and waits for the reply.
pub(crate) async fn call_service<E: Env, T>(
    shard: &Shard<E>,
    notice: impl FnOnce(async_channel::Sender<Result<T, Fault>>) -> Notice,
) -> Result<T, Fault> {
    let (tx, rx) = async_channel::bounded(1);
    shard.notices.send(notice(tx));
    let shutting_down = |_| Fault::new(FaultClass::Retry, "this DataNode is shutting down");
    rx.recv().await.map_err(shutting_down)?
}

/// Checks that the token allows reading the whole replica, as a file descriptor does, even once the
/// replica has grown.
pub(crate) async fn check_short_circuit<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    pool: &BlockPoolId,
    block: Block,
    token: &BlockToken,
) -> Result<(), Fault> {
    check(shard, caller, pool, block, token, Access::Read).await?;
    if hadal_token::is_for_snapshot(token) {
        let message = format!("{block} was opened through a snapshot: read it over the network");
        return Err(Fault::new(FaultClass::Forbidden, message));
    }
    match shard.store()?.get(block.id) {
        Some(replica) => check_read_limit(token, block.id, replica.bytes_flushed),
        None => Ok(()),
    }
}

pub(crate) async fn transfer<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    host: Option<IpAddr>,
    request: Request,
) -> Result<Response, Fault> {
    let store = shard.store();
    let check_peer = |name: &str, pool: &BlockPoolId, id| {
        require_datanode(caller.role, name).and_then(|()| shard.check_block(pool, id))
    };
    match request {
        Request::GetVisibleLength { pool, block, token } => {
            check(shard, caller, &pool, block, &token, Access::Read).await?;
            let length = match visible_length(shard, block) {
                Ok(length) => length,
                Err(fault) => Box::pin(converted_length(shard, block))
                    .await
                    .ok_or(fault)?,
            };
            Ok(Response::VisibleLength { length })
        }
        Request::GetChunkSize { pool, block, token } => {
            check(shard, caller, &pool, block, &token, Access::ANY_WRITE).await?;
            shard.disk_of(block.id).check(DiskHealth::ReadsHang)?;
            let store = store?;
            let info = super::read::step(shard, block, store.describe(block.id)).await?;
            Ok(Response::ChunkSize {
                bytes_per_checksum: info.bytes_per_checksum,
            })
        }
        Request::GetBlockChecksum {
            pool,
            block,
            kind,
            token,
        } => {
            check(shard, caller, &pool, block, &token, Access::Read).await?;
            check_read_limit(&token, block.id, block.length)?;
            let stream = shard.open_stream(Owner::of(caller, host, &token))?;
            let checksum = block_checksum(shard, &stream, block, kind).await?;
            Ok(Response::Checksum { checksum })
        }
        Request::GetGroupChecksum {
            pool,
            group,
            length,
            kind,
            token,
        } => {
            let block = group.group.block;
            check(shard, caller, &pool, block, &token, Access::Read).await?;
            let stream = shard.open_stream(Owner::of(caller, host, &token))?;
            let checksum =
                Box::pin(group_checksum(shard, &stream, *group, length, kind, &token)).await?;
            Ok(Response::Checksum { checksum })
        }
        Request::InitReplicaRecovery {
            pool,
            block,
            recovery_id,
            source,
            accepts_damage,
            expects_all_disks,
        } => {
            check_peer("InitReplicaRecovery", &pool, block.id)?;
            let rules = (accepts_damage, expects_all_disks);
            let info = recovery::init_replica(shard, block, recovery_id, source, rules).await?;
            Ok(Response::ReplicaInfo { info })
        }
        Request::ReadPatch {
            pool,
            id,
            recovery_id,
            start,
            end,
        } => {
            check_peer("ReadPatch", &pool, id)?;
            patches::read_patch(shard, id, recovery_id, start..end).await
        }
        Request::PatchReplica {
            pool,
            id,
            recovery_id,
            source,
            start,
            end,
        } => {
            check_peer("PatchReplica", &pool, id)?;
            let patched = patches::patch_replica(shard, id, recovery_id, &source, start..end);
            Box::pin(patched).await?;
            Ok(Response::Done)
        }
        Request::ExtendReplica {
            pool,
            id,
            recovery_id,
            source,
            start,
            end,
        } => {
            check_peer("ExtendReplica", &pool, id)?;
            let extended = patches::extend_replica(shard, id, recovery_id, &source, start..end);
            Box::pin(extended).await?;
            Ok(Response::Done)
        }
        Request::UpdateReplica {
            pool,
            block,
            recovery_id,
            new_length,
            upgrade,
        } => {
            check_peer("UpdateReplica", &pool, block.id)?;
            let updated = recovery::update_replica(shard, block, recovery_id, new_length, upgrade);
            let storage = updated.await?;
            Ok(Response::Updated { storage })
        }
        Request::OpenLocal { pool, block, token } => {
            check_short_circuit(shard, caller, &pool, block, &token).await?;
            shard.disk_of(block.id).check(DiskHealth::ReadsHang)?;
            let tickets = shard.identity()?.local.ok_or_else(|| {
                let name = &shard.config.name;
                let message =
                    format!("short-circuit reads are disabled on {name} (datanode.local_reads)");
                Fault::new(FaultClass::Unsupported, message)
            })?;
            let store = store?;
            let file = store.local_file(block.id, block.generation_stamp);
            let file = super::read::step(shard, block, file).await?;
            let storage = store.get(block.id).map(|it| it.storage).unwrap_or_default();
            // Short-circuit reads take no turns, and a gateway would offer them to all its users.
            if shard.is_contended(storage) && caller.role == Role::Gateway {
                let message =
                    format!("users contend for the disk of {block}: read it over the network");
                return Err(Fault::new(FaultClass::Busy, message));
            }
            let (now, high) = (shard.env.now(), shard.env.random_u64());
            let ticket = u128::from(high) << 64 | u128::from(shard.env.random_u64());
            let local = tickets.open(now, ticket, storage, file, block)?;
            shard.common.handle_client(now);
            Ok(Response::Local { local })
        }
        Request::CheckDisk { pool, id } => {
            check_peer("CheckDisk", &pool, id)?;
            if store?.is_on_failed_volume(id) {
                let message = format!("{id} is on a failed volume");
                return Err(Fault::new(FaultClass::DiskFailed, message));
            }
            shard.disk_of(id).check_responsive()?;
            Ok(Response::Done)
        }
        Request::GetDatanodeInfo => {
            let info = call_service(shard, |answer| Notice::Describe { answer }).await?;
            Ok(Response::DatanodeInfo { info })
        }
        Request::TransferReplica {
            pool,
            block,
            targets,
            token,
        } => {
            check(shard, caller, &pool, block, &token, Access::ANY_WRITE).await?;
            check_pipeline(block.id, &targets)?;
            if finalized_stamp(shard, block.id).is_some() {
                Box::pin(require_writable(shard, block.id, &token)).await?;
            }
            let _stream = open_for_rebuild(shard, Owner::of(caller, host, &token)).await?;
            let stamp = block.generation_stamp;
            copy::copy_block(shard, block.id, stamp, WriteStage::TransferRbw, &targets)
                .await
                .map_err(|error| error.fault)?;
            Ok(Response::Done)
        }
        Request::ReplaceBlock {
            pool,
            block,
            target,
            delete_hint,
        } => {
            require_operator(caller.role, "ReplaceBlock")?;
            shard.check_block(&pool, block.id)?;
            let _stream = shard.open_stream(Owner::internal())?;
            let _move = shard.begin_move()?;
            let (stamp, stage) = (block.generation_stamp, WriteStage::Replace { delete_hint });
            copy::copy_block(shard, block.id, stamp, stage, &[target])
                .await
                .map_err(|error| error.fault)?;
            Ok(Response::Done)
        }
    }
}
