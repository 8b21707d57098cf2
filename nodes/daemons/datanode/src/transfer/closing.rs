//! Recovers a pipeline that failed while closing a block.

use super::downstream::open_downstream;
use super::upstream::AckSink;
use crate::error::fault_of;
use crate::shard::Shard;
use hadal_blockpool::PipelineError;
use hadal_env::Env;
use hadal_proto::datanode::ChangeKind;
use hadal_proto::frame::Ack;
use hadal_proto::transfer::WriteBlock;
use hadal_types::{Block, GenerationStamp};
use std::rc::Rc;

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
        let block = closed
            .map_err(PipelineError::here)?
            .map_err(|error| PipelineError::here(fault_of(&error)))?;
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
