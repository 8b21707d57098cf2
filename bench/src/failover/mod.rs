//! `failover`: measures the impact of a failover on callers. The active NameNode is either killed
//! under load or replaced gracefully.

mod load;
mod split;

use crate::cluster::{Cluster, runtime};
use crate::fill;
use crate::report::{BenchmarkResult, Better, Row, Run, amount};
use crate::settings::Settings;
use crate::stats::{Latencies, median};
use anyhow::{Context, Result};
use hadal_client_core::Dfs;
use load::{CALLERS, Load, WORK, first_after, longest_gap};
use split::Split;
use std::time::{Duration, Instant, SystemTime};

const ROOT: &str = "/bench/failover";
/// The number of files in the smallest namespace, which is the baseline for larger ones.
const FILES: usize = 1_000;
/// How long the load runs before the failover. It also runs for this long after writes resume.
const STEADY: Duration = Duration::from_millis(1_500);

/// Runs the benchmark with a thousand files, and again with `settings.files` files if that number
/// is larger.
///
/// # Errors
/// Returns an error if the cluster does not start, a call fails, or an acknowledged write is lost.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let cluster = Cluster::open_with(settings, 2)?;
    let runtime = runtime()?;
    let requested = settings.files.unwrap_or(FILES);
    let baseline = requested.min(FILES);
    let mut result = BenchmarkResult {
        name: "failover".into(),
        ..BenchmarkResult::default()
    };
    let run_failovers = |trigger| runtime.block_on(run_failovers(&cluster, settings.runs, trigger));
    runtime.block_on(fill_namespace(&cluster, 0, baseline))?;
    let killed = run_failovers(Trigger::Kill(baseline))?;
    let graceful = run_failovers(Trigger::Graceful(baseline))?;
    report_kills(&mut result, &killed, baseline)?;
    report_graceful(&mut result, &graceful, baseline)?;
    if requested > baseline {
        runtime.block_on(fill_namespace(&cluster, baseline, requested))?;
        let killed_large = run_failovers(Trigger::Kill(requested))?;
        report_kills(&mut result, &killed_large, requested)?;
        let median_first_write = |timings: &Timings| {
            let values: Vec<f64> = timings.first.iter().map(|run| run.value).collect();
            median(&values).context("no runs were measured")
        };
        result.notes.push(format!(
            "kill: with {requested} files, the median time to first write is {:.2} times the median with {baseline} files",
            median_first_write(&killed_large)? / median_first_write(&killed)?
        ));
    }
    result.notes.push(
        "detect: from the signal until the lease is acquired; claim: claiming an epoch and \
         recovering the journal; catch up: applying the recovered edits; then write: until the \
         first acknowledged write. The first and last phases use wall-clock timestamps; the \
         others have millisecond resolution"
            .into(),
    );
    result.notes.push(
        "no call failed with the client's default retries, and every acknowledged directory and file was intact at the end"
            .into(),
    );
    result.notes.push(cluster.values()?);
    Ok(result)
}

fn describe_load(files: usize) -> String {
    format!("{CALLERS} callers, {WORK}, {files} files there")
}

fn report_kills(result: &mut BenchmarkResult, timings: &Timings, files: usize) -> Result<()> {
    result.notes.push(format!(
        "kill with {files} files: SIGKILL sent to the active NameNode, {} times; first write: from the signal to the first acknowledgment of a write requested after it; worst {}; longest stall of any call {}",
        timings.first.len(),
        amount(worst(&timings.first), "ms"),
        amount(worst(&timings.longest), "ms")
    ));
    for (figure, runs) in [
        ("kill: first write", &timings.first),
        ("kill: detect", &timings.detect),
        ("kill: claim and recover", &timings.claim),
        ("kill: catch up", &timings.catch_up),
        ("kill: then write", &timings.then_write),
        ("kill: longest call", &timings.longest),
    ] {
        result.rows.push(row(figure, files, runs)?);
    }
    Ok(())
}

fn report_graceful(result: &mut BenchmarkResult, timings: &Timings, files: usize) -> Result<()> {
    result.notes.push(format!(
        "order: haadmin -failover, {} times; longest gap between two acknowledged writes; worst {}",
        timings.first.len(),
        amount(worst(&timings.first), "ms")
    ));
    for (figure, runs) in [
        ("planned: gap", &timings.first),
        ("planned: longest call", &timings.longest),
    ] {
        result.rows.push(row(figure, files, runs)?);
    }
    Ok(())
}

fn row(figure: &str, files: usize, runs: &[Run]) -> Result<Row> {
    let unit = ("ms", Better::Lower);
    Row::new(figure, describe_load(files), unit, "failover", runs)
}

fn worst(runs: &[Run]) -> f64 {
    runs.iter().map(|run| run.value).fold(0.0, f64::max)
}

/// How the failover is triggered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Kill(usize),
    Graceful(usize),
}

#[derive(Default)]
struct Timings {
    first: Vec<Run>,
    longest: Vec<Run>,
    detect: Vec<Run>,
    claim: Vec<Run>,
    catch_up: Vec<Run>,
    then_write: Vec<Run>,
}

fn figure(value: Duration) -> Run {
    let mut latencies = Latencies::default();
    latencies.record(value);
    Run {
        value: value.as_secs_f64() * 1e3,
        latencies: Some(latencies),
        cpu: None,
    }
}

/// Grows the namespace and has both NameNodes save an image of it, so that a killed NameNode
/// restarts quickly.
async fn fill_namespace(cluster: &Cluster, from: usize, to: usize) -> Result<()> {
    let dfs = cluster.clients(1, true)?.remove(0);
    fill::files(cluster, &format!("{ROOT}/filled"), from, to).await?;
    for _ in 0..2 {
        let (active, standby) = cluster.settled(&dfs).await?;
        tokio::task::block_in_place(|| {
            cluster.save_namespace()?;
            cluster.failover(&active, &standby)
        })?;
    }
    cluster.settled(&dfs).await.map(|_| ())
}

async fn run_failovers(cluster: &Cluster, runs: usize, trigger: Trigger) -> Result<Timings> {
    let mut timings = Timings::default();
    let admin = cluster.clients(1, true)?.remove(0);
    for round in 0..runs {
        run_failover(cluster, &admin, trigger, round, &mut timings).await?;
    }
    Ok(timings)
}

async fn run_failover(
    cluster: &Cluster,
    admin: &Dfs,
    trigger: Trigger,
    round: usize,
    timings: &mut Timings,
) -> Result<()> {
    let base = match trigger {
        Trigger::Kill(files) => format!("{ROOT}/kill-{files}-{round}"),
        Trigger::Graceful(files) => format!("{ROOT}/order-{files}-{round}"),
    };
    let (active, standby) = cluster.settled(admin).await?;
    let load = Load::start(cluster, &base).await?;
    tokio::time::sleep(STEADY).await;
    let pid = tokio::task::block_in_place(|| cluster.pid(&active))?;
    load.reset_longest();
    let (triggered_at, triggered_wall_time) = (Instant::now(), SystemTime::now());
    match trigger {
        Trigger::Kill(_) => nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL)?,
        Trigger::Graceful(_) => {
            tokio::task::block_in_place(|| cluster.failover(&active, &standby))?
        }
    }
    // This thread may have been preempted between reading the clock and sending the signal.
    let deposed_at = Instant::now();
    load.wait_for_write_after(deposed_at).await?;
    tokio::time::sleep(STEADY).await;
    let seen = load.end().await?;
    timings.longest.push(figure(seen.longest));
    match trigger {
        Trigger::Kill(_) => {
            let first = first_after(&seen.acknowledged, deposed_at)? - triggered_at;
            timings.first.push(figure(first));
            let split = Split::read(&cluster.nodes().log(&standby))?;
            // The two timestamps come from different processes but share the same clock.
            let until_serving = split
                .serving
                .duration_since(triggered_wall_time)
                .unwrap_or_default();
            let detect = until_serving.saturating_sub(split.claim + split.catch_up);
            timings.detect.push(figure(detect));
            timings.claim.push(figure(split.claim));
            timings.catch_up.push(figure(split.catch_up));
            let then_write = first.saturating_sub(until_serving);
            timings.then_write.push(figure(then_write));
        }
        Trigger::Graceful(_) => {
            let gap = longest_gap(&seen.acknowledged, triggered_at);
            timings.first.push(figure(gap));
        }
    }
    seen.verify(cluster).await?;
    if let Trigger::Kill(_) = trigger {
        tokio::task::block_in_place(|| cluster.restart_daemon(&active))?;
    }
    cluster.settled(admin).await.map(|_| ())
}
