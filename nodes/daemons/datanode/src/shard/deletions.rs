//! Tracks the deletions that a shard has accepted but not finished, so that block reports can omit
//! their replicas.

use hadal_types::{Block, BlockId, GenerationStamp};
use std::collections::BTreeMap;

/// The generation stamp of every unfinished deletion, by block. A block can have several deletions
/// in progress, because the NameNode resends slow commands. These deletions can finish in any
/// order.
#[derive(Default)]
pub(crate) struct Deletions(BTreeMap<BlockId, Vec<GenerationStamp>>);

impl Deletions {
    pub(crate) fn begin(&mut self, block: &Block) {
        let stamps = self.0.entry(block.id).or_default();
        stamps.push(block.generation_stamp);
    }

    /// Undoes one call to [`Self::begin`].
    pub(crate) fn end(&mut self, block: &Block) {
        let Some(stamps) = self.0.get_mut(&block.id) else {
            return;
        };
        if let Some(index) = stamps.iter().position(|it| *it == block.generation_stamp) {
            stamps.swap_remove(index);
        }
        if stamps.is_empty() {
            self.0.remove(&block.id);
        }
    }

    pub(crate) fn covers(&self, replica: &Block) -> bool {
        let mut stamps = self.0.get(&replica.id).into_iter().flatten();
        stamps.any(|stamp| replica.generation_stamp <= *stamp)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = BlockId> {
        self.0.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_is_covered_until_its_last_deletion_ends() {
        let [old, current, newer] = [1, 2, 3].map(|stamp| Block {
            id: BlockId(7),
            generation_stamp: GenerationStamp(stamp),
            length: 0,
        });
        let mut deletions = Deletions::default();
        for block in [old, current, current] {
            deletions.begin(&block);
        }
        for block in [old, current, current] {
            assert!(deletions.covers(&current) && !deletions.covers(&newer));
            deletions.end(&block);
        }
        assert_eq!(deletions.ids().count(), 0);
    }
}
