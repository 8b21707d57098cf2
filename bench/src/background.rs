//! `background`: measures client latency while DataNodes replicate, move and scan blocks. It runs
//! once with the default limit on background disk time and once with no limit.
//!
//! A run ends early if the background work finishes. `--bytes` sets how much data is copied.

use crate::cluster::{Cluster, Shape, describe, runtime};
use crate::fill;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::stats::Latencies;
use crate::writers::Writers;
use anyhow::{Result, ensure};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs};
use std::time::{Duration, Instant};

/// The default total size of the test files, each of which has one block. This is also the maximum
/// size, because a run with 3 GiB did not fit on the DataNodes.
const TOTAL_BYTES: u64 = 2 << 30;
const FILE_BYTES: u64 = 16 << 20;
const DATANODES: u16 = 3;
/// The small-file load: the number of callers, the file size, and the files written per second. The
/// load is light enough not to saturate the machine.
const CALLERS: usize = 8;
const SMALL_BYTES: usize = 64 << 10;
const WRITES: f64 = 50.0;
/// Calls to the NameNode per second.
const CALLS: f64 = 100.0;
/// How long the load runs before measurement starts.
const WARM_UP: Duration = Duration::from_millis(500);
/// How often a run checks whether the background work has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const ROOT: &str = "/bench/background";

/// Lifts the balancer's bandwidth limit and starts re-replication promptly, so that the DataNodes
/// are the bottleneck. Volumes are kept small so that the files fill a significant fraction of
/// them.
const LIMITED: &[(&str, &str)] = &[
    ("HADAL_NAMENODE__REPLICATION_INTERVAL", "50ms"),
    ("HADAL_DATANODE__BALANCE_BANDWIDTH", "1TiB"),
    ("HADAL_DATANODE__VOLUME_CAPACITY", "2GiB"),
];
const UNLIMITED: &[(&str, &str)] = &[
    LIMITED[0],
    LIMITED[1],
    LIMITED[2],
    ("HADAL_DATANODE__BACKGROUND_SHARE", "100"),
];
/// Makes a DataNode scan all its replicas continuously.
const SCANNING: &[(&str, &str)] = &[("scan_rate", "\"1TiB\""), ("scan_period", "\"1s\"")];

/// Runs the benchmark on dedicated clusters.
///
/// # Errors
/// Fails if a cluster does not start, a client fails, or the background work finishes before
/// measurement starts.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let total = settings.bytes.unwrap_or(TOTAL_BYTES);
    ensure!(
        total <= TOTAL_BYTES,
        "--bytes: at most {} GiB fit on the DataNodes",
        TOTAL_BYTES >> 30
    );
    let files = total.div_ceil(FILE_BYTES);
    let runtime = runtime()?;
    let (mut rows, mut values) = (Vec::new(), String::new());
    for (limit, set) in [("default share", LIMITED), ("no limit", UNLIMITED)] {
        let shape = Shape {
            datanodes: DATANODES,
            set,
            ..Shape::default()
        };
        let mut cluster = Cluster::open_shape(settings, shape)?;
        let measured = runtime.block_on(measure_all(&mut cluster, settings, files))?;
        for (activity, measured) in measured {
            for (workload, runs) in [
                ("small files", &measured.writes),
                ("mkdirs", &measured.calls),
            ] {
                let load = format!("{activity}, {limit}");
                let unit = ("ms", Better::Lower);
                rows.push(Row::new(
                    format!("p99 of {workload}"),
                    load,
                    unit,
                    "",
                    runs,
                )?);
            }
        }
        values = cluster.values()?;
    }
    rows.sort_by(|a, b| a.figure.cmp(&b.figure));
    Ok(BenchmarkResult {
        name: "background".into(),
        notes: vec![
            format!(
                "{CALLERS} callers write {WRITES} files of {} KiB per second with replication {DATANODES}, while other callers issue {CALLS} mkdirs per second",
                SMALL_BYTES >> 10
            ),
            format!(
                "replication: {files} blocks of {} MiB each get two more replicas; balancing: `hadal balancer' fills a newly added DataNode; scans: every DataNode scans its replicas continuously",
                FILE_BYTES >> 20
            ),
            "no limit: datanode.background_share = 100; all daemons share this machine's CPUs"
                .into(),
            describe(LIMITED),
            values,
        ],
        rows,
    })
}

/// The p99 latency of each run.
#[derive(Default)]
struct Measured {
    writes: Vec<Run>,
    calls: Vec<Run>,
}

impl Measured {
    fn add(&mut self, (writes, calls): (Latencies, Latencies)) {
        self.writes.push(Run::p99_ms(writes));
        self.calls.push(Run::p99_ms(calls));
    }
}

/// Measures latency with no background work, and then during each kind of background work.
async fn measure_all(
    cluster: &mut Cluster,
    settings: &Settings,
    files: u64,
) -> Result<[(&'static str, Measured); 4]> {
    let dfs = cluster.clients(1, true)?.remove(0);
    let paths: Vec<String> = (0..files).map(|file| format!("{ROOT}/f{file}")).collect();
    fill::blocks(&dfs, paths.clone(), 4, 1, FILE_BYTES).await?;
    let [mut quiet, mut copies, mut moves, mut scans] = <[Measured; 4]>::default();
    let time = settings.time;
    for run in 0..settings.runs {
        await_replication(cluster, &dfs, &paths, 1).await?;
        let base = format!("{ROOT}/quiet-{run}");
        quiet.add(measure(cluster, &dfs, &base, time, async || Ok(true)).await?);
        for path in &paths {
            dfs.set_replication(path, DATANODES).await?;
        }
        let is_copying = async || {
            let stats = cluster.namenode_stats(&dfs, "nn1").await?;
            Ok(stats.under_replicated + stats.pending_replication > 0)
        };
        let base = format!("{ROOT}/copies-{run}");
        copies.add(measure(cluster, &dfs, &base, time, is_copying).await?);
        // The client load has stopped, so the remaining replication finishes quickly.
        await_replication(cluster, &dfs, &paths, DATANODES).await?;
    }
    let mut datanodes = DATANODES;
    for run in 0..settings.runs {
        datanodes += 1;
        tokio::task::block_in_place(|| cluster.grow(datanodes))?;
        await_datanodes(cluster, &dfs, datanodes).await?;
        let mut balancer = cluster.start_client(&["balancer", "-threshold", "1"])?;
        let is_balancing = async || Ok(balancer.try_wait()?.is_none());
        let base = format!("{ROOT}/moves-{run}");
        moves.add(measure(cluster, &dfs, &base, time, is_balancing).await?);
        tokio::task::block_in_place(|| balancer.wait())?;
    }
    for datanode in 1..=datanodes {
        let id = format!("dn{datanode}");
        tokio::task::block_in_place(|| cluster.nodes().reconfigure(&id, SCANNING));
    }
    await_datanodes(cluster, &dfs, datanodes).await?;
    for run in 0..settings.runs {
        let base = format!("{ROOT}/scans-{run}");
        scans.add(measure(cluster, &dfs, &base, time, async || Ok(true)).await?);
    }
    Ok([
        ("quiet", quiet),
        ("during replication", copies),
        ("during balancing", moves),
        ("during scans", scans),
    ])
}

/// Waits until `datanodes` DataNodes are in service.
async fn await_datanodes(cluster: &Cluster, dfs: &Dfs, datanodes: u16) -> Result<()> {
    let serving = cluster.await_stats(dfs, "waiting for all DataNodes to be in service", |stats| {
        stats.live_datanodes == u64::from(datanodes)
            && stats.under_replicated == 0
            && !stats.safe_mode
    });
    serving.await.map(drop)
}

/// Sets the replication factor of the files and waits until they have exactly that many replicas.
async fn await_replication(
    cluster: &Cluster,
    dfs: &Dfs,
    paths: &[String],
    replication: u16,
) -> Result<()> {
    for path in paths {
        dfs.set_replication(path, replication).await?;
    }
    let settled = cluster.await_stats(dfs, "waiting for replication to finish", |stats| {
        let backlog = [
            stats.under_replicated,
            stats.pending_replication,
            stats.pending_deletion,
            stats.postponed,
        ];
        backlog == [0; 4]
    });
    settled.await.map(drop)
}

/// Returns the latencies of small-file writes and mkdirs, measured for `time` or until `is_running`
/// reports that the background work has finished.
async fn measure(
    cluster: &Cluster,
    dfs: &Dfs,
    base: &str,
    time: Duration,
    mut is_running: impl AsyncFnMut() -> Result<bool>,
) -> Result<(Latencies, Latencies)> {
    let (files, directories) = (format!("{base}/files"), format!("{base}/directories"));
    for path in [&files, &directories] {
        dfs.mkdirs(path, 0o755, true).await?;
    }
    let content = Bytes::from(vec![0x5A; SMALL_BYTES]);
    let write = move |dfs: Dfs, path: String| {
        let content = content.clone();
        async move {
            let options = CreateOptions {
                replication: Some(DATANODES),
                first_block: true,
                ..CreateOptions::default()
            };
            let mut file = dfs.create(&path, &options).await?;
            file.write_bytes(content).await?;
            anyhow::Ok(file.close().await?)
        }
    };
    let writes = Writers::start_with(cluster, CALLERS, &files, Some(WRITES), write)?;
    let calls = Writers::start(cluster, CALLERS, &directories, Some(CALLS))?;
    tokio::time::sleep(WARM_UP).await;
    writes.discard_warm_up();
    calls.discard_warm_up();
    ensure!(
        is_running().await?,
        "{base}: the background work finished before measurement started; --bytes is too small for this disk"
    );
    let end = Instant::now() + time;
    while Instant::now() < end && is_running().await? {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let writes = writes.end().await?;
    Ok((writes, calls.end().await?))
}
