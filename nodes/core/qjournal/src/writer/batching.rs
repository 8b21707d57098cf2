//! Decides when waiting edits leave as a batch (group commit).
//!
//! A batch costs a wakeup and a durable write on every JournalNode, however few edits it holds. So when
//! many callers write at once, a batch waits briefly for half of them. The other half is then in
//! flight, which keeps the journal busy. A few callers never wait.

use hadal_types::Tick;

/// The longest that edits wait for others.
const DELAY_MS: u64 = 1;
/// With fewer concurrent edits than this, waiting would cost more than it saves.
const CONCURRENCY_MIN: usize = 8;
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
        let until = self.deadline.take().unwrap_or(now.after_ms(DELAY_MS));
        let edits = self.concurrency / 2;
        if self.concurrency < CONCURRENCY_MIN || waiting >= edits {
            return None;
        }
        if now >= until {
            // Halfway to the estimate with which this batch would have been full.
            self.concurrency = edits + waiting;
            return None;
        }
        self.deadline = Some(until);
        Some(Hold { edits, until })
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
    fn batch_waits_for_half_of_the_callers_but_not_past_its_deadline() {
        let mut batching = Batching::default();
        let until = NOW.after_ms(DELAY_MS);
        let held = Some(Hold { edits: 16, until });
        assert_eq!(batching.hold(NOW, 1, 31), held);
        assert_eq!(batching.hold(NOW, 16, 0), None);
        assert_eq!(batching.hold(NOW, 1, 16), held);
        assert_eq!(batching.hold(Tick(until.0 - 1), 2, 0), held);
        assert_eq!(batching.hold(until, 2, 0), None);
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
        assert_eq!(now, NOW.after_ms(4 * DELAY_MS));
    }
}
