//! Collects the measurements of the current event, and the timeline.

use super::disks::Redundancy;
use super::probe::Write;
use super::results::{Figure, Outcome, Sample};
use anyhow::Result;
use hadal_proto::admin::{NamenodeStats, Pauses};
use hadal_types::{Epoch, HaState};
use std::time::Instant;

pub(super) struct Recorder {
    pub(super) started: Instant,
    pub(super) outcome: Outcome,
    pub(super) samples: Vec<Sample>,
    /// The latest statistics from each NameNode, unless it is down.
    pub(super) stats: [Option<NamenodeStats>; 2],
    /// The NameNode that serves the probe, and when it acknowledged its first write.
    pub(super) serving: Option<(usize, Instant)>,
    pub(super) memory: u64,
    epoch: Epoch,
    /// The statistics whose counters are already part of an outcome.
    counters: [NamenodeStats; 2],
}

impl Recorder {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            outcome: Outcome::default(),
            samples: Vec::new(),
            stats: [None, None],
            serving: None,
            memory: 0,
            epoch: Epoch(0),
            counters: Default::default(),
        }
    }

    pub(super) fn active(&self) -> Option<(usize, &NamenodeStats)> {
        let mut known = (0..2).filter_map(|at| Some((at, self.stats[at].as_ref()?)));
        known.find(|(_, it)| it.state == HaState::Active && it.epoch == self.epoch)
    }

    fn sample(&mut self, at: Instant) -> &mut Sample {
        let second = (at - self.started).as_secs() as usize;
        let last = self.samples.last().copied().unwrap_or_default();
        self.samples.resize(
            self.samples.len().max(second + 1),
            Sample {
                wait_ms: 0.0,
                ..last
            },
        );
        &mut self.samples[second]
    }

    pub(super) fn record_operation(&mut self, outcome: Result<()>) {
        self.outcome.operations += 1;
        if let Err(error) = outcome {
            self.outcome.failures += 1;
            if self.outcome.failures == 1 {
                self.outcome.first_failure = format!("{error:#}");
            }
        }
    }

    pub(super) fn record_probe(&mut self, write: Write) {
        let wait_ms = write.wait.as_secs_f64() * 1e3;
        self.outcome.wait_ms = self.outcome.wait_ms.max(wait_ms);
        let sample = self.sample(write.finished);
        sample.wait_ms = sample.wait_ms.max(wait_ms);
        if let Ok(namenode) = write.outcome
            && self.serving.is_none_or(|(serving, _)| serving != namenode)
        {
            self.serving = Some((namenode, write.finished));
        }
        self.record_operation(write.outcome.map(drop));
    }

    pub(super) fn record_redundancy(&mut self, redundancy: &Redundancy) {
        let sample = self.sample(Instant::now());
        (sample.lacking, sample.excess) = (redundancy.lacking, redundancy.excess);
    }

    pub(super) fn record_stats(&mut self, namenode: usize, stats: Option<NamenodeStats>) {
        // Every election raises the epoch, even one that was over before the next poll.
        if let Some(stats) = &stats
            && stats.state == HaState::Active
            && stats.epoch > self.epoch
        {
            if self.epoch > Epoch(0) {
                self.outcome.elections += (stats.epoch.0 - self.epoch.0) as i64;
            }
            self.epoch = stats.epoch;
        }
        self.stats[namenode] = stats;
    }

    /// Adds what a NameNode has counted since the previous call.
    pub(super) fn record_counters(&mut self, namenode: usize, new: NamenodeStats) {
        let old = &self.counters[namenode];
        for (at, count) in new.pauses.buckets.iter().enumerate() {
            if count > old.pauses.buckets.get(at).unwrap_or(&0) {
                // The last bucket has no bound, but no pause is longer than the run.
                let bound = Pauses::BOUNDS_MS
                    .get(at)
                    .map_or(self.started.elapsed().as_millis() as f64, |ms| *ms as f64);
                self.outcome.pause_ms = self.outcome.pause_ms.max(bound);
            }
        }
        self.outcome.reloads += new.namespace_reloads - old.namespace_reloads;
        // A NameNode starts these counts over if it reloads its namespace.
        let growth = |new: u64, old| new.checked_sub(old).unwrap_or(new);
        self.outcome.block_visits += growth(new.block_visits, old.block_visits);
        self.outcome.placement_probes += growth(new.placement_probes, old.placement_probes);
        self.counters[namenode] = new;
    }

    pub(super) fn record_exit(&mut self, namenode: usize) {
        (self.stats[namenode], self.counters[namenode]) = Default::default();
    }

    pub(super) fn record_figure(&mut self, name: &str, value: f64, goal: Option<f64>) {
        self.outcome.figures.push(Figure {
            name: name.into(),
            value,
            goal,
        });
    }
}
