//! [`PathHints`]: where directories were found last.

use crate::children::hash_of;
use alloc::boxed::Box;
use core::sync::atomic::{AtomicU64, Ordering};
use hadal_types::InodeId;

/// The number of directories remembered: a busy namespace uses some hundreds at a time.
const SLOTS: usize = 4_096;

/// Remembers the inodes of directories, by a hash of their paths.
///
/// A hint may be wrong or out of date. Whoever takes one follows the parents up to the root and compares their names. That takes
/// a fraction of the time in which all directories from the root down are searched. So nothing here must be kept in step with the
/// tree, and all views of a tree can share the hints.
pub(crate) struct PathHints(Box<[AtomicU64]>);

impl Default for PathHints {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl PathHints {
    fn slot(&self, path: &str) -> &AtomicU64 {
        // The upper bits of the hash are the best ones.
        &self.0[(hash_of(path.as_bytes()) >> 48) as usize % SLOTS]
    }

    /// The directory that may have this path.
    pub(crate) fn get(&self, path: &str) -> InodeId {
        InodeId(self.slot(path).load(Ordering::Relaxed))
    }

    /// A directory was found at this path.
    pub(crate) fn set(&self, path: &str, directory: InodeId) {
        self.slot(path).store(directory.0, Ordering::Relaxed);
    }
}
