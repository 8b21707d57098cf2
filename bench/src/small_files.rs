//! `small-files`: creates, writes and closes 64 KiB files, which are made durable on all replicas.
//!
//! The create call also allocates the first block. Two more rows write files of 4 and 64 KiB in
//! batches, as `put` does.

use crate::cluster::runtime;
use crate::load::{Measured, run_paced, split_evenly};
use crate::pacer::Pacer;
use crate::report::{BenchmarkResult, Row};
use crate::settings::{Settings, values_or_default};
use crate::stats::Latencies;
use crate::workspace::{self, Units, Workspace, create_below};
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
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
/// The default limit on files per second for an installed cluster.
const SAFE_RATE: u64 = 50;
const UNITS: Units = Units {
    rate: ("files/s", 1.0),
    cpu: ("1000 files", 1e3),
};
/// DataNodes delete replicas well after the call has returned, which would slow the next run.
pub(crate) const NO_DELETIONS: &str = "no file is deleted before the last run has ended";

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start or a file cannot be written.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let threads = values_or_default(&settings.threads, &THREADS);
    ensure!(
        !threads.contains(&0),
        "--threads 0: at least one caller is needed"
    );
    ensure!(
        settings.files != Some(0),
        "--files 0: there is nothing to measure"
    );
    let (rows, mut notes) = workspace::run(settings, &runtime()?, SAFE_RATE, async |workspace| {
        let files = |default| settings.files.unwrap_or(workspace.default_size(default));
        let mut rows = Vec::new();
        for &threads in threads {
            let files = files(FILES.min(threads * FILES_PER_THREAD));
            let connections = settings
                .connections
                .unwrap_or(CONNECTIONS)
                .clamp(1, threads);
            let clients = workspace.clients(connections).await?;
            let load = format!(
                "{threads} callers, {connections} connections, {files} files of {} KiB",
                FILE_BYTES >> 10
            );
            let write = async |paths, pacer: &Pacer| {
                write_singly(&clients, split_evenly(paths, threads), pacer).await
            };
            let row = (rows.len(), "create + write + close", &*load);
            rows.push(measure(workspace, row, files, settings.runs, write).await?);
        }
        for (bytes, default) in BATCHES {
            let files = files(default);
            let load = format!("{files} files of {} KiB", bytes >> 10);
            let write = async |paths, pacer: &Pacer| {
                write_many(&workspace.owner, paths, bytes, pacer).await
            };
            let row = (rows.len(), "write_many", &*load);
            rows.push(measure(workspace, row, files, settings.runs, write).await?);
        }
        Ok(rows)
    })?;
    notes.insert(0, "latency is per file, from create to close".into());
    notes.insert(1, NO_DELETIONS.into());
    Ok(BenchmarkResult {
        name: "small-files".into(),
        notes,
        rows,
    })
}

async fn measure(
    workspace: &Workspace<'_>,
    (index, figure, load): (usize, &str, &str),
    files: usize,
    runs: usize,
    write: impl AsyncFn(Vec<String>, &Pacer) -> Result<Measured>,
) -> Result<Row> {
    let mut samples = Vec::new();
    for round in 0..=runs {
        let count = if round == 0 { files.div_ceil(4) } else { files };
        let base = format!("{}/small-files/row{index}/r{round}", workspace.dir);
        create_below(&workspace.owner, &workspace.dir, &base).await?;
        let paths = (0..count).map(|it| format!("{base}/f{it}")).collect();
        workspace.wait_for_disk()?;
        samples.push(
            workspace
                .sample(async |pacer| write(paths, pacer).await)
                .await?,
        );
    }
    UNITS.row(figure, load, &samples)
}

async fn write_singly(clients: &[Dfs], paths: Vec<Vec<String>>, pacer: &Pacer) -> Result<Measured> {
    let content = Bytes::from(vec![0x5A; FILE_BYTES]);
    let context = |caller: usize| (clients[caller % clients.len()].clone(), content.clone());
    let write = |(dfs, content): (Dfs, Bytes), path: String| async move {
        let options = CreateOptions {
            create_parent: false,
            first_block: true,
            ..CreateOptions::default()
        };
        let mut file = dfs.create(&path, &options).await?;
        file.write_bytes(content).await?;
        Ok(file.close().await?)
    };
    run_paced(paths, pacer, context, write).await
}

async fn write_many(
    dfs: &Dfs,
    paths: Vec<String>,
    bytes: usize,
    pacer: &Pacer,
) -> Result<Measured> {
    let (content, operations) = (&Bytes::from(vec![0x5A; bytes]), paths.len() as u64);
    let files = stream::iter(paths).then(|path| async move {
        pacer.admit(1).await;
        (path, content.clone())
    });
    let options = hadal_client::CreateOptions::new().create_parents(false);
    let start = Instant::now();
    let mut results =
        Client::from(dfs.clone()).write_many(files, &StageOptions::new().file(options));
    while let Some((_, result)) = results.next_file().await {
        result?;
    }
    Ok(Measured {
        operations,
        elapsed: start.elapsed(),
        latencies: Latencies::default(),
    })
}
