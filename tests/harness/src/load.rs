//! Background load: clients that continuously write and read, and a record of their acknowledged
//! changes.

use crate::TestClient;
use hadal_client_core::{ClientError, CreateOptions, Dfs};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The number of clients. Each has its own endpoint, connections and lease.
pub const CALLERS: usize = 16;
/// Each caller writes one file for every `FILE_EVERY` directories that it creates.
const FILE_EVERY: u64 = 6;
/// The number of changes it takes for every caller to perform every kind of operation. This allows
/// twenty changes per caller.
pub const WARMUP_CHANGES: usize = 20 * CALLERS;

/// What the callers observed.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    /// When each acknowledged change was requested, and when it was acknowledged.
    changes: Vec<(Instant, Instant)>,
    /// The exact set of paths that must exist.
    expected_paths: BTreeSet<String>,
    /// Calls that failed.
    errors: Vec<String>,
}

/// A set of callers that work under one directory.
#[derive(Debug)]
pub struct Load<'a> {
    client: &'a TestClient,
    base: String,
    observations: Arc<Mutex<Observations>>,
    stop: Arc<AtomicBool>,
    callers: JoinSet<()>,
}

impl<'a> Load<'a> {
    /// Starts [`CALLERS`] callers under `base`.
    ///
    /// # Panics
    ///
    /// Panics if `base` cannot be created.
    #[must_use]
    pub fn start(client: &'a TestClient, base: &str) -> Self {
        let observations = Arc::new(Mutex::new(Observations::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let mut callers = JoinSet::new();
        for caller in 0..CALLERS {
            let dfs = client.dfs();
            let dir = format!("{base}/c{caller}");
            let created = client.block_on(dfs.mkdirs(&dir, 0o755, true));
            created.expect("cannot create a caller's directory");
            let work = call(dfs, dir, Arc::clone(&observations), Arc::clone(&stop));
            callers.spawn_on(work, client.runtime().handle());
        }
        let load = Self {
            client,
            base: base.into(),
            observations,
            stop,
            callers,
        };
        load.await_changes(1);
        load
    }

    /// Waits for a change that was requested after `at`, and returns the time it was acknowledged.
    /// Calls already in flight at `at` are ignored, so the result proves that a NameNode was
    /// serving after that time.
    ///
    /// # Panics
    ///
    /// Panics if no such change is acknowledged before the timeout.
    pub fn await_change_after(&self, at: Instant) -> Instant {
        self.eventually("a change is acknowledged", |observations| {
            let later = observations.changes.iter().filter(|(start, _)| *start > at);
            later.map(|(_, end)| *end).min()
        })
    }

    /// Waits until `count` more changes are acknowledged.
    ///
    /// # Panics
    ///
    /// Panics if the wait times out.
    pub fn await_changes(&self, count: usize) {
        let target = lock(&self.observations).changes.len() + count;
        self.eventually("changes are acknowledged", |observations| {
            (observations.changes.len() >= target).then_some(())
        });
    }

    fn eventually<T>(&self, description: &str, probe: impl Fn(&Observations) -> Option<T>) -> T {
        crate::eventually(description, || {
            let observations = lock(&self.observations);
            let errors = || format!("errors: {:?}", observations.errors.iter().take(3));
            probe(&observations).ok_or_else(errors)
        })
    }

    /// Returns the errors recorded so far.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        lock(&self.observations).errors.clone()
    }

    /// Stops the callers and verifies the results. Returns the number of changes and the highest
    /// latency of any change that completed after `since`.
    ///
    /// # Panics
    ///
    /// Panics if any call failed or the directory tree does not exactly match the acknowledged
    /// changes.
    pub fn end(mut self, since: Instant) -> (usize, Duration) {
        self.stop.store(true, Ordering::Relaxed);
        self.client.block_on(async {
            while let Some(ended) = self.callers.join_next().await {
                ended.expect("a caller panicked");
            }
        });
        let observations = std::mem::take(&mut *lock(&self.observations));
        assert!(
            observations.errors.is_empty(),
            "{} calls failed: {:#?}",
            observations.errors.len(),
            &observations.errors[..observations.errors.len().min(5)]
        );
        let dfs = self.client.dfs();
        let found = self.client.block_on(tree(&dfs, &self.base));
        let lost: Vec<_> = observations
            .expected_paths
            .difference(&found)
            .take(5)
            .collect();
        assert!(lost.is_empty(), "acknowledged paths are missing: {lost:?}");
        let extra: Vec<_> = found
            .difference(&observations.expected_paths)
            .take(5)
            .collect();
        assert!(
            extra.is_empty(),
            "paths exist that were never acknowledged: {extra:?}"
        );
        let later = observations.changes.iter().filter(|(_, end)| *end > since);
        let longest = later.map(|(start, end)| *end - *start).max();
        (observations.changes.len(), longest.unwrap_or_default())
    }
}

fn lock(observations: &Mutex<Observations>) -> MutexGuard<'_, Observations> {
    observations.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns all paths under the callers' directories.
async fn tree(dfs: &Dfs, base: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for caller in 0..CALLERS {
        let dir = format!("{base}/c{caller}");
        for entry in dfs
            .list(&dir)
            .await
            .expect("cannot list a caller's directory")
        {
            found.insert(format!("{dir}/{}", entry.name));
        }
    }
    found
}

/// Runs one caller until `stop` is set. Each change (create, rename or delete) would fail if it
/// were executed twice, so a call that takes effect more than once shows up as an error.
async fn call(
    dfs: Dfs,
    dir: String,
    observations: Arc<Mutex<Observations>>,
    stop: Arc<AtomicBool>,
) {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        if let Err((description, error)) = step(&dfs, &dir, number, &observations).await {
            lock(&observations)
                .errors
                .push(format!("{description}: {error}"));
        }
    }
}

async fn step(
    dfs: &Dfs,
    dir: &str,
    number: u64,
    observations: &Mutex<Observations>,
) -> Result<(), (String, ClientError)> {
    let context = |description: String| move |error| (description, error);
    let record_change = |start: Instant| lock(observations).changes.push((start, Instant::now()));
    let record_error = |description: String| lock(observations).errors.push(description);
    let path = format!("{dir}/d{number}");
    let start = Instant::now();
    let created = dfs.mkdirs(&path, 0o755, false).await;
    created.map_err(context(format!("mkdirs {path}")))?;
    record_change(start);
    lock(observations).expected_paths.insert(path.clone());
    let status = dfs.try_file_status(&path).await;
    if status.map_err(context(format!("status {path}")))?.is_none() {
        record_error(format!("{path} is missing even though it was acknowledged"));
    }
    if !number.is_multiple_of(FILE_EVERY) {
        return Ok(());
    }
    let (new, final_path) = (format!("{dir}/new{number}"), format!("{dir}/f{number}"));
    let content = final_path.repeat(200);
    let start = Instant::now();
    let mut out = dfs
        .create(&new, &CreateOptions::default())
        .await
        .map_err(context(format!("create {new}")))?;
    record_change(start);
    let written = out.write_all(content.as_bytes()).await;
    written.map_err(context(format!("write {new}")))?;
    let start = Instant::now();
    out.close().await.map_err(context(format!("close {new}")))?;
    record_change(start);
    let start = Instant::now();
    let renamed = dfs.rename(&new, &final_path, false).await;
    renamed.map_err(context(format!("rename {new}")))?;
    record_change(start);
    lock(observations).expected_paths.insert(final_path.clone());
    let mut file = dfs
        .open(&final_path)
        .await
        .map_err(context(format!("open {final_path}")))?;
    let read = file.read_to_end().await;
    if read.map_err(context(format!("read {final_path}")))? != content.as_bytes() {
        record_error(format!(
            "the content of {final_path} differs from what was written"
        ));
    }
    if number.is_multiple_of(2 * FILE_EVERY) {
        let start = Instant::now();
        let deleted = dfs.delete(&final_path, false).await;
        if !deleted.map_err(context(format!("delete {final_path}")))? {
            record_error(format!(
                "{final_path} was already gone before it was deleted"
            ));
        }
        record_change(start);
        lock(observations).expected_paths.remove(&final_path);
    }
    Ok(())
}
