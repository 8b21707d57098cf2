//! Decides how a writer's bytes reach the disk.
//!
//! Direct writes take the least CPU time, so every new replica starts with them. It never returns to
//! them from the page cache, so no page of its data file is written in both ways.

use crate::replica::file::Access;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// A bulk writer that has never flushed.
    Direct,
    /// Each flush waits for the page cache.
    Cached,
    /// A bulk writer whose flushes publish write buffers, as all Hadoop clients are at first.
    BufferedDirect,
    /// The same after one short flush, which may have been just the end of the file.
    BufferedUndecided,
    /// A log. Its flushes publish write buffers, and its bytes tend to be read soon.
    BufferedCached,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    /// The writer may use write buffers from now on.
    AllowBuffers,
    /// A flush has published only a few new bytes.
    ShortFlush,
    /// A direct write would keep a client waiting, cost a seek, or bypass the disk's queue.
    PreferCache,
}

impl Mode {
    #[must_use]
    pub(super) fn after(self, event: Event) -> Self {
        match (self, event) {
            (Self::Direct, Event::AllowBuffers) => Self::BufferedDirect,
            (Self::Direct, Event::PreferCache) => Self::Cached,
            (Self::BufferedDirect, Event::ShortFlush) => Self::BufferedUndecided,
            (Self::Cached, Event::AllowBuffers)
            | (Self::BufferedUndecided, Event::ShortFlush)
            | (Self::BufferedDirect | Self::BufferedUndecided, Event::PreferCache) => {
                Self::BufferedCached
            }
            _ => self,
        }
    }

    /// Returns how the data file is written.
    pub(super) fn access(self) -> Access {
        match self {
            Self::Direct | Self::BufferedDirect | Self::BufferedUndecided => Access::Direct,
            Self::Cached | Self::BufferedCached => Access::Cached,
        }
    }

    /// Returns whether bytes are gathered in write buffers.
    pub(super) fn uses_buffers(self) -> bool {
        !matches!(self, Self::Direct | Self::Cached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Mode::*;

    #[test]
    fn transitions_never_leave_the_cache_or_the_write_buffers() {
        let events = [Event::AllowBuffers, Event::ShortFlush, Event::PreferCache];
        for (mode, expected) in [
            (Direct, [BufferedDirect, Direct, Cached]),
            (Cached, [BufferedCached, Cached, Cached]),
            (
                BufferedDirect,
                [BufferedDirect, BufferedUndecided, BufferedCached],
            ),
            (
                BufferedUndecided,
                [BufferedUndecided, BufferedCached, BufferedCached],
            ),
            (BufferedCached, [BufferedCached; 3]),
        ] {
            assert_eq!(events.map(|it| mode.after(it)), expected, "{mode:?}");
            for next in expected {
                assert!(mode.access() == Access::Direct || next.access() == Access::Cached);
                assert!(next.uses_buffers() || !mode.uses_buffers());
            }
        }
    }
}
