//! Closes a replica, and recovers a pipeline that failed while doing so.

use super::downstream::open_downstream;
use super::incoming::{discard_copy, is_copy, join_pipeline};
use super::upstream::AckSink;
use crate::error::failed_here;
use crate::shard::{Shard, VolumeDisk};
use hadal_blockpool::PipelineError;
use hadal_blockpool::fingerprints::RunningCrc;
use hadal_env::Env;
use hadal_proto::datanode::ChangeKind;
use hadal_proto::frame::Ack;
use hadal_proto::transfer::{WriteBlock, WriteStage};
use hadal_types::{Block, DatanodeUuid, GenerationStamp};
use std::rc::Rc;
use store_replica::{ReplicaInfo, ReplicaWriter};

/// Finalizes and reports the replica once all bytes have arrived. A replica transferred for a
/// pipeline becomes an open replica instead.
pub(crate) async fn finalize<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
    writer: ReplicaWriter<VolumeDisk<E>>,
    running: Option<Box<RunningCrc>>,
    durably: bool,
) -> Result<(), PipelineError> {
    let ReplicaInfo {
        storage,
        writer_crc,
        ..
    } = writer.info();
    let (finished, kind) = if header.stage == WriteStage::TransferRbw {
        (
            Box::pin(join_pipeline(shard, header, writer)).await,
            ChangeKind::Receiving,
        )
    } else {
        let started = shard.env.now();
        let finished = writer.finish(durably).await;
        // On a contended disk, the time includes waiting for other users.
        if durably && finished.is_ok() && !shard.is_contended(storage) {
            shard.record_sync(storage, started);
        }
        (finished, ChangeKind::Received)
    };
    let block = match finished {
        Ok(block) => block,
        Err(error) => {
            if let Some(suppressed) = shard.may_log() {
                tracing::warn!("cannot finalize {}: {error}{suppressed}", header.block);
            }
            if is_copy(header) {
                Box::pin(discard_copy(shard, header)).await;
            }
            return Err(failed_here(error));
        }
    };
    if is_copy(header) {
        // The copy may have replaced an outdated replica that was damaged.
        shard.clear_damage(storage, block.id);
    }
    let delete_hint = match header.stage {
        WriteStage::Replace { delete_hint } => delete_hint,
        _ => DatanodeUuid(0),
    };
    let fingerprint = running.and_then(|it| it.fingerprint(block.length, writer_crc));
    shard
        .report_with_hint(storage, block, kind, delete_hint, fingerprint)
        .await;
    Ok(())
}

/// Finalizes the replica under the new generation stamp. After a close fails on one node, the
/// client repeats it on all remaining nodes without sending any data.
pub(crate) async fn close_recovery<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
    old: GenerationStamp,
    length: u64,
    acks: &mut impl AckSink,
) -> Result<(), PipelineError> {
    let store = shard.store().map_err(PipelineError::here)?;
    let Block {
        id,
        generation_stamp: stamp,
        ..
    } = header.block;
    let old_block = Block {
        id,
        generation_stamp: old,
        length,
    };
    let finish = async {
        let closing = store.clone();
        let close = async move { closing.recover_close(old_block, stamp).await };
        let closed = shard.disk_of(id).run_for_writer(header, close).await;
        let block = closed.map_err(PipelineError::here)?.map_err(failed_here)?;
        let storage = store.get(id).map(|info| info.storage).unwrap_or_default();
        shard
            .report_change(storage, block, ChangeKind::Received)
            .await;
        Ok::<_, PipelineError>(())
    };
    let downstream = async {
        let Some(mut next) = open_downstream(shard, header).await? else {
            return Ok(());
        };
        next.await_setup(shard, header).await
    };
    let (here, downstream) = futures_util::future::join(finish, downstream).await;
    here.and(downstream)?;
    acks.send_ack(&Ack::for_stream(0)).await
}
