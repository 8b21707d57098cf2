//! The buffers and pending writes of an open replica. `window` provides the buffers, `packets`
//! fills them, `publish` makes them survive a crash, and `placement` writes them to disk.

pub(crate) mod load;
mod packets;
mod placement;
mod publish;
mod window;
pub(crate) mod writeback;

use crate::layout::format::HeadEncoder;
use crate::layout::geometry::Geometry;
use crate::replica::file::{Access, Handles, ReplicaFile, TailRef};
use crate::volume::slot_lease::{ReservedSlot, SlotLease};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesOrdered;
use hadal_env::{Disk, DiskError};
use std::rc::Rc;
use writeback::Writeback;

/// The kind of data being written.
pub(crate) enum WriteKind<D: Disk> {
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
pub(crate) struct CompletedWrite<D: Disk> {
    pub(crate) result: Result<(), DiskError>,
    pub(crate) buf: D::Buf,
    pub(crate) kind: WriteKind<D>,
}

/// Whether flushes may leave their bytes in write buffers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteBehind {
    Off,
    /// Bytes are gathered in write buffers, but the writer has yet to flush.
    Allowed,
    /// Disk space is reserved for every packet before it is gathered.
    Active,
}

/// The disk space that is set aside for the gathered bytes.
pub(crate) enum Reserved<D: Disk> {
    /// The slot for the next version of a small replica.
    Slot(ReservedSlot<D>),
    /// The replica's files have room for this length.
    Files(u64),
}

/// The write state of an open replica: the bytes being gathered and the writes in flight.
pub(crate) struct Body<D: Disk> {
    pub(crate) geometry: Geometry,
    /// The number of bytes reserved for a header at the front of a gather buffer.
    pub(crate) front: usize,
    /// The gather buffer, which holds the bytes of the current group that are not yet in their
    /// final location on disk. `None` while the buffer is being written to disk.
    pub(crate) gather: Option<D::Buf>,
    /// The offset in the current group of the byte that follows the buffer's `front`. This is a whole
    /// number of units.
    pub(crate) base: usize,
    /// The length that the replica is expected to reach, but at most one group.
    pub(crate) expected: usize,
    /// Roughly how many bytes have arrived in the last second.
    pub(crate) recent: usize,
    pub(crate) write_behind: WriteBehind,
    pub(crate) reserved: Option<Reserved<D>>,
    /// The end of the last group that was submitted without being published.
    pub(crate) unpublished_end: u64,
    /// Index of the current group.
    pub(crate) group: u64,
    /// The number of bytes received for the current group.
    pub(crate) fill: usize,
    /// The CRC32C of each chunk in the current group.
    pub(crate) checksums: Vec<u32>,
    head_encoder: HeadEncoder,
    /// The length of the block's prefix that has been submitted to the disk as complete units.
    pub(crate) submitted: u64,
    pub(crate) file: Option<Rc<ReplicaFile<D>>>,
    pub(crate) handles: Option<Handles<D>>,
    /// How full groups are written. Only a new replica that has never been flushed uses direct I/O.
    pub(crate) access: Access,
    /// Present if the writer will sync on close.
    pub(crate) writeback: Option<Writeback>,
    /// The number of slots that flushes have used or reserved so far.
    pub(crate) flushes: u32,
    /// Completions are handled in order, so a buffer stays published until all bytes before it have
    /// been written too.
    pub(crate) in_flight: FuturesOrdered<LocalBoxFuture<'static, CompletedWrite<D>>>,
    /// Set if a write failed, meaning that the disk no longer matches this body's state.
    pub(crate) broken: bool,
    /// Set if the replica was truncated after the last tail record was written. The record is then
    /// stale even if the replica grows back to the same length, because the new bytes may differ.
    pub(crate) cut: bool,
    /// The replica's new length, if it was truncated on load and the truncation point is inside a
    /// complete unit. The data file then already holds the bytes of the new tail.
    pub(crate) cut_inside_unit: Option<u64>,
    /// How many bytes syncs have made durable since [`Body::record_sync`] last ran.
    pub(crate) newly_synced: u64,
}
