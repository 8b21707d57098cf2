//! The write path of an open replica. `engine/store/README.md` has an overview.
//!
//! * `marks` says how far the bytes have got, and `mode` how they reach the disk. Neither does I/O.
//! * `window` provides the gather buffer, `packets` fills it, and `publish` makes it survive a crash.
//! * `placement` chooses between a `slot` and the replica's own `files`, which write the bytes out.
//! * `in_flight` follows those writes, and `writeback` moves cached ones to the device.

mod files;
mod in_flight;
pub(crate) mod load;
mod marks;
mod mode;
mod packets;
mod placement;
mod publish;
mod slot;
mod window;
pub(crate) mod writeback;

use super::Replica;
use super::file::{Handles, ReplicaFile};
use crate::StoreError;
use crate::layout::format::HeadEncoder;
use crate::layout::geometry::{Geometry, SlotClass};
use crate::volume::slot_lease::ReservedSlot;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesOrdered;
use hadal_env::Disk;
use in_flight::CompletedWrite;
use marks::Marks;
use mode::{Event, Mode};
use std::rc::Rc;
use writeback::Writeback;

/// The disk space that is set aside for the gathered bytes.
enum Reserved<D: Disk> {
    /// The slot for the next version of a small replica.
    Slot(ReservedSlot<D>),
    /// The replica's files have room for this length.
    Files(u64),
}

/// The write state of an open replica: the bytes being gathered and the writes in flight.
pub(crate) struct Body<D: Disk> {
    geometry: Geometry,
    /// The number of bytes reserved for a header at the front of a gather buffer.
    front: usize,
    /// The gather buffer, which holds the bytes of the current group that are not yet in their
    /// final location on disk. `None` while the buffer is being written to disk.
    gather: Option<D::Buf>,
    marks: Marks,
    mode: Mode,
    /// The length that the replica may reach, or 0 if that is unknown.
    expected: u64,
    /// Roughly how many bytes have arrived in the last second.
    recent: usize,
    /// While this is set, space is reserved for every packet before it is gathered.
    reserved: Option<Reserved<D>>,
    /// The CRC32C of each chunk in the current group.
    checksums: Vec<u32>,
    head_encoder: HeadEncoder,
    file: Option<Rc<ReplicaFile<D>>>,
    handles: Option<Handles<D>>,
    /// Present if the writer has joined its disk's queue.
    writeback: Option<Rc<Writeback>>,
    /// The number of slots that flushes have written so far.
    flushes: u32,
    /// Completions are handled in order, so a buffer stays published until all bytes before it have
    /// been written too.
    in_flight: FuturesOrdered<LocalBoxFuture<'static, CompletedWrite<D>>>,
    /// Set if a write failed, meaning that the disk no longer matches this body's state.
    broken: bool,
    /// Set if the replica was truncated after the last tail record was written. The record is then
    /// stale even if the replica grows back to the same length, because the new bytes may differ.
    cut: bool,
    /// The replica's new length, if it was truncated on load and the truncation point is inside a
    /// complete unit. The data file then already holds the bytes of the new tail.
    cut_inside_unit: Option<u64>,
    /// How many bytes syncs have made durable since [`Body::record_sync`] last ran.
    newly_synced: u64,
    /// Set while nothing has been written since the last sync.
    is_synced: bool,
    /// The meta file, opened for writes that are durable when they complete.
    durable_meta: Option<Rc<D::File>>,
}

impl<D: Disk> Body<D> {
    pub(crate) fn new(geometry: Geometry, small_bytes: usize, expected_length: u64) -> Self {
        Self {
            geometry,
            front: SlotClass::front(&geometry, small_bytes),
            gather: None,
            marks: Marks::gathered(&geometry, 0),
            mode: Mode::Direct,
            expected: expected_length,
            recent: 0,
            reserved: None,
            checksums: Vec::new(),
            head_encoder: HeadEncoder::default(),
            file: None,
            handles: None,
            writeback: None,
            flushes: 0,
            in_flight: FuturesOrdered::new(),
            broken: false,
            cut: false,
            cut_inside_unit: None,
            newly_synced: 0,
            is_synced: false,
            durable_meta: None,
        }
    }

    pub(crate) fn received(&self) -> u64 {
        self.marks.received()
    }

    /// Returns the replica's own files, even if the data has yet to move there.
    pub(crate) fn file(&self) -> Option<&Rc<ReplicaFile<D>>> {
        self.file.as_ref()
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.broken
    }

    /// Returns the size of the gather buffer.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.gather.as_ref().map_or(0, |it| it.as_ref().len())
    }

    /// Sends all further writes through the page cache.
    pub(crate) fn prefer_cache(&mut self) {
        self.mode = self.mode.after(Event::PreferCache);
    }

    /// Returns an error if the replica is gone, its volume has failed, or an earlier write ran out
    /// of space.
    fn check_usable(&self, replica: &Replica<D>) -> Result<(), StoreError> {
        replica.check_present()?;
        if self.broken {
            return Err(StoreError::OutOfSpace { wanted: 0 });
        }
        Ok(())
    }
}
