//! Records simulator runs in `tests/FIGURES.md`, one row each.

use crate::report::Counters;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The results of running a range of seeds.
pub struct Record<'a> {
    /// The name of the scenario.
    pub scenario: &'a str,
    /// The seed range, as written on the command line.
    pub seeds: String,
    /// The duration of fault injection per seed, in virtual minutes.
    pub minutes: u64,
    /// Number of seeds that had no violation.
    pub passed: u64,
    /// Number of seeds that had a violation.
    pub failed: u64,
    /// CPU seconds per seed.
    pub seconds_per_seed: f64,
    /// The counters, summed over all seeds.
    pub counters: &'a Counters,
}

/// Returns the root of the repository that this binary was built from.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Appends a row for the run.
///
/// # Errors
/// Fails if the file does not exist or cannot be written.
pub fn record(run: &Record<'_>) -> io::Result<()> {
    let (date, commit) = (chrono::Utc::now().date_naive(), commit());
    let path = root().join("tests/FIGURES.md");
    let mut file = OpenOptions::new().append(true).open(path)?;
    writeln!(
        file,
        "| {date} | {commit} | {} | {} | {} | {} | {} | {:.2} | {} | {} |",
        run.scenario,
        run.seeds,
        run.minutes,
        run.passed,
        run.failed,
        run.seconds_per_seed,
        run.counters.get("operations acknowledged"),
        run.counters.get("bytes read back"),
    )
}

fn commit() -> String {
    let output = Command::new("git")
        .args(["rev-parse", "--short", "HEAD"])
        .current_dir(root())
        .output();
    match output {
        Ok(output) if output.status.success() => {
            String::from_utf8_lossy(&output.stdout).trim().to_owned()
        }
        _ => "unknown".to_owned(),
    }
}
