//! Client latency histograms for each kind of call, and for the phases of all calls.

use hadal_proto::activity::Timing;
use hadal_proto::admin;
use hadal_proto::client::Request;
use hadal_proto::latency::{Histogram, RecentLatency, SharedHistogram};
use hadal_types::Tick;

const SLICE_MS: u64 = 250;

/// The latencies of all calls answered since startup. Threads can record calls without blocking
/// each other.
#[derive(Debug)]
pub(crate) struct CallTimes {
    /// From arrival to response, indexed by request tag.
    by_tag: Vec<SharedHistogram>,
    /// From the end of the evaluation to the response, which waits for the journal.
    pub(crate) commit: SharedHistogram,
}

impl Default for CallTimes {
    fn default() -> Self {
        Self {
            by_tag: (0..=u8::MAX).map(|_| SharedHistogram::default()).collect(),
            commit: SharedHistogram::default(),
        }
    }
}

impl CallTimes {
    /// Records a call with the given wire tag.
    pub(crate) fn answered(&self, tag: u8, arrived: Tick, evaluated: Tick, now: Tick) {
        self.by_tag[usize::from(tag)].record(now.us_since(arrived));
        self.commit.record(now.us_since(evaluated));
    }

    /// Returns the histograms for the kinds of calls that have occurred.
    pub(crate) fn report(&self) -> Vec<admin::CallTimes> {
        let named = Request::VARIANTS.iter();
        let named = named.map(|(tag, name)| self.by_tag[usize::from(*tag)].get().named(name));
        named.filter(|times| times.count() > 0).collect()
    }
}

/// The phases of calls that end on the namespace thread.
#[derive(Default)]
pub(crate) struct EvaluationTimes {
    pub(crate) queue: Histogram,
    /// The mean wait in each recent slice of time. Single calls would not do, because under load
    /// the last few all come from the same moment of one burst.
    pub(crate) recent_queue: RecentLatency,
    /// When the current slice ends, and its waits so far.
    slice: (Tick, Timing),
    pub(crate) evaluation: Histogram,
}

impl EvaluationTimes {
    pub(crate) fn record(&mut self, arrived: Tick, started: Tick, done: Tick) {
        let queue_us = started.us_since(arrived);
        self.queue.record(queue_us);
        let (end, waits) = &mut self.slice;
        if started >= *end {
            if let Some(mean_us) = waits.total_us.checked_div(waits.count) {
                self.recent_queue.record(*end, mean_us);
            }
            (*end, *waits) = (started.after_ms(SLICE_MS), Timing::default());
        }
        waits.count += 1;
        waits.total_us += queue_us;
        self.evaluation.record(done.us_since(started));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_omits_calls_that_never_occurred() {
        let times = CallTimes::default();
        let (tag, started) = (Request::Msync.tag(), Tick::from_ms(5));
        times.answered(tag, started, started, Tick::from_ms(6));
        times.answered(tag, started, Tick::from_ms(6), Tick::from_ms(7));
        let report = times.report();
        let [msync] = &report[..] else {
            panic!("{report:?}");
        };
        assert_eq!((&*msync.name, msync.count()), ("Msync", 2));
        assert_eq!(
            (msync.total_us, times.commit.get().total_us),
            (3_000, 2_000)
        );
    }

    #[test]
    fn quick_calls_at_the_end_of_each_burst_do_not_hide_the_queue() {
        let mut times = EvaluationTimes::default();
        for burst in 1..=50 {
            let now = Tick::from_ms(100 * burst);
            for waited_ms in [[80; 20], [0; 20]].concat() {
                times.record(Tick::from_ms(now.as_ms() - waited_ms), now, now);
            }
        }
        assert_eq!(
            times.recent_queue.median_us(Tick::from_ms(5_000)),
            Some(40_000)
        );
    }
}
