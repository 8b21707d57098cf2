//! An [`ObjectStore`] backed by Hadal, for DataFusion, Polars, delta-rs and anything else that uses
//! this trait.
//!
//! ```no_run
//! # async fn example(client: hadal_client::Client) -> object_store::Result<()> {
//! use hadal_object_store::HadalStore;
//! use object_store::{ObjectStoreExt, path::Path};
//!
//! let store = HadalStore::new(client, "/warehouse");
//! store.put(&Path::from("sales/2026.csv"), "day,sum\n1,7\n".into()).await?;
//! let text = store.get(&Path::from("sales/2026.csv")).await?.bytes().await?;
//! # Ok(())
//! # }
//! ```
//!
//! To use it with DataFusion, call `context.register_object_store(&"hdfs://hadal".parse()?,
//! Arc::new(store))`.
//!
//! The store acts as the user of `client`.
//!
//! Each object is a file under the root directory:
//!
//! * A put or upload [stages](Client::stage) a file, so readers see either the old object or the
//!   new one. The NameNode enforces [`PutMode::Create`], [`PutMode::Update`] and "if not exists",
//!   so table formats can use them to commit.
//! * A read makes one NameNode call, however many ranges it has. The file then stays open for a
//!   minute, so revoking access through the KMS can take that long.
//! * A rename is a single call, and fails if it would enter or leave an encryption zone. A copy
//!   streams the data through this client.
//! * A file that is open for writing includes its flushed bytes, and cannot be deleted or updated
//!   conditionally.
//! * A put creates directories as needed, and they disappear when their last object is deleted.
//!   Listings skip empty directories.
//! * Names, ETags and attributes are the same as over S3. A storage class is not supported, and
//!   tags are ignored.
#![forbid(unsafe_code)]

mod attributes;
mod error;
mod listing;
mod open_files;
mod upload;

use crate::error::{lookup_error, not_found, store_error, update_error};
use crate::listing::object_meta;
use crate::open_files::{OpenFiles, is_unchanged};
use crate::upload::Upload;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use hadal_client::{
    Client, Condition, CreateOptions, DirOptions, File, Object, Published, StageOptions,
    StagedWriter, stored_name,
};
use object_store::path::Path;
use object_store::{
    CopyMode, CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload, ListResult,
    MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload,
    PutResult, RenameOptions, RenameTargetMode, Result,
};
use std::fmt;
use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of concurrent deletes per stream.
const CONCURRENT_DELETES: usize = 16;

/// An object store rooted at a directory in a Hadal cluster. Clones share the same client.
#[derive(Clone)]
pub struct HadalStore {
    client: Client,
    /// The root path without a trailing slash. If the root is `/`, this is the empty string.
    root: String,
    open_files: Arc<OpenFiles>,
}

impl HadalStore {
    /// Creates a store whose objects are the files under `root`. The directory does not have to
    /// exist yet.
    #[must_use]
    pub fn new(client: Client, root: &str) -> Self {
        Self {
            client,
            root: root.trim_end_matches('/').to_owned(),
            open_files: Arc::default(),
        }
    }

    /// Returns the path of the file that backs an object.
    fn file(&self, location: &Path) -> String {
        match location.as_ref() {
            "" if self.root.is_empty() => "/".to_owned(),
            "" => self.root.clone(),
            relative => format!("{}/{}", self.root, stored_name(relative)),
        }
    }

    /// Describes an object. Directories are not objects, so they are reported as not found.
    async fn object(&self, location: &Path) -> Result<Object> {
        match self.client.object(&self.file(location)).await {
            Ok(object) if object.metadata().is_dir() => Err(not_found(location)),
            outcome => outcome.map_err(|error| lookup_error(location, error)),
        }
    }

    /// Describes an object and opens it, unless it is still open.
    async fn open(&self, location: &Path) -> Result<(Object, File)> {
        if let Some((known, file)) = self.open_files.get(location) {
            let object = self.object(location).await?;
            if is_unchanged(&known, object.metadata()) {
                return Ok((object, file));
            }
        }
        let opened = self.client.open_object(&self.file(location)).await;
        let (object, file) = opened.map_err(|error| lookup_error(location, error))?;
        self.open_files
            .insert(location.clone(), object.metadata().clone(), file.clone());
        Ok((object, file))
    }

    async fn stage(
        &self,
        location: &Path,
        condition: Condition,
        attributes: hadal_client::Attributes,
        has_data: bool,
    ) -> hadal_client::Result<StagedWriter> {
        let file = CreateOptions::new().preallocate(has_data);
        let options = StageOptions::new()
            .file(file)
            .condition(condition)
            .attributes(attributes)
            .implicit_parents(true)
            .force(true);
        self.client.stage(&self.file(location), &options).await
    }

    async fn rename_file(&self, from: &str, to: &str, overwrite: bool) -> hadal_client::Result<()> {
        match overwrite {
            true => self.client.rename(from, to).await,
            false => self.client.rename_new(from, to).await,
        }
    }
}

fn put_result(published: Published) -> PutResult {
    PutResult {
        e_tag: Some(published.etag().to_string()),
        version: None,
        extensions: Default::default(),
    }
}

fn byte_range(range: &GetRange, length: u64) -> Result<Range<u64>> {
    range.as_range(length).map_err(|source| Error::Generic {
        store: error::STORE,
        source: source.into(),
    })
}

impl fmt::Display for HadalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Hadal({}/)", self.root)
    }
}

impl fmt::Debug for HadalStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[async_trait]
impl ObjectStore for HadalStore {
    async fn put_opts(
        &self,
        location: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let attributes = attributes::to_stored(&options.attributes)?;
        let condition = match options.mode {
            PutMode::Overwrite => Condition::Any,
            PutMode::Create => Condition::Absent,
            PutMode::Update(version) => {
                Condition::matching(&version.e_tag.ok_or_else(|| Error::Generic {
                    store: error::STORE,
                    source: format!("a conditional update of {location} needs an ETag").into(),
                })?)
            }
        };
        let put = async {
            let has_data = payload.content_length() > 0;
            let mut staged = self
                .stage(location, condition, attributes, has_data)
                .await?;
            for bytes in payload {
                staged.write_bytes(bytes).await?;
            }
            staged.publish().await
        };
        put.await.map(put_result).map_err(|error| match condition {
            Condition::Matches(_) => update_error(location, error),
            _ => store_error(location, error),
        })
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let attributes = attributes::to_stored(&options.attributes)?;
        let staged = self.stage(location, Condition::Any, attributes, true).await;
        let staged = staged.map_err(|error| store_error(location, error))?;
        Ok(Box::new(Upload::new(location.clone(), staged)))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let (object, file) = match options.head {
            true => (self.object(location).await?, None),
            false => self
                .open(location)
                .await
                .map(|(it, file)| (it, Some(file)))?,
        };
        let meta = object_meta(location.clone(), object.metadata());
        if object.metadata().is_being_written() {
            // A flush does not update the modification time, so no date proves the file unchanged.
            options.check_preconditions(&ObjectMeta {
                last_modified: chrono::DateTime::<chrono::Utc>::MAX_UTC,
                ..meta.clone()
            })?;
        } else {
            options.check_preconditions(&meta)?;
        }
        let range = match &options.range {
            None => 0..meta.size,
            Some(range) => byte_range(range, meta.size)?,
        };
        let location = location.clone();
        let bytes = stream::iter(file.map(|file| file.chunks(range.clone())))
            .flatten()
            .map_err(move |error| store_error(&location, error))
            .boxed();
        Ok(GetResult {
            payload: GetResultPayload::Stream(bytes),
            meta,
            range,
            attributes: attributes::from_stored(object.attributes()),
            extensions: Default::default(),
        })
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let (_, file) = self.open(location).await?;
        let check = |range: &Range<u64>| match range {
            // An empty range is valid here, although it is not as a request of its own.
            _ if range.start == range.end => Ok(0..0),
            _ => byte_range(&range.clone().into(), file.len()),
        };
        let ranges = ranges.iter().map(check).collect::<Result<Vec<_>>>()?;
        let read = file.read_ranges(&ranges).await;
        read.map_err(|error| store_error(location, error))
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |location: Result<Path>| {
            let store = store.clone();
            async move {
                let location = location?;
                let file = store.file(&location);
                match store.client.remove_object(&file, Condition::Any).await {
                    Ok(true) => Ok(location),
                    Ok(false) => Err(not_found(&location)),
                    Err(error) => Err(lookup_error(&location, error)),
                }
            }
        };
        locations.map(delete).buffered(CONCURRENT_DELETES).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(prefix, "")
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects(prefix, offset.as_ref())
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let (mut objects, mut common_prefixes) = (Vec::new(), Vec::new());
        // A listing in key order would include the empty directories that renames leave behind.
        let mut entries = self.entries(prefix);
        while let Some((location, mut status)) = entries.try_next().await? {
            if status.is_dir() {
                common_prefixes.push(location);
            } else {
                let file = self.file(&location);
                let measured = self.client.include_flushed(&file, &mut status).await;
                measured.map_err(|error| store_error(&location, error))?;
                objects.push(object_meta(location, &status));
            }
        }
        common_prefixes.sort_unstable();
        objects.sort_unstable_by(|a, b| a.location.cmp(&b.location));
        Ok(ListResult {
            common_prefixes,
            objects,
            extensions: Default::default(),
        })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let condition = match options.mode {
            CopyMode::Overwrite => Condition::Any,
            CopyMode::Create => Condition::Absent,
        };
        let (object, file) = self.open(from).await?;
        let fail = |error| store_error(to, error);
        let staged = self.stage(to, condition, object.attributes().clone(), !file.is_empty());
        let (mut staged, mut chunks) = (staged.await.map_err(fail)?, file.chunks(..));
        while let Some(bytes) = chunks.next().await {
            let bytes = bytes.map_err(|error| store_error(from, error))?;
            staged.write_bytes(bytes).await.map_err(fail)?;
        }
        staged.publish().await.map_err(fail)?;
        Ok(())
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        let overwrite = options.target_mode == RenameTargetMode::Overwrite;
        let (source, target) = (self.file(from), self.file(to));
        let status = self.client.metadata(&source).await;
        if status.map_err(|error| lookup_error(from, error))?.is_dir() {
            return Err(not_found(from));
        }
        if from == to && overwrite {
            return Ok(());
        }
        let renamed = self.rename_file(&source, &target, overwrite).await;
        let renamed = match renamed {
            // The source exists, so the target's directory must be missing.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let directory = target
                    .rsplit_once('/')
                    .map_or("", |(directory, _)| directory);
                let options = DirOptions::new().recursive(true);
                let created = self.client.create_dir_with(directory, &options).await;
                created.map_err(|error| store_error(to, error))?;
                self.rename_file(&source, &target, overwrite).await
            }
            renamed => renamed,
        };
        renamed.map_err(|error| {
            if error.kind() == ErrorKind::NotFound {
                store_error(from, error)
            } else {
                store_error(to, error)
            }
        })
    }
}
