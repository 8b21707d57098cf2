//! The page that shows HDFS's figures next to Hadal's. A run of either system rewrites it.

use crate::environment::Environment;
use crate::large_cluster::layout::Layout;
use crate::large_cluster::results::Results;
use crate::report::{amount, number};
use crate::text_table::TextTable;
use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

const DIR: &str = "large-cluster/hdfs";
const SAVED: &str = "results.json";
/// The sizes that the handbook shows, as DataNodes and blocks.
const PUBLISHED: [(usize, usize); 3] = [(500, 5_000_000), (2_000, 20_000_000), (5_000, 50_000_000)];

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Row {
    ColdStart,
    FailoverWait,
    FirstWrite,
    Restart,
    KillWait,
    RepairDelay,
    RepairRate,
    RepairWait,
    RaisedRepairRate,
    Failures,
    Memory,
}

impl Row {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::ColdStart => "cold-start: seconds to the safe mode threshold",
            Self::FailoverWait => "planned-failover: longest wait",
            Self::FirstWrite => "kill: time to the first write",
            Self::Restart => "kill: seconds to restart, up to the safe mode threshold",
            Self::KillWait => "kill: longest wait",
            Self::RepairDelay => "dead-rack: seconds to the first repair",
            Self::RepairRate => "dead-rack: repairs per second, default throttles",
            Self::RepairWait => "dead-rack: longest wait",
            Self::RaisedRepairRate => "dead-rack: repairs per second, raised throttles",
            Self::Failures => "failed operations",
            Self::Memory => "peak resident memory of a NameNode, MiB",
        }
    }

    pub(super) fn format(self, value: f64) -> String {
        match self {
            Self::FailoverWait | Self::FirstWrite | Self::KillWait | Self::RepairWait => {
                amount(value, "ms")
            }
            _ => number(value),
        }
    }

    fn of_hadal(self, results: &Results) -> Option<f64> {
        let event = |name: &str| results.outcomes.iter().find(|it| it.event == name);
        let figure = |title: &str| {
            let (event_name, name) = title.split_once(": ")?;
            let figures = &event(event_name)?.figures;
            Some(figures.iter().find(|it| it.name == name)?.value)
        };
        Some(match self {
            Self::ColdStart | Self::Restart => figure(self.title())?,
            Self::FirstWrite => figure("kill: ms to the first write")?,
            Self::FailoverWait => event("planned-failover")?.wait_ms,
            Self::KillWait => event("kill")?.wait_ms,
            Self::RepairDelay => event("dead-rack")?.repair_delay?,
            Self::RepairRate => {
                event("dead-rack")?.repairs as f64
                    / figure("dead-rack: seconds from the first repair to the last")?
            }
            Self::RepairWait => event("dead-rack")?.wait_ms,
            Self::RaisedRepairRate => return None,
            Self::Failures => results.outcomes.iter().map(|it| it.failures as f64).sum(),
            Self::Memory => (results.memory >> 20) as f64,
        })
    }
}

/// The results of the latest run of HDFS.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    /// Like `environment`, this is empty in results from 0.5.0, which have it in a note.
    #[serde(default)]
    pub(super) command: String,
    #[serde(default)]
    pub(super) environment: Environment,
    pub(super) layout: Layout,
    pub(super) figures: Vec<(Row, f64)>,
    pub(super) notes: Vec<String>,
}

impl Report {
    /// Has a column for each of Hadal's runs, followed by one for HDFS.
    fn table(&self, columns: &[&str], hadal: &[Option<&Results>]) -> TextTable {
        let mut table = TextTable::new("", columns);
        for &(row, value) in &self.figures {
            let values = hadal.iter().map(|it| it.and_then(|it| row.of_hadal(it)));
            let cells = (values.chain([Some(value)]))
                .map(|it| it.map_or_else(|| "not measured".into(), |it| row.format(it)));
            table.push([row.title().to_owned()].into_iter().chain(cells));
        }
        table
    }

    /// Saves the report and its page under `out`, and returns the page.
    pub(super) fn save(&self, out: &Path) -> Result<String> {
        let (dir, Layout { datanodes, blocks }) = (out.join(DIR), self.layout);
        fs::create_dir_all(&dir)?;
        fs::write(dir.join(SAVED), serde_json::to_string(self)? + "\n")?;
        let hadal = load_hadal(out, (datanodes, blocks))?;
        let table = self
            .table(&["figure", "Hadal", "HDFS"], &[hadal.as_ref()])
            .grid();
        let source = hadal.map(|it| {
            format!(
                "Hadal, with the probe and {} clients: `hadal-bench {}` on: {}.",
                it.connections,
                it.command,
                it.environment.line()
            )
        });
        let mut notes = Vec::from_iter(source);
        if !self.command.is_empty() {
            notes.push(format!(
                "HDFS, with the probe only: `hadal-bench {}` on: {}.",
                self.command,
                self.environment.line()
            ));
        }
        notes.extend_from_slice(&self.notes);
        let page = format!(
            "# {datanodes} DataNodes and {} blocks, compared with HDFS 3.5.0\n\n\
             Generated by `hadal-bench large-cluster --hdfs`; do not edit. Each figure is from one run.\n\
             See [how the two setups differ](../../../README.md#a-large-cluster).\n\n{table}\n\n* {}\n",
            number(blocks as f64),
            notes.join("\n* ")
        );
        fs::write(dir.join("README.md"), &page)?;
        Ok(page)
    }
}

/// Updates Hadal's figures, if HDFS has been measured.
pub(in crate::large_cluster) fn refresh(out: &Path) -> Result<()> {
    if let Some(report) = load::<Report>(&out.join(DIR).join(SAVED))? {
        report.save(out)?;
    }
    Ok(())
}

/// Returns the published sizes next to HDFS, and the command and environment of each run.
pub(crate) fn summary(out: &Path) -> Result<(TextTable, Vec<(String, Environment)>)> {
    let hdfs: Report = load(&out.join(DIR).join(SAVED))?.context("HDFS was not measured")?;
    let sizes = PUBLISHED
        .into_iter()
        .map(|size| load_hadal(out, size)?.with_context(|| format!("{size:?} was not measured")))
        .collect::<Result<Vec<_>>>()?;
    let mut table = hdfs.table(&["DataNodes"], &Vec::from_iter(sizes.iter().map(Some)));
    let (mut missed, mut runs) = (vec!["missed goals".to_owned()], Vec::new());
    for size in sizes {
        (table.columns).push(format!("Hadal, {}", size.layout.datanodes));
        let goals = size.missed_goals();
        missed.push(if goals.is_empty() {
            "none".into()
        } else {
            goals.join("; ")
        });
        runs.push((size.command, size.environment));
    }
    table.push(missed);
    (table.columns).push(format!("HDFS, {}", hdfs.layout.datanodes));
    runs.push((hdfs.command, hdfs.environment));
    Ok((table, runs))
}

fn load_hadal(out: &Path, (datanodes, blocks): (usize, usize)) -> Result<Option<Results>> {
    load(&out.join(format!("large-cluster/{datanodes}-{blocks}.json")))
}

fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    if !path.try_exists()? {
        return Ok(None);
    }
    serde_json::from_slice(&fs::read(path)?)
        .with_context(|| format!("cannot parse {}", path.display()))
}
