//! Searches the open files, in steps, for blocks that startup safe mode should not wait for.
//!
//! A running total would count a block twice if it was reported between two steps, and safe mode
//! could end too early. So a first pass finds the candidates, and a second counts those that are
//! still unreported. If a report and a loss cancel out between two steps, the result misses that
//! loss, just as if it had come right after the search.

use alloc::vec::Vec;
use hadal_blocks::BlockManager;
use hadal_namespace::state::State;
use hadal_types::{BlockId, InodeId, Tick};

#[derive(Clone, Copy)]
enum Pass {
    Find {
        from: InodeId,
    },
    /// `awaited` is the number of unreported blocks as of the last step.
    Count {
        excused: u64,
        awaited: u64,
    },
}

#[derive(Default)]
pub(super) struct UnconfirmedSearch {
    next_start: Tick,
    /// When the running search started, and how far it is.
    cursor: Option<(Tick, Pass)>,
    /// The candidates that have yet to be counted.
    found: Vec<(InodeId, BlockId)>,
}

impl UnconfirmedSearch {
    pub(super) fn deadline(&self) -> Option<Tick> {
        self.cursor.map(|(started, _)| started)
    }

    /// Starts a search, unless one is running or started within the last `interval_ms`.
    pub(super) fn start_if_due(&mut self, now: Tick, interval_ms: u64) {
        if self.cursor.is_none() && now >= self.next_start {
            self.next_start = now.after_ms(interval_ms);
            self.cursor = Some((now, Pass::Find { from: InodeId(0) }));
        }
    }

    /// Examines up to `limit` files and as many candidates, or ends the search if it cannot end
    /// safe mode.
    pub(super) fn step(&mut self, state: &State, blocks: &mut BlockManager, limit: usize) {
        let Some((started, pass)) = self.cursor.take() else {
            return;
        };
        if !blocks.is_worth_excusing(state.unconfirmed_blocks_max()) {
            self.found = Vec::new();
            return;
        }
        let (limit, awaited) = (limit.max(1), blocks.awaited_blocks());
        let is_awaited = |block: &BlockId| blocks.is_awaited(*block);
        let mut excused = match pass {
            Pass::Find { from } => {
                let mut files = state.leases().open_from(from).map(|(inode, _)| inode);
                for inode in files.by_ref().take(limit) {
                    let tail = state.unconfirmed_tail(inode).filter(is_awaited);
                    self.found.extend(tail.map(|block| (inode, block)));
                }
                if let Some(from) = files.next() {
                    self.cursor = Some((started, Pass::Find { from }));
                    return;
                }
                state.written_off_blocks().filter(is_awaited).count() as u64
            }
            // Any block that was reported since the last step may have been counted already.
            Pass::Count {
                excused,
                awaited: before,
            } => excused.saturating_sub(before.saturating_sub(awaited)),
        };
        let rest = self.found.len().saturating_sub(limit);
        for (inode, block) in self.found.drain(rest..) {
            let is_tail = state.unconfirmed_tail(inode).any(|it| it == block);
            excused += u64::from(is_tail && is_awaited(&block));
        }
        if rest > 0 {
            self.cursor = Some((started, Pass::Count { excused, awaited }));
        } else {
            blocks.excuse_from_safe_mode(excused);
        }
    }
}
