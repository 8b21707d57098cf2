//! Moves a replica from the page cache to the device while it is being received, and gets the turn
//! for its close.
//!
//! | Disk | Writeback |
//! |---|---|
//! | Contended | Short runs, each in a turn |
//! | Spinning | Long runs, each in a turn, if the close will sync |
//! | Other | Started without a turn, if the close will sync |

use super::Body;
use crate::StoreError;
use crate::queue::{DiskQueue, DiskWork};
use crate::replica::Replica;
use crate::replica::file::{Access, ReplicaFile};
use crate::volume::Volume;
use crate::volume::closes::Closer;
use futures_util::future::{Either, OptionFuture, select};
use hadal_env::{Disk, File, Notify};
use std::cell::{Cell, OnceCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// The groups to write back at a time. Short runs leave little to do on close.
pub(crate) const SHORT_RUN: u64 = 4;
/// The run of a writer that shares a rotational volume with others. Their runs alternate on the
/// disk, so this is also how much a reader gets per seek. It takes about 80 ms.
pub(crate) const LONG_RUN: u64 = 16;
/// The groups that a volume's writers divide among themselves. A write can wait for one run of every
/// other writer, and a close for four, so hundreds of writers would otherwise time out.
const ROUND_GROUPS: u64 = 512;
/// How many groups a writer may accept beyond its next run, while its last one is overdue.
const OVERDRAFT_GROUPS: u64 = 4;
/// The longest that a close waits for others, which is about what four batches cost the disk.
const LINGER_MS: u64 = 100;

/// Tracks a writer's backlog: the bytes in the page cache that are on their way to the device.
pub struct Writeback {
    queue: Rc<dyn DiskQueue>,
    group: u64,
    is_rotational: bool,
    syncs_on_close: bool,
    /// The offset up to which the data file has been written back.
    done: Cell<u64>,
    /// The offset up to which it should be.
    target: Cell<u64>,
    /// The length at which the writer has to wait.
    limit: Cell<u64>,
    is_running: Cell<bool>,
    changed: Notify,
    /// Counts this writer among the volume's bulk writers.
    bulk: OnceCell<Arc<()>>,
    /// Present while batches of closes should wait for this writer.
    closer: Cell<Option<Closer>>,
}

impl Writeback {
    /// Returns the bytes to write in one turn and the backlog to allow, unless this writer takes no
    /// turns.
    fn runs(&self) -> Option<(u64, u64)> {
        let (length, backlog) = match self.queue.pace() {
            Some(pace) => (pace.groups, pace.groups * (1 + u64::from(pace.overlaps))),
            None if self.is_rotational && self.syncs_on_close => {
                let writers = self.bulk.get().map_or(1, |it| Arc::strong_count(it) - 1) as u64;
                let long = (ROUND_GROUPS / writers.next_power_of_two()).clamp(SHORT_RUN, LONG_RUN);
                let length = if writers == 1 { SHORT_RUN } else { long };
                (length, 2 * long + length)
            }
            None => return None,
        };
        Some((length * self.group, backlog * self.group))
    }

    fn length(&self) -> u64 {
        self.target.get().saturating_sub(self.done.get())
    }

    /// Returns whether the writer should [wait](Self::wait) before it writes more.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.is_running.get() && self.length() >= self.limit.get()
    }

    /// Returns whether a writer that cannot wait any longer must fail. Otherwise, enough writers
    /// could fill the page cache, and the kernel would write it back out of turn.
    #[must_use]
    pub fn is_overdrawn(&self) -> bool {
        let overdraft = self.runs().map_or(0, |(run, _)| run) + OVERDRAFT_GROUPS * self.group;
        self.length() >= self.limit.get().saturating_add(overdraft)
    }

    /// Waits for the end of one run.
    pub async fn wait(&self) {
        let done = self.done.get();
        let has_ended = || self.done.get() > done || !self.is_running.get();
        self.changed.until(has_ended).await;
    }

    /// Records that `length` bytes have reached the device in another way, such as an `hsync`.
    pub(super) fn skip_to(&self, length: u64) {
        self.done.update(|it| it.max(length));
        self.closer.take();
    }

    /// Starts writing the data file back up to `target`, one run per turn.
    fn start<D: Disk>(self: &Rc<Self>, volume: &Rc<Volume<D>>, data: &Rc<D::File>, target: u64) {
        self.target.update(|it| it.max(target));
        if self.length() == 0 || self.is_running.replace(true) {
            return;
        }
        let (this, volume, data) = (self.clone(), volume.clone(), data.clone());
        self.queue.spawn(Box::pin(async move {
            // Once the writer is gone, the kernel can choose its own time.
            while let Some((usual, _)) = this.runs()
                && this.length() > 0
                && Rc::strong_count(&this) > 1
                && !volume.is_failed()
            {
                // A short remainder is not worth a seek of its own.
                let is_last = this.length() < usual * 3 / 2;
                let length = if is_last { this.length() } else { usual };
                let run = this.done.get()..this.done.get() + length;
                let _turn = this.queue.turn(DiskWork::Run(length / this.group)).await;
                if let Err(error) = volume.check(data.write_back(run.clone()).await) {
                    volume.fail(&error);
                }
                this.done.update(|it| it.max(run.end));
                this.changed.notify();
            }
            this.is_running.set(false);
            this.changed.notify();
        }));
    }
}

impl<D: Disk> Body<D> {
    /// See [`crate::ReplicaWriter::join_queue`].
    pub(crate) fn join_queue(
        &mut self,
        replica: &Replica<D>,
        queue: Rc<dyn DiskQueue>,
        syncs_on_close: bool,
    ) -> Rc<Writeback> {
        let shared = &replica.volume.shared;
        let is_rotational = shared.is_rotational();
        // Direct writes wait for the device, and are too short to be worth a seek each.
        if !syncs_on_close || is_rotational {
            self.prefer_cache();
        }
        let closer = (syncs_on_close && is_rotational).then(|| shared.closes.expect(queue.user()));
        let writeback = Writeback {
            queue,
            group: self.geometry.group as u64,
            is_rotational,
            syncs_on_close,
            done: Cell::new(self.marks.submitted()),
            target: Cell::new(0),
            limit: Cell::new(u64::MAX),
            is_running: Cell::new(false),
            changed: Notify::new(),
            bulk: OnceCell::new(),
            closer: Cell::new(closer),
        };
        self.writeback.insert(Rc::new(writeback)).clone()
    }

    /// Lets writeback follow the groups that have been submitted.
    pub(super) async fn advance_writeback(
        &mut self,
        replica: &Replica<D>,
    ) -> Result<(), StoreError> {
        let (Some(writeback), Some(handles)) = (self.writeback.clone(), self.handles.clone())
        else {
            return Ok(());
        };
        let (volume, submitted) = (&replica.volume, self.marks.submitted());
        if self.mode.access() == Access::Direct {
            writeback.skip_to(submitted);
            if writeback.queue.pace().is_some() {
                self.prefer_cache();
            }
            return Ok(());
        }
        let done = writeback.done.get();
        if submitted >= done + SHORT_RUN * writeback.group {
            writeback.closer.take();
            writeback
                .bulk
                .get_or_init(|| volume.shared.bulk_writers.clone());
        }
        let Some((run, allowed)) = writeback.runs() else {
            let written = self.file.as_ref().map_or(0, |it| it.in_place.get());
            if writeback.syncs_on_close && written >= done + SHORT_RUN * writeback.group {
                handles.data.start_writeback(done..written);
                writeback.skip_to(written);
            }
            writeback.limit.set(u64::MAX);
            return Ok(());
        };
        let start = done.max(writeback.target.get());
        if submitted >= start + run {
            self.drain(replica).await?;
            writeback.start(volume, &handles.data, submitted);
            // A writer keeps the lead that it had when the limit fell. Otherwise, its client would
            // stall for seconds.
            (writeback.limit).update(|it| it.min(writeback.length()).max(allowed));
        }
        Ok(())
    }

    /// If `durable` is set, syncs a complete replica, which is in `file` or else in a slot. Any
    /// backlog is first written in turns of its own, to keep the turn for the sync short.
    ///
    /// On a spinning disk, data files, meta files and the file system's journal lie in three regions.
    /// A batch visits each region once. Its directory sync commits the journal, which leaves nothing
    /// for the syncs of its files to write.
    pub(super) async fn sync_on_close(
        &self,
        replica: &Replica<D>,
        file: Option<&ReplicaFile<D>>,
        durable: bool,
    ) -> Result<(), StoreError> {
        let sync = async || {
            if durable {
                replica.sync_data().await
            } else {
                Ok(())
            }
        };
        let Some(writeback) = self.writeback.as_ref().filter(|it| it.runs().is_some()) else {
            return sync().await;
        };
        let queue = &writeback.queue;
        if let Some(file) = file {
            let (volume, handles) = (&file.volume, file.open().await?);
            if self.mode.access() == Access::Cached {
                writeback.start(volume, &handles.data, file.data_length.get());
            }
            while writeback.is_running.get() {
                let overdue = queue.delay(queue.run_timeout_ms());
                if let Either::Right(_) = select(pin!(writeback.wait()), overdue).await {
                    break;
                }
            }
            if durable && writeback.is_rotational {
                let expect = || volume.shared.closes.expect(queue.user());
                let mut member = writeback.closer.take().unwrap_or_else(expect).join_batch();
                let turn = queue.turn(DiskWork::Batch);
                member.gather(queue.delay(LINGER_MS), turn).await;
                volume.check(handles.meta.write_back(0..file.meta_length.get()).await)?;
                if member.commit(volume.sync_replicas_dir()).await? {
                    file.name_durable.set(true);
                }
                sync().await?;
                member.leave().await;
                return Ok(());
            }
        }
        writeback.closer.take();
        let takes_turn = durable && queue.pace().is_some();
        let _turn = OptionFuture::from(takes_turn.then(|| queue.turn(DiskWork::Sync))).await;
        sync().await
    }
}
