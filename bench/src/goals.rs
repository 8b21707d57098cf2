//! `goals`: compares Hadal's results with its performance goals. Failover with a million files is
//! slow to measure, so it runs separately (`failover --files`).

use crate::hosts::finish;
use crate::report::{BenchmarkResult, Better, Document, Row, amount};
use crate::scratch_journal::JOURNALNODES;
use crate::settings::Settings;
use crate::text_table::TextTable;
use crate::{
    block_report, edits, failover, image, memory, namespace, pipeline, quic, restart, small_files,
};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Sizes for the block report, image and restart benchmarks.
const SIZES: [usize; 2] = [1_000_000, 5_000_000];
/// The number of files for the memory benchmark.
const MEMORY_FILES: usize = 10_000_000;
/// How many times the active NameNode is killed.
const KILLS: usize = 10;
/// The release with the fastest reports and restarts. Change it only to a faster one, so that a
/// regression never becomes the goal.
const BASELINE: &str = "0.3.0";
const NOT_MEASURED: &str = "not measured";

fn baseline_name(benchmark: &str) -> String {
    format!("{benchmark} ({BASELINE})")
}

/// Runs one benchmark with the `hadal-bench` of [`BASELINE`].
fn measure_baseline(program: &Path, arguments: &str, runs: usize) -> Result<BenchmarkResult> {
    let json = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(program);
    command
        .args(arguments.split(' '))
        .arg(format!("--runs={runs}"));
    finish(command.arg("--json").arg(json.path()))?;
    let mut document = Document::load(json.path())?;
    let version = &document.environment.hadal;
    ensure!(
        version.split(' ').next() == Some(BASELINE),
        "--baseline {} is version {version}; use hadal-bench {BASELINE}",
        program.display()
    );
    let mut result = document
        .benchmarks
        .pop()
        .context("the baseline has no results")?;
    result.name = baseline_name(&result.name);
    Ok(result)
}

/// Runs a tiny benchmark with the baseline, so that a wrong program does not waste a whole run.
///
/// # Errors
/// Fails if `program` is not the `hadal-bench` of the release that the goals name.
pub fn check_baseline(program: &Path) -> Result<()> {
    measure_baseline(program, "image --files 1000", 3).map(drop)
}

/// Runs every benchmark that has a goal, at the size that the goal specifies. If a benchmark fails,
/// its error is printed and the table marks its results as missing. The `baseline` program runs
/// right after each benchmark that is compared with it.
#[must_use]
pub fn measure(settings: &Settings, baseline: Option<&Path>) -> Vec<BenchmarkResult> {
    let with = |change: fn(&mut Settings)| {
        let mut settings = settings.clone();
        change(&mut settings);
        settings
    };
    let callers = with(|it| it.threads = vec![1, 64]);
    let writers = with(|it| it.threads = vec![16]);
    let memory = with(|it| it.files = Some(MEMORY_FILES));
    let kills = with(|it| it.runs = it.runs.max(KILLS));
    let loopback = with(|it| it.mtu = Some(0));
    let mut benchmarks = Vec::new();
    let mut keep = |result: Result<BenchmarkResult>| match result {
        Ok(benchmark) => {
            eprintln!("{}", benchmark.table());
            benchmarks.push(benchmark);
        }
        Err(error) => eprintln!("hadal-bench: {error:#}"),
    };
    keep(quic::run(settings));
    keep(edits::run(settings));
    keep(namespace::run(&callers));
    keep(small_files::run(&writers));
    keep(pipeline::run(settings));
    keep(pipeline::run(&loopback));
    for files in SIZES {
        let mut sized = settings.clone();
        sized.files = Some(files);
        sized.blocks = vec![files];
        let mut pair = |result, command: &str| {
            keep(result);
            if let Some(program) = baseline {
                keep(measure_baseline(
                    program,
                    &format!("{command} {files}"),
                    settings.runs,
                ));
            }
        };
        pair(block_report::run(&sized), "block-report --blocks");
        pair(image::run(&sized), "image --files");
        pair(restart::run(&sized), "restart --files");
    }
    keep(memory::run(&memory));
    keep(failover::run(&kills));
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
    /// Other work that takes turns with `rows`. Both are rates.
    then: Option<Rows>,
}

const fn floor(name: &'static str, rows: Rows, take: Statistic, scale: f64) -> Floor {
    Floor {
        name,
        rows,
        take,
        scale,
        then: None,
    }
}

#[derive(Clone, Copy)]
enum Reference {
    /// The goal is absolute.
    Unit,
    Floor(Floor),
    /// The same rows, measured with [`BASELINE`] in the same run.
    Baseline,
}

/// A performance target and the rows that measure it.
struct Goal {
    work: &'static str,
    rows: Rows,
    take: Statistic,
    /// A multiple of `reference`.
    goal: f64,
    reference: Reference,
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
        reference: Reference::Unit,
        better,
        unit,
    }
}

use Better::{Higher, Lower};
use Statistic::{Best, Cpu, Median, P50, P99, Sum, Worst};

const CALLERS_64: &[&str] = &["64 callers"];
const CALLERS_1: &[&str] = &[" 1 caller"];
const MILLION: &[&str] = &[" 1000000 "];
const FIVE_MILLION: &[&str] = &[" 5000000 "];
const ANY_LOAD: &[&str] = &[];
const MTU_1452: &[&str] = &["MTU 1452"];

const EDITS_64: Rows = ("edits", &["edits to the quorum"], CALLERS_64);
const EDITS_1: Rows = ("edits", &["edits to the quorum"], CALLERS_1);
const LOOKUPS_64: Rows = ("namespace", &["fileStatus"], CALLERS_64);
const CALLS_64: Rows = ("quic", &["call"], &["MTU 1452, 64 "]);
const STREAM_1452: Rows = ("quic", &["stream"], MTU_1452);
const STREAM_65000: Rows = ("quic", &["stream"], &["MTU 65000"]);
const DISK_READ: Rows = ("pipeline", &["limit: disk sequential read"], ANY_LOAD);
const DISK_WRITE: Rows = ("pipeline", &["limit: disk sequential write"], ANY_LOAD);
const CACHED_READ: Rows = ("pipeline", &["limit: page cache read"], ANY_LOAD);
/// The bytes that one edit writes to the device that the JournalNodes share.
const EDIT_BYTES: f64 = JOURNALNODES as f64 * (edits::RECORD_BYTES + edits::FRAMING_BYTES) as f64;

const EDITS: Floor = floor("bare edits", EDITS_64, Median, 1.0);
/// Bare edits alone are out of reach with 64 callers on two cores. On 0.5.0, a batch costs about
/// 280 µs of CPU time and each call 8 more, and the callers wait for one batch together. So this
/// floor also pays for the call, at the price of a `getFileInfo`.
const EDITS_AND_CALLS: Floor = Floor {
    then: Some(LOOKUPS_64),
    ..floor("edits and lookups in turn", EDITS_64, Median, 1.0)
};
const EDITS_P50: Floor = floor("p50 of bare edits", EDITS_64, P50, 1.0);
const ONE_EDIT: Floor = floor("a bare edit", EDITS_1, P50, 1.0);
const CALLS: Floor = floor("bare QUIC calls", CALLS_64, Median, 1.0);
const ETHERNET: Floor = floor("a QUIC stream", STREAM_1452, Median, 1e3);
const ETHERNET_CPU: Floor = floor("a QUIC stream", STREAM_1452, Cpu, 1.0);
const LOOPBACK: Floor = floor("a QUIC stream", STREAM_65000, Median, 1e3);
const LOOPBACK_CPU: Floor = floor("a QUIC stream", STREAM_65000, Cpu, 1.0);
const DISK: Floor = floor("the disk", DISK_READ, Median, 1e3);
const DISK_SHARE: Floor = floor("a third of the disk", DISK_WRITE, Median, 1e9 / EDIT_BYTES);
const PAGE_CACHE: Floor = floor("the page cache", CACHED_READ, Median, 1e3);

const fn full_report(size: &'static [&'static str]) -> Floor {
    let rows: Rows = ("block-report", &["full report, nothing changed"], size);
    floor("a full report", rows, P50, 1e-3)
}

/// Sizes in bytes are absolute, because they do not depend on the machine. So are failover times,
/// which clients must tolerate on any machine. A ratio with no stated reason is a rate that Hadal
/// was designed for, divided by its floor on the machine of that time.
#[rustfmt::skip]
const GOALS: [Goal; 34] = [
    goal("mkdirs, 64 callers", ("namespace", &["mkdirs"], CALLERS_64), Median, (Higher, 0.9, "ops/s")).times(EDITS_AND_CALLS),
    goal("- p99", ("namespace", &["mkdirs"], CALLERS_64), P99, (Lower, 6.1, "us")).times(EDITS_P50),
    goal("create + complete, 64 callers", ("namespace", &["create"], CALLERS_64), Median, (Higher, 0.47, "ops/s")).times(EDITS_AND_CALLS),
    goal("rename, 64 callers", ("namespace", &["rename"], CALLERS_64), Median, (Higher, 0.75, "ops/s")).times(EDITS_AND_CALLS),
    goal("delete, 64 callers", ("namespace", &["delete"], CALLERS_64), Median, (Higher, 0.93, "ops/s")).times(EDITS_AND_CALLS),
    goal("getFileInfo, 64 callers", LOOKUPS_64, Median, (Higher, 0.64, "ops/s")).times(CALLS),
    goal("mkdirs, one caller: p50", ("namespace", &["mkdirs"], CALLERS_1), P50, (Lower, 1.5, "us")).times(ONE_EDIT),
    // A saturated journal should use half of its disk's write rate. Three JournalNodes share one.
    goal("edits to the quorum, best row", ("edits", &["edits to the quorum"], ANY_LOAD), Best, (Higher, 0.5, "txn/s")).times(DISK_SHARE),
    // The baseline has no index by storage, and maintaining one may cost a fifth of the rate.
    goal("full block report, first, 1 M", ("block-report", &["full report, first"], MILLION), Median, (Higher, 0.8, "replicas/s")).times_baseline(),
    goal("full block report, first, 5 M", ("block-report", &["full report, first"], FIVE_MILLION), Median, (Higher, 0.8, "replicas/s")).times_baseline(),
    // Digests are worth their complexity only if they save two orders of magnitude.
    goal("report, nothing changed, 1 M", ("block-report", &["digest report, nothing changed"], MILLION), Median, (Lower, 0.01, "ms/storage")).times(full_report(MILLION)),
    goal("report, nothing changed, 5 M", ("block-report", &["digest report, nothing changed"], FIVE_MILLION), Median, (Lower, 0.01, "ms/storage")).times(full_report(FIVE_MILLION)),
    goal("- bytes", ("block-report", &["digest report, nothing changed: bytes"], FIVE_MILLION), Median, (Lower, 1024.0, "B/storage")),
    goal("write x3, loopback", ("pipeline", &["write"], &["MiB, rep"]), Median, (Higher, 0.13, "MB/s")).times(LOOPBACK),
    goal("- CPU time", ("pipeline", &["write"], &["MiB, rep"]), Cpu, (Lower, 6.5, "CPU-s/GiB")).times(LOOPBACK_CPU),
    goal("write x3, MTU 1452", ("pipeline", &["write"], MTU_1452), Median, (Higher, 0.4, "MB/s")).times(ETHERNET),
    goal("- CPU time", ("pipeline", &["write"], MTU_1452), Cpu, (Lower, 2.4, "CPU-s/GiB")).times(ETHERNET_CPU),
    goal("read, over loopback", ("pipeline", &["read, remote"], &["MiB, one"]), Median, (Higher, 0.45, "MB/s")).times(LOOPBACK),
    goal("- CPU time", ("pipeline", &["read, remote"], &["MiB, one"]), Cpu, (Lower, 2.2, "CPU-s/GiB")).times(LOOPBACK_CPU),
    // A plain read passes over the data once, and verifying checksums adds a second pass.
    goal("read, same host, cached", ("pipeline", &["read, same host, cached"], &["MiB, one"]), Median, (Higher, 0.5, "MB/s")).times(PAGE_CACHE),
    goal("read, same host, cold", ("pipeline", &["read, same host, cold"], &["MiB, one"]), Median, (Higher, 0.67, "MB/s")).times(DISK),
    goal("small files, 16 callers", ("small-files", &["create + write + close"], &["16 callers"]), Median, (Higher, 0.02, "files/s")).times(EDITS),
    // An upgrade must not slow down a restart. The same goes for the start to serving, below.
    goal("image load, 1 M files", ("image", &["load"], MILLION), Median, (Higher, 1.0, "inodes/s")).times_baseline(),
    goal("image load, 5 M files", ("image", &["load"], FIVE_MILLION), Median, (Higher, 1.0, "inodes/s")).times_baseline(),
    goal("image size", ("image", &["image size"], FIVE_MILLION), Median, (Lower, 60.0, "B/file")),
    goal("memory per file, counted", ("memory", &["tree", "block map"], &[]), Sum, (Lower, 150.0, "B/file")),
    goal("memory per file, resident", ("memory", &["resident"], &[]), Median, (Lower, 150.0, "B/file")),
    goal("failover, killed: p50", ("failover", &["kill: first write"], &[]), Median, (Lower, 1000.0, "ms")),
    goal("- worst", ("failover", &["kill: first write"], &[]), Worst, (Lower, 2000.0, "ms")),
    goal("planned failover, 16 callers: gap", ("failover", &["planned: gap"], &[]), Median, (Lower, 100.0, "ms")),
    goal("- worst", ("failover", &["planned: gap"], &[]), Worst, (Lower, 100.0, "ms")),
    goal("start to serving, 1 M, digests", ("restart", &["start to serving, digests"], MILLION), Median, (Lower, 1.0, "s")).times_baseline(),
    goal("start to serving, 5 M, digests", ("restart", &["start to serving, digests"], FIVE_MILLION), Median, (Lower, 1.0, "s")).times_baseline(),
    goal("- bytes of reports, digests", ("restart", &["bytes of reports, digests"], FIVE_MILLION), Median, (Lower, 30_720.0, "B")),
];

impl Statistic {
    fn of(
        self,
        (name, figures, parts): (&str, &[&str], &[&str]),
        document: &Document,
    ) -> Option<f64> {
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

impl Floor {
    fn value(self, document: &Document) -> Option<f64> {
        let first = self.scale * self.take.of(self.rows, document)?;
        Some(match self.then {
            Some(rows) => 1.0 / (1.0 / first + 1.0 / self.take.of(rows, document)?),
            None => first,
        })
    }
}

impl Goal {
    const fn times(mut self, floor: Floor) -> Self {
        self.reference = Reference::Floor(floor);
        self
    }

    const fn times_baseline(mut self) -> Self {
        self.reference = Reference::Baseline;
        self
    }

    fn value(&self, document: &Document) -> Option<f64> {
        self.take.of(self.rows, document)
    }

    /// Returns the value to reach in this run.
    fn target(&self, document: &Document) -> Option<f64> {
        let (name, figures, parts) = self.rows;
        let reference = match self.reference {
            Reference::Unit => 1.0,
            Reference::Floor(floor) => floor.value(document)?,
            Reference::Baseline => self
                .take
                .of((baseline_name(name).as_str(), figures, parts), document)?,
        };
        Some(self.goal * reference)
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

/// Returns whether everything that the run attempted has a measured value.
#[must_use]
pub fn is_complete(document: &Document, has_baseline: bool) -> bool {
    GOALS.iter().all(|goal| match goal.reference {
        Reference::Baseline if !has_baseline => goal.value(document).is_some(),
        _ => goal.achieved(document).is_some(),
    })
}

/// Formats the goals and measured values as a table.
#[must_use]
pub fn table(document: &Document) -> TextTable {
    let mut table = TextTable::new(
        "Goals",
        &["workload", "goal", "in this run", "Hadal", "vs. goal"],
    );
    for goal in &GOALS {
        let value = goal.value(document);
        let show = |value| amount(value, goal.unit);
        let sign = match goal.better {
            Better::Higher => ">=",
            Better::Lower => "<=",
        };
        table.push([
            goal.work.to_owned(),
            match goal.reference {
                Reference::Unit => format!("{sign} {}", show(goal.goal)),
                Reference::Floor(floor) => format!("{sign} {} x {}", goal.goal, floor.name),
                Reference::Baseline => format!("{sign} {} x release {BASELINE}", goal.goal),
            },
            goal.target(document).map_or(NOT_MEASURED.into(), show),
            value.map_or(NOT_MEASURED.into(), show),
            goal.achieved(document)
                .map_or("unknown".into(), |achieved| {
                    let met = if achieved >= 1.0 { "met" } else { "missed" };
                    format!("{met}, {achieved:.2}")
                }),
        ]);
    }
    table.notes = caveats(document);
    table
}

/// Says where the run's own notes show that it did not measure what the goals are about.
fn caveats(document: &Document) -> Vec<String> {
    let benchmarks = || document.benchmarks.iter();
    // The notes list only the settings that differ from the defaults.
    let settings = benchmarks()
        .flat_map(|it| &it.notes)
        .flat_map(|it| it.split([',', ';']));
    let shards: BTreeSet<&str> = settings
        .map(str::trim)
        .filter(|it| it.contains(".shards = "))
        .collect();
    let mut caveats = Vec::new();
    if !shards.is_empty() {
        let shards = Vec::from_iter(shards).join("` and `");
        caveats.push(format!(
            "**This run's clusters had `{shards}`, not the default number of shards.**"
        ));
    }
    let has_deletions =
        |it: &BenchmarkResult| !it.notes.iter().any(|it| it == small_files::NO_DELETIONS);
    if benchmarks().any(|it| it.name == "small-files" && has_deletions(it)) {
        caveats.push("The rate of small files includes the previous round's deletions.".into());
    }
    caveats
}

/// Writes the data and the full report to `out`.
///
/// # Errors
/// Fails if the files cannot be written.
pub fn save(document: &Document, out: &Path) -> Result<()> {
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    document.save(&out.join("goals.json"))?;
    let mut page = format!(
        "# Goals\n\nGenerated by `hadal-bench {}`; do not \
         edit.\n\nMeasured on: {}.\n\nThe handbook's performance page explains why some goals \
         are not met.\n\n{}\n",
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
        let mkdirs = &GOALS[0];
        // Taking turns halves this rate.
        let floor = [220e3 / mkdirs.goal; 3];
        let mut measured = document(vec![
            row("mkdirs", &[50e3, 55e3, 60e3], Higher),
            row("fileStatus", &floor, Higher),
        ]);
        assert_eq!(mkdirs.value(&measured), Some(55e3));
        assert_eq!(mkdirs.achieved(&measured), None, "the floor is missing");
        measured.benchmarks.push(BenchmarkResult {
            name: "edits".into(),
            notes: Vec::new(),
            rows: vec![row("edits to the quorum", &floor, Higher)],
        });
        let at_most = goal("", mkdirs.rows, Median, (Lower, 110e3, ""));
        assert_eq!(at_most.achieved(&measured), Some(2.0));
        let text = table(&measured).grid();
        assert!(text.contains("missed, 0.50"), "{text}");
        assert!(text.contains("not measured"), "{text}");
    }

    #[test]
    fn a_goal_has_no_verdict_until_its_baseline_is_measured() {
        let restart = |name: String, seconds| BenchmarkResult {
            name,
            notes: Vec::new(),
            rows: vec![Row {
                load: "5000000 files".into(),
                ..row("start to serving, digests", &[seconds], Lower)
            }],
        };
        let cells = |measured: &Document| {
            let text = table(measured).grid();
            let line = text.lines().find(|it| it.contains("serving, 5 M")).unwrap();
            let cells: Vec<&str> = line.split('|').map(str::trim).collect();
            cells[3..6].join("; ")
        };
        let mut measured = document(Vec::new());
        measured.benchmarks.push(restart("restart".into(), 4.0));
        assert_eq!(cells(&measured), "not measured; 4.00 s; unknown");
        measured
            .benchmarks
            .push(restart(baseline_name("restart"), 2.0));
        assert_eq!(cells(&measured), "2.00 s; 4.00 s; missed, 0.50");
    }

    #[test]
    fn a_run_with_other_settings_says_so() {
        let caveats = |notes: [&str; 2]| {
            let mut measured = document(Vec::new());
            measured.benchmarks[0].name = "small-files".into();
            measured.benchmarks[0].notes = notes.map(String::from).into();
            table(&measured).notes.concat()
        };
        assert_eq!(
            caveats([small_files::NO_DELETIONS, "3 DataNodes; a.b = 1"]),
            ""
        );
        let text = caveats(["", "3 DataNodes; datanode.shards = 4, a.b = 1"]);
        harness::assert_contains(&text, &["`datanode.shards = 4`, not", "deletions"]);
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
