//! Keeps recently read objects open, because formats such as Parquet read many ranges of each.

use hadal_client::File;
use object_store::ObjectMeta;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const FILES_MAX: usize = 256;
/// Read permission is checked when a file is opened, so this bounds how long a revocation takes.
const AGE_MAX: Duration = Duration::from_secs(60);

/// Open files, newest first. The key includes the ETag, so a changed object is opened again.
#[derive(Default)]
pub(crate) struct OpenFiles(Mutex<VecDeque<(ObjectMeta, Instant, File)>>);

impl OpenFiles {
    pub(crate) fn get(&self, object: &ObjectMeta) -> Option<File> {
        let files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, opened, file) = files.iter().find(|(known, ..)| known == object)?;
        (opened.elapsed() < AGE_MAX).then(|| file.clone())
    }

    pub(crate) fn insert(&self, object: ObjectMeta, file: File) {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        files.truncate(FILES_MAX - 1);
        files.push_front((object, Instant::now(), file));
    }
}
