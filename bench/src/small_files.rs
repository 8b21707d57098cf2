//! `small-files`: creates, writes and closes 64 KiB files, which are made durable on all replicas.
//!
//! The create call also allocates the first block. Two more rows write files of 4 and 64 KiB in
//! batches, as `put` does.

use crate::cluster::{Cluster, runtime};
use crate::device;
use crate::load::{run_closed_loop, split_evenly};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::{Settings, values_or_default};
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::stream;
use hadal_client::{Client, StageOptions};
use hadal_client_core::{CreateOptions, Dfs};
use std::time::Instant;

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
/// The size and the number of the files that are written in batches.
const BATCHES: [(usize, usize); 2] = [(4 << 10, 10_000), (FILE_BYTES, 4_000)];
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
    for (bytes, files) in BATCHES {
        let files = settings.files.unwrap_or(files);
        let runs = runtime()?.block_on(measure_batches(&cluster, settings, bytes, files))?;
        let load = format!("{files} files of {} KiB", bytes >> 10);
        let unit = ("files/s", Better::Higher);
        rows.push(Row::new("write_many", load, unit, "1000 files", &runs)?);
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

async fn measure_batches(
    cluster: &Cluster,
    settings: &Settings,
    bytes: usize,
    files: usize,
) -> Result<Vec<Run>> {
    let dfs = cluster.clients(1, true)?.remove(0);
    let (client, content) = (Client::from(dfs.clone()), Bytes::from(vec![0x5A; bytes]));
    let (base, mut measured) = (format!("{ROOT}/batches"), Vec::new());
    for round in 0..=settings.runs {
        device::wait_until_idle(&settings.dir)?;
        let (cpu, started) = (cluster.cpu_seconds()?, Instant::now());
        let paths = (0..files).map(|number| format!("{base}/r{round}/f{number}"));
        let inputs = stream::iter(paths.map(|path| (path, content.clone())));
        let mut results = client.write_many(inputs, &StageOptions::new());
        while let Some((_, result)) = results.next_file().await {
            result?;
        }
        if round > 0 {
            measured.push(Run {
                value: files as f64 / started.elapsed().as_secs_f64(),
                cpu: Some((cluster.cpu_seconds()? - cpu) / files as f64 * 1e3),
                latencies: None,
            });
        }
    }
    // Only now, so that no round pays for the deletions of another.
    dfs.delete(&base, true).await?;
    Ok(measured)
}
