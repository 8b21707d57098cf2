//! Client latency histograms for each kind of call.

use hadal_proto::admin::{self, CALL_TIME_BUCKETS};
use hadal_proto::client::Request;
use hadal_types::Tick;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default, Debug)]
struct Times {
    total_us: AtomicU64,
    buckets: [AtomicU64; CALL_TIME_BUCKETS],
}

/// The latencies of all calls answered since startup, indexed by request tag. Threads can record
/// calls without blocking each other.
#[derive(Debug)]
pub(crate) struct CallTimes(Vec<Times>);

impl Default for CallTimes {
    fn default() -> Self {
        Self((0..=u8::MAX).map(|_| Times::default()).collect())
    }
}

impl CallTimes {
    /// Records a call with the given wire tag.
    pub(crate) fn answered(&self, tag: u8, started: Tick, now: Tick) {
        let us = now.0.saturating_sub(started.0) / 1_000;
        let times = &self.0[usize::from(tag)];
        times.total_us.fetch_add(us, Ordering::Relaxed);
        times.buckets[admin::CallTimes::bucket_of(us)].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the histograms for the kinds of calls that have occurred.
    pub(crate) fn report(&self) -> Vec<admin::CallTimes> {
        let named = Request::VARIANTS.iter().map(|(tag, name)| {
            let times = &self.0[usize::from(*tag)];
            let buckets = times.buckets.iter();
            admin::CallTimes {
                name: (*name).to_owned(),
                total_us: times.total_us.load(Ordering::Relaxed),
                buckets: buckets.map(|it| it.load(Ordering::Relaxed)).collect(),
            }
        });
        named.filter(|times| times.count() > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_omits_calls_that_never_occurred() {
        let times = CallTimes::default();
        let (tag, started) = (Request::Msync.tag(), Tick::from_ms(5));
        times.answered(tag, started, Tick::from_ms(6));
        times.answered(tag, started, Tick::from_ms(7));
        let report = times.report();
        let [msync] = &report[..] else {
            panic!("{report:?}");
        };
        assert_eq!((&*msync.name, msync.count()), ("Msync", 2));
        assert_eq!(msync.total_us, 3_000);
    }
}
