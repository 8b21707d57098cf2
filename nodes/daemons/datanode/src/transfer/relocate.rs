//! Moves a replica to a volume of another storage type on this DataNode.

use super::copy::read_part;
use crate::common::permit;
use crate::error::fault_of;
use crate::shard::notice::Notice;
use crate::shard::{Shard, VolumeDisk};
use futures_util::future::{Either, join, select};
use hadal_blockpool::WorkClass;
use hadal_env::{DiskHealth, Env};
use hadal_proto::Fault;
use hadal_proto::datanode::ChangeKind;
use hadal_types::{Block, DatanodeUuid, ReplicaState, StorageUuid};
use std::pin::pin;
use store_replica::{ReplicaMove, StoreError};

/// How long the original is kept for reads that started just before the switch. A reader that has
/// opened the replica's files can continue even after that.
const READER_GRACE_MS: u64 = 200;

/// Moves a replica to a volume with the same type as `target`, and reports the outcome.
pub(super) async fn relocate<E: Env>(shard: &Shard<E>, block: Block, target: StorageUuid) {
    match move_replica(shard, block, target).await {
        Ok(()) => shard.notices.send(Notice::Copied),
        Err(fault) => {
            tracing::info!("cannot move {block} to another volume: {fault}");
            let target = DatanodeUuid(0);
            shard.notices.send(Notice::CopyFailed { block, target });
        }
    }
}

async fn move_replica<E: Env>(
    shard: &Shard<E>,
    block: Block,
    target: StorageUuid,
) -> Result<(), Fault> {
    let permits = (
        permit(&shard.common.relocations).await,
        permit(&shard.common.copies).await,
    );
    let (store, id) = (shard.store()?, block.id);
    shard.disk_of(id).check(DiskHealth::WritesHang)?;
    let info = store.get(id).filter(|info| {
        info.block == block
            && info.state == ReplicaState::Finalized
            && !shard.is_being_deleted(&block)
    });
    let from = info
        .ok_or_else(|| fault_of(&StoreError::NotFound { id }))?
        .storage;
    let target_type = shard.type_of(target);
    if shard.type_of(from) == target_type {
        // The command was repeated, for example after a failover.
        shard.report_change(from, block, ChangeKind::Received).await;
        return Ok(());
    }
    let wanted = block.length;
    let to = shard.storage_like(target, target_type, wanted);
    let to = to.ok_or_else(|| fault_of(&StoreError::OutOfSpace { wanted }))?;
    let (source_hang, target_hang) = (pin!(shard.writes_hang(from)), pin!(shard.writes_hang(to)));
    match select(
        pin!(move_between(shard, block, from, to)),
        select(source_hang, target_hang),
    )
    .await
    {
        Either::Left((outcome, _)) => outcome,
        Either::Right((_, stuck)) => {
            // A move cannot be canceled, but it must not hold up those between other disks.
            drop(permits);
            stuck.await
        }
    }
}

async fn move_between<E: Env>(
    shard: &Shard<E>,
    block: Block,
    from: StorageUuid,
    to: StorageUuid,
) -> Result<(), Fault> {
    let moving = match shard.store()?.begin_move(block, to).await {
        corrupt @ Err(StoreError::Corrupt { .. }) => checked(shard, block, corrupt).await?,
        other => other.map_err(|error| fault_of(&error))?,
    };
    if let Err(fault) = copy_data(shard, &moving, block).await {
        moving.abort().await.map_err(|error| fault_of(&error))?;
        return Err(fault);
    }
    let switched = async {
        // Queue both changes at once and in this order, so that the NameNode never sees the block
        // with one replica too few.
        join(
            shard.report_change(to, block, ChangeKind::Received),
            shard.report_change(from, block, ChangeKind::Deleted),
        )
        .await;
        if moving.has_readers() {
            shard
                .env
                .sleep_until(shard.env.now().after_ms(READER_GRACE_MS))
                .await;
        }
    };
    let committed = moving.commit(switched).await;
    committed.map_err(|error| fault_of(&error))
}

async fn copy_data<E: Env>(
    shard: &Shard<E>,
    moving: &ReplicaMove<VolumeDisk<E>>,
    block: Block,
) -> Result<(), Fault> {
    let store = shard.store()?;
    let reader = store.open_reader(block.id, block.generation_stamp, 0, block.length);
    let mut reader = checked(shard, block, reader.await)
        .await?
        .without_read_ahead();
    while !reader.range().is_empty() {
        let part = read_part(shard, Some(WorkClass::Balancing), &mut reader).await?;
        if let Some(part) = checked(shard, block, part).await? {
            moving.write(part).await.map_err(|error| fault_of(&error))?;
        }
    }
    Ok(())
}

/// Verifies the replica if a read failed, so that a corrupt one is replaced rather than retried.
async fn checked<E: Env, T>(
    shard: &Shard<E>,
    block: Block,
    read: Result<T, StoreError>,
) -> Result<T, Fault> {
    if read.is_err() {
        shard.check_replica(block.id).await;
    }
    read.map_err(|error| fault_of(&error))
}
