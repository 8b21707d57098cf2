//! Turns directory entries into objects and prefixes.

use crate::HadalStore;
use crate::error::{is_missing, store_error};
use crate::staged::is_staged;
use chrono::{DateTime, Utc};
use futures_util::stream::{BoxStream, StreamExt};
use futures_util::{TryFutureExt, future};
use hadal_client::{DirEntry, Metadata};
use object_store::path::Path;
use object_store::{ObjectMeta, Result};
use std::time::UNIX_EPOCH;

/// Returns an ETag that changes whenever the contents do: a put creates a new inode, and an append
/// changes the length and modification time.
pub(crate) fn entity_tag(status: &Metadata) -> String {
    format!(
        "{:x}-{:x}-{:x}",
        status.ino(),
        status.len(),
        modified_ms(status)
    )
}

fn modified_ms(status: &Metadata) -> i64 {
    let since = status.modified().duration_since(UNIX_EPOCH);
    i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn object_meta(location: Path, status: &Metadata) -> ObjectMeta {
    // Converting the `SystemTime` directly would panic on a time that is out of chrono's range.
    let modified = DateTime::<Utc>::from_timestamp_millis(modified_ms(status));
    ObjectMeta {
        location,
        last_modified: modified.unwrap_or_default(),
        size: status.len(),
        e_tag: Some(entity_tag(status)),
        version: None,
    }
}

impl HadalStore {
    /// Streams the objects and nonempty directories under `prefix`.
    pub(crate) fn entries(
        &self,
        prefix: Option<&Path>,
        recursive: bool,
    ) -> BoxStream<'static, Result<(Path, Metadata)>> {
        let prefix = prefix.cloned().unwrap_or_default();
        let (client, top, root_len) = (self.client.clone(), self.file(&prefix), self.root.len());
        let entries = async move {
            if recursive {
                client.walk_dir(&top).await
            } else {
                client.read_dir(&top).await
            }
        };
        let convert = move |entry: hadal_client::Result<DirEntry>| match entry {
            // Object stores have no directories, so treat a missing directory as an empty prefix.
            Err(error) if is_missing(&error) => Ok(None),
            Err(error) => Err(store_error(&prefix, error)),
            Ok(entry) if is_hidden(&entry) => Ok(None),
            Ok(entry) => {
                let location = Path::parse(&entry.path()[root_len..])?;
                Ok(Some((location, entry.into_metadata())))
            }
        };
        entries
            .try_flatten_stream()
            .filter_map(move |entry| future::ready(convert(entry).transpose()))
            .boxed()
    }
}

fn is_hidden(entry: &DirEntry) -> bool {
    is_staged(entry.file_name()) || entry.metadata().is_dir() && entry.metadata().is_empty()
}
