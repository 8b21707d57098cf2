//! An [`ObjectStore`] backed by Hadal, for DataFusion, Polars, delta-rs and anything else that uses
//! this trait.
//!
//! ```no_run
//! # async fn example(dfs: hadal_client_core::Dfs) -> object_store::Result<()> {
//! use hadal_object_store::HadalStore;
//! use object_store::{ObjectStoreExt, path::Path};
//!
//! let store = HadalStore::new(dfs, "/warehouse");
//! store.put(&Path::from("sales/2026.csv"), "day,sum\n1,7\n".into()).await?;
//! let text = store.get(&Path::from("sales/2026.csv")).await?.bytes().await?;
//! # Ok(())
//! # }
//! ```
//!
//! To use it with DataFusion, call `context.register_object_store(&"hdfs://hadal".parse()?,
//! Arc::new(store))`.
//!
//! The store acts as the user of `dfs`, whose identity comes from certificate files or from
//! [`hadal_client_core::kerberos_login`].
//!
//! Each object is a file under the root directory:
//!
//! * A put or upload writes a temporary file named `.ID._COPYING_` next to the target and then
//!   renames it, so readers see either the old object or the new one. Listings skip temporary
//!   files. The NameNode enforces [`PutMode::Create`] and "if not exists", so delta-rs can use them
//!   to commit. If the process dies partway through, the temporary file is left behind.
//! * A rename is a single call. A copy streams the data through this client.
//! * Directories are created as needed and remain after their last object is deleted. Listings skip
//!   empty directories.
//! * Names that contain a colon are rejected, as in HDFS.
//! * [`PutMode::Update`] and attributes are not supported ([`Error::NotImplemented`]). Tags are
//!   ignored.
#![forbid(unsafe_code)]

mod error;
mod listing;
mod staged;
mod upload;

use crate::error::store_error;
use crate::listing::{Listing, object_meta};
use crate::staged::{Staged, Target};
use crate::upload::Upload;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use hadal_client_core::{ClientError, Dfs, FaultClass, FileStatus, pinned_path};
use object_store::path::Path;
use object_store::{
    Attributes, CopyMode, CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload,
    ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, RenameOptions, RenameTargetMode, Result,
};
use std::fmt;
use std::ops::Range;

/// The maximum number of concurrent deletes per stream.
const CONCURRENT_DELETES: usize = 16;
/// The permissions for directories created by a rename.
const DIRECTORY_PERMISSION: u16 = 0o755;

/// An object store rooted at a directory in a Hadal cluster. Clones share the same client.
#[derive(Clone)]
pub struct HadalStore {
    dfs: Dfs,
    /// The root path without a trailing slash. If the root is `/`, this is the empty string.
    root: String,
}

impl HadalStore {
    /// Creates a store whose objects are the files under `root`. The directory does not have to
    /// exist yet.
    #[must_use]
    pub fn new(dfs: Dfs, root: &str) -> Self {
        Self {
            dfs,
            root: root.trim_end_matches('/').to_owned(),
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
    async fn object(&self, location: &Path) -> Result<FileStatus> {
        let file = self.file(location);
        let lookup = match self.dfs.try_file_status(&file).await {
            Err(error) if error.class() == Some(FaultClass::ParentNotDirectory) => None,
            lookup => lookup.map_err(|error| store_error(location, error))?,
        };
        lookup
            .filter(|status| !status.is_dir)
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
            // Pin the path, so that the data matches the status we just fetched.
            let file = pinned_path(&self.file(location), status.inode);
            let mut input = match self.dfs.open(&file).await {
                // Another writer replaced the object in the meantime. Read the new one.
                Err(error) if error.is_not_found() => continue,
                opened => opened.map_err(|error| store_error(location, error))?,
            };
            input.limit(range.end);
            input.seek(range.start);
            let location = location.clone();
            let bytes = stream::try_unfold(input, move |mut input| {
                let location = location.clone();
                async move {
                    match input.read_chunk().await {
                        Ok(bytes) => Ok(bytes.map(|bytes| (bytes, input))),
                        Err(error) => Err(store_error(&location, error)),
                    }
                }
            });
            return Ok((meta, range, bytes.boxed()));
        }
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
        let mut staged = Staged::create(&self.dfs, self.file(location))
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
        let staged = Staged::create(&self.dfs, self.file(location)).await;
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
                let deleted = store.dfs.delete(&file, false).await;
                if deleted.map_err(|error| store_error(&location, error))? {
                    Ok(location)
                } else {
                    Err(Error::NotFound {
                        path: location.to_string(),
                        source: "the object was deleted concurrently".into(),
                    })
                }
            }
        };
        locations.map(delete).buffered(CONCURRENT_DELETES).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let top = prefix.cloned().unwrap_or_default();
        let listing = Listing::new(self.clone(), top);
        let objects = stream::try_unfold(listing, |mut listing| async move {
            let next = listing.next_object().await;
            next.map(|next| next.map(|object| (object, listing)))
        });
        objects.boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let mut listing = Listing::new(self.clone(), prefix.cloned().unwrap_or_default());
        while listing.read_page().await? {}
        let (objects, common_prefixes) = listing.into_entries();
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
        let mut staged = Staged::create(&self.dfs, self.file(to))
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
        let (source, target) = (self.file(from), self.file(to));
        let renamed = self.dfs.rename(&source, &target, overwrite).await;
        let renamed = match renamed {
            // The source exists, so the target's directory must be missing.
            Err(error) if error.is_not_found() => {
                let directory = target
                    .rsplit_once('/')
                    .map_or("", |(directory, _)| directory);
                let created = self.dfs.mkdirs(directory, DIRECTORY_PERMISSION, true).await;
                created.map_err(|error| store_error(to, error))?;
                self.dfs.rename(&source, &target, overwrite).await
            }
            renamed => renamed,
        };
        renamed.map_err(|error: ClientError| {
            if error.is_not_found() {
                store_error(from, error)
            } else {
                store_error(to, error)
            }
        })
    }
}
