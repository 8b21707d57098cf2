//! Operations that open, take over and close replicas. As in HDFS, each operation is allowed only
//! in certain replica states:
//!
//! | Operation | FINALIZED | RBW | TEMPORARY, RWR, RUR |
//! |---|---|---|---|
//! | `append` | yes | | |
//! | `recover_append`, `recover_close` | yes | yes | |
//! | `recover_rbw` | | yes | |
//!
//! A rejected operation has no effect.

use super::writer::{BodyGuard, abandon_writer};
use crate::replica::Replica;
use crate::replica::history::History;
use crate::replica::write::Body;
use crate::{RecoveryInfo, ReplicaStore, ReplicaWriter, StoreError};
use hadal_env::Disk;
use hadal_types::{Block, BlockId, GenerationStamp, Planted, ReplicaState};
use std::ops::RangeInclusive;
use std::rc::Rc;

/// Fails unless a replica's length of `actual` bytes is `allowed`, and names the violated bound.
fn check_length(id: BlockId, actual: u64, allowed: RangeInclusive<u64>) -> Result<(), StoreError> {
    let wanted = actual.clamp(*allowed.start(), *allowed.end());
    if actual != wanted {
        return Err(StoreError::WrongLength { id, actual, wanted });
    }
    Ok(())
}

/// Fails unless the replica has the length of `block`, and a stamp from that of `block` to `newest`.
fn check_version<D: Disk>(
    replica: &Replica<D>,
    block: Block,
    newest: GenerationStamp,
) -> Result<(), StoreError> {
    replica.check_stamp_at_least(block.generation_stamp)?;
    replica.check_stamp_at_most(newest)?;
    let received = replica.meta.borrow().received;
    check_length(replica.id, received, block.length..=block.length)
}

/// Fails unless the replica is frozen for this recovery.
pub(super) fn check_recovery<D: Disk>(
    replica: &Replica<D>,
    requested: GenerationStamp,
) -> Result<(), StoreError> {
    let (id, meta) = (replica.id, replica.meta.borrow());
    match meta.recovery {
        Some(running) if running == requested => Ok(()),
        Some(running) => Err(StoreError::WrongRecovery {
            id,
            running,
            requested,
        }),
        None => Err(StoreError::NotUnderRecovery {
            id,
            state: meta.state,
        }),
    }
}

impl<D: Disk> ReplicaStore<D> {
    /// Locks a replica for modification.
    pub(super) async fn lock<'a>(
        &self,
        replica: &'a Rc<Replica<D>>,
    ) -> Result<BodyGuard<'a, D>, StoreError> {
        let mut guard = replica.body.lock().await;
        replica.check_present()?;
        if guard.as_ref().is_some_and(|body| body.is_broken()) {
            abandon_writer(replica, &mut guard).await;
            replica.check_present()?;
        }
        Ok(guard)
    }

    /// Flushes an open replica without stopping its writer, so that all acknowledged data can be
    /// read and copied. Does nothing if the replica is not open.
    pub async fn flush_open(&self, id: BlockId) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let mut guard = self.lock(&replica).await?;
        match guard.as_mut() {
            Some(body) if replica.state() == ReplicaState::Rbw => body.flush(&replica).await,
            _ => Ok(()),
        }
    }

    /// Syncs an open replica whose writer is gone. Does nothing if another writer or a recovery has
    /// taken over, because they sync it themselves.
    pub async fn sync_abandoned(&self, id: BlockId) -> Result<(), StoreError> {
        let replica = self.find(id)?;
        let guard = self.lock(&replica).await?;
        let is_durable = {
            let meta = replica.meta.borrow();
            meta.durable >= meta.on_disk
        };
        if guard.is_none() && replica.state() == ReplicaState::Rbw && !is_durable {
            replica.sync_data().await?;
        }
        Ok(())
    }

    fn writer(&self, replica: &Rc<Replica<D>>) -> ReplicaWriter<D> {
        let token = replica.take_over();
        ReplicaWriter::new(self.clone(), replica.clone(), token)
    }

    /// Opens a FINALIZED replica for appending. Its generation stamp and length must match `block`
    /// exactly. The replica durably becomes RBW with `new_stamp` before this returns.
    /// `expected_length` is the length that the replica may grow to. If the volume does not have
    /// that much room, the call fails and has no effect.
    pub async fn append(
        &self,
        block: Block,
        new_stamp: GenerationStamp,
        expected_length: u64,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        let replica = self.find_writable(block.id).await?;
        let mut guard = self.lock(&replica).await?;
        let state = replica.state();
        if state != ReplicaState::Finalized {
            return Err(StoreError::Unfinalized {
                id: block.id,
                state,
            });
        }
        self.reopen(&replica, &mut guard, block, new_stamp, expected_length)
            .await
    }

    async fn reopen(
        &self,
        replica: &Rc<Replica<D>>,
        guard: &mut BodyGuard<'_, D>,
        block: Block,
        new_stamp: GenerationStamp,
        expected_length: u64,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        if new_stamp <= block.generation_stamp && !Planted::AppendUnderOldStamp.is_on() {
            return Err(StoreError::StaleStamp {
                id: block.id,
                actual: block.generation_stamp,
                wanted: new_stamp,
            });
        }
        check_version(replica, block, block.generation_stamp)?;
        self.check_block_size(block.id, expected_length)?;
        let extra_bytes = expected_length.saturating_sub(block.length);
        replica.volume.refresh_space().await?;
        if replica.volume.remaining() < extra_bytes {
            return Err(StoreError::OutOfSpace {
                wanted: extra_bytes,
            });
        }
        let mut body = Box::new(Body::load(replica, block.length).await?);
        body.persist_open(replica, new_stamp).await?;
        {
            let mut meta = replica.meta.borrow_mut();
            meta.acked = block.length;
            meta.reservation += extra_bytes;
        }
        replica.volume.shared.reserve(extra_bytes);
        **guard = Some(body);
        Ok(self.writer(replica))
    }

    /// Returns the body (write state) of an open replica, loading it from disk if it is not in
    /// memory.
    async fn open_body<'a>(
        &self,
        replica: &Replica<D>,
        guard: &'a mut BodyGuard<'_, D>,
    ) -> Result<&'a mut Body<D>, StoreError> {
        if guard.is_none() {
            let on_disk = replica.meta.borrow().on_disk;
            **guard = Some(Box::new(Body::load(replica, on_disk).await?));
        }
        Ok(guard.as_mut().expect("body was just loaded"))
    }

    /// Truncates an open replica to exactly `length` bytes.
    async fn truncate_open<'a>(
        &self,
        replica: &Replica<D>,
        guard: &'a mut BodyGuard<'_, D>,
        length: u64,
    ) -> Result<&'a mut Body<D>, StoreError> {
        let body = self.open_body(replica, guard).await?;
        body.drain(replica).await?;
        if length < body.received() {
            body.flush(replica).await?;
            // Free the old buffer before waiting for a new one.
            **guard = None;
            **guard = Some(Box::new(Body::load(replica, length).await?));
        }
        let mut meta = replica.meta.borrow_mut();
        meta.received = length;
        meta.durable = meta.durable.min(length);
        drop(meta);
        Ok(guard.as_mut().expect("body was opened above"))
    }

    /// Takes over an RBW replica from its writer for pipeline recovery. Durably raises the
    /// generation stamp and truncates the replica to the length acknowledged downstream. Fails if
    /// fewer than `min` bytes were acknowledged or more than `max` bytes were received.
    pub async fn recover_rbw(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        new_stamp: GenerationStamp,
        min: u64,
        max: u64,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        let replica = self.find(id)?;
        let mut guard = self.lock(&replica).await?;
        let state = replica.state();
        if state != ReplicaState::Rbw {
            return Err(StoreError::NotRbw { id, state });
        }
        replica.check_stamp_at_least(stamp)?;
        replica.check_stamp_at_most(new_stamp)?;
        let (acked, received) = {
            let meta = replica.meta.borrow();
            (meta.acked, meta.received)
        };
        check_length(id, acked, min..=u64::MAX)?;
        check_length(id, received, 0..=max)?;
        let writer = self.writer(&replica);
        self.truncate_open(&replica, &mut guard, acked)
            .await?
            .persist_open(&replica, new_stamp)
            .await?;
        Ok(writer)
    }

    /// Restores an RWR replica to RBW after a planned restart, with `acked` bytes visible to
    /// readers (like HDFS's restart metadata). Returns false and has no effect if the replica has a
    /// different generation stamp or fewer bytes.
    pub fn resume(&self, id: BlockId, stamp: GenerationStamp, acked: u64) -> bool {
        let Ok(replica) = self.find(id) else {
            return false;
        };
        let mut meta = replica.meta.borrow_mut();
        let can_resume = meta.state == ReplicaState::Rwr
            && meta.recovery.is_none()
            && meta.stamp == stamp
            && meta.received >= acked;
        if can_resume {
            meta.state = ReplicaState::Rbw;
            meta.acked = acked;
            meta.history = History {
                is_catching_up: true,
                ..History::default()
            };
        }
        can_resume
    }

    fn check_recover(
        &self,
        replica: &Replica<D>,
        block: Block,
        new_stamp: GenerationStamp,
    ) -> Result<(), StoreError> {
        let state = replica.state();
        if !matches!(state, ReplicaState::Finalized | ReplicaState::Rbw) {
            return Err(StoreError::UnfinalizedNonRbw {
                id: block.id,
                state,
            });
        }
        check_version(replica, block, new_stamp)
    }

    /// Recovers an append, whether or not the first attempt reached this DataNode. A FINALIZED
    /// replica is opened as in [`ReplicaStore::append`], and an RBW replica gets the new generation
    /// stamp.
    pub async fn recover_append(
        &self,
        block: Block,
        new_stamp: GenerationStamp,
        expected_length: u64,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        let replica = self.find_writable(block.id).await?;
        let mut guard = self.lock(&replica).await?;
        self.check_recover(&replica, block, new_stamp)?;
        if replica.state() == ReplicaState::Finalized {
            let block = Block {
                generation_stamp: replica.stamp(),
                ..block
            };
            return self
                .reopen(&replica, &mut guard, block, new_stamp, expected_length)
                .await;
        }
        let writer = self.writer(&replica);
        self.open_body(&replica, &mut guard)
            .await?
            .persist_open(&replica, new_stamp)
            .await?;
        Ok(writer)
    }

    /// Retries a close that failed partway through. The replica is durably FINALIZED with
    /// `new_stamp` before this returns.
    pub async fn recover_close(
        &self,
        block: Block,
        new_stamp: GenerationStamp,
    ) -> Result<Block, StoreError> {
        let replica = self.find_writable(block.id).await?;
        let mut guard = self.lock(&replica).await?;
        self.check_recover(&replica, block, new_stamp)?;
        replica.take_over();
        self.open_body(&replica, &mut guard)
            .await?
            .finish(&replica, new_stamp, true)
            .await?;
        *guard = None;
        replica.resume_loans().await?;
        Ok(replica.block())
    }

    /// Durably converts a TEMPORARY replica to RBW with `visible` readable bytes, so that it can
    /// join a pipeline. The returned writer replaces the one that received the transfer.
    pub async fn convert_temporary(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        visible: u64,
    ) -> Result<ReplicaWriter<D>, StoreError> {
        let replica = self.find(id)?;
        let mut guard = self.lock(&replica).await?;
        let state = replica.state();
        if state != ReplicaState::Temporary {
            return Err(StoreError::NotTemporary { id, state });
        }
        replica.check_stamp_at_least(stamp)?;
        replica.check_stamp_at_most(stamp)?;
        let received = replica.meta.borrow().received;
        check_length(id, received, visible..=u64::MAX)?;
        let writer = self.writer(&replica);
        let body = self.open_body(&replica, &mut guard).await?;
        body.drain(&replica).await?;
        {
            let mut meta = replica.meta.borrow_mut();
            meta.state = ReplicaState::Rbw;
            meta.acked = visible;
            meta.history.is_catching_up = true;
        }
        if body.file().is_some() {
            body.persist_open(&replica, stamp).await?;
        }
        body.sync(&replica).await?;
        Ok(writer)
    }

    /// Starts block recovery: stops any writer, flushes the data it received, and puts the replica
    /// under recovery (RUR). Returns `None` if there is no replica of the block, and
    /// [`StoreError::OnFailedVolume`] if the replica was on a volume that has failed.
    ///
    /// The result includes the replica's previous state, which the primary uses to choose among the
    /// replicas. A replica with a checksum mismatch is rejected, because the primary might
    /// otherwise prefer it to intact replicas in a lower-priority state. For a primary that can
    /// use such a replica, see [`Self::init_salvage`].
    ///
    /// A higher recovery ID preempts a recovery in progress. Recovery IDs are not persisted, so the
    /// primary must start over if this DataNode restarts.
    pub async fn init_recovery(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        recovery_id: GenerationStamp,
    ) -> Result<Option<RecoveryInfo>, StoreError> {
        let frozen = async {
            let (replica, info) = self.freeze(id, stamp, recovery_id).await?;
            replica.check_not_shortened()?;
            self.check_frozen(replica).await.map(|()| info)
        };
        self.unless_absent(id, frozen.await)
    }

    /// Turns a failure to freeze a replica into `None` if there certainly is no replica.
    pub(super) fn unless_absent<T>(
        &self,
        id: BlockId,
        frozen: Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        match frozen {
            Ok(info) => Ok(Some(info)),
            // Reporting an existing replica as absent could make the primary discard acknowledged
            // data.
            Err(_) if self.is_on_failed_volume(id) => Err(StoreError::OnFailedVolume { id }),
            // The replica moved to another volume while this call waited for the lock.
            Err(StoreError::NotFound { .. })
                if self
                    .get(id)
                    .is_some_and(|it| it.state == ReplicaState::Finalized) =>
            {
                Err(StoreError::Moving { id })
            }
            Err(StoreError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the block's replica was lost with a volume that failed or was removed.
    #[must_use]
    pub fn is_on_failed_volume(&self, id: BlockId) -> bool {
        match self.find(id) {
            Ok(_) => false,
            Err(StoreError::OnFailedVolume { .. }) => true,
            Err(_) => self.inner.map.borrow().on_failed_volumes.contains(&id),
        }
    }

    pub(super) async fn freeze(
        &self,
        id: BlockId,
        stamp: GenerationStamp,
        recovery_id: GenerationStamp,
    ) -> Result<(Rc<Replica<D>>, RecoveryInfo), StoreError> {
        let replica = self.find_writable(id).await?;
        let guard = self.lock(&replica).await?;
        let (state, running) = {
            let meta = replica.meta.borrow();
            (meta.state, meta.recovery)
        };
        if state == ReplicaState::Temporary {
            return Err(StoreError::NotRecoverable { id });
        }
        if let Some(running) = running.filter(|running| *running >= recovery_id) {
            return Err(StoreError::RecoveryInProgress {
                id,
                running,
                requested: recovery_id,
            });
        }
        let actual = replica.stamp();
        replica.check_stamp_at_least(stamp)?;
        if actual >= recovery_id {
            return Err(StoreError::StaleStamp {
                id,
                actual,
                wanted: recovery_id,
            });
        }
        Self::stop_writer(&replica, guard, recovery_id).await?;
        let (block, history) = (replica.block(), replica.meta.borrow().history);
        let original_state = match state {
            ReplicaState::Rbw if !history.is_complete(block.length) => ReplicaState::Rwr,
            state => state,
        };
        let info = RecoveryInfo {
            block,
            original_state,
            has_all_flushes: state == ReplicaState::Rbw || history.has_all_flushes,
        };
        Ok((replica, info))
    }

    /// Flushes what the writer has sent, and puts the replica under recovery.
    pub(super) async fn stop_writer(
        replica: &Replica<D>,
        mut guard: BodyGuard<'_, D>,
        recovery_id: GenerationStamp,
    ) -> Result<(), StoreError> {
        replica.take_over();
        let volume = &replica.volume;
        if volume.is_exhausted() {
            // Closing the file needs a little space.
            volume.check(Box::pin(volume.ballast().release_if_full()).await)?;
        }
        if let Some(body) = guard.as_mut()
            && let Err(error) = body.flush(replica).await
        {
            // If the disk is full, the replica joins the recovery with only the data that is
            // already on disk.
            body.abandon(replica).await;
            replica.check_present()?;
            if !matches!(error, StoreError::OutOfSpace { .. }) {
                return Err(error);
            }
        }
        *guard = None;
        let mut meta = replica.meta.borrow_mut();
        meta.recovery = Some(recovery_id);
        meta.received = meta.on_disk;
        Ok(())
    }

    /// Completes block recovery `recovery_id`. Before this returns, the replica is durably
    /// truncated to `new_length` and FINALIZED with the recovery ID as its generation stamp.
    /// `old_length` must be the length that [`ReplicaStore::init_recovery`] returned.
    pub async fn update_recovered(
        &self,
        id: BlockId,
        recovery_id: GenerationStamp,
        old_length: u64,
        new_length: u64,
    ) -> Result<Block, StoreError> {
        let replica = self.find(id)?;
        let mut guard = self.lock(&replica).await?;
        check_recovery(&replica, recovery_id)?;
        let (on_disk, had_damage) = {
            let meta = replica.meta.borrow();
            (meta.on_disk, meta.history.had_damage)
        };
        check_length(id, on_disk, old_length..=old_length)?;
        check_length(id, on_disk, new_length..=u64::MAX)?;
        let mut body = Box::new(Body::load_with(&replica, new_length, had_damage).await?);
        {
            let mut meta = replica.meta.borrow_mut();
            meta.durable = meta.durable.min(new_length);
        }
        body.finish(&replica, recovery_id, true).await?;
        *guard = None;
        replica.resume_loans().await?;
        Ok(replica.block())
    }

    /// Returns the number of bytes currently visible to readers. For an RBW replica, these are the
    /// bytes that are flushed and acknowledged downstream. Rejects a replica whose generation stamp
    /// is below `stamp`, because it missed a pipeline recovery.
    pub fn visible_length(&self, id: BlockId, stamp: GenerationStamp) -> Result<u64, StoreError> {
        let replica = self.find(id)?;
        replica.check_stamp_at_least(stamp)?;
        let state = replica.meta.borrow().state;
        if matches!(state, ReplicaState::Temporary | ReplicaState::Rwr) {
            return Err(StoreError::NotReadable {
                id,
                state: replica.state(),
            });
        }
        Ok(replica.visible())
    }
}
