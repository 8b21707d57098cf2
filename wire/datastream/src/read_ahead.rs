//! Decides how far to read ahead in a local file, and when to use the page cache.

use alloc::vec::Vec;

/// The number of parts to read ahead after a seek. This is also the limit for reads through the
/// page cache, where the kernel does its own read-ahead.
const INITIAL_PARTS: usize = 2;
/// The maximum number of previously read byte ranges to remember. The oldest is forgotten first.
const RANGES_MAX: usize = 16;
/// The number of bytes to read ahead with direct I/O. The kernel does no read-ahead in that mode,
/// and a fast device needs this much in flight to stay busy.
const READ_AHEAD_BYTES: u64 = 8 << 20;

/// The read-ahead state for one reader of a replica file.
///
/// Reads bypass the page cache at first, and switch to it as soon as any bytes are read a second
/// time. Without this switch, a reader that seeks back and forth would fetch the same bytes from
/// the device repeatedly.
#[derive(Debug)]
pub struct ReadAhead {
    cached: bool,
    /// The number of parts that may currently be in flight. Doubles with each part consumed in
    /// sequence.
    parts: usize,
    parts_max: usize,
    /// The ranges of the block that have been read, each with an exclusive end.
    read: Vec<(u64, u64)>,
}

impl ReadAhead {
    /// Creates the state for a reader with nothing in flight. If `cached` is set, reads use the
    /// page cache from the start. `part_bytes` is the maximum size of a part.
    #[must_use]
    pub fn new(cached: bool, part_bytes: u64) -> Self {
        let limit = READ_AHEAD_BYTES / part_bytes.max(1);
        Self {
            cached,
            parts: INITIAL_PARTS,
            parts_max: usize::try_from(limit)
                .unwrap_or(INITIAL_PARTS)
                .clamp(INITIAL_PARTS, 64),
            read: Vec::new(),
        }
    }

    /// Returns whether parts should be read through the page cache.
    #[must_use]
    pub fn cached(&self) -> bool {
        self.cached
    }

    /// Returns the number of parts that may be in flight.
    #[must_use]
    pub fn parts(&self) -> usize {
        if self.cached {
            INITIAL_PARTS
        } else {
            self.parts
        }
    }

    /// Records a seek to block offset `at`, which is outside all in-flight parts. Read-ahead is
    /// reset to its minimum, because the reader may seek again soon.
    pub fn handle_seek(&mut self, at: u64) {
        self.cached |= self
            .read
            .iter()
            .any(|(from, to)| (*from..*to).contains(&at));
        self.parts = INITIAL_PARTS;
    }

    /// Records that a read of the block range `from..to` has started.
    pub fn handle_read_started(&mut self, from: u64, to: u64) {
        if let Some(last) = self.read.last_mut()
            && (last.0..=last.1).contains(&from)
        {
            last.1 = last.1.max(to);
            return;
        }
        if self.read.len() == RANGES_MAX {
            self.read.remove(0);
        }
        self.read.push((from, to));
    }

    /// Records that the reader consumed a part.
    pub fn handle_consumed(&mut self) {
        self.parts = (self.parts * 2).min(self.parts_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_ahead_grows_during_sequential_reads() {
        let mut read_ahead = ReadAhead::new(false, 1 << 20);
        read_ahead.handle_seek(0);
        let mut seen = [0; 5];
        for parts in &mut seen {
            *parts = read_ahead.parts();
            read_ahead.handle_consumed();
        }
        assert_eq!(seen, [2, 4, 8, 8, 8]);
        read_ahead.handle_seek(1 << 30);
        assert_eq!(read_ahead.parts(), 2);
    }

    #[test]
    fn read_ahead_is_limited_by_bytes_and_part_count() {
        for (part_bytes, limit) in [(16 << 20, 2), (2 << 20, 4), (64, 64), (0, 64)] {
            let mut read_ahead = ReadAhead::new(false, part_bytes);
            for _ in 0..100 {
                read_ahead.handle_consumed();
            }
            assert_eq!(read_ahead.parts(), limit, "parts of {part_bytes} bytes");
        }
    }

    #[test]
    fn range_history_is_bounded() {
        let mut read_ahead = ReadAhead::new(false, 1 << 20);
        for number in 0..1_000 {
            read_ahead.handle_seek(number * 1_000);
            read_ahead.handle_read_started(number * 1_000, number * 1_000 + 10);
        }
        assert!(!read_ahead.cached());
        assert_eq!(read_ahead.read.len(), RANGES_MAX);
        read_ahead.handle_seek(999_005);
        assert!(read_ahead.cached());
    }

    #[test]
    fn rereading_bytes_switches_to_page_cache() {
        let mut read_ahead = ReadAhead::new(false, 1 << 20);
        read_ahead.handle_seek(5_000_000);
        read_ahead.handle_read_started(5_000_000, 6_000_000);
        read_ahead.handle_read_started(6_000_000, 7_000_000);
        read_ahead.handle_consumed();
        // Seek forward to bytes that have not been read yet.
        read_ahead.handle_seek(7_000_000);
        read_ahead.handle_seek(9_000_000);
        // Seek backward, again to unread bytes. This is common, because a footer is often read
        // first.
        read_ahead.handle_seek(0);
        read_ahead.handle_read_started(0, 1_000_000);
        read_ahead.handle_seek(4_999_999);
        assert!(!read_ahead.cached());
        read_ahead.handle_seek(6_999_999);
        assert!(read_ahead.cached());
        read_ahead.handle_seek(20_000_000);
        assert!(read_ahead.cached());
        read_ahead.handle_consumed();
        assert_eq!(read_ahead.parts(), 2);
    }
}
