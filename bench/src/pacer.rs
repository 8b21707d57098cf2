//! Limits the rate of a load, and measures for how long the limit held it back.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A load may catch up on this much unused time, because timers fire a millisecond or two late.
const CATCH_UP: Duration = Duration::from_millis(10);

/// A rate limit that all callers of one load share. The default has no limit.
#[derive(Clone, Default)]
pub(crate) struct Pacer(Option<Arc<Mutex<Schedule>>>);

impl Pacer {
    /// Allows `per_second` units of work.
    pub(crate) fn new(per_second: Option<u64>) -> Self {
        Self(per_second.map(|rate| Arc::new(Mutex::new(Schedule::new(rate)))))
    }

    /// Waits until `units` more units are within the limit.
    pub(crate) async fn admit(&self, units: usize) {
        let Some(schedule) = &self.0 else { return };
        let lock = || schedule.lock().expect("a schedule does not panic");
        let now = Instant::now();
        let due = lock().reserve(units, now);
        if due > now {
            tokio::time::sleep_until(due.into()).await;
            lock().record_wait(now, Instant::now());
        }
    }

    /// Returns the time during which at least one caller was waiting.
    pub(crate) fn waited(&self) -> Duration {
        let waited = |it: &Arc<Mutex<Schedule>>| Some(it.lock().ok()?.waited);
        self.0.as_ref().and_then(waited).unwrap_or_default()
    }
}

struct Schedule {
    per_second: f64,
    /// When the latest reservation is due.
    due: Option<Instant>,
    waited: Duration,
    last_wakeup: Option<Instant>,
}

impl Schedule {
    fn new(per_second: u64) -> Self {
        assert!(per_second > 0, "a limit of 0 would admit nothing");
        Self {
            per_second: per_second as f64,
            due: None,
            waited: Duration::ZERO,
            last_wakeup: None,
        }
    }

    /// Work waits for its own share of time first, so that even a short run stays below the limit.
    fn reserve(&mut self, units: usize, now: Instant) -> Instant {
        let start = self.due.map_or(now, |due| due.max(now - CATCH_UP));
        let due = start + Duration::from_secs_f64(units as f64 / self.per_second);
        *self.due.insert(due)
    }

    fn record_wait(&mut self, from: Instant, until: Instant) {
        self.waited += until - self.last_wakeup.map_or(from, |last| last.max(from));
        self.last_wakeup = Some(until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_spaced_out_and_a_stall_earns_no_burst() {
        let (start, mut schedule) = (Instant::now(), Schedule::new(100));
        let mut reserve = |units, ms| {
            let due = schedule.reserve(units, start + Duration::from_millis(ms));
            (due - start).as_millis()
        };
        assert_eq!(
            [reserve(1, 0), reserve(1, 0), reserve(50, 0)],
            [10, 20, 520]
        );
        assert_eq!(reserve(1, 525), 530, "a late timer costs nothing");
        assert_eq!([reserve(1, 9000), reserve(1, 9000)], [9000, 9010]);
    }

    #[test]
    fn overlapping_waits_count_once() {
        let (start, mut schedule) = (Instant::now(), Schedule::new(1));
        let at = |ms| start + Duration::from_millis(ms);
        for (from, until) in [(0, 10), (0, 20), (5, 30), (100, 105)] {
            schedule.record_wait(at(from), at(until));
        }
        assert_eq!(schedule.waited, Duration::from_millis(35));
    }
}
