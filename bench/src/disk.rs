//! `disk`: the performance of the storage device when accessed through a shard. This is the upper
//! bound for all durable operations.
//!
//! Sequential requests use direct I/O. A durable append goes to a preallocated, zeroed file with
//! `O_DIRECT|O_DSYNC`. tmpfs supports direct I/O since Linux 6.6, so `--dir /dev/shm` can rule out
//! the disk as a source of latency in any benchmark, but says nothing about durable writes.

use crate::cpu::own_cpu_seconds;
use crate::edits::RECORD_BYTES;
use crate::report::{BenchmarkResult, Better, Row, Run, callers_label};
use crate::settings::Settings;
use crate::stats::Latencies;
use anyhow::{Context, Result, ensure};
use futures_util::stream::{FuturesUnordered, StreamExt};
use hadal_env::{ALIGN, Disk, File, OpenOptions};
use hadal_shard::{ShardBuf, ShardDisk, ShardFile, ShardHandle, ShardOptions, run_on_this_thread};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The size of the test file.
const BULK_BYTES: u64 = 1 << 30;
/// Bytes per request.
const CHUNK_BYTES: usize = 1 << 20;
/// The queue depths to measure. The first is the depth that a block stream uses.
const IN_FLIGHT: [usize; 2] = [8, 1];
/// Durable appends per run.
const APPENDS: usize = 3000;
/// The size of the file that an [`AppendLoad`] cycles through.
const CYCLE_BYTES: usize = 16 << 20;
/// Edits per append, for a small and a large group commit.
const RECORDS: [usize; 2] = [16, 256];
const GIB: f64 = (1u64 << 30) as f64;

/// The direction of a bulk transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Direction {
    Write,
    Read,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the device or file system does not support direct I/O.
pub fn run(settings: &Settings) -> Result<BenchmarkResult> {
    let bytes = settings.bytes.unwrap_or(BULK_BYTES);
    check_size(bytes)?;
    measure(settings, move |disk, path, runs| async move {
        let mut rows = Vec::new();
        for in_flight in IN_FLIGHT {
            rows.extend(bulk_rows(&disk, &path, bytes, in_flight, runs).await?);
        }
        for records in RECORDS {
            rows.push(append_row(&disk, &path, records, runs).await?);
        }
        Ok(rows)
    })
    .map(|rows| BenchmarkResult {
        name: "disk".into(),
        notes: vec![
            "write: O_DIRECT into a preallocated file, buffers filled once, one fdatasync at the end; read: O_DIRECT".into(),
            "append: to a preallocated, zero-filled file, O_DIRECT|O_DSYNC, padded to 4 KiB; the result is the latency".into(),
        ],
        rows,
    })
}

pub(crate) fn check_size(bytes: u64) -> Result<()> {
    ensure!(
        bytes >= CHUNK_BYTES as u64 && bytes.is_multiple_of(CHUNK_BYTES as u64),
        "--bytes {bytes}: the size must be in whole MiB, and at least 1 MiB"
    );
    Ok(())
}

/// Measures only bulk writes and reads, which other benchmarks report as their upper bound. Ignores
/// `--bytes`, because that option applies to the calling benchmark.
///
/// # Errors
/// See [`run`].
pub fn limit(settings: &Settings) -> Result<Vec<Row>> {
    limit_with(settings, BULK_BYTES)
}

/// Returns the rows for writes and for reads.
pub(crate) fn limit_with(settings: &Settings, bytes: u64) -> Result<Vec<Row>> {
    crate::device::wait_until_idle(&settings.dir)?;
    let rows = measure(settings, move |disk, path, runs| async move {
        bulk_rows(&disk, &path, bytes, IN_FLIGHT[0], runs).await
    })?;
    let limit = |row: Row| Row {
        figure: format!("limit: disk {}", row.figure),
        ..row
    };
    Ok(rows.into_iter().map(limit).collect())
}

/// Measures plain reads of a cached file, which bound short-circuit reads.
pub(crate) fn page_cache_limit(settings: &Settings) -> Result<Row> {
    let file = tempfile::tempfile_in(&settings.dir)?;
    let mut chunk = vec![0x5A; CHUNK_BYTES];
    let offsets = || (0..BULK_BYTES).step_by(CHUNK_BYTES);
    offsets().try_for_each(|offset| file.write_all_at(&chunk, offset))?;
    // Otherwise, writeback would compete with the reads.
    file.sync_data()?;
    let mut runs = Vec::new();
    for _ in 0..=settings.runs {
        let start = Instant::now();
        offsets().try_for_each(|offset| file.read_exact_at(&mut chunk, offset))?;
        runs.push(Run::new(
            BULK_BYTES as f64 / start.elapsed().as_secs_f64() / 1e9,
        ));
    }
    let (load, unit) = (
        format!("{} MiB by 1 MiB", BULK_BYTES >> 20),
        ("GB/s", Better::Higher),
    );
    Row::new("limit: page cache read", load, unit, "", &runs[1..])
}

/// Measures only the group commit, which other benchmarks report as their upper bound.
///
/// # Errors
/// See [`run`].
pub fn append_limit(settings: &Settings) -> Result<Row> {
    let row = measure(settings, |disk, path, runs| async move {
        append_row(&disk, &path, RECORDS[1], runs).await
    })?;
    Ok(Row {
        figure: format!("limit: {}", row.figure),
        ..row
    })
}

/// Runs `body` on a shard with a temporary file, which is removed even if `body` fails.
fn measure<T, F>(
    settings: &Settings,
    body: impl FnOnce(ShardDisk, PathBuf, usize) -> F,
) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let path = settings
        .dir
        .join(format!("hadal-bench-{}", std::process::id()));
    let runs = settings.runs;
    run_on_this_thread(ShardOptions::new("bench-disk"), |shard: ShardHandle| {
        let disk = shard.disk().clone();
        async move {
            let measured = body(disk.clone(), path.clone(), runs).await;
            if disk.exists(&path).await? {
                disk.remove_file(&path).await?;
            }
            measured
        }
    })?
}

async fn bulk_rows(
    disk: &ShardDisk,
    path: &Path,
    bytes: u64,
    in_flight: usize,
    runs: usize,
) -> Result<Vec<Row>> {
    let file = disk.open(path, OpenOptions::create().direct()).await?;
    file.allocate(0, bytes).await?;
    let mut rows = Vec::new();
    for direction in [Direction::Write, Direction::Read] {
        let mut measured = Vec::new();
        for round in 0..=runs {
            let (cpu, start) = (own_cpu_seconds()?, Instant::now());
            bulk(disk, &file, direction, bytes, in_flight).await?;
            if direction == Direction::Write {
                file.sync_data().await?;
            }
            let seconds = start.elapsed().as_secs_f64();
            let run = Run {
                value: bytes as f64 / seconds / 1e9,
                latencies: None,
                cpu: Some((own_cpu_seconds()? - cpu) / (bytes as f64 / GIB)),
            };
            // The first round is a warm-up, which also allocates the file's blocks.
            if round > 0 {
                measured.push(run);
            }
        }
        let figure = match direction {
            Direction::Write => "sequential write",
            Direction::Read => "sequential read",
        };
        let load = format!("{} MiB by 1 MiB, {in_flight} in flight", bytes >> 20);
        rows.push(Row::new(
            figure,
            load,
            ("GB/s", Better::Higher),
            "GiB",
            &measured,
        )?);
    }
    Ok(rows)
}

async fn bulk(
    disk: &ShardDisk,
    file: &ShardFile,
    direction: Direction,
    bytes: u64,
    in_flight: usize,
) -> Result<()> {
    let mut requests = FuturesUnordered::new();
    for offset in (0..bytes).step_by(CHUNK_BYTES) {
        if requests.len() == in_flight {
            requests.next().await.context("no requests in flight")??;
        }
        let mut buf: ShardBuf = disk.buf(CHUNK_BYTES).await;
        if direction == Direction::Write {
            // Fill the buffer once, as a block receiver would.
            buf.as_mut()[..CHUNK_BYTES].fill(offset as u8);
        }
        requests.push(async move {
            match direction {
                Direction::Write => file.write_at(buf, 0..CHUNK_BYTES, offset).await.0?,
                Direction::Read => {
                    let read = file.read_at(buf, 0..CHUNK_BYTES, offset).await.0?;
                    ensure!(
                        read == CHUNK_BYTES,
                        "unexpected end of file at offset {offset} after reading {read} bytes"
                    );
                }
            }
            Ok(())
        });
    }
    while let Some(done) = requests.next().await {
        done?;
    }
    Ok(())
}

/// Durable appends for a fixed time, so that a slow device does not take longer to measure.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AppendLoad {
    /// The number of edits per append, for each row.
    pub(crate) batches: Vec<usize>,
    pub(crate) runs: usize,
    pub(crate) time: Duration,
}

impl AppendLoad {
    /// Returns the total time of all runs and warm-ups.
    pub(crate) fn duration(&self) -> Duration {
        self.time * (self.batches.len() * (self.runs + 1)) as u32
    }

    pub(crate) fn run(&self, dir: &Path) -> Result<Vec<Row>> {
        measure(&Settings::new(dir.into()), |disk, path, _| async move {
            let file = disk
                .open(&path, OpenOptions::create().direct().dsync())
                .await?;
            let sizes = self.batches.iter().copied().map(padded_bytes);
            let length = sizes.fold(CYCLE_BYTES, usize::max);
            zero_fill(&disk, &file, length as u64).await?;
            let mut rows = Vec::new();
            for &records in &self.batches {
                let mut runs = Vec::new();
                for _ in 0..=self.runs {
                    let start = Instant::now();
                    let slots = (0..)
                        .take_while(|number: &usize| *number == 0 || start.elapsed() < self.time)
                        .map(|number| number % (length / padded_bytes(records)));
                    let latencies = append(&disk, &file, records, slots).await?;
                    runs.push(Run::of_batches(records, start.elapsed(), latencies));
                }
                let (load, unit) = (callers_label(records), ("txn/s", Better::Higher));
                rows.push(Row::new("durable append", load, unit, "", &runs[1..])?);
            }
            Ok(rows)
        })
    }
}

fn padded_bytes(records: usize) -> usize {
    (records * RECORD_BYTES).next_multiple_of(ALIGN)
}

async fn append_row(disk: &ShardDisk, path: &Path, records: usize, runs: usize) -> Result<Row> {
    let batch_bytes = padded_bytes(records);
    let file = disk
        .open(path, OpenOptions::create().direct().dsync())
        .await?;
    file.truncate(0).await?;
    zero_fill(disk, &file, (APPENDS * batch_bytes) as u64).await?;
    let mut measured = Vec::new();
    for round in 0..=runs {
        let cpu = own_cpu_seconds()?;
        let latencies = append(disk, &file, records, 0..APPENDS).await?;
        let run = Run {
            value: latencies.at_us(0.5),
            cpu: Some((own_cpu_seconds()? - cpu) / APPENDS as f64 * 1e3),
            latencies: Some(latencies),
        };
        if round > 0 {
            measured.push(run);
        }
    }
    let load = format!("{records} records of {RECORD_BYTES} B, one caller");
    Row::new(
        "durable append",
        load,
        ("us (p50)", Better::Lower),
        "1000 appends",
        &measured,
    )
}

async fn zero_fill(disk: &ShardDisk, file: &ShardFile, length: u64) -> Result<()> {
    file.allocate(0, length).await?;
    let mut buf = disk.buf(CHUNK_BYTES).await;
    buf.as_mut().fill(0);
    let mut offset = 0;
    while offset < length {
        let bytes = usize::try_from(length - offset)?.min(CHUNK_BYTES);
        let (result, returned) = file.write_at(buf, 0..bytes, offset).await;
        result?;
        buf = returned;
        offset += bytes as u64;
    }
    Ok(())
}

/// Writes a batch of `records` at each position in `slots`, which is in units of batches.
async fn append(
    disk: &ShardDisk,
    file: &ShardFile,
    records: usize,
    slots: impl Iterator<Item = usize>,
) -> Result<Latencies> {
    let batch_bytes = padded_bytes(records);
    let mut latencies = Latencies::default();
    let content = vec![0x5A; records * RECORD_BYTES];
    for number in slots {
        let start = Instant::now();
        let mut buf = disk.buf(batch_bytes).await;
        buf.as_mut()[..content.len()].copy_from_slice(&content);
        buf.as_mut()[content.len()..].fill(0);
        file.write_at(buf, 0..batch_bytes, (number * batch_bytes) as u64)
            .await
            .0?;
        latencies.record(start.elapsed());
    }
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_run_produces_all_rows_and_cleans_up() {
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let settings = Settings {
            runs: 2,
            ..Settings::new(dir.path().to_owned())
        };
        let rows = limit_with(&settings, 4 << 20).unwrap();
        let figures: Vec<&str> = rows.iter().map(|row| row.figure.as_str()).collect();
        assert_eq!(
            figures,
            [
                "limit: disk sequential write",
                "limit: disk sequential read"
            ]
        );
        for row in &rows {
            assert_eq!(row.runs.len(), 2);
            assert!(row.median > 0.0 && row.cpu.is_some());
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn size_must_be_a_multiple_of_the_request_size() {
        let settings = Settings {
            bytes: Some(1000),
            ..Settings::new(std::env::temp_dir())
        };
        assert!(
            run(&settings)
                .unwrap_err()
                .to_string()
                .contains("whole MiB")
        );
    }
}
