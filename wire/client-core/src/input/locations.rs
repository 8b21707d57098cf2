//! The block locations that the streams of one open file share.

use hadal_proto::client::{LocatedBlock, LocatedBlocks};
use hadal_types::{BlockId, DatanodeUuid};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

/// The number of responses to keep. Each covers up to `locations_span` bytes of the file.
const RESPONSES_MAX: usize = 32;
/// The number of failed replicas to remember.
const FAILURES_MAX: usize = 64;

/// The NameNode's recent responses, newest first, so that fresh locations and tokens hide stale
/// ones. Clones share them.
#[derive(Clone, Default)]
pub(super) struct LocationCache(Arc<Mutex<VecDeque<Arc<LocatedBlocks>>>>);

impl LocationCache {
    pub(super) fn insert(&self, located: &Arc<LocatedBlocks>) {
        let mut responses = self.0.lock();
        responses.truncate(RESPONSES_MAX - 1);
        responses.push_front(Arc::clone(located));
    }

    pub(super) fn find(&self, position: u64) -> Option<Arc<LocatedBlocks>> {
        let responses = self.0.lock();
        let found = responses.iter().find(|it| block_at(it, position).is_some());
        found.cloned()
    }
}

/// The replicas that recently failed, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(super) struct FailedReplicas(Arc<Mutex<Vec<(BlockId, DatanodeUuid)>>>);

impl FailedReplicas {
    pub(super) fn insert(&self, block: BlockId, node: DatanodeUuid) {
        let mut failed = self.0.lock();
        failed.retain(|it| *it != (block, node));
        if failed.len() == FAILURES_MAX {
            failed.remove(0);
        }
        failed.push((block, node));
    }

    pub(super) fn list(&self) -> Vec<(BlockId, DatanodeUuid)> {
        self.0.lock().clone()
    }
}

/// Returns the block at a file offset, if `located` includes it.
pub(super) fn block_at(located: &LocatedBlocks, position: u64) -> Option<&LocatedBlock> {
    let mut blocks = located.blocks.iter();
    blocks.find(|block| block.offset <= position && position < block.offset + block.block.length)
}
