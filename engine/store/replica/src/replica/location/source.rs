//! A replica's location, opened for one reader.

use super::{Location, files, slot};
use crate::layout::geometry::Geometry;
use crate::replica::Replica;
use crate::replica::adopted::AdoptedFiles;
use crate::replica::file::{Access, Handles, ReplicaFile};
use crate::volume::slot_lease::SlotLease;
use crate::{ReadPart, StoreError};
use futures_util::future::{LocalBoxFuture, ready};
use hadal_env::{Disk, File};
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

/// Reads of at least this many bytes are treated as long sequential reads.
const LONG_READ: u64 = 256 << 10;
/// The minimum size of a part that is sent straight from the page cache. For smaller parts, copying
/// is cheaper than the cache lookup.
const CACHED_PART_MIN: u64 = 128 << 10;

/// Selects which reads of a data file go through the page cache. All other reads use direct I/O,
/// which takes less CPU time and evicts nothing. On a spinning disk, seeks matter more, and only
/// [`Self::Never`] bypasses the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CachePolicy {
    /// Bypass the cache whenever possible. Used to verify what is on the device.
    Never,
    /// Cache only short reads.
    ShortReads,
    /// Use the cache for short reads, for data that is already cached, and for replicas that are
    /// read repeatedly. This is for clients.
    HotData,
}

impl CachePolicy {
    /// Returns whether a read of `length` bytes uses [`super::Turns`].
    pub(crate) fn takes_turns<D: Disk>(self, replica: &Replica<D>, length: u64) -> bool {
        self != Self::Never
            && length >= LONG_READ.min(replica.geometry.group as u64)
            && replica.volume.shared.is_rotational()
    }

    /// Chooses how to read `length` bytes, and notes a client's long read in `was_scanned`.
    fn access(self, length: u64, was_scanned: &Cell<bool>) -> Access {
        let is_cached = match self {
            Self::Never => false,
            Self::ShortReads => length < LONG_READ,
            Self::HotData => length < LONG_READ || was_scanned.replace(true),
        };
        if is_cached {
            Access::Cached
        } else {
            Access::Direct
        }
    }
}

/// A part of a replica that is in the page cache and can be sent from there without copying.
pub struct CachedPart<D: Disk> {
    /// The data file.
    pub file: Rc<D::File>,
    /// The byte range, in whole chunks. Offsets are the same in the block and in the file.
    pub range: Range<u64>,
    /// The CRC32C of each chunk.
    pub checksums: Vec<u32>,
}

/// Keeps a replica's slot from being reused, or its files open, while a reader needs them.
#[derive(Clone)]
pub(crate) enum Source<D: Disk> {
    Empty,
    Slot(Rc<SlotLease<D>>),
    File(Rc<ReplicaFile<D>>, Handles<D>),
    Adopted(Rc<AdoptedFiles<D>>),
}

impl<D: Disk> Source<D> {
    /// Prepares to read `length` bytes at `offset`. Also returns the preferred access mode.
    pub(crate) async fn open(
        replica: &Replica<D>,
        offset: u64,
        length: u64,
        policy: CachePolicy,
    ) -> Result<(Self, Access), StoreError> {
        let access = |was_scanned: &Cell<bool>| match policy.takes_turns(replica, length) {
            true => Access::Cached,
            false => policy.access(length, was_scanned),
        };
        Ok(match replica.location() {
            Location::Slot(lease) => (Self::Slot(lease), Access::Cached),
            Location::File(file) if length > 0 => {
                let access = access(&file.was_scanned);
                let start = offset - offset % file.geometry.bytes_per_checksum as u64;
                let mut handles = file.open().await?;
                if access == Access::Direct || file.required_access(start) == Some(Access::Direct) {
                    handles.direct = Some(file.open_data(Access::Direct).await?);
                }
                (Self::File(file, handles), access)
            }
            Location::Adopted(adopted) => {
                let access = access(&adopted.was_scanned);
                (Self::Adopted(adopted.open(access).await?), access)
            }
            Location::Memory | Location::File(_) => (Self::Empty, Access::Cached),
        })
    }

    /// Returns the geometry, if [`Replica::geometry`] is only a placeholder.
    pub(crate) fn own_geometry(&self) -> Option<Geometry> {
        match self {
            Self::Adopted(files) => Some(files.geometry),
            _ => None,
        }
    }

    /// Reads the first part of a range that starts on a chunk boundary.
    pub(crate) fn read(
        &self,
        replica: Rc<Replica<D>>,
        Range { start, end }: Range<u64>,
        access: Access,
    ) -> LocalBoxFuture<'static, Result<ReadPart, StoreError>> {
        match self {
            Self::Empty => {
                let error = StoreError::corrupt(replica.id, "no data on disk");
                Box::pin(ready(Err(error)))
            }
            Self::Slot(lease) => Box::pin(slot::read_unlocked(replica, lease.clone(), start, end)),
            Self::File(file, _) => {
                let file = file.clone();
                Box::pin(async move { files::read(&replica, &file, start, end, access).await })
            }
            Self::Adopted(files) => {
                let files = files.clone();
                Box::pin(async move { files.read_part(start, end, access).await })
            }
        }
    }

    /// Returns the data file, and as much of `range` as may be loaded into the page cache.
    pub(crate) fn data_span(&self, range: Range<u64>) -> Option<(&Rc<D::File>, Range<u64>)> {
        match self {
            Self::File(file, handles) => {
                let range = range.start..range.end.min(file.in_place.get());
                let is_direct = file.required_access(range.start) == Some(Access::Direct);
                (!is_direct && !range.is_empty()).then_some((&handles.data, range))
            }
            Self::Adopted(files) => Some((&files.data, range)),
            Self::Empty | Self::Slot(_) => None,
        }
    }

    /// Prepares direct reads of `length` more bytes. Returns `false` if they should stay cached.
    pub(crate) async fn open_direct(&mut self, replica: &Replica<D>, length: u64) -> bool {
        match self {
            Self::File(file, handles) if length >= LONG_READ => {
                if handles.direct.is_none() {
                    let opened = file.open_data(Access::Direct).await.ok();
                    // The path of a deleted replica may lead to a new one by now, which would not match
                    // the checksums. The cached handle still works.
                    handles.direct = opened.filter(|_| replica.check_present().is_ok());
                }
                handles.direct.is_some()
            }
            _ => false,
        }
    }

    /// Returns whether `range` is known to be in memory.
    pub(crate) fn is_cached(&self, range: Range<u64>) -> bool {
        match self {
            Self::Empty => true,
            Self::Slot(lease) => lease.extent.is_cached(lease.slot, range),
            Self::File(..) | Self::Adopted(_) => self
                .data_span(range)
                .is_some_and(|(data, range)| data.is_cached(range)),
        }
    }

    /// Loads `range` into the page cache, and nothing beyond it.
    pub(crate) async fn load(&self, replica: &Rc<Replica<D>>, range: Range<u64>) {
        let Some((data, range)) = self.data_span(range) else {
            return;
        };
        data.prefetch(range.clone()).await;
        // Reading the last unit waits until all of the range has arrived.
        let geometry = self.own_geometry().unwrap_or(replica.geometry);
        let end = geometry.whole(range.end);
        let last = end.saturating_sub(geometry.unit as u64)..end;
        if range.start <= last.start && !last.is_empty() {
            // The reader gets any error when it reaches these bytes.
            let _ = self.read(replica.clone(), last, Access::Cached).await;
        }
    }

    /// Returns the meta file, and a range of it that covers the checksums of `range`.
    pub(crate) fn checksum_span(&self, range: Range<u64>) -> Option<(&D::File, Range<u64>)> {
        match self {
            Self::File(file, handles) => {
                let (geometry, group) = (file.geometry, file.geometry.group as u64);
                let start = match range.start / group {
                    // Include the tail records, which would cost another seek at the end.
                    0 => geometry.tail_offset(0),
                    first => geometry.head_offset(first),
                };
                Some((
                    &handles.meta,
                    start..geometry.head_offset(range.end.div_ceil(group)),
                ))
            }
            Self::Adopted(files) => Some(files.checksum_span(range)),
            Self::Empty | Self::Slot(_) => None,
        }
    }

    /// Returns the first part of `start..end`, if it is large and in the page cache.
    pub(crate) fn cached_range(&self, start: u64, end: u64) -> Option<Range<u64>> {
        let (data, end) = match self {
            Self::File(file, handles) if file.required_access(start) != Some(Access::Direct) => {
                (&handles.data, files::part_end(file, start, end))
            }
            Self::Adopted(files) if files.keeps_checksums() => {
                (&files.data, files.part_end(start, end))
            }
            _ => return None,
        };
        (end >= start + CACHED_PART_MIN && data.is_cached(start..end)).then_some(start..end)
    }

    /// Reads the checksums of a range that [`Self::cached_range`] returned.
    pub(crate) async fn cached_part(&self, range: Range<u64>) -> Result<CachedPart<D>, StoreError> {
        let (checksums, file) = match self {
            Self::File(file, handles) => (file.read_checksums(range.clone()).await?, &handles.data),
            Self::Adopted(files) => (files.read_checksums(range.clone()).await?, &files.data),
            Self::Empty | Self::Slot(_) => unreachable!("only files have cached ranges"),
        };
        Ok(CachedPart {
            file: file.clone(),
            range,
            checksums,
        })
    }
}
