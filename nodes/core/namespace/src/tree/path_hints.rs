//! [`PathHints`], a cache of recently resolved directories.

use crate::inode::children::hash_of;
use alloc::boxed::Box;
use core::sync::atomic::{AtomicU64, Ordering};
use hadal_types::InodeId;

/// Number of directories the cache can hold. A busy namespace uses a few hundred at a time.
const SLOTS: usize = 4_096;

/// Caches directory inode IDs, keyed by a hash of the path.
///
/// A hint may be wrong or stale, so the caller verifies it by following parent links up to the root
/// and comparing the names. That is much faster than searching every directory on the way down.
/// Because hints are always verified, they never need to be invalidated, and all views of a tree
/// can share them.
pub(crate) struct PathHints(Box<[AtomicU64]>);

impl Default for PathHints {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl PathHints {
    fn slot(&self, path: &str) -> &AtomicU64 {
        // The upper bits of the hash are the best mixed.
        &self.0[(hash_of(path.as_bytes()) >> 48) as usize % SLOTS]
    }

    /// Returns the cached directory ID for `path`. The caller must verify it.
    pub(crate) fn get(&self, path: &str) -> InodeId {
        InodeId(self.slot(path).load(Ordering::Relaxed))
    }

    /// Records that `directory` was found at `path`.
    pub(crate) fn set(&self, path: &str, directory: InodeId) {
        self.slot(path).store(directory.0, Ordering::Relaxed);
    }
}
