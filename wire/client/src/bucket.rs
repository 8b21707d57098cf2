//! Buckets, and listings in key order.

use crate::client::Client;
use crate::error::Result;
use crate::metadata::{Metadata, time};
use futures_util::future::try_join_all;
use hadal_client_core::unexpected;
use hadal_proto::bucket::{BucketName, BucketStatus};
use hadal_proto::client::{Request, Response};
use hadal_proto::key::{KeyQuery, stored_name};
use std::time::SystemTime;

/// How many open files of a page are measured at once.
const CONCURRENT_LOOKUPS: usize = 16;

/// Selects a page for [`Client::list_keys`]. None of the strings has to be a valid key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListKeys {
    /// Only keys that start with this are listed.
    pub prefix: String,
    /// Unless this is empty, keys that contain it after the prefix are cut off after its first
    /// occurrence there, and each result is listed once as a common prefix.
    pub delimiter: String,
    /// Only entries that sort after this are listed. Use a page's last key to get the next page.
    pub start_after: String,
    /// The maximum number of entries. The default is 1,000.
    pub limit: usize,
}

impl Default for ListKeys {
    fn default() -> Self {
        Self {
            prefix: String::new(),
            delimiter: String::new(),
            start_after: String::new(),
            limit: 1_000,
        }
    }
}

/// One page of a listing in key order.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeyPage {
    /// Keys and common prefixes, sorted together by their UTF-8 bytes.
    pub entries: Vec<KeyEntry>,
    /// Whether more entries follow. If so, the page is full.
    pub is_truncated: bool,
}

/// A key or a common prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KeyEntry {
    /// Relative to the listed directory, with colons restored. A directory's key ends with a slash.
    pub key: String,
    /// The attributes of the file or directory, or `None` for a common prefix.
    pub metadata: Option<Metadata>,
}

/// A name under which S3 clients reach a directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Bucket {
    /// The name, which is unique in the file system.
    pub name: String,
    /// The directory's path.
    pub path: String,
    /// The owner of the directory, who may delete the bucket.
    pub owner: String,
    /// When the directory became a bucket.
    pub created: SystemTime,
    /// Whether the directory is still there. If not, the name is only reserved for its owner.
    pub has_directory: bool,
}

/// # Keys and buckets
///
/// To use the files in a bucket, pass [`BucketName::path`] or [`BucketName::path_of`] as the path.
impl Client {
    /// Lists everything below a directory as S3 does. The cost depends only on the size of the page.
    ///
    /// A directory has a key of its own if it is empty or [an object](Self::create_dir_object), until
    /// that key or its last entry is [removed](Self::remove_object).
    /// The trash of an encryption zone is listed only if the prefix leads into it. Open files
    /// [include their flushed bytes](Self::include_flushed), because tools copy by the listed length.
    ///
    /// Fails with `NotFound` if `dir` is not a directory, and with `PermissionDenied` if the page
    /// reaches into a directory that the user may not list.
    pub async fn list_keys(&self, dir: &str, options: &ListKeys) -> Result<KeyPage> {
        let (mut entries, mut next) = (Vec::new(), Some(String::new()));
        // One extra entry shows whether this page is the last.
        let wanted = options.limit.saturating_add(1);
        while let Some(resume_at) = next.take().filter(|_| entries.len() < wanted) {
            let query = Box::new(KeyQuery {
                prefix: options.prefix.clone(),
                delimiter: options.delimiter.clone(),
                start_after: options.start_after.clone(),
                resume_at,
                limit: u32::try_from(wanted - entries.len()).unwrap_or(u32::MAX),
            });
            let path = dir.into();
            let listing = match self.core().call(Request::ListKeys { path, query }).await? {
                Response::Keys { listing } => listing,
                other => return Err(unexpected(&other).into()),
            };
            next = listing.next;
            entries.extend(listing.entries.into_iter().map(|it| KeyEntry {
                key: it.key,
                metadata: it.status.map(Metadata),
            }));
        }
        let is_truncated = entries.len() > options.limit;
        entries.truncate(options.limit);
        let mut open = Vec::new();
        for KeyEntry { key, metadata } in &mut entries {
            if let Some(metadata) = metadata.as_mut().filter(|it| it.is_being_written()) {
                let path = format!("{}/{}", dir.trim_end_matches('/'), stored_name(key));
                open.push((path, metadata));
            }
        }
        for batch in open.chunks_mut(CONCURRENT_LOOKUPS) {
            let mut lookups = Vec::new();
            for (path, metadata) in batch {
                lookups.push(self.include_flushed(path, metadata));
            }
            try_join_all(lookups).await?;
        }
        Ok(KeyPage {
            entries,
            is_truncated,
        })
    }

    /// Like [`add_bucket`](Self::add_bucket), but first creates `dir` as a private directory, unless
    /// the user already has. Its parent must exist.
    pub async fn create_bucket(&self, name: &BucketName, dir: &str) -> Result<bool> {
        self.put_bucket(name, dir, true).await
    }

    /// Makes one of the user's directories a bucket. This grants nobody any access.
    ///
    /// Changes nothing and returns `false` if the user already has a bucket with this name. Fails
    /// with `AlreadyExists` if another user does. A superuser counts as the owner of everything.
    pub async fn add_bucket(&self, name: &BucketName, dir: &str) -> Result<bool> {
        self.put_bucket(name, dir, false).await
    }

    async fn put_bucket(&self, name: &BucketName, dir: &str, owns_directory: bool) -> Result<bool> {
        let request = Request::CreateBucket {
            name: name.to_string(),
            path: dir.into(),
            owns_directory,
        };
        match self.core().call(request).await? {
            Response::Flag { value } => Ok(value),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Deletes an empty bucket, along with a directory from [`create_bucket`](Self::create_bucket).
    /// Fails with `DirectoryNotEmpty` if the directory has keys or snapshots.
    pub async fn delete_bucket(&self, name: &BucketName) -> Result<()> {
        self.drop_bucket(name, false).await
    }

    /// Releases a bucket's name, and leaves its directory as it is.
    pub async fn remove_bucket(&self, name: &BucketName) -> Result<()> {
        self.drop_bucket(name, true).await
    }

    async fn drop_bucket(&self, name: &BucketName, only_name: bool) -> Result<()> {
        let name = name.to_string();
        match self
            .core()
            .call(Request::DeleteBucket { name, only_name })
            .await?
        {
            Response::Done => Ok(()),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Returns the first `limit` buckets that the user owns or may list, among those whose names
    /// have `prefix` and sort after `start_after`.
    pub async fn buckets(
        &self,
        prefix: &str,
        start_after: &str,
        limit: usize,
    ) -> Result<Vec<Bucket>> {
        let (mut found, mut cursor) = (Vec::new(), Some(format!("{start_after}\0")));
        while let Some(from) = cursor.take().filter(|_| found.len() < limit) {
            let prefix = prefix.into();
            match self
                .core()
                .call(Request::ListBuckets { prefix, from })
                .await?
            {
                Response::Buckets { buckets, next } => {
                    found.extend(buckets.into_iter().map(describe));
                    cursor = next;
                }
                other => return Err(unexpected(&other).into()),
            }
        }
        found.truncate(limit);
        Ok(found)
    }
}

fn describe(status: BucketStatus) -> Bucket {
    Bucket {
        name: status.record.name,
        path: status.record.path,
        owner: status.record.owner,
        created: time(status.record.created_ms),
        has_directory: status.has_directory,
    }
}
