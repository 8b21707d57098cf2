//! Completes an hflush without a disk write, by publishing the gather buffer.
//!
//! While a replica has such *buffered* bytes:
//!
//! * every byte between its length on disk and its flushed length is in a published buffer;
//! * disk space is reserved for all that it has received;
//! * its generation stamp and state stay the same, and it only grows. Any other change starts by
//!   writing the bytes out.
//!
//! After a crash, `store::replay` writes the buffers out.

use super::mode::Event;
use super::placement::BULK_FLUSH_BYTES;
use super::{Body, Reserved};
use crate::StoreError;
use crate::layout::label::{BufferLabel, digest};
use crate::replica::Replica;
use crate::replica::location::Published;
use crate::volume::slot_lease::reserve_slot;
use hadal_env::{Disk, DiskBuf, Label};
use hadal_types::{Planted, ReplicaState};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;

/// A flush of less than this fraction of a group is short. Hadoop's full packets are a little longer.
const SHORT_FLUSH_DIVISOR: u64 = 20;

impl<D: Disk> Body<D> {
    pub(crate) fn allow_write_behind(&mut self, replica: &Replica<D>) {
        if !self.mode.uses_buffers()
            && replica.state() == ReplicaState::Rbw
            && replica.volume.shared.nonce.get().is_some()
        {
            self.mode = self.mode.after(Event::AllowBuffers);
        }
    }

    /// Makes all received bytes survive a crash of this process. Returns `false` if that takes a
    /// [`Self::flush`].
    pub(crate) async fn buffer(&mut self, replica: &Replica<D>) -> Result<bool, StoreError> {
        self.check_usable(replica)?;
        let volume = &replica.volume;
        if !self.mode.uses_buffers()
            || volume.shared.is_draining.load(Relaxed)
            || !(volume.disk.write_buffers().is_some_and(|it| it.is_intact())
                || Planted::TrustRemovedBuffers.is_on())
        {
            return Ok(false);
        }
        self.reap(replica).await?;
        let (length, flushed) = (self.received(), replica.meta.borrow().flushed());
        if length == flushed {
            // An empty replica needs a slot to show that it exists.
            return Ok(length > 0);
        }
        match &self.gather {
            Some(buf) if buf.is_write_buffer() => {}
            Some(buf) => match self.take_write_buffer(replica, buf.as_ref().len()) {
                Some(buf) => self.move_into(replica, buf),
                None => return Ok(false),
            },
            None => return Ok(false),
        }
        if !self.marks.has_no_gap(replica.meta.borrow().on_disk) {
            self.drain(replica).await?;
        }
        if length - flushed < self.geometry.group as u64 / SHORT_FLUSH_DIVISOR {
            self.mode = self.mode.after(Event::ShortFlush);
        }
        if !self.is_reserved(length) && !Box::pin(self.reserve(replica, length)).await? {
            return Ok(false);
        }
        if replica.meta.borrow().on_disk < length {
            self.publish(replica);
            replica.meta.borrow_mut().buffered = Some(length);
        }
        debug_assert!(self.survives_crash(replica), "{:?}", self.marks);
        replica.trim_reservation();
        Ok(true)
    }

    /// Returns whether every received byte is on disk, or is published and has space.
    fn survives_crash(&self, replica: &Replica<D>) -> bool {
        let (meta, length) = (replica.meta.borrow(), self.received());
        let mut end = meta.on_disk;
        for buffer in &meta.published {
            if buffer.offset <= end {
                end = end.max(buffer.end());
            }
        }
        meta.on_disk == length || (end == length && self.is_reserved(length))
    }

    /// Labels the gather buffer with its unwritten bytes, and shows them to readers.
    pub(super) fn publish(&mut self, replica: &Replica<D>) {
        let (volume, unwritten) = (&replica.volume, self.marks.unwritten());
        let checksums = self.checksums_from(unwritten.start).to_vec();
        let (offset, range) = (unwritten.start, self.span(unwritten));
        let label = BufferLabel {
            nonce: *volume.shared.nonce.get().expect("write-behind is allowed"),
            id: replica.id,
            stamp: replica.stamp(),
            geometry: self.geometry,
            offset,
            at: range.start as u32,
            length: range.len() as u32,
            digest: digest(&checksums),
        };
        let buf = self.gather.as_mut().expect("gather buffer is present");
        buf.publish(&Label {
            owner: volume.storage.0,
            content: label.encode(),
        });
        let published = &mut replica.meta.borrow_mut().published;
        published.retain(|it| it.end() <= label.offset);
        published.push(Rc::new(Published {
            offset: label.offset,
            data: buf.share(range),
            checksums,
        }));
    }

    /// Publishes a full group if possible, so that later flushes need not wait for its write.
    pub(super) fn publish_group(&mut self, replica: &Replica<D>) {
        let length = self.received();
        // A label vouches for all earlier bytes, so replay would take a gap before it for bit rot.
        if self.marks.has_no_gap(replica.meta.borrow().on_disk)
            && self.is_reserved(length)
            && self.gather.as_ref().is_some_and(DiskBuf::is_write_buffer)
        {
            self.publish(replica);
        } else {
            self.marks.skip_publication();
        }
    }

    /// Retracts the gather buffer once the disk has all flushed bytes.
    pub(super) fn retract_if_written(&mut self, replica: &Replica<D>) {
        if let Some(buf) = self.gather.as_mut().filter(|_| !replica.is_buffered()) {
            buf.retract();
        }
    }

    /// Writes out the buffered bytes, if there are any, and waits for all writes.
    pub(crate) async fn write_out(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        self.drain(replica).await?;
        if replica.is_buffered() {
            Box::pin(self.flush(replica)).await?;
        }
        Ok(())
    }

    /// Withholds a replica whose flushed bytes cannot be written, typically because the file system
    /// ran out of the space that it had reserved. Its buffers stay published, and are replayed when
    /// the volume is next opened. Block recovery must not take the part on disk for the whole.
    pub(super) fn strand(replica: &Replica<D>) {
        let (id, volume) = (replica.id, &replica.volume);
        if Planted::FailOnFullRewrite.is_on() {
            let reason = || format!("cannot write acknowledged bytes of {id}");
            volume.shared.fail(reason);
        }
        replica.meta.borrow_mut().is_stranded = true;
        replica.release_reservation(u64::MAX);
        volume.shared.is_draining.store(true, Relaxed);
        if volume.shared.unreplayed().insert(id) && !volume.is_failed() {
            tracing::error!(
                "the replica of {id} in {} is unavailable, because its flushed bytes cannot be written to their reserved space: free up space, and restart this DataNode",
                volume.dir.display()
            );
        }
    }

    /// Returns whether a full disk cannot keep the replica from being written with `length` bytes.
    pub(super) fn is_reserved(&self, length: u64) -> bool {
        let Self { geometry, .. } = self;
        match &self.reserved {
            Some(Reserved::Slot(slot)) => {
                length <= geometry.group as u64
                    && slot.class().fits(length, geometry.bytes_per_checksum)
            }
            Some(Reserved::Files(reserved)) => length <= *reserved,
            None => Planted::SkipReservation.is_on(),
        }
    }

    /// Reserves disk space for a replica of `length` bytes. If that is not possible, writes out the
    /// buffered bytes while they still fit in the old reservation, and returns `false`.
    pub(super) async fn reserve(
        &mut self,
        replica: &Replica<D>,
        length: u64,
    ) -> Result<bool, StoreError> {
        self.reserved = match self.allocate(replica, length).await {
            Ok(Some(reserved)) => Some(reserved),
            Ok(None) | Err(StoreError::OutOfSpace { .. }) => {
                self.check_usable(replica)?;
                self.write_out(replica).await?;
                None
            }
            Err(error) => return Err(error),
        };
        Ok(self.reserved.is_some())
    }

    async fn allocate(
        &mut self,
        replica: &Replica<D>,
        length: u64,
    ) -> Result<Option<Reserved<D>>, StoreError> {
        let volume = &replica.volume;
        if let Some(class) = self.class_for_flush(replica, length) {
            let slot = reserve_slot(volume, class).await?;
            return Ok(Some(Reserved::Slot(slot)));
        }
        // Bulk writers share a spinning disk without seeks only if their data is not preallocated.
        // They keep many packets in flight, so they hardly notice the wait for the page cache.
        if volume.shared.is_rotational() && self.recent as u64 > BULK_FLUSH_BYTES {
            return Ok(None);
        }
        let file = self.ensure_file(replica).await?;
        let end = file.next_allocation(length, self.expected);
        let available = volume.remaining() + replica.meta.borrow().reservation;
        if end - file.data_length.get() > available {
            return Ok(None);
        }
        replica.release_reservation(file.reserve(self.marks.submitted()..end).await?);
        Ok(Some(Reserved::Files(end)))
    }
}
