//! Keeps a recent history of failovers, this NameNode's load, and throughput and capacity.

use crate::process::Threads;
use hadal_proto::admin::{CALL_TIME_BUCKETS, CallTimes, NamenodeStats, Promotion, ShardRequests};
use hadal_proto::client::{Kind, Request};
use hadal_proto::usage::{Capacity, Traffic};
use hadal_types::{Epoch, HaState, TxId};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The number of samples to keep for each [`Period`].
const SAMPLES_MAX: usize = 600;
/// The interval between samples for each [`Period`]. These are multiples of the default heartbeat
/// interval, or a steady throughput would zigzag with the number of heartbeats in a sample.
const INTERVALS_MS: [u64; 3] = [6_000, 144_000, 4_320_000];
/// Maximum number of active NameNode changes to keep.
const CHANGES_MAX: usize = 100;

/// Returns whether the named call modifies the namespace. All other calls count as reads.
fn is_write(name: &str) -> bool {
    let mut calls = Request::KINDS.iter();
    calls.any(|(call, kind)| *call == name && matches!(kind, Kind::Mutation { .. }))
}

/// A change of the active NameNode.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Change {
    /// The time of the change, in milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    /// The new active NameNode, or empty if there is none.
    pub(crate) active: String,
    /// The previous active NameNode.
    pub(crate) before: String,
    /// An upper bound on how long there was no active NameNode, or `None` if no gap was observed.
    pub(crate) gap_ms: Option<u64>,
    /// The phases of the failover, once the new active NameNode has reported them.
    pub(crate) phases: Option<Phases>,
}

/// The duration of each failover phase, in milliseconds. See [`Promotion`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Phases {
    pub(crate) epoch: u64,
    pub(crate) lease_ms: Option<u64>,
    pub(crate) claim_ms: u64,
    pub(crate) catch_up_ms: u64,
}

impl From<&Promotion> for Phases {
    fn from(promotion: &Promotion) -> Self {
        Self {
            epoch: promotion.epoch.0,
            lease_ms: promotion.lease_ms,
            claim_ms: promotion.claim_ms,
            catch_up_ms: promotion.catch_up_ms,
        }
    }
}

/// How far back a chart reaches.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Period {
    #[default]
    Hour,
    Day,
    Month,
}

/// The averages over one interval, and the cluster's size at its end.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sample {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    /// The intended length of the interval. A much longer one is a gap in the history.
    pub(crate) interval_ms: u64,
    /// Read calls per second.
    pub(crate) reads: f64,
    pub(crate) writes: f64,
    /// Edits per second that this NameNode wrote while it was active.
    pub(crate) edits: f64,
    /// The median call latency in microseconds, or `None` if there were no calls.
    pub(crate) median_us: Option<f64>,
    /// The 99th percentile of call latency.
    pub(crate) slow_us: Option<f64>,
    /// The fraction of time that the busiest thread was running.
    pub(crate) load: f64,
    /// Bytes per second on all DataNodes together.
    pub(crate) bytes_read: f64,
    pub(crate) bytes_written: f64,
    /// The DataNodes' space in bytes, or `None` if none was live.
    pub(crate) used: Option<u64>,
    pub(crate) remaining: Option<u64>,
    pub(crate) inodes: u64,
    pub(crate) blocks: u64,
}

/// The activity of this NameNode's threads during the last interval.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct ThreadActivity {
    /// The fraction of time that each thread was running, busiest first.
    pub(crate) loads: Vec<(String, f64)>,
    /// The requests per second accepted by each shard.
    pub(crate) requests: Vec<(u16, f64)>,
}

/// A snapshot of the counters, used to compute the next sample.
#[derive(Clone, Default, Debug)]
struct Counters {
    at_ms: u64,
    reads: u64,
    writes: u64,
    edits: u64,
    buckets: [u64; CALL_TIME_BUCKETS],
    threads: Threads,
    requests: Vec<ShardRequests>,
    traffic: Traffic,
    capacity: Option<Capacity>,
    inodes: u64,
    blocks: u64,
}

impl Counters {
    fn new(at_ms: u64, stats: &NamenodeStats, edits: u64, threads: Threads) -> Self {
        let mut counts = Self {
            at_ms,
            threads,
            requests: stats.requests.clone(),
            edits,
            traffic: stats.traffic,
            capacity: stats.capacity,
            inodes: stats.inodes,
            blocks: stats.total_blocks,
            ..Self::default()
        };
        for call in &stats.calls {
            if is_write(&call.name) {
                counts.writes += call.count();
            } else {
                counts.reads += call.count();
            }
            for (sum, delta) in counts.buckets.iter_mut().zip(&call.buckets) {
                *sum += delta;
            }
        }
        counts
    }
}

/// Counts the edits that this NameNode writes. Its txid cannot serve as the count, because it also
/// advances when old edits are replayed after a restart.
#[derive(Default, Debug)]
struct WrittenEdits {
    count: u64,
    /// The position at the last poll, if the NameNode was active then.
    last: Option<(Epoch, TxId)>,
}

impl WrittenEdits {
    fn note(&mut self, stats: &NamenodeStats) {
        let now = (stats.state == HaState::Active).then_some((stats.epoch, stats.last_applied));
        if let Some(((last_epoch, last_txid), (epoch, txid))) = self.last.zip(now)
            && last_epoch == epoch
        {
            self.count += txid.0.saturating_sub(last_txid.0);
        }
        self.last = now;
    }
}

/// The samples for each [`Period`], oldest first.
pub(crate) type SavedSamples = [VecDeque<Sample>; INTERVALS_MS.len()];

/// The samples for one [`Period`].
#[derive(Default, Debug)]
struct Series {
    samples: VecDeque<Sample>,
    last: Option<Counters>,
}

impl Series {
    fn is_due(&self, now_ms: u64, interval_ms: u64) -> bool {
        let last = self.last.as_ref();
        last.is_none_or(|last| now_ms.saturating_sub(last.at_ms) >= interval_ms)
    }

    fn push(&mut self, counts: &Counters, interval_ms: u64) {
        if let Some(last) = self.last.replace(counts.clone()) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples
                .push_back(sample_between(&last, counts, interval_ms));
        }
    }
}

/// The recorded load samples and active NameNode changes.
#[derive(Default, Debug)]
pub(crate) struct History {
    series: [Series; INTERVALS_MS.len()],
    edits: WrittenEdits,
    work: ThreadActivity,
    changes: VecDeque<Change>,
    /// The last known active NameNode and the last time it was seen to be active.
    active: Option<(String, u64)>,
}

impl History {
    /// Records which NameNode is currently active. An empty name means none.
    pub(crate) fn note_active(&mut self, now_ms: u64, active: &str) {
        match &mut self.active {
            Some((known, until)) if known == active => *until = now_ms,
            _ if active.is_empty() => {}
            known => {
                let (before, until) = known.take().unwrap_or((String::new(), now_ms));
                *known = Some((active.to_owned(), now_ms));
                self.push(Change {
                    at_ms: now_ms,
                    active: active.to_owned(),
                    before,
                    gap_ms: Some(now_ms.saturating_sub(until)),
                    phases: None,
                });
            }
        }
    }

    fn push(&mut self, change: Change) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(change);
    }

    /// Records the promotion that made `name` the active NameNode. Does nothing if the promotion is
    /// already recorded.
    pub(crate) fn note_promotion(&mut self, now_ms: u64, name: &str, promotion: &Promotion) {
        let phases = Phases::from(promotion);
        let known = self
            .changes
            .iter()
            .filter_map(|change| change.phases.as_ref());
        if known.map(|known| known.epoch).max() >= Some(phases.epoch) {
            return;
        }
        // Another NameNode may have become active since `name` was queried.
        let Some(last) = self.changes.back_mut().filter(|last| last.active == name) else {
            return;
        };
        if last.phases.is_none() {
            last.phases = Some(phases);
            return;
        }
        // The NameNode lost the active role and regained it, with no other NameNode active in
        // between.
        self.push(Change {
            at_ms: now_ms,
            active: name.to_owned(),
            before: name.to_owned(),
            gap_ms: None,
            phases: Some(phases),
        });
    }

    /// Takes a sample if the previous one is old enough.
    pub(crate) fn note_calls(
        &mut self,
        now_ms: u64,
        stats: &NamenodeStats,
        threads: impl FnOnce() -> Threads,
    ) {
        self.edits.note(stats);
        let finest = &self.series[0];
        if !finest.is_due(now_ms, INTERVALS_MS[0]) {
            return;
        }
        let counts = Counters::new(now_ms, stats, self.edits.count, threads());
        if let Some(last) = &finest.last {
            self.work = work(last, &counts);
        }
        for (series, interval_ms) in self.series.iter_mut().zip(INTERVALS_MS) {
            if series.is_due(now_ms, interval_ms) {
                series.push(&counts, interval_ms);
            }
        }
    }

    pub(crate) fn to_saved(&self) -> SavedSamples {
        self.series.each_ref().map(|it| it.samples.clone())
    }

    /// Puts the samples from before a restart in front of the new ones.
    pub(crate) fn restore(&mut self, saved: SavedSamples) {
        for (series, mut samples) in self.series.iter_mut().zip(saved) {
            samples.append(&mut series.samples);
            series.samples = samples.split_off(samples.len().saturating_sub(SAMPLES_MAX));
        }
    }

    pub(crate) fn changes(&self) -> Vec<Change> {
        self.changes.iter().cloned().collect()
    }

    /// Returns the threads' activity during the last interval.
    pub(crate) fn work(&self) -> ThreadActivity {
        self.work.clone()
    }

    /// Returns the samples taken after `after_ms`. They come from a shorter period if that still
    /// holds the whole history, because its samples are finer.
    pub(crate) fn samples(&self, period: Period, after_ms: u64) -> Vec<Sample> {
        // After a long downtime, restored samples can be older than the period.
        let now_ms = self.series[0].last.as_ref().map_or(0, |it| it.at_ms);
        let length_ms = INTERVALS_MS[period as usize] * SAMPLES_MAX as u64;
        let after_ms = after_ms.max(now_ms.saturating_sub(length_ms));
        let mut shorter = self.series[..period as usize].iter();
        let complete = shorter.find(|it| it.samples.len() < SAMPLES_MAX);
        let samples = complete
            .unwrap_or(&self.series[period as usize])
            .samples
            .iter();
        samples
            .filter(|sample| sample.at_ms > after_ms)
            .cloned()
            .collect()
    }
}

fn seconds(last: &Counters, now: &Counters) -> f64 {
    now.at_ms.saturating_sub(last.at_ms).max(1) as f64 / 1000.0
}

fn work(last: &Counters, now: &Counters) -> ThreadActivity {
    let seconds = seconds(last, now);
    let cpu_time = now.threads.since(&last.threads).into_iter();
    let requests = now.requests.iter().map(|shard| {
        let mut before = last.requests.iter();
        let before = before.find(|before| before.shard == shard.shard);
        let before = before.map_or(0, |before| before.requests);
        let delta = shard.requests.saturating_sub(before) as f64;
        (shard.shard, delta / seconds)
    });
    ThreadActivity {
        loads: cpu_time
            .map(|(thread, cpu_time)| (thread, cpu_time / seconds))
            .collect(),
        requests: requests.collect(),
    }
}

/// Computes the sample for the interval between two snapshots.
fn sample_between(last: &Counters, now: &Counters, interval_ms: u64) -> Sample {
    let seconds = seconds(last, now);
    let delta = |now: u64, last: u64| now.saturating_sub(last);
    let mut buckets = [0; CALL_TIME_BUCKETS];
    for (at, bucket) in buckets.iter_mut().enumerate() {
        *bucket = delta(now.buckets[at], last.buckets[at]);
    }
    Sample {
        at_ms: now.at_ms,
        reads: delta(now.reads, last.reads) as f64 / seconds,
        writes: delta(now.writes, last.writes) as f64 / seconds,
        edits: delta(now.edits, last.edits) as f64 / seconds,
        median_us: quantile(&buckets, 0.5),
        slow_us: quantile(&buckets, 0.99),
        load: work(last, now).loads.first().map_or(0.0, |(_, load)| *load),
        interval_ms,
        bytes_read: delta(now.traffic.read, last.traffic.read) as f64 / seconds,
        bytes_written: delta(now.traffic.written, last.traffic.written) as f64 / seconds,
        used: now.capacity.map(|it| it.used),
        remaining: now.capacity.map(|it| it.remaining),
        inodes: now.inodes,
        blocks: now.blocks,
    }
}

/// Estimates a latency quantile in microseconds by interpolating within a histogram bucket.
/// `fraction` selects the quantile and ranges from 0 to 1.
pub(crate) fn quantile(buckets: &[u64], fraction: f64) -> Option<f64> {
    let count: u64 = buckets.iter().sum();
    let rank = fraction * count as f64;
    let mut below = 0.0;
    for (at, bucket) in buckets.iter().enumerate() {
        let in_bucket = *bucket as f64;
        if in_bucket > 0.0 && below + in_bucket >= rank {
            let from = match at {
                0 => 0.0,
                _ => CallTimes::bound_us(at - 1) as f64,
            };
            let to = CallTimes::bound_us(at) as f64;
            return Some(from + (to - from) * (rank - below) / in_bucket);
        }
        below += in_bucket;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_records_both_namenodes_and_the_gap() {
        let mut history = History::default();
        for (at, active) in [(0, "nn1"), (1_000, "nn1"), (2_000, ""), (2_600, "nn2")] {
            history.note_active(at, active);
        }
        let changes = history.changes();
        let last = changes.last().unwrap();
        assert_eq!((&*last.before, &*last.active), ("nn1", "nn2"));
        assert_eq!((last.at_ms, last.gap_ms), (2_600, Some(1_600)));
        assert_eq!(
            changes.len(),
            2,
            "the first active NameNode should also count as a change"
        );
    }

    /// Guarantee: the UI keeps working when its NameNode dies, and shows which NameNode took over
    /// and how long each phase took.
    #[test]
    fn phases_are_attached_to_the_matching_failover() {
        let promotion = |epoch| Promotion {
            epoch: Epoch(epoch),
            claim_ms: 10 * epoch,
            ..Promotion::default()
        };
        let mut history = History::default();
        history.note_active(0, "nn1");
        history.note_promotion(1, "nn1", &promotion(1));
        history.note_promotion(2, "nn1", &promotion(1));
        history.note_active(1_000, "nn2");
        // A late response.
        history.note_promotion(1_001, "nn1", &promotion(1));
        history.note_promotion(1_002, "nn2", &promotion(2));
        history.note_promotion(5_000, "nn2", &promotion(3));
        let seen = history.changes().into_iter().map(|change| {
            let phases = change.phases.expect("every change has phases");
            (change.at_ms, change.before, change.active, phases.claim_ms)
        });
        let expected = [
            (0, "", "nn1", 10),
            (1_000, "nn1", "nn2", 20),
            (5_000, "nn2", "nn2", 30),
        ];
        let expected = expected
            .map(|(at, before, active, claim)| (at, before.to_owned(), active.to_owned(), claim));
        assert_eq!(seen.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn request_rates_are_tracked_per_shard() {
        let requests = |first, second| NamenodeStats {
            requests: [(0, first), (1, second)]
                .map(|(shard, requests)| ShardRequests { shard, requests })
                .to_vec(),
            ..NamenodeStats::default()
        };
        let mut history = History::default();
        history.note_calls(0, &requests(5, 0), Threads::default);
        history.note_calls(10_000, &requests(5, 300), Threads::default);
        assert_eq!(history.work().requests, [(0, 0.0), (1, 30.0)]);
    }

    fn stats(name: &str, count: u64) -> NamenodeStats {
        let mut buckets = vec![0; CALL_TIME_BUCKETS];
        buckets[2] = count;
        NamenodeStats {
            calls: vec![CallTimes {
                name: name.into(),
                total_us: 0,
                buckets,
            }],
            ..NamenodeStats::default()
        }
    }

    #[test]
    fn samples_are_rates_between_two_counts() {
        let mut history = History::default();
        history.note_calls(0, &stats("Create", 10), Threads::default);
        history.note_calls(100, &stats("Create", 20), Threads::default);
        history.note_calls(10_000, &stats("Create", 110), Threads::default);
        let samples = history.samples(Period::Hour, 0);
        let [sample] = &samples[..] else {
            panic!("{samples:?}");
        };
        assert_eq!((sample.reads, sample.writes), (0.0, 10.0));
        let median = sample.median_us.unwrap();
        assert!((16.0..=32.0).contains(&median), "{median}");
        assert!(history.samples(Period::Hour, 10_000).is_empty());
    }

    #[test]
    fn replayed_edits_are_not_counted() {
        let polls = [
            (HaState::Standby, 0, 0),
            (HaState::Standby, 0, 9_000),
            (HaState::Active, 2, 10_000),
            (HaState::Active, 2, 10_050),
            // Another NameNode was active between two polls.
            (HaState::Active, 4, 20_000),
        ];
        let mut history = History::default();
        for (at, (state, epoch, txid)) in (0..).zip(polls) {
            let stats = NamenodeStats {
                state,
                epoch: Epoch(epoch),
                last_applied: TxId(txid),
                ..NamenodeStats::default()
            };
            history.note_calls(at * 10_000, &stats, Threads::default);
        }
        let samples = history.samples(Period::Hour, 0);
        let rates: Vec<f64> = samples.iter().map(|it| it.edits).collect();
        assert_eq!(rates, [0.0, 0.0, 5.0, 0.0]);
    }

    #[test]
    fn each_period_reaches_back_with_a_bounded_number_of_samples() {
        let (mut history, mut stats) = (History::default(), NamenodeStats::default());
        for seconds in (0..=48 * 3_600).step_by(6) {
            stats.traffic.written = 100 * seconds;
            history.note_calls(seconds * 1_000, &stats, Threads::default);
            if seconds == 60 {
                assert_eq!(history.samples(Period::Month, 0).len(), 10);
            }
        }
        for (period, hours) in [(Period::Hour, 1), (Period::Day, 24), (Period::Month, 48)] {
            let samples = history.samples(period, 0);
            assert_eq!(
                samples.len() as u64 * samples[0].interval_ms,
                hours * 3_600_000
            );
            assert!(samples.iter().all(|it| it.bytes_written == 100.0));
        }

        // Restart after 12 hours of downtime.
        let saved = serde_json::to_vec(&history.to_saved()).unwrap();
        let mut history = History::default();
        history.note_calls(60 * 3_600_000, &stats, Threads::default);
        history.restore(serde_json::from_slice(&saved).unwrap());
        let periods = [Period::Hour, Period::Day, Period::Month];
        assert_eq!(periods.map(|it| history.samples(it, 0).len()), [0, 300, 40]);
    }

    #[test]
    fn empty_histogram_has_no_quantile() {
        assert_eq!(quantile(&[0; CALL_TIME_BUCKETS], 0.5), None);
    }
}
