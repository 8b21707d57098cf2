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

/// A performance target and the rows that measure it.
struct Goal {
    work: &'static str,
    benchmark: &'static str,
    figures: &'static [&'static str],
    /// Substrings that the row's load description must contain.
    load: &'static [&'static str],
    take: Statistic,
    goal: f64,
    better: Better,
    unit: &'static str,
}

const fn goal(
    work: &'static str,
    (benchmark, figures, load): (
        &'static str,
        &'static [&'static str],
        &'static [&'static str],
    ),
    take: Statistic,
    (better, goal, unit): (Better, f64, &'static str),
) -> Goal {
    Goal {
        work,
        benchmark,
        figures,
        load,
        take,
        goal,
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

#[rustfmt::skip]
const GOALS: [Goal; 34] = [
    goal("mkdirs, 64 callers", ("namespace", &["mkdirs"], CALLERS_64), Median, (Higher, 110e3, "ops/s")),
    goal("- p99", ("namespace", &["mkdirs"], CALLERS_64), P99, (Lower, 3e3, "us")),
    goal("create + complete, 64 callers", ("namespace", &["create"], CALLERS_64), Median, (Higher, 57e3, "ops/s")),
    goal("rename, 64 callers", ("namespace", &["rename"], CALLERS_64), Median, (Higher, 91e3, "ops/s")),
    goal("delete, 64 callers", ("namespace", &["delete"], CALLERS_64), Median, (Higher, 113e3, "ops/s")),
    goal("getFileInfo, 64 callers", ("namespace", &["fileStatus"], CALLERS_64), Median, (Higher, 300e3, "ops/s")),
    goal("mkdirs, one caller: p50", ("namespace", &["mkdirs"], CALLERS_1), P50, (Lower, 450.0, "us")),
    goal("edits to the quorum, best row", ("edits", &["edits to the quorum"], ANY_LOAD), Best, (Higher, 600e3, "txn/s")),
    goal("full block report, first, 1 M", ("block-report", &["full report, first"], MILLION), Median, (Higher, 30e6, "replicas/s")),
    goal("full block report, first, 5 M", ("block-report", &["full report, first"], FIVE_MILLION), Median, (Higher, 30e6, "replicas/s")),
    goal("report, nothing changed, 1 M", ("block-report", &["digest report, nothing changed"], MILLION), Median, (Lower, 1.0, "ms/storage")),
    goal("report, nothing changed, 5 M", ("block-report", &["digest report, nothing changed"], FIVE_MILLION), Median, (Lower, 1.0, "ms/storage")),
    goal("- bytes", ("block-report", &["digest report, nothing changed: bytes"], FIVE_MILLION), Median, (Lower, 1024.0, "B/storage")),
    goal("write x3, loopback", ("pipeline", &["write"], &["MiB, rep"]), Median, (Higher, 720.0, "MB/s")),
    goal("- CPU time", ("pipeline", &["write"], &["MiB, rep"]), Cpu, (Lower, 2.4, "CPU-s/GiB")),
    goal("write x3, MTU 1452", ("pipeline", &["write"], MTU_1452), Median, (Higher, 340.0, "MB/s")),
    goal("- CPU time", ("pipeline", &["write"], MTU_1452), Cpu, (Lower, 5.7, "CPU-s/GiB")),
    goal("read, over loopback", ("pipeline", &["read, remote"], &["MiB, one"]), Median, (Higher, 2500.0, "MB/s")),
    goal("- CPU time", ("pipeline", &["read, remote"], &["MiB, one"]), Cpu, (Lower, 0.8, "CPU-s/GiB")),
    goal("read, same host, cached", ("pipeline", &["read, same host, cached"], &["MiB, one"]), Median, (Higher, 6000.0, "MB/s")),
    goal("read, same host, cold", ("pipeline", &["read, same host, cold"], &["MiB, one"]), Median, (Higher, 2000.0, "MB/s")),
    goal("small files, 16 callers", ("small-files", &["create + write + close"], &["16 callers"]), Median, (Higher, 2400.0, "files/s")),
    goal("image load, 1 M files", ("image", &["load"], MILLION), Median, (Higher, 5e6, "inodes/s")),
    goal("image load, 5 M files", ("image", &["load"], FIVE_MILLION), Median, (Higher, 5e6, "inodes/s")),
    goal("image size", ("image", &["image size"], FIVE_MILLION), Median, (Lower, 60.0, "B/file")),
    goal("memory per file, counted", ("memory", &["tree", "block map"], &[]), Sum, (Lower, 110.0, "B/file")),
    goal("memory per file, resident", ("memory", &["resident"], &[]), Median, (Lower, 110.0, "B/file")),
    goal("failover, killed: p50", ("failover", &["kill: first write"], &[]), Median, (Lower, 1000.0, "ms")),
    goal("- worst", ("failover", &["kill: first write"], &[]), Worst, (Lower, 2000.0, "ms")),
    goal("planned failover, 16 callers: gap", ("failover", &["planned: gap"], &[]), Median, (Lower, 100.0, "ms")),
    goal("- worst", ("failover", &["planned: gap"], &[]), Worst, (Lower, 100.0, "ms")),
    goal("start to serving, 1 M, digests", ("restart", &["start to serving, digests"], MILLION), Median, (Lower, 1.0, "s")),
    goal("start to serving, 5 M, digests", ("restart", &["start to serving, digests"], FIVE_MILLION), Median, (Lower, 2.0, "s")),
    goal("- bytes of reports, digests", ("restart", &["bytes of reports, digests"], FIVE_MILLION), Median, (Lower, 30_720.0, "B")),
];

impl Goal {
    fn value(&self, document: &Document) -> Option<f64> {
        let rows: Vec<&Row> = document
            .benchmarks
            .iter()
            .filter(|benchmark| benchmark.name == self.benchmark)
            .flat_map(|benchmark| &benchmark.rows)
            .filter(|row| {
                // Pad with spaces so that a pattern with a leading space matches only whole words.
                let load = format!(" {} ", row.load);
                self.figures.contains(&&*row.figure)
                    && self.load.iter().all(|part| load.contains(part))
            })
            .collect();
        let first = rows.first()?;
        match self.take {
            Statistic::Median => Some(first.median),
            Statistic::Sum => {
                (rows.len() == self.figures.len()).then(|| rows.iter().map(|row| row.median).sum())
            }
            Statistic::Best => rows.iter().map(|row| row.median).reduce(f64::max),
            Statistic::Worst => first.runs.iter().copied().reduce(f64::max),
            Statistic::P50 => Some(first.latency.as_ref()?.p50_us),
            Statistic::P99 => Some(first.latency.as_ref()?.p99_us),
            Statistic::Cpu => Some(first.cpu.as_ref()?.seconds),
        }
    }

    /// Returns the fraction of the goal achieved. A value of 1 or more means that the goal is met.
    fn achieved(&self, value: f64) -> f64 {
        match self.better {
            Better::Higher => value / self.goal,
            Better::Lower => self.goal / value,
        }
    }
}

/// Returns whether every goal has a measured value.
#[must_use]
pub fn is_complete(document: &Document) -> bool {
    GOALS.iter().all(|goal| goal.value(document).is_some())
}

/// Formats the goals and measured values as a table.
#[must_use]
pub fn table(document: &Document) -> String {
    let mut table = Table::new();
    table
        .load_style(presets::ASCII_MARKDOWN)
        .set_header(["workload", "unit", "goal", "Hadal", "vs. goal"]);
    for goal in &GOALS {
        let value = goal.value(document);
        let sign = match goal.better {
            Better::Higher => ">=",
            Better::Lower => "<=",
        };
        table.add_row([
            goal.work.to_owned(),
            goal.unit.to_owned(),
            format!("{sign} {}", number(goal.goal)),
            value.map_or_else(|| "not measured".to_owned(), number),
            value.map_or_else(String::new, |value| {
                let achieved = goal.achieved(value);
                let met = if achieved >= 1.0 { "met" } else { "missed" };
                format!("{met}, {achieved:.2}")
            }),
        ]);
    }
    for column in 2..4 {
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
        let measured = document(vec![row("mkdirs", &[50e3, 55e3, 60e3], Better::Higher)]);
        let mkdirs = &GOALS[0];
        assert_eq!(mkdirs.value(&measured), Some(55e3));
        assert_eq!(mkdirs.achieved(55e3), 0.5);
        let p99 = &GOALS[1];
        assert_eq!(p99.take, Statistic::P99);
        assert!((p99.achieved(1500.0) - 2.0).abs() < 1e-9);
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
        let goal = GOALS.iter().find(|goal| goal.load == CALLERS_1).unwrap();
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
