//! Background load: clients that continuously write and read, and a record of their acknowledged
//! changes.

use crate::{SOON, TestClient};
use hadal_client::{ClientError, CreateOptions, Dfs};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The number of clients. Each has its own endpoint, connections and lease.
pub const CALLERS: usize = 16;
/// Each caller writes one file for every `FILE_EVERY` directories that it creates.
const FILE_EVERY: u64 = 6;
/// A number of changes (twenty per caller) after which every caller has performed every kind of
/// operation.
pub const BUSY: usize = 20 * CALLERS;

/// What the callers observed.
#[derive(Debug, Default)]
pub(crate) struct Seen {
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
    seen: Arc<Mutex<Seen>>,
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
        let seen = Arc::new(Mutex::new(Seen::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let mut callers = JoinSet::new();
        for caller in 0..CALLERS {
            let dfs = client.dfs();
            let own = format!("{base}/c{caller}");
            let created = client.block_on(dfs.mkdirs(&own, 0o755, true));
            created.expect("cannot create a caller's directory");
            let work = call(dfs, own, Arc::clone(&seen), Arc::clone(&stop));
            callers.spawn_on(work, client.runtime().handle());
        }
        let load = Self {
            client,
            base: base.into(),
            seen,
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
        self.eventually("a change is acknowledged", |seen| {
            let later = seen.changes.iter().filter(|(start, _)| *start > at);
            later.map(|(_, end)| *end).min()
        })
    }

    /// Waits until `count` more changes are acknowledged.
    ///
    /// # Panics
    ///
    /// Panics if the wait times out.
    pub fn await_changes(&self, count: usize) {
        let wanted = lock(&self.seen).changes.len() + count;
        self.eventually("changes are acknowledged", |seen| {
            (seen.changes.len() >= wanted).then_some(())
        });
    }

    fn eventually<T>(&self, what: &str, probe: impl Fn(&Seen) -> Option<T>) -> T {
        crate::eventually(what, SOON, || {
            let seen = lock(&self.seen);
            let errors = || format!("errors: {:?}", seen.errors.iter().take(3));
            probe(&seen).ok_or_else(errors)
        })
    }

    /// Returns the errors recorded so far.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        lock(&self.seen).errors.clone()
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
        let seen = std::mem::take(&mut *lock(&self.seen));
        assert!(
            seen.errors.is_empty(),
            "{} calls failed: {:#?}",
            seen.errors.len(),
            &seen.errors[..seen.errors.len().min(5)]
        );
        let dfs = self.client.dfs();
        let found = self.client.block_on(tree(&dfs, &self.base));
        let lost: Vec<_> = seen.expected_paths.difference(&found).take(5).collect();
        assert!(lost.is_empty(), "acknowledged paths are missing: {lost:?}");
        let extra: Vec<_> = found.difference(&seen.expected_paths).take(5).collect();
        assert!(
            extra.is_empty(),
            "paths exist that were never acknowledged: {extra:?}"
        );
        let later = seen.changes.iter().filter(|(_, end)| *end > since);
        let longest = later.map(|(start, end)| *end - *start).max();
        (seen.changes.len(), longest.unwrap_or_default())
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns all paths under the callers' directories.
async fn tree(dfs: &Dfs, base: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for caller in 0..CALLERS {
        let own = format!("{base}/c{caller}");
        for entry in dfs
            .list(&own)
            .await
            .expect("cannot list a caller's directory")
        {
            found.insert(format!("{own}/{}", entry.name));
        }
    }
    found
}

/// Runs one caller until `stop` is set. Each change (create, rename or delete) would fail if it
/// were executed twice, so a call that takes effect more than once shows up as an error.
async fn call(dfs: Dfs, own: String, seen: Arc<Mutex<Seen>>, stop: Arc<AtomicBool>) {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        number += 1;
        if let Err((what, error)) = step(&dfs, &own, number, &seen).await {
            lock(&seen).errors.push(format!("{what}: {error}"));
        }
    }
}

async fn step(
    dfs: &Dfs,
    own: &str,
    number: u64,
    seen: &Mutex<Seen>,
) -> Result<(), (String, ClientError)> {
    let context = |what: String| move |error| (what, error);
    let changed = |start: Instant| lock(seen).changes.push((start, Instant::now()));
    let wrong = |what: String| lock(seen).errors.push(what);
    let path = format!("{own}/d{number}");
    let start = Instant::now();
    let created = dfs.mkdirs(&path, 0o755, false).await;
    created.map_err(context(format!("mkdirs {path}")))?;
    changed(start);
    lock(seen).expected_paths.insert(path.clone());
    let status = dfs.try_file_status(&path).await;
    if status.map_err(context(format!("status {path}")))?.is_none() {
        wrong(format!("{path} is missing even though it was acknowledged"));
    }
    if !number.is_multiple_of(FILE_EVERY) {
        return Ok(());
    }
    let (new, kept) = (format!("{own}/new{number}"), format!("{own}/f{number}"));
    let content = kept.repeat(200);
    let start = Instant::now();
    let mut out = dfs
        .create(&new, &CreateOptions::default())
        .await
        .map_err(context(format!("create {new}")))?;
    changed(start);
    let written = out.write_all(content.as_bytes()).await;
    written.map_err(context(format!("write {new}")))?;
    let start = Instant::now();
    out.close().await.map_err(context(format!("close {new}")))?;
    changed(start);
    let start = Instant::now();
    let renamed = dfs.rename(&new, &kept, false).await;
    renamed.map_err(context(format!("rename {new}")))?;
    changed(start);
    lock(seen).expected_paths.insert(kept.clone());
    let mut file = dfs
        .open(&kept)
        .await
        .map_err(context(format!("open {kept}")))?;
    let read = file.read_to_end().await;
    if read.map_err(context(format!("read {kept}")))? != content.as_bytes() {
        wrong(format!(
            "the content of {kept} differs from what was written"
        ));
    }
    if number.is_multiple_of(2 * FILE_EVERY) {
        let start = Instant::now();
        let deleted = dfs.delete(&kept, false).await;
        if !deleted.map_err(context(format!("delete {kept}")))? {
            wrong(format!("{kept} was already gone before it was deleted"));
        }
        changed(start);
        lock(seen).expected_paths.remove(&kept);
    }
    Ok(())
}
