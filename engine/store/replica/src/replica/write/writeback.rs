//! Moves a replica that will be synced on close from the page cache to the device while it is being
//! received. On a rotational volume, this also orders the writes of concurrent closes.

use super::Body;
use crate::StoreError;
use crate::pacer::Pacer;
use crate::replica::Replica;
use crate::replica::file::{Access, ReplicaFile};
use crate::volume::Volume;
use crate::volume::write_queue::{Member, QueuedWriter};
use futures_util::future::LocalBoxFuture;
use hadal_env::{Disk, Env, File, Notify};
use std::cell::{Cell, OnceCell};
use std::rc::Rc;

/// The bytes to write back at a time. Short runs leave little to do on close.
pub(crate) const SHORT_RUN: u64 = if cfg!(test) { 32 << 10 } else { 4 << 20 };
/// The run of a writer that shares a rotational volume with others. Their runs alternate on the
/// disk, so this is also how much a reader gets per seek. It takes about 80 ms.
pub(crate) const LONG_RUN: u64 = 4 * SHORT_RUN;
/// How many bytes a writer may be ahead of a rotational disk. This bounds the time to close.
pub(crate) const BACKLOG_MAX: u64 = 2 * LONG_RUN;
/// Beyond this many bulk writers, runs and backlogs shrink. A write can wait for one run of every
/// other writer, and a close for four, so hundreds of writers would otherwise time out.
const LONG_RUN_WRITERS: u64 = 32;
/// The longest that a close waits for others, which is about what four batches cost the disk.
const LINGER_MS: u64 = 100;
/// The same on a contended disk, where other users wait meanwhile.
const PACED_LINGER_MS: u64 = 10;

/// The part of [`Env`] that writeback needs.
pub trait Scheduler: 'static {
    /// Runs `task` to completion on this shard.
    fn detach(&self, task: LocalBoxFuture<'static, ()>);

    /// Resolves after `ms` milliseconds.
    fn delay(&self, ms: u64) -> LocalBoxFuture<'_, ()>;
}

impl<E: Env> Scheduler for E {
    fn detach(&self, task: LocalBoxFuture<'static, ()>) {
        self.spawn("writeback", task);
    }

    fn delay(&self, ms: u64) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.sleep_until(self.now().after_ms(ms)))
    }
}

impl<D: Disk> Body<D> {
    /// See [`crate::ReplicaWriter::plan_close`].
    pub(crate) fn plan_close(
        &mut self,
        replica: &Replica<D>,
        durable: bool,
        scheduler: impl Scheduler,
    ) {
        // Direct writes wait for the device, and are too short to be worth a seek each.
        if !durable || replica.volume.shared.is_rotational() {
            self.prefer_cache();
        }
        let synced = replica.meta.borrow().durable;
        self.writeback = durable.then(|| Writeback::new(&replica.volume, synced, scheduler));
    }

    pub(crate) fn set_pacer(&self, pacer: Rc<dyn Pacer>) {
        if let Some(writeback) = &self.writeback {
            writeback.progress.pacer.get_or_init(|| pacer);
        }
    }

    /// See [`crate::ReplicaWriter::defer_writes`]. The writer has `inherited` this many bytes.
    pub(crate) fn defer_writes(&mut self, replica: &Replica<D>, inherited: u64) -> u64 {
        let done = match self.mode.access() {
            Access::Direct => self.marks.submitted(),
            Access::Cached => self.writeback.as_ref().map_or(0, Writeback::done),
        };
        self.prefer_cache();
        self.marks
            .skip_writeback(done.max(inherited).max(replica.meta.borrow().durable));
        let deferred = self.marks.deferred();
        (deferred.end - deferred.start) / self.geometry.group as u64
    }

    /// See [`crate::ReplicaWriter::write_back`].
    pub(crate) async fn write_back(
        &mut self,
        replica: &Replica<D>,
        groups: u64,
    ) -> Result<LocalBoxFuture<'static, ()>, StoreError> {
        self.drain(replica).await?;
        let mut run = self.marks.deferred();
        run.end = run.end.min(run.start + groups * self.geometry.group as u64);
        let Some(file) = self.file.as_ref().filter(|_| !run.is_empty()) else {
            return Ok(Box::pin(async {}));
        };
        let (volume, data) = (
            replica.volume.clone(),
            file.open_data(Access::Cached).await?,
        );
        if let Some(writeback) = &self.writeback {
            writeback.synced(run.end.max(writeback.done()));
        }
        self.marks.skip_writeback(run.end);
        Ok(Box::pin(async move {
            if let Err(error) = volume.check(data.write_back(run).await) {
                volume.fail(&error);
            }
        }))
    }
}

/// The writeback of one writer.
pub(super) struct Writeback {
    progress: Rc<Progress>,
    /// Present if the volume is rotational.
    queued: Option<(QueuedWriter, Box<dyn Scheduler>)>,
}

/// Shared with the task that writes the runs.
#[derive(Default)]
struct Progress {
    /// The offset up to which the data file has been written back.
    done: Cell<u64>,
    /// The offset up to which it should be.
    target: Cell<u64>,
    /// The most bytes to write in one turn.
    run_max: Cell<u64>,
    is_running: Cell<bool>,
    changed: Notify,
    pacer: OnceCell<Rc<dyn Pacer>>,
}

impl Progress {
    /// Whether the writer's owner schedules the runs, through [`crate::ReplicaWriter::write_back`].
    fn is_paced(&self) -> bool {
        self.pacer
            .get()
            .is_some_and(|it| it.turn_groups().is_some())
    }

    fn backlog(&self) -> u64 {
        self.target.get().saturating_sub(self.done.get())
    }

    /// Writes one run per turn, up to the target.
    async fn catch_up<D: Disk>(
        &self,
        volume: &Volume<D>,
        data: &D::File,
    ) -> Result<(), StoreError> {
        let next_run = || self.done.get()..self.done.get() + self.backlog().min(self.run_max.get());
        while !next_run().is_empty() && !self.is_paced() {
            let run = next_run();
            let _turn = volume.shared.write_queue.turn(run.end - run.start).await;
            if self.is_paced() {
                break;
            }
            volume.alive()?;
            volume.check(data.write_back(run.clone()).await)?;
            self.done.set(self.done.get().max(run.end));
            self.changed.notify();
        }
        Ok(())
    }
}

impl Writeback {
    pub(super) fn new<D: Disk>(
        volume: &Volume<D>,
        durable: u64,
        scheduler: impl Scheduler,
    ) -> Self {
        let shared = &volume.shared;
        let register = || (shared.write_queue.register(), Box::new(scheduler) as _);
        let progress = Progress {
            done: Cell::new(durable),
            run_max: Cell::new(LONG_RUN),
            ..Progress::default()
        };
        Self {
            progress: Rc::new(progress),
            queued: shared.is_rotational().then(register),
        }
    }

    /// Returns the offset up to which writeback has been done or started.
    pub(super) fn done(&self) -> u64 {
        self.progress.done.get()
    }

    /// Records that `length` bytes have reached the device in another way, such as an `hsync`.
    pub(super) fn synced(&self, length: u64) {
        self.progress.done.set(length);
        if let Some((writer, _)) = &self.queued {
            writer.stay_open();
        }
    }

    /// Starts writing back the complete runs in `data`, which is the data file of `file`.
    pub(super) fn advance<D: Disk>(&self, file: &ReplicaFile<D>, data: &Rc<D::File>) {
        let (progress, length) = (&self.progress, file.in_place.get());
        let end = length / SHORT_RUN * SHORT_RUN;
        if end <= progress.done.get() || progress.is_paced() {
            return;
        }
        let Some((writer, scheduler)) = &self.queued else {
            return data.start_writeback(progress.done.replace(end)..end);
        };
        let writers = writer.stream();
        let crowding = writers.div_ceil(LONG_RUN_WRITERS).next_power_of_two();
        let run_max = (LONG_RUN / crowding).max(SHORT_RUN);
        let run = if writers == 1 { SHORT_RUN } else { run_max };
        progress.run_max.set(run_max);
        progress.target.set(length / run * run);
        if progress.backlog() > 0 && !progress.is_running.replace(true) {
            let (progress, volume, data) = (progress.clone(), file.volume.clone(), data.clone());
            // A task of its own, because a writer that waits for its client must not hold a turn.
            scheduler.detach(Box::pin(async move {
                if let Err(error) = progress.catch_up(&volume, &*data).await {
                    volume.fail(&error);
                }
                progress.is_running.set(false);
                progress.changed.notify();
            }));
        }
    }

    /// Whether the writer should call [`Self::wait_for_run`] before it writes more.
    pub(super) fn is_behind(&self) -> bool {
        let progress = &self.progress;
        let backlog_max = BACKLOG_MAX / LONG_RUN * progress.run_max.get();
        progress.is_running.get() && progress.backlog() > backlog_max
    }

    /// Waits for at most one run, even if the allowed backlog has just shrunk by several.
    pub(super) async fn wait_for_run(&self) {
        let (progress, done) = (&self.progress, self.progress.done.get());
        let may_continue = || progress.done.get() > done || !self.is_behind();
        progress.changed.until(may_continue).await;
    }

    /// Prepares the sync of a complete replica on a rotational volume. The caller must still sync
    /// `file`, and then drop the result.
    ///
    /// Data files, meta files and the file system's journal lie in three regions of the disk. A
    /// batch visits each region once. Its directory sync commits the journal, which leaves nothing
    /// for the syncs of its files to write.
    pub(super) async fn prepare_sync<D: Disk>(
        &self,
        file: &ReplicaFile<D>,
    ) -> Result<Option<Member>, StoreError> {
        let Some((writer, scheduler)) = &self.queued else {
            return Ok(None);
        };
        let (progress, volume, handles) = (&self.progress, &file.volume, file.open().await?);
        progress.target.set(file.data_length.get());
        progress.changed.until(|| !progress.is_running.get()).await;
        progress.catch_up(volume, &*handles.data).await?;
        let mut member = writer.join_batch();
        let linger_ms = match progress.is_paced() {
            true => PACED_LINGER_MS,
            false => LINGER_MS,
        };
        member.gather(scheduler.delay(linger_ms)).await;
        volume.check(handles.meta.write_back(0..file.meta_length.get()).await)?;
        if member.commit(volume.sync_replicas_dir()).await? {
            file.name_durable.set(true);
        }
        Ok(Some(member))
    }
}
