//! Latency histograms, and the typical latency of the last few operations.

use crate::wire_struct;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::AddAssign;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};
use hadal_types::Tick;

/// The number of buckets in [`CallTimes`].
pub const CALL_TIME_BUCKETS: usize = 22;

wire_struct! {
    /// A named latency histogram, such as that of one kind of NameNode call.
    pub struct CallTimes {
        /// What was measured, such as the request's name.
        pub name: String,
        /// The total time spent on these calls, in microseconds.
        pub total_us: u64,
        /// The call count in each of the [`CALL_TIME_BUCKETS`] buckets. See [`CallTimes::bound_us`]
        /// for the bounds.
        pub buckets: Vec<u64>,
    }
}

impl CallTimes {
    /// Returns the exclusive upper bound of bucket `index`, in microseconds. Each bucket starts at
    /// the previous bucket's bound. The last bucket is unbounded and counts all slower calls.
    #[must_use]
    pub const fn bound_us(index: usize) -> u64 {
        8 << index
    }

    /// Returns the bucket for a call that took `us` microseconds.
    #[must_use]
    pub fn bucket_of(us: u64) -> usize {
        let doublings = u64::BITS - (us / 8).leading_zeros();
        (doublings as usize).min(CALL_TIME_BUCKETS - 1)
    }

    /// The total number of calls.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

/// How long a DataNode's heartbeats and reports to one NameNode have taken since startup. Each time
/// includes building the request and waiting for the response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReportTimes {
    /// Heartbeats.
    pub heartbeats: Histogram,
    /// Full block reports, each covering one storage.
    pub full: Histogram,
    /// Individual rounds of digest reports.
    pub digest: Histogram,
    /// Incremental block reports.
    pub incremental: Histogram,
}

/// Durations, counted in the same buckets as [`CallTimes`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    /// The sum of all durations, in microseconds.
    pub total_us: u64,
    /// The count in each bucket.
    pub buckets: [u64; CALL_TIME_BUCKETS],
}

impl Histogram {
    /// Records a duration of `us` microseconds.
    pub fn record(&mut self, us: u64) {
        self.total_us = self.total_us.saturating_add(us);
        self.buckets[CallTimes::bucket_of(us)] += 1;
    }

    /// Converts this for the wire.
    #[must_use]
    pub fn named(&self, name: &str) -> CallTimes {
        CallTimes {
            name: name.into(),
            total_us: self.total_us,
            buckets: self.buckets.into(),
        }
    }
}

impl AddAssign for Histogram {
    fn add_assign(&mut self, other: Self) {
        self.total_us = self.total_us.saturating_add(other.total_us);
        for (sum, count) in self.buckets.iter_mut().zip(other.buckets) {
            *sum += count;
        }
    }
}

/// A [`Histogram`] that threads can update without blocking each other.
#[derive(Default, Debug)]
pub struct SharedHistogram {
    total_us: AtomicU64,
    buckets: [AtomicU64; CALL_TIME_BUCKETS],
}

impl SharedHistogram {
    /// Records a duration of `us` microseconds.
    #[inline]
    pub fn record(&self, us: u64) {
        self.total_us.fetch_add(us, Relaxed);
        self.buckets[CallTimes::bucket_of(us)].fetch_add(1, Relaxed);
    }

    /// Returns the counts so far.
    #[must_use]
    pub fn get(&self) -> Histogram {
        Histogram {
            total_us: self.total_us.load(Relaxed),
            buckets: self.buckets.each_ref().map(|it| it.load(Relaxed)),
        }
    }
}

/// A journal whose disk or link typically takes this many microseconds is slow on any hardware.
pub const SLOW_JOURNAL_US: u64 = 50_000;

/// The durations of the last few operations. Their median follows a lasting change within a few
/// operations, however many came before, and ignores a single stall.
#[derive(Clone, Debug, Default)]
pub struct RecentLatency {
    samples: [Option<(Tick, u64)>; 16],
    next: usize,
}

impl RecentLatency {
    /// Older samples say nothing about the present.
    const MAX_AGE_MS: u64 = 60_000;
    const SAMPLES_MIN: usize = 3;

    /// Records an operation that ended at `now`, after `us` microseconds.
    #[inline]
    pub fn record(&mut self, now: Tick, us: u64) {
        self.samples[self.next % 16] = Some((now, us));
        self.next = self.next.wrapping_add(1);
    }

    /// Returns `None` if there were too few operations in the last minute.
    #[must_use]
    pub fn median_us(&self, now: Tick) -> Option<u64> {
        let samples = self.samples.iter().flatten();
        let recent = samples.filter(|(at, _)| now.ms_since(*at) < Self::MAX_AGE_MS);
        let mut recent: Vec<u64> = recent.map(|(_, us)| *us).collect();
        recent.sort_unstable();
        (recent.len() >= Self::SAMPLES_MIN).then(|| recent[recent.len() / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_times_fall_within_their_bucket_bounds() {
        for us in [0, 7, 8, 15, 16, 1000, 8 << 20, u64::MAX] {
            let bucket = CallTimes::bucket_of(us);
            let is_last = bucket == CALL_TIME_BUCKETS - 1;
            assert!(is_last || us < CallTimes::bound_us(bucket), "{us}");
            assert!(bucket == 0 || us >= CallTimes::bound_us(bucket - 1), "{us}");
        }
    }

    #[test]
    fn median_ignores_a_stall_follows_a_lasting_change_and_expires() {
        let (mut recent, now) = (RecentLatency::default(), Tick::from_ms(1));
        let mut after = |count, us| {
            (0..count).for_each(|_| recent.record(now, us));
            recent.median_us(now)
        };
        assert_eq!(after(2, 100), None);
        assert_eq!(after(10_000, 100), Some(100));
        assert_eq!(after(4, 200_000), Some(100));
        assert_eq!(after(4, 200_000), Some(200_000));
        assert_eq!(recent.median_us(now.after_ms(60_000)), None);
    }
}
