//! Starts a replica's disk writes, and records their outcome.
//!
//! The writes are owned by the [`Body`], not by the call that started them. If that call is canceled,
//! the next call still waits for them.

use super::Body;
use crate::StoreError;
use crate::replica::file::{ReplicaFile, TailRef};
use crate::replica::{Location, Replica};
use crate::volume::slot_lease::SlotLease;
use futures_util::StreamExt;
use hadal_env::{Disk, DiskBuf, DiskError};
use std::rc::Rc;
use std::task::Poll;

/// The kind of data being written.
pub(super) enum WriteKind<D: Disk> {
    /// Complete units, up to byte `end`. If `keep` is set, the buffer is returned so that
    /// more of the same group can be gathered in it. `tail` is a tail record written with them.
    Units {
        end: u64,
        keep: bool,
        tail: Option<TailRef>,
    },
    /// A tail record.
    Tail(TailRef),
    /// A header page, or the head that holds a group's checksums.
    Page,
    /// The copy of the tail at the end of the data file.
    TailCopy,
    /// A whole slot.
    Slot {
        lease: Rc<SlotLease<D>>,
        sequence: u64,
        length: u64,
    },
}

/// A write that has finished, successfully or not.
pub(super) struct CompletedWrite<D: Disk> {
    pub(super) result: Result<(), DiskError>,
    pub(super) buf: D::Buf,
    pub(super) kind: WriteKind<D>,
}

impl<D: Disk> Body<D> {
    /// Reclaims the buffer of a completed write, and records where the replica's bytes are now
    /// stored.
    pub(super) fn completed(
        &mut self,
        replica: &Replica<D>,
        done: CompletedWrite<D>,
    ) -> Result<(), StoreError> {
        let CompletedWrite {
            result,
            mut buf,
            kind,
        } = done;
        // Ignore a full disk here, because closing a replica must succeed on one. The tail is
        // copied to the data file later, when a reader needs it.
        let result = match (result, &kind) {
            (Err(error), WriteKind::TailCopy) if error.is_full() => Ok(()),
            (result, _) => replica.volume.check(result),
        };
        if result.is_err() {
            self.mark_broken(replica);
        }
        match &kind {
            WriteKind::Units { keep: false, .. } if !(self.broken && replica.is_buffered()) => {
                buf.retract();
            }
            WriteKind::Units { keep: false, .. } | WriteKind::Page => {}
            _ => self.gather = Some(buf),
        }
        result?;
        match kind {
            // An earlier write has left a gap.
            WriteKind::Units { .. } if self.broken => {}
            WriteKind::Units { end, tail, .. } => {
                let file = self.file.clone().expect("units are written to a file");
                file.tail.set(tail.or(file.tail.get()));
                file.in_place.set(end);
                if file.in_place.get() >= replica.meta.borrow().on_disk {
                    self.moved_to_file(replica, &file, file.in_place.get());
                }
            }
            WriteKind::Tail(tail) => self
                .file
                .as_ref()
                .expect("tails are written to a file")
                .tail
                .set(Some(tail)),
            WriteKind::Page | WriteKind::TailCopy => {}
            WriteKind::Slot {
                lease,
                sequence,
                length,
            } => {
                lease.extent.wrote(sequence);
                replica
                    .meta
                    .borrow_mut()
                    .move_to(Location::Slot(lease), length);
            }
        }
        self.retract_if_written(replica);
        Ok(())
    }

    /// Records that the gathered bytes will never be written.
    pub(crate) fn mark_broken(&mut self, replica: &Replica<D>) {
        self.broken = true;
        if replica.is_buffered() {
            Self::strand(replica);
        }
        // Open readers of a stranded replica still need its buffers.
        if !replica.is_buffered() || replica.volume.is_failed() {
            replica.meta.borrow_mut().published.clear();
        }
    }

    /// Records that the replica's data now lives in its own file, which holds `on_disk` bytes. The
    /// file must hold at least as much of the replica as any slot does.
    pub(super) fn moved_to_file(
        &self,
        replica: &Replica<D>,
        file: &Rc<ReplicaFile<D>>,
        on_disk: u64,
    ) {
        let mut meta = replica.meta.borrow_mut();
        meta.move_to(Location::File(file.clone()), on_disk);
    }

    /// Waits for all in-flight writes to finish, and then returns the first error, if any.
    pub(crate) async fn drain(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        let mut first = Ok(());
        while let Some(done) = self.in_flight.next().await {
            let result = self.completed(replica, done);
            first = first.and(result);
        }
        first
    }

    /// Starts a write. The write is polled once here, so that it reaches the kernel in this turn
    /// instead of at the next wait.
    pub(super) async fn submit(
        &mut self,
        replica: &Replica<D>,
        write: impl Future<Output = (Result<(), DiskError>, D::Buf)> + 'static,
        kind: WriteKind<D>,
    ) -> Result<(), StoreError> {
        self.is_synced = false;
        self.in_flight.push_back(Box::pin(async move {
            let (result, buf) = write.await;
            CompletedWrite { result, buf, kind }
        }));
        self.reap(replica).await
    }

    /// Handles the writes that have completed, without waiting for the others.
    pub(super) async fn reap(&mut self, replica: &Replica<D>) -> Result<(), StoreError> {
        while let Poll::Ready(Some(done)) = futures_util::poll!(self.in_flight.next()) {
            self.completed(replica, done)?;
        }
        Ok(())
    }

    /// Waits for the writes, whatever becomes of them, so that dropping the body frees its buffers. The kernel would keep
    /// the buffer of a canceled write for an unknown time.
    pub(crate) async fn await_writes(&mut self) {
        while self.in_flight.next().await.is_some() {}
    }
}
