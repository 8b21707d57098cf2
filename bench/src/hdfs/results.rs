//! Renders the results of the comparison as Markdown, a chart and JSON.

use super::plan::Workload;
use crate::chart::{BLUE, INK, ORANGE, canvas, text};
use crate::environment::Environment;
use crate::report::number;
use crate::stats::median;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use svg::node::element::{Line, Rectangle};

/// The resolution of CPU time measurements (one clock tick), in seconds. Smaller values are rounded
/// up to this to keep the ratios finite.
const CPU_RESOLUTION: f64 = 0.01;

/// The paragraph that introduces results with privacy.
const PRIVACY: &str = "\
Both systems use Kerberos, with `privacy` for RPC and for block transfers (AES-128 in CTR mode). The clients and HDFS's DataNodes use Hadoop's OpenSSL codec.
Short-circuit reads on a DataNode host do not cross the network, and neither system encrypts them.

";

/// Returns the name of the result files, without an extension.
fn file_stem(has_privacy: bool) -> &'static str {
    if has_privacy { "hdfs-privacy" } else { "hdfs" }
}

/// One run of a workload on one system.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Measurement {
    pub(super) seconds: f64,
    /// Total CPU time of all servers, excluding the client.
    pub(super) cpu_seconds: f64,
    pub(super) disk_requests: u64,
    /// The fraction of the busiest server's CPU time that its busiest thread used.
    pub(super) busiest_thread: f64,
}

/// All runs of a workload on both systems. Runs with the same index were executed back to back.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Comparison {
    name: String,
    threads: usize,
    operations: usize,
    amount: f64,
    unit: String,
    pub(super) hadal: Vec<Measurement>,
    pub(super) hdfs: Vec<Measurement>,
}

fn median_of(values: impl IntoIterator<Item = f64>) -> f64 {
    median(&values.into_iter().collect::<Vec<_>>()).expect("there is at least one run")
}

impl Comparison {
    pub(super) fn for_workload(workload: &Workload) -> Self {
        let (amount, unit) = workload.amount();
        let Workload {
            name,
            threads,
            count: operations,
            ..
        } = *workload;
        Self {
            name: name.into(),
            threads,
            operations,
            amount,
            unit: unit.into(),
            hadal: Vec::new(),
            hdfs: Vec::new(),
        }
    }

    /// Returns the ratio of HDFS's cost to Hadal's for each pair of runs.
    fn ratios(&self, cost: fn(&Measurement) -> f64) -> impl Iterator<Item = f64> {
        self.hadal
            .iter()
            .zip(&self.hdfs)
            .map(move |(hadal, hdfs)| cost(hdfs) / cost(hadal))
    }

    /// Returns a human-readable description of the workload.
    fn label(&self) -> String {
        let work = match self.name.as_str() {
            "write" | "write-8" => "Sequential write",
            "read" | "read-8" => "Sequential read",
            "pread-4k" => "Random read, 4 KiB",
            "pread-64k-16" => "Random read, 64 KiB",
            "hflush-16" => "hflush",
            "small-write" => "Write 64 KiB files",
            "small-read" => "Read 64 KiB files",
            "stat" => "getFileStatus",
            "list-1000" => "List 1,000 entries",
            name => name,
        };
        match self.threads {
            1 => work.to_owned(),
            threads => format!("{work} ({threads} threads)"),
        }
    }

    fn speed_ratio(&self) -> f64 {
        median_of(self.ratios(|run| run.seconds))
    }

    fn cpu_ratio(&self) -> f64 {
        median_of(self.ratios(|run| run.cpu_seconds.max(CPU_RESOLUTION)))
    }

    /// Formats the medians of a metric as "Hadal / HDFS".
    fn format_medians(&self, figure: impl Fn(&Measurement) -> f64) -> String {
        [&self.hadal, &self.hdfs]
            .map(|runs| number(median_of(runs.iter().map(&figure))))
            .join(" / ")
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (min_ratio, max_ratio) = self
            .ratios(|run| run.seconds)
            .fold((f64::MAX, 0.0_f64), |(a, b), ratio| {
                (a.min(ratio), b.max(ratio))
            });
        let cells = [
            self.name.clone(),
            self.threads.to_string(),
            format!(
                "{} {}",
                self.format_medians(|run| self.amount / run.seconds),
                self.unit
            ),
            format!(
                "**{:.2}** ({min_ratio:.2} to {max_ratio:.2})",
                self.speed_ratio()
            ),
            self.format_medians(|run| run.cpu_seconds),
            format!("**{:.2}**", self.cpu_ratio()),
            self.format_medians(|run| run.disk_requests as f64 / self.operations as f64),
            format!(
                "{:.0} %",
                100.0 * median_of(self.hadal.iter().map(|run| run.busiest_thread))
            ),
        ];
        write!(f, "| {} |", cells.join(" | "))
    }
}

/// The comparisons made under one set of conditions. `Display` renders them as Markdown.
#[derive(Debug, Serialize, Deserialize)]
pub struct Table {
    pub(super) title: String,
    pub(super) rows: Vec<Comparison>,
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "## {}\n", self.title)?;
        writeln!(
            f,
            "| Workload | Threads | Rate | Speed ratio | Server CPU seconds | CPU ratio | Disk requests per operation | Busiest thread |"
        )?;
        writeln!(f, "|---|--:|--:|--:|--:|--:|--:|--:|")?;
        self.rows.iter().try_for_each(|row| writeln!(f, "{row}"))
    }
}

/// The complete results of a comparison.
#[derive(Debug, Serialize, Deserialize)]
pub struct Results {
    /// The arguments passed to `hadal-bench`.
    pub command: String,
    /// Whether both systems used Kerberos and encryption.
    #[serde(default)]
    pub has_privacy: bool,
    /// The machine and the commit.
    pub environment: Environment,
    /// The tables produced by [`run`](super::run).
    pub tables: Vec<Table>,
}

impl Results {
    /// Writes the Markdown page, the chart and the raw data to `dir`.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<()> {
        let json = serde_json::to_string(self)? + "\n";
        std::fs::create_dir_all(dir)?;
        for (extension, content) in [
            ("md", self.page()),
            ("svg", self.chart().to_string()),
            ("json", json),
        ] {
            let path = dir
                .join(file_stem(self.has_privacy))
                .with_extension(extension);
            std::fs::write(&path, content)
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }

    /// Regenerates the page and the chart from the raw data saved in `dir`.
    ///
    /// # Errors
    /// Fails if the data cannot be read or a file cannot be written.
    pub fn redraw(dir: &Path, has_privacy: bool) -> Result<()> {
        let path = dir.join(file_stem(has_privacy)).with_extension("json");
        let json = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_str::<Self>(&json)?.save(dir)
    }

    fn page(&self) -> String {
        let tables: Vec<_> = self.tables.iter().map(Table::to_string).collect();
        let stem = file_stem(self.has_privacy);
        let privacy = if self.has_privacy { PRIVACY } else { "" };
        format!(
            "# Hadal compared with Apache HDFS 3.5.0

Generated by `hadal-bench {}`; do not edit.

Measured on: {}.

{privacy}Each pair of figures shows Hadal's median, then HDFS's. **Ratios above 1 mean that Hadal is better.** Both systems keep three replicas, sync blocks on close,
and use block tokens. Hadal always encrypts traffic between its nodes. All servers and the client share the machine's cores and one disk, so the client's JVM
limits the speed ratios, and server CPU time is more informative. The last column is the busiest thread's share of the CPU time of Hadal's busiest server.

![Speed and CPU ratios]({stem}.svg)

{}",
            self.command,
            self.environment.line(),
            tables.join("\n")
        )
    }

    /// Draws the first table, which covers every workload with a remote client. Each bar runs from
    /// 1 to its ratio on a logarithmic scale.
    fn chart(&self) -> svg::Document {
        const WIDTH: f64 = 860.0;
        const TOP: f64 = 78.0;
        const ROW: f64 = 19.0;
        /// The bar length that represents a factor of two.
        const OCTAVE: f64 = 72.0;
        type Ratio = fn(&Comparison) -> f64;
        let columns: [(f64, &str, Ratio); 2] = [
            (330.0, "Throughput", Comparison::speed_ratio),
            (630.0, "Work per server CPU second", Comparison::cpu_ratio),
        ];
        let Some(table) = self.tables.first() else {
            return svg::Document::new();
        };
        let Environment {
            date, hadal, cores, ..
        } = &self.environment;
        let source = format!(
            "{}. One {cores}-core machine, Hadal {hadal}, {date}.",
            table.title
        );
        let bottom = TOP + ROW * table.rows.len() as f64;
        let title = "Hadal relative to Apache HDFS 3.5.0 (1× is HDFS; higher is better)";
        let mut chart = canvas(WIDTH, bottom + 12.0, title)
            .add(text(16.0, 43.0, 11.0, &source).set("fill", INK));
        for (index, row) in table.rows.iter().enumerate() {
            let y = TOP + ROW * index as f64;
            chart = chart.add(text(16.0, y + 14.0, 12.0, &row.label()));
            for (axis, _, ratio) in columns {
                let ratio = ratio(row);
                let length = ratio.log2().clamp(-1.0, 2.5) * OCTAVE;
                let bar = Rectangle::new()
                    .set("x", axis + length.min(0.0))
                    .set("y", y + 3.0)
                    .set("width", length.abs())
                    .set("height", ROW - 6.0)
                    .set("fill", if ratio < 1.0 { ORANGE } else { BLUE });
                let value = format!("{ratio:.2}×");
                let value = text(axis + length.max(0.0) + 6.0, y + 14.0, 12.0, &value);
                chart = chart.add(bar).add(value);
            }
        }
        for (axis, heading, _) in columns {
            let line = Line::new()
                .set("x1", axis)
                .set("x2", axis)
                .set("y1", TOP)
                .set("y2", bottom);
            chart = chart
                .add(line.set("stroke", INK))
                .add(text(axis, TOP - 8.0, 12.0, heading).set("font-weight", "bold"));
        }
        chart
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hdfs::plan::CLEAN;

    #[test]
    fn ratios_use_paired_runs_and_exceed_one_when_hadal_is_better() {
        let runs = |costs: [(f64, f64); 3]| {
            costs
                .map(|(seconds, cpu_seconds)| Measurement {
                    seconds,
                    cpu_seconds,
                    disk_requests: 0,
                    busiest_thread: 0.5,
                })
                .into()
        };
        let row = Comparison {
            hadal: runs([(1.0, 0.0), (10.0, 0.0), (2.0, 0.0)]),
            hdfs: runs([(2.0, 0.04), (20.0, 0.04), (1.0, 0.04)]),
            ..Comparison::for_workload(&CLEAN)
        };
        let line = row.to_string();
        assert!(
            line.contains("| **2.00** (0.50 to 2.00) |") && line.contains("| **4.00** |"),
            "{line}"
        );
    }
}
