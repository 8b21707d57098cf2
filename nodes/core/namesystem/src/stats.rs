//! Namespace memory usage.

use crate::namesystem::Namesystem;

/// Object counts and heap usage, excluding allocator overhead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryEstimate {
    /// Number of files and directories.
    pub inodes: u64,
    /// Number of blocks across all files.
    pub blocks: u64,
    /// Bytes used by inodes, names, directory entries and block lists.
    pub tree_bytes: u64,
    /// Number of outcomes in the retry cache.
    pub retry_entries: u64,
}

impl Namesystem {
    /// Computes memory usage by walking the whole tree. This is slow, so avoid calling it often.
    #[must_use]
    pub fn memory_estimate(&self) -> MemoryEstimate {
        let counts = self.state.tree.counts;
        MemoryEstimate {
            inodes: counts.directories + counts.files,
            blocks: counts.blocks,
            tree_bytes: self.state.tree.heap_bytes() as u64,
            retry_entries: self.state.retry.len() as u64,
        }
    }
}
