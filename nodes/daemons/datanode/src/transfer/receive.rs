//! Receives a block. Each frame is verified, stored, forwarded to the next node in the pipeline,
//! and then acknowledged once this node and all downstream nodes have it. [`BlockReceiver`] makes
//! the decisions, and [`Stages`] moves the data.

use super::admission::{authorize, expects_rebuild, keep_for_rebuild, reserve};
use super::batch::receive_batch;
use super::closing::{close_recovery, finalize};
use super::downstream::{NextNode, forget_downstream, open_downstream};
use super::incoming::{earlier_attempt, is_copy, keep_for_recovery, open_with_timeout};
use super::reopening::{finalized_stamp, require_writable};
use super::stages::{Stages, first};
use super::upstream::{AckSink, FrameSource, NODE_FAILED};
use super::{group, kept_stamp};
use crate::common::CounterGuard;
use crate::common::streams::{Owner, Stream};
use crate::shard::members::join_upstream;
use crate::shard::pacing::StreamPacer;
use crate::shard::reservations::Reservation;
use crate::shard::{Shard, VolumeDisk};
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use hadal_blockpool::receiver::Downstream;
use hadal_blockpool::{BlockReceiver, PipelineError};
use hadal_env::{Conn, Env, when_woken};
use hadal_proto::datanode::ChangeKind;
use hadal_proto::frame::Ack;
use hadal_proto::transfer::{WriteBlock, WriteStage};
use hadal_proto::{Fault, FaultClass};
use hadal_quic::AppendReceiver;
use hadal_types::{Block, Principal, Role};
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;
use store_replica::ReplicaWriter;
use tracing::Instrument;

/// Serves a stream on which a client or the upstream DataNode writes a block.
pub(crate) async fn receive<E: Env, C: Conn>(
    shard: Rc<Shard<E>>,
    caller: Principal,
    host: Option<IpAddr>,
    window_bytes: usize,
    stream: AppendReceiver<C>,
) {
    let header: Result<WriteBlock, _> = stream.header();
    let (frames, mut acks) = stream.into_parts();
    match header {
        Ok(header) => {
            receive_from(
                &shard,
                &caller,
                host,
                &header,
                window_bytes,
                frames,
                &mut acks,
            )
            .await
        }
        Err(error) => {
            let fault = Fault::new(FaultClass::BadRequest, error.to_string());
            report(&mut acks, PipelineError::here(fault)).await;
        }
    }
    acks.finish();
}

/// Receives a block from any kind of writer. On failure, the last ack carries the reason and
/// identifies the node at fault.
pub(crate) async fn receive_from<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    host: Option<IpAddr>,
    header: &WriteBlock,
    window_bytes: usize,
    mut frames: impl FrameSource,
    acks: &mut impl AckSink,
) {
    let _writer = shard.common.writers.count();
    let started = shard.env.now();
    let span = tracing::debug_span!("write", client = %header.client, block = %header.block);
    let traced = hadal_trace::span!(header.trace, "write block", node = shard.config.name, block = %header.block.id, otel.status_description = tracing::field::Empty);
    // The next node's span becomes a child of this one.
    let header = &WriteBlock {
        trace: hadal_trace::context_of(&traced).or(header.trace),
        // The next node has no other way to tell whom to charge.
        token: match header.token.bytes.is_empty() && !shard.common.keys.are_required() {
            true => hadal_token::unsigned(&Owner::of(caller, host, &header.token).user),
            false => header.token.clone(),
        },
        upstream: match is_copy(header) {
            true => Vec::new(),
            false => join_upstream(shard, caller, header),
        },
        ..header.clone()
    };
    let outcome = receive_block(shard, caller, host, header, window_bytes, &mut frames, acks)
        .inspect(|outcome| match outcome {
            Ok(()) => tracing::debug!("finished"),
            Err(failure) => tracing::debug!("{}", failure.fault),
        })
        .instrument(span);
    let Err(mut failure) = outcome.await else {
        let elapsed = shard.env.now().since(started);
        return shard.activity.update(|it| it.writes.record(elapsed));
    };
    // Hadoop's client rebuilds its pipeline right away, unless it can abandon the block. Hadal's
    // client may be idle, and can find a node that has moved.
    if header.tolerates_pauses
        && let Some(here) = shard.store().ok().and_then(|it| it.get(header.block.id))
        && here.block.length > 0
    {
        shard.common.awaited().insert(shard.env.now(), here.block);
    }
    // To an isolated node, every other node looks dead. If this node blamed the others, the writer
    // would drop them one by one and keep only this node.
    if failure.bad_node == Some(1)
        && failure.fault.class == FaultClass::Retry
        && let Some(fault) = Box::pin(shard.common.links.diagnose(&shard.env)).await
    {
        failure = PipelineError::here(fault);
    }
    // Keep the frame stream open until now, because once the stream is stopped, the writer waits
    // only briefly for the error.
    drop(frames);
    traced.record("otel.status_description", &failure.fault.message);
    match failure.fault.class {
        // Drop the connection only for a `Retry` fault. A rejection by this node does not indicate
        // a problem with the connection.
        FaultClass::Retry => {
            shard.activity.update(|it| it.broken_streams += 1);
            forget_downstream(shard, header);
        }
        FaultClass::DiskFailed => shard.suspect_volumes(),
        _ => {}
    }
    report(acks, failure).await;
}

async fn report(acks: &mut impl AckSink, PipelineError { bad_node, fault }: PipelineError) {
    let ack = Ack {
        bad_node,
        ..Ack::for_stream(0).with_fault(fault)
    };
    // This only fails if the writer has disconnected.
    drop(acks.send_ack(&ack).await);
}

async fn receive_block<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    host: Option<IpAddr>,
    header: &WriteBlock,
    window_bytes: usize,
    frames: &mut impl FrameSource,
    acks: &mut impl AckSink,
) -> Result<(), PipelineError> {
    let mark = shard.eviction.mark();
    let (reservation, _move) = admit(shard, caller, host, header, window_bytes)
        .await
        .map_err(PipelineError::here)?;
    // Calls from front ends carry this DataNode's own identity.
    let is_first = caller.role != Role::Datanode || caller.name == shard.config.name;
    let stream = &reservation.stream;
    if let WriteStage::Batch { blocks } = header.stage {
        let batch = (header, blocks.into());
        return Box::pin(receive_batch(shard, caller, batch, stream, frames, acks)).await;
    }
    let outcome = write_replica(shard, header, stream, is_first, mark, frames, acks).await;
    if let Err(failure) = &outcome {
        keep_for_rebuild(shard, header, reservation, failure, is_first);
    }
    outcome
}

async fn write_replica<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
    stream: &Stream,
    is_first: bool,
    mark: u64,
    frames: &mut impl FrameSource,
    acks: &mut impl AckSink,
) -> Result<(), PipelineError> {
    if let WriteStage::CloseRecovery { old, length } = header.stage {
        return Box::pin(close_recovery(shard, header, old, length, acks)).await;
    }
    let renewed = kept_stamp::begin(shard, header).await?;
    let kept = renewed.is_some().then_some(header.block);
    let header = renewed.as_ref().unwrap_or(header);
    let (mut writer, downstream) = set_up(shard, header, kept, frames).await?;
    let disk = shard.disk_of(header.block.id);
    let mut hang = pin!(disk.evicts_writer(header).map(PipelineError::here));
    let next_node = match &downstream {
        None => Downstream::None,
        Some(next) if next.established => Downstream::Ready,
        Some(next) => Downstream::Opening(next.dialed_at),
    };
    let (syncs, slow_ms) = (header.sync_on_close, shard.config.slow_write_ms);
    let receiver = BlockReceiver::new(header.block, next_node, syncs, slow_ms);
    let _striped = (header.block.id.is_grouped()).then(|| shard.striped_writers.count());
    let pacer = StreamPacer::new(shard, stream, writer.info().storage);
    let stages = Stages::new(shard, header, stream, pacer.as_ref(), receiver, &writer);
    let (mut sender, mut next_acks) = downstream
        .map(|next| (next.sender, (next.acks, next.address)))
        .unzip();
    let streamed = {
        let evicted = evicted(shard, header, mark);
        let stream = pin!(stages.stream(
            frames,
            &mut sender,
            &mut writer,
            &mut next_acks,
            acks,
            evicted
        ));
        first(stream, when_woken(hang.as_mut()).map(Err)).await
    };
    if let Err(failure) = streamed {
        if let Some(sender) = &mut sender {
            sender.reset(if expects_rebuild(&failure, is_first) {
                NODE_FAILED
            } else {
                0
            });
        }
        Box::pin(keep_for_recovery(shard, header, writer)).await;
        return Err(failure);
    }
    // All downstream nodes have the data, and they finalize their replicas in parallel with this
    // one.
    let durably = stages.receiver.borrow().syncs_at_end();
    let (owner, request) = (Rc::clone(shard), header.clone());
    let (running, closer) = (stages.running.take(), pacer.clone());
    let finalized = Box::pin(async move {
        // A slow close reveals contention too.
        let _turn = closer.as_ref().and_then(StreamPacer::bypass);
        finalize(&owner, &request, writer, running, durably).await
    });
    shard.detach_on(hang, finalized).await??;
    stages.receiver.borrow_mut().handle_finalized();
    stages
        .relay_acks(&mut next_acks, acks, BlockReceiver::is_complete)
        .await
}

/// Checks whether the caller may write this block. The returned guards count the stream against the
/// limits until they are dropped.
async fn admit<E: Env>(
    shard: &Shard<E>,
    caller: &Principal,
    host: Option<IpAddr>,
    header: &WriteBlock,
    window_bytes: usize,
) -> Result<(Rc<Reservation>, Option<CounterGuard>), Fault> {
    authorize(shard, caller, header).await?;
    let owner = match is_copy(header) {
        true => Owner::internal(),
        false => Owner::of(caller, host, &header.token),
    };
    let reservation = reserve(shard, owner, caller.role, header, window_bytes).await?;
    // These checks follow the wait, during which the block may have been recovered or deleted.
    if !is_copy(header) {
        let (token, id) = (&header.token, header.block.id);
        if header.stage == WriteStage::Create && earlier_attempt(shard, header.block).is_none() {
            shard.admit_new(token, id)?;
            if id.is_grouped() && !shard.common.keys.is_fresh(shard.env.now(), token) {
                Box::pin(group::require_open(shard, id)).await?;
            }
        } else if finalized_stamp(shard, id).is_some_and(|it| it < header.block.generation_stamp) {
            Box::pin(require_writable(shard, id, token)).await?;
        }
    }
    let copy = match header.stage {
        WriteStage::Replace { .. } => Some(shard.begin_move()?),
        _ => None,
    };
    Ok((reservation, copy))
}

/// Opens the replica and the stream to the next node, if there is one. If this node obtained a new
/// generation stamp on the writer's behalf, `header` has the new stamp and `kept` is the block with
/// the old one.
async fn set_up<E: Env>(
    shard: &Rc<Shard<E>>,
    header: &WriteBlock,
    kept: Option<Block>,
    frames: &mut impl FrameSource,
) -> Result<(ReplicaWriter<VolumeDisk<E>>, Option<NextNode<E>>), PipelineError> {
    let (writer, downstream) = {
        // Set up the next node while this one opens its replica.
        let open = pin!(open_with_timeout(shard, header));
        let dial = pin!(async {
            let dial = pin!(open_downstream(shard, header));
            if !header.tolerates_pauses {
                return dial.await;
            }
            // A writer that tolerates pauses sends no frames during setup, but closes the stream if
            // it finds that the next node is dead. Stop dialing when that happens.
            match select(dial, pin!(frames.next_frame(0))).await {
                Either::Left((downstream, _)) => downstream,
                Either::Right(_) => Err(PipelineError::upstream(
                    "the writer abandoned the pipeline setup",
                )),
            }
        });
        match select(open, dial).await {
            Either::Left((writer, dial)) => (writer?, dial.await),
            Either::Right((downstream, open)) => (open.await?, downstream),
        }
    };
    let downstream = match (downstream, kept) {
        (Ok(mut next), Some(kept)) => {
            let confirmed = Box::pin(kept_stamp::confirm(shard, kept, header, next.as_mut())).await;
            confirmed.map(|()| next)
        }
        (downstream, _) => downstream,
    };
    let downstream = match downstream {
        Ok(downstream) => downstream,
        Err(failure) => {
            Box::pin(keep_for_recovery(shard, header, writer)).await;
            return Err(failure);
        }
    };
    if !is_copy(header) {
        let info = writer.info();
        shard
            .report_change(info.storage, info.block, ChangeKind::Receiving)
            .await;
    }
    Ok((writer, downstream))
}

/// Resolves when the writer is evicted from this node at any point after `mark`. Transfers between
/// DataNodes are never evicted.
async fn evicted<E: Env>(shard: &Shard<E>, header: &WriteBlock, mark: u64) -> PipelineError {
    if is_copy(header) {
        return std::future::pending().await;
    }
    shard.eviction.evicted_since(mark).await;
    PipelineError::here(shard.eviction.fault(&shard.config.name))
}
