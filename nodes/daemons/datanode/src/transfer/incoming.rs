//! Opens the replica for an incoming stream, and cleans up if the stream breaks.

use crate::error::failed_here;
use crate::shard::copy_up::copy_up;
use crate::shard::{Shard, VolumeDisk, scanner};
use hadal_blockpool::PipelineError;
use hadal_env::{DiskHealth, Env};
use hadal_proto::datanode::ChangeKind;
use hadal_proto::transfer::{WriteBlock, WriteStage};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, BlockId, GenerationStamp, ReplicaState};
use std::pin::pin;
use std::rc::Rc;
use store_replica::{CreateSpec, ReplicaWriter, StoreError};

/// Returns whether the stream transfers an existing replica. The new replica stays TEMPORARY until
/// all bytes have arrived.
pub(crate) fn is_copy(header: &WriteBlock) -> bool {
    matches!(
        header.stage,
        WriteStage::Copy | WriteStage::TransferRbw | WriteStage::Replace { .. }
    )
}

/// Returns the generation stamp of an empty replica left by an earlier attempt to set up this
/// pipeline. The Java client retries with a new stamp and without the failed node (HDFS-17299).
pub(crate) fn earlier_attempt<E: Env>(shard: &Shard<E>, block: Block) -> Option<GenerationStamp> {
    let here = shard.store().ok()?.get(block.id)?;
    let is_empty = here.state == ReplicaState::Rbw && here.block.length == 0;
    let stamp = here.block.generation_stamp;
    (is_empty && stamp < block.generation_stamp).then_some(stamp)
}

/// Opens the replica. Fails with a timeout early enough that peers receive the error before their
/// own timeouts expire.
pub(crate) async fn open_with_timeout<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
) -> Result<ReplicaWriter<VolumeDisk<E>>, PipelineError> {
    let (owner, request) = (Rc::clone(shard), header.clone());
    let open = Box::pin(async move { open_writer(&owner, &request).await });
    let disk = shard.disk_of(header.block.id);
    let open = pin!(disk.run_for_writer(header, open));
    let opened = shard.within_work_timeout(header.block.id, open).await;
    let opened = opened.unwrap_or_else(|| Err(shard.busy(header.block)));
    opened.map_err(PipelineError::here)?
}

async fn open_writer<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
) -> Result<ReplicaWriter<VolumeDisk<E>>, PipelineError> {
    let store = shard.store().map_err(PipelineError::here)?;
    let spec = || CreateSpec {
        bytes_per_checksum: header.bytes_per_checksum,
        writer_crc: header.writer_crc,
        expected_length: header.expected_length,
        // If that type has no room left, any volume will do. The NameNode moves the replica later.
        storage: shard.storage_like(header.storage, header.storage_type, header.expected_length),
    };
    let Block {
        id,
        generation_stamp: stamp,
        length,
    } = header.block;
    if !is_copy(header) && header.stage != WriteStage::Create {
        Box::pin(copy_up(shard, id))
            .await
            .map_err(PipelineError::here)?;
    }
    if let Some(info) = store.get(id)
        && !is_copy(header)
        && info.bytes_per_checksum != header.bytes_per_checksum
    {
        let message = format!(
            "{id} uses {} bytes per checksum, but the writer uses {}",
            info.bytes_per_checksum, header.bytes_per_checksum
        );
        return Err(PipelineError::here(Fault::new(
            FaultClass::InvalidArgument,
            message,
        )));
    }
    let on_disk = |generation_stamp: GenerationStamp| Block {
        id,
        generation_stamp,
        length,
    };
    // The rare stages are boxed, because every new block pays for the size of this future.
    let opened = match &header.stage {
        WriteStage::Create => match earlier_attempt(shard, header.block) {
            Some(old) => Box::pin(store.recover_rbw(id, old, stamp, 0, 0)).await,
            None => store.create_rbw(id, stamp, spec()).await,
        },
        WriteStage::Copy | WriteStage::Replace { .. } => {
            let created = Box::pin(store.create_temporary(id, stamp, spec())).await;
            if let Err(StoreError::AlreadyExists { .. }) = created {
                Box::pin(report_existing_replica(shard, id)).await;
            }
            created
        }
        WriteStage::TransferRbw => {
            shard.common.awaited().insert(shard.env.now(), header.block);
            // A replica that has all acknowledged bytes needs no transfer, and block recovery may
            // still need it.
            store.resume(id, stamp, header.expected_length);
            Box::pin(remove_outdated(shard, id, stamp)).await;
            Box::pin(store.create_temporary(id, stamp, spec())).await
        }
        WriteStage::Append { old } => {
            Box::pin(store.append(on_disk(*old), stamp, header.expected_length)).await
        }
        WriteStage::AppendRecovery { old } => {
            Box::pin(store.recover_append(on_disk(*old), stamp, header.expected_length)).await
        }
        WriteStage::StreamingRecovery { old, acked } => {
            // An earlier recovery may have failed after bumping the generation stamp on this node.
            // Any stamp between the last agreed one and the new one belongs to this writer.
            let here = store
                .get(id)
                .map(|info| info.block)
                .filter(|block| (*old..stamp).contains(&block.generation_stamp));
            let from = here.map_or(*old, |block| block.generation_stamp);
            match Box::pin(store.recover_rbw(id, from, stamp, *acked, u64::MAX)).await {
                // This node finalized the replica before another node failed. The replica has all
                // the bytes, so reopen it.
                Err(StoreError::NotRbw {
                    state: ReplicaState::Finalized,
                    ..
                }) => {
                    let finalized_block = Block {
                        id,
                        generation_stamp: from,
                        length: here.map_or(0, |block| block.length),
                    };
                    Box::pin(store.recover_append(finalized_block, stamp, header.expected_length))
                        .await
                }
                other => other,
            }
        }
        WriteStage::CloseRecovery { .. } | WriteStage::Batch { .. } => {
            unreachable!("{:?} has no writer of its own", header.stage)
        }
    };
    if let Err(StoreError::Corrupt { .. }) = opened {
        scanner::verify(shard, id);
    }
    opened.map_err(failed_here)
}

/// Converts the completed copy of an open replica to RBW. The client then sets up a pipeline that
/// includes this node.
pub(crate) async fn join_pipeline<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
    writer: ReplicaWriter<VolumeDisk<E>>,
) -> Result<Block, StoreError> {
    let Block {
        id,
        generation_stamp: stamp,
        ..
    } = header.block;
    let length = writer.info().block.length;
    let store = shard.store().map_err(|_| StoreError::NotFound { id })?;
    let writer = store.convert_temporary(id, stamp, length).await?;
    let block = writer.info().block;
    writer.keep_for_recovery().await?;
    Ok(block)
}

/// Keeps an open replica for pipeline recovery. An incomplete copy is removed instead.
pub(crate) async fn keep_for_recovery<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
    writer: ReplicaWriter<VolumeDisk<E>>,
) {
    let block = header.block;
    // The caller reports the failure to the writer only after this returns, so finish before the
    // writer times out.
    let limit_ms = shard.work_timeout_ms() / 2;
    let disk = shard.disk_of(block.id);
    let hang = disk.reaches(DiskHealth::WritesHang);
    if is_copy(header) {
        // The removal must finish no matter how long it takes. A leftover partial copy would block
        // later transfers.
        let removal = async move {
            if let Err(error) = writer.keep_for_recovery().await {
                tracing::warn!("cannot remove the partial copy of {block}: {error}");
            }
        };
        drop(shard.detach_on(shard.within(limit_ms, hang), removal).await);
        return;
    }
    let kept = shard.detach_on(hang, writer.keep_for_recovery());
    let reason = match shard.within(limit_ms, kept).await {
        Some(Ok(Ok(()))) if header.sync_on_close => return sync_abandoned(shard, block),
        // The hang is logged when it is detected.
        Some(Ok(Ok(())) | Err(_)) => return,
        Some(Ok(Err(error))) => error.to_string(),
        None => shard.busy(block).to_string(),
    };
    if let Some(suppressed) = shard.may_log() {
        tracing::warn!("cannot flush {block}: {reason}{suppressed}");
    }
}

/// Sync on close also covers a stream that breaks, as in HDFS (`BlockReceiver.close`). The sync runs in
/// the background, because the writer may be waiting to learn which node failed.
fn sync_abandoned<E: Env>(shard: &Rc<Shard<E>>, block: Block) {
    let Ok(store) = shard.store() else { return };
    let owner = Rc::clone(shard);
    shard.env.spawn("datanode abandoned replica", async move {
        match store.sync_abandoned(block.id).await {
            Ok(()) | Err(StoreError::NotFound { .. }) => {}
            Err(error) => {
                tracing::warn!("cannot sync {block}: {error}");
                owner.suspect_volumes();
            }
        }
    });
}

/// Removes an outdated replica so that this node can rejoin a pipeline that it dropped out of after
/// a crash. This is only safe for a pipeline transfer, which resends every acknowledged byte.
async fn remove_outdated<E: Env>(shard: &Rc<Shard<E>>, id: BlockId, stamp: GenerationStamp) {
    let Ok(store) = shard.store() else { return };
    let outdated = store.get(id).filter(|info| match info.state {
        // The stamp is unchanged if the writer has waited for this node, but the replica was too
        // short to resume.
        ReplicaState::Rwr => info.block.generation_stamp <= stamp,
        ReplicaState::Finalized => info.block.generation_stamp < stamp,
        _ => false,
    });
    if let Some(outdated) = outdated {
        remove_replica(shard, outdated.block).await;
    }
}

/// Deletes a replica and reports the deletion, unless the replica is newer than `block`.
pub(crate) async fn remove_replica<E: Env>(shard: &Rc<Shard<E>>, block: Block) {
    let Ok(store) = shard.store() else { return };
    let removed = match store.delete(block.id, block.generation_stamp).await {
        Ok(deleted) => {
            shard
                .report_change(deleted.storage, deleted.block, ChangeKind::Deleted)
                .await;
            store.collect(deleted).await
        }
        Err(error) => Err(error),
    };
    if let Err(error) = removed {
        tracing::warn!("cannot remove the replica of {block}: {error}");
    }
}

/// Reports a finalized replica that is blocking a transfer to this node. The NameNode that
/// requested the transfer evidently does not know about the replica. The replica is not removed
/// here, because only a NameNode can tell whether an outdated replica is still needed.
async fn report_existing_replica<E: Env>(shard: &Rc<Shard<E>>, id: BlockId) {
    let Ok(store) = shard.store() else { return };
    let here = store.get(id).filter(|info| {
        info.state == ReplicaState::Finalized && !shard.is_being_deleted(&info.block)
    });
    if let Some(here) = here {
        shard
            .report_change(here.storage, here.block, ChangeKind::Received)
            .await;
    }
}

/// Removes a copy that could not be finalized. A leftover copy would cause later transfers of the
/// block to be rejected.
pub(crate) async fn discard_copy<E: Env>(shard: &Rc<Shard<E>>, header: &WriteBlock) {
    let Ok(store) = shard.store() else { return };
    let block = header.block;
    let is_copy = store.get(block.id).is_some_and(|info| {
        info.state == ReplicaState::Temporary
            && info.block.generation_stamp == block.generation_stamp
    });
    if !is_copy {
        return;
    }
    let outcome = match store.delete(block.id, block.generation_stamp).await {
        Ok(deleted) => store.collect(deleted).await,
        Err(error) => Err(error),
    };
    if let Err(error) = outcome {
        tracing::warn!("cannot remove the copy of {block}: {error}");
    }
}
