//! When background work is due, and how much of it may run at a time. Any layer can request work
//! here without knowing the part that does it. `manager/jobs.rs` runs the work.

mod garbage;
mod waiting;

pub(crate) use garbage::Garbage;
pub(crate) use waiting::{ListId, Space, Urgency, Wait};

use alloc::collections::{BTreeMap, BTreeSet};
use hadal_types::Tick;
use waiting::WaitLists;

/// The number of DataNodes whose storages one step may visit.
pub(crate) const NODES_PER_STEP: usize = 256;

/// Maximum number of map entries that one step examines. This takes about a millisecond.
const ENTRIES_MAX: usize = 50_000;
/// Maximum number of blocks that one step updates or checks. This also takes about a millisecond.
const BLOCKS_MAX: usize = 1_000;

/// The delay before the windows are refilled. It lets a single round replace many finished
/// transfers, and leaves time for other work between rounds.
const REFILL_DELAY_MS: u64 = 5;

/// The work that a step is still allowed to do.
#[derive(Debug)]
pub(crate) struct Budget {
    visits: usize,
    blocks: usize,
}

impl Budget {
    pub(crate) fn new(visits: usize, blocks: usize) -> Self {
        Self { visits, blocks }
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.visits == 0 || self.blocks == 0
    }

    /// Deducts the cost of updating `blocks` blocks from the budget.
    pub(crate) fn spend(&mut self, blocks: usize) {
        self.blocks = self.blocks.saturating_sub(blocks);
    }

    pub(crate) fn for_step() -> Self {
        Self::new(ENTRIES_MAX, BLOCKS_MAX)
    }

    /// Returns one of `parts` equal shares of the budget.
    pub(crate) fn share(&self, parts: usize) -> Self {
        Self::new(self.visits.div_ceil(parts), self.blocks.div_ceil(parts))
    }

    /// Deducts the cost of examining one entry.
    pub(crate) fn visit(&mut self) {
        self.visits = self.visits.saturating_sub(1);
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// Starts the next round of checks and replication work.
    Round,
    /// Refills the transfer windows, if a transfer has succeeded since the last round began.
    Refill,
    /// Looks for silent and slow DataNodes.
    Health,
    /// Ends the wait for storages that are listed in the image but have not registered.
    Registration,
}

#[derive(Debug, Default)]
pub(crate) struct Schedule {
    pub(crate) waiting: WaitLists,
    pub(crate) garbage: Garbage,
    /// The DataNodes that have queued reports left to drop.
    pub(crate) dropping: BTreeSet<u32>,
    /// Indexed by [`Timer`].
    timers: [Option<Tick>; 4],
    /// The position (see `scan_step`) of the scan that fills the replication queues, or `None` if
    /// the scan is finished.
    scan: Option<(usize, u64)>,
    /// The storages that have reported to this active NameNode or have become readable again, each
    /// with the key from which the blocks that wait for it must be rechecked.
    rechecks: BTreeMap<u32, u64>,
}

impl Schedule {
    pub(crate) fn get(&self, timer: Timer) -> Option<Tick> {
        self.timers[timer as usize]
    }

    pub(crate) fn set(&mut self, timer: Timer, at: Tick) {
        self.timers[timer as usize] = Some(at);
    }

    /// Stops a timer, and returns whether it was running.
    pub(crate) fn stop(&mut self, timer: Timer) -> bool {
        self.timers[timer as usize].take().is_some()
    }

    pub(crate) fn is_due(&self, timer: Timer, now: Tick) -> bool {
        self.get(timer).is_some_and(|at| at <= now)
    }

    /// Starts a round shortly, usually because a transfer has succeeded. Failures do not trigger a
    /// round, because a transfer that fails immediately would be retried in a tight loop.
    pub(crate) fn refill_soon(&mut self, now: Tick) {
        self.timers[Timer::Refill as usize].get_or_insert(now.after_ms(REFILL_DELAY_MS));
    }

    pub(crate) fn scan(&self) -> Option<(usize, u64)> {
        self.scan
    }

    pub(crate) fn set_scan(&mut self, position: Option<(usize, u64)>) {
        self.scan = position;
    }

    pub(crate) fn request_recheck(&mut self, storage: u32, from: u64) {
        self.rechecks.insert(storage, from);
    }

    pub(crate) fn wants_recheck(&self) -> bool {
        !self.rechecks.is_empty()
    }

    pub(crate) fn take_recheck(&mut self) -> Option<(u32, u64)> {
        self.rechecks.pop_first()
    }
}
