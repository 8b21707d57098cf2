//! Compares the two disk I/O backends. Each round runs a benchmark once with each of them, in
//! alternating order, so that a drift in the machine's speed cancels out.
//!
//! DataNodes have two volumes, so they write replicas on threads with either backend.

use crate::compare::{Pair, pairs};
use crate::report::{Document, amount, number};
use crate::settings::Settings;
use crate::stats::median;
use crate::text_table::TextTable;
use anyhow::{Context, Result, ensure};
use hadal_shard::IoBackend;
use std::process::{Command, Stdio};

/// The benchmarks that depend on disk I/O, with their options.
const BENCHMARKS: [(&str, &str); 6] = [
    ("disk", "--bytes 512MiB"),
    ("edits", "--threads 1,64"),
    ("namespace", "--op mkdirs --threads 1,64"),
    ("small-files", "--threads 1,64"),
    ("pipeline", "--bytes 512MiB"),
    ("flush", ""),
];

const COLUMNS: [&str; 8] = [
    "Benchmark",
    "Figure",
    "Load",
    "io_uring",
    "Threads",
    "Speed",
    "Range",
    "CPU time",
];
const NOTE: &str = "Each figure is the median over all rounds. Speed and CPU time are those of threads relative to io_uring in the same round.";

/// Runs `settings.runs` rounds of each benchmark.
///
/// # Errors
/// Fails if io_uring is unavailable, or if a benchmark fails.
pub fn run(settings: &Settings) -> Result<TextTable> {
    hadal_shard::probe_ring()?;
    let mut table = TextTable::new("Results", &COLUMNS);
    table.notes.push(NOTE.into());
    for benchmark in BENCHMARKS
        .into_iter()
        .filter(|(name, _)| settings.selects(name))
    {
        let mut rounds = Vec::new();
        for round in 0..settings.runs {
            eprintln!("{}: round {} of {}", benchmark.0, round + 1, settings.runs);
            let run = |backend| measure(benchmark, backend, settings);
            rounds.push(if round % 2 == 0 {
                (run(IoBackend::IoUring)?, run(IoBackend::Threads)?)
            } else {
                let threads = run(IoBackend::Threads)?;
                (run(IoBackend::IoUring)?, threads)
            });
        }
        let rounds: Vec<_> = rounds
            .iter()
            .map(|(ring, threads)| pairs(ring, threads))
            .collect();
        for index in 0..rounds[0].len() {
            let samples: Option<Vec<_>> = rounds.iter().map(|it| it.get(index)).collect();
            let cells = samples
                .and_then(|it| line(&it))
                .with_context(|| format!("the runs of {} have different rows", benchmark.0))?;
            table.push(cells);
        }
    }
    Ok(table)
}

/// Uses a child process, because a process and the nodes that it starts have only one backend.
fn measure(
    (name, options): (&str, &str),
    backend: IoBackend,
    settings: &Settings,
) -> Result<Document> {
    let result = tempfile::NamedTempFile::new()?;
    let seconds = format!("--seconds={}", settings.time.as_secs_f64());
    let status = Command::new(std::env::current_exe()?)
        .env("HADAL_DISK__BACKEND", backend.name())
        .arg(name)
        .args(options.split_whitespace())
        .args(crate::options::uses(name, "seconds").then_some(seconds))
        .arg("--dir")
        .arg(&settings.dir)
        .arg("--json")
        .arg(result.path())
        .stdout(Stdio::null())
        .status()?;
    ensure!(status.success(), "{name} failed with {backend}: {status}");
    Document::load(result.path())
}

/// Summarizes one row over all rounds.
fn line(rounds: &[&Pair<'_>]) -> Option<[String; 8]> {
    let all = |take: fn(&Pair<'_>) -> Option<f64>| -> Option<Vec<f64>> {
        rounds.iter().map(|pair| take(pair)).collect()
    };
    let middle = |take| Some(number(median(&all(take)?)?));
    let row = rounds[0].first?;
    let figure = |take| Some(amount(median(&all(take)?)?, &row.unit));
    let range = all(|pair| pair.gain()).map(|mut gains| {
        gains.sort_by(f64::total_cmp);
        format!("{:.2} to {:.2}", gains[0], gains[gains.len() - 1])
    });
    let cpu =
        middle(|pair| Some(pair.second?.cpu.as_ref()?.seconds / pair.first?.cpu.as_ref()?.seconds));
    let cells = [
        rounds[0].benchmark,
        &row.figure,
        &row.load,
        &figure(|pair| Some(pair.first?.median))?,
        &figure(|pair| Some(pair.second?.median))?,
        &middle(|pair| pair.gain()).unwrap_or_default(),
        &range.unwrap_or_default(),
        &cpu.unwrap_or_default(),
    ];
    Some(cells.map(String::from))
}
