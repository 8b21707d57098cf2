//! An async client for Hadal, an HDFS-compatible file system. It runs on tokio, and its names
//! follow `tokio::fs`.
//!
//! ```no_run
//! # async fn example() -> std::io::Result<()> {
//! use tokio::io::AsyncWriteExt;
//!
//! let client = hadal_client::Client::from_env().await?;
//! let mut writer = client.create("/hello").await?;
//! writer.write_all(b"hello, world").await?;
//! writer.close().await?;
//!
//! let file = client.open("/hello").await?;
//! assert_eq!(file.read_at(7..12).await?, "world");
//! # Ok(())
//! # }
//! ```
//!
//! Start with [`Client`]. When a node dies, the client fails over to another one, and the program
//! sees only a pause. All futures and streams are `Send`.
//!
//! # Differences from a local file system
//!
//! * Paths are absolute UTF-8 strings.
//! * A file has one writer at a time, which can only append. Reading and writing therefore have
//!   separate types, [`File`] and [`FileWriter`].
//! * A writer must be [closed](FileWriter::close).
//! * To replace a file atomically, [stage](Client::stage) it. You need no temporary name.
//! * Creating a file also creates its parent directories, as in HDFS.
//!
//! # Cancellation
//!
//! Any future may be dropped, for example by `select!` or a timeout. Unless a method says otherwise:
//!
//! * **Methods that take `&mut self` on a reader, a writer or a stream are cancel safe, and keep
//!   their progress.** The operation pauses, and the next call continues it and reports its error.
//!   A canceled `write_bytes` has accepted all of its data or none, and `position` shows which.
//! * **All other calls start over**, such as those on [`Client`], [`File::read_at`] and
//!   [`File::refresh`]. A canceled read has no effect. A canceled change may still be made, and a
//!   canceled `create` or `append` may leave the file open until its lease expires. To wait for
//!   such a call in a `select!` loop, pin its future outside the loop.
//!
//! Tokio's `read_exact` and `write_all` are not cancel safe on any type.
#![forbid(unsafe_code)]

mod access_keys;
mod admin;
mod attributes;
mod bucket;
mod builder;
mod changes;
mod client;
mod dir;
mod encryption;
mod error;
mod file;
mod many;
mod metadata;
mod multipart;
mod object;
mod options;
mod polled;
mod snapshot;
mod staged;
mod staged_stream;
mod writer;

pub use access_keys::{AccessKey, AccessKeyInfo, AccessKeyOptions, Gateway};
pub use admin::Admin;
pub use attributes::{Access, Acl, XAttrMode};
pub use bucket::{Bucket, KeyEntry, KeyPage, ListKeys};
pub use builder::ClientBuilder;
pub use bytes::Bytes;
pub use changes::{Changes, Event, EventKind, Transaction};
pub use client::Client;
pub use dir::{DirEntry, ReadDir};
pub use encryption::EncryptionZone;
pub use error::{Error, Reason, Result};
pub use file::{Chunks, File, Parts, Relay};
pub use hadal_client_core::{FileChecksum, Order, Part, Restored, Stats};
pub use hadal_proto::bucket::{BucketName, BucketNameError};
pub use hadal_proto::key::{KEY_LEN_MAX, Key, KeyError, shown_name, stored_name};
pub use hadal_proto::object::ChecksumAlgorithm;
pub use many::WrittenFiles;
pub use metadata::{Capacity, Metadata, Permissions, Usage};
pub use multipart::{
    CompleteOptions, PartInfo, PartList, PartWriter, Upload, UploadId, UploadInfo, Uploads,
};
pub use object::{
    Attributes, Checksum, ChecksumKind, Condition, ETag, Object, ObjectOptions, ObjectPart, Version,
};
pub use options::{CreateOptions, DirOptions};
pub use snapshot::{Difference, DifferenceKind};
pub use staged::{PublishOptions, Published, StageOptions, StagedWriter};
pub use writer::FileWriter;

/// Converts a wrapper to the internal type inside it. Hadal's shell and WebHDFS need every field,
/// because they reproduce HDFS's output. These conversions are not part of the stable API.
macro_rules! unwraps_to {
    ($Wrapper:ty => $Inner:ty) => {
        #[doc(hidden)]
        impl From<$Wrapper> for $Inner {
            fn from(wrapper: $Wrapper) -> Self {
                wrapper.0
            }
        }
    };
}
use unwraps_to;
