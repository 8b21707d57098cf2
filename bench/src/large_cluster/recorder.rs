//! Collects the measurements of the current event, and the timeline.

use super::disks::Redundancy;
use super::probe::Write;
use super::results::{Figure, Outcome, Sample};
use anyhow::{Context, Result};
use hadal_proto::admin::NamenodeStats;
use hadal_types::{Epoch, HaState};
use std::time::Instant;

const PAUSES: &str = "hadal_namenode_pause_cpu_seconds_bucket{le=\"";

/// A NameNode's counters, from `/metrics`.
#[derive(Clone, Default)]
struct Counters {
    /// Each bucket's upper bound in seconds, and the number of pauses that were longer.
    pauses: Vec<(f64, u64)>,
    block_visits: u64,
    placement_probes: u64,
}

impl Counters {
    fn parse(metrics: &str) -> Option<Self> {
        let values =
            |name: &'static str| metrics.lines().filter_map(move |it| it.strip_prefix(name));
        let counter = |name| Some(values(name).next()?.parse::<f64>().ok()? as u64);
        let bucket = |line: &str| {
            let (bound, count) = line.split_once("\"} ")?;
            Some((bound.parse().ok()?, count.parse().ok()?))
        };
        let buckets: Vec<(f64, u64)> = values(PAUSES).map(bucket).collect::<Option<_>>()?;
        let total = buckets.last()?.1;
        Some(Self {
            pauses: buckets
                .into_iter()
                .map(|(bound, count)| (bound, total - count))
                .collect(),
            block_visits: counter("hadal_namenode_block_visits_total ")?,
            placement_probes: counter("hadal_namenode_placement_probes_total ")?,
        })
    }
}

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
    counters: [Counters; 2],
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

    /// Adds what a NameNode has counted since its previous metrics.
    pub(super) fn record_metrics(&mut self, namenode: usize, metrics: &str) -> Result<()> {
        let new =
            Counters::parse(metrics).context("/metrics lacks the pauses or the counts of work")?;
        let old = &self.counters[namenode];
        let before = old
            .pauses
            .iter()
            .map(|(_, longer)| *longer)
            .chain(std::iter::repeat(0));
        let unchanged = new
            .pauses
            .iter()
            .zip(before)
            .find(|((_, longer), before)| longer == before);
        let ((bound, _), _) = unchanged.expect("no pause is longer than the last bound");
        // JSON has no infinity, and no pause is longer than the run.
        let bound = bound.min(self.started.elapsed().as_secs_f64());
        self.outcome.pause_ms = self.outcome.pause_ms.max((bound * 1e3).round());
        // A NameNode starts these counts over if it reloads its namespace.
        let growth = |new: u64, old| new.checked_sub(old).unwrap_or(new);
        self.outcome.block_visits += growth(new.block_visits, old.block_visits);
        self.outcome.placement_probes += growth(new.placement_probes, old.placement_probes);
        self.counters[namenode] = new;
        Ok(())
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
