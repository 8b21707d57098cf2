//! A moving average of recently measured durations.

use core::time::Duration;
use hadal_types::Tick;

/// The approximate number of samples that the average covers. Older samples carry progressively
/// less weight.
const WINDOW_SAMPLES: u64 = 64;
/// The minimum number of samples needed to report a mean.
const COUNT_MIN: u64 = 8;
/// The mean is discarded after this long without a sample.
const EXPIRY_MS: u64 = 600_000;

/// A moving average of recent durations.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecentMean {
    mean_us: u64,
    count: u64,
    last: Tick,
}

impl RecentMean {
    /// Adds a sample measured at `now`.
    pub fn add(&mut self, now: Tick, duration: Duration) {
        if now.ms_since(self.last) >= EXPIRY_MS {
            *self = Self::default();
        }
        let us = u64::from(u32::try_from(duration.as_micros()).unwrap_or(u32::MAX));
        self.count = (self.count + 1).min(WINDOW_SAMPLES);
        self.mean_us = (self.mean_us * (self.count - 1) + us) / self.count;
        self.last = now;
    }

    /// Returns the mean in microseconds (at least 1), or `None` if there are too few recent
    /// samples.
    #[must_use]
    pub fn get(&self, now: Tick) -> Option<u32> {
        let is_known = self.count >= COUNT_MIN && now.ms_since(self.last) < EXPIRY_MS;
        is_known.then(|| u32::try_from(self.mean_us).unwrap_or(u32::MAX).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mean_tracks_recent_samples() {
        let (mut mean, now) = (RecentMean::default(), Tick::from_ms(EXPIRY_MS));
        let add = |mean: &mut RecentMean, count: u64, ms: u64| {
            (0..count).for_each(|_| mean.add(now, Duration::from_millis(ms)));
        };
        add(&mut mean, COUNT_MIN - 1, 10);
        assert_eq!(mean.get(now), None, "too few samples");
        add(&mut mean, 1, 18);
        assert_eq!(mean.get(now), Some(11_000));
        add(&mut mean, 20 * WINDOW_SAMPLES, 2);
        assert!(mean.get(now).is_some_and(|us| us.abs_diff(2_000) < 100));
        let later = now.after_ms(EXPIRY_MS);
        assert_eq!(mean.get(later), None, "the samples have expired");
        mean.add(later, Duration::from_secs(9));
        assert_eq!(mean.get(later), None, "the average starts over");
    }
}
