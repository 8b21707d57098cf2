//! A client library for reading, writing and managing files on a Hadal cluster.
//!
//! # Example
//!
//! Write a file and read it back:
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use hadal_client_core::{ClientOptions, CreateOptions, Identity, connect};
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//!
//! let address: hadal_client_core::Address = "nn1.example.org:8020".parse()?;
//! let options = ClientOptions::new([("nn1", address)]);
//! let identity = Identity::load("ca.pem".as_ref(), "me.pem".as_ref(), "me-key.pem".as_ref())?;
//! let dfs = connect(options, &identity)?;
//! let mut file = dfs.create("/hello", &CreateOptions::default()).await?;
//! file.write_all(b"hello, world\n").await?;
//! file.shutdown().await?;
//! let mut text = String::new();
//! dfs.open("/hello").await?.read_to_string(&mut text).await?;
//! print!("{text}");
//! # Ok(())
//! # }
//! ```
//!
//! See `examples/hello.rs` for the complete program, which the test suite also runs.
//!
//! On a cluster with Kerberos, [`kerberos_login`] creates the identity from the user's ticket.
//!
//! # Streams
//!
//! [`DfsInputStream`] and [`DfsOutputStream`] implement tokio's I/O traits. They also provide
//! zero-copy reads and writes, and the [`hflush`](DfsOutputStream::hflush) and
//! [`hsync`](DfsOutputStream::hsync) operations.
//!
//! # Runtimes
//!
//! [`DistributedFileSystem`] is generic over [`hadal_env::Runtime`], and [`connect`] creates one
//! that runs on tokio. Each client needs a single background task to drive its call streams and
//! renew its leases, which [`connect`] spawns for you. The library's futures are `Send` whenever
//! the runtime's connections are.
#![forbid(unsafe_code)]

mod acl;
mod admin;
mod async_read;
mod async_write;
mod background;
mod checksum;
mod delegation;
mod dfs;
mod erasure;
mod error;
mod feed;
mod file_changes;
mod file_checksum;
mod file_handle;
mod import;
mod input;
mod kerberos;
mod local;
#[cfg(target_os = "linux")]
mod local_file;
mod namenode;
mod options;
mod output;
#[cfg(target_os = "linux")]
mod pages;
mod peers;
mod pipeline;
mod polled;
mod quota;
mod replica_file;
mod snapshot;
mod standby_reads;
mod storage_policy;
mod tokio_runtime;
mod trash;
mod writers;
mod written_file;
mod xattr;

pub use acl::AclStatus;
pub use background::Background;
pub use dfs::DistributedFileSystem;
pub use error::ClientError;
pub use file_checksum::FileChecksum;
pub use hadal_datastream::{FailoverOptions, ReadFrom, ReplaceOptions, ReplacePolicy};
pub use hadal_env::Address;
pub use hadal_proto::client::QuotaChange;
pub use hadal_proto::client::{
    AclEntry, AclKind, ContentSummary, FileStatus, FsStats, LocatedBlock, LocatedBlocks, OpenFile,
    ProxiedUser, ServerDefaults, XAttr,
};
pub use hadal_proto::delegation::{DelegationToken, KeySecret, TokenHolder, TokenIdentifier};
pub use hadal_proto::erasure::{
    AddedPolicy, Codec, ConversionPage, ConversionRule, EcPolicy, PolicyInfo, PolicySpec,
    PolicyState,
};
pub use hadal_proto::feed::{Change, Event, EventBatch};
pub use hadal_proto::quota::{SnapshotUsage, TypeUsage};
pub use hadal_proto::snapshot::{DiffChange, DiffEntry, SnapshotStatus, SnapshottableDirectory};
pub use hadal_proto::storage::{StoragePolicy, StorageType};
pub use hadal_proto::{Fault, FaultClass, inode_path};
pub use hadal_quic::Identity;
pub use hadal_types::TxId;
pub use import::{FileAtRisk, Originals};
pub use input::DfsInputStream;
pub use kerberos::{kerberos_login, kerberos_login_with};
pub use options::{
    AppendOptions, ClientOptions, CreateOptions, EcChoice, KeepStamp, NamenodeAddress, SyncOptions,
};
pub use output::DfsOutputStream;
pub use snapshot::{is_snapshot_path, pinned_path};
pub use tokio_runtime::{TokioRuntime, connect, connect_on};
pub use trash::{Restored, Trash};
pub use written_file::WrittenFile;
pub use xattr::{XAttrEncoding, XAttrMode};

/// A client that runs on tokio, as returned by [`connect`].
pub type Dfs = DistributedFileSystem<TokioRuntime>;
