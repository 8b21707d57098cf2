//! Renders the results of the comparison as Markdown, a chart and JSON.

use super::disks::DiskWork;
use super::plan::{TableId, Workload};
use super::targets;
use crate::chart::{BLUE, INK, ORANGE, canvas, text};
use crate::environment::Environment;
use crate::report::number;
use crate::stats::median;
use crate::text_table::{TextReport, TextTable};
use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use svg::node::element::{Group, Line, Rectangle};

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
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub(super) struct Measurement {
    pub(super) seconds: f64,
    /// Total CPU time of all servers, excluding the client.
    pub(super) cpu_seconds: f64,
    pub(super) disk_requests: u64,
    /// The fraction of the busiest server's CPU time that its busiest thread used.
    pub(super) busiest_thread: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) client_cpu_seconds: Option<f64>,
    /// Present if the run used modeled disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) disks: Option<DiskWork>,
}

/// All runs of a workload on both systems. Runs with the same index were executed back to back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Comparison {
    pub(super) name: String,
    threads: usize,
    pub(super) operations: usize,
    pub(super) amount: f64,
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
            "write-sustained" => "Write beyond the page cache",
            "read" | "read-8" => "Sequential read",
            "read-own-client" => "Sequential read, with Hadal's own client",
            "pread-4k" => "Random read, 4 KiB",
            "pread-64k-16" => "Random read, 64 KiB",
            "hflush-16" => "hflush",
            "small-write" => "Write 64 KiB files",
            "small-read" => "Read 64 KiB files",
            "medium-write" => "Write 2 MiB files",
            "stat" => "getFileStatus",
            "list-1000" => "List 1,000 entries",
            name => name,
        };
        match self.threads {
            1 => work.to_owned(),
            threads => format!("{work} ({threads} threads)"),
        }
    }

    pub(super) fn speed_ratio(&self) -> f64 {
        median_of(self.ratios(|run| run.seconds))
    }

    pub(super) fn cpu_ratio(&self) -> f64 {
        median_of(self.ratios(|run| run.cpu_seconds.max(CPU_RESOLUTION)))
    }

    /// Returns the medians of a metric for Hadal and HDFS.
    pub(super) fn medians(&self, figure: impl Fn(&Measurement) -> f64) -> [f64; 2] {
        [&self.hadal, &self.hdfs].map(|runs| median_of(runs.iter().map(&figure)))
    }

    /// Formats the medians of a metric as "Hadal / HDFS".
    fn format_medians(&self, figure: impl Fn(&Measurement) -> f64) -> String {
        self.medians(figure).map(number).join(" / ")
    }

    /// Like [`Self::format_medians`], for a metric that not every table records.
    fn format_optional(&self, figure: impl Fn(&Measurement) -> Option<f64>) -> Option<String> {
        let of = |runs: &[Measurement]| {
            let values: Option<Vec<_>> = runs.iter().map(&figure).collect();
            values.map(median_of).map(number)
        };
        Some(format!("{} / {}", of(&self.hadal)?, of(&self.hdfs)?))
    }

    /// Returns the heading and the content of each cell in this row.
    fn cells(&self) -> Vec<(&'static str, String)> {
        let (min_ratio, max_ratio) = self
            .ratios(|run| run.seconds)
            .fold((f64::MAX, 0.0_f64), |(a, b), ratio| {
                (a.min(ratio), b.max(ratio))
            });
        let rates = self.format_medians(|run| self.amount / run.seconds);
        let speed = format!(
            "**{:.2}** ({min_ratio:.2} to {max_ratio:.2})",
            self.speed_ratio()
        );
        let mut cells = vec![
            ("Workload", self.name.clone()),
            ("Threads", self.threads.to_string()),
            ("Rate", format!("{rates} {}", self.unit)),
            ("Speed ratio", speed),
            (
                "Server CPU seconds",
                self.format_medians(|run| run.cpu_seconds),
            ),
            ("CPU ratio", format!("**{:.2}**", self.cpu_ratio())),
        ];
        let mut add = |heading, figure: &dyn Fn(&Measurement) -> Option<f64>| {
            cells.extend(self.format_optional(figure).map(|cell| (heading, cell)));
        };
        add("Client CPU seconds", &|run| run.client_cpu_seconds);
        add("Disks' busy seconds", &|run| Some(run.disks?.busy_seconds));
        add("Seeks", &|run| Some(run.disks?.seeks as f64));
        add("Flushes", &|run| Some(run.disks?.flushes as f64));
        add("Disk requests per operation", &|run| {
            let requests = run.disk_requests as f64 / self.operations as f64;
            run.disks.is_none().then_some(requests)
        });
        let [busiest, _] = self.medians(|run| 100.0 * run.busiest_thread);
        cells.push(("Busiest thread", format!("{busiest:.0} %")));
        cells
    }
}

/// The comparisons made under one set of conditions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Table {
    pub(super) title: String,
    pub(super) rows: Vec<Comparison>,
}

impl Table {
    /// Returns the number of measured rounds so far.
    #[must_use]
    pub fn rounds(&self) -> usize {
        self.rows.first().map_or(0, |row| row.hadal.len())
    }

    pub(super) fn to_text(&self) -> TextTable {
        let mut table = TextTable::new(&self.title, &[]);
        for row in &self.rows {
            let (headings, cells): (Vec<_>, Vec<_>) = row.cells().into_iter().unzip();
            table.columns = headings.into_iter().map(String::from).collect();
            table.push(cells);
        }
        table
    }
}

/// A table and its origin. The tables on a page may come from different runs.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    /// The arguments passed to `hadal-bench`.
    command: String,
    environment: Environment,
    hdfs_release: String,
    table: Table,
}

/// The latest result for each table of a comparison.
#[derive(Debug, Serialize, Deserialize)]
pub struct Results {
    /// Whether both systems used Kerberos and encryption.
    has_privacy: bool,
    tables: BTreeMap<TableId, Record>,
}

impl Results {
    /// Reads the raw data saved in `dir`. If there is none, the results have no tables.
    ///
    /// # Errors
    /// Fails if the data cannot be read or parsed.
    pub fn load(dir: &Path, has_privacy: bool) -> Result<Self> {
        let path = dir.join(file_stem(has_privacy)).with_extension("json");
        if !path.try_exists()? {
            return Ok(Self {
                has_privacy,
                tables: BTreeMap::new(),
            });
        }
        let read = || anyhow::Ok(serde_json::from_slice(&std::fs::read(&path)?)?);
        read().with_context(|| format!("cannot read {}", path.display()))
    }

    /// Adds or replaces a table, and returns its section of the page.
    pub fn insert(
        &mut self,
        id: TableId,
        table: &Table,
        command: &str,
        environment: &Environment,
    ) -> String {
        let record = Record {
            command: command.into(),
            environment: environment.clone(),
            hdfs_release: id.hdfs_release().into(),
            table: table.clone(),
        };
        self.tables.insert(id, record);
        self.section(id)
    }

    /// Writes the Markdown page, the chart and the raw data to `dir`.
    ///
    /// # Errors
    /// Fails if there are no tables, or a file cannot be written.
    pub fn save(&self, dir: &Path) -> Result<()> {
        ensure!(
            !self.tables.is_empty(),
            "there are no results in {}",
            dir.display()
        );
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

    /// Returns a table, followed by its targets if it has any.
    pub(crate) fn report(&self, id: TableId) -> Result<TextReport> {
        let record = (self.tables.get(&id)).with_context(|| format!("{id:?} was not measured"))?;
        let mut tables = vec![record.table.to_text()];
        tables.extend(self.targets(id));
        Ok(TextReport {
            title: record.table.title.clone(),
            command: record.command.clone(),
            environment: record.environment.clone(),
            tables,
        })
    }

    fn targets(&self, id: TableId) -> Option<TextTable> {
        targets::render(id, &self.tables[&id].table.rows).filter(|_| !self.has_privacy)
    }

    fn section(&self, id: TableId) -> String {
        let Record {
            command,
            environment,
            hdfs_release,
            table,
        } = &self.tables[&id];
        let targets = self
            .targets(id)
            .map_or_else(String::new, |it| it.grid() + "\n\n");
        format!(
            "{}\n{targets}HDFS {hdfs_release}. Rounds: {}. Command: `hadal-bench {command}`. Measured on: {}.\n",
            table.to_text(),
            table.rounds(),
            environment.line()
        )
    }

    fn page(&self) -> String {
        let sections: Vec<_> = self.tables.keys().map(|&id| self.section(id)).collect();
        let stem = file_stem(self.has_privacy);
        let privacy = if self.has_privacy { PRIVACY } else { "" };
        format!(
            "# Hadal compared with Apache HDFS

Generated by `hadal-bench hdfs`; do not edit. The [workloads and conditions](../README.md#comparison-with-hdfs) are described separately.

{privacy}Each pair of figures shows Hadal's median, then HDFS's. **Ratios above 1 mean that Hadal is better.** Both systems keep three replicas and use block tokens.
By default, Hadal syncs blocks on close and HDFS does not. Hadal always encrypts traffic between its nodes. All servers and the client share the machine's
cores and one disk, so the client's JVM limits the speed ratios, and server CPU time is more informative. The last column is the busiest thread's share of the
CPU time of Hadal's busiest server.

![Speed and CPU ratios]({stem}.svg)

{}",
            sections.join("\n")
        )
    }

    /// Draws every row of the tables in which both systems are at their defaults and HDFS has its
    /// native I/O. Each bar runs from 1 to its ratio on a logarithmic scale.
    fn chart(&self) -> svg::Document {
        const WIDTH: f64 = 860.0;
        const TOP: f64 = 52.0;
        const ROW: f64 = 19.0;
        /// The bar length that represents a factor of two.
        const OCTAVE: f64 = 62.0;
        type Ratio = fn(&Comparison) -> f64;
        let columns: [(f64, &str, Ratio); 2] = [
            (350.0, "Throughput", Comparison::speed_ratio),
            (640.0, "Work per server CPU second", Comparison::cpu_ratio),
        ];
        let (mut body, mut y) = (Group::new(), TOP);
        for (axis, heading, _) in columns {
            body = body.add(text(axis, TOP - 2.0, 12.0, heading).set("font-weight", "bold"));
        }
        for (id, heading) in [
            (
                TableId::Defaults,
                "Both at their defaults: only Hadal syncs on close",
            ),
            (TableId::Spinning, "The same, on a model of spinning disks"),
        ] {
            let Some(record) = self.tables.get(&id) else {
                continue;
            };
            let Environment {
                date, hadal, cores, ..
            } = &record.environment;
            let security = if self.has_privacy {
                "Kerberos and privacy"
            } else {
                "HDFS without encryption"
            };
            let source = format!(
                "Hadal {hadal}, HDFS {}. Remote Java client, MTU {}, {security}. One {cores}-core machine, {date}.",
                record.hdfs_release,
                id.mtu()
            );
            body = body
                .add(text(16.0, y + 20.0, 13.0, heading).set("font-weight", "bold"))
                .add(text(16.0, y + 34.0, 10.0, &source).set("fill", INK));
            y += 40.0;
            let top = y;
            for row in &record.table.rows {
                body = body.add(text(16.0, y + 14.0, 12.0, &row.label()));
                for (axis, _, ratio) in columns {
                    let ratio = ratio(row);
                    let length = ratio.log2().clamp(-1.5, 2.5) * OCTAVE;
                    let bar = Rectangle::new()
                        .set("x", axis + length.min(0.0))
                        .set("y", y + 3.0)
                        .set("width", length.abs())
                        .set("height", ROW - 6.0)
                        .set("fill", if ratio < 1.0 { ORANGE } else { BLUE });
                    let value = format!("{ratio:.2}×");
                    let value = text(axis + length.max(0.0) + 6.0, y + 14.0, 12.0, &value);
                    body = body.add(bar).add(value);
                }
                y += ROW;
            }
            for (axis, ..) in columns {
                let line = Line::new().set("x1", axis).set("x2", axis);
                body = body.add(line.set("y1", top).set("y2", y).set("stroke", INK));
            }
        }
        let title = "Hadal relative to Apache HDFS (1× is HDFS; higher is better)";
        canvas(WIDTH, y + 12.0, title).add(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hdfs::plan::CLEAN;

    #[test]
    fn publishing_a_table_keeps_the_others() {
        let published = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/results"));
        for has_privacy in [false, true] {
            let mut results = Results::load(published, has_privacy).unwrap();
            let (kept, dir) = (
                results.section(TableId::Defaults),
                tempfile::tempdir().unwrap(),
            );
            let table = results.tables[&TableId::Defaults].table.clone();
            let added = results.insert(TableId::Local, &table, "again", &Environment::default());
            results.save(dir.path()).unwrap();
            let page = std::fs::read_to_string(
                dir.path().join(file_stem(has_privacy)).with_extension("md"),
            )
            .unwrap();
            assert!(page.contains(&kept) && page.contains(&added), "{page}");
            let reloaded = Results::load(dir.path(), has_privacy).unwrap();
            assert!(reloaded.tables.keys().eq(results.tables.keys()));
        }
    }

    #[test]
    fn ratios_use_paired_runs_and_exceed_one_when_hadal_is_better() {
        let runs = |costs: [(f64, f64); 3]| {
            costs
                .map(|(seconds, cpu_seconds)| Measurement {
                    seconds,
                    cpu_seconds,
                    ..Measurement::default()
                })
                .into()
        };
        let row = Comparison {
            hadal: runs([(1.0, 0.0), (10.0, 0.0), (2.0, 0.0)]),
            hdfs: runs([(2.0, 0.04), (20.0, 0.04), (1.0, 0.04)]),
            ..Comparison::for_workload(&CLEAN)
        };
        let line = Table {
            title: String::new(),
            rows: vec![row],
        }
        .to_text()
        .rows[0]
            .join(" | ");
        assert!(
            line.contains("| **2.00** (0.50 to 2.00) |") && line.contains("| **4.00** |"),
            "{line}"
        );
    }
}
