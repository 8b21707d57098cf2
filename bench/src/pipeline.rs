//! `pipeline`: writes a large file to three DataNodes and reads it back.

use crate::cluster::{Cluster, runtime};
use crate::fill::write_repeated;
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use crate::{device, disk};
use anyhow::{Result, ensure};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs, Reader};
use std::time::Instant;

/// The default file size.
const FILE_BYTES: u64 = 2 << 30;
/// Bytes per write call.
const CHUNK_BYTES: u64 = 1 << 20;
const REPLICATION: u16 = 3;
const PATH: &str = "/bench/pipeline";
const GIB: f64 = (1u64 << 30) as f64;

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start, or the file cannot be written or read.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let bytes = settings.bytes.unwrap_or(FILE_BYTES);
    ensure!(bytes > 0, "--bytes 0: there is nothing to measure");
    let cluster = Cluster::open(settings)?;
    let runs = runtime()?.block_on(measure_runs(&cluster, settings, bytes))?;
    let values = cluster.values()?;
    drop(cluster);
    let mut size = format!("one file of {} MiB", bytes >> 20);
    if let Some(mtu) = settings.datagram_bytes().filter(|mtu| *mtu > 0) {
        size.push_str(&format!(", MTU {mtu}"));
    }
    let rate = ("MB/s", Better::Higher);
    let written = Row::new(
        "write",
        format!("{size}, replication {REPLICATION}"),
        rate,
        "GiB",
        &runs.writes,
    )?;
    let read = |name: &str, runs: &[Run]| {
        let load = format!("{size}, one reader");
        Row::new(name, load, rate, "GiB", runs)
    };
    let limits = disk::limit(settings)?;
    let mut rows = vec![
        written,
        read("read, remote", &runs.remote)?,
        read("read, same host, cold", &runs.local)?,
        read("read, same host, second", &runs.second)?,
        read("read, same host, cached", &runs.cached)?,
    ];
    rows.extend(limits);
    rows.push(disk::page_cache_limit(settings)?);
    Ok(BenchmarkResult {
        name: "pipeline".into(),
        notes: vec![
            "encrypted, checksummed end to end, and durable on all replicas on close; CPU time covers all processes".into(),
            format!("all {REPLICATION} replicas share one device, so the write rate cannot exceed the device's limit divided by {REPLICATION}"),
            "same host: each run uses a new file, and both the write and the remote read above bypass the page cache. cold: the first read, which also bypasses the page cache; second: fills the page cache from disk; cached: the third read, served from memory".into(),
            values,
        ],
        rows,
    })
}

/// The measured runs for each row.
#[derive(Default)]
struct Runs {
    writes: Vec<Run>,
    /// Reads over the network.
    remote: Vec<Run>,
    /// The first local read, directly from the DataNodes' files. The files are not in the page
    /// cache, because writes bypass it and no reader has opened them yet.
    local: Vec<Run>,
    /// A second local read, which fills the page cache.
    second: Vec<Run>,
    /// A third local read, served from the page cache.
    cached: Vec<Run>,
}

async fn measure_runs(cluster: &Cluster, settings: &Settings, bytes: u64) -> Result<Runs> {
    let dfs = cluster.clients(1, true)?.remove(0);
    let local_reader = cluster.local_reader()?;
    let mut all = Runs::default();
    for round in 0..=settings.runs {
        device::wait_until_idle(&settings.dir)?;
        let path = format!("{PATH}/r{round}");
        let count = if round == 0 { bytes.div_ceil(4) } else { bytes };
        let run = |start: Instant, cpu: f64| -> Result<Run> {
            let seconds = start.elapsed().as_secs_f64();
            Ok(Run {
                value: count as f64 / seconds / 1e6,
                latencies: None,
                cpu: Some((cluster.cpu_seconds()? - cpu) / (count as f64 / GIB)),
            })
        };
        let (cpu, start) = (cluster.cpu_seconds()?, Instant::now());
        write(&dfs, &path, count).await?;
        let written = run(start, cpu)?;
        let (cpu, start) = (cluster.cpu_seconds()?, Instant::now());
        let found = read(&mut dfs.open(&path).await?).await?;
        let remote = run(start, cpu)?;
        ensure!(
            found == count,
            "{path}: wrote {count} bytes but read {found}"
        );
        let (cpu, start) = (cluster.cpu_seconds()?, Instant::now());
        let mut file = local_reader.open(&path).await?;
        read(&mut file).await?;
        let local = run(start, cpu)?;
        // Reuse the reader, because it already has the replicas open.
        let (cpu, start) = (cluster.cpu_seconds()?, Instant::now());
        file.seek(0);
        read(&mut file).await?;
        let second = run(start, cpu)?;
        let (cpu, start) = (cluster.cpu_seconds()?, Instant::now());
        file.seek(0);
        read(&mut file).await?;
        let cached = run(start, cpu)?;
        let local_bytes = file.short_circuit_bytes();
        ensure!(
            local_bytes == 3 * count,
            "{path}: only {local_bytes} of {} bytes came from short-circuit reads",
            3 * count
        );
        dfs.delete(&path, false).await?;
        if round > 0 {
            all.writes.push(written);
            all.remote.push(remote);
            all.local.push(local);
            all.second.push(second);
            all.cached.push(cached);
        }
    }
    Ok(all)
}

async fn write(dfs: &Dfs, path: &str, bytes: u64) -> Result<()> {
    let chunk: Bytes = (0..CHUNK_BYTES)
        .map(|at| (at.wrapping_mul(0x9e37_79b9) >> 16) as u8)
        .collect();
    let options = CreateOptions {
        replication: Some(REPLICATION),
        overwrite: true,
        ..CreateOptions::default()
    };
    write_repeated(dfs.create(path, &options).await?, &chunk, bytes).await
}

/// Reads the file to the end. The client library verifies every checksum.
async fn read(file: &mut Reader) -> Result<u64> {
    let mut bytes = 0;
    while let Some(chunk) = file.read_chunk().await? {
        bytes += chunk.len() as u64;
    }
    Ok(bytes)
}
