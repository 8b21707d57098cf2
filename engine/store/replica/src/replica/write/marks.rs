//! How far a writer's bytes have got. These are offsets in the block, always in this order:
//!
//! ```text
//! group_start <= window <= submitted <= received <= group_start + group
//! ```
//!
//! [`crate::replica::Meta`] has the lengths that readers see, which follow completed writes.

use crate::layout::geometry::Geometry;
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Marks {
    unit: u64,
    group: u64,
    /// Where the current group begins. A full group stays current until more bytes arrive.
    group_start: u64,
    /// The first byte in the gather buffer.
    window: u64,
    /// The end of the whole units that have been handed to the data file.
    submitted: u64,
    /// The end of the verified bytes.
    received: u64,
    /// The end of the last group that was submitted without being published.
    unpublished: u64,
}

impl Marks {
    /// For a replica whose `length` bytes are all gathered, because it has no data file.
    pub(super) fn gathered(geometry: &Geometry, length: u64) -> Self {
        let marks = Self {
            unit: geometry.unit as u64,
            group: geometry.group as u64,
            group_start: 0,
            window: 0,
            submitted: 0,
            received: length,
            unpublished: 0,
        };
        marks.check();
        marks
    }

    /// For a replica of `length` bytes whose data file has all of its whole units.
    pub(super) fn stored(geometry: &Geometry, length: u64) -> Self {
        let whole = geometry.whole(length);
        let marks = Self {
            group_start: length - length % geometry.group as u64,
            window: whole,
            submitted: whole,
            received: length,
            ..Self::gathered(geometry, 0)
        };
        marks.check();
        marks
    }

    /// Continuing after a violation would write bytes to the wrong place.
    fn check(&self) {
        let group_end = self.group_start + self.group;
        let order = [
            self.group_start,
            self.window,
            self.submitted,
            self.received,
            group_end,
        ];
        assert!(
            order.is_sorted() && self.unpublished <= self.received,
            "{self:?}"
        );
        debug_assert!(
            self.group_start.is_multiple_of(self.group)
                && self.window.is_multiple_of(self.unit)
                && self.submitted.is_multiple_of(self.unit),
            "{self:?}"
        );
    }

    pub(super) fn received(&self) -> u64 {
        self.received
    }

    pub(super) fn submitted(&self) -> u64 {
        self.submitted
    }

    pub(super) fn group_start(&self) -> u64 {
        self.group_start
    }

    pub(super) fn group_index(&self) -> u64 {
        self.group_start / self.group
    }

    /// Returns how many more bytes fit in the current group.
    pub(super) fn room(&self) -> usize {
        (self.group_start + self.group - self.received) as usize
    }

    /// Returns the bytes that are not in the data file, and not on their way there.
    pub(super) fn unwritten(&self) -> Range<u64> {
        self.submitted..self.received
    }

    /// Returns the incomplete last unit, which may be empty.
    pub(super) fn tail(&self) -> Range<u64> {
        self.received - self.received % self.unit..self.received
    }

    /// Returns how far `offset` is into the current group.
    pub(super) fn in_group(&self, offset: u64) -> usize {
        (offset - self.group_start) as usize
    }

    /// Returns how far `offset` is into the gathered bytes.
    pub(super) fn in_window(&self, offset: u64) -> usize {
        (offset - self.window) as usize
    }

    /// Returns whether a crash would find all bytes before the current group, on a disk that has
    /// `on_disk` bytes or in published buffers.
    pub(super) fn has_no_gap(&self, on_disk: u64) -> bool {
        self.unpublished <= on_disk
    }

    pub(super) fn receive(&mut self, bytes: usize) {
        self.received += bytes as u64;
        self.check();
    }

    /// Submits the unwritten whole units, and returns them.
    pub(super) fn submit(&mut self) -> Range<u64> {
        let units = self.submitted..self.tail().start;
        self.submitted = units.end;
        self.check();
        units
    }

    /// Records that the bytes so far go to the disk without being published.
    pub(super) fn skip_publication(&mut self) {
        self.unpublished = self.received;
        self.check();
    }

    /// Records that the unwritten bytes have moved to the front of a new buffer.
    pub(super) fn slide_window(&mut self) {
        self.window = self.submitted;
        self.check();
    }

    /// Leaves a group that is full, and has been submitted.
    pub(super) fn next_group(&mut self) {
        self.group_start += self.group;
        self.window = self.group_start;
        self.check();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: usize = 16 << 10;

    fn geometry() -> Geometry {
        Geometry::new(512, GROUP as u32).unwrap()
    }

    #[test]
    fn reopened_replica_continues_where_its_writer_stopped() {
        let mut marks = Marks::gathered(&geometry(), 0);
        for bytes in [100, 5_000, GROUP - 5_100, 4_096, 1] {
            marks.receive(bytes);
            assert!(marks.submit().end.is_multiple_of(4_096));
            if marks.room() == 0 {
                marks.next_group();
            }
            marks.slide_window();
            assert_eq!(marks, Marks::stored(&geometry(), marks.received()));
        }
    }

    #[test]
    #[should_panic(expected = "received: 16385")]
    fn group_cannot_overflow() {
        Marks::gathered(&geometry(), GROUP as u64).receive(1);
    }

    #[test]
    #[should_panic(expected = "submitted: 0")]
    fn group_cannot_be_left_unwritten() {
        Marks::gathered(&geometry(), GROUP as u64).next_group();
    }
}
