//! Keeps a recent history of failovers and of this NameNode's load.

use crate::process::Threads;
use hadal_proto::admin::{CALL_TIME_BUCKETS, CallTimes, NamenodeStats, Promotion, ShardRequests};
use hadal_proto::client::{Kind, Request};
use serde::Serialize;
use std::collections::VecDeque;

/// The interval between samples.
pub(crate) const SAMPLE_MS: u64 = 5_000;
/// The number of samples to keep, which covers one hour.
const SAMPLES_MAX: usize = 720;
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

/// A NameNode's load over a few seconds.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sample {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub(crate) at_ms: u64,
    /// Read calls per second.
    pub(crate) reads: f64,
    pub(crate) writes: f64,
    /// Edits per second.
    pub(crate) edits: f64,
    /// The median call latency in microseconds, or `None` if there were no calls.
    pub(crate) median_us: Option<f64>,
    /// The 99th percentile of call latency.
    pub(crate) slow_us: Option<f64>,
    /// The fraction of time that the busiest thread was running.
    pub(crate) load: f64,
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
}

impl Counters {
    fn new(at_ms: u64, stats: &NamenodeStats, threads: Threads) -> Self {
        let mut counts = Self {
            at_ms,
            threads,
            requests: stats.requests.clone(),
            edits: stats.last_applied.0,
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

/// The recorded load samples and active NameNode changes.
#[derive(Default, Debug)]
pub(crate) struct History {
    samples: VecDeque<Sample>,
    last: Option<Counters>,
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
        let since = self.last.as_ref().map(|last| last.at_ms);
        if since.is_some_and(|since| now_ms.saturating_sub(since) < SAMPLE_MS) {
            return;
        }
        let counts = Counters::new(now_ms, stats, threads());
        if let Some(last) = self.last.replace(counts.clone()) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.work = work(&last, &counts);
            let mut sample = sample_between(&last, &counts);
            sample.load = self.work.loads.first().map_or(0.0, |(_, load)| *load);
            self.samples.push_back(sample);
        }
    }

    pub(crate) fn changes(&self) -> Vec<Change> {
        self.changes.iter().cloned().collect()
    }

    /// Returns the threads' activity during the last interval.
    pub(crate) fn work(&self) -> ThreadActivity {
        self.work.clone()
    }

    /// Returns the samples taken after `after_ms`.
    pub(crate) fn samples(&self, after_ms: u64) -> Vec<Sample> {
        let samples = self.samples.iter();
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

/// Computes the sample for the interval between two snapshots. The caller fills in the `load`
/// field.
fn sample_between(last: &Counters, now: &Counters) -> Sample {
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
        load: 0.0,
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
    use hadal_types::Epoch;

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
        let samples = history.samples(0);
        let [sample] = &samples[..] else {
            panic!("{samples:?}");
        };
        assert_eq!((sample.reads, sample.writes), (0.0, 10.0));
        let median = sample.median_us.unwrap();
        assert!((16.0..=32.0).contains(&median), "{median}");
        assert!(history.samples(10_000).is_empty());
    }

    #[test]
    fn empty_histogram_has_no_quantile() {
        assert_eq!(quantile(&[0; CALL_TIME_BUCKETS], 0.5), None);
    }
}
