//! `balancer`: how fast the balancer moves blocks to a newly added DataNode.

use crate::cluster::{Cluster, Shape, describe, runtime};
use crate::disk;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use hadal_client::CreateOptions;
use serde::Deserialize;

/// The total size of the files, and the size of each one. Each file has one block.
const TOTAL_BYTES: u64 = 768 << 20;
const FILE_BYTES: u64 = 16 << 20;
const CHUNK: usize = 1 << 20;
const ROOT: &str = "/bench/balancer";

/// Lifts the balancer's bandwidth limit, since bandwidth is what we measure. Volumes are kept small
/// so that the files fill a significant fraction of them.
const SET: &[(&str, &str)] = &[
    ("HADAL_DATANODE__BALANCE_BANDWIDTH", "1TiB"),
    ("HADAL_DATANODE__VOLUME_CAPACITY", "3GiB"),
];

#[derive(Deserialize)]
struct BalancerSummary {
    result: String,
    moves: u64,
    failed_moves: u64,
    bytes_moved: u64,
    moving_ms: u64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if a cluster does not start or does not end up balanced.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    ensure!(
        settings.cluster.is_none(),
        "balancer does not support --cluster: it adds DataNodes, so it starts its own clusters"
    );
    let total = settings.bytes.unwrap_or(TOTAL_BYTES);
    let files = total.div_ceil(FILE_BYTES);
    let runtime = runtime()?;
    let (mut rates, mut values) = (Vec::new(), String::new());
    for round in 0..=settings.runs {
        let shape = Shape {
            datanodes: 3,
            set: SET,
            ..Shape::default()
        };
        let mut cluster = Cluster::open_shape(settings, shape)?;
        runtime.block_on(fill(&cluster, files))?;
        cluster.grow(4)?;
        runtime.block_on(async {
            let dfs = cluster.clients(1, true)?.remove(0);
            cluster
                .await_stats(&dfs, "waiting for four live DataNodes", |stats| {
                    stats.live_datanodes == 4 && stats.under_replicated == 0
                })
                .await
        })?;
        let before = cluster.cpu_seconds()?;
        let summary = cluster.client_command(&["balancer", "-threshold", "1", "--json"])?;
        let cpu = cluster.cpu_seconds()? - before;
        let summary: BalancerSummary =
            serde_json::from_slice(&summary).context("cannot parse the balancer's output")?;
        ensure!(
            summary.result == "balanced",
            "the balancer exited with result {}",
            summary.result
        );
        ensure!(
            summary.moves > 0 && summary.failed_moves == 0,
            "{} moves failed",
            summary.failed_moves
        );
        if round > 0 {
            let bytes = summary.bytes_moved as f64;
            rates.push(Run {
                value: bytes / (summary.moving_ms.max(1) as f64 / 1e3) / 1e6,
                latencies: None,
                cpu: Some(cpu / (bytes / (1u64 << 30) as f64)),
            });
        }
        values = cluster.values()?;
    }
    let load = format!(
        "{files} blocks of {} MiB, 3 replicas on 3 DataNodes, fourth DataNode added",
        FILE_BYTES >> 20
    );
    let mut rows = vec![Row::new(
        "moved",
        load,
        ("MB/s", Better::Higher),
        "GiB",
        &rates,
    )?];
    rows.extend(disk::limit(settings)?);
    let set = describe(SET);
    Ok(BenchmarkResult {
        name: "balancer".into(),
        notes: vec![
            format!(
                "bytes moved per second during balancer iterations, excluding the pauses between them; {set}"
            ),
            "moved blocks are read from and written to the same device; CPU time is for the daemons".into(),
            values,
        ],
        rows,
    })
}

async fn fill(cluster: &Cluster, files: u64) -> Result<()> {
    let dfs = cluster.clients(1, true)?.remove(0);
    let chunk = Bytes::from(vec![0x5A; CHUNK]);
    let options = CreateOptions {
        replication: Some(3),
        block_size: Some(FILE_BYTES),
        ..CreateOptions::default()
    };
    for file in 0..files {
        let mut file = dfs.create(&format!("{ROOT}/f{file}"), &options).await?;
        for _ in 0..FILE_BYTES / CHUNK as u64 {
            file.write_bytes(chunk.clone()).await?;
        }
        file.close().await?;
    }
    Ok(())
}
