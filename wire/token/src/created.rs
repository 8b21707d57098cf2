//! Tracks which blocks have been created, so that a token cannot create the same replica twice.

use alloc::collections::BTreeSet;
use hadal_types::{BlockId, Tick};

/// The maximum age at which a token can still create replicas, in milliseconds. Writers normally
/// create their replicas immediately.
pub(crate) const CREATE_MS: u64 = 120_000;
/// The maximum number of blocks in each of the two sets in `Created`. This takes about 20 MB of
/// memory.
const BLOCKS_MAX: usize = 1 << 20;
/// The margin of error in a token's age, in milliseconds. Ages are rounded, and keys take varying
/// amounts of time to arrive.
const AGE_ERROR_MS: u64 = 10;

/// The blocks created on this DataNode since a cutoff time. Tokens signed before the cutoff cannot
/// create replicas, because there is no record of whether they have already been used. The first
/// cutoff is at startup, so a token cannot be reused after a restart either.
pub(crate) struct Created {
    /// The cutoff. Every block created since then is in one of the two sets.
    since: Tick,
    previous: BTreeSet<BlockId>,
    /// When the `recent` set was started.
    rotated_at: Tick,
    recent: BTreeSet<BlockId>,
}

impl Created {
    /// Starts tracking at `now`.
    pub(crate) fn new(now: Tick) -> Self {
        Self {
            since: now,
            previous: BTreeSet::new(),
            rotated_at: now,
            recent: BTreeSet::new(),
        }
    }

    /// Returns whether a token of this age is too old to create a replica.
    pub(crate) fn is_too_old(&self, now: Tick, age_ms: u64) -> bool {
        age_ms > CREATE_MS.min(now.ms_since(self.since) + AGE_ERROR_MS)
    }

    /// Records the creation of a block. Returns `false` if it was already created.
    pub(crate) fn insert(&mut self, now: Tick, block: BlockId) -> bool {
        if now.ms_since(self.rotated_at) > CREATE_MS || self.recent.len() >= BLOCKS_MAX {
            self.previous = core::mem::take(&mut self.recent);
            self.since = self.rotated_at;
            self.rotated_at = now;
        }
        !self.previous.contains(&block) && self.recent.insert(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_is_remembered_while_its_token_is_usable() {
        let at = Tick::from_ms;
        let mut created = Created::new(at(0));
        for ms in (0..10 * CREATE_MS).step_by(7_000) {
            assert!(created.insert(at(ms), BlockId(ms)));
            for age in (0..=CREATE_MS.min(ms)).step_by(7_000) {
                assert!(
                    !created.is_too_old(at(ms), age),
                    "a token that is {age} ms old should be usable at {ms} ms"
                );
                assert!(
                    !created.insert(at(ms), BlockId(ms - age)),
                    "a block created {age} ms ago should be remembered at {ms} ms"
                );
            }
        }
        assert!(created.previous.len() + created.recent.len() < 50);
    }

    #[test]
    fn reaching_block_limit_invalidates_older_tokens() {
        let at = Tick::from_ms;
        let mut created = Created::new(at(0));
        for id in 0..=2 * BLOCKS_MAX as u64 {
            assert!(created.insert(at(1_000 + id / 100), BlockId(id)));
        }
        assert!(created.recent.len() + created.previous.len() <= 2 * BLOCKS_MAX);
        let end = at(1_000 + 2 * BLOCKS_MAX as u64 / 100);
        let forgotten_ms = 20_000;
        assert!(created.is_too_old(end, forgotten_ms));
        assert!(!created.is_too_old(end, 5_000));
    }
}
