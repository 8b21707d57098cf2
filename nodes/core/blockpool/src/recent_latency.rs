//! The median of the latest few durations. Unlike a mean, it ignores a single stall, and follows a
//! lasting change after a few samples, which is all that an avoided disk gets.

use core::time::Duration;
use hadal_proto::datanode::SLOW_FLOOR_US;
use hadal_types::Tick;

const WINDOW_SAMPLES: usize = 6;
/// The minimum number of samples needed to report a latency.
const COUNT_MIN: usize = 4;
/// A disk needs no more samples if all that it has are at least this long.
const OBVIOUS_US: u32 = 1_000_000;
/// The samples are discarded after this long without a new one.
const EXPIRY_MS: u64 = 600_000;

/// The typical recent latency of a disk or link.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentLatency {
    /// Newest first.
    samples_us: [u32; WINDOW_SAMPLES],
    count: usize,
    last: Tick,
}

impl RecentLatency {
    /// Adds a sample measured at `now`.
    pub fn add(&mut self, now: Tick, duration: Duration) {
        if now.ms_since(self.last) >= EXPIRY_MS {
            self.count = 0;
        }
        self.samples_us.rotate_right(1);
        self.samples_us[0] = u32::try_from(duration.as_micros()).unwrap_or(u32::MAX);
        self.count = (self.count + 1).min(WINDOW_SAMPLES);
        self.last = now;
    }

    /// Returns the median in microseconds (at least 1), or `None` if there are too few recent
    /// samples.
    #[must_use]
    pub fn get(&self, now: Tick) -> Option<u32> {
        let is_known = self.count >= COUNT_MIN && now.ms_since(self.last) < EXPIRY_MS;
        let mut sorted = self.samples_us;
        sorted[..self.count].sort_unstable();
        is_known.then(|| sorted[(self.count - 1) / 2].max(1))
    }

    /// Like [`Self::get`], but needs only one sample if all are very long. A disk is measured only
    /// by the writes that it delays, and there may be few of them.
    #[must_use]
    pub fn get_for_disk(&self, now: Tick) -> Option<u32> {
        self.get(now).or_else(|| {
            let best_us = self.samples_us[..self.count].iter().copied().min();
            best_us.filter(|us| *us >= OBVIOUS_US && now.ms_since(self.last) < EXPIRY_MS)
        })
    }

    /// Returns whether this latency is high, and not known to be comparable to `other`.
    #[must_use]
    pub fn is_much_worse(&self, now: Tick, other: &Self) -> bool {
        let limit_us = other.get(now).map_or(0, |us| us.saturating_mul(2));
        self.get(now) > Some(limit_us.max(SLOW_FLOOR_US))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn very_slow_disk_is_known_from_its_first_sample_until_a_fast_one() {
        let (mut latency, now) = (RecentLatency::default(), Tick::from_ms(EXPIRY_MS));
        assert_eq!(latency.get_for_disk(now), None);
        latency.add(now, Duration::from_secs(2));
        assert_eq!(latency.get_for_disk(now), Some(2_000_000));
        assert_eq!(latency.get_for_disk(now.after_ms(EXPIRY_MS)), None);
        latency.add(now, Duration::from_millis(5));
        assert_eq!(latency.get_for_disk(now), None);
    }

    #[test]
    fn latency_ignores_stalls_and_follows_lasting_changes() {
        let (mut latency, now) = (RecentLatency::default(), Tick::from_ms(EXPIRY_MS));
        let mut add = |count: usize, ms: u64| {
            (0..count).for_each(|_| latency.add(now, Duration::from_millis(ms)));
            latency.get(now)
        };
        assert_eq!(add(COUNT_MIN - 1, 10), None, "too few samples");
        assert_eq!(add(2, 900), Some(10_000));
        assert_eq!(add(2, 900), Some(900_000));
        assert_eq!(add(3, 2), Some(2_000));
        let later = now.after_ms(EXPIRY_MS);
        assert_eq!(latency.get(later), None, "the samples have expired");
        latency.add(later, Duration::from_secs(9));
        assert_eq!(latency.get(later), None, "the window starts over");
    }
}
