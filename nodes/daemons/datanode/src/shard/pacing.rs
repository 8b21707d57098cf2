//! Connects streams and background work to the queue of their disk.
//!
//! | Work | Takes a turn |
//! |---|---|
//! | Runs of a bulk transfer | On a spinning or contended disk |
//! | Batches of closes | On a spinning disk |
//! | Other syncs and uncached reads | On a contended disk |
//! | Background reads | On a spinning disk, or while clients are active |
//!
//! Cached reads and `hflush` never queue. The wait comes before an operation is submitted, so it
//! never makes a disk look hung.

use super::{Shard, VolumeDisk};
use crate::common::disk_queue::{TurnOwner, tag_of};
use crate::common::streams::Stream;
use crate::volumes::dir::Device;
use futures_util::future::LocalBoxFuture;
use hadal_blockpool::disk_turns::{Request, Run, Ticket, TurnKind, WorkClass};
use hadal_env::Env;
use hadal_proto::sharing::UserShare;
use hadal_types::{StorageUuid, Tick};
use std::any::Any;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use store_replica::{DiskQueue, DiskWork, Pace, ReadPart, ReplicaReader, StoreError};

/// How often a busy stream reminds a shared disk of its user, which takes a lock.
const ANNOUNCE_INTERVAL_MS: u64 = 100;

type Reader<E> = ReplicaReader<VolumeDisk<E>>;

/// Permission for one operation. Drop it as soon as the operation ends.
pub(crate) struct Turn<E: Env> {
    env: E,
    device: Arc<Device>,
    /// `None` if the operation bypasses the queue.
    queued: Option<(TurnOwner, Ticket)>,
    started: Tick,
    /// The length of a bulk transfer.
    groups: u64,
    /// The run to adapt to this turn, the kind of the turn, and how long it was awaited.
    feedback: Option<(Rc<Cell<Run>>, TurnKind, u64)>,
}

impl<E: Env> Turn<E> {
    fn bypass(env: &E, device: &Arc<Device>) -> Self {
        Self {
            env: env.clone(),
            device: Arc::clone(device),
            queued: None,
            started: env.now(),
            groups: 0,
            feedback: None,
        }
    }

    /// Returns `None` at the `deadline`.
    async fn queue(mut self, owner: TurnOwner, request: Request, deadline: Tick) -> Option<Self> {
        let (queue, is_hung) = (&self.device.queue, || self.device.is_hung());
        let ticket = queue.request(self.started, &owner, request);
        self.queued = Some((owner, ticket));
        let is_granted = queue.wait(&self.env, ticket, deadline, is_hung).await;
        self.started = self.env.now();
        is_granted.then_some(self)
    }
}

impl<E: Env> Drop for Turn<E> {
    fn drop(&mut self) {
        let (queue, env) = (&self.device.queue, &self.env);
        queue.handle_latency(env, self.started);
        if let Some((owner, ticket)) = &self.queued {
            queue.finish(env.now(), owner, *ticket, self.groups);
        }
        if let Some((run, kind, waited_ms)) = &self.feedback {
            run.update(|it| it.next(*kind, *waited_ms, env.now().ms_since(self.started)));
        }
    }
}

/// One stream's access to its disk's queue.
#[derive(Clone)]
pub(crate) struct StreamPacer<E: Env> {
    shard: Rc<Shard<E>>,
    device: Arc<Device>,
    owner: TurnOwner,
    tag: u64,
    is_rotational: bool,
    announce_at: Cell<Tick>,
}

impl<E: Env> StreamPacer<E> {
    /// Returns `None` if the volume is gone.
    pub(crate) fn new(shard: &Rc<Shard<E>>, stream: &Stream, storage: StorageUuid) -> Option<Self> {
        Some(Self {
            shard: Rc::clone(shard),
            device: Arc::clone(&shard.volume(storage)?.device),
            owner: match stream.is_internal() {
                true => TurnOwner::Copies,
                false => TurnOwner::User(Arc::clone(stream.user())),
            },
            tag: tag_of(stream.user()),
            is_rotational: shard.store().ok()?.is_rotational(storage),
            announce_at: Cell::default(),
        })
    }

    pub(crate) fn for_reader(
        shard: &Rc<Shard<E>>,
        stream: &Stream,
        reader: &mut Reader<E>,
    ) -> Option<Self> {
        let pacer = Self::new(shard, stream, reader.storage())?;
        if reader.reads_in_runs() {
            reader.join_queue(|| pacer.queue(Run::READS));
        }
        Some(pacer)
    }

    /// Returns the queue through which the store takes this stream's turns.
    pub(crate) fn queue(&self, first: Run) -> Rc<dyn DiskQueue> {
        Rc::new(StreamQueue {
            pacer: self.clone(),
            run: Rc::new(Cell::new(first)),
        })
    }

    pub(crate) fn is_contended(&self) -> bool {
        self.device.queue.is_contended(&self.shard.env)
    }

    fn announce(&self, now: Tick) {
        if let TurnOwner::User(user) = &self.owner {
            self.device.queue.handle_user(now, user, self.is_rotational);
        }
    }

    /// Begins an operation without queueing. It still reveals contention.
    #[inline]
    pub(crate) fn bypass(&self) -> Option<Turn<E>> {
        if self.device.queue.is_alone(&self.shard.env, self.tag) {
            return None;
        }
        let turn = Turn::bypass(&self.shard.env, &self.device);
        if turn.started >= self.announce_at.get() {
            self.announce_at
                .set(turn.started.after_ms(ANNOUNCE_INTERVAL_MS));
            self.announce(turn.started);
        }
        Some(turn)
    }

    /// Returns `None` at the `deadline`. Short turns overtake the same user's long ones.
    async fn turn(&self, kind: TurnKind, groups: u64, deadline: Tick) -> Option<Turn<E>> {
        let turn = Turn::bypass(&self.shard.env, &self.device);
        self.announce(turn.started);
        let request = Request {
            kind,
            weight: match &self.owner {
                TurnOwner::User(user) => self.shard.common.streams.budget().weight(user),
                _ => UserShare::DEFAULT_WEIGHT,
            },
            percent: 100,
            yields_to: groups,
        };
        let mut turn = turn.queue(self.owner.clone(), request, deadline).await?;
        turn.groups = groups;
        Some(turn)
    }

    /// Waits for a turn to sync. Returns `None` on timeout.
    pub(crate) async fn sync_turn(&self, kind: TurnKind) -> Option<Turn<E>> {
        let deadline = self.shard.env.now().after_ms(self.shard.work_timeout_ms());
        self.turn(kind, 0, deadline).await
    }

    /// Waits until the reader may read its next part from a contended disk.
    async fn read_turn(&self, reader: &mut Reader<E>) -> Option<Turn<E>> {
        reader.join_queue(|| self.queue(Run::READS));
        if !reader.needs_turn() {
            return self.bypass();
        }
        let (rest, group) = (reader.range(), self.shard.config.store.group_bytes);
        let kind = match rest.end - rest.start < u64::from(group / 4) {
            true => TurnKind::Short,
            false => TurnKind::Long,
        };
        let mut turn = self.turn(kind, 0, Tick::NEVER).await?;
        turn.groups = reader.begin_turn().await;
        Some(turn)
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
    if let (Some(pacer), Some(turn), Ok(Some(part))) = (pacer, &mut turn, &part) {
        let group = u64::from(pacer.shard.config.store.group_bytes);
        turn.groups = turn.groups.max(part.data.len() as u64 / group);
    }
    part
}

struct StreamQueue<E: Env> {
    pacer: StreamPacer<E>,
    run: Rc<Cell<Run>>,
}

impl<E: Env> DiskQueue for StreamQueue<E> {
    fn user(&self) -> u64 {
        self.pacer.tag
    }

    fn pace(&self) -> Option<Pace> {
        self.pacer.is_contended().then(|| Pace {
            groups: self.run.get().groups,
            overlaps: !self.run.get().is_crowded,
        })
    }

    fn turn(&self, work: DiskWork) -> LocalBoxFuture<'_, Box<dyn Any>> {
        let pacer = &self.pacer;
        let kind = match work {
            DiskWork::Sync => TurnKind::Short,
            _ if pacer.is_rotational => TurnKind::Exclusive,
            _ => TurnKind::Long,
        };
        Box::pin(async move {
            let DiskWork::Run(groups) = work else {
                // An overdue close goes out of turn, because giving up would save the disk nothing.
                return Box::new(pacer.sync_turn(kind).await) as Box<dyn Any>;
            };
            let (requested, is_contended) = (pacer.shard.env.now(), pacer.is_contended());
            let mut turn = pacer.turn(kind, groups, Tick::NEVER).await;
            if let Some(turn) = turn.as_mut().filter(|_| is_contended) {
                let waited_ms = turn.started.ms_since(requested);
                turn.feedback = Some((Rc::clone(&self.run), kind, waited_ms));
            }
            Box::new(turn)
        })
    }

    fn run_timeout_ms(&self) -> u64 {
        self.pacer.shard.run_timeout_ms()
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        self.pacer.shard.env.spawn("datanode disk turns", task);
    }

    fn delay(&self, ms: u64) -> LocalBoxFuture<'_, ()> {
        let env = &self.pacer.shard.env;
        Box::pin(env.sleep_until(env.now().after_ms(ms)))
    }
}

impl<E: Env> Shard<E> {
    /// Returns whether users contend for the disk of `storage`.
    pub(crate) fn is_contended(&self, storage: StorageUuid) -> bool {
        (self.volume(storage)).is_some_and(|it| it.device.queue.is_contended(&self.env))
    }

    /// Waits for a turn to do one step of background work. Unless the step `uses_device`, it takes one
    /// only to leave CPU time to clients.
    pub(crate) async fn background_turn(
        &self,
        class: WorkClass,
        storage: StorageUuid,
        uses_device: bool,
    ) -> Option<Turn<E>> {
        let percent = match self.common.clients_active.get(&self.env) {
            true => self.config.background_percent,
            false => 100,
        };
        let kind = match uses_device && self.store().is_ok_and(|it| it.is_rotational(storage)) {
            true => TurnKind::Exclusive,
            false if percent < 100 => TurnKind::Long,
            false => return None,
        };
        let request = Request {
            kind,
            weight: UserShare::DEFAULT_WEIGHT,
            percent,
            yields_to: class.yields_to(),
        };
        let turn = Turn::bypass(&self.env, &self.volume(storage)?.device);
        turn.queue(TurnOwner::Background, request, Tick::NEVER)
            .await
    }
}
