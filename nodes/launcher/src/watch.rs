//! Watches files that a configuration names, to read them again when they change.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Pause between two checks.
const PERIOD: Duration = Duration::from_secs(1);

/// Distinguishes versions of a file; `None` if there is no file.
type Version = Option<(u64, u64, u64, i64, i64)>;

fn version(file: &Path) -> Version {
    let metadata = std::fs::metadata(file).ok()?;
    Some((
        metadata.dev(),
        metadata.ino(),
        metadata.len(),
        // The change time follows every change of the content, and unlike the modification time it cannot be set
        // back.
        metadata.ctime(),
        metadata.ctime_nsec(),
    ))
}

/// Watched files and the versions last seen.
pub(crate) struct Watch {
    files: Vec<PathBuf>,
    seen: Vec<Version>,
}

impl Watch {
    /// Create this before reading the files, so that no change is missed.
    pub(crate) fn new(files: Vec<PathBuf>) -> Self {
        let seen = files.iter().map(|file| version(file)).collect();
        Self { files, seen }
    }

    /// Calls `changed` when a file has changed and then stayed the same for a period, so that nobody reads a
    /// half-written file. Runs on a thread of its own, where a slow disk delays no calls, until `changed` returns
    /// `false`.
    pub(crate) fn start(mut self, changed: impl Fn() -> bool + Send + 'static) {
        let look = move || {
            let mut before = self.seen.clone();
            loop {
                std::thread::sleep(PERIOD);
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
        if let Err(error) = thread.spawn(look) {
            tracing::error!("changes of files are not noticed: {error}");
        }
    }
}
