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
//! * A put or upload writes a temporary file named `.ID._COPYING_` next to the target and then
//!   renames it, so readers see either the old object or the new one. Listings skip temporary
//!   files. The NameNode enforces [`PutMode::Create`] and "if not exists", so delta-rs can use them
//!   to commit. If the process dies partway through, the temporary file is left behind.
//! * A read makes one NameNode call to check that the object is unchanged, however many ranges it
//!   has. The file then stays open for a minute. A change of its mode, owner or group applies at
//!   once. Revoking access through its ACL entries, a user's groups, the KMS or an external
//!   authorizer can take that minute.
//! * A rename is a single call, and fails if it would enter or leave an encryption zone. A copy
//!   streams the data through this client.
//! * Directories are created as needed and remain after their last object is deleted. Listings skip
//!   empty directories.
//! * Names that contain a colon are rejected, as in HDFS.
//! * [`PutMode::Update`] and attributes are not supported ([`Error::NotImplemented`]). Tags are
//!   ignored.
#![forbid(unsafe_code)]

mod error;
mod listing;
mod open_files;
mod staged;
mod upload;

use crate::error::{is_missing, store_error};
use crate::listing::object_meta;
use crate::open_files::{Key, OpenFiles};
use crate::staged::{Staged, Target};
use crate::upload::Upload;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use hadal_client::{Client, DirOptions, File, Metadata, Permissions};
use object_store::path::Path;
use object_store::{
    Attributes, CopyMode, CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload,
    ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, RenameOptions, RenameTargetMode, Result,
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
            relative => format!("{}/{relative}", self.root),
        }
    }

    /// Fetches an object's status. Directories are not objects, so they are reported as not found.
    async fn object(&self, location: &Path) -> Result<Metadata> {
        let file = self.file(location);
        let lookup = match self.client.metadata(&file).await {
            Err(error) if is_missing(&error) => None,
            lookup => Some(lookup.map_err(|error| store_error(location, error))?),
        };
        lookup
            .filter(Metadata::is_file)
            .ok_or_else(|| Error::NotFound {
                path: location.to_string(),
                source: format!("no such file: {file}").into(),
            })
    }

    /// Returns an object's metadata, the resolved range, and a stream of the bytes in that range.
    async fn read(
        &self,
        location: &Path,
        options: &GetOptions,
    ) -> Result<(ObjectMeta, Range<u64>, BoxStream<'static, Result<Bytes>>)> {
        loop {
            let status = self.object(location).await?;
            let meta = object_meta(location.clone(), &status);
            options.check_preconditions(&meta)?;
            let range = match &options.range {
                None => 0..meta.size,
                Some(range) => byte_range(range, meta.size)?,
            };
            if options.head || range.is_empty() {
                return Ok((meta, range, stream::empty().boxed()));
            }
            if let Some(file) = self.open(&meta, &status).await? {
                let location = location.clone();
                let bytes = file.chunks(range.clone());
                let bytes = bytes.map_err(move |error| store_error(&location, error));
                return Ok((meta, range, bytes.boxed()));
            }
        }
    }

    /// Returns the open file that `status` describes, or `None` if another writer has replaced the
    /// object in the meantime.
    async fn open(&self, meta: &ObjectMeta, status: &Metadata) -> Result<Option<File>> {
        let key = Key::new(meta, status);
        if let Some(file) = self.open_files.get(&key) {
            return Ok(Some(file));
        }
        // Pin the path, so that the data matches the status we just fetched.
        let path = status.pinned_path(&self.file(&meta.location));
        let file = match self.client.open(&path).await {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| store_error(&meta.location, error))?,
        };
        // A raw path cannot be pinned.
        if file.ino() != status.ino() {
            return Ok(None);
        }
        self.open_files.insert(key, file.clone());
        Ok(Some(file))
    }

    fn not_implemented(&self, operation: &str) -> Error {
        Error::NotImplemented {
            operation: operation.to_owned(),
            implementer: self.to_string(),
        }
    }

    fn reject_attributes(&self, attributes: &Attributes) -> Result<()> {
        if attributes.is_empty() {
            Ok(())
        } else {
            Err(self.not_implemented("object attributes"))
        }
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
        self.reject_attributes(&options.attributes)?;
        let target = match options.mode {
            PutMode::Overwrite => Target::Any,
            PutMode::Create => Target::New,
            PutMode::Update(_) => return Err(self.not_implemented("PutMode::Update")),
        };
        let fail = |error| store_error(location, error);
        let mut staged = Staged::create(&self.client, self.file(location))
            .await
            .map_err(fail)?;
        for bytes in payload {
            staged.write(bytes).await.map_err(fail)?;
        }
        staged.publish(target).await.map_err(fail)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.reject_attributes(&options.attributes)?;
        let staged = Staged::create(&self.client, self.file(location)).await;
        let staged = staged.map_err(|error| store_error(location, error))?;
        Ok(Box::new(Upload::new(location.clone(), staged)))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let (meta, range, bytes) = self.read(location, &options).await?;
        Ok(GetResult {
            payload: GetResultPayload::Stream(bytes),
            meta,
            range,
            attributes: Attributes::default(),
            extensions: Default::default(),
        })
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        loop {
            let status = self.object(location).await?;
            let meta = object_meta(location.clone(), &status);
            let check = |range: &Range<u64>| match range {
                // An empty range is valid here, although it is not as a request of its own.
                _ if range.start == range.end => Ok(0..0),
                _ => byte_range(&range.clone().into(), meta.size),
            };
            let ranges = ranges.iter().map(check).collect::<Result<Vec<_>>>()?;
            if let Some(file) = self.open(&meta, &status).await? {
                let read = file.read_ranges(&ranges).await;
                return read.map_err(|error| store_error(location, error));
            }
        }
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
                // Check that the path is an object first. Otherwise, the call below would also
                // delete an empty directory.
                store.object(&location).await?;
                let file = store.file(&location);
                let removed = store.client.remove(&file).await;
                removed.map_err(|error| store_error(&location, error))?;
                Ok(location)
            }
        };
        locations.map(delete).buffered(CONCURRENT_DELETES).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let objects = self
            .entries(prefix, true)
            .try_filter_map(|(location, status)| {
                std::future::ready(Ok(status.is_file().then(|| object_meta(location, &status))))
            });
        objects.boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let (mut objects, mut common_prefixes) = (Vec::new(), Vec::new());
        let mut entries = self.entries(prefix, false);
        while let Some((location, status)) = entries.try_next().await? {
            if status.is_dir() {
                common_prefixes.push(location);
            } else {
                objects.push(object_meta(location, &status));
            }
        }
        Ok(ListResult {
            common_prefixes,
            objects,
            extensions: Default::default(),
        })
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        let target = match options.mode {
            CopyMode::Overwrite => Target::Any,
            CopyMode::Create => Target::New,
        };
        let (_, _, mut bytes) = self.read(from, &GetOptions::default()).await?;
        let fail = |error| store_error(to, error);
        let mut staged = Staged::create(&self.client, self.file(to))
            .await
            .map_err(fail)?;
        while let Some(bytes) = bytes.next().await {
            staged.write(bytes?).await.map_err(fail)?;
        }
        staged.publish(target).await.map_err(fail)?;
        Ok(())
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        let overwrite = options.target_mode == RenameTargetMode::Overwrite;
        self.object(from).await?;
        if from == to && overwrite {
            return Ok(());
        }
        let mode = if overwrite { Target::Any } else { Target::New };
        let (source, target) = (self.file(from), self.file(to));
        let renamed = mode.rename(&self.client, &source, &target).await;
        let renamed = match renamed {
            // The source exists, so the target's directory must be missing.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let directory = target
                    .rsplit_once('/')
                    .map_or("", |(directory, _)| directory);
                let options = DirOptions::new()
                    .permissions(Permissions::from_mode(0o755))
                    .recursive(true);
                let created = self.client.create_dir_with(directory, &options).await;
                created.map_err(|error| store_error(to, error))?;
                mode.rename(&self.client, &source, &target).await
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
