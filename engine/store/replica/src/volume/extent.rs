//! Extents: files of equally sized slots, which hold small replicas.

use super::group_sync::GroupSync;
use crate::layout::geometry::SlotClass;
use hadal_env::{Disk, File};
use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;

/// An extent file, named `x<class>_<number>`, with slots of one class. The file has no
/// header of its own, because each slot's header records the class, extent number and slot index.
/// If a crash leaves the file too short, it is extended at the next startup.
pub(crate) struct Extent<D: Disk> {
    pub(crate) class: SlotClass,
    pub(crate) number: u32,
    /// Opened on first use, because a volume can have 100,000 extents.
    pub(super) file: OnceCell<D::File>,
    pub(crate) sync: GroupSync,
    /// The sequence numbers of completed slot writes that have not been flushed yet.
    pub(crate) written: RefCell<Vec<u64>>,
    /// The slot that this shard read last, on a spinning disk.
    pub(crate) last_read: Cell<Option<u32>>,
}

impl<D: Disk> Extent<D> {
    pub(crate) fn new(class: SlotClass, number: u32) -> Self {
        Self {
            class,
            number,
            file: OnceCell::new(),
            sync: GroupSync::default(),
            written: RefCell::default(),
            last_read: Cell::new(None),
        }
    }

    pub(crate) fn offset(&self, slot: u32) -> u64 {
        u64::from(slot) * self.class.slot()
    }

    /// Returns where the data starts, after the slot's header.
    pub(crate) fn data_offset(&self, slot: u32) -> u64 {
        self.offset(slot) + self.class.header() as u64
    }

    /// Returns whether a range of a slot's data is known to be in the page cache.
    pub(crate) fn is_cached(&self, slot: u32, range: Range<u64>) -> bool {
        let (file, base) = (self.file.get(), self.data_offset(slot));
        file.is_some_and(|it| it.is_cached(base + range.start..base + range.end))
    }

    /// Records that the write with this sequence number has completed.
    pub(crate) fn wrote(&self, sequence: u64) {
        self.written.borrow_mut().push(sequence);
    }
}

/// Parses the class and number from an extent's file name.
pub(crate) fn parse_extent_name(name: &str) -> Option<(SlotClass, u32)> {
    let (class, number) = name.strip_prefix('x')?.split_once('_')?;
    let class = SlotClass::all().find(|known| known.0.to_string() == class)?;
    let parsed: u32 = number.parse().ok()?;
    (parsed.to_string() == number).then_some((class, parsed))
}
