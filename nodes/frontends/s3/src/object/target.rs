//! Finds the file or directory that a key names.

use crate::bucket;
use crate::error::from_client;
use hadal_client::{
    BucketName, Client, Condition, ETag, File, Key, ListKeys, Metadata, Object, ObjectOptions,
};
use s3s::{S3Error, S3Result, s3_error};
use std::io::ErrorKind;

const EMPTY_MD5: [u8; 16] = 0xd41d_8cd9_8f00_b204_e980_0998_ecf8_427e_u128.to_be_bytes();

/// Returns an object's entity tag. A directory is an empty object.
pub(crate) fn etag(metadata: &Metadata) -> ETag {
    if metadata.is_dir() {
        ETag::from_md5(EMPTY_MD5)
    } else {
        metadata.etag()
    }
}

/// A valid key in a bucket, and the client that acts on it. Neither has to exist.
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) bucket: BucketName,
    pub(super) key: Key,
    /// Has no trailing slash, even if the key does.
    pub(super) path: String,
}

impl Target {
    pub(super) fn new(
        client: &Client,
        bucket: &str,
        key: &str,
        version: Option<&str>,
    ) -> S3Result<Self> {
        if let Some(version) = version.filter(|it| *it != "null") {
            return Err(s3_error!(
                InvalidArgument,
                "Invalid version ID {version:?}: an object's only version is \"null\"."
            ));
        }
        let (key, path) = bucket::path(bucket, key)?;
        Ok(Self {
            client: client.clone(),
            bucket: bucket::name(bucket)?,
            key,
            path,
        })
    }

    /// Translates a condition for the NameNode, where directories have no tag.
    pub(super) fn condition(&self, condition: Condition) -> Condition {
        let is_empty = condition == Condition::Matches(ETag::from_md5(EMPTY_MD5));
        if is_empty && self.key.is_directory() {
            Condition::Exists
        } else {
            condition
        }
    }

    pub(super) async fn describe(&self, options: &ObjectOptions) -> S3Result<Object> {
        let object = self.client.object_with(&self.path, options).await;
        let object = object.map_err(read_error)?;
        let is_dir = object.metadata().is_dir();
        if is_dir != self.key.is_directory() || (is_dir && !self.is_listed().await?) {
            return Err(no_such_key());
        }
        Ok(object)
    }

    /// Like [`describe`](Self::describe), and opens the object unless it is a directory.
    pub(super) async fn open(&self, options: &ObjectOptions) -> S3Result<(Object, Option<File>)> {
        if self.key.is_directory() {
            return Ok((self.describe(options).await?, None));
        }
        let opened = self.client.open_object_with(&self.path, options).await;
        let (object, file) = opened.map_err(read_error)?;
        Ok((object, Some(file)))
    }

    /// Only some directories are objects, and a HEAD must agree with listings on which.
    async fn is_listed(&self) -> S3Result<bool> {
        let query = ListKeys {
            prefix: self.key.to_string(),
            delimiter: "/".into(),
            limit: 1,
            ..ListKeys::default()
        };
        let page = self.client.list_keys(&self.bucket.path(), &query).await;
        let entries = page.map_err(from_client)?.entries;
        Ok(entries.first().is_some_and(|it| it.key == query.prefix))
    }
}

fn read_error(error: hadal_client::Error) -> S3Error {
    match error.kind() {
        ErrorKind::IsADirectory | ErrorKind::NotADirectory => no_such_key(),
        _ => from_client(error),
    }
}

fn no_such_key() -> S3Error {
    s3_error!(NoSuchKey, "The specified key does not exist.")
}
