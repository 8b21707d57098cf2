//! The work that a shard has yet to do in the background on one volume.

use crate::layout::geometry::SlotClass;
use futures_util::lock::Mutex;
use hadal_types::BlockId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this many blocks, a pass over the map finds the rest.
const BLOCKS_MAX: usize = if cfg!(test) { 16 } else { 100_000 };

#[derive(Default)]
pub(crate) struct Backlog {
    /// Held during a round of upkeep.
    pub(crate) running: Mutex<()>,
    /// The number of rounds so far.
    pub(crate) round: Cell<u64>,
    /// The blocks that await an entry in the restart index, with the round of their last change.
    pub(crate) blocks: RefCell<BTreeMap<BlockId, u64>>,
    /// Whether `blocks` has all of them.
    pub(crate) is_complete: Cell<bool>,
    /// The extents that were empty at the last check.
    pub(crate) empty_extents: RefCell<BTreeSet<(SlotClass, u32)>>,
}

impl Backlog {
    pub(crate) fn push(&self, id: BlockId) {
        let mut blocks = self.blocks.borrow_mut();
        if blocks.len() >= BLOCKS_MAX {
            self.is_complete.set(false);
        } else if self.is_complete.get() {
            blocks.insert(id, self.round.get());
        }
    }
}
