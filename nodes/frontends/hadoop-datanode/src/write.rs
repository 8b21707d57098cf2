//! Serves WRITE_BLOCK by running the DataNode's native receiver with the client as its upstream.

use crate::chunker::{Chunker, stored_chunk};
use crate::client::{Client, ClientError, Input};
use crate::framer::Framer;
use crate::probe::{PROBE_INTERVAL_MS, find_dead};
use crate::slow_response::SlowResponse;
use crate::status::Failure;
use crate::target::{forget, link, targets_of};
use bytes::{Bytes, BytesMut};
use hadal_datanode::{AckSink, Arrival, FrameSource, PipelineError};
use hadal_env::{Sockets, TcpStream, pause, when_woken, within};
use hadal_hadoop::hdfs::{parse_storage, requested_storage_type};
use hadal_hadoop::transfer::{
    BlockConstructionStage, BlockOpResponseProto, DataChecksum, HEARTBEAT, OpWriteBlockProto,
    PipelineAckProto, Status, TransferError, UNKNOWN_SEQNO,
};
use hadal_proto::frame::Ack;
use hadal_proto::transfer::{
    ReadBlock, ReadPurpose, WriteBlock, WriteStage, ack_timeout_ms, ack_timeout_step_ms,
};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, ClientId, GenerationStamp, Tick};
use prost::Message;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use tokio::sync::Mutex;

/// How long to wait for another packet before flushing the full packets received so far.
const FLUSH_DELAY_MS: u64 = 1;
/// The average interval between heartbeat acks. The first can take three times as long, which must
/// be less than the socket timeout that `hadal client-config` sets.
const KEEP_ALIVE_MS: u64 = 2_000;
/// Enough for the ack of an ordinary pipeline.
const ACK_BYTES: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The client is waiting for the response to its request.
    Setup,
    Streaming,
    /// The pipeline has failed, and the client gets nothing but the report of that failure.
    Failed,
}

/// The client's end of a pipeline.
struct Pipeline<'a, E: Sockets> {
    client: &'a Client<E>,
    request: &'a OpWriteBlockProto,
    response: SlowResponse,
    framer: RefCell<Framer>,
    phase: Cell<Phase>,
    /// A failed node and its status, to be reported when the client sends its next packet.
    deferred: Cell<Option<(usize, Status)>>,
    /// Whether the pipeline has acknowledged anything since the watchdog's last check.
    has_progressed: Cell<bool>,
    /// Whether the receiver is waiting for a packet. If not, the client's next one may lie unread.
    is_reading: Cell<bool>,
    /// Held while sending to the client, so that partly sent messages do not interleave.
    sending: Mutex<()>,
}

/// Writes a new block or resumes writing an existing one. The connection cannot be reused
/// afterward.
pub(crate) async fn write_block<E: Sockets>(
    client: &Client<E>,
    input: &mut Input,
    request: &OpWriteBlockProto,
) -> Result<(), ClientError> {
    let shard = &client.front_end.shard;
    let started = client.env().now();
    shard.record(|it| it.writers.record(client.is_local()));
    // Like HDFS, close the connection if the request is malformed.
    let checksum = DataChecksum::parse(&request.requested_checksum)?;
    // The generated getter would map an unknown stage to the first variant, which is an append.
    BlockConstructionStage::try_from(request.stage).map_err(|error| TransferError::Malformed {
        item: "WRITE_BLOCK",
        detail: error.to_string(),
    })?;
    let response = SlowResponse::new(started);
    let translated = response
        .during(client, pin!(translate(client, request, checksum)))
        .await;
    let (header, chunker) = match translated {
        Ok(translated) => translated,
        Err(failure) => return fail_setup(client, request, &response, failure).await,
    };
    let pipeline = &Pipeline {
        client,
        request,
        response,
        framer: RefCell::new(Framer::new(chunker)),
        phase: Cell::new(Phase::Setup),
        deferred: Cell::new(None),
        has_progressed: Cell::new(false),
        is_reading: Cell::new(false),
        sending: Mutex::new(()),
    };
    pipeline.serve(&header, input, started).await?;
    let Some((node, status)) = pipeline.deferred.get() else {
        return Ok(());
    };
    // Do not keep the buffer for packets, which is no longer paid for.
    if !std::mem::take(input).has_packet() {
        let mut byte = BytesMut::with_capacity(1);
        let timeout_ms = client.front_end.options().stream_timeout_ms;
        within(client.env(), timeout_ms, client.stream.read(&mut byte))
            .await
            .transpose()?;
    }
    client
        .send_message(&PipelineAckProto::failed(UNKNOWN_SEQNO, node, status))
        .await
}

/// Blames the local node if it is shutting down. A stopping node loses its downstream connection,
/// and that is not the downstream node's fault.
fn adjust_blame<E: Sockets>(client: &Client<E>, failure: Failure) -> Failure {
    if (client.front_end.options().is_stopping)() {
        Failure::here(Fault::new(
            FaultClass::Retry,
            "this DataNode is shutting down",
        ))
    } else {
        failure
    }
}

/// Reports to the client that pipeline setup failed.
async fn fail_setup<E: Sockets>(
    client: &Client<E>,
    request: &OpWriteBlockProto,
    slow: &SlowResponse,
    failure: Failure,
) -> Result<(), ClientError> {
    let failure = adjust_blame(client, failure);
    let mut response = client.failed(failure.status, failure.reason);
    if let Some(bad_target) = failure
        .node
        .checked_sub(1)
        .and_then(|at| request.targets.get(at))
    {
        // A node that refused this user is still the right peer for the others.
        if !failure.is_busy {
            forget(
                &client.front_end.shard,
                &request.header.base_header,
                bad_target,
            );
        }
        response.first_bad_link = Some(link(bad_target));
    }
    client.send(slow.finish(response)).await
}

impl<E: Sockets> Pipeline<'_, E> {
    /// Receives the block until it is complete or the pipeline fails.
    async fn serve(
        &self,
        header: &WriteBlock,
        input: &mut Input,
        started: Tick,
    ) -> Result<(), ClientError> {
        let mut acks = self;
        let packets = PacketSource {
            pipeline: self,
            input,
            window: None,
        };
        let mut receiving = pin!(self.client.front_end.shard.write(
            self.client.host(),
            header,
            packets,
            &mut acks
        ));
        let watchdog = pin!(self.watchdog(header));
        let setup_timeout = pin!(self.setup_timeout(started));
        let serving = async {
            let failure = tokio::select! {
                biased;
                () = &mut receiving => return Ok(()),
                failure = when_woken(watchdog) => failure,
                failure = when_woken(setup_timeout) => failure,
            };
            // Notify the client right away so that it can start recovery while the receiver is still
            // closing the replica.
            futures_util::join!(self.fail(failure), receiving).0
        };
        let keep_alive = pin!(self.keep_alive());
        tokio::select! {
            biased;
            outcome = serving => outcome,
            never = when_woken(keep_alive) => match never {},
        }
    }

    /// Returns whether the client may be waiting for an ack. The receiver of an idle stream can get
    /// stuck on the disk before it has read the next packet. On a host that can send but not receive,
    /// it gets stuck too, and must let the client time out.
    fn may_be_awaited(&self) -> bool {
        let is_cut_off = || {
            let pool = self.request.header.base_header.block.pool();
            self.client.front_end.shard.has_lost_namenode(&pool)
        };
        !self.framer.borrow().ack_tracker.is_empty() || (!self.is_reading.get() && !is_cut_off())
    }

    /// Sends heartbeat acks while a packet is stuck, so that the client waits to be told which node
    /// has failed. The Java client's timeout runs from the last ack, even while it has nothing to
    /// send, and it drops the first node when that timeout expires.
    async fn keep_alive(&self) -> Infallible {
        let nodes = self.request.targets.len() + 1;
        let interval_ms = ack_timeout_step_ms(self.client.front_end.options().stream_timeout_ms);
        let mut previous = None;
        loop {
            pause(self.client.env(), interval_ms.clamp(1, KEEP_ALIVE_MS)).await;
            let _sending = self.sending.lock().await;
            if self.phase.get() == Phase::Setup
                && let Some(padding) = self.response.poll_padding(self.client.env().now())
            {
                drop(self.client.send(padding).await);
            }
            let oldest = self.framer.borrow().ack_tracker.oldest();
            let awaited = self.may_be_awaited().then_some(oldest);
            if awaited.is_some() && awaited == previous && self.phase.get() == Phase::Streaming {
                let ack = PipelineAckProto::new(HEARTBEAT, nodes);
                // The receiver notices a broken connection too, and has a replica to close.
                drop(self.client.send_message(&ack).await);
            }
            previous = awaited;
        }
    }

    /// Blames the next node just before the client would give up on the setup and blame this one.
    /// The timeouts of the steps can add up.
    async fn setup_timeout(&self, started: Tick) -> Failure {
        let stream_timeout_ms = self.client.front_end.options().stream_timeout_ms;
        let targets = self.request.targets.len();
        let timeout_ms =
            ack_timeout_ms(stream_timeout_ms, targets) + ack_timeout_step_ms(stream_timeout_ms) / 2;
        self.client
            .env()
            .sleep_until(started.after_ms(timeout_ms))
            .await;
        if targets == 0 || self.phase.get() != Phase::Setup {
            return pending().await;
        }
        let message = format!("the downstream nodes were not set up within {timeout_ms} ms");
        Failure::of(1, Fault::new(FaultClass::Retry, message))
    }

    /// Watches the pipeline while the client is waiting for it. Returns a failure if a node dies or
    /// the pipeline stays silent for too long.
    async fn watchdog(&self, header: &WriteBlock) -> Failure {
        let (env, options) = (self.client.env(), self.client.front_end.options());
        let targets = header.targets.iter();
        let targets: Vec<SocketAddr> = targets
            .filter_map(|target| target.address_for(header.block.id))
            .collect();
        // Wait longer than the receiver waits for the next node. That way the receiver times out
        // first and blames the right node.
        let timeout_ms = ack_timeout_ms(options.stream_timeout_ms, targets.len() + 1);
        let mut silent_ms = 0;
        loop {
            let was_waiting = self.phase.get() == Phase::Setup || self.may_be_awaited();
            env.sleep_until(env.now().after_ms(PROBE_INTERVAL_MS)).await;
            if self.has_progressed.take() || !was_waiting {
                silent_ms = 0;
                continue;
            }
            if let Some(failure) = Box::pin(find_dead(
                &self.client.front_end.shard,
                &header.pool,
                &targets,
            ))
            .await
            {
                return failure;
            }
            // Count intervals instead of elapsed time, so that a pause of this process cannot cause
            // a timeout.
            silent_ms += PROBE_INTERVAL_MS;
            if silent_ms >= timeout_ms {
                // The receiver may be waiting for this diagnosis before it blames the next node.
                if !targets.is_empty()
                    && let Some(fault) =
                        Box::pin(self.client.front_end.shard.diagnose_links(&header.pool)).await
                {
                    return Failure::here(fault);
                }
                let message = format!("no acknowledgment received for {timeout_ms} ms");
                return Failure::here(Fault::new(FaultClass::Retry, message));
            }
        }
    }

    /// Reports the first failure to the client.
    async fn fail(&self, failure: Failure) -> Result<(), ClientError> {
        let failure = adjust_blame(self.client, failure);
        let (address, node) = (self.client.stream.peer_addr(), failure.node);
        tracing::debug!(
            "the pipeline for {address} failed at node {node}: {}",
            failure.reason
        );
        let phase = self.phase.replace(Phase::Failed);
        let pool = self.request.header.base_header.block.pool();
        // To a host that can send but not receive, the NameNode and the next node both look dead.
        // If the client believed it, it would drop a healthy node and keep this one. Another packet
        // from the client rules that out, and without one, the client times out on this node.
        if phase == Phase::Streaming
            && node > 0
            && self.framer.borrow().ack_tracker.is_empty()
            && self.client.front_end.shard.has_lost_namenode(&pool)
        {
            self.deferred.set(Some((node, failure.status)));
            return Ok(());
        }
        let _sending = self.sending.lock().await;
        match phase {
            Phase::Setup => fail_setup(self.client, self.request, &self.response, failure).await,
            Phase::Streaming => {
                let packet = self
                    .framer
                    .borrow()
                    .ack_tracker
                    .oldest()
                    // libhdfs3 skips the ack for a heartbeat without looking at its status.
                    .filter(|packet| *packet != HEARTBEAT)
                    .unwrap_or(UNKNOWN_SEQNO);
                let ack = PipelineAckProto::failed(packet, node, failure.status);
                self.client.send_message(&ack).await
            }
            Phase::Failed => Ok(()),
        }
    }

    async fn acknowledge(&self, ack: &Ack) -> Result<(), ClientError> {
        self.has_progressed.set(true);
        if let Some(failure) = Failure::from_ack(ack) {
            return Box::pin(self.fail(failure)).await;
        }
        // prost writes single bytes, which is much cheaper with a `Vec` than with a `BytesMut`.
        let mut out = Vec::new();
        match (self.phase.get(), ack.sequence) {
            (Phase::Failed, _) => return Err(ClientError::Disconnected),
            (Phase::Setup, _) => {
                self.phase.set(Phase::Streaming);
                out = self
                    .response
                    .finish(BlockOpResponseProto::new(Status::Success, ""))
                    .into();
            }
            (Phase::Streaming, Some(sequence)) => {
                let ack_tracker = &mut self.framer.borrow_mut().ack_tracker;
                ack_tracker.handle_ack(sequence);
                for packet in ack_tracker.take_ready() {
                    out.reserve(ACK_BYTES);
                    PipelineAckProto::new(packet, self.request.targets.len() + 1)
                        .encode_length_delimited(&mut out)
                        .expect("a Vec grows as needed");
                }
            }
            (Phase::Streaming, None) => {}
        }
        let _sending = self.sending.lock().await;
        self.client.send(&out[..]).await
    }
}

fn upstream_error(error: ClientError) -> PipelineError {
    PipelineError::upstream(error.to_string())
}

impl<E: Sockets> AckSink for &Pipeline<'_, E> {
    async fn send_ack(&mut self, ack: &Ack) -> Result<(), PipelineError> {
        self.acknowledge(ack).await.map_err(upstream_error)
    }
}

/// Yields the client's packets as frames.
struct PacketSource<'a, E: Sockets> {
    pipeline: &'a Pipeline<'a, E>,
    input: &'a mut Input,
    window: Option<usize>,
}

struct ClearOnDrop<'a>(&'a Cell<bool>);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

impl<E: Sockets> FrameSource for PacketSource<'_, E> {
    fn is_local_hadoop_client(&self) -> bool {
        self.pipeline.client.is_local()
    }

    async fn next_frame(&mut self, max_bytes: usize) -> Result<Arrival, PipelineError> {
        let phase = &self.pipeline.phase;
        self.pipeline.is_reading.set(true);
        let _reading = ClearOnDrop(&self.pipeline.is_reading);
        let mut read = pin!(self.read_frame(max_bytes));
        // This task is also the one that fails the pipeline, so it needs no wakeup.
        std::future::poll_fn(|cx| match phase.get() {
            Phase::Failed => Err(upstream_error(ClientError::Disconnected)).into(),
            Phase::Setup | Phase::Streaming => read.as_mut().poll(cx),
        })
        .await
    }

    fn limit_window(&mut self, bytes: Option<usize>) -> bool {
        if std::mem::replace(&mut self.window, bytes) != bytes {
            self.pipeline.client.stream.limit_unread(bytes);
        }
        true
    }
}

impl<E: Sockets> PacketSource<'_, E> {
    async fn read_frame(&mut self, max_bytes: usize) -> Result<Arrival, PipelineError> {
        let Pipeline { client, framer, .. } = self.pipeline;
        loop {
            if let Some(frame) = framer.borrow_mut().poll_frame() {
                return Ok(Arrival::Whole(frame));
            }
            let has_unflushed = framer.borrow().has_unflushed();
            let packet = if has_unflushed {
                within(
                    client.env(),
                    FLUSH_DELAY_MS,
                    self.input.packet(client, max_bytes),
                )
                .await
            } else {
                Some(self.input.packet(client, max_bytes).await)
            };
            let mut framer = framer.borrow_mut();
            match packet.transpose().map_err(upstream_error)? {
                Some(Arrival::TooLarge(length)) => return Ok(Arrival::TooLarge(length)),
                Some(Arrival::Whole(packet)) => framer
                    .handle_packet(&packet, self.input.has_packet())
                    .map_err(PipelineError::here)?,
                None => framer.handle_pause(),
            }
        }
    }
}

/// Translates the request into Hadal's native form and creates the chunker for its packets.
async fn translate<E: Sockets>(
    client: &Client<E>,
    request: &OpWriteBlockProto,
    checksum: DataChecksum,
) -> Result<(WriteBlock, Chunker), Failure> {
    let (front_end, base) = (&*client.front_end, &request.header.base_header);
    let known = base.block.block();
    let old = known.generation_stamp;
    let acked = request.min_bytes_rcvd;
    let stage = match request.stage() {
        BlockConstructionStage::PipelineSetupCreate if !request.header.client_name.is_empty() => {
            WriteStage::Create
        }
        // After an earlier attempt, some nodes may have an open replica while others have a
        // finalized one. `AppendRecovery` is the only stage that accepts both.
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
                "UnsupportedOperation: WRITE_BLOCK with stage {other:?} from '{}'; Hadal accepts writes from clients, but not from HDFS DataNodes",
                request.header.client_name
            );
            return Err(Failure::here(Fault::new(FaultClass::Unsupported, message)));
        }
    };
    let is_new = stage == WriteStage::Create;
    let (storages, types) = (&request.target_storage_ids, &request.target_storage_types);
    let targets = targets_of(front_end, base, &request.targets, storages, types).await?;
    let mut header = WriteBlock {
        pool: base.block.pool(),
        block: if is_new {
            Block { length: 0, ..known }
        } else {
            Block {
                generation_stamp: GenerationStamp(request.latest_generation_stamp),
                length: acked,
                ..known
            }
        },
        stage,
        storage: parse_storage(request.storage_id()).unwrap_or_default(),
        storage_type: requested_storage_type(request.storage_type),
        targets,
        bytes_per_checksum: stored_chunk(checksum),
        writer_crc: Some(checksum.writer_crc()),
        client: ClientId::default(),
        sync_on_close: front_end.options().sync_on_close,
        tolerates_pauses: true,
        expected_length: known.length.max(acked),
        token: base.block_token(),
        trace: None,
        upstream: Vec::new(),
    };
    // Close recovery does not need any existing data.
    let chunker = if is_new || matches!(stage, WriteStage::CloseRecovery { .. }) {
        Chunker::new(checksum, header.bytes_per_checksum, 0, Bytes::new())
    } else {
        let mut end = Box::pin(replica_end(client, &header, old)).await;
        // A node that has rejected the token must not dial the targets.
        let may_recover = matches!(&end, Err(fault) if fault.class == FaultClass::Retry);
        if may_recover && Box::pin(front_end.shard.await_paused_disk(&header)).await {
            end = Box::pin(replica_end(client, &header, old)).await;
        }
        let (chunk, tail) = end.map_err(Failure::here)?;
        header.bytes_per_checksum = chunk;
        Chunker::new(checksum, chunk, acked, tail)
    };
    Ok((header, chunker))
}

/// Returns the replica's chunk size and the bytes after its last chunk boundary. Both are needed
/// because the client resumes exactly at the end of the block and may use a different chunk size.
async fn replica_end<E: Sockets>(
    client: &Client<E>,
    header: &WriteBlock,
    old: GenerationStamp,
) -> Result<(u32, Bytes), Fault> {
    let length = header.block.length;
    let request = ReadBlock {
        pool: header.pool.clone(),
        block: Block {
            generation_stamp: old,
            ..header.block
        },
        offset: length.saturating_sub(1),
        length: length.min(1),
        token: header.token.clone(),
        trace: None,
        purpose: ReadPurpose::Client,
    };
    let shard = &client.front_end.shard;
    let mut read = shard.read_for_writer(client.host(), &request).await?;
    let chunk = read.reply.bytes_per_checksum;
    let tail_len = (length % u64::from(chunk)) as usize;
    if tail_len == 0 {
        return Ok((chunk, Bytes::new()));
    }
    let Some(part) = read
        .next()
        .await?
        .filter(|part| part.data.len() >= tail_len)
    else {
        let message = format!(
            "the replica of {} is shorter than the acknowledged length of {length} bytes",
            header.block
        );
        return Err(Fault::new(FaultClass::StaleReplica, message));
    };
    // These bytes are about to get a new checksum, so verify them first to avoid masking
    // corruption.
    if part.crcs().next() != Some(crc32c::crc32c(&part.data)) {
        let message = format!(
            "the last chunk of {} does not match its checksum",
            header.block
        );
        return Err(Fault::new(FaultClass::Corrupt, message));
    }
    Ok((chunk, Bytes::copy_from_slice(&part.data[..tail_len])))
}
