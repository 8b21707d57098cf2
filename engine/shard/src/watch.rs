//! Watches files referenced by the configuration, so that they can be reloaded when they change.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The interval between checks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Identifies a version of a file. `None` means that the file does not exist.
type Version = Option<(u64, u64, u64, i64, i64)>;

fn version(file: &Path) -> Version {
    let metadata = std::fs::metadata(file).ok()?;
    Some((
        metadata.dev(),
        metadata.ino(),
        metadata.len(),
        // The ctime is updated on every content change and, unlike the mtime, cannot be reset to an
        // earlier value.
        metadata.ctime(),
        metadata.ctime_nsec(),
    ))
}

/// The watched files and their last observed versions.
pub struct Watch {
    files: Vec<PathBuf>,
    seen: Vec<Version>,
}

impl Watch {
    /// Records the files' current versions. Call this before reading the files, so that no change
    /// is missed.
    pub fn new(files: Vec<PathBuf>) -> Self {
        let seen = files.iter().map(|file| version(file)).collect();
        Self { files, seen }
    }

    /// Calls `changed` once a file has changed and then stayed the same for one polling interval.
    /// The delay avoids reading half-written files. Polling continues until `changed` returns
    /// `false`, and runs on a dedicated thread so that a slow disk cannot delay RPCs.
    pub fn start(mut self, changed: impl Fn() -> bool + Send + 'static) {
        let poll = move || {
            let mut before = self.seen.clone();
            loop {
                std::thread::sleep(POLL_INTERVAL);
                let now: Vec<Version> = self.files.iter().map(|file| version(file)).collect();
                if now != self.seen && now == before {
                    self.seen.clone_from(&now);
                    if !changed() {
                        return;
                    }
                }
                before = now;
            }
        };
        let thread = std::thread::Builder::new().name("files".into());
        if let Err(error) = thread.spawn(poll) {
            tracing::error!("cannot watch files for changes: {error}");
        }
    }
}
