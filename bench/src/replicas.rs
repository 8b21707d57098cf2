//! `replicas`: a DataNode's memory per replica, and how long it takes to restart.

use crate::cluster::{Cluster, Shape, describe, runtime};
use crate::load::{run_closed_loop, split_evenly};
use crate::memory::resident;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Each layout's name, its default number of replicas, and the setting that selects it.
const LAYOUTS: [(&str, usize, Shape); 2] = [
    ("slots", 200_000, shape(&[])),
    (
        "files",
        100_000,
        shape(&[("HADAL_DATANODE__SMALL_REPLICA", "0")]),
    ),
];
/// Replicas written before the baseline, so that it includes buffers and other fixed costs.
const WARM_UP: usize = 20_000;
/// Replicas written just before each restart.
const RECENT: usize = 128;
const CALLERS: usize = 32;
const DATANODE: &str = "dn1";
/// What a DataNode logs once it has found a volume's replicas.
const OPENED: &str = "replica store: ";
const OPEN_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for block reports to finish before memory is measured.
const SETTLE: Duration = Duration::from_secs(3);

const fn shape(set: &'static [(&'static str, &'static str)]) -> Shape {
    Shape {
        namenodes: 1,
        datanodes: 1,
        set,
    }
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start, or a file cannot be written or read.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    ensure!(
        settings.files != Some(0),
        "--files 0: there is nothing to measure"
    );
    let mut rows = Vec::new();
    for (layout, count, shape) in LAYOUTS {
        let count = settings.files.unwrap_or(count);
        let cluster = Cluster::open_shape(settings, shape)?;
        let load = format!("{count} replicas in {layout}");
        rows.extend(measure(&cluster, &load, count, settings.runs)?);
    }
    Ok(BenchmarkResult {
        name: "replicas".into(),
        notes: vec![
            "memory: growth of the DataNode's RSS per added replica; writing and reading are measured once".into(),
            "restart: from starting the process until its store is open, without dropping the page cache".into(),
            format!("inspected: replicas that were not in the restart index, and cost a seek; {RECENT} are new"),
            format!("files: {}", describe(LAYOUTS[1].2.set)),
        ],
        rows,
    })
}

fn measure(cluster: &Cluster, load: &str, count: usize, runs: usize) -> Result<Vec<Row>> {
    let row = |figure: &str, unit: &str, values: &[f64]| {
        let runs: Vec<Run> = values.iter().map(|&value| Run::new(value)).collect();
        Row::new(figure, load, (unit, Better::Lower), "", &runs)
    };
    let growth = |baseline: f64| anyhow::Ok((memory(cluster)? - baseline) / count as f64);
    let mut total = WARM_UP + count;
    // The load must run again after the restarts, to refill the buffer pool.
    visit(cluster, 0..WARM_UP / 2, Step::Write)?;
    // The crash comes first, so that no shutdown has indexed the replicas that are measured.
    let mut stops = Vec::new();
    for (name, is_crash) in [("a crash", true), ("a shutdown", false)] {
        restart(cluster, is_crash)?;
        stops.push((name, is_crash, memory(cluster)?));
    }
    visit(cluster, WARM_UP / 2..WARM_UP, Step::Write)?;
    visit(cluster, 0..WARM_UP, Step::Read)?;
    let baseline = memory(cluster)?;
    let mut rows = Vec::new();
    for (name, step) in [("writing", Step::Write), ("reading", Step::Read)] {
        visit(cluster, WARM_UP..total, step)?;
        rows.push(row(
            &format!("memory after {name}"),
            "B/replica",
            &[growth(baseline)?],
        )?);
    }
    for (name, is_crash, baseline) in stops {
        let (mut seconds, mut bytes) = (Vec::new(), Vec::new());
        let mut inspected = Vec::new();
        for _ in 0..runs {
            // Stop right after some writes, as on a busy node.
            visit(cluster, total..total + RECENT, Step::Write)?;
            total += RECENT;
            seconds.push(restart(cluster, is_crash)?.as_secs_f64() / total as f64 * 1e6);
            inspected.push(count_inspected(cluster)?);
            bytes.push((memory(cluster)? - baseline) / (total - WARM_UP / 2) as f64);
        }
        rows.push(row(
            &format!("restart after {name}"),
            "s/million",
            &seconds,
        )?);
        rows.push(row(
            &format!("inspected after {name}"),
            "replicas",
            &inspected,
        )?);
        rows.push(row(&format!("memory after {name}"), "B/replica", &bytes)?);
    }
    Ok(rows)
}

fn memory(cluster: &Cluster) -> Result<f64> {
    std::thread::sleep(SETTLE);
    Ok(resident(cluster.pid(DATANODE)?)? as f64)
}

/// Returns the number of FINALIZED replicas whose headers the last startup had to read.
fn count_inspected(cluster: &Cluster) -> Result<f64> {
    let log = cluster.nodes().log(DATANODE);
    let volumes = cluster.nodes().volumes(DATANODE).len();
    let count = |label: &str| {
        let counts = log.rsplit(OPENED).take(volumes).map(|opening| {
            let (before, _) = opening.split_once(label)?;
            before.split_whitespace().next_back()?.parse::<f64>().ok()
        });
        counts.sum::<Option<f64>>()
    };
    let counts = count("finalized").zip(count("loaded from the restart index"));
    let (all, indexed) = counts.context("the DataNode did not log its replica counts")?;
    Ok(all - indexed)
}

fn restart(cluster: &Cluster, is_crash: bool) -> Result<Duration> {
    if is_crash {
        cluster.dev(&["kill", DATANODE])?;
    } else {
        cluster.dev(&["stop", DATANODE])?;
    }
    let openings = || cluster.nodes().log(DATANODE).matches(OPENED).count();
    let expected = openings() + cluster.nodes().volumes(DATANODE).len();
    let started = Instant::now();
    cluster.restart_daemon(DATANODE)?;
    while openings() < expected {
        ensure!(
            started.elapsed() < OPEN_TIMEOUT,
            "{DATANODE} did not open its store within {OPEN_TIMEOUT:?}"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(started.elapsed())
}

#[derive(Clone, Copy)]
enum Step {
    Write,
    Read,
}

/// Writes or reads the files with these numbers.
fn visit(cluster: &Cluster, numbers: Range<usize>, step: Step) -> Result<()> {
    runtime()?.block_on(async {
        let dfs = cluster.clients(1, true)?.remove(0);
        for dir in 0..CALLERS {
            dfs.mkdirs(&format!("/bench/d{dir}"), 0o755, true).await?;
        }
        let paths: Vec<String> = numbers
            .map(|n| format!("/bench/d{}/f{n}", n % CALLERS))
            .collect();
        run_closed_loop(
            split_evenly(paths, CALLERS),
            |_| (dfs.clone(), step),
            |(dfs, step): (Dfs, Step), path: String| async move {
                match step {
                    Step::Write => {
                        let mut file = dfs.create(&path, &CreateOptions::default()).await?;
                        file.write_bytes(Bytes::from_static(&[0x5A; 1000])).await?;
                        file.close().await?;
                    }
                    Step::Read => drop(dfs.open(&path).await?.read_to_end().await?),
                }
                Ok(())
            },
        )
        .await?;
        dfs.close().await;
        anyhow::Ok(())
    })
}
