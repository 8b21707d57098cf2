//! Makes a client's stream take turns on a contended disk.
//!
//! Only work for the device needs a turn, so cached reads and `hflush` do not queue. The wait comes
//! before an operation is submitted or timed, so it never makes a disk look slow or hung.

use super::{Shard, VolumeDisk};
use crate::common::disk_queue::tag_of;
use crate::common::streams::Stream;
use crate::volumes::dir::Device;
use futures_util::future::{Either, LocalBoxFuture, select};
use hadal_blockpool::disk_turns::{Run, Ticket, TurnKind};
use hadal_env::{Env, until};
use hadal_types::{StorageUuid, Tick};
use std::cell::{Cell, OnceCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use store_replica::{Pacer, ReadPart, ReplicaReader, ReplicaWriter, StoreError};

/// How often a busy stream reminds a shared disk of its user, which takes a lock.
const ANNOUNCE_INTERVAL_MS: u64 = 100;
/// How many groups a writer may accept beyond its next run, while its last one is overdue.
const OVERDRAFT_GROUPS: u64 = 4;
/// A run that waits this long is behind many others.
const CROWDED_MS: u64 = 400;

type Reader<E> = ReplicaReader<VolumeDisk<E>>;
type Writer<E> = ReplicaWriter<VolumeDisk<E>>;

/// A user's access to a disk's queue.
#[derive(Clone)]
struct Access<E: Env> {
    shard: Rc<Shard<E>>,
    device: Arc<Device>,
    user: Arc<str>,
    tag: u64,
    is_rotational: bool,
}

impl<E: Env> Access<E> {
    fn is_contended(&self) -> bool {
        self.device.queue.is_contended(&self.shard.env)
    }

    fn is_alone(&self) -> bool {
        self.device.queue.is_alone(&self.shard.env, self.tag)
    }

    fn announce(&self, now: Tick) {
        self.device
            .queue
            .handle_user(now, &self.user, self.is_rotational);
    }

    fn begin(&self) -> Turn<'_, E> {
        Turn {
            access: self,
            ticket: None,
            started: self.shard.env.now(),
            groups: 0,
        }
    }

    /// Waits for a turn if the disk is contended. Returns `None` at the `deadline`.
    async fn turn(&self, kind: TurnKind, deadline: Tick) -> Option<Turn<'_, E>> {
        let (shard, queue, mut turn) = (&self.shard, &self.device.queue, self.begin());
        self.announce(turn.started);
        // A disk whose writes hang still serves reads, which must not queue behind those writes.
        if !self.is_contended() || self.device.is_hung() {
            return Some(turn);
        }
        let weight = shard.common.streams.budget().weight(&self.user);
        let ticket = queue.request(turn.started, &self.user, weight, kind);
        turn.ticket = Some(ticket);
        let is_granted = queue.wait(&shard.env, ticket, deadline).await;
        turn.started = shard.env.now();
        (is_granted || self.device.is_hung()).then_some(turn)
    }
}

/// Permission for one operation. Drop it as soon as the operation ends.
pub(crate) struct Turn<'a, E: Env> {
    access: &'a Access<E>,
    /// `None` if the operation bypasses the queue.
    ticket: Option<Ticket>,
    started: Tick,
    /// The length of a bulk transfer.
    groups: u64,
}

impl<E: Env> Drop for Turn<'_, E> {
    fn drop(&mut self) {
        let (queue, env) = (&self.access.device.queue, &self.access.shard.env);
        queue.handle_latency(env, self.started);
        if let Some(ticket) = self.ticket {
            queue.finish(env.now(), &self.access.user, ticket, self.groups);
        }
    }
}

/// Paces one stream.
pub(crate) struct StreamPacer<E: Env> {
    access: Access<E>,
    announce_at: Cell<Tick>,
    /// Allocated only once the replica store needs it.
    runs: OnceCell<Rc<Runs<E>>>,
    /// Resolves once a writer's last run has reached the device.
    last_run: Cell<Option<LocalBoxFuture<'static, ()>>>,
    /// The groups that a writer had in the page cache when contention began. It keeps this lead
    /// until it closes, or its client would stall for seconds.
    lead: Cell<u64>,
}

impl<E: Env> StreamPacer<E> {
    fn new(access: Access<E>) -> Self {
        Self {
            access,
            announce_at: Cell::default(),
            runs: OnceCell::new(),
            last_run: Cell::new(None),
            lead: Cell::new(u64::MAX),
        }
    }

    /// Returns `None` for background work, which is paced at its source.
    fn open(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        storage: StorageUuid,
        is_rotational: bool,
    ) -> Option<Self> {
        let volume = shard.volume(storage).filter(|_| !stream.is_internal())?;
        Some(Self::new(Access {
            shard: Rc::clone(shard),
            device: Arc::clone(&volume.device),
            user: Arc::clone(stream.user()),
            tag: tag_of(stream.user()),
            is_rotational,
        }))
    }

    pub(crate) fn for_reader(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        reader: &mut Reader<E>,
    ) -> Option<Self> {
        let pacer = Self::open(shard, stream, reader.storage(), reader.is_rotational())?;
        if reader.reads_in_runs() {
            pacer.attach(Run::READS, |it| reader.set_pacer(it));
        }
        Some(pacer)
    }

    pub(crate) fn for_writer(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        writer: &Writer<E>,
    ) -> Option<Self> {
        Self::open(shard, stream, writer.info().storage, writer.is_rotational())
    }

    /// Hands a writer's runs to the task that closes its replica, unless the user is alone.
    pub(crate) fn for_close(&self) -> Option<Box<Self>> {
        (!self.access.is_alone()).then(|| {
            Box::new(Self {
                runs: self.runs.clone(),
                last_run: Cell::new(self.last_run.take()),
                ..Self::new(self.access.clone())
            })
        })
    }

    fn attach(&self, first: Run, set_pacer: impl FnOnce(Rc<dyn Pacer>)) -> &Rc<Runs<E>> {
        self.runs.get_or_init(|| {
            let runs = Rc::new(Runs {
                access: self.access.clone(),
                run: Cell::new(first),
                is_crowded: Cell::new(true),
            });
            set_pacer(Rc::<Runs<E>>::clone(&runs));
            runs
        })
    }

    fn runs_of(&self, writer: &mut Writer<E>) -> &Rc<Runs<E>> {
        self.attach(Run::WRITES, |it| writer.set_pacer(it))
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.access.is_contended()
    }

    /// Begins an operation without queueing. It still reveals contention.
    #[inline]
    pub(crate) fn bypass(&self) -> Option<Turn<'_, E>> {
        if self.access.is_alone() {
            return None;
        }
        let turn = self.access.begin();
        if turn.started >= self.announce_at.get() {
            self.announce_at
                .set(turn.started.after_ms(ANNOUNCE_INTERVAL_MS));
            self.access.announce(turn.started);
        }
        Some(turn)
    }

    /// Waits until the reader may read its next part from a contended disk.
    async fn read_turn(&self, reader: &mut Reader<E>) -> Option<Turn<'_, E>> {
        self.attach(Run::READS, |it| reader.set_pacer(it));
        if !reader.needs_turn() {
            return self.bypass();
        }
        let (rest, group) = (reader.range(), self.access.shard.config.store.group_bytes);
        let kind = match rest.end - rest.start < u64::from(group / 4) {
            true => TurnKind::Short,
            false => TurnKind::Long,
        };
        let mut turn = self.access.turn(kind, Tick::NEVER).await?;
        turn.groups = reader.begin_turn().await;
        Some(turn)
    }

    /// Returns how many groups a writer of `length` bytes must queue before it takes another frame.
    pub(crate) fn due_groups(&self, writer: &mut Writer<E>, length: u64) -> Option<u64> {
        if !self.is_contended() {
            // Background writeback must be able to stop as soon as another user arrives.
            if length >= u64::from(self.access.shard.config.store.group_bytes) {
                self.runs_of(writer);
            }
            self.lead.set(u64::MAX);
            return None;
        }
        let (run, deferred) = (self.runs_of(writer).run.get(), writer.defer_writes());
        self.lead.update(|it| it.min(deferred));
        Some(deferred - self.lead.get()).filter(|it| *it >= run.groups)
    }

    fn run_groups(&self) -> u64 {
        self.runs
            .get()
            .map_or(Run::WRITES, |it| it.run.get())
            .groups
    }

    /// Whether the writer may receive its next run while the last one is queued. A single stream
    /// needs that to keep the disk busy. A crowd would only dirty more pages.
    pub(crate) fn overlaps_runs(&self) -> bool {
        self.runs.get().is_some_and(|it| !it.is_crowded.get())
    }

    pub(crate) fn is_overdrawn(&self, due_groups: u64) -> bool {
        due_groups >= self.run_groups() + OVERDRAFT_GROUPS
    }

    /// Queues a run of deferred groups. The last run must have ended.
    pub(crate) async fn queue_run(
        &self,
        writer: &mut Writer<E>,
        groups: u64,
    ) -> Result<(), StoreError> {
        let transfer = writer.write_back(groups).await?;
        let run = Rc::clone(self.runs_of(writer)).in_turn(groups, transfer);
        self.last_run.set(Some(run));
        Ok(())
    }

    /// Returns whether the last run ends before `deadline`. If not, it keeps its place in the queue.
    pub(crate) async fn wait_for_run(&self, deadline: Tick) -> bool {
        let Some(mut run) = self.last_run.take() else {
            return true;
        };
        let has_ended = until(&self.access.shard.env, deadline, &mut run)
            .await
            .is_some();
        self.last_run.set((!has_ended).then_some(run));
        has_ended
    }

    fn sync_deadline(&self) -> Tick {
        let shard = &self.access.shard;
        shard.env.now().after_ms(shard.work_timeout_ms())
    }

    /// Waits for a turn to sync the replica. Returns `None` on timeout.
    pub(crate) async fn sync_turn(&self) -> Option<Turn<'_, E>> {
        self.access
            .turn(TurnKind::Short, self.sync_deadline())
            .await
    }

    /// Like [`Self::sync_turn`], for a close. Any backlog is first written in turns of its own, to
    /// keep that turn short.
    pub(crate) async fn closing_turn(&self, writer: &mut Writer<E>) -> Option<Turn<'_, E>> {
        let (run_deadline, deadline) = (self.access.shard.run_deadline(), self.sync_deadline());
        while self.wait_for_run(run_deadline).await && self.is_contended() {
            let groups = writer.defer_writes().min(self.run_groups());
            // A failed write leaves the writer or its volume unusable, which the close reports.
            if groups == 0 || self.queue_run(writer, groups).await.is_err() {
                break;
            }
        }
        self.access.turn(TurnKind::Short, deadline).await
    }
}

/// Reads the next part in its turn. The caller must apply a timeout.
pub(crate) async fn next_in_turn<E: Env>(
    pacer: Option<&StreamPacer<E>>,
    reader: &mut Reader<E>,
) -> Result<Option<ReadPart>, StoreError> {
    let mut turn = match pacer {
        Some(pacer) if pacer.is_contended() => Box::pin(pacer.read_turn(reader)).await,
        pacer => pacer.and_then(StreamPacer::bypass),
    };
    let part = reader.next().await;
    if let (Some(turn), Ok(Some(part))) = (&mut turn, &part) {
        let group = u64::from(turn.access.shard.config.store.group_bytes);
        turn.groups = turn.groups.max(part.data.len() as u64 / group);
    }
    part
}

/// Transfers one stream's runs in the background.
struct Runs<E: Env> {
    access: Access<E>,
    run: Cell<Run>,
    /// Set unless the last run got its turn within [`CROWDED_MS`].
    is_crowded: Cell<bool>,
}

impl<E: Env> Pacer for Runs<E> {
    fn turn_groups(&self) -> Option<u64> {
        self.access.is_contended().then(|| self.run.get().groups)
    }

    fn contention(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.access.device.queue.contention(&self.access.shard.env))
    }

    fn in_turn(
        self: Rc<Self>,
        groups: u64,
        transfer: LocalBoxFuture<'static, ()>,
    ) -> LocalBoxFuture<'static, ()> {
        // Nothing is sent. Each side only learns that the other is gone.
        let (tx, rx) = async_channel::bounded::<()>(1);
        let env = self.access.shard.env.clone();
        // A task of its own, because a stream that waits for its client must not hold a turn.
        env.spawn("datanode disk turn", async move {
            let (access, env) = (&self.access, &self.access.shard.env);
            let kind = match access.is_rotational {
                true => TurnKind::Exclusive,
                false => TurnKind::Long,
            };
            let (requested, closed) = (env.now(), pin!(tx.closed()));
            let turn = pin!(access.turn(kind, Tick::NEVER));
            let Either::Right((Some(mut turn), _)) = select(closed, turn).await else {
                return;
            };
            transfer.await;
            turn.groups = groups;
            let waited_ms = turn.started.ms_since(requested);
            self.is_crowded.set(waited_ms >= CROWDED_MS);
            if access.is_rotational {
                let took_ms = env.now().ms_since(turn.started);
                self.run.update(|run| run.next(waited_ms, took_ms));
            }
        });
        Box::pin(async move { _ = rx.recv().await })
    }
}
