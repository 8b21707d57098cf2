//! Prepares a namespace to be written as an HDFS image.

pub mod snapshots;

use crate::lease::Leases;
use crate::state::history::History;
use crate::state::retry::RetryCache;
use crate::state::{Format, State, View};
use crate::tree::{Tree, staging};
use alloc::vec::Vec;
use hadal_types::{BlockId, ClientId, InodeId};

/// How many inodes and blocks to reclaim at a time, which bounds the list of effects.
const RECLAIM_STEP: u64 = 1 << 16;

impl View {
    /// Reclaims what deleted files, directories and snapshots have left behind, which HDFS cannot
    /// represent. No edit records this, so the result must not be saved as one of Hadal's images.
    #[must_use]
    pub fn settled(self) -> Self {
        if !self.has_garbage() && self.tree.retired.is_empty() && self.tree.staging.is_empty() {
            return self;
        }
        let mut state = State {
            tree: self.tree,
            leases: Leases::from_view(&self.open),
            retry: RetryCache::new(1, 1),
            counters: self.counters,
            format: self.format,
            history: self.history,
        };
        let retired: Vec<_> = state.tree.retired.ids().collect();
        state.release(&retired, &mut Vec::new());
        // HDFS has no staged files either.
        let mut ignored = Vec::new();
        let (tree, mut cleanup) = state.tree_and_cleanup(&mut ignored);
        staging::clear(tree, &mut cleanup);
        while state.tree.has_garbage() {
            let mut effects = Vec::new();
            let (tree, mut cleanup) = state.tree_and_cleanup(&mut effects);
            tree.reclaim(RECLAIM_STEP, &mut cleanup);
        }
        state.view()
    }

    /// Returns the inodes, and everything that is recorded about them.
    pub fn tree(&self) -> &Tree {
        &self.tree
    }

    /// Returns the format version, the rolling upgrade in progress and the trash's default.
    pub fn format(&self) -> &Format {
        &self.format
    }

    /// Returns what is known about newer and discarded metadata.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Iterates over the open files in ID order.
    pub fn open_files(&self) -> impl Iterator<Item = InodeId> {
        self.open.range(0).map(|(id, _)| InodeId(id))
    }

    /// Returns the lease holder of an open file.
    pub fn holder(&self, file: InodeId) -> Option<ClientId> {
        self.open.get(file.0).map(|lease| lease.holder)
    }

    /// Returns whether lease recovery closed a block's file without finding a replica of the block.
    pub fn is_written_off(&self, block: BlockId) -> bool {
        self.history.written_off.contains(&block)
    }

    /// Returns whether any file is striped, or any directory has an erasure coding policy.
    pub fn uses_striping(&self) -> bool {
        self.tree.features.ec_policies > 0
    }
}
