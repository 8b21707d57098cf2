//! Clients that write and read continuously, and record which operations were acknowledged.

use crate::cluster::Cluster;
use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use hadal_client_core::{ClientError, CreateOptions, Dfs};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The number of callers. Each has its own connections.
pub(super) const CALLERS: usize = 16;
/// A description of the workload.
pub(super) const WORK: &str =
    "mkdirs and getFileInfo in turn, every eighth time a file written and read back";
/// The run fails if the cluster does not accept writes again within this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Each caller writes one file after creating this many directories.
const FILE_EVERY: u64 = 8;
/// The number of paths that are verified concurrently after a run.
const CHECKS: usize = 64;

/// What the callers observed.
#[derive(Default)]
pub(super) struct Observations {
    /// When each change was requested, and when it was acknowledged.
    pub(super) acknowledged: Vec<Range<Instant>>,
    /// The highest latency of any call.
    pub(super) longest: Duration,
    /// Directories that must exist.
    created: Vec<String>,
    /// Files that must exist. Their expected content is derived from their paths.
    written: Vec<String>,
    errors: Vec<String>,
}

/// A set of running callers.
pub(super) struct Load {
    observations: Arc<Mutex<Observations>>,
    stop: Arc<AtomicBool>,
    callers: JoinSet<()>,
}

/// Returns the first acknowledgment of a change that was requested after `after`. An earlier
/// request may have been served by the old active, no matter how late its caller sees the response.
pub(super) fn first_after(acknowledged: &[Range<Instant>], after: Instant) -> Result<Instant> {
    let later = acknowledged.iter().filter(|it| it.start > after);
    later
        .map(|it| it.end)
        .min()
        .context("no write was acknowledged after the failover was triggered")
}

/// Returns the longest gap between consecutive acknowledgments, considering only gaps that ended
/// after `from`.
pub(super) fn longest_gap(acknowledged: &[Range<Instant>], from: Instant) -> Duration {
    let mut times: Vec<_> = acknowledged.iter().map(|it| it.end).collect();
    times.sort_unstable();
    let gaps = times.windows(2).filter(|pair| pair[1] > from);
    gaps.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

impl Load {
    pub(super) async fn start(cluster: &Cluster, base: &str) -> Result<Self> {
        let clients = cluster.clients(CALLERS, true)?;
        clients[0].mkdirs(base, 0o755, true).await?;
        let observations = Arc::new(Mutex::new(Observations::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let mut callers = JoinSet::new();
        for (caller, dfs) in clients.into_iter().enumerate() {
            let caller_dir = format!("{base}/c{caller}");
            callers.spawn(call(
                dfs,
                caller_dir,
                Arc::clone(&observations),
                Arc::clone(&stop),
            ));
        }
        Ok(Self {
            observations,
            stop,
            callers,
        })
    }

    pub(super) fn reset_longest(&self) {
        lock(&self.observations).longest = Duration::ZERO;
    }

    pub(super) async fn wait_for_write_after(&self, after: Instant) -> Result<()> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        loop {
            if first_after(&lock(&self.observations).acknowledged, after).is_ok() {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!(
                    "no write was acknowledged within {} s of triggering the failover: {:?}",
                    WRITE_TIMEOUT.as_secs(),
                    lock(&self.observations).errors.first()
                );
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the callers. Returns an error if any of their calls failed.
    pub(super) async fn end(mut self) -> Result<Observations> {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(joined) = self.callers.join_next().await {
            joined.context("a caller panicked")?;
        }
        let observations = std::mem::take(&mut *lock(&self.observations));
        if let Some(error) = observations.errors.first() {
            bail!(
                "{} calls failed; first error: {error}",
                observations.errors.len()
            );
        }
        Ok(observations)
    }
}

impl Observations {
    /// Checks that every acknowledged path exists and that every file has the expected content.
    pub(super) async fn verify(&self, cluster: &Cluster) -> Result<()> {
        let dfs = cluster.clients(1, true)?.remove(0);
        let directories = self.created.iter().map(|path| (path, false));
        let files = self.written.iter().map(|path| (path, true));
        stream::iter(directories.chain(files))
            .map(|(path, is_file)| check(&dfs, path, is_file))
            .buffer_unordered(CHECKS)
            .try_collect()
            .await
    }
}

async fn check(dfs: &Dfs, path: &str, is_file: bool) -> Result<()> {
    ensure!(
        dfs.try_file_status(path).await?.is_some(),
        "{path} was acknowledged but does not exist"
    );
    if is_file {
        let read = dfs.open(path).await?.read_to_end().await?;
        ensure!(
            read == content_of(path),
            "the content of {path} changed after the file was closed"
        );
    }
    Ok(())
}

fn content_of(path: &str) -> Vec<u8> {
    path.repeat(100).into_bytes()
}

fn lock(observations: &Mutex<Observations>) -> MutexGuard<'_, Observations> {
    observations.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs one caller until `stop` is set.
async fn call(
    dfs: Dfs,
    caller_dir: String,
    observations: Arc<Mutex<Observations>>,
    stop: Arc<AtomicBool>,
) {
    let mut number: u64 = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        let path = format!("{caller_dir}/d{number}");
        if let Err(error) = directory(&dfs, &path, &observations).await {
            lock(&observations).errors.push(format!("{path}: {error}"));
        }
        if number.is_multiple_of(FILE_EVERY) {
            let path = format!("{caller_dir}/f{number}");
            if let Err(error) = file(&dfs, &path, &observations).await {
                lock(&observations).errors.push(format!("{path}: {error}"));
            }
        }
    }
}

/// Awaits a call and records its latency.
async fn timed<T>(
    observations: &Mutex<Observations>,
    call: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let start = Instant::now();
    let outcome = call.await;
    let mut observations = lock(observations);
    observations.longest = observations.longest.max(start.elapsed());
    outcome
}

async fn directory(dfs: &Dfs, path: &str, observations: &Mutex<Observations>) -> Result<()> {
    let requested = Instant::now();
    timed(observations, dfs.mkdirs(path, 0o755, true)).await?;
    {
        let mut observations = lock(observations);
        observations.acknowledged.push(requested..Instant::now());
        observations.created.push(path.to_owned());
    }
    let status = timed(observations, dfs.try_file_status(path)).await?;
    ensure!(status.is_some(), "missing after it was acknowledged");
    Ok(())
}

async fn file(dfs: &Dfs, path: &str, observations: &Mutex<Observations>) -> Result<()> {
    let content = content_of(path);
    let mut out = timed(observations, dfs.create(path, &CreateOptions::default())).await?;
    timed(observations, out.write_all(&content)).await?;
    let requested = Instant::now();
    timed(observations, out.close()).await?;
    {
        let mut observations = lock(observations);
        observations.acknowledged.push(requested..Instant::now());
        observations.written.push(path.to_owned());
    }
    let mut input = timed(observations, dfs.open(path)).await?;
    let read = timed(observations, input.read_to_end()).await?;
    ensure!(read == content, "data read differs from what was written");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_and_first_write_are_measured_after_the_trigger() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let acknowledged = [(0, 0), (0, 50), (10, 60), (61, 900), (900, 910)]
            .map(|(start, end)| at(start)..at(end));
        assert_eq!(longest_gap(&acknowledged, at(55)).as_millis(), 840);
        assert_eq!(longest_gap(&acknowledged, at(905)).as_millis(), 10);
        assert_eq!(first_after(&acknowledged, at(20)).unwrap(), at(900));
        assert!(first_after(&acknowledged, at(910)).is_err());
    }
}
