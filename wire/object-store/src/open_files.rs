//! Keeps recently read objects open, because formats such as Parquet read many ranges of each.

use hadal_client::{File, Metadata};
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const FILES_MAX: usize = 256;
/// Bounds how long a file's key is used without asking the KMS.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Open files with their metadata at that time, newest first.
#[derive(Default)]
pub(crate) struct OpenFiles(Mutex<VecDeque<(Path, Instant, Metadata, File)>>);

impl OpenFiles {
    pub(crate) fn get(&self, location: &Path) -> Option<(Metadata, File)> {
        let files = self.0.lock();
        let (_, opened, status, file) = files.iter().find(|(known, ..)| known == location)?;
        (opened.elapsed() < AGE_MAX).then(|| (status.clone(), file.clone()))
    }

    pub(crate) fn insert(&self, location: Path, status: Metadata, file: File) {
        let mut files = self.0.lock();
        files.truncate(FILES_MAX - 1);
        files.push_front((location, Instant::now(), status, file));
    }
}

/// Returns whether a file can stay open.
pub(crate) fn is_unchanged(old: &Metadata, new: &Metadata) -> bool {
    (old.version(), old.len()) == (new.version(), new.len())
}
