//! Keeps recently read objects open, because formats such as Parquet read many ranges of each.

use hadal_client::{File, Metadata, Permissions};
use object_store::ObjectMeta;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const FILES_MAX: usize = 256;
/// Read permission is checked when a file is opened, so this bounds how long a revocation takes
/// if the [`Key`] does not show it, as with an ACL entry.
const AGE_MAX: Duration = Duration::from_secs(60);

/// An object is opened again if any of this changes, including its ETag.
#[derive(PartialEq)]
pub(crate) struct Key {
    object: ObjectMeta,
    permissions: Permissions,
    owner: String,
    group: String,
}

impl Key {
    pub(crate) fn new(object: &ObjectMeta, status: &Metadata) -> Self {
        Self {
            object: object.clone(),
            permissions: status.permissions(),
            owner: status.owner().into(),
            group: status.group().into(),
        }
    }
}

/// Open files, newest first.
#[derive(Default)]
pub(crate) struct OpenFiles(Mutex<VecDeque<(Key, Instant, File)>>);

impl OpenFiles {
    pub(crate) fn get(&self, key: &Key) -> Option<File> {
        let files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, opened, file) = files.iter().find(|(known, ..)| known == key)?;
        (opened.elapsed() < AGE_MAX).then(|| file.clone())
    }

    pub(crate) fn insert(&self, key: Key, file: File) {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        files.truncate(FILES_MAX - 1);
        files.push_front((key, Instant::now(), file));
    }
}
