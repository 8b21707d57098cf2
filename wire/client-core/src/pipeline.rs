//! Writes one block to its DataNodes. [`BlockStream`] makes the decisions, [`AppendStream`] carries
//! the frames, and [`Pipeline`] connects the two and recovers from node failures.

mod append_stream;
mod group;
mod recovery;
mod replace;

pub(crate) use group::GroupWriter;

use crate::budget::Reservation;
use crate::dfs::DistributedFileSystem;
use crate::error::ClientError;
use crate::file_handle::FileHandle;
use crate::options::KeepStamp;
use crate::peers::Lane;
use append_stream::{AppendStream, Failure, OutFrame, Watchdog};
use hadal_datastream::{AvoidedNodes, BlockStream, Packet};
use hadal_env::{Address, Expect, Runtime};
use hadal_proto::client::{BlockToken, LocatedBlock, ReplicaTarget};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{WriteBlock, WriteStage, ack_timeout_ms};
use hadal_proto::{Fault, FaultClass};
use hadal_types::{Block, DatanodeUuid, Role};
use std::pin::pin;
use std::sync::Arc;

/// The delay between attempts to reach a restarting node.
const RESTART_PAUSE_MS: u64 = 500;
/// The timeout for one attempt to reach a restarting node.
const RESTART_ATTEMPT_TIMEOUT_MS: u64 = 2_000;

/// The level of durability that a flush waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flush {
    /// The data is in the page cache of every node in the pipeline (`hflush`).
    ToPageCaches,
    /// The data is on the disk of every node in the pipeline (`hsync`).
    ToDisks,
}

/// The condition that [`Pipeline::drive`] waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    /// All pushed packets have been sent, and the window of unacknowledged bytes is not full.
    WindowOpen,
    /// All pushed packets have been acknowledged.
    Drained,
    /// All pushed packets have been flushed to the given level.
    Flushed(Flush),
    /// The end of the block has been acknowledged. If `durable` is set, the block is also on disk,
    /// even if `client.sync_on_close` is off.
    Finished { durable: bool },
}

/// The write pipeline for one block.
pub(crate) struct Pipeline<R: Runtime> {
    dfs: DistributedFileSystem<R>,
    file: FileHandle,
    /// The previous block, which is committed when this one is allocated.
    previous: Option<Block>,
    token: BlockToken,
    /// Nodes that failed while earlier blocks were being written. They are used only if too few
    /// other nodes are available.
    avoid: Vec<DatanodeUuid>,
    state: BlockStream,
    /// The bytes that the DataNodes should reserve, or 0 for none.
    expected_length: u64,
    lane: Lane<R>,
    /// The memory for unacknowledged packets. Without it, each packet is awaited.
    window: Option<Reservation>,
    /// `None` before the first call, and during recovery until a new pipeline is set up.
    stream: Option<AppendStream<R>>,
    /// Set while a call is running. If it is still set when the next call starts, the previous call
    /// was canceled.
    in_call: bool,
    /// Whether the writer has confirmed its lease with the NameNode since the DataNodes first
    /// received data for this block.
    is_confirmed: bool,
}

impl<R: Runtime> Pipeline<R> {
    /// Allocates a block and commits `previous` in the same call.
    ///
    /// Recently failed nodes are excluded. If that leaves too few nodes for a full pipeline, only
    /// the most recently failed node is excluded, because a short pipeline is worse than retrying a
    /// node that may be dead.
    pub(crate) async fn create(
        dfs: DistributedFileSystem<R>,
        file: FileHandle,
        previous: Option<Block>,
        avoided: &mut AvoidedNodes,
    ) -> Result<Self, ClientError> {
        let mut avoid = avoided.list(dfs.shared.runtime.now());
        let mut located = file.allocate(&dfs, previous, &avoid, &[]).await?;
        if located.locations.len() < usize::from(file.replication) && avoid.len() > 1 {
            file.abandon(&dfs, located.block).await?;
            avoid.drain(..avoid.len() - 1);
            located = file.allocate(&dfs, previous, &avoid, &[]).await?;
            avoided.keep_newest();
        }
        Ok(Self {
            previous,
            avoid,
            ..Self::allocated(dfs, file, located)
        })
    }

    /// Creates the pipeline for a newly allocated block that no DataNode has yet.
    pub(crate) fn allocated(
        dfs: DistributedFileSystem<R>,
        file: FileHandle,
        located: LocatedBlock,
    ) -> Self {
        let state = BlockStream::new(located.block, located.locations);
        Self::new(dfs, file, located.token, state)
    }

    /// Reopens a file's last block for append. Obtains a new generation stamp, sets up the pipeline
    /// with it, and reports the pipeline to the NameNode. If `keep` is set, the client keeps the
    /// old generation stamp and leaves these steps to the first DataNode.
    pub(crate) async fn reopen(
        dfs: DistributedFileSystem<R>,
        file: FileHandle,
        located: LocatedBlock,
        keep: Option<KeepStamp>,
    ) -> Result<Self, ClientError> {
        let state = BlockStream::reopen(located.block, located.locations);
        let mut pipeline = Self {
            is_confirmed: true,
            ..Self::new(dfs, file, located.token, state)
        };
        let failure = match keep {
            None => pipeline.resume_block().await?,
            Some(_) => pipeline.resume_keeping_stamp().await.err(),
        };
        match failure {
            None => {}
            Some(failure) if keep == Some(KeepStamp::OrClose) => {
                return Err(Fault::new(FaultClass::Retry, failure.reason).into());
            }
            Some(failure) => pipeline.recover(failure).await?,
        }
        Ok(pipeline)
    }

    async fn resume_keeping_stamp(&mut self) -> Result<(), Failure> {
        self.set_up(self.state.recovery_stage(), true).await?;
        self.state.handle_recovered();
        Ok(())
    }

    fn new(
        dfs: DistributedFileSystem<R>,
        file: FileHandle,
        token: BlockToken,
        state: BlockStream,
    ) -> Self {
        let options = dfs.shared.options.replacement.clone();
        Self {
            lane: dfs.shared.peers.lane(),
            window: None,
            // A thousand stalled uploads would otherwise make each DataNode look full.
            expected_length: if file.is_relayed { 0 } else { file.block_size },
            dfs,
            file,
            previous: None,
            token,
            avoid: Vec::new(),
            state: state.with_options(options),
            stream: None,
            in_call: false,
            is_confirmed: false,
        }
    }

    /// Returns the block with its current generation stamp and acknowledged length.
    pub(crate) fn block(&self) -> Block {
        self.state.block()
    }

    /// Returns the nodes in the pipeline, in order.
    pub(crate) fn nodes(&self) -> &[ReplicaTarget] {
        self.state.nodes()
    }

    /// Returns the nodes that have failed while writing this block.
    pub(crate) fn bad_nodes(&self) -> &[DatanodeUuid] {
        self.state.bad_nodes()
    }

    /// Returns whether the end of the block has been requested, after which no more packets may be
    /// pushed.
    pub(crate) fn is_ending(&self) -> bool {
        self.state.is_ending()
    }

    /// Queues a packet. The next call that drives the pipeline sends it.
    pub(crate) fn push(&mut self, packet: Packet) {
        self.state.push(packet);
    }

    /// Sends all queued packets, and waits until the window of unacknowledged bytes has room.
    pub(crate) async fn send(&mut self) -> Result<(), ClientError> {
        self.drive(Goal::WindowOpen).await
    }

    /// Waits for the outstanding acknowledgments, and gives up the window's memory.
    pub(crate) async fn drain(&mut self) -> Result<(), ClientError> {
        match self.window {
            Some(_) => self.drive(Goal::Drained).await,
            None => Ok(()),
        }
    }

    /// Waits until every node has all pushed data.
    pub(crate) async fn flush(&mut self, flush: Flush) -> Result<(), ClientError> {
        self.drive(Goal::Flushed(flush)).await?;
        if !self.is_confirmed {
            // Confirm the lease on the block's first flush. Lease recovery could have dropped the
            // block before any DataNode had data for it, in which case this writer has lost the
            // file and must not acknowledge the flush. Once this check passes, any later lease
            // recovery will find the flushed bytes.
            self.file.report_length(&self.dfs, None).await?;
            self.is_confirmed = true;
        }
        Ok(())
    }

    /// Ends the block at `length` bytes, all of which must have been pushed, and waits until every
    /// node has finalized its replica. If `durable` is set, the replicas are also synced to disk,
    /// even if `client.sync_on_close` is off.
    pub(crate) async fn finish(&mut self, length: u64, durable: bool) -> Result<(), ClientError> {
        self.state.finish(length);
        if self.file.is_relayed {
            // If nothing has been sent yet, this lets the DataNodes use a small buffer.
            self.expected_length = length;
        }
        self.drive(Goal::Finished { durable }).await?;
        // Warn only if a node has failed. A single replica is expected on a cluster that has only
        // one DataNode.
        let has_lost_nodes = !self.bad_nodes().is_empty() || !self.avoid.is_empty();
        if let [only] = self.nodes()
            && has_lost_nodes
            && self.file.replication > 1
        {
            tracing::warn!(
                target: hadal_trace::USER_TARGET,
                "{}: {} has only 1 of {} replicas, on {}, because other DataNodes failed or were \
                 unreachable; check them and the network between them",
                self.file.path,
                self.block(),
                self.file.replication,
                only.name
            );
        }
        Ok(())
    }

    /// Closes the stream without finishing the block.
    pub(crate) fn abort(&mut self) {
        if let Some(mut stream) = self.stream.take() {
            stream.reset();
        }
    }

    /// Drives the pipeline until `goal` is reached, recovering from failures along the way.
    ///
    /// If this future is dropped, the state of the stream is unknown, so the next call sets the
    /// stream up again first.
    async fn drive(&mut self, goal: Goal) -> Result<(), ClientError> {
        if std::mem::replace(&mut self.in_call, true) {
            self.abort();
            let next = self.state.handle_interrupted();
            self.run_recovery(next).await?;
        }
        while let Err(failure) = self.try_drive(goal).await {
            self.recover(failure).await?;
        }
        self.in_call = false;
        // The first node has just sent acknowledgments, so record that its connection is alive.
        let options = &self.dfs.shared.options;
        let first = self.state.nodes().first();
        if matches!(goal, Goal::Flushed(_) | Goal::Finished { .. })
            && let Some(address) =
                first.and_then(|node| options.address_of(node, self.state.block().id))
        {
            self.lane.record_response(address);
        }
        Ok(())
    }

    /// Drives the stream until `goal` is reached or the stream fails.
    async fn try_drive(&mut self, goal: Goal) -> Result<(), Failure> {
        if self.stream.is_none() {
            self.set_up(WriteStage::Create, false).await?;
        }
        let stream = self.stream.as_mut().expect("the stream was set up above");
        let state = &mut self.state;
        stream.drain_acks(state)?;
        while let Some(packet) = state.poll_send() {
            let frame = OutFrame::data(packet, self.file.bytes_per_checksum as usize);
            stream.send(state, frame).await?;
            stream.drain_acks(state)?;
        }
        match goal {
            Goal::WindowOpen => {
                // Reserve only what is in flight, so that slow writers leave room for others.
                let shared = &self.dfs.shared;
                self.window = None;
                let bytes = state.in_flight().min(shared.options.write_window_bytes);
                let bytes = bytes.min(shared.budget.reservable());
                self.window = shared.budget.try_reserve(bytes);
                let window = if self.window.is_some() { bytes } else { 0 };
                stream
                    .wait_for_acks(state, |_, block| block.in_flight() <= window)
                    .await
            }
            Goal::Drained => {
                stream
                    .wait_for_acks(state, |_, block| block.in_flight() == 0)
                    .await?;
                self.window = None;
                Ok(())
            }
            Goal::Flushed(flush) => {
                let kind = match flush {
                    Flush::ToPageCaches => FrameKind::Flush,
                    Flush::ToDisks => FrameKind::Sync,
                };
                let flush = stream.send(state, OutFrame::bare(kind, 0)).await?;
                stream
                    .wait_for_acks(state, |stream, _| stream.has_acked(flush))
                    .await?;
                state.handle_flushed();
                self.window = None;
                Ok(())
            }
            Goal::Finished { durable } => {
                if let Some(length) = state.poll_finish() {
                    stream.send_end(state, length, durable).await?;
                }
                stream
                    .wait_for_acks(state, |_, block| block.is_finished())
                    .await
            }
        }
    }

    /// Opens the append stream to the first node. If `wait` is set, also waits until the entire
    /// pipeline is set up.
    async fn set_up(&mut self, stage: WriteStage, wait: bool) -> Result<(), Failure> {
        let Some(first) = self.state.nodes().first().cloned() else {
            return Err(Failure::at_first_node("no DataNode in the pipeline".into()));
        };
        let block = self.state.block();
        let header = WriteBlock {
            pool: self.file.pool.clone(),
            block,
            stage,
            storage: first.storage,
            storage_type: first.storage_type,
            targets: self.state.nodes()[1..].to_vec(),
            bytes_per_checksum: self.file.bytes_per_checksum,
            writer_crc: None,
            tolerates_pauses: false,
            client: self.dfs.client_id(),
            sync_on_close: self.dfs.shared.options.sync_on_close,
            expected_length: self.expected_length,
            token: self.token.clone(),
            trace: hadal_trace::current(),
            upstream: Vec::new(),
        };
        let address = self
            .dfs
            .shared
            .options
            .address_of(&first, block.id)
            .ok_or_else(|| {
                let (name, address) = (&first.name, &first.address);
                Failure::at_first_node(format!("{name} has a malformed address: {address}"))
            })?;
        let expect = Expect::node(Role::Datanode, first.name.clone());
        let mut watchdog = self.watchdog(self.state.nodes());
        if self.state.awaits_restart() {
            watchdog.stall_timeout_ms = watchdog.stall_timeout_ms.min(RESTART_ATTEMPT_TIMEOUT_MS);
        }
        let opened = watchdog
            .wait(pin!(self.open_stream(&header, &address, &expect, wait)))
            .await;
        let stream = opened.unwrap_or_else(|_| {
            let reason = format!("timed out waiting for {} to respond", first.name);
            Err(Failure::at_first_node(reason))
        })?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Performs the part of [`Self::set_up`] that is subject to the timeout.
    async fn open_stream(
        &mut self,
        header: &WriteBlock,
        address: &Address,
        expect: &Expect,
        wait: bool,
    ) -> Result<AppendStream<R>, Failure> {
        let opened = self.lane.open_pipeline(address, expect, header);
        let opened = opened.await.map_err(|error| Failure::net(&error))?;
        let has_acked = opened.first_ack.is_some();
        let watchdog = self.watchdog(self.state.nodes());
        let mut stream = AppendStream::new(watchdog, opened, &mut self.state)?;
        if wait && !has_acked {
            stream.wait_for_setup(&mut self.state).await?;
            self.lane.record_response(address);
        }
        Ok(stream)
    }

    /// Returns the limits for waiting on the first of `nodes`.
    fn watchdog(&self, nodes: &[ReplicaTarget]) -> Watchdog<R> {
        let (shared, id) = (&self.dfs.shared, self.state.block().id);
        let options = &shared.options;
        let connection_timeout_ms = u64::from(options.connection_timeout_ms);
        Watchdog {
            runtime: shared.runtime.clone(),
            liveness: Arc::clone(&shared.peers.liveness),
            pipeline: nodes
                .iter()
                .filter_map(|it| options.address_of(it, id))
                .collect(),
            silence_timeout_ms: match self.state.nodes() {
                // There is no other node to continue with.
                [_] => connection_timeout_ms,
                _ => connection_timeout_ms / 2,
            },
            // This grows with the number of nodes, so that the node just upstream of a faulty node
            // times out first and reports which node failed.
            stall_timeout_ms: ack_timeout_ms(options.stream_timeout_ms, nodes.len()),
        }
    }
}
