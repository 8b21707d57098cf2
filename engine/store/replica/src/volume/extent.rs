//! Extents: preallocated files of equally sized slots, which hold small replicas.

use super::group_sync::GroupSync;
use crate::layout::geometry::SlotClass;
use hadal_env::Disk;
use std::cell::RefCell;

/// One extent file: `slots` slots of one class, named `x<class>_<number>`. It has no header of its own; a slot's
/// header names class, extent and slot, and a file cut short by a crash is extended again at the next start.
pub(crate) struct Extent<D: Disk> {
    pub(crate) class: SlotClass,
    pub(crate) number: u32,
    pub(crate) slots: u32,
    pub(crate) file: D::File,
    pub(crate) sync: GroupSync,
    /// Sequences of completed slot writes that no flush has covered yet.
    pub(crate) written: RefCell<Vec<u64>>,
}

impl<D: Disk> Extent<D> {
    pub(crate) fn offset(&self, slot: u32) -> u64 {
        u64::from(slot) * self.class.slot()
    }

    /// Notes that the write of this sequence has completed.
    pub(crate) fn wrote(&self, sequence: u64) {
        self.written.borrow_mut().push(sequence);
    }
}

/// The class and number of an extent's file name.
pub(crate) fn parse_extent_name(name: &str) -> Option<(SlotClass, u32)> {
    let (class, number) = name.strip_prefix('x')?.split_once('_')?;
    let class = SlotClass::all().find(|known| known.0.to_string() == class)?;
    let parsed: u32 = number.parse().ok()?;
    (parsed.to_string() == number).then_some((class, parsed))
}
