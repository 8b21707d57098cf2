//! The stages that a block's frames pass through on one DataNode.
//!
//! ```text
//! upstream --> store --> forward --> flush --> relay_acks --> upstream
//!                           |                      ^
//!                           +-----> next node -----+
//! ```
//!
//! A frame is verified and stored before it is forwarded, so no node is ever ahead of the one before
//! it. Acks keep moving while the disk works. The stages share one task, which polls them from left
//! to right. A stage therefore sees the work of earlier stages without being woken, and one event
//! costs one poll. Timers are not reset for each frame. They check their deadline when they fire.

use super::downstream::unless_isolated;
use super::incoming::is_copy;
use super::upstream::{AckSink, Arrival, FrameSource};
use super::write_memory::WriteMemory;
use crate::common::streams::Stream;
use crate::error::failed_here;
use crate::shard::pacing::StreamPacer;
use crate::shard::timeouts::{ERROR_ACK_WAIT_MS, addresses_of};
use crate::shard::{NetConn, Shard, VolumeDisk, fingerprints};
use futures_util::FutureExt;
use futures_util::future::{Either, FusedFuture, LocalBoxFuture, poll_immediate, select};
use hadal_blockpool::disk_turns::{Run, TurnKind};
use hadal_blockpool::fingerprints::RunningCrc;
use hadal_blockpool::flushes::{Flushes, Upkeep};
use hadal_blockpool::receiver::{Durability, Work, durability_of};
use hadal_blockpool::stream_budget::Rank;
use hadal_blockpool::{BlockReceiver, PipelineError};
use hadal_env::{Env, until, when_woken};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{WriteBlock, WriteStage, ack_timeout_ms};
use hadal_quic::{AckReceiver, AppendSender, Frame, STALL_MS};
use hadal_types::{Planted, Tick};
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn, ready};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::Poll;
use store_replica::{ReplicaWriter, StoreError, Visibility, Writeback};

/// A stream that never has to wait yields after this many bytes, so that its frames and acks are sent.
const YIELD_BYTES: u32 = 512 << 10;

/// Why a stream receives no more frames.
enum Stop {
    Failed(PipelineError),
    /// Another stage has failed.
    Interrupted,
}

impl From<PipelineError> for Stop {
    fn from(failure: PipelineError) -> Self {
        Self::Failed(failure)
    }
}

/// The replica that a stream writes, and the schedule for it.
struct Destination<'a, E: Env> {
    writer: &'a mut ReplicaWriter<VolumeDisk<E>>,
    flushes: Flushes,
    memory: WriteMemory<'a>,
    /// What was already waiting behind the last frame.
    following: Option<Result<Arrival, PipelineError>>,
    /// A timer that fires no later than the schedule's deadline.
    alarm: Option<(Tick, LocalBoxFuture<'a, ()>)>,
}

impl<E: Env> Destination<'_, E> {
    /// Returns the flush that a frame needs, unless one for the following frame will cover it.
    async fn plan_flush(
        &mut self,
        frames: &mut impl FrameSource,
        stored: Tick,
        wanted: Durability,
    ) -> Option<Durability> {
        let pays_per_frame = self.memory.pays_per_frame();
        if wanted != Durability::Received || pays_per_frame {
            self.following = poll_immediate(frames.next_frame(self.memory.usual_frame_max())).await;
        }
        let following = self.following.iter().flatten().next();
        if pays_per_frame {
            self.memory.handle_following(frames, following);
        }
        let following = match following {
            Some(Arrival::Whole(frame)) => Some(&frame.head),
            _ => None,
        };
        self.flushes.handle_stored(stored, wanted, following)
    }
}

/// The acks of the next node, and its address.
type NextAcks<E> = Option<(AckReceiver<NetConn<E>>, SocketAddr)>;

/// The state that the stages share.
pub(super) struct Stages<'a, E: Env> {
    shard: &'a Shard<E>,
    header: &'a WriteBlock,
    stream: &'a Stream,
    pacer: Option<&'a StreamPacer<E>>,
    pub(super) receiver: RefCell<BlockReceiver>,
    /// The CRC of the data so far, if this is an internal block.
    pub(super) running: RefCell<Option<Box<RunningCrc>>>,
    is_interrupted: Cell<bool>,
    /// Set by upkeep, which may have made the replica's buffer smaller.
    may_shrink: Cell<bool>,
    has_forwarded_all: Cell<bool>,
    /// The frame whose ack is being timed, and when it was forwarded.
    timed_frame: Cell<Option<(u64, Tick)>>,
    visibility: Visibility<VolumeDisk<E>>,
}

impl<'a, E: Env> Stages<'a, E> {
    pub(super) fn new(
        shard: &'a Shard<E>,
        header: &'a WriteBlock,
        stream: &'a Stream,
        pacer: Option<&'a StreamPacer<E>>,
        receiver: BlockReceiver,
        writer: &ReplicaWriter<VolumeDisk<E>>,
    ) -> Self {
        let info = writer.info();
        Self {
            shard,
            header,
            stream,
            pacer,
            receiver: RefCell::new(receiver),
            running: RefCell::new(fingerprints::begin(&info)),
            is_interrupted: Cell::new(false),
            may_shrink: Cell::new(false),
            has_forwarded_all: Cell::new(false),
            timed_frame: Cell::new(None),
            visibility: writer.visibility(),
        }
    }

    /// Runs all stages until the caller can finalize the replica, or until the writer is `evicted`.
    pub(super) async fn stream(
        &self,
        frames: &mut impl FrameSource,
        next: &mut Option<AppendSender<NetConn<E>>>,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
        next_acks: &mut NextAcks<E>,
        acks: &mut impl AckSink,
        evicted: impl Future<Output = PipelineError>,
    ) -> Result<(), PipelineError> {
        let receive = self
            .receive_frames(frames, next, writer)
            .map(|stop| match stop {
                Err(Stop::Failed(failure)) => Err(failure),
                Err(Stop::Interrupted) | Ok(()) => Ok(()),
            });
        let mut receive = pin!(receive.fuse());
        let outcome = {
            let relay = pin!(self.relay_acks(next_acks, acks, BlockReceiver::may_finalize));
            first(
                receive.as_mut(),
                first(relay, when_woken(pin!(evicted.map(Err)))),
            )
            .await
        };
        let Err(mut failure) = outcome else {
            return Ok(());
        };
        self.is_interrupted.set(true);
        let wind_down = Box::pin(async {
            // Let the disk finish, so that the frames so far need not be sent again.
            if !receive.is_terminated()
                && let Err(local) = receive.await
            {
                failure = local;
            }
            self.send_acks(acks, |_| true).await
        });
        self.shard
            .within(self.shard.drain_timeout_ms(), wind_down)
            .await;
        Err(failure)
    }

    /// Stores, forwards and flushes frames. Returns only on failure.
    async fn receive_frames(
        &self,
        frames: &mut impl FrameSource,
        next: &mut Option<AppendSender<NetConn<E>>>,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
    ) -> Result<(), Stop> {
        let (shard, env) = (self.shard, &self.shard.env);
        if frames.is_local_hadoop_client() {
            writer.prefer_cache();
        }
        let syncs = self.header.sync_on_close;
        let writeback = (self.pacer).and_then(|it| writer.join_queue(it.queue(Run::WRITES), syncs));
        let mut to = Destination {
            writer,
            flushes: Flushes::new(env.now(), shard.config.stream_timeout_ms),
            memory: WriteMemory::new(self.stream),
            following: None,
            alarm: None,
        };
        // A writer begins by resending what the previous pipeline did not acknowledge, but does not
        // say where that ends. It is a few MiB at most.
        let caught_up_at = env.now().after_ms(shard.work_timeout_ms());
        let mut unyielded = 0;
        loop {
            let mut frame = self.receive(&mut to, frames).await?;
            let (head, arrived) = (frame.head, env.now());

            self.store(&mut to, &mut frame, arrived, next.is_some())
                .await?;
            let (stored, length) = (env.now(), to.writer.info().block.length);
            self.visibility.accept(length, arrived >= caught_up_at);
            let work = self
                .receiver
                .borrow_mut()
                .handle_frame(stored, &head, length);

            if let Some(next) = next {
                self.timed_frame
                    .update(|it| it.or(Some((head.sequence, stored))));
                self.wait(&mut to, pin!(self.forward(next, frame)))
                    .await??;
            } else {
                drop(frame);
            }

            let wanted = match work {
                Work::Flush(wanted) => wanted,
                Work::Fail(failure) => return Err(failure.into()),
                Work::End => break,
            };
            if Planted::AckQueuedFrames.is_on() {
                self.receiver.borrow_mut().handle_done(head.sequence, 0);
            }
            if let Some(durability) = to.plan_flush(frames, stored, wanted).await {
                let busy_ms = stored.ms_since(arrived) + self.flush(&mut to, durability).await?;
                self.receiver
                    .borrow_mut()
                    .handle_done(head.sequence, busy_ms);
            }
            to.flushes.handle_ready(env.now());
            if let Some(writeback) = writeback.as_ref().filter(|it| it.is_full()) {
                Box::pin(self.wait_for_disk(&mut to, writeback)).await?;
            }
            if Planted::ShowUnacked.is_on() {
                self.visibility.extend_to(u64::MAX);
            }
            unyielded += head.payload_length;
            if unyielded >= YIELD_BYTES {
                unyielded = 0;
                env.yield_now().await;
            }
        }
        if let Some(next) = next {
            next.finish();
        }
        self.has_forwarded_all.set(true);
        self.wait(&mut to, pin!(pending())).await
    }

    /// Returns the next frame, once its memory is paid for.
    async fn receive<'s>(
        &'s self,
        to: &mut Destination<'s, E>,
        frames: &mut impl FrameSource,
    ) -> Result<Frame, Stop> {
        loop {
            let arrival = match to.following.take() {
                Some(arrival) => Some(self.wait(to, pin!(ready(arrival))).await?),
                None => {
                    let mut arrival = pin!(frames.next_frame(to.memory.frame_max()));
                    let arrival = poll_fn(|cx| match self.may_shrink.take() {
                        true => Poll::Ready(None),
                        false => arrival.as_mut().poll(cx).map(Some),
                    });
                    self.wait(to, pin!(arrival)).await?
                }
            };
            match arrival.transpose()? {
                Some(Arrival::Whole(frame)) => return Ok(frame),
                Some(Arrival::TooLarge(length)) => {
                    if let Some(bytes) = to.memory.handle_large(frames, length) {
                        Box::pin(self.reserve_frame(to, length, bytes)).await?;
                    }
                }
                None => {
                    let bytes = to.writer.buffer_bytes();
                    to.memory.shrink(frames, bytes);
                    if !to.memory.may_keep(|| bytes) {
                        Box::pin(self.upkeep(to.writer, Upkeep::Rest)).await?;
                    }
                }
            }
        }
    }

    /// Waits for one run of the backlog. The frame has been forwarded by now, so the nodes of a
    /// pipeline wait for their turns at the same time.
    async fn wait_for_disk<'s>(
        &'s self,
        to: &mut Destination<'s, E>,
        writeback: &Writeback,
    ) -> Result<(), Stop> {
        let run = pin!(
            self.shard
                .within(self.shard.run_timeout_ms(), writeback.wait())
        );
        // If the run is overdue, one more frame keeps the pipeline alive.
        match self.wait(to, run).await? {
            None if writeback.is_overdrawn() => Err(self.busy().into()),
            _ => Ok(()),
        }
    }

    fn busy(&self) -> PipelineError {
        PipelineError::here(self.shard.busy(self.header.block))
    }

    /// Waits for the `bytes` of memory that a frame of `length` bytes needs.
    async fn reserve_frame<'s>(
        &'s self,
        to: &mut Destination<'s, E>,
        length: usize,
        bytes: usize,
    ) -> Result<(), Stop> {
        let (shard, rank) = (self.shard, Rank::Frame(self.header.targets.len()));
        let lease = pin!(self.stream.reserve(rank, bytes));
        let lease = shard.within_work_timeout(self.header.block.id, lease);
        let lease = self.wait(to, pin!(lease)).await?;
        let lease = lease.ok_or_else(|| self.busy())?;
        to.memory.handle_reserved(length, lease);
        Ok(())
    }

    /// Waits for a peer, and meanwhile does the work on the replica that falls due.
    async fn wait<'s, T>(
        &'s self,
        to: &mut Destination<'s, E>,
        mut event: Pin<&mut dyn Future<Output = T>>,
    ) -> Result<T, Stop> {
        let env = &self.shard.env;
        loop {
            let deadline = to.flushes.deadline();
            to.alarm.take_if(|(at, _)| *at > deadline);
            let set_alarm = || {
                let alarm = async move { when_woken(pin!(env.sleep_until(deadline))).await };
                (deadline, alarm.boxed_local())
            };
            let (_, alarm) = to.alarm.get_or_insert_with(set_alarm);
            // The alarm comes before the event, so that a busy stream cannot starve it.
            let woken = poll_fn(|cx| {
                if self.is_interrupted.get() {
                    Poll::Ready(Some(Err(Stop::Interrupted)))
                } else if alarm.poll_unpin(cx).is_ready() {
                    Poll::Ready(None)
                } else {
                    event.as_mut().poll(cx).map(|output| Some(Ok(output)))
                }
            });
            if let Some(outcome) = woken.await {
                return outcome;
            }
            to.alarm = None;
            if let Some(work) = to.flushes.poll_upkeep(env.now()) {
                // A frame that is being forwarded must not wait for this disk, or the next node would
                // get the blame for the missing ack.
                match select(event.as_mut(), Box::pin(self.upkeep(to.writer, work))).await {
                    Either::Left((output, upkeep)) => return Ok(upkeep.await.map(|()| output)?),
                    Either::Right((outcome, _)) => outcome?,
                }
                self.may_shrink.set(true);
            }
        }
    }

    /// Stores a frame, and frees the replica's buffer if the writer cannot pay for it.
    async fn store(
        &self,
        to: &mut Destination<'_, E>,
        frame: &mut Frame,
        arrived: Tick,
        is_forwarded: bool,
    ) -> Result<(), PipelineError> {
        if !is_copy(self.header) {
            self.shard.common.handle_client(arrived);
        }
        let turn = self.pacer.and_then(StreamPacer::bypass);
        self.write(to.writer, frame, is_forwarded).await?;
        drop(turn);
        if !to.memory.may_keep(|| to.writer.buffer_bytes()) {
            Box::pin(self.upkeep(to.writer, Upkeep::Rest)).await?;
        }
        Ok(())
    }

    /// Hands a frame's data to the replica store, which verifies it against the checksums in `aux`.
    /// If the frame `is_forwarded`, it gets the stored bytes as its payload.
    async fn write(
        &self,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
        Frame { head, aux, payload }: &mut Frame,
        is_forwarded: bool,
    ) -> Result<(), PipelineError> {
        let (shard, block) = (self.shard, self.header.block);
        if !writer.is_current() {
            return Err(failed_here(StoreError::Fenced { id: block.id }));
        }
        // Writers that never flush leave the write buffers to others. Hadoop's clients always flush.
        if self.header.tolerates_pauses || durability_of(head) == Some(Durability::Flushed) {
            writer.allow_write_behind();
        }
        if head.kind != FrameKind::Data {
            return Ok(());
        }
        let write = async {
            if !is_forwarded {
                return writer.write(head.offset, payload, aux).await;
            }
            *payload = writer.write_and_share(head.offset, payload, aux).await?;
            Ok(())
        };
        let written = shard.within_work_timeout(block.id, pin!(write)).await;
        written.ok_or_else(|| self.busy())?.map_err(failed_here)?;
        let bytes = u64::from(head.payload_length);
        self.stream.count_written(&shard.activity, bytes);
        if let Some(running) = self.running.borrow_mut().as_mut() {
            running.add(head.offset, bytes, aux);
        }
        if matches!(self.header.stage, WriteStage::Replace { .. }) {
            shard.throttle_move(bytes).await;
        }
        Ok(())
    }

    async fn forward(
        &self,
        next: &mut AppendSender<NetConn<E>>,
        Frame {
            head,
            aux,
            mut payload,
        }: Frame,
    ) -> Result<(), PipelineError> {
        let sent = next.send(head.kind, head.flags, head.offset, aux, &mut payload);
        let Err(error) = sent.await else {
            return Ok(());
        };
        // When a node stops accepting frames, it sends an error ack that gives the reason and
        // identifies the failed node. Allow time for that ack, which interrupts this stage.
        let env = &self.shard.env;
        env.sleep_until(env.now().after_ms(ERROR_ACK_WAIT_MS)).await;
        Err(PipelineError::next(error.to_string()))
    }

    /// Gives the replica `durability`, and returns how many milliseconds that took once it had its turn.
    async fn flush<'s>(
        &'s self,
        to: &mut Destination<'s, E>,
        durability: Durability,
    ) -> Result<u64, Stop> {
        let _turn = match self.pacer.filter(|_| durability == Durability::Synced) {
            Some(pacer) if pacer.is_contended() => {
                let mut turn = Box::pin(pacer.sync_turn(TurnKind::Short));
                let turn = self.wait(to, turn.as_mut()).await?;
                Some(turn.ok_or_else(|| self.busy())?)
            }
            pacer => pacer.and_then(StreamPacer::bypass),
        };
        let started = self.shard.env.now();
        match durability {
            Durability::Received => return Ok(0),
            Durability::Flushed => to.writer.flush().await.map_err(failed_here)?,
            Durability::Synced => to.writer.sync().await.map_err(failed_here)?,
        };
        let now = self.shard.env.now();
        self.shard.activity.update(|it| match durability {
            Durability::Synced => it.syncs.record(now.since(started)),
            _ => it.flushes.record(now.since(started)),
        });
        Ok(now.ms_since(started))
    }

    async fn upkeep(
        &self,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
        work: Upkeep,
    ) -> Result<(), PipelineError> {
        if !writer.is_current() {
            let reason = "the replica was taken over by a recovery or another writer";
            return Err(PipelineError::upstream(reason));
        }
        let outcome = match work {
            // Like a flush, this ends when the disk is declared hung, or when a peer gives up.
            Upkeep::WriteBehind => writer.write_behind().await,
            Upkeep::Rest if !Planted::SkipHflush.is_on() && !self.has_forwarded_all.get() => {
                let rest = pin!(writer.rest());
                let rested = self.shard.within_work_timeout(self.header.block.id, rest);
                rested.await.unwrap_or(Ok(()))
            }
            Upkeep::Rest | Upkeep::Check => Ok(()),
        };
        outcome.map_err(failed_here)
    }

    /// Receives acks from the next node and sends acks upstream, until `is_done`.
    pub(super) async fn relay_acks(
        &self,
        next_acks: &mut NextAcks<E>,
        acks: &mut impl AckSink,
        is_done: fn(&BlockReceiver) -> bool,
    ) -> Result<(), PipelineError> {
        let receive = pin!(self.receive_acks(next_acks));
        let send = pin!(self.send_acks(acks, |it| self.has_forwarded_all.get() && is_done(it)));
        let lost = pin!(async {
            Err(unless_isolated(self.shard, self.header, pin!(self.ack_timeout())).await?)
        });
        first(first(receive, send), when_woken(lost)).await
    }

    /// Returns only if the next node's stream breaks.
    async fn receive_acks(&self, acks: &mut NextAcks<E>) -> Result<(), PipelineError> {
        let shard = self.shard;
        if let Some((acks, address)) = acks {
            while let Some(ack) = acks
                .next()
                .await
                .map_err(|error| PipelineError::next(error.to_string()))?
            {
                let now = shard.env.now();
                self.receiver.borrow_mut().handle_ack(now, &ack)?;
                if let Some((sequence, forwarded)) = self.timed_frame.get()
                    && ack.sequence >= Some(sequence)
                {
                    self.timed_frame.set(None);
                    let us = now.us_since(forwarded);
                    shard.activity.update(|it| it.downstream_acks.record(us));
                }
                shard.peers_for(self.header).record_response(*address);
                if let Some(next) = self.header.targets.first() {
                    shard.common.links.record_ack(next.datanode);
                }
            }
            self.receiver.borrow().handle_end_of_acks()?;
        }
        pending().await
    }

    /// Resolves once the next node's ack is overdue, or the node has gone silent.
    async fn ack_timeout(&self) -> PipelineError {
        let (shard, targets) = (self.shard, self.header.targets.len());
        let timeout_ms = ack_timeout_ms(shard.config.stream_timeout_ms, targets);
        if targets == 0 {
            return pending().await;
        }
        loop {
            let now = shard.env.now();
            let deadline = self.receiver.borrow().ack_deadline(now, timeout_ms);
            if deadline <= now {
                return PipelineError::next(
                    "timed out waiting for an ack from the downstream node",
                );
            }
            let stalled_at = self.stalled_at();
            if now < stalled_at {
                shard.env.sleep_until(stalled_at.min(deadline)).await;
            } else if Box::pin(self.is_next_silent(deadline)).await {
                return PipelineError::next("the downstream node is not responding");
            }
        }
    }

    /// Returns when the stream counts as stalled. Every ack postpones this time.
    fn stalled_at(&self) -> Tick {
        let now = self.shard.env.now();
        self.receiver.borrow().ack_deadline(now, STALL_MS)
    }

    /// Probes the next node until it turns out to be silent, an ack arrives or `deadline` passes.
    async fn is_next_silent(&self, deadline: Tick) -> bool {
        let (shard, env, stalled_at) = (self.shard, &self.shard.env, self.stalled_at());
        let pipeline = addresses_of(&self.header.targets, self.header.block.id);
        let mut silence = pin!(
            shard
                .liveness
                .silence(&pipeline, shard.silence_timeout_ms())
        );
        while self.stalled_at() == stalled_at && env.now() < deadline {
            let check_at = env.now().after_ms(STALL_MS).min(deadline);
            if until(env, check_at, &mut silence).await.is_some() {
                return self.stalled_at() == stalled_at;
            }
        }
        false
    }

    /// Sends acks as they become ready. The acknowledged bytes are made visible to readers first.
    async fn send_acks(
        &self,
        acks: &mut impl AckSink,
        is_done: impl Fn(&BlockReceiver) -> bool,
    ) -> Result<(), PipelineError> {
        let mut next = poll_fn(|_| {
            let receiver = &mut *self.receiver.borrow_mut();
            match receiver.poll_ack() {
                None if !is_done(receiver) => Poll::Pending,
                ack => Poll::Ready(ack),
            }
        });
        while let Some(ack) = (&mut next).await {
            if ack.sequence.is_some() {
                let hidden = if Planted::HideTail.is_on() {
                    ack.offset % u64::from(self.header.bytes_per_checksum)
                } else {
                    0
                };
                self.visibility.extend_to(ack.offset - hidden);
            }
            acks.send_ack(&ack).await?;
        }
        Ok(())
    }
}

/// Polls `left` and then `right`, until one of them completes.
pub(super) fn first<T>(
    left: impl Future<Output = T> + Unpin,
    right: impl Future<Output = T> + Unpin,
) -> impl Future<Output = T> + Unpin {
    select(left, right).map(|either| either.factor_first().0)
}
