//! `recovery`: the cost of losing a DataNode. Measures how long re-replication takes and how a
//! writer is affected.

use crate::cluster::{Cluster, Shape, describe, runtime};
use crate::disk;
use crate::fill;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs};
use std::time::Instant;

/// The number and size of the small files. With `--files 150000`, each failure loses 100,000
/// replicas. The DataNode from the previous failure rejoins empty, so the 300,000 replicas are
/// spread over only three nodes.
const SMALL_FILES: usize = 3_000;
const SMALL_BYTES: u64 = 16 << 10;
/// The total size of the large files. Each file is at most 32 MiB. With `--bytes 30GiB`, the
/// replicas take up 60 GiB on disk, and each failure loses 20 GiB of them.
const LARGE_TOTAL: u64 = 1 << 30;
const LARGE_BYTES: u64 = 32 << 20;
const LARGE_FILES: u64 = 16;
/// The replication factor of each file.
const REPLICATION: u16 = 2;
const DATANODES: u16 = 4;
/// The number of callers that create the files.
const CALLERS: usize = 16;
/// Bytes per write call.
const CHUNK: usize = 1 << 20;
/// The maximum block size and the block count for the file that is written while a DataNode is
/// dead. The first block is not measured.
const BLOCK_BYTES: u64 = 64 << 20;
const BLOCKS: u64 = 9;
const ROOT: &str = "/bench/recovery";

/// Shortens the wait for the first transfers, so that the benchmark measures the rate of recovery.
/// It does not override any setting that affects the rate.
const PROMPT_START: &[(&str, &str)] = &[("HADAL_NAMENODE__REPLICATION_INTERVAL", "50ms")];

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start or does not restore the missing replicas.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let runtime = runtime()?;
    let small = (settings.files.unwrap_or(SMALL_FILES), SMALL_BYTES);
    let total = settings.bytes.unwrap_or(LARGE_TOTAL);
    // Create enough files that every DataNode holds some replicas.
    let large = ((total / LARGE_FILES) >> 20 << 20).clamp(1 << 20, LARGE_BYTES);
    let large = (usize::try_from(total.div_ceil(large))?, large);
    let shape = Shape {
        datanodes: DATANODES,
        set: PROMPT_START,
        ..Shape::default()
    };
    let mut rows = Vec::new();
    let mut values = String::new();
    for (figure, (files, bytes)) in [("small blocks", small), ("large blocks", large)] {
        let cluster = Cluster::open_shape(settings, shape)?;
        let measured = runtime.block_on(measure_failures(&cluster, settings.runs, files, bytes))?;
        let load = format!(
            "{files} blocks of {} KiB, {REPLICATION} replicas on {DATANODES} DataNodes, one DataNode and its disk lost",
            bytes >> 10
        );
        for (label, unit, runs) in [
            ("re-replication", ("s", Better::Lower), measured.seconds),
            ("copies", ("blocks/s", Better::Higher), measured.blocks),
            ("bytes", ("MB/s", Better::Higher), measured.bytes),
        ] {
            let figure = format!("{figure}: {label}");
            rows.push(Row::new(figure, &load, unit, "loss", &runs)?);
        }
        values = cluster.values()?;
    }
    rows.extend(runtime.block_on(write_with_dead_datanode(settings))?);
    rows.extend(disk::limit(settings)?);
    let set = describe(PROMPT_START);
    Ok(BenchmarkResult {
        name: "recovery".into(),
        notes: vec![
            format!(
                "re-replication: from when the NameNode declares the killed DataNode dead until no block is under-replicated; {set}"
            ),
            format!(
                "write with a dead DataNode: one node in the pipeline is killed after the first MiB; rates exclude the first {} MiB block; the ratio compares consecutive runs",
                block_bytes(settings) >> 20
            ),
            "all replicas share one device, so re-replication reads from and writes to the same disk".into(),
            values,
        ],
        rows,
    })
}

/// Returns the block size for the file that is written while a DataNode is dead. It is chosen so
/// that this file is no larger than all the large files combined.
fn block_bytes(settings: &Settings) -> u64 {
    let max_block_bytes = settings.bytes.unwrap_or(LARGE_TOTAL) / BLOCKS;
    (max_block_bytes >> 20 << 20).clamp(1 << 20, BLOCK_BYTES)
}

#[derive(Default)]
struct RecoveryRuns {
    seconds: Vec<Run>,
    blocks: Vec<Run>,
    bytes: Vec<Run>,
}

/// Fills the cluster once, and then kills one DataNode at a time and wipes its disk. Each DataNode
/// rejoins empty before the next is killed, so the shared device never holds more than one full set
/// of replicas.
async fn measure_failures(
    cluster: &Cluster,
    runs: usize,
    files: usize,
    bytes: u64,
) -> Result<RecoveryRuns> {
    let dfs = cluster.clients(1, true)?.remove(0);
    let start = Instant::now();
    let paths = (0..files).map(|file| format!("{ROOT}/{bytes}/f{file}"));
    fill::blocks(&dfs, paths.collect(), CALLERS, REPLICATION, bytes).await?;
    print_progress(&format!(
        "created {files} files of {} KiB in {:.1} s",
        bytes >> 10,
        start.elapsed().as_secs_f64()
    ));
    let mut measured = RecoveryRuns::default();
    for round in 0..=runs {
        let all = u64::from(DATANODES);
        cluster
            .await_stats(
                &dfs,
                "waiting for the cluster to be fully replicated",
                |stats| {
                    stats.live_datanodes == all
                        && stats.under_replicated == 0
                        && stats.pending_deletion == 0
                        && stats.pending_replication == 0
                },
            )
            .await?;
        let victim = format!("dn{}", 1 + round % usize::from(DATANODES));
        tokio::task::block_in_place(|| cluster.dev(&["kill", &victim]))?;
        // Remove the dead DataNode's files in the background, so that the measurement does not wait
        // for the removal.
        let volumes = cluster.nodes().volumes(&victim);
        let wipe_task = tokio::task::spawn_blocking(move || {
            volumes.iter().try_for_each(std::fs::remove_dir_all)
        });
        let dead = cluster
            .await_stats(
                &dfs,
                "waiting for the DataNode to be declared dead",
                |stats| stats.live_datanodes < all,
            )
            .await?;
        let start = Instant::now();
        cluster
            .await_stats(&dfs, "waiting for re-replication to finish", |stats| {
                stats.under_replicated == 0 && stats.pending_replication == 0
            })
            .await?;
        let seconds = start.elapsed().as_secs_f64();
        let blocks = dead.under_replicated as f64;
        ensure!(blocks > 0.0, "{victim} had no blocks");
        print_progress(&format!(
            "failure {round} of {runs}: re-replicated {blocks} blocks of {} KiB in {seconds:.1} s",
            bytes >> 10
        ));
        if round > 0 {
            measured.seconds.push(Run::new(seconds));
            measured.blocks.push(Run::new(blocks / seconds));
            measured
                .bytes
                .push(Run::new(blocks * bytes as f64 / seconds / 1e6));
        }
        wipe_task.await??;
        tokio::task::block_in_place(|| {
            cluster.accept_new_disks(&victim)?;
            cluster.restart_daemon(&victim)
        })?;
    }
    Ok(measured)
}

/// Prints a result as soon as it is measured, because large runs take many minutes. The result for
/// the first simulated failure is only a warm-up.
fn print_progress(label: &str) {
    eprintln!("hadal-bench: recovery: {label}");
}

/// Compares write throughput with and without a pipeline failure, using three replicas and
/// alternating runs. The first write starts with five DataNodes, and a node in its pipeline is
/// killed right away. The second write runs on the four remaining DataNodes.
async fn write_with_dead_datanode(settings: &Settings) -> Result<Vec<Row>> {
    let shape = Shape {
        datanodes: 5,
        ..Shape::default()
    };
    let bytes = block_bytes(settings);
    let cluster = tokio::task::block_in_place(|| Cluster::open_shape(settings, shape))?;
    let dfs = cluster.clients(1, true)?.remove(0);
    let (mut one_dead, mut all_healthy, mut ratios) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..=settings.runs {
        cluster
            .await_stats(&dfs, "waiting for all DataNodes to be live", |stats| {
                stats.live_datanodes == 5
            })
            .await?;
        let mut victim = String::new();
        let one_dead_rate = write(
            &cluster,
            &dfs,
            &format!("{ROOT}/past{round}"),
            bytes,
            Some(&mut victim),
        )
        .await?;
        cluster
            .await_stats(
                &dfs,
                "waiting for the DataNode to be declared dead",
                |stats| stats.live_datanodes == 4,
            )
            .await?;
        let healthy_rate =
            write(&cluster, &dfs, &format!("{ROOT}/four{round}"), bytes, None).await?;
        dfs.delete(ROOT, true).await?;
        tokio::task::block_in_place(|| cluster.restart_daemon(&victim))?;
        if round > 0 {
            one_dead.push(Run::new(one_dead_rate));
            all_healthy.push(Run::new(healthy_rate));
            ratios.push(Run::new(one_dead_rate / healthy_rate));
        }
    }
    let load = format!(
        "one file of {} blocks of {} MiB, replication 3",
        BLOCKS,
        bytes >> 20
    );
    let row = |label: &str, unit: &str, runs: &[Run]| {
        Row::new(label, load.clone(), (unit, Better::Higher), "GiB", runs)
    };
    Ok(vec![
        row("write, one of five dead", "MB/s", &one_dead)?,
        row("write, four DataNodes", "MB/s", &all_healthy)?,
        row("one of five dead / four", "times", &ratios)?,
    ])
}

/// Writes a file and returns the rate in MB/s, excluding the first block. If `kill` is set, a node
/// in the first block's pipeline is killed at the start of that block.
async fn write(
    cluster: &Cluster,
    dfs: &Dfs,
    path: &str,
    bytes: u64,
    kill: Option<&mut String>,
) -> Result<f64> {
    let options = CreateOptions {
        block_size: Some(bytes),
        ..CreateOptions::default()
    };
    let chunk = Bytes::from(vec![0x5A; CHUNK]);
    let mut file = dfs.create(path, &options).await?;
    file.write_bytes(chunk.clone()).await?;
    if let Some(victim) = kill {
        file.hflush().await?;
        let nodes = file.pipeline_nodes();
        *victim = nodes
            .get(1)
            .context("expected a pipeline of three nodes")?
            .clone();
        tokio::task::block_in_place(|| cluster.dev(&["kill", victim]))?;
    }
    let first = bytes / CHUNK as u64;
    let chunks = BLOCKS * first;
    let mut start = Instant::now();
    for at in 1..chunks {
        if at == first {
            file.hflush().await?;
            start = Instant::now();
        }
        file.write_bytes(chunk.clone()).await?;
    }
    file.close().await?;
    let measured_bytes = (chunks - first) * CHUNK as u64;
    Ok(measured_bytes as f64 / start.elapsed().as_secs_f64() / 1e6)
}
