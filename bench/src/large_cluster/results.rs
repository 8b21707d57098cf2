//! What was measured in each event, which goals it missed, and the page that publishes it.
//!
//! The columns of the report, and their goals:
//!
//! * `pause`: the longest CPU time for which either namespace thread served no calls. At most 50
//!   ms.
//! * `wait`: the probe's longest wait, including for the cores and the disk that all processes
//!   share. Only `kill` has a goal: the first write within 500 ms.
//! * `failed`, `elections`: failed operations and unexpected elections. There may be none, and no
//!   namespace may be reloaded.
//! * `repairs`, `start`: replicas restored, and the time from when the NameNode knew of the loss
//!   until its first command. At most 10 s.
//! * `mean`, `max`: the repairs that a DataNode received, in the zone of the busiest one. At most
//!   twice the mean, or 80 if that is higher.
//! * `visits`, `candidates`: block map entries visited, and DataNodes examined for placement. A
//!   test checks them on a small cluster.
//!
//! A start ends at the safe mode threshold. In the shares of CPU time, a failover ends when the
//! benchmark has seen the first write, and a killed NameNode has exited.

use super::cpu_shares::CpuShares;
use super::layout::Layout;
use crate::environment::Environment;
use crate::report::{amount, number};
use anyhow::Result;
use comfy_table::{Table, presets};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Write};
use std::fs;
use std::path::Path;

const PAUSE_GOAL_MS: f64 = 50.0;
const REPAIR_GOAL_SECONDS: f64 = 10.0;
/// Below this many repairs per node, chance alone gives some node twice its share.
const SHARE_MIN: f64 = 40.0;

/// A measurement that only one event has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Figure {
    pub(super) name: String,
    pub(super) value: f64,
    /// The highest value that meets the goal, if there is one.
    pub(super) goal: Option<f64>,
}

/// The measurements of one event. Those of the NameNodes cover both of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) event: String,
    /// Seconds since the start of the run.
    pub(super) start: f64,
    pub(super) seconds: f64,
    /// An upper bound on the CPU time for which a namespace thread served no calls.
    pub(super) pause_ms: f64,
    /// The probe's longest wait.
    pub(super) wait_ms: f64,
    pub(super) operations: u64,
    pub(super) failures: u64,
    pub(super) first_failure: String,
    /// The elections beyond those that the event asked for.
    pub(super) elections: i64,
    #[serde(default)]
    pub(super) reloads: u64,
    /// Seconds from when the NameNode knew of the loss until a DataNode was told to repair it.
    pub(super) repair_delay: Option<f64>,
    pub(super) repairs: u64,
    /// The mean and the highest number of repaired replicas that an eligible node received, in the
    /// zone of the node that received the most.
    pub(super) share: (f64, u32),
    pub(super) block_visits: u64,
    pub(super) placement_probes: u64,
    pub(super) figures: Vec<Figure>,
    #[serde(default)]
    pub(super) cpu: Vec<CpuShares>,
}

impl Outcome {
    pub(super) fn is_uneven(&self) -> bool {
        f64::from(self.share.1) > 2.0 * self.share.0.max(SHARE_MIN)
    }

    pub(super) fn missed_goals(&self) -> Vec<String> {
        let delay = self.repair_delay.unwrap_or(0.0);
        let common = [
            (
                self.pause_ms > PAUSE_GOAL_MS,
                format!("a pause of up to {} ms", self.pause_ms),
            ),
            (
                self.elections > 0,
                format!("unplanned elections: {}", self.elections),
            ),
            (
                self.reloads > 0,
                format!("namespace reloads: {}", self.reloads),
            ),
            (
                self.failures > 0,
                format!(
                    "failed operations: {} ({})",
                    self.failures, self.first_failure
                ),
            ),
            (
                delay > REPAIR_GOAL_SECONDS,
                format!("repairs started after {delay:.1} s"),
            ),
            (
                self.is_uneven(),
                format!("one node received {} repairs", self.share.1),
            ),
        ];
        let own = self
            .figures
            .iter()
            .filter_map(|Figure { name, value, goal }| {
                goal.map(|goal| {
                    (
                        *value > goal,
                        format!("{name}: {} instead of {goal}", number(*value)),
                    )
                })
            });
        let missed = common
            .into_iter()
            .chain(own)
            .filter(|(is_missed, _)| *is_missed);
        missed
            .map(|(_, text)| format!("{}: {text}", self.event))
            .collect()
    }
}

/// One second of the run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    /// The probe's longest wait.
    pub(super) wait_ms: f64,
    pub(super) lacking: usize,
    pub(super) excess: usize,
}

/// The results for one size.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Results {
    pub(super) command: String,
    pub(super) environment: Environment,
    pub(super) layout: Layout,
    pub(super) connections: usize,
    /// The settings that differ from the defaults.
    pub(super) overrides: Vec<String>,
    /// The highest resident memory of a NameNode, in bytes.
    pub(super) memory: u64,
    pub(super) outcomes: Vec<Outcome>,
    #[serde(skip)]
    pub(super) samples: Vec<Sample>,
}

impl Results {
    pub(super) fn title(&self) -> String {
        let Layout { datanodes, blocks } = self.layout;
        format!(
            "{datanodes} DataNodes, {} blocks, {} connections",
            number(blocks as f64),
            self.connections
        )
    }

    pub(super) fn missed_goals(&self) -> Vec<String> {
        self.outcomes
            .iter()
            .flat_map(Outcome::missed_goals)
            .collect()
    }

    fn stem(&self) -> String {
        format!("{}-{}", self.layout.datanodes, self.layout.blocks)
    }

    /// Saves these results in `dir`, and rewrites the page for all the sizes there.
    pub(super) fn save(&self, dir: &Path, timeline: &svg::Document) -> Result<()> {
        fs::create_dir_all(dir)?;
        fs::write(
            dir.join(self.stem() + ".json"),
            serde_json::to_string(self)? + "\n",
        )?;
        svg::save(dir.join(self.stem() + ".svg"), timeline)?;
        let mut sizes: Vec<Self> = Vec::new();
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|it| it == "json") {
                sizes.push(serde_json::from_slice(&fs::read(path)?)?);
            }
        }
        sizes.sort_by_key(|it| (it.layout.blocks, it.layout.datanodes));
        let mut page = String::from(
            "# A large cluster\n\nGenerated by `hadal-bench large-cluster`; do not edit. See [what the events and columns mean](../../README.md#a-large-cluster).\n",
        );
        for size in sizes.iter().rev() {
            let (title, stem, environment) = (size.title(), size.stem(), size.environment.line());
            write!(
                page,
                "\n## {title}\n\nMeasured with `hadal-bench {}` on: {environment}.\n\n![Timeline]({stem}.svg)\n\n{size}",
                size.command
            )?;
        }
        Ok(fs::write(dir.join("README.md"), page)?)
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new();
        table.load_style(presets::ASCII_MARKDOWN).set_header([
            "event",
            "seconds",
            "pause",
            "wait",
            "operations",
            "failed",
            "elections",
            "repairs",
            "start, s",
            "mean",
            "max",
            "visits",
            "candidates",
        ]);
        for it in &self.outcomes {
            let if_repaired = |text: String| if it.repairs > 0 { text } else { String::new() };
            table.add_row([
                it.event.clone(),
                number(it.seconds),
                format!("≤ {}", amount(it.pause_ms, "ms")),
                amount(it.wait_ms, "ms"),
                it.operations.to_string(),
                it.failures.to_string(),
                it.elections.to_string(),
                if_repaired(it.repairs.to_string()),
                it.repair_delay.map(number).unwrap_or_default(),
                if_repaired(number(it.share.0)),
                if_repaired(it.share.1.to_string()),
                it.block_visits.to_string(),
                it.placement_probes.to_string(),
            ]);
        }
        writeln!(f, "{table}\n")?;
        for outcome in &self.outcomes {
            for Figure { name, value, .. } in &outcome.figures {
                writeln!(f, "* {}: {name}: {}", outcome.event, number(*value))?;
            }
            for shares in &outcome.cpu {
                writeln!(f, "* {}: {shares}", outcome.event)?;
            }
        }
        writeln!(
            f,
            "* Peak resident memory of a NameNode: {} MiB",
            self.memory >> 20
        )?;
        writeln!(f, "* Settings: `{}`\n", self.overrides.join("`, `"))?;
        match &self.missed_goals()[..] {
            [] => writeln!(f, "All goals were met."),
            missed => writeln!(f, "Missed goals:\n\n* {}", missed.join("\n* ")),
        }
    }
}
