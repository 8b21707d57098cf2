//! Chooses between io_uring and threads for the disk I/O of this process.

use crate::disk::ring::{self, RingError};
use std::fmt;
use std::sync::OnceLock;

/// How a shard performs disk I/O.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IoBackend {
    /// Through io_uring. See [`crate::Route`].
    IoUring,
    /// With ordinary system calls, on a pool of threads for each disk.
    Threads,
}

/// Fixed by its first use, so that reloading the settings cannot change it under running shards.
static REQUIRED: OnceLock<Option<IoBackend>> = OnceLock::new();
/// Why the first shard or lane that wanted io_uring did not get it.
static FALLBACK: OnceLock<RingError> = OnceLock::new();

impl IoBackend {
    /// Makes this the default of [`crate::ShardOptions::backend`] for the whole process. This has
    /// no effect once the default has been set or used.
    pub fn require(self) {
        REQUIRED.get_or_init(|| Some(self));
    }

    /// Returns the backend that [`Self::require`] was called with.
    #[must_use]
    pub fn required() -> Option<Self> {
        *REQUIRED.get_or_init(|| None)
    }

    /// Returns the backend that the next shard will use by default. Earlier shards keep their rings
    /// if a later one has to fall back, for example because locked memory has run out.
    #[must_use]
    pub fn current() -> Self {
        match Self::fallback_reason() {
            Some(_) => Self::Threads,
            None => Self::required().unwrap_or(Self::IoUring),
        }
    }

    /// Returns why this process fell back to threads.
    #[must_use]
    pub fn fallback_reason() -> Option<&'static RingError> {
        static PROBE: OnceLock<()> = OnceLock::new();
        if Self::required().is_some() {
            return None;
        }
        // The kernel frees rings lazily, so a full-size one could use up the locked memory that the
        // next shard needs.
        PROBE.get_or_init(|| ring::prepare_thread(1).unwrap_or_else(fall_back));
        FALLBACK.get()
    }

    /// Describes the current backend for an operator, including how to enable io_uring. The text
    /// follows the word "uses".
    #[must_use]
    pub fn describe() -> String {
        match (Self::current(), Self::fallback_reason()) {
            (Self::IoUring, _) => "io_uring for disk I/O".into(),
            (Self::Threads, Some(reason)) => format!("threads for disk I/O, because {reason}"),
            (Self::Threads, None) => {
                "threads for disk I/O. To enable io_uring, set disk.backend to `auto`".into()
            }
        }
    }

    /// The name used in settings and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Threads => "threads",
        }
    }
}

impl fmt::Display for IoBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

pub(crate) fn fall_back(reason: RingError) {
    FALLBACK.get_or_init(|| reason);
}
