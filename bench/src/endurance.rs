//! `endurance`: checks that no failover occurs while clients saturate the cluster.

use crate::cluster::{Cluster, Shape, runtime};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::standby::Writers;
use anyhow::{Result, ensure};
use bytes::Bytes;
use hadal_client::{CreateOptions, Dfs};
use std::time::Instant;

const ROOT: &str = "/bench/endurance";
/// The number of callers that load the NameNode.
const CALLERS: usize = 64;
/// The number of callers that write and read files, and the size of each file.
const WRITERS: usize = 2;
const FILE_BYTES: usize = 4 << 20;
const SHARDS: &[(&str, &str)] = &[
    ("HADAL_NAMENODE__SHARDS", "2"),
    ("HADAL_DATANODE__SHARDS", "2"),
];

/// Runs the benchmark on a dedicated cluster. Callers delete what they create, so the benchmark can
/// run for hours.
///
/// # Errors
/// Returns an error if the cluster does not start, a call fails, the data read from a file differs
/// from what was written, or a failover occurs.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    ensure!(
        settings.cluster.is_none(),
        "endurance does not support --cluster: it starts its own cluster"
    );
    let shape = Shape {
        namenodes: 2,
        set: SHARDS,
        ..Shape::default()
    };
    let cluster = Cluster::open_shape(settings, shape)?;
    let [calls, files] = runtime()?.block_on(measure(&cluster, settings))?;
    let row = |figure: &str, load: String, runs: &[Run]| {
        Row::new(figure, load, ("rounds/s", Better::Higher), "", runs)
    };
    let writers = format!("{WRITERS} callers, {} MiB, replication 3", FILE_BYTES >> 20);
    let seconds = settings.time.as_secs_f64() * settings.runs as f64;
    Ok(BenchmarkResult {
        name: "endurance".into(),
        notes: vec![
            crate::cluster::datagrams(settings.datagram_bytes().unwrap_or(0)),
            format!(
                "both loads run concurrently and continuously, on nodes with two shards: no failover in {seconds:.0} s"
            ),
        ],
        rows: vec![
            row(
                "mkdirs + getFileInfo + delete",
                format!("{CALLERS} callers"),
                &calls,
            )?,
            row("write + read + delete", writers, &files)?,
        ],
    })
}

async fn measure(cluster: &Cluster, settings: &Settings) -> Result<[Vec<Run>; 2]> {
    let admin = cluster.clients(1, true)?.remove(0);
    let (active, _) = cluster.settled(&admin).await?;
    let epoch = cluster.namenode_stats(&admin, &active).await?.epoch;
    let content: Bytes = (0..=250).cycle().take(FILE_BYTES).collect();
    let file = move |dfs, path| use_file(dfs, path, content.clone());
    let mut measured: [Vec<Run>; 2] = Default::default();
    for run in 1..=settings.runs {
        let started = Instant::now();
        let loads = [
            Writers::start_with(
                cluster,
                CALLERS,
                &format!("{ROOT}/calls"),
                None,
                use_directory,
            )?,
            Writers::start_with(
                cluster,
                WRITERS,
                &format!("{ROOT}/files"),
                None,
                file.clone(),
            )?,
        ];
        tokio::time::sleep(settings.time).await;
        for (load, runs) in loads.into_iter().zip(&mut measured) {
            let latencies = load.end().await?;
            runs.push(Run {
                value: latencies.count() as f64 / started.elapsed().as_secs_f64(),
                latencies: Some(latencies),
                cpu: None,
            });
        }
        cluster.ensure_active(&admin, &active, epoch).await?;
        eprintln!(
            "hadal-bench: endurance: run {run} of {} had no failover",
            settings.runs
        );
    }
    Ok(measured)
}

async fn use_directory(dfs: Dfs, path: String) -> Result<()> {
    dfs.mkdirs(&path, 0o755, true).await?;
    dfs.file_status(&path).await?;
    ensure!(dfs.delete(&path, false).await?, "{path} does not exist");
    Ok(())
}

async fn use_file(dfs: Dfs, path: String, content: Bytes) -> Result<()> {
    let mut file = dfs.create(&path, &CreateOptions::default()).await?;
    file.write_bytes(content.clone()).await?;
    file.close().await?;
    let read = dfs.open(&path).await?.read_to_end().await?;
    ensure!(
        read == content,
        "data read from {path} differs from what was written"
    );
    ensure!(dfs.delete(&path, false).await?, "{path} does not exist");
    Ok(())
}
