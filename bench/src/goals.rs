//! `goals`: compares Hadal's results with its performance goals. Failover with a million files is
//! slow to measure, so it runs separately (`failover --files`).

use crate::report::{BenchmarkResult, Better, Document, Row, number};
use crate::settings::Settings;
use crate::{
    block_report, edits, failover, image, memory, namespace, pipeline, quic, restart, small_files,
};
use anyhow::{Context, Result};
use comfy_table::{CellAlignment, Table, presets};
use std::path::Path;

/// Sizes for the block report, image and restart benchmarks.
const SIZES: [usize; 2] = [1_000_000, 5_000_000];
/// The number of files for the memory benchmark.
const MEMORY_FILES: usize = 10_000_000;
/// How many times the active NameNode is killed.
const KILLS: usize = 10;

/// Runs every benchmark that has a goal, at the size that the goal specifies. If a benchmark fails,
/// its error is printed and the table marks its results as missing.
#[must_use]
pub fn measure(settings: &Settings) -> Vec<BenchmarkResult> {
    let with = |change: fn(&mut Settings)| {
        let mut settings = settings.clone();
        change(&mut settings);
        settings
    };
    let callers = with(|it| it.threads = vec![1, 64]);
    let writers = with(|it| it.threads = vec![16]);
    let reports = with(|it| it.blocks = SIZES.to_vec());
    let memory = with(|it| it.files = Some(MEMORY_FILES));
    let kills = with(|it| it.runs = it.runs.max(KILLS));
    let loopback = with(|it| it.mtu = Some(0));
    let mut all: Vec<Result<BenchmarkResult>> = vec![
        quic::run(settings),
        edits::run(settings),
        namespace::run(&callers),
        small_files::run(&writers),
        pipeline::run(settings),
        pipeline::run(&loopback),
        block_report::run(&reports),
    ];
    for files in SIZES {
        let mut sized = settings.clone();
        sized.files = Some(files);
        all.extend([image::run(&sized), restart::run(&sized)]);
    }
    all.extend([memory::run(&memory), failover::run(&kills)]);
    let mut benchmarks = Vec::new();
    for result in all {
        match result {
            Ok(benchmark) => benchmarks.push(benchmark),
            Err(error) => eprintln!("hadal-bench: {error:#}"),
        }
    }
    benchmarks
}

/// Which value to compare with the goal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Statistic {
    Median,
    /// The sum of all matching rows.
    Sum,
    /// The best of the matching rows.
    Best,
    Worst,
    P50,
    P99,
    Cpu,
}

/// Selects rows by benchmark, figures, and substrings that the load description must contain.
type Rows = (
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
);

/// The performance of a layer below the workload, measured in the same run. Unlike an absolute
/// rate, a ratio to it can be compared between machines.
#[derive(Clone, Copy)]
struct Floor {
    name: &'static str,
    rows: Rows,
    take: Statistic,
    /// Converts the floor to the goal's unit.
    scale: f64,
}

const fn floor(name: &'static str, rows: Rows, take: Statistic, scale: f64) -> Floor {
    Floor {
        name,
        rows,
        take,
        scale,
    }
}

/// A performance target and the rows that measure it.
struct Goal {
    work: &'static str,
    rows: Rows,
    take: Statistic,
    /// A multiple of `floor` if there is one, and otherwise a value in `unit`.
    goal: f64,
    floor: Option<Floor>,
    better: Better,
    unit: &'static str,
}

const fn goal(
    work: &'static str,
    rows: Rows,
    take: Statistic,
    (better, goal, unit): (Better, f64, &'static str),
) -> Goal {
    Goal {
        work,
        rows,
        take,
        goal,
        floor: None,
        better,
        unit,
    }
}

use Better::{Higher, Lower};
use Statistic::{Best, Cpu, Median, P50, P99, Sum, Worst};

const CALLERS_64: &[&str] = &["64 callers"];
const CALLERS_1: &[&str] = &[" 1 callers"];
const MILLION: &[&str] = &[" 1000000 "];
const FIVE_MILLION: &[&str] = &[" 5000000 "];
const ANY_LOAD: &[&str] = &[];
const MTU_1452: &[&str] = &["MTU 1452"];

const EDITS_64: Rows = ("edits", &["edits to the quorum"], CALLERS_64);
const EDITS_1: Rows = ("edits", &["edits to the quorum"], CALLERS_1);
const CALLS_64: Rows = ("quic", &["call"], &["MTU 1452, 64 "]);
const STREAM_1452: Rows = ("quic", &["stream"], MTU_1452);
const STREAM_65000: Rows = ("quic", &["stream"], &["MTU 65000"]);
const DISK_READ: Rows = ("pipeline", &["limit: disk sequential read"], ANY_LOAD);

const EDITS: Floor = floor("bare edits", EDITS_64, Median, 1.0);
const EDITS_P50: Floor = floor("p50 of bare edits", EDITS_64, P50, 1.0);
const ONE_EDIT: Floor = floor("a bare edit", EDITS_1, P50, 1.0);
const CALLS: Floor = floor("bare QUIC calls", CALLS_64, Median, 1.0);
const ETHERNET: Floor = floor("a QUIC stream", STREAM_1452, Median, 1e3);
const ETHERNET_CPU: Floor = floor("a QUIC stream", STREAM_1452, Cpu, 1.0);
const LOOPBACK: Floor = floor("a QUIC stream", STREAM_65000, Median, 1e3);
const LOOPBACK_CPU: Floor = floor("a QUIC stream", STREAM_65000, Cpu, 1.0);
const DISK: Floor = floor("the disk", DISK_READ, Median, 1e3);

#[rustfmt::skip]
const GOALS: [Goal; 34] = [
    goal("mkdirs, 64 callers", ("namespace", &["mkdirs"], CALLERS_64), Median, (Higher, 0.9, "ops/s")).times(EDITS),
    goal("- p99", ("namespace", &["mkdirs"], CALLERS_64), P99, (Lower, 6.1, "us")).times(EDITS_P50),
    goal("create + complete, 64 callers", ("namespace", &["create"], CALLERS_64), Median, (Higher, 0.47, "ops/s")).times(EDITS),
    goal("rename, 64 callers", ("namespace", &["rename"], CALLERS_64), Median, (Higher, 0.75, "ops/s")).times(EDITS),
    goal("delete, 64 callers", ("namespace", &["delete"], CALLERS_64), Median, (Higher, 0.93, "ops/s")).times(EDITS),
    goal("getFileInfo, 64 callers", ("namespace", &["fileStatus"], CALLERS_64), Median, (Higher, 0.64, "ops/s")).times(CALLS),
    goal("mkdirs, one caller: p50", ("namespace", &["mkdirs"], CALLERS_1), P50, (Lower, 1.5, "us")).times(ONE_EDIT),
    goal("edits to the quorum, best row", ("edits", &["edits to the quorum"], ANY_LOAD), Best, (Higher, 600e3, "txn/s")),
    goal("full block report, first, 1 M", ("block-report", &["full report, first"], MILLION), Median, (Higher, 30e6, "replicas/s")),
    goal("full block report, first, 5 M", ("block-report", &["full report, first"], FIVE_MILLION), Median, (Higher, 30e6, "replicas/s")),
    goal("report, nothing changed, 1 M", ("block-report", &["digest report, nothing changed"], MILLION), Median, (Lower, 1.0, "ms/storage")),
    goal("report, nothing changed, 5 M", ("block-report", &["digest report, nothing changed"], FIVE_MILLION), Median, (Lower, 1.0, "ms/storage")),
    goal("- bytes", ("block-report", &["digest report, nothing changed: bytes"], FIVE_MILLION), Median, (Lower, 1024.0, "B/storage")),
    goal("write x3, loopback", ("pipeline", &["write"], &["MiB, rep"]), Median, (Higher, 0.13, "MB/s")).times(LOOPBACK),
    goal("- CPU time", ("pipeline", &["write"], &["MiB, rep"]), Cpu, (Lower, 6.5, "CPU-s/GiB")).times(LOOPBACK_CPU),
    goal("write x3, MTU 1452", ("pipeline", &["write"], MTU_1452), Median, (Higher, 0.4, "MB/s")).times(ETHERNET),
    goal("- CPU time", ("pipeline", &["write"], MTU_1452), Cpu, (Lower, 2.4, "CPU-s/GiB")).times(ETHERNET_CPU),
    goal("read, over loopback", ("pipeline", &["read, remote"], &["MiB, one"]), Median, (Higher, 0.45, "MB/s")).times(LOOPBACK),
    goal("- CPU time", ("pipeline", &["read, remote"], &["MiB, one"]), Cpu, (Lower, 2.2, "CPU-s/GiB")).times(LOOPBACK_CPU),
    goal("read, same host, cached", ("pipeline", &["read, same host, cached"], &["MiB, one"]), Median, (Higher, 6000.0, "MB/s")),
    goal("read, same host, cold", ("pipeline", &["read, same host, cold"], &["MiB, one"]), Median, (Higher, 0.67, "MB/s")).times(DISK),
    goal("small files, 16 callers", ("small-files", &["create + write + close"], &["16 callers"]), Median, (Higher, 0.02, "files/s")).times(EDITS),
    goal("image load, 1 M files", ("image", &["load"], MILLION), Median, (Higher, 5e6, "inodes/s")),
    goal("image load, 5 M files", ("image", &["load"], FIVE_MILLION), Median, (Higher, 5e6, "inodes/s")),
    goal("image size", ("image", &["image size"], FIVE_MILLION), Median, (Lower, 60.0, "B/file")),
    goal("memory per file, counted", ("memory", &["tree", "block map"], &[]), Sum, (Lower, 150.0, "B/file")),
    goal("memory per file, resident", ("memory", &["resident"], &[]), Median, (Lower, 150.0, "B/file")),
    goal("failover, killed: p50", ("failover", &["kill: first write"], &[]), Median, (Lower, 1000.0, "ms")),
    goal("- worst", ("failover", &["kill: first write"], &[]), Worst, (Lower, 2000.0, "ms")),
    goal("planned failover, 16 callers: gap", ("failover", &["planned: gap"], &[]), Median, (Lower, 100.0, "ms")),
    goal("- worst", ("failover", &["planned: gap"], &[]), Worst, (Lower, 100.0, "ms")),
    goal("start to serving, 1 M, digests", ("restart", &["start to serving, digests"], MILLION), Median, (Lower, 1.0, "s")),
    goal("start to serving, 5 M, digests", ("restart", &["start to serving, digests"], FIVE_MILLION), Median, (Lower, 2.0, "s")),
    goal("- bytes of reports, digests", ("restart", &["bytes of reports, digests"], FIVE_MILLION), Median, (Lower, 30_720.0, "B")),
];

impl Statistic {
    fn of(self, (name, figures, parts): Rows, document: &Document) -> Option<f64> {
        let rows: Vec<&Row> = document
            .benchmarks
            .iter()
            .filter(|benchmark| benchmark.name == name)
            .flat_map(|benchmark| &benchmark.rows)
            .filter(|row| {
                // Pad with spaces so that a pattern with a leading space matches only whole words.
                let load = format!(" {} ", row.load);
                figures.contains(&&*row.figure) && parts.iter().all(|part| load.contains(part))
            })
            .collect();
        let first = rows.first()?;
        match self {
            Self::Median => Some(first.median),
            Self::Sum => {
                (rows.len() == figures.len()).then(|| rows.iter().map(|row| row.median).sum())
            }
            Self::Best => rows.iter().map(|row| row.median).reduce(f64::max),
            Self::Worst => first.runs.iter().copied().reduce(f64::max),
            Self::P50 => Some(first.latency.as_ref()?.p50_us),
            Self::P99 => Some(first.latency.as_ref()?.p99_us),
            Self::Cpu => Some(first.cpu.as_ref()?.seconds),
        }
    }
}

impl Goal {
    const fn times(mut self, floor: Floor) -> Self {
        self.floor = Some(floor);
        self
    }

    fn value(&self, document: &Document) -> Option<f64> {
        self.take.of(self.rows, document)
    }

    /// Returns the value to reach in this run.
    fn target(&self, document: &Document) -> Option<f64> {
        Some(match self.floor {
            Some(floor) => self.goal * floor.scale * floor.take.of(floor.rows, document)?,
            None => self.goal,
        })
    }

    /// Returns the fraction of the goal achieved. A value of 1 or more means that the goal is met.
    fn achieved(&self, document: &Document) -> Option<f64> {
        let (value, target) = (self.value(document)?, self.target(document)?);
        Some(match self.better {
            Better::Higher => value / target,
            Better::Lower => target / value,
        })
    }
}

/// Returns whether every goal has a measured value.
#[must_use]
pub fn is_complete(document: &Document) -> bool {
    GOALS.iter().all(|goal| goal.achieved(document).is_some())
}

/// Formats the goals and measured values as a table.
#[must_use]
pub fn table(document: &Document) -> String {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header([
        "workload",
        "unit",
        "goal",
        "in this run",
        "Hadal",
        "vs. goal",
    ]);
    for goal in &GOALS {
        let value = goal.value(document);
        let sign = match goal.better {
            Better::Higher => ">=",
            Better::Lower => "<=",
        };
        table.add_row([
            goal.work.to_owned(),
            goal.unit.to_owned(),
            match goal.floor {
                Some(floor) => format!("{sign} {} x {}", goal.goal, floor.name),
                None => format!("{sign} {}", number(goal.goal)),
            },
            goal.target(document).map_or_else(String::new, number),
            value.map_or_else(|| "not measured".to_owned(), number),
            goal.achieved(document)
                .map_or_else(String::new, |achieved| {
                    let met = if achieved >= 1.0 { "met" } else { "missed" };
                    format!("{met}, {achieved:.2}")
                }),
        ]);
    }
    for column in 3..5 {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.to_string()
}

/// Writes `goals.md` and `goals.json` to `out`.
///
/// # Errors
/// Fails if the files cannot be written.
pub fn save(document: &Document, out: &Path) -> Result<()> {
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    document.save(&out.join("goals.json"))?;
    let mut page = format!(
        "# Goals\n\nGenerated by `cargo run --release -p hadal-bench -- {}`; do not \
         edit.\n\nMeasured on: {}.\n\nSee [hdfs.md](hdfs.md) for a comparison with HDFS, and \
         [SCALE.md](../SCALE.md) for why some goals are not met.\n\n{}\n",
        document.command,
        document.environment.line(),
        table(document)
    );
    page.push_str("\n## Tables\n");
    for benchmark in &document.benchmarks {
        page.push_str(&format!("\n```\n{}```\n", benchmark.table()));
    }
    let path = out.join("goals.md");
    std::fs::write(&path, page).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::{document, row};

    #[test]
    fn goal_finds_its_row_and_reports_fraction_achieved() {
        let mut measured = document(vec![row("mkdirs", &[50e3, 55e3, 60e3], Better::Higher)]);
        let mkdirs = &GOALS[0];
        assert_eq!(mkdirs.value(&measured), Some(55e3));
        assert_eq!(mkdirs.achieved(&measured), None, "the floor is missing");
        measured.benchmarks.push(BenchmarkResult {
            name: "edits".into(),
            notes: Vec::new(),
            rows: vec![row(
                "edits to the quorum",
                &[110e3 / mkdirs.goal; 3],
                Higher,
            )],
        });
        let at_most = goal("", mkdirs.rows, Median, (Lower, 110e3, ""));
        assert_eq!(at_most.achieved(&measured), Some(2.0));
        let text = table(&measured);
        assert!(text.contains("missed, 0.50"), "{text}");
        assert!(text.contains("not measured"), "{text}");
    }

    /// A pattern for 1 caller must not match "61 callers", and a pattern for 1,000,000 must not
    /// match 11,000,000.
    #[test]
    fn load_patterns_match_whole_numbers() {
        let mut one = row("mkdirs", &[1.0, 2.0, 3.0], Better::Higher);
        one.load = "61 callers, 1 connections".into();
        let goal = GOALS.iter().find(|goal| goal.rows.2 == CALLERS_1).unwrap();
        assert_eq!(goal.value(&document(vec![one.clone()])), None);
        one.load = "1 callers, 1 connections".into();
        assert!(goal.value(&document(vec![one])).is_some());
    }

    #[test]
    fn memory_is_the_sum_of_tree_and_map() {
        let goal = GOALS
            .iter()
            .find(|goal| goal.take == Statistic::Sum)
            .unwrap();
        let mut rows = vec![row("tree", &[60.0, 60.0, 60.0], Better::Lower)];
        let named = |rows: &[Row]| {
            let mut measured = document(rows.to_vec());
            measured.benchmarks[0].name = "memory".into();
            measured
        };
        assert_eq!(goal.value(&named(&rows)), None);
        rows.push(row("block map", &[42.0, 42.0, 42.0], Better::Lower));
        assert_eq!(goal.value(&named(&rows)), Some(102.0));
    }
}
