//! Serves WRITE_BLOCK.

use crate::answer::{Broken, answer};
use crate::chunker::{Chunker, stored_chunk};
use crate::client::{Client, ClientError};
use crate::datanode::Writing;
use crate::forward::{Stopped, forward};
use crate::probe::unless_dead;
use crate::server::Shared;
use crate::status::Failure;
use crate::target::{forget, link, targets_of};
use bytes::{Bytes, BytesMut};
use futures_util::TryFutureExt;
use futures_util::future::{Either, select};
use hadal_hadoop::transfer::{
    BlockConstructionStage, BlockOpResponseProto, DataChecksum, OpWriteBlockProto,
    PipelineAckProto, Status, TransferError, UNKNOWN_SEQNO,
};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{ReadBlock, WriteBlock, WriteStage, ack_timeout_ms};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, ClientId, GenerationStamp};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// How many packets may be announced ahead of their frames.
const TOLD_AHEAD: usize = 128;
/// When the pipeline stops accepting frames, its last acknowledgement is waited for this long.
const LAST_WORD: Duration = Duration::from_millis(500);

/// A pipeline that was set up.
struct Pipeline<'a> {
    writing: Writing<'a>,
    chunker: Chunker,
    /// The addresses of the nodes after this one.
    targets: Vec<SocketAddr>,
}

/// Writes a new block or continues one. The connection cannot be used afterwards.
pub(crate) async fn write_block(
    client: &mut Client<'_>,
    shared: &Shared,
    asked: &OpWriteBlockProto,
) -> Result<(), ClientError> {
    // Like HDFS, this closes the connection on a malformed request.
    let checksum = DataChecksum::parse(&asked.requested_checksum)?;
    // The generated getter would turn an unknown stage into the first one, which is an append.
    BlockConstructionStage::try_from(asked.stage).map_err(|error| TransferError::Malformed {
        what: "WRITE_BLOCK",
        detail: error.to_string(),
    })?;
    let nodes = asked.targets.len() + 1;
    let block = asked.header.base_header.block.block();
    let patience = ack_timeout_ms(shared.options.stream_timeout_ms, nodes);
    let patience = Duration::from_millis(patience);
    let outcome = timeout(patience, set_up(shared, asked, checksum)).await;
    let outcome = outcome.unwrap_or_else(|_| {
        let message = format!("the pipeline was not set up within {patience:?}");
        Err(Failure::here(Fault::new(FaultClass::Retry, message)))
    });
    let pipeline = match outcome {
        Ok(pipeline) => pipeline,
        Err(failure) => {
            tracing::debug!(
                "setting up a pipeline for {}: node {}: {}",
                client.address,
                failure.node,
                failure.reason
            );
            let mut response = client.failed(failure.status, failure.reason);
            if let Some(bad) = failure
                .node
                .checked_sub(1)
                .and_then(|at| asked.targets.get(at))
            {
                forget(&shared.datanode, block.id, bad);
                response.first_bad_link = Some(link(bad));
            }
            return client.output.message(&response).await;
        }
    };
    let ready = BlockOpResponseProto::new(Status::Success, "");
    client.output.message(&ready).await?;
    // Closing a block again needs no data.
    let Some(pipeline) = pipeline else {
        return Ok(());
    };
    match stream(client, pipeline, patience).await {
        Ok(()) => Ok(()),
        Err(Broken::Client(error)) => Err(error),
        Err(Broken::Pipeline { failure, packet }) => {
            tracing::debug!(
                "a pipeline of {} failed at node {}: {}",
                client.address,
                failure.node,
                failure.reason
            );
            let ack = PipelineAckProto::failed(packet, failure.node, failure.status);
            client.output.message(&ack).await
        }
    }
}

/// Forwards packets and acknowledgements.
async fn stream(
    client: &mut Client<'_>,
    pipeline: Pipeline<'_>,
    patience: Duration,
) -> Result<(), Broken> {
    let Pipeline {
        mut writing,
        chunker,
        targets,
    } = pipeline;
    let (tell, told) = mpsc::channel(TOLD_AHEAD);
    let (acknowledge, acknowledged) = watch::channel(None);
    let forwarding = forward(
        &mut client.input,
        &mut writing.sender,
        chunker,
        tell,
        acknowledged,
    );
    let answering = answer(
        &mut writing.acks,
        &mut client.output,
        told,
        &acknowledge,
        &targets,
        patience,
    );
    let here = |fault| Broken::Pipeline {
        failure: Failure::here(fault),
        packet: UNKNOWN_SEQNO,
    };
    match select(pin!(forwarding), pin!(answering)).await {
        Either::Left((Ok(()), answering)) => answering.await,
        Either::Left((Err(Stopped::Client(error)), _)) => Err(Broken::Client(error)),
        Either::Left((Err(Stopped::Refused(fault)), _)) => Err(here(fault)),
        Either::Left((Err(Stopped::Pipeline(error)), answering)) => {
            let said = timeout(LAST_WORD, answering).await;
            let lost = Fault::new(FaultClass::Retry, error.to_string());
            said.unwrap_or_else(|_| Err(here(lost)))
        }
        Either::Right((outcome, _)) => outcome,
    }
}

/// Sets up the pipeline: this node first, then the targets. `None`: no data follows.
async fn set_up<'a>(
    shared: &'a Shared,
    asked: &OpWriteBlockProto,
    checksum: DataChecksum,
) -> Result<Option<Pipeline<'a>>, Failure> {
    let base = &asked.header.base_header;
    let known = base.block.block();
    let old = known.generation_stamp;
    let acked = asked.min_bytes_rcvd;
    let stage = match asked.stage() {
        BlockConstructionStage::PipelineSetupCreate if !asked.header.client_name.is_empty() => {
            WriteStage::Create
        }
        // After an earlier attempt some nodes may have an open replica and others a finished one. Only this stage
        // accepts both.
        BlockConstructionStage::PipelineSetupAppend
        | BlockConstructionStage::PipelineSetupAppendRecovery => WriteStage::AppendRecovery { old },
        BlockConstructionStage::PipelineSetupStreamingRecovery => {
            WriteStage::StreamingRecovery { old, acked }
        }
        BlockConstructionStage::PipelineCloseRecovery => {
            WriteStage::CloseRecovery { old, length: acked }
        }
        other => {
            let message = format!(
                "UnsupportedOperation: WRITE_BLOCK with stage {other:?} from '{}'; only clients write here, not DataNodes of HDFS",
                asked.header.client_name
            );
            return Err(Failure::here(Fault::new(FaultClass::Unsupported, message)));
        }
    };
    let is_new = stage == WriteStage::Create;
    let storages = &asked.target_storage_ids;
    let targets = targets_of(&shared.datanode, base, &asked.targets, storages).await?;
    let mut header = WriteBlock {
        pool: base.block.pool(),
        block: if is_new {
            Block { length: 0, ..known }
        } else {
            Block {
                generation_stamp: GenerationStamp(asked.latest_generation_stamp),
                length: acked,
                ..known
            }
        },
        stage,
        storage: Default::default(),
        targets,
        bytes_per_checksum: stored_chunk(checksum),
        writer_crc: Some(checksum.writer_crc()),
        client: ClientId::default(),
        sync_on_close: shared.options.sync_on_close,
        tolerates_pauses: true,
        expected_length: known.length.max(acked),
        token: base.block_token(),
    };
    let is_closing = matches!(header.stage, WriteStage::CloseRecovery { .. });
    let chunker = if is_new || is_closing {
        Chunker::new(checksum, header.bytes_per_checksum, 0, Bytes::new())
    } else {
        let end = replica_end(shared, &header, old).await;
        let (chunk, tail) = end.map_err(Failure::here)?;
        header.bytes_per_checksum = chunk;
        Chunker::new(checksum, chunk, acked, tail)
    };
    let targets = header.targets.iter();
    let targets: Vec<_> = targets
        .filter_map(|target| target.address_for(known.id))
        .collect();
    let opening = shared.datanode.write(&header).map_err(Failure::here);
    let (writing, ack) = unless_dead(&targets, opening).await?;
    match Failure::in_ack(&ack) {
        Some(failure) => Err(failure),
        None if is_closing => Ok(None),
        None => Ok(Some(Pipeline {
            writing,
            chunker,
            targets,
        })),
    }
}

/// The chunk size of the replica and the bytes after its last chunk boundary. They are needed as the client may use
/// another chunk size and continues exactly where the block ends.
async fn replica_end(
    shared: &Shared,
    header: &WriteBlock,
    old: GenerationStamp,
) -> Result<(u32, Bytes), Fault> {
    let length = header.block.length;
    let asked = ReadBlock {
        pool: header.pool.clone(),
        block: Block {
            generation_stamp: old,
            ..header.block
        },
        offset: length.saturating_sub(1),
        length: length.min(1),
        token: header.token.clone(),
    };
    let mut reading = shared.datanode.read(&asked).await?;
    let chunk = reading.reply.bytes_per_checksum;
    let wanted = length.checked_rem(chunk.into()).unwrap_or_default();
    let wanted = usize::try_from(wanted).expect("less than a chunk");
    let mut tail = BytesMut::with_capacity(wanted);
    while tail.len() < wanted {
        let frame = reading.frames.next().await;
        let frame = frame.map_err(|error| Fault::new(FaultClass::Retry, error.to_string()))?;
        match frame {
            Some(frame) if frame.head.kind == FrameKind::Data => {
                frame
                    .payload
                    .iter()
                    .for_each(|piece| tail.extend_from_slice(piece));
            }
            _ => {
                let message = format!(
                    "the replica of {} ends before byte {length}, which was acknowledged",
                    header.block
                );
                return Err(Fault::new(FaultClass::StaleReplica, message));
            }
        }
    }
    tail.truncate(wanted);
    Ok((chunk.max(1), tail.freeze()))
}
