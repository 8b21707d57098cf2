//! `small-files`: creates, writes and closes 64 KiB files, which are made durable on all replicas.
//!
//! The create call also allocates the first block, as it does for `put`.

use crate::cluster::{Cluster, runtime};
use crate::device;
use crate::load::{run_closed_loop, split_evenly};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::{Settings, values_or_default};
use anyhow::{Result, ensure};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs};

/// The caller counts to measure: a single caller, and the count used in the performance goals.
const THREADS: [usize; 2] = [1, 16];
/// The number of connections per node that the callers share. Callers in one process share a file
/// system client.
const CONNECTIONS: usize = 1;
/// The number of files per run, and the maximum number per caller.
const FILES: usize = 2_000;
const FILES_PER_THREAD: usize = 200;
/// The size of each file.
const FILE_BYTES: usize = 64 << 10;
const ROOT: &str = "/bench/small-files";

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start or a file cannot be written.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let cluster = Cluster::open(settings)?;
    let threads = values_or_default(&settings.threads, &THREADS);
    let mut rows = Vec::new();
    for threads in threads {
        ensure!(*threads > 0, "--threads 0: at least one caller is needed");
        let files = settings
            .files
            .unwrap_or_else(|| FILES.min(threads * FILES_PER_THREAD));
        let connections = settings
            .connections
            .unwrap_or(CONNECTIONS)
            .clamp(1, *threads);
        let load = (*threads, connections, files);
        let runs = runtime()?.block_on(measure_runs(&cluster, settings, load))?;
        let load = format!(
            "{threads} callers, {connections} connections, {files} files of {} KiB",
            FILE_BYTES >> 10
        );
        rows.push(Row::new(
            "create + write + close",
            load,
            ("files/s", Better::Higher),
            "1000 files",
            &runs,
        )?);
    }
    Ok(BenchmarkResult {
        name: "small-files".into(),
        notes: vec![
            "latency is per file, from create to close; CPU time covers all processes".into(),
            cluster.values()?,
        ],
        rows,
    })
}

async fn measure_runs(
    cluster: &Cluster,
    settings: &Settings,
    (threads, connections, files): (usize, usize, usize),
) -> Result<Vec<Run>> {
    let clients = cluster.clients(connections, true)?;
    let content = Bytes::from(vec![0x5A; FILE_BYTES]);
    let mut measured = Vec::new();
    for round in 0..=settings.runs {
        device::wait_until_idle(&settings.dir)?;
        let count = if round == 0 { files.div_ceil(4) } else { files };
        let base = format!("{ROOT}/t{threads}/r{round}");
        clients[0].delete(&base, true).await?;
        clients[0].mkdirs(&base, 0o755, true).await?;
        let inputs = split_evenly(
            (0..count)
                .map(|number| format!("{base}/f{number}"))
                .collect(),
            threads,
        );
        let cpu = cluster.cpu_seconds()?;
        let context = |caller: usize| (clients[caller % clients.len()].clone(), content.clone());
        let load = run_closed_loop(
            inputs,
            context,
            |(dfs, content): (Dfs, Bytes), path| async move {
                let options = CreateOptions {
                    first_block: true,
                    ..CreateOptions::default()
                };
                let mut file = dfs.create(&path, &options).await?;
                file.write_bytes(content).await?;
                Ok(file.close().await?)
            },
        )
        .await?;
        if round > 0 {
            measured.push(Run {
                value: load.per_second(),
                cpu: Some((cluster.cpu_seconds()? - cpu) / load.operations as f64 * 1e3),
                latencies: Some(load.latencies),
            });
        }
        clients[0].delete(&base, true).await?;
    }
    Ok(measured)
}
