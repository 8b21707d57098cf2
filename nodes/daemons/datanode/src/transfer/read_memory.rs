//! Fits the parts of a read to the memory that its user has left. A read never waits for memory.

use crate::common::streams::{Lease, Stream};
use hadal_blockpool::stream_budget::SMALL_PART_BYTES;

/// The size of a part that has no limit.
const FULL_PART_BYTES: usize = 1 << 20;
/// The limits to try, and how many parts each needs memory for. At full speed, one is being sent,
/// one is read ahead, and the rest are in the transport.
const SPEEDS: [(Option<usize>, usize); 2] = [(None, 6), (Some(128 << 10), 4)];

pub(super) struct ReadMemory {
    /// The largest part, or `None` at full speed.
    pub(super) part_max: Option<usize>,
    pub(super) lease: Option<Lease>,
    /// The bytes in limited parts since the last stall or request for memory.
    streak: usize,
}

impl ReadMemory {
    pub(super) fn new(stream: &Stream, length: u64) -> Self {
        let part_max = (length > SMALL_PART_BYTES as u64).then_some(SMALL_PART_BYTES);
        let mut memory = Self {
            part_max,
            lease: None,
            streak: 0,
        };
        memory.grow(stream, length);
        memory
    }

    fn grow(&mut self, stream: &Stream, remaining: u64) {
        self.streak = 0;
        for (part_max, parts) in SPEEDS {
            if part_max == self.part_max {
                return;
            }
            let part = remaining.min(part_max.unwrap_or(FULL_PART_BYTES) as u64);
            if let Some(lease) = stream.try_buffers(parts * part as usize) {
                (self.part_max, self.lease) = (part_max, Some(lease));
                return;
            }
        }
    }

    /// Records that a limited part was read.
    pub(super) fn handle_part(&mut self, stream: &Stream, bytes: usize, remaining: u64) {
        // The transport takes small parts only after the large ones have left it.
        if self.part_max == Some(SMALL_PART_BYTES) && self.streak > 2 * SMALL_PART_BYTES {
            self.lease = None;
        }
        self.streak += bytes;
        if self.streak.min(remaining as usize) >= FULL_PART_BYTES {
            self.grow(stream, remaining);
        }
    }

    /// Records that the client is slow to take a part.
    pub(super) fn handle_stall(&mut self, stream: &Stream) {
        let is_shrinking = self.part_max == Some(SMALL_PART_BYTES) && self.lease.is_some();
        if !is_shrinking && stream.is_contended() {
            (self.part_max, self.streak) = (Some(SMALL_PART_BYTES), 0);
        }
    }
}
