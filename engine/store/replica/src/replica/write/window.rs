//! The gather buffer of an open replica, which is a window on its current group:
//!
//! ```text
//! | tail record, head or slot header | written units | unwritten bytes | free |
//! 0                                  front
//!                                    window          submitted         received
//! ```
//!
//! Gathered bytes never change, so the disk, the network and the next process can all use them in
//! place. When the window is full, the unwritten bytes move to a new buffer, whose size follows the
//! rate of the stream. A fast stream gets a whole group, and moves nothing.

use super::Body;
use crate::StoreError;
use crate::replica::Replica;
use futures_util::future::{Either, select};
use futures_util::{FutureExt, StreamExt};
use hadal_env::{Disk, DiskBuf};
use hadal_types::ReplicaState;
use std::ops::Range;
use std::pin::pin;

/// The sizes of buffers that hold less than a group. They match the pool's size classes.
const SMALL_SIZES: [usize; 2] = [64 << 10, 256 << 10];
/// The factor by which a buffer grows or shrinks.
const GROWTH: usize = 4;

impl<D: Disk> Body<D> {
    /// Returns where a range of the block is in the gather buffer.
    pub(super) fn span(&self, range: Range<u64>) -> Range<usize> {
        let index = |offset| self.front + self.marks.in_window(offset);
        index(range.start)..index(range.end)
    }

    /// Returns the checksums from `offset` on, which must be a chunk boundary in the current group.
    pub(super) fn checksums_from(&self, offset: u64) -> &[u32] {
        &self.checksums[self.geometry.chunks(self.marks.in_group(offset))..]
    }

    fn unwritten(&self) -> &[u8] {
        let gather = self.gather.as_ref();
        gather.map_or(&[], |buf| &buf.as_ref()[self.span(self.marks.unwritten())])
    }

    /// Returns the size of a buffer with room for `bytes` of data, or for a whole group.
    pub(super) fn buffer_size(&self, bytes: usize) -> usize {
        let largest = self.front + self.geometry.group;
        let fits = |size: &usize| (self.front + bytes..largest).contains(size);
        SMALL_SIZES.into_iter().find(fits).unwrap_or(largest)
    }

    /// Returns a buffer from the pool. Completed writes are handled meanwhile, because this body may
    /// be holding the very buffers that the pool needs.
    pub(super) async fn acquire(
        &mut self,
        replica: &Replica<D>,
        size: usize,
    ) -> Result<D::Buf, StoreError> {
        let mut request = pin!(replica.volume.disk.buf(size));
        loop {
            let done = match select(request.as_mut(), self.in_flight.next()).await {
                Either::Left((buf, _)) => return Ok(buf),
                Either::Right((done, _)) => done,
            };
            match done {
                Some(done) => self.completed(replica, done)?,
                None => return Ok(request.await),
            }
        }
    }

    pub(super) fn take_write_buffer(&self, replica: &Replica<D>, size: usize) -> Option<D::Buf> {
        let buffers = replica.volume.disk.write_buffers();
        buffers.filter(|_| self.mode.uses_buffers())?.take(size)
    }

    /// Gets the unwritten bytes back from a write that was canceled, or from the disk after
    /// [`Self::rest`].
    async fn restore(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        if self.gather.is_none() && self.received() > self.marks.group_start() {
            self.drain(replica).await?;
        }
        if self.gather.is_none() && !self.marks.unwritten().is_empty() {
            let loaded = Box::pin(Self::load(replica, self.received())).await?;
            if loaded.checksums != self.checksums {
                let reason = "data read back differs from what was written";
                return Err(StoreError::corrupt(replica.id, reason));
            }
            assert_eq!(loaded.marks.unwritten(), self.marks.unwritten());
            self.gather = loaded.gather;
            self.marks.slide_window();
        }
        Ok(())
    }

    /// Ensures that there is a gather buffer, and that it has the unwritten bytes.
    pub(super) async fn ensure_gather(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        self.restore(replica).await?;
        if self.gather.is_none() {
            let buf = self.acquire(replica, self.buffer_size(0)).await?;
            self.move_into(replica, buf);
        }
        Ok(())
    }

    /// Returns whether the gather buffer can take `bytes` more.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        let end = self.span(self.marks.unwritten()).end + bytes;
        let fits = |buf: &D::Buf| end <= buf.as_ref().len();
        self.gather.as_ref().is_some_and(fits)
    }

    /// Provides a gather buffer that can take `bytes` more, which must fit in the current group.
    pub(super) async fn make_room(
        &mut self,
        replica: &Replica<D>,
        bytes: usize,
    ) -> Result<(), StoreError> {
        self.restore(replica).await?;
        let needed = self.unwritten().len() + bytes;
        let wanted = match replica.state() {
            ReplicaState::Temporary if self.expected == 0 => self.geometry.group,
            ReplicaState::Temporary => self.expected.min(self.geometry.group as u64) as usize,
            _ if self.expected == self.received() + bytes as u64 => needed,
            _ => (GROWTH * needed).max(self.recent),
        };
        let size = self.buffer_size(wanted.max(needed));
        if self.has_room(bytes) || self.try_resize(replica, size) {
            return Ok(());
        }
        // Writers that held on to their buffers while they waited for larger ones could deadlock.
        if self.gather.is_some() {
            self.flush(replica).await?;
        }
        let unwritten = self.unwritten().to_vec();
        self.release_buffer(replica);
        let mut buf = self.acquire(replica, size).await?;
        self.copy_unwritten(replica, &unwritten, &mut buf);
        self.gather = Some(buf);
        self.marks.slide_window();
        Ok(())
    }

    /// Moves to a buffer of `size` bytes, if a suitable one is free.
    fn try_resize(&mut self, replica: &Replica<D>, size: usize) -> bool {
        let mut buf = self.take_write_buffer(replica, size);
        if buf.is_none() && !self.has_buffered_bytes(replica) {
            buf = replica.volume.disk.buf(size).now_or_never();
        }
        buf.map(|buf| self.move_into(replica, buf)).is_some()
    }

    /// Returns whether the gather buffer has the only copy of some flushed bytes.
    fn has_buffered_bytes(&self, replica: &Replica<D>) -> bool {
        replica.meta.borrow().buffered > Some(self.marks.submitted())
    }

    /// Makes `buf` the gather buffer.
    pub(super) fn move_into(&mut self, replica: &Replica<D>, mut buf: D::Buf) {
        self.copy_unwritten(replica, self.unwritten(), &mut buf);
        self.marks.slide_window();
        let old = self.gather.replace(buf);
        // Both buffers are published for a moment, so a crash always finds one of them.
        if self.has_buffered_bytes(replica) {
            self.publish(replica);
        }
        if let Some(mut old) = old {
            old.retract();
        }
    }

    fn copy_unwritten(&self, replica: &Replica<D>, unwritten: &[u8], buf: &mut D::Buf) {
        let length = self.received() - self.marks.submitted();
        assert_eq!(
            unwritten.len() as u64,
            length,
            "gathered bytes went missing"
        );
        buf.range_mut(self.front..self.front + unwritten.len())
            .copy_from_slice(unwritten);
        replica.volume.counters.update(|c| c.bytes_copied += length);
    }

    /// Gives a stream that has slowed down a smaller buffer. Call this about once a second.
    pub(crate) fn shrink(&mut self, replica: &Replica<D>) {
        let size = self.buffer_size(self.recent.max(self.unwritten().len()));
        if self
            .gather
            .as_ref()
            .is_some_and(|it| it.as_ref().len() > size)
        {
            self.try_resize(replica, size);
        }
        self.recent /= GROWTH;
    }

    /// Frees the gather buffer after a flush. A small TEMPORARY replica keeps it, because its data is
    /// not stored anywhere else.
    fn release_buffer(&mut self, replica: &Replica<D>) {
        if replica.meta.borrow().on_disk == self.received() {
            self.gather = None;
        }
    }

    /// Flushes and frees an idle writer's buffers.
    pub(crate) async fn rest(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        if self.gather.is_some() || !self.in_flight.is_empty() {
            self.flush(replica).await?;
        }
        self.record_sync(replica).await?;
        replica.trim_reservation();
        self.release_buffer(replica);
        self.recent = 0;
        Ok(())
    }
}
