//! Decides when a DataNode that is about to restart may evict its writers.
//!
//! Hadoop's client learns of a restart only through an open pipeline. If a node disappears while
//! the client is between two pipelines, the client waits a minute for the old address. A rolling
//! restart moves the other nodes in that time, and leaves the client no replica that it can find.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use hadal_types::{Block, Planted, Tick};

/// The longest wait for writers. The whole shutdown must fit in Kubernetes' default of 30 s.
const DRAIN_MAX_MS: u64 = 15_000;
/// How long writers get to connect after the NameNode has sent them here, or to make progress
/// after they have rebuilt their pipelines.
const QUIET_MS: u64 = 500;
const AWAITED_MAX: usize = 1_024;

/// The blocks whose writers are expected to set up a pipeline. A writer has done so once the replica
/// has a newer generation stamp.
#[derive(Debug, Default)]
pub struct AwaitedBlocks(VecDeque<(Tick, Block)>);

impl AwaitedBlocks {
    /// Adds a block, and forgets the oldest if there are too many.
    pub fn insert(&mut self, now: Tick, block: Block) {
        self.0.truncate(AWAITED_MAX - 1);
        self.0.push_front((now, block));
    }

    /// Returns the blocks that were added in the last `window_ms`.
    #[must_use]
    pub fn recent(&self, now: Tick, window_ms: u64) -> Vec<Block> {
        let recent = self
            .0
            .iter()
            .filter(|(at, _)| now.ms_since(*at) < window_ms);
        recent.map(|(_, block)| *block).collect()
    }
}

/// The time between the announcement of a restart and the eviction of writers.
#[derive(Debug)]
pub struct Drain {
    started: Tick,
    needed_at: Tick,
}

impl Drain {
    /// Starts draining.
    #[must_use]
    pub fn new(now: Tick) -> Self {
        Self {
            started: now,
            needed_at: now,
        }
    }

    /// Returns whether the drain is over. `is_needed` says whether a writer would suffer from an
    /// eviction now.
    pub fn poll(&mut self, now: Tick, is_needed: bool) -> bool {
        if is_needed {
            self.needed_at = now;
        }
        now.ms_since(self.needed_at) >= QUIET_MS
            || now.ms_since(self.started) >= DRAIN_MAX_MS
            || Planted::SkipDrain.is_on()
    }
}
