//! Turns directory entries into objects and prefixes.

use crate::HadalStore;
use crate::error::{is_missing, store_error};
use chrono::{DateTime, Utc};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use futures_util::{TryFutureExt, future};
use hadal_client::{DirEntry, KeyEntry, ListKeys, Metadata, shown_name};
use object_store::path::Path;
use object_store::{ObjectMeta, Result};
use std::time::UNIX_EPOCH;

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
        e_tag: Some(status.etag().to_string()),
        version: None,
    }
}

type Objects = BoxStream<'static, Result<ObjectMeta>>;

impl HadalStore {
    /// Streams the objects under `prefix` that sort after `offset`.
    pub(crate) fn objects(&self, prefix: Option<&Path>, offset: &str) -> Objects {
        let (store, prefix) = (self.clone(), prefix.cloned().unwrap_or_default());
        let pages = stream::try_unfold(Some(offset.to_owned()), move |offset| {
            let (store, prefix) = (store.clone(), prefix.clone());
            async move {
                match offset {
                    Some(offset) => store.page(&prefix, offset).await.map(Some),
                    None => Ok(None),
                }
            }
        });
        pages.try_flatten().boxed()
    }

    /// Returns one page of [`Self::objects`], and the offset of the next one.
    async fn page(&self, prefix: &Path, offset: String) -> Result<(Objects, Option<String>)> {
        let options = ListKeys {
            prefix: match prefix.as_ref() {
                "" => String::new(),
                directory => format!("{directory}/"),
            },
            start_after: offset,
            ..ListKeys::default()
        };
        let root = self.file(&Path::default());
        let page = match self.client.list_keys(&root, &options).await {
            Ok(page) => page,
            Err(error) if is_missing(&error) => return Ok((stream::empty().boxed(), None)),
            Err(error) => return Err(store_error(prefix, error)),
        };
        let last = page.entries.last().filter(|_| page.is_truncated);
        let next = last.map(|entry| entry.key.clone());
        let objects = page.entries.into_iter().filter_map(listed_object);
        Ok((stream::iter(objects).boxed(), next))
    }

    /// Streams the objects and nonempty directories directly under `prefix`.
    pub(crate) fn entries(
        &self,
        prefix: Option<&Path>,
    ) -> BoxStream<'static, Result<(Path, Metadata)>> {
        let prefix = prefix.cloned().unwrap_or_default();
        let (client, top, root_len) = (self.client.clone(), self.file(&prefix), self.root.len());
        let entries = async move { client.read_dir(&top).await };
        let convert = move |entry: hadal_client::Result<DirEntry>| match entry {
            // Object stores have no directories, so treat a missing directory as an empty prefix.
            Err(error) if is_missing(&error) => Ok(None),
            Err(error) => Err(store_error(&prefix, error)),
            Ok(entry) if is_hidden(&entry) => Ok(None),
            Ok(entry) => {
                let location = Path::parse(shown_name(&entry.path()[root_len..]))?;
                Ok(Some((location, entry.into_metadata())))
            }
        };
        entries
            .try_flatten_stream()
            .filter_map(move |entry| future::ready(convert(entry).transpose()))
            .boxed()
    }
}

fn listed_object(entry: KeyEntry) -> Option<Result<ObjectMeta>> {
    let name = entry.key.rsplit('/').next()?;
    let status = entry
        .metadata
        .filter(|it| it.is_file() && !is_temporary(name))?;
    let location = Path::parse(&entry.key).map_err(Into::into);
    Some(location.map(|location| object_meta(location, &status)))
}

/// Returns whether `name` is the temporary name of a [`hadal_client::StagedWriter`].
fn is_temporary(name: &str) -> bool {
    name.starts_with('.') && name.ends_with("._COPYING_")
}

fn is_hidden(entry: &DirEntry) -> bool {
    is_temporary(entry.file_name()) || entry.metadata().is_dir() && entry.metadata().is_empty()
}
