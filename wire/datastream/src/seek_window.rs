//! Decides how much a reader requests from a DataNode after a seek.

/// The bytes to request right after a seek.
const WINDOW_MIN: u64 = 128 << 10;
/// Each later request is this many times as long as what has been read since the seek.
const GROWTH: u64 = 4;
/// A reader that has read this many bytes since its last seek counts as sequential.
const SEQUENTIAL_MIN: u64 = 512 << 10;

/// Limits the requests of a reader that may soon seek again. A DataNode sends megabytes ahead of an
/// unlimited request, which such a reader would discard.
///
/// All positions are file offsets. The default is a sequential reader, which has no limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeekWindow {
    /// Where the last seek ended, unless that was the start of the file.
    start: Option<u64>,
}

impl SeekWindow {
    /// Records a seek that no open stream can serve. `from` is the end of the buffered bytes.
    pub fn handle_seek(&mut self, from: u64, to: u64) {
        // A reader that skips only a little is still sequential.
        if to < from || to - from > WINDOW_MIN {
            self.start = (to > 0).then_some(to);
        }
    }

    /// Returns the offset at which a request that starts at `position` should end at the latest.
    #[must_use]
    pub fn end(self, position: u64) -> u64 {
        match self.start.map(|start| position.saturating_sub(start)) {
            Some(read) if read < SEQUENTIAL_MIN => {
                position.saturating_add(WINDOW_MIN.max(read * GROWTH))
            }
            _ => u64::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_starts_small_after_each_seek_and_grows() {
        let mut window = SeekWindow::default();
        for (from, to) in [(0, 50 << 20), (60 << 20, 7)] {
            window.handle_seek(from, to);
            assert_eq!(window.end(to), to + (128 << 10));
            assert_eq!(window.end(to + (128 << 10)), to + (640 << 10));
            assert_eq!(window.end(to + (640 << 10)), u64::MAX);
        }
    }

    #[test]
    fn sequential_readers_have_no_limit() {
        let mut window = SeekWindow::default();
        assert_eq!(window.end(0), u64::MAX);
        window.handle_seek(1_000, 5_000);
        assert_eq!(window.end(5_000), u64::MAX, "after a short skip");
        window.handle_seek(5_000, 50 << 20);
        window.handle_seek(50 << 20, 0);
        assert_eq!(window.end(0), u64::MAX, "after a rewind");
    }
}
