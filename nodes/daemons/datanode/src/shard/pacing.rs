//! Makes a client's stream take turns on a contended disk.
//!
//! Only work for the device needs a turn, so cached reads and `hflush` do not queue. The wait comes
//! before an operation is submitted or timed, so it never makes a disk look slow or hung.

use super::{Shard, VolumeDisk};
use crate::common::streams::Stream;
use crate::volumes::dir::Device;
use futures_util::future::{Either, LocalBoxFuture, OptionFuture, select};
use hadal_blockpool::disk_turns::{Run, Ticket, TurnKind};
use hadal_env::Env;
use hadal_types::{StorageUuid, Tick};
use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use store_replica::{Pacer, ReadPart, ReplicaReader, ReplicaWriter, StoreError};

/// How often a busy stream reminds its disk of its user, which takes a lock.
const ANNOUNCE_INTERVAL_MS: u64 = 100;

/// One stream's access to its disk's queue.
pub(crate) struct StreamPacer<E: Env> {
    shard: Rc<Shard<E>>,
    device: Arc<Device>,
    user: Arc<str>,
    is_rotational: bool,
    run: Cell<Run>,
    announce_at: Cell<Tick>,
}

/// Permission for one operation. Drop it as soon as the operation ends.
pub(crate) struct Turn<'a, E: Env> {
    pacer: &'a StreamPacer<E>,
    /// `None` if the operation bypasses the queue.
    ticket: Option<(Ticket, TurnKind)>,
    requested: Tick,
    started: Tick,
}

impl<E: Env> Drop for Turn<'_, E> {
    fn drop(&mut self) {
        let (pacer, env) = (self.pacer, &self.pacer.shard.env);
        pacer.device.queue.handle_latency(env, self.started);
        if let Some((ticket, kind)) = self.ticket {
            let now = env.now();
            pacer.device.queue.finish(now, &pacer.user, ticket);
            if kind == TurnKind::Exclusive {
                let waited_ms = self.started.ms_since(self.requested);
                pacer
                    .run
                    .update(|run| run.next(waited_ms, now.ms_since(self.started)));
            }
        }
    }
}

impl<E: Env> StreamPacer<E> {
    /// Returns `None` for background work, which is paced at its source.
    fn new(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        storage: StorageUuid,
        is_rotational: bool,
        run: Run,
    ) -> Option<Rc<Self>> {
        let volume = shard.volume(storage).filter(|_| !stream.is_internal())?;
        Some(Rc::new(Self {
            shard: Rc::clone(shard),
            device: Arc::clone(&volume.device),
            user: Arc::clone(stream.user()),
            is_rotational,
            run: Cell::new(run),
            announce_at: Cell::default(),
        }))
    }

    pub(crate) fn for_reader(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        reader: &mut ReplicaReader<VolumeDisk<E>>,
    ) -> Option<Rc<Self>> {
        let pacer = Self::new(
            shard,
            stream,
            reader.storage(),
            reader.is_rotational(),
            Run::READS,
        )?;
        reader.set_pacer(pacer.clone());
        Some(pacer)
    }

    pub(crate) fn for_writer(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
    ) -> Option<Rc<Self>> {
        let pacer = Self::new(
            shard,
            stream,
            writer.info().storage,
            writer.is_rotational(),
            Run::WRITES,
        )?;
        writer.set_pacer(pacer.clone());
        Some(pacer)
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.device.queue.is_contended(&self.shard.env)
    }

    /// Begins an operation without queueing. It still reveals contention.
    pub(crate) fn bypass(&self, now: Tick) -> Turn<'_, E> {
        if now >= self.announce_at.get() {
            self.announce_at.set(now.after_ms(ANNOUNCE_INTERVAL_MS));
            self.device
                .queue
                .handle_user(now, &self.user, self.is_rotational);
        }
        Turn {
            pacer: self,
            ticket: None,
            requested: now,
            started: now,
        }
    }

    /// Waits for a turn if the disk is contended. At the `deadline`, goes ahead without one.
    pub(crate) async fn turn(&self, kind: TurnKind, deadline: Tick) -> Turn<'_, E> {
        let (shard, queue) = (&self.shard, &self.device.queue);
        let mut turn = self.bypass(shard.env.now());
        // A disk whose writes hang still serves reads, which must not queue behind those writes.
        if !self.is_contended() || self.device.is_hung() {
            return turn;
        }
        let weight = shard.common.streams.budget().weight(&self.user);
        let ticket = queue.request(turn.requested, &self.user, weight, kind);
        turn.ticket = Some((ticket, kind));
        let is_granted = queue.wait(&shard.env, ticket, deadline).await;
        turn.started = shard.env.now();
        if is_granted {
            turn
        } else {
            self.bypass(turn.started)
        }
    }

    /// Waits for a turn to transfer a run of groups.
    pub(crate) async fn bulk_turn(&self, deadline: Tick) -> Turn<'_, E> {
        let kind = match self.is_rotational {
            true => TurnKind::Exclusive,
            false => TurnKind::Long,
        };
        self.turn(kind, deadline).await
    }

    /// Waits until the reader may read its next part.
    async fn read_turn(&self, reader: &mut ReplicaReader<VolumeDisk<E>>) -> Turn<'_, E> {
        let (now, rest) = (self.shard.env.now(), reader.range());
        let bypass = self.bypass(now);
        if !self.is_contended() || !reader.needs_turn() {
            return bypass;
        }
        drop(bypass);
        let kind = match rest.end - rest.start < u64::from(self.shard.config.store.group_bytes / 4)
        {
            true => TurnKind::Short,
            false => TurnKind::Long,
        };
        let turn = Box::pin(self.turn(kind, Tick::NEVER)).await;
        Box::pin(reader.begin_turn()).await;
        turn
    }

    /// Returns how many groups the writer must write back before it takes another frame.
    pub(crate) fn due_groups(&self, writer: &mut ReplicaWriter<VolumeDisk<E>>) -> Option<u64> {
        self.turn_groups()
            .filter(|run| writer.defer_writes() >= *run)
    }

    /// Waits for a turn to close the replica. Any backlog is first written in turns of its own, to keep
    /// that turn short.
    pub(crate) async fn closing_turn(
        &self,
        writer: &mut ReplicaWriter<VolumeDisk<E>>,
    ) -> Turn<'_, E> {
        let deadline = self.shard.turn_deadline();
        while let Some(groups) = self.turn_groups().filter(|_| writer.defer_writes() > 0) {
            let turn = self.bulk_turn(deadline).await;
            // A failed write leaves the writer or its volume unusable, which the close reports.
            if turn.ticket.is_none() || writer.write_back(groups).await.is_err() {
                break;
            }
        }
        self.turn(TurnKind::Short, deadline).await
    }
}

/// Reads the next part in its turn. The caller must apply a timeout. A reader never jumps the queue,
/// because its client can try another replica.
pub(crate) async fn next_in_turn<E: Env>(
    pacer: Option<&StreamPacer<E>>,
    reader: &mut ReplicaReader<VolumeDisk<E>>,
) -> Result<Option<ReadPart>, StoreError> {
    let _turn = OptionFuture::from(pacer.map(|it| it.read_turn(reader))).await;
    reader.next().await
}

impl<E: Env> Pacer for StreamPacer<E> {
    fn turn_groups(&self) -> Option<u64> {
        self.is_contended().then(|| self.run.get().groups)
    }

    fn contention(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.device.queue.contention(&self.shard.env))
    }

    fn in_turn(
        self: Rc<Self>,
        transfer: LocalBoxFuture<'static, ()>,
    ) -> LocalBoxFuture<'static, ()> {
        // Nothing is sent. Each side only learns that the other is gone.
        let (tx, rx) = async_channel::bounded::<()>(1);
        let env = self.shard.env.clone();
        // A task of its own, because a reader that waits for its client must not hold a turn.
        env.spawn("datanode read-ahead", async move {
            let turn = pin!(self.bulk_turn(Tick::NEVER));
            if let Either::Right((_turn, _)) = select(pin!(tx.closed()), turn).await {
                transfer.await;
            }
        });
        Box::pin(async move { _ = rx.recv().await })
    }
}
