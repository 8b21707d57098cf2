//! `pipeline`: writes a large file to three DataNodes and reads it back.

use crate::cluster::runtime;
use crate::disk;
use crate::fill::write_repeated;
use crate::load::Measured;
use crate::pacer::Pacer;
use crate::report::{BenchmarkResult, Row};
use crate::settings::Settings;
use crate::stats::Latencies;
use crate::workspace::{self, Units, Workspace};
use anyhow::{Result, ensure};
use bytes::Bytes;
use hadal_client_core::{CreateOptions, Dfs, Reader};
use std::time::Instant;

/// The default file size.
const FILE_BYTES: usize = 2 << 30;
/// Bytes per write call.
const CHUNK_BYTES: u64 = 1 << 20;
/// The default limit on bytes per second for an installed cluster.
const SAFE_RATE: u64 = 32 << 20;
const UNITS: Units = Units {
    rate: ("MB/s", 1e6),
    cpu: ("GiB", (1u64 << 30) as f64),
};
/// Short-circuit reads of the DataNodes' files, in the order in which they run.
const LOCAL_READS: [&str; 3] = [
    "read, same host, cold",
    "read, same host, second",
    "read, same host, cached",
];

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start, or the file cannot be written or read.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    ensure!(
        settings.bytes != Some(0),
        "--bytes 0: there is nothing to measure"
    );
    let measure = async |workspace: &Workspace<'_>| measure(workspace, settings).await;
    let (mut rows, cluster_notes) = workspace::run(settings, &runtime()?, SAFE_RATE, measure)?;
    let mut notes =
        vec!["encrypted, checksummed end to end, and durable on all replicas on close".into()];
    // The client's disk says nothing about an installed cluster.
    if settings.installed.is_none() {
        rows.extend(disk::limit(settings)?);
        rows.push(disk::page_cache_limit(settings)?);
        notes.extend([
            "all replicas share one device, so the write rate cannot exceed the device's limit divided by their number".into(),
            "same host: each run uses a new file, and both the write and the remote read above bypass the page cache. cold: the first read, which also bypasses the page cache; second: fills the page cache from disk; cached: the third read, served from memory".into(),
        ]);
    }
    notes.extend(cluster_notes);
    Ok(BenchmarkResult {
        name: "pipeline".into(),
        notes,
        rows,
    })
}

async fn measure(workspace: &Workspace<'_>, settings: &Settings) -> Result<Vec<Row>> {
    let default = workspace.default_size(FILE_BYTES) as u64;
    let (dfs, bytes) = (&workspace.owner, settings.bytes.unwrap_or(default));
    let local_reader = workspace
        .cluster()
        .map(|it| it.local_reader())
        .transpose()?;
    let (mut writes, mut reads, mut layout) = (Vec::new(), Vec::new(), String::new());
    let mut local_reads = LOCAL_READS.map(|_| Vec::new());
    for round in 0..=settings.runs {
        workspace.wait_for_disk()?;
        let path = &format!("{}/r{round}", workspace.dir);
        let count = if round == 0 { bytes.div_ceil(4) } else { bytes };
        writes.push(
            workspace
                .sample(async |pacer| write(dfs, path, count, pacer).await)
                .await?,
        );
        let status = dfs.file_status(path).await?;
        layout = match status.ec_policy {
            Some(_) => "striped".into(),
            None => format!("replication {}", status.replication),
        };
        let mut file = dfs.open(path).await?;
        reads.push(
            workspace
                .sample(async |pacer| read(&mut file, count, pacer).await)
                .await?,
        );
        drop(file);
        if let Some(local_reader) = &local_reader {
            // One reader makes all passes, because it keeps the replicas open.
            let mut file = local_reader.open(path).await?;
            for samples in &mut local_reads {
                file.seek(0);
                samples.push(
                    workspace
                        .sample(async |pacer| read(&mut file, count, pacer).await)
                        .await?,
                );
            }
            let (local, all) = (file.short_circuit_bytes(), LOCAL_READS.len() as u64 * count);
            ensure!(
                local == all,
                "{path}: only {local} of {all} bytes came from short-circuit reads"
            );
        }
        dfs.delete(path, false).await?;
    }

    let mut size = format!("one file of {} MiB", bytes >> 20);
    if let Some(mtu) = settings.datagram_bytes().filter(|mtu| *mtu > 0) {
        size.push_str(&format!(", MTU {mtu}"));
    }
    let mut rows = vec![UNITS.row("write", &format!("{size}, {layout}"), &writes)?];
    let load = format!("{size}, one reader");
    if local_reader.is_some() {
        rows.push(UNITS.row("read, remote", &load, &reads)?);
        for (figure, samples) in LOCAL_READS.into_iter().zip(&local_reads) {
            rows.push(UNITS.row(figure, &load, samples)?);
        }
    } else {
        // The user's configuration decides whether replicas on this host are read directly.
        rows.push(UNITS.row("read", &load, &reads)?);
    }
    Ok(rows)
}

fn transferred(bytes: u64, start: Instant) -> Measured {
    Measured {
        operations: bytes,
        elapsed: start.elapsed(),
        latencies: Latencies::default(),
    }
}

/// Writes a new file with the cluster's default layout. Each byte counts as an operation.
pub(crate) async fn write(dfs: &Dfs, path: &str, bytes: u64, pacer: &Pacer) -> Result<Measured> {
    let chunk: Bytes = (0..CHUNK_BYTES)
        .map(|at| (at.wrapping_mul(0x9e37_79b9) >> 16) as u8)
        .collect();
    let options = CreateOptions {
        create_parent: false,
        ..CreateOptions::default()
    };
    let start = Instant::now();
    write_repeated(dfs.create(path, &options).await?, &chunk, bytes, pacer).await?;
    Ok(transferred(bytes, start))
}

/// Reads the file to the end. The client library verifies every checksum.
async fn read(file: &mut Reader, expected: u64, pacer: &Pacer) -> Result<Measured> {
    let (start, mut bytes) = (Instant::now(), 0);
    while let Some(chunk) = file.read_chunk().await? {
        pacer.admit(chunk.len()).await;
        bytes += chunk.len() as u64;
    }
    ensure!(bytes == expected, "wrote {expected} bytes but read {bytes}");
    Ok(transferred(bytes, start))
}
