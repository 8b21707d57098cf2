//! Decides when waiting edits leave as a batch (group commit).
//!
//! A batch costs a wakeup and a durable write on every JournalNode, however few edits it holds. So when
//! many callers write at once, a batch waits briefly for some of them. It never waits for all,
//! so that the callers and the journal work at the same time. A few callers never wait.

use core::time::Duration;
use hadal_types::Tick;

/// The longest that edits wait for others. More would save CPU time on a saturated host, but slow
/// down callers that do other work between their calls.
const DELAY_MAX: Duration = Duration::from_millis(2);
/// How long a batch may wait for each concurrent edit.
const DELAY_PER_EDIT: Duration = Duration::from_micros(125);
/// With fewer concurrent edits than this, waiting would cost more than it saves.
const CONCURRENCY_MIN: usize = 8;
/// From this many concurrent edits on, a quarter of them is enough to keep the callers busy.
const CONCURRENCY_HIGH: usize = 20;
/// Larger batches save little more.
const CONCURRENCY_MAX: usize = 64;
/// Splitting never makes a batch smaller than this, because its fixed costs would dominate.
const SPLIT_EDITS_MIN: usize = 1024;

/// How long to hold back the waiting edits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hold {
    /// Ask again once this many edits are waiting.
    pub edits: usize,
    /// Ask again at this time at the latest.
    pub until: Tick,
}

/// Estimates the number of concurrent edits, and sizes batches to match.
#[derive(Clone, Copy, Debug, Default)]
pub struct Batching {
    concurrency: usize,
    deadline: Option<Tick>,
}

impl Batching {
    /// Returns how many of the `waiting` edits go into the next batch, if `slots` more batches may
    /// be sent. A JournalNode writes only whole batches, so a backlog is split to let it write one
    /// while the next arrives. The last slot takes all that is left.
    #[must_use]
    pub fn batch_edits(waiting: usize, slots: usize) -> usize {
        let batches = slots.min(waiting / SPLIT_EDITS_MIN);
        waiting.div_ceil(batches.max(1))
    }

    /// Returns `None` if the `waiting` edits should be sent now. `in_flight` edits have been sent
    /// but not committed.
    pub fn hold(&mut self, now: Tick, waiting: usize, in_flight: usize) -> Option<Hold> {
        // One call can make many edits, so only an overlap shows that there are several callers.
        if in_flight > 0 {
            self.concurrency = (waiting + in_flight).clamp(self.concurrency, CONCURRENCY_MAX);
        }
        let delay = (DELAY_PER_EDIT * self.concurrency as u32).min(DELAY_MAX);
        let until = self.deadline.take().unwrap_or(now + delay);
        let edits = self.full_batch(in_flight);
        if self.concurrency < CONCURRENCY_MIN || waiting >= edits {
            return None;
        }
        if now >= until {
            self.concurrency = match waiting + in_flight {
                // Probably a lone caller, who gains nothing from waiting.
                1 => self.concurrency / 3,
                // Halfway to the estimate with which this batch would have been full.
                _ => self.concurrency * (edits + waiting) / (2 * edits),
            };
            return None;
        }
        self.deadline = Some(until);
        Some(Hold { edits, until })
    }

    /// Returns how many edits are worth waiting for.
    fn full_batch(&self, in_flight: usize) -> usize {
        let callers = self.concurrency;
        // At the maximum, the real number of callers is unknown.
        if !(CONCURRENCY_HIGH..CONCURRENCY_MAX).contains(&callers) {
            return callers / 2;
        }
        // Callers whose edits are in flight cannot join. Waiting for them would leave a distant
        // journal with only one batch per round trip.
        let most = (callers * 3 / 4).min(CONCURRENCY_MAX / 2);
        callers.saturating_sub(in_flight).clamp(callers / 4, most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Tick = Tick(0);

    #[test]
    fn only_a_backlog_is_split_over_the_free_slots() {
        for (waiting, slots, edits) in [
            (1, 4, 1),
            (2_047, 4, 2_047),
            (2_048, 4, 1_024),
            (9_001, 4, 2_251),
            (9_001, 1, 9_001),
            (9_001, 0, 9_001),
        ] {
            assert_eq!(Batching::batch_edits(waiting, slots), edits);
        }
    }

    #[test]
    fn few_callers_never_wait() {
        let mut batching = Batching::default();
        for (waiting, in_flight) in [(1_000, 0), (1, 0), (3, 4), (1, 6), (1, 0)] {
            assert_eq!(batching.hold(NOW, waiting, in_flight), None);
        }
    }

    #[test]
    fn batch_waits_for_other_callers_but_not_past_its_deadline() {
        let mut batching = Batching::default();
        let until = NOW + DELAY_MAX;
        let held = |edits| Some(Hold { edits, until });
        assert_eq!(batching.hold(NOW, 1, 31), held(8));
        assert_eq!(batching.hold(NOW, 16, 0), held(24));
        assert_eq!(batching.hold(NOW, 24, 0), None);
        assert_eq!(batching.hold(NOW, 1, 16), held(16));
        assert_eq!(batching.hold(Tick(until.0 - 1), 2, 0), held(24));
        assert_eq!(batching.hold(until, 2, 0), None);
    }

    #[test]
    fn callers_left_out_of_a_batch_do_not_wait_for_its_commit() {
        for callers in CONCURRENCY_MIN..=CONCURRENCY_MAX {
            let mut batching = Batching::default();
            assert_eq!(batching.hold(NOW, callers - 1, 1), None);
            let sent = batching.hold(NOW, 1, 0).unwrap().edits;
            assert_eq!(batching.hold(NOW, sent, 0), None);
            assert_eq!(batching.hold(NOW, callers - sent, sent), None);
        }
    }

    #[test]
    fn lone_caller_soon_stops_waiting_after_a_burst() {
        let (mut batching, mut now) = (Batching::default(), NOW);
        assert_eq!(batching.hold(now, 10_000, 10_000), None);
        for _ in 0..100 {
            while let Some(hold) = batching.hold(now, 1, 0) {
                now = hold.until;
            }
        }
        assert_eq!(now, NOW.after_ms(4));
    }
}
