//! Flushes, syncs and closes a replica, in a slot while it is small, and otherwise in its own files.

use super::in_flight::WriteKind;
use super::{Body, Reserved};
use crate::StoreError;
use crate::layout::format::{SlotHeader, StoredState};
use crate::layout::geometry::{PAGE, SlotClass};
use crate::replica::history::History;
use crate::replica::{Location, Replica};
use hadal_env::{Disk, File};
use hadal_types::{GenerationStamp, ReplicaState};

/// On a rotational volume, a longer flush goes to the replica's own files. It most likely comes from
/// a Hadoop client's first packets, and each slot that the replica then outgrew would cost seeks.
pub(super) const BULK_FLUSH_BYTES: u64 = 192 << 10;

impl<D: Disk> Body<D> {
    /// Returns the slot class for this replica at `length` bytes, or `None` if it has or needs its own
    /// file.
    fn slot_class(&self, replica: &Replica<D>, length: u64) -> Option<SlotClass> {
        if self.file.is_some() || length > self.geometry.group as u64 {
            return None;
        }
        let small = replica.volume.options.small_bytes as usize;
        SlotClass::for_length(length, self.geometry.bytes_per_checksum, small)
    }

    /// Like [`Self::slot_class`], but also returns `None` if the replica is likely to keep growing.
    pub(super) fn class_for_flush(&self, replica: &Replica<D>, length: u64) -> Option<SlotClass> {
        let is_bulk = replica.volume.shared.is_rotational() && length > BULK_FLUSH_BYTES;
        self.slot_class(replica, length)
            .filter(|_| !is_bulk && self.flushes < replica.volume.options.slot_flushes)
    }

    /// Submits all received data to the kernel and waits for the writes to complete. A small
    /// TEMPORARY replica stays in memory, because a restart would delete it anyway.
    pub(crate) async fn flush(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        self.drain(replica).await?;
        replica.trim_reservation();
        let (location, state, stamp, on_disk) = {
            let meta = replica.meta.borrow();
            (meta.location.clone(), meta.state, meta.stamp, meta.on_disk)
        };
        if state == ReplicaState::Temporary && self.file.is_none() {
            return Ok(());
        }
        let reserved = match &self.reserved {
            Some(Reserved::Slot(slot)) => Some(slot.class()),
            _ => None,
        };
        if reserved.is_some() && self.file.is_some() {
            // The replica was about to outgrow the slot, but its files got no space.
            Box::pin(self.remove_unused_files(replica)).await;
        }
        if matches!(location, Location::Slot(_))
            && on_disk == self.received()
            && self.file.is_none()
        {
            return Ok(());
        }
        match reserved.or_else(|| self.class_for_flush(replica, self.received())) {
            Some(class) => {
                self.flushes += 1;
                self.write_slot(replica, class, StoredState::Rbw, stamp)
                    .await
            }
            None => {
                let file = self.ensure_file(replica).await?;
                self.flush_file(replica, &file).await
            }
        }
    }

    /// Like [`Self::flush`], but also waits until all received data is on the device.
    pub(crate) async fn sync(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        self.prefer_cache();
        let before = replica.meta.borrow().durable;
        if !self.sync_tail(replica).await? {
            self.flush(replica).await?;
            replica.sync_data().await?;
        }
        self.is_synced = true;
        self.newly_synced += replica.meta.borrow().durable.saturating_sub(before);
        if let Some(writeback) = &self.writeback {
            writeback.skip_to(self.marks.submitted());
        }
        Self::free_stale(replica).await?;
        if self.newly_synced >= self.geometry.group as u64 {
            Box::pin(self.record_sync(replica)).await?;
        }
        Ok(())
    }

    /// Writes the durable length to an open replica's header, so that startup does not take bit rot in
    /// synced data for a torn write. The next tail record or slot would say the same, so a writer that
    /// keeps syncing a few bytes at a time can skip this. The header itself needs no sync.
    pub(crate) async fn record_sync(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        if std::mem::take(&mut self.newly_synced) == 0 || replica.state() != ReplicaState::Rbw {
            return Ok(());
        }
        self.check_usable(replica)?;
        let (durable, on_disk) = {
            let meta = replica.meta.borrow();
            (meta.durable, meta.on_disk)
        };
        match replica.location() {
            Location::File(file) => {
                let header = file.header(StoredState::Rbw, replica.stamp(), durable);
                self.write_header(replica, &file, header).await?;
            }
            Location::Slot(lease) if durable == on_disk => {
                let (page, offset) = (self.acquire(replica, PAGE).await?, lease.offset());
                let read =
                    replica
                        .volume
                        .read(replica.id, lease.file().await?, page, 0..PAGE, offset);
                let mut page = read.await?;
                if !SlotHeader::set_synced(page.as_mut()) {
                    return Err(StoreError::corrupt(replica.id, "invalid slot header"));
                }
                lease.rewrites.update(|it| it | 1);
                let write = async move {
                    let file = lease.file().await.expect("the file was opened above");
                    let written = file.write_at(page, 0..PAGE, offset).await;
                    lease.rewrites.update(|it| it.wrapping_add(1));
                    written
                };
                self.submit(replica, write, WriteKind::Page).await?;
            }
            _ => {}
        }
        self.drain(replica).await
    }

    /// Cleans up after a failed write, whose error the caller reports.
    pub(crate) async fn abandon(&mut self, replica: &Replica<D>) {
        // In-flight writes own buffers, so wait for them to finish.
        let _ = self.write_out(replica).await;
        self.mark_broken(replica);
        self.retract_if_written(replica);
        self.remove_unused_files(replica).await;
    }

    /// Prepares to append a dead writer's buffers. The last tail record may be damaged, so a new one is
    /// written even if the length is the same.
    pub(crate) fn begin_replay(&mut self) {
        self.prefer_cache();
        self.cut = true;
    }

    /// Makes the next flush go to the replica's own files.
    pub(crate) fn avoid_slots(&mut self) {
        self.flushes = u32::MAX;
    }

    /// Finalizes the replica with the given generation stamp. If `durable` is set, the replica is
    /// on the device when this returns.
    pub(crate) async fn finish(
        &mut self,
        replica: &Replica<D>,
        stamp: GenerationStamp,
        durable: bool,
    ) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        self.drain(replica).await?;
        if stamp != replica.stamp() {
            // A buffer could not be replayed into a torn version that has the new stamp.
            self.write_out(replica).await?;
        }
        if let Some(class) = self.slot_class(replica, self.received()) {
            self.write_slot(replica, class, StoredState::Finalized, stamp)
                .await?;
            Box::pin(self.sync_on_close(replica, None, durable)).await?;
        } else {
            let file = self.ensure_file(replica).await?;
            self.flush_file(replica, &file).await?;
            self.finish_file(replica, &file, stamp, durable).await?;
        }
        // Without a sync, a crash could tear the new version, so keep the older ones as a fallback.
        if durable {
            Self::free_stale(replica).await?;
        }
        let unused_reservation = {
            let mut meta = replica.meta.borrow_mut();
            meta.stamp = stamp;
            meta.state = ReplicaState::Finalized;
            meta.recovery = None;
            meta.history = History::default();
            meta.acked = meta.on_disk;
            meta.received = meta.on_disk;
            meta.reservation
        };
        replica.release_reservation(unused_reservation);
        replica.end_change();
        Ok(())
    }

    /// Persists the replica in the open (RBW) state, with the given generation stamp and exactly
    /// the bytes in this body.
    pub(crate) async fn persist_open(
        &mut self,
        replica: &Replica<D>,
        stamp: GenerationStamp,
    ) -> Result<(), StoreError> {
        self.check_usable(replica)?;
        self.write_out(replica).await?;
        // Scrubbing frees preallocated space.
        self.reserved = None;
        if let Some(file) = self.file.clone() {
            let stale = file.has_stale_trailing_data.get();
            let was_open = replica.meta.borrow().state != ReplicaState::Finalized;
            self.flush_file(replica, &file).await?;
            let partial = !self.received().is_multiple_of(self.geometry.unit as u64);
            let tail = file.tail.get().filter(|_| partial);
            let tail_durable = tail.is_none_or(|tail| file.durable_tail.get() == Some(tail.slot));
            if stale || !(was_open || tail_durable) {
                // The steps below invalidate the other copies of the tail, so this copy must be
                // durable first.
                file.sync().await?;
            }
            if stale && !was_open {
                // The durable header is FINALIZED and records an exact length, so it is safe to
                // remove the bytes past that length first. Writing the new header first would be
                // unsafe. At startup, the store accepts any bytes of an open replica that pass
                // verification, so a crash could bring back truncated data.
                self.scrub(replica, &file).await?;
            }
            if stale || !was_open {
                let floor = tail.map(|tail| tail.sequence);
                file.tail_floor
                    .set(floor.unwrap_or_else(|| replica.volume.next_sequence()));
            }
            let header = file.header(
                StoredState::Rbw,
                stamp,
                replica.meta.borrow().durable.min(self.received()),
            );
            self.write_header(replica, &file, header).await?;
            self.drain(replica).await?;
            if stale && was_open {
                // For a replica that was already open, write the header first and remove the
                // truncated bytes afterward. Until the new header is durable, the old one still
                // claims the bytes past the truncation point. Those bytes came from the same
                // writer, so they are harmless in the meantime.
                file.sync().await?;
                self.scrub(replica, &file).await?;
            }
        } else if matches!(replica.meta.borrow().location, Location::Slot(_)) {
            match self.slot_class(replica, self.received()) {
                Some(class) => {
                    self.write_slot(replica, class, StoredState::Rbw, stamp)
                        .await?
                }
                None => {
                    let file = self.ensure_file(replica).await?;
                    self.flush_file(replica, &file).await?;
                    let header =
                        file.header(StoredState::Rbw, stamp, replica.meta.borrow().durable);
                    self.write_header(replica, &file, header).await?;
                    self.drain(replica).await?;
                }
            }
        }
        replica.sync_data().await?;
        let mut meta = replica.meta.borrow_mut();
        meta.stamp = stamp;
        meta.state = ReplicaState::Rbw;
        meta.received = self.received();
        Ok(())
    }
}
