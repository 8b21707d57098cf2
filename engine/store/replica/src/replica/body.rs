//! The buffers and pending writes of an open replica. `gather` fills them, and `placement` writes
//! them to disk.

use super::file::{Access, Handles, ReplicaFile, TailRef};
use crate::layout::geometry::Geometry;
use crate::volume::slot_lease::SlotLease;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use hadal_env::{Disk, DiskError};
use std::collections::BTreeSet;
use std::rc::Rc;

/// What a write is of.
pub(crate) enum WriteKind<D: Disk> {
    /// Complete units from this byte on. With `keep`, the buffer comes back for gathering more of the same group.
    Units { from: u64, keep: bool },
    /// A tail record.
    Tail(TailRef),
    /// A header page or a group's head.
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

/// A write that has completed, or failed.
pub(crate) struct CompletedWrite<D: Disk> {
    pub(crate) result: Result<(), DiskError>,
    pub(crate) buf: D::Buf,
    pub(crate) kind: WriteKind<D>,
}

/// The write state of an open replica: the bytes being gathered and the writes in flight.
pub(crate) struct Body<D: Disk> {
    pub(crate) geometry: Geometry,
    /// Bytes kept free before the data in a gather buffer, for a head or header.
    pub(crate) front: usize,
    /// The gather buffer: bytes of the current group that are not in place yet. `None` while it is being written.
    pub(crate) gather: Option<D::Buf>,
    /// Data bytes of the first gather buffer: fewer than a group when the replica is expected to be small.
    pub(crate) gather_bytes: usize,
    /// A buffer that came back from a write, for the next use.
    pub(crate) spare: Option<D::Buf>,
    /// Index of the current group.
    pub(crate) group: u64,
    /// Bytes received of the current group.
    pub(crate) fill: usize,
    /// CRC32C of the current group's chunks.
    pub(crate) checksums: Vec<u32>,
    /// Bytes of the block, from its start, that were handed to the disk in complete units.
    pub(crate) submitted: u64,
    pub(crate) file: Option<Rc<ReplicaFile<D>>>,
    pub(crate) handles: Option<Handles<D>>,
    /// How full groups are written. Only a new replica that was never flushed uses direct I/O.
    pub(crate) access: Access,
    /// Flushes into slots so far.
    pub(crate) flushes: u32,
    /// Starts of unit writes that have not completed.
    pub(crate) units_in_flight: BTreeSet<u64>,
    pub(crate) in_flight: FuturesUnordered<LocalBoxFuture<'static, CompletedWrite<D>>>,
    /// A write failed: what is on disk is not what this body believes.
    pub(crate) broken: bool,
    /// Shortened since the last tail record was written. New bytes may differ from those in it, so it does not count even if
    /// its length fits again.
    pub(crate) cut: bool,
}
