//! Decides when a reader may hedge. A hedge is a second request for the same data, sent to another
//! replica while the first request is still pending.
//!
//! Hedging helps if one replica is slow, and hurts if all of them are. Two rules limit the harm. A
//! budget allows one hedge for every ten fetches, plus one per second. In addition, whenever the
//! original replica responds first, the delay before the next hedge doubles.

use alloc::vec::Vec;
use hadal_types::{DatanodeUuid, Tick};

/// The cost of a hedge, in credits. Each fetch earns one credit.
const HEDGE_CREDITS: u64 = 10;
/// The initial and maximum credit balance.
const CREDITS_MAX: u64 = 32 * HEDGE_CREDITS;
/// One credit also accrues per interval of this length, regardless of fetches, so that a stuck
/// reader can always hedge.
const CREDIT_MS: u64 = 100;
/// How many times the delay before a hedge can double.
const DOUBLINGS_MAX: u64 = 4;
/// The delay before a hedge is halved after this long without a wasted hedge.
const HALVING_MS: u64 = 10_000;
/// How long readers prefer other DataNodes over one that was slower than a hedged read.
const SLOW_FOR_MS: u64 = 10_000;
/// The maximum number of slow nodes to remember. The oldest are forgotten first.
const SLOW_NODES_MAX: usize = 64;

/// The hedging state that all readers of a client share. A *fetch* is a wait for one frame.
#[derive(Clone, Debug, Default)]
pub struct Hedging {
    /// How far the balance is below [`CREDITS_MAX`].
    spent: u64,
    /// The total number of credits earned as of the last call to `admit`.
    earned: u64,
    /// How many times the delay before a hedge had doubled as of `last_loss`.
    doublings: u64,
    last_loss: Tick,
    slow: Vec<(DatanodeUuid, Tick)>,
}

impl Hedging {
    /// Returns whether a reader may hedge now, and charges the budget if so. The reader has waited
    /// `thresholds` times the configured threshold, and `fetches` is the number of fetches that the
    /// client has made so far.
    pub fn admit(&mut self, now: Tick, fetches: u64, thresholds: u64) -> bool {
        let earned = self.earned.max(fetches + now.as_ms() / CREDIT_MS);
        self.spent = self.spent.saturating_sub(earned - self.earned);
        self.earned = earned;
        let is_admitted =
            thresholds >= 1 << self.doublings(now) && self.spent + HEDGE_CREDITS <= CREDITS_MAX;
        if is_admitted {
            self.spent += HEDGE_CREDITS;
        }
        is_admitted
    }

    fn doublings(&self, now: Tick) -> u64 {
        let halvings = now.ms_since(self.last_loss) / HALVING_MS;
        self.doublings.saturating_sub(halvings)
    }

    /// Records that the original replica responded first, so the hedge was wasted.
    pub fn handle_lost(&mut self, now: Tick) {
        self.doublings = (self.doublings(now) + 1).min(DOUBLINGS_MAX);
        self.last_loss = now;
    }

    /// Records that a hedged read finished before the original read from `slow_node`.
    pub fn handle_won(&mut self, now: Tick, slow_node: DatanodeUuid) {
        self.doublings = 0;
        self.avoid(now, slow_node);
    }

    /// Makes readers try a node last for a while.
    pub fn avoid(&mut self, now: Tick, slow_node: DatanodeUuid) {
        self.slow.retain(|(node, _)| *node != slow_node);
        if self.slow.len() == SLOW_NODES_MAX {
            self.slow.remove(0);
        }
        self.slow.push((slow_node, now));
    }

    /// Returns whether `node` was recently slower than a hedged read and should therefore be tried
    /// last.
    #[must_use]
    pub fn is_slow(&self, now: Tick, node: DatanodeUuid) -> bool {
        let mut slow = self.slow.iter();
        slow.any(|(other, since)| *other == node && now.ms_since(*since) < SLOW_FOR_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hedges_are_limited_to_a_tenth_of_fetches_and_one_per_second() {
        let mut hedging = Hedging::default();
        let admitted = (0..=10_000).filter(|fetches| hedging.admit(Tick(0), *fetches, 1));
        assert_eq!(admitted.count(), 32 + 1_000);
        let admitted = (0..=5_000).filter(|ms| hedging.admit(Tick::from_ms(*ms), 10_000, 1));
        assert_eq!(admitted.count(), 5);
    }

    #[test]
    fn wasted_hedges_lengthen_the_wait_for_a_while() {
        let (mut hedging, now) = (Hedging::default(), Tick(0));
        hedging.handle_lost(now);
        hedging.handle_lost(now);
        assert!(!hedging.admit(now, 0, 3) && hedging.admit(now, 0, 4));
        assert!(hedging.admit(now.after_ms(2 * HALVING_MS), 0, 1));
    }

    #[test]
    fn overtaken_node_is_slow_for_a_while() {
        let (mut hedging, node) = (Hedging::default(), DatanodeUuid(1));
        hedging.handle_won(Tick(0), node);
        assert!(hedging.is_slow(Tick::from_ms(SLOW_FOR_MS - 1), node));
        assert!(!hedging.is_slow(Tick::from_ms(SLOW_FOR_MS), node));
        assert!(!hedging.is_slow(Tick(0), DatanodeUuid(2)));
    }
}
