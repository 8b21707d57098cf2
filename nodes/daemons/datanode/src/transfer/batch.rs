//! Receives a batch of small blocks, which share a stream, a sync and a report.
//!
//! A batch succeeds or fails as a whole, and has no recovery. Its writer abandons the blocks, and the
//! NameNode then has their replicas deleted.

use super::admission::authorize;
use super::closing::finalize;
use super::downstream::open_downstream;
use super::incoming::{keep_for_recovery, open_with_timeout};
use super::upstream::{AckSink, Arrival, FrameSource};
use crate::common::streams::Stream;
use crate::error::failed_here;
use crate::shard::Shard;
use crate::shard::pacing::StreamPacer;
use crate::shard::timeouts::addresses_of;
use futures_util::future::{join, join_all};
use hadal_blockpool::PipelineError;
use hadal_blockpool::disk_turns::Run;
use hadal_blockpool::stream_budget::Rank;
use hadal_env::Env;
use hadal_proto::datanode::ChangeKind;
use hadal_proto::frame::{Ack, FrameKind};
use hadal_proto::transfer::{
    BATCH_BLOCKS_MAX, BATCH_BYTES_MAX, BATCHED_BLOCK_MAX, BatchedBlock, WriteBlock, ack_timeout_ms,
};
use hadal_proto::{Fault, FaultClass, decode_versioned};
use hadal_quic::{SmallBlock, send_batch};
use hadal_types::{FormatRange, Planted, Principal};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;

/// The most bytes of targets, token and checksums per block.
const DESCRIPTION_MAX: usize = 8 << 10;

fn invalid(problem: &str) -> PipelineError {
    let message = format!("invalid batch of blocks: {problem}");
    PipelineError::here(Fault::new(FaultClass::BadRequest, message))
}

/// Stores and forwards `count` blocks.
pub(super) async fn receive_batch<E: Env>(
    shard: &Rc<Shard<E>>,
    caller: &Principal,
    (header, count): (&WriteBlock, usize),
    stream: &Stream,
    frames: &mut impl FrameSource,
    acks: &mut impl AckSink,
) -> Result<(), PipelineError> {
    if !(1..=BATCH_BLOCKS_MAX).contains(&count) || header.expected_length > BATCH_BYTES_MAX as u64 {
        return Err(invalid("it is empty or too large"));
    }
    acks.send_ack(&Ack::for_stream(0)).await?;
    let bytes = header.expected_length as usize + count * DESCRIPTION_MAX;
    let arrived = shard.within(shard.work_timeout_ms(), async {
        let lease = stream.reserve(Rank::Frame(header.targets.len()), bytes);
        (lease.await, read_blocks(header, count, frames).await)
    });
    let busy = || PipelineError::here(shard.busy(header.block));
    let (_lease, blocks) = arrived.await.ok_or_else(busy)?;
    let blocks = blocks?;
    let headers = Vec::from_iter(blocks.iter().map(|(it, _)| header.for_block(it)));
    for header in &headers {
        (authorize(shard, caller, header).await)
            .and_then(|()| shard.admit_new(&header.token, header.block.id))
            .map_err(PipelineError::here)?;
    }
    shard.common.handle_client(shard.env.now());
    let forwarded = by_next_node(&blocks).map(|blocks| forward(shard, header, blocks));
    let forwarded = join_all(forwarded);
    let stored =
        (headers.into_iter().zip(blocks)).map(|(it, block)| store(shard, it, stream, block));
    // Nothing is canceled, because a dropped writer would keep its buffer.
    let (forwarded, stored) = join(forwarded, join_all(stored)).await;
    stored
        .into_iter()
        .chain(forwarded)
        .collect::<Result<(), _>>()?;
    acks.send_ack(&Ack::for_frame(count as u64 - 1, 0)).await
}

async fn read_blocks(
    header: &WriteBlock,
    count: usize,
    frames: &mut impl FrameSource,
) -> Result<Vec<SmallBlock>, PipelineError> {
    let (mut blocks, mut left) = (Vec::with_capacity(count), header.expected_length as usize);
    while blocks.len() < count {
        let max = left.min(BATCHED_BLOCK_MAX);
        let Arrival::Whole(frame) = frames.next_frame(max + DESCRIPTION_MAX).await? else {
            return Err(invalid("a block is too large"));
        };
        let (head, length) = (frame.head, frame.head.payload_length as usize);
        let batched: BatchedBlock = decode_versioned(frame.aux, FormatRange::KNOWN)
            .map_err(|error| invalid(&error.to_string()))?;
        // The memory was reserved for pipelines of the header's length.
        let is_announced = head.kind == FrameKind::Data
            && head.aux_length as usize <= DESCRIPTION_MAX
            && (1..=max).contains(&length)
            && batched.block.length == length as u64
            && batched.targets.len() == header.targets.len() + 1;
        if !is_announced || batched.block.id.is_grouped() {
            return Err(invalid("a block does not match the header"));
        }
        left -= length;
        blocks.push((batched, frame.payload));
    }
    Ok(blocks)
}

/// Groups the blocks by the shard that gets them next, and drops this node from their targets.
fn by_next_node(blocks: &[SmallBlock]) -> impl Iterator<Item = Vec<SmallBlock>> + use<> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (batched, data) in blocks {
        if let Some(next) = batched.targets.get(1) {
            let onward = BatchedBlock {
                targets: batched.targets[1..].to_vec(),
                token: batched.token.clone(),
                checksums: batched.checksums.clone(),
                ..*batched
            };
            let key = (next.datanode, next.address_for(batched.block.id));
            groups.entry(key).or_default().push((onward, data.clone()));
        }
    }
    groups.into_values()
}

async fn forward<E: Env>(
    shard: &Rc<Shard<E>>,
    received: &WriteBlock,
    blocks: Vec<SmallBlock>,
) -> Result<(), PipelineError> {
    let mut header = received.for_batch(blocks.iter().map(|it| &it.0));
    // `open_downstream` takes the header as this node sees it.
    header.targets.clone_from(&blocks[0].0.targets);
    if header.token.bytes.is_empty() || !shard.common.keys.are_required() {
        header.token = received.token.clone();
    }
    let mut next = (open_downstream(shard, &header).await?).expect("the blocks have a next node");
    let timeout_ms = ack_timeout_ms(shard.config.stream_timeout_ms, header.targets.len());
    let pipeline = addresses_of(&header.targets, header.block.id);
    let sent = pin!(send_batch(&mut next.sender, &mut next.acks, blocks));
    let sent = shard.within(timeout_ms, shard.unless_silent(&pipeline, sent));
    let silent = || PipelineError::next("the downstream node is not responding");
    let sent = sent.await.flatten().ok_or_else(silent)?;
    sent.map_err(|fault| PipelineError::next(fault.message))?;
    shard.peers_for(&header).record_response(next.address);
    Ok(())
}

async fn store<E: Env>(
    shard: &Rc<Shard<E>>,
    header: WriteBlock,
    stream: &Stream,
    (batched, data): SmallBlock,
) -> Result<(), PipelineError> {
    let mut writer = open_with_timeout(shard, &header).await?;
    let info = writer.info();
    let pacer = StreamPacer::new(shard, stream, info.storage);
    let _turn = pacer.as_ref().and_then(|pacer| {
        writer.join_queue(pacer.queue(Run::WRITES), header.sync_on_close);
        pacer.bypass()
    });
    let (owner, request) = (Rc::clone(shard), header.clone());
    let write = async move {
        if let Err(error) = writer.write(0, &data, &batched.checksums).await {
            Box::pin(keep_for_recovery(&owner, &request, writer)).await;
            return Err(failed_here(error));
        }
        let durably = request.sync_on_close && !Planted::SkipBatchSync.is_on();
        finalize(&owner, &request, writer, None, durably).await
    };
    let disk = shard.disk_of(header.block.id);
    let written = disk.run_for_writer(&header, write).await;
    if let Err(failure) = written.map_err(PipelineError::here).flatten() {
        // The NameNode cannot delete a replica that it has never heard of.
        (shard.report_change(info.storage, info.block, ChangeKind::Receiving)).await;
        return Err(failure);
    }
    stream.count_written(&shard.activity, header.expected_length);
    Ok(())
}
