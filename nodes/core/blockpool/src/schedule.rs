//! Schedules heartbeats and block reports.

use hadal_types::Tick;

/// The shortest gap between heartbeats that ask for more work.
const EAGER_GAP_MS: u64 = 10;
/// The gap between heartbeats that look for a new active NameNode, in early gaps. The NameNode
/// sizes the early gap for a tenth of the DataNodes, but all of them may look at once.
const FAILOVER_GAPS: u64 = 10;

/// The schedule for one actor. The caller supplies the `random` arguments, which must be uniformly
/// distributed 64-bit values.
#[derive(Clone, Debug)]
pub struct ReportSchedule {
    heartbeat_interval_ms: u64,
    report_interval_ms: u64,
    next_heartbeat: Tick,
    /// The delay before the next heartbeat. It is shorter than the interval while work is expected.
    heartbeat_gap_ms: u64,
    /// The first gap once work is expected.
    early_gap_ms: u64,
    next_report: Tick,
    /// Whether to randomize the gap between the next report and the one after it. This spreads out
    /// the reports of DataNodes that started together.
    randomize_next: bool,
}

impl ReportSchedule {
    /// Creates an idle schedule. Nothing is scheduled until [`ReportSchedule::start`] is called.
    #[must_use]
    pub fn new(heartbeat_interval_ms: u64, report_interval_ms: u64) -> Self {
        assert!(
            heartbeat_interval_ms > 0 && report_interval_ms > 0,
            "intervals are positive"
        );
        Self {
            heartbeat_interval_ms,
            report_interval_ms,
            next_heartbeat: Tick::NEVER,
            heartbeat_gap_ms: heartbeat_interval_ms,
            early_gap_ms: EAGER_GAP_MS,
            next_report: Tick::NEVER,
            randomize_next: true,
        }
    }

    /// Starts the schedule after registration. The first heartbeat is sent immediately. The first
    /// report is sent at a random time in `[now, now + delay)`, or with the next heartbeat if the
    /// delay is 0.
    pub fn start(&mut self, now: Tick, initial_delay_ms: u64, random: u64) {
        self.next_heartbeat = now;
        self.schedule_report(now, initial_delay_ms, random);
    }

    /// Schedules the next report at a random time in `[now, now + delay)`. The report after that is
    /// also scheduled at a random time.
    pub fn schedule_report(&mut self, now: Tick, delay_ms: u64, random: u64) {
        let wait = if delay_ms == 0 { 0 } else { random % delay_ms };
        self.next_report = now.after_ms(wait);
        self.randomize_next = true;
    }

    /// Schedules a heartbeat as soon as possible.
    pub fn heartbeat_now(&mut self, now: Tick) {
        self.next_heartbeat = self.next_heartbeat.min(now);
    }

    /// Sends the next heartbeats early, with gaps that double until they reach the interval again.
    /// One early heartbeat would not be enough, because it can overtake the report that prompts the
    /// NameNode to schedule more work.
    pub fn expect_work(&mut self, now: Tick) {
        self.heartbeat_gap_ms = self.early_gap_ms;
        self.next_heartbeat = self.next_heartbeat.min(now.after_ms(self.early_gap_ms));
    }

    /// Sends the next heartbeat early, because its response may show a new active NameNode.
    pub fn expect_failover(&mut self, now: Tick) {
        let due = now.after_ms(self.early_gap_ms.saturating_mul(FAILOVER_GAPS));
        self.next_heartbeat = self.next_heartbeat.min(due);
    }

    /// Keeps early heartbeats at least `gap_ms` apart. Regular heartbeats are never delayed.
    pub fn set_early_gap(&mut self, gap_ms: u64) {
        self.early_gap_ms = gap_ms.min(self.heartbeat_interval_ms).max(EAGER_GAP_MS);
    }

    /// When the next heartbeat is due.
    #[must_use]
    pub fn next_heartbeat(&self) -> Tick {
        self.next_heartbeat
    }

    /// When the next full report is due.
    #[must_use]
    pub fn next_report(&self) -> Tick {
        self.next_report
    }

    /// Returns whether it is time to send a heartbeat.
    #[must_use]
    pub fn heartbeat_due(&self, now: Tick) -> bool {
        now >= self.next_heartbeat
    }

    /// Returns whether it is time to send a full report.
    #[must_use]
    pub fn report_due(&self, now: Tick) -> bool {
        now >= self.next_report
    }

    /// Records that a heartbeat was sent. The interval restarts from `now`, so a late heartbeat is
    /// not followed by a burst.
    pub fn handle_heartbeat_sent(&mut self, now: Tick) {
        let doubled = self.heartbeat_gap_ms.saturating_mul(2);
        self.heartbeat_gap_ms = doubled.min(self.heartbeat_interval_ms);
        self.next_heartbeat = now.after_ms(self.heartbeat_gap_ms);
    }

    /// Records that every storage has been reported. After the first report, the second is
    /// scheduled at a random time within one interval. Later reports follow at fixed intervals from
    /// that time. A late report does not shift the schedule, so DataNodes stay spread across the
    /// interval.
    pub fn handle_report_sent(&mut self, now: Tick, random: u64) {
        if self.randomize_next {
            self.next_report = now.after_ms(random % self.report_interval_ms);
            self.randomize_next = false;
            return;
        }
        let late_ms = now.ms_since(self.next_report);
        let intervals = late_ms / self.report_interval_ms + 1;
        self.next_report = self
            .next_report
            .after_ms(intervals.saturating_mul(self.report_interval_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn clock(hours: u64, minutes: u64, seconds: u64) -> Tick {
        Tick::from_ms(hours * HOUR + minutes * 60_000 + seconds * 1000)
    }

    #[test]
    fn late_reports_do_not_shift_the_schedule() {
        let mut schedule = ReportSchedule::new(3000, HOUR);
        schedule.start(clock(7, 0, 0), 0, 0);
        schedule.handle_report_sent(clock(7, 20, 14), HOUR - 1);
        schedule.next_report = clock(9, 20, 14);
        schedule.handle_report_sent(clock(9, 20, 18), 5);
        assert_eq!(schedule.next_report(), clock(10, 20, 14));
        schedule.handle_report_sent(clock(11, 35, 43), 5);
        assert_eq!(schedule.next_report(), clock(12, 20, 14));
    }

    #[test]
    fn first_two_report_times_are_randomized() {
        for random in [0, 1, 999, u64::MAX, u64::MAX / 3] {
            for now in [Tick(0), Tick::from_ms(1 << 40)] {
                let mut schedule = ReportSchedule::new(3000, HOUR);
                schedule.start(now, 1000, random);
                assert!(
                    schedule.next_report() >= now && schedule.next_report() < now.after_ms(1000)
                );
                schedule.start(now, 0, random);
                assert!(schedule.report_due(now), "a delay of 0 means immediately");
                schedule.handle_report_sent(now, random);
                assert!(
                    schedule.next_report() >= now && schedule.next_report() < now.after_ms(HOUR)
                );
                let second = schedule.next_report();
                schedule.handle_report_sent(second, random);
                assert_eq!(schedule.next_report(), second.after_ms(HOUR));
            }
        }
    }

    #[test]
    fn extreme_times_do_not_overflow() {
        let mut schedule = ReportSchedule::new(3000, HOUR);
        for now in [Tick(0), Tick(u64::MAX - 1), Tick::NEVER] {
            schedule.start(now, u64::MAX, u64::MAX - 1);
            schedule.handle_heartbeat_sent(now);
            schedule.handle_report_sent(now, u64::MAX);
            schedule.handle_report_sent(now, u64::MAX);
        }
    }

    #[test]
    fn search_for_a_new_active_is_slower_in_a_large_cluster() {
        for (early_gap_ms, next_ms) in [(0, 100), (250, 2_500), (1_000, 3_000)] {
            let mut schedule = ReportSchedule::new(3000, HOUR);
            schedule.set_early_gap(early_gap_ms);
            schedule.handle_heartbeat_sent(Tick(0));
            schedule.expect_failover(Tick(0));
            schedule.expect_failover(Tick::from_ms(50));
            assert_eq!(schedule.next_heartbeat().as_ms(), next_ms);
            schedule.handle_heartbeat_sent(Tick::from_ms(next_ms));
            assert_eq!(schedule.next_heartbeat().as_ms(), next_ms + 3000);
        }
    }

    #[test]
    fn early_heartbeats_back_off_to_the_interval() {
        let mut schedule = ReportSchedule::new(300, HOUR);
        schedule.start(Tick(0), 0, 0);
        schedule.handle_heartbeat_sent(Tick(0));
        schedule.expect_work(Tick(0));
        let times: [u64; 7] = core::array::from_fn(|_| {
            let now = schedule.next_heartbeat();
            schedule.handle_heartbeat_sent(now);
            now.as_ms()
        });
        assert_eq!(times, [10, 30, 70, 150, 310, 610, 910]);
        for (gap_ms, next_ms) in [(u64::MAX, 1_210), (100, 1_010), (0, 920)] {
            schedule.set_early_gap(gap_ms);
            schedule.expect_work(Tick::from_ms(910));
            assert_eq!(schedule.next_heartbeat().as_ms(), next_ms);
        }
    }

    #[test]
    fn a_late_heartbeat_is_not_followed_by_a_burst() {
        let mut schedule = ReportSchedule::new(3000, HOUR);
        schedule.start(Tick(0), 0, 0);
        schedule.handle_heartbeat_sent(Tick::from_ms(30_000));
        assert!(!schedule.heartbeat_due(Tick::from_ms(32_999)));
        assert!(schedule.heartbeat_due(Tick::from_ms(33_000)));
    }
}
