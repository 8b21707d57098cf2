//! The stages that a block's frames pass through on one DataNode.
//!
//! ```text
//! upstream --> forward --> queue --> store --> relay_acks --> upstream
//!                 |                                ^
//!                 +--------> next node ------------+
//! ```
//!
//! The stages overlap, so frames and acks keep moving while the disk works. They share one task, which
//! polls them from left to right. A stage therefore sees the work of earlier stages without being
//! woken, and one event costs one poll. Timers are not reset for each frame. They check their
//! deadline when they fire.

use super::downstream::unless_isolated;
use super::incoming::is_copy;
use super::upstream::{AckSink, FrameSource};
use crate::error::fault_of;
use crate::shard::backlogs::Backlog;
use crate::shard::timeouts::{ERROR_ACK_WAIT_MS, IDLE_MS};
use crate::shard::{NetConn, Shard, VolumeDisk, fingerprints};
use futures_util::FutureExt;
use futures_util::future::{FusedFuture, select};
use hadal_blockpool::fingerprints::RunningCrc;
use hadal_blockpool::receiver::{Durability, Work};
use hadal_blockpool::{BlockReceiver, FrameQueue, PipelineError};
use hadal_env::{Env, when_woken};
use hadal_proto::frame::FrameKind;
use hadal_proto::transfer::{WriteBlock, WriteStage, ack_timeout_ms};
use hadal_quic::{AckReceiver, AppendSender, Frame};
use hadal_types::Planted;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use store_replica::{ReplicaWriter, StoreError, Visibility};

/// The acks of the next node, and its address.
type NextAcks<E> = Option<(AckReceiver<NetConn<E>>, SocketAddr)>;

/// The state that the stages share.
pub(super) struct Stages<'a, E: Env> {
    shard: &'a Shard<E>,
    header: &'a WriteBlock,
    pub(super) receiver: RefCell<BlockReceiver>,
    /// The CRC of the data so far, if this is an internal block.
    pub(super) running: RefCell<Option<Box<RunningCrc>>>,
    backlog: Rc<Backlog>,
    has_forwarded_all: Cell<bool>,
    visibility: Visibility<VolumeDisk<E>>,
}

impl<'a, E: Env> Stages<'a, E> {
    pub(super) fn new(
        shard: &'a Shard<E>,
        header: &'a WriteBlock,
        receiver: BlockReceiver,
        writer: &ReplicaWriter<VolumeDisk<E>>,
    ) -> Self {
        let info = writer.info();
        Self {
            shard,
            header,
            receiver: RefCell::new(receiver),
            running: RefCell::new(fingerprints::begin(&info)),
            backlog: shard.backlogs.open(header.block.id, info.block.length),
            has_forwarded_all: Cell::new(false),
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
        let mut store = pin!(self.store(writer).fuse());
        let outcome = {
            let forward = pin!(self.forward(frames, next));
            let relay = pin!(self.relay_acks(next_acks, acks, BlockReceiver::may_finalize));
            first(
                first(forward, store.as_mut()),
                first(relay, when_woken(pin!(evicted.map(Err)))),
            )
            .await
        };
        let Err(mut failure) = outcome else {
            return Ok(());
        };
        let wind_down = Box::pin(async {
            // Store what was forwarded, because the next node may already show it to readers. And if
            // that node rejected data that arrived here corrupt, it must not get the blame.
            let drained = pin!(self.backlog.until(FrameQueue::is_idle).map(Ok));
            if !store.is_terminated()
                && let Err(local) = first(drained, store).await
            {
                failure = local;
            }
            // The earlier frames need not be sent again.
            self.send_acks(acks, |_| true).await
        });
        self.shard
            .within(self.shard.drain_timeout_ms(), wind_down)
            .await;
        Err(failure)
    }

    /// Receives frames, forwards them and queues them for the disk. Returns only on failure.
    async fn forward(
        &self,
        frames: &mut impl FrameSource,
        next: &mut Option<AppendSender<NetConn<E>>>,
    ) -> Result<(), PipelineError> {
        let env = &self.shard.env;
        // A writer begins by resending what the previous pipeline did not acknowledge, but does not
        // say where that ends. It is a few MiB at most.
        let caught_up_at = env.now().after_ms(self.shard.work_timeout_ms());
        loop {
            self.backlog.until(FrameQueue::has_room).await;
            let mut frame = frames.next_frame().await?;
            let head = frame.head;
            self.backlog
                .until(|queue| queue.may_forward(head.kind))
                .await;
            if !self.visibility.is_current() {
                return Err(failed_here(StoreError::Fenced {
                    id: self.header.block.id,
                }));
            }
            let (arrived, length) = (env.now(), self.backlog.queue().length());
            let work = self
                .receiver
                .borrow_mut()
                .handle_frame(arrived, &head, length)?;
            if !is_copy(self.header) {
                self.shard.common.background.handle_client(arrived);
            }
            let outgoing = next.as_mut().map(|next| {
                frame.join_small_pieces();
                (next, frame.aux.clone(), frame.payload.clone())
            });
            if let Work::Write(durability) | Work::Flush(durability) = work {
                self.backlog
                    .update(|queue| queue.push(&head, durability, frame));
                self.visibility
                    .accept(self.backlog.queue().length(), arrived >= caught_up_at);
                if Planted::AckQueuedFrames.is_on() {
                    self.receiver.borrow_mut().handle_done(head.sequence, 0);
                }
            }
            // The frame is not verified yet. The next node does its own verification.
            if let Some((next, aux, mut payload)) = outgoing
                && let Err(error) = next
                    .send(head.kind, head.flags, head.offset, aux, &mut payload)
                    .await
            {
                // When a node stops accepting frames, it sends an error ack that gives the reason
                // and identifies the failed node. Allow time for that ack, which cancels this stage.
                env.sleep_until(env.now().after_ms(ERROR_ACK_WAIT_MS)).await;
                return Err(PipelineError::next(error.to_string()));
            }
            match work {
                Work::Write(_) | Work::Flush(_) => {}
                Work::Fail(failure) => return Err(failure),
                Work::End => break,
            }
        }
        if let Some(next) = next {
            next.finish();
        }
        self.has_forwarded_all.set(true);
        pending().await
    }

    /// Verifies, writes and flushes the queued frames. Returns only on failure.
    async fn store(&self, writer: &mut ReplicaWriter<VolumeDisk<E>>) -> Result<(), PipelineError> {
        let (env, timeout_ms) = (&self.shard.env, self.shard.config.stream_timeout_ms);
        let idle_ms = IDLE_MS.min(timeout_ms);
        let mut idle_at = env.now().after_ms(idle_ms);
        let mut alarm_at = idle_at;
        let mut alarm = pin!(env.sleep_until(alarm_at));
        loop {
            let next = poll_fn(|cx| {
                if !self.backlog.queue().is_idle() {
                    Poll::Ready(self.backlog.update(FrameQueue::pop))
                } else if self.receiver.borrow().has_all_frames() {
                    Poll::Pending
                } else {
                    alarm.as_mut().poll(cx).map(|()| None)
                }
            });
            let next = next.await;
            let (started, has_fired) = (env.now(), next.is_none());
            if let Some((frame, durability)) = next {
                self.write(writer, &frame).await?;
                match durability {
                    None | Some(Durability::Received) => {}
                    Some(Durability::Flushed) => _ = writer.flush().await.map_err(failed_here)?,
                    Some(Durability::Synced) => _ = writer.sync().await.map_err(failed_here)?,
                }
                if Planted::ShowUnacked.is_on() {
                    self.visibility.extend_to(u64::MAX);
                }
                let now = env.now();
                self.shard.activity.update(|it| {
                    if frame.head.kind == FrameKind::Data {
                        it.bytes_written += u64::from(frame.head.payload_length);
                    }
                    match durability {
                        None | Some(Durability::Received) => {}
                        Some(Durability::Flushed) => it.flushes.record(now.since(started)),
                        Some(Durability::Synced) => it.syncs.record(now.since(started)),
                    }
                });
                if durability.is_some() {
                    self.receiver
                        .borrow_mut()
                        .handle_done(frame.head.sequence, now.ms_since(started));
                }
                idle_at = now.after_ms(idle_ms);
            } else if started >= idle_at {
                self.backlog.update(FrameQueue::handle_busy);
                self.rest(writer).await?;
                idle_at = env.now().after_ms(timeout_ms);
            }
            self.backlog.update(FrameQueue::handle_done);
            if has_fired || idle_at < alarm_at {
                alarm_at = idle_at;
                alarm.set(env.sleep_until(alarm_at));
            }
        }
    }

    /// Hands a frame's data to the replica store, which verifies it against the checksums in `aux`.
    async fn write(
        &self,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
        frame: &Frame,
    ) -> Result<(), PipelineError> {
        let (shard, head) = (self.shard, frame.head);
        if head.kind != FrameKind::Data {
            return Ok(());
        }
        let write = pin!(writer.write(head.offset, &frame.payload, &frame.aux));
        let written = shard.within(shard.work_timeout_ms(), write).await;
        written
            .ok_or_else(|| PipelineError::here(shard.busy(self.header.block)))?
            .map_err(failed_here)?;
        if let Some(running) = self.running.borrow_mut().as_mut() {
            running.add(head.offset, head.payload_length.into(), &frame.aux);
        }
        if matches!(self.header.stage, WriteStage::Replace { .. }) {
            shard.throttle_move(u64::from(head.payload_length)).await;
        }
        Ok(())
    }

    /// Frees the replica's buffers for other streams after the writer has been idle for a while.
    async fn rest(&self, writer: &mut ReplicaWriter<VolumeDisk<E>>) -> Result<(), PipelineError> {
        if !writer.is_current() {
            let reason = "the replica was taken over by a recovery or another writer";
            return Err(PipelineError::upstream(reason));
        }
        let frees_buffers = self.receiver.borrow_mut().handle_silence();
        if frees_buffers && !Planted::SkipHflush.is_on() {
            let flushed = self
                .shard
                .within(self.shard.work_timeout_ms(), writer.rest());
            flushed.await.unwrap_or(Ok(())).map_err(failed_here)?;
        }
        Ok(())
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
            Err(unless_isolated(self.shard, self.header, self.ack_timeout()).await?)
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
                self.receiver
                    .borrow_mut()
                    .handle_ack(shard.env.now(), &ack)?;
                shard.peers_for(self.header).record_response(*address);
                shard.common.links.record_ack();
            }
            self.receiver.borrow().handle_end_of_acks()?;
        }
        pending().await
    }

    /// Resolves once the next node's ack is overdue.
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
            shard.env.sleep_until(deadline).await;
        }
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

impl<E: Env> Drop for Stages<'_, E> {
    fn drop(&mut self) {
        self.shard
            .backlogs
            .close(self.header.block.id, &self.backlog);
    }
}

/// Polls `left` and then `right`, until one of them completes.
pub(super) fn first<T>(
    left: impl Future<Output = T> + Unpin,
    right: impl Future<Output = T> + Unpin,
) -> impl Future<Output = T> + Unpin {
    select(left, right).map(|either| either.factor_first().0)
}

fn failed_here(error: StoreError) -> PipelineError {
    PipelineError::here(fault_of(&error))
}
