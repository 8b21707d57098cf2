//! `flush`: simulates an application that writes a log. Each record is synced to disk or made
//! visible to readers before the next one is written.

use crate::cluster::{Cluster, runtime};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::{Settings, values_or_default};
use crate::stats::Latencies;
use crate::{device, disk};
use anyhow::{Context, Result};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The concurrency levels to measure, as numbers of open files. The first models a single log, and
/// the second models a busy application.
const FILES: [usize; 2] = [1, 16];
/// The size of a record in bytes.
const RECORD_BYTES: usize = 512;
const ROOT: &str = "/bench/flush";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Flush {
    Hflush,
    Hsync,
}

impl Flush {
    const fn name(self) -> &'static str {
        match self {
            Self::Hflush => "append + hflush",
            Self::Hsync => "append + hsync",
        }
    }
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start or a record cannot be written.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let cluster = Cluster::open(settings)?;
    let files = values_or_default(&settings.threads, &FILES);
    let runtime = runtime()?;
    let mut rows = Vec::new();
    for flush in [Flush::Hsync, Flush::Hflush] {
        for files in files {
            let runs = runtime.block_on(measure_runs(&cluster, settings, flush, *files))?;
            rows.push(Row::new(
                flush.name(),
                format!("{files} files, records of {RECORD_BYTES} bytes, replication 3"),
                ("records/s", Better::Higher),
                "1000 records",
                &runs,
            )?);
        }
    }
    let values = cluster.values()?;
    drop(cluster);
    rows.push(disk::append_limit(settings)?);
    Ok(BenchmarkResult {
        name: "flush".into(),
        notes: vec![
            "latency is per record, from write to flush; CPU time covers all processes".into(),
            "hsync: data is on disk on all three DataNodes, which share one device here; hflush: data has reached the kernel on all three".into(),
            values,
        ],
        rows,
    })
}

async fn measure_runs(
    cluster: &Cluster,
    settings: &Settings,
    flush: Flush,
    files: usize,
) -> Result<Vec<Run>> {
    let dfs = cluster.clients(1, true)?.remove(0);
    let mut measured = Vec::new();
    for round in 0..=settings.runs {
        device::wait_until_idle(&settings.dir)?;
        let base = format!("{ROOT}/{}-{files}-{round}", flush.name().replace(' ', ""));
        let (cpu, start) = (cluster.cpu_seconds()?, Instant::now());
        let mut writers = JoinSet::new();
        for file in 0..files {
            let (dfs, path) = (dfs.clone(), format!("{base}/f{file}"));
            writers.spawn(write(dfs, path, flush, settings.time));
        }
        let mut latencies = Latencies::default();
        while let Some(written) = writers.join_next().await {
            latencies.merge(&written.context("a writer panicked")??);
        }
        let records = latencies.count() as f64;
        let run = Run {
            value: records / start.elapsed().as_secs_f64(),
            cpu: Some((cluster.cpu_seconds()? - cpu) / records * 1e3),
            latencies: Some(latencies),
        };
        if round > 0 {
            measured.push(run);
        }
        dfs.delete(&base, true).await?;
    }
    Ok(measured)
}

/// Writes to one file for the duration of a run.
async fn write(dfs: Dfs, path: String, flush: Flush, time: Duration) -> Result<Latencies> {
    let record = Bytes::from(vec![0x5A; RECORD_BYTES]);
    let mut file = dfs.create(&path, &CreateOptions::default()).await?;
    let (start, mut latencies) = (Instant::now(), Latencies::default());
    while start.elapsed() < time {
        let started = Instant::now();
        file.write_bytes(record.clone()).await?;
        match flush {
            Flush::Hflush => file.hflush().await?,
            Flush::Hsync => file.hsync().await?,
        }
        latencies.record(started.elapsed());
    }
    file.close().await?;
    Ok(latencies)
}
