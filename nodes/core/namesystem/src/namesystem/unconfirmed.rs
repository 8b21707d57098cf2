//! Searches the open files, in steps, for blocks that startup safe mode should not wait for.

use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_namespace::state::State;
use hadal_types::{InodeId, Tick};

#[derive(Default)]
pub(super) struct UnconfirmedSearch {
    next_start: Tick,
    /// When the running search started, and the next file to examine.
    cursor: Option<(Tick, InodeId)>,
    /// The files that had an unreported block when they were examined.
    found: Vec<InodeId>,
}

impl UnconfirmedSearch {
    pub(super) fn deadline(&self) -> Option<Tick> {
        self.cursor.map(|(started, _)| started)
    }

    /// Starts a search, unless one is running or started within the last `interval_ms`.
    pub(super) fn start_if_due(&mut self, now: Tick, interval_ms: u64) {
        if self.cursor.is_none() && now >= self.next_start {
            self.next_start = now.after_ms(interval_ms);
            self.cursor = Some((now, InodeId(0)));
        }
    }

    /// Examines up to `files_max` files, or ends the search if it cannot end safe mode.
    pub(super) fn step(&mut self, state: &State, blocks: &mut BlockManager, files_max: usize) {
        let Some((started, from)) = self.cursor.take() else {
            return;
        };
        if !blocks.is_worth_excusing(state.unconfirmed_blocks_max(state.leases().count())) {
            self.found = Vec::new();
            return;
        }
        let mut files = state.leases().open_from(from).map(|(inode, _)| inode);
        for inode in files.by_ref().take(files_max.max(1)) {
            if state.open_tail(inode).any(|it| blocks.is_awaited(it)) {
                self.found.push(inode);
            }
        }
        self.cursor = files.next().map(|next| (started, next));
        if self.cursor.is_none() {
            // Count only now. A running total would count a block twice if it was reported between
            // two steps, and safe mode could end too early.
            state.excuse_unconfirmed_blocks(&core::mem::take(&mut self.found), blocks);
        }
    }
}
