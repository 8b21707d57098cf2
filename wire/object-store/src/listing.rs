//! Lists the files under a directory, one page at a time.

use crate::HadalStore;
use crate::error::store_error;
use crate::staged::is_staged;
use chrono::{DateTime, Utc};
use hadal_client_core::{FaultClass, FileStatus};
use object_store::path::Path;
use object_store::{ObjectMeta, Result};
use std::collections::VecDeque;

/// Returns an ETag that changes whenever the contents do: a put creates a new inode, and an append
/// changes the length and modification time.
pub(crate) fn entity_tag(status: &FileStatus) -> String {
    let FileStatus {
        inode,
        length,
        modified_ms,
        ..
    } = status;
    format!("{:x}-{length:x}-{modified_ms:x}", inode.0)
}

pub(crate) fn object_meta(location: Path, status: &FileStatus) -> ObjectMeta {
    let modified_ms = i64::try_from(status.modified_ms).unwrap_or(i64::MAX);
    ObjectMeta {
        location,
        last_modified: DateTime::<Utc>::from_timestamp_millis(modified_ms).unwrap_or_default(),
        size: status.length,
        e_tag: Some(entity_tag(status)),
        version: None,
    }
}

/// The position within the directory being listed.
struct Page {
    directory: Path,
    /// The last name that was read.
    after: String,
}

/// A depth-first walk. Only one page and the unvisited directories are kept in memory.
pub(crate) struct Listing {
    store: HadalStore,
    page: Option<Page>,
    objects: VecDeque<ObjectMeta>,
    directories: Vec<Path>,
}

impl Listing {
    pub(crate) fn new(store: HadalStore, root: Path) -> Self {
        Self {
            store,
            page: Some(Page {
                directory: root,
                after: String::new(),
            }),
            objects: VecDeque::new(),
            directories: Vec::new(),
        }
    }

    /// Reads the next page of the current directory. Returns `false` if there are no more pages.
    pub(crate) async fn read_page(&mut self) -> Result<bool> {
        let Some(Page { directory, after }) = self.page.take() else {
            return Ok(false);
        };
        let path = self.store.file(&directory);
        let (entries, remaining) = match self.store.dfs.list_page(&path, &after).await {
            // Object stores have no directories, so treat a missing directory as an empty prefix.
            Err(error) if is_missing(error.class()) => return Ok(false),
            listed => listed.map_err(|error| store_error(&directory, error))?,
        };
        // As in HDFS, listing a file returns the file itself.
        if let [entry] = &*entries
            && directory.filename() == Some(entry.name.as_str())
            && self.store.object(&directory).await.is_ok()
        {
            return Ok(false);
        }
        if remaining > 0
            && let Some(last) = entries.last()
        {
            self.page = Some(Page {
                directory: directory.clone(),
                after: last.name.clone(),
            });
        }
        for entry in entries {
            let is_empty = entry.is_dir && entry.children == 0;
            if is_empty || is_staged(&entry.name) {
                continue;
            }
            let location = match directory.as_ref() {
                "" => Path::parse(&entry.name)?,
                parent => Path::parse(format!("{parent}/{}", entry.name))?,
            };
            if entry.is_dir {
                self.directories.push(location);
            } else {
                self.objects.push_back(object_meta(location, &entry));
            }
        }
        Ok(self.page.is_some())
    }

    /// Returns the next object in the subtree.
    pub(crate) async fn next_object(&mut self) -> Result<Option<ObjectMeta>> {
        loop {
            if let Some(object) = self.objects.pop_front() {
                return Ok(Some(object));
            }
            if self.page.is_none() {
                let Some(directory) = self.directories.pop() else {
                    return Ok(None);
                };
                let after = String::new();
                self.page = Some(Page { directory, after });
            }
            self.read_page().await?;
        }
    }

    /// Returns the objects and directories found so far.
    pub(crate) fn into_entries(self) -> (Vec<ObjectMeta>, Vec<Path>) {
        (self.objects.into(), self.directories)
    }
}

fn is_missing(class: Option<FaultClass>) -> bool {
    matches!(
        class,
        Some(FaultClass::NotFound | FaultClass::ParentNotDirectory)
    )
}
