//! The client's protocol logic: failover, leases, write pipelines and replica reads.
//!
//! **Applications should use `hadal-client`.** This crate exposes wire types, and may change in any
//! release. Hadal's own tools use it to inspect blocks and to call individual nodes.
//!
//! [`DistributedFileSystem`] is generic over [`hadal_env::Runtime`], so that the simulator runs the
//! same code as applications. [`Dfs`] is that client on tokio.
#![forbid(unsafe_code)]

mod admin;
mod attributes;
mod background;
mod batches;
mod budget;
mod checksum;
mod delegation;
mod dfs;
mod encryption;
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
pub mod login;
mod namenode;
mod objects;
mod options;
mod output;
#[cfg(target_os = "linux")]
mod pages;
mod peers;
mod pipeline;
pub mod principal;
mod replica_file;
mod snapshot;
mod standby_reads;
mod temporary;
mod tokio_client;
mod tokio_runtime;
mod trash;
mod writers;
mod xattr;

pub use attributes::AclStatus;
pub use background::Background;
pub use dfs::{DistributedFileSystem, unexpected};
pub use encryption::{KeyProvider, KeySource};
pub use error::ClientError;
pub use file_checksum::FileChecksum;
pub use file_handle::WrittenFile;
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
pub use hadal_proto::{Fault, FaultClass, inode_path, pinned_inode_path};
pub use hadal_quic::Identity;
pub use hadal_types::TxId;
pub use import::{FileAtRisk, Originals};
pub use input::DfsInputStream;
pub use objects::{ObjectStatus, Objects, multipart_md5, version_and_etag};
pub use options::{
    AppendOptions, ClientOptions, CreateOptions, EcChoice, KeepStamp, LocalReadMeter,
    NamenodeAddress, StageOptions, SyncOptions,
};
pub use output::{DfsOutputStream, StagedFile};
pub use snapshot::{is_snapshot_path, pinned_path, reopening_path};
pub use temporary::temporary_name;
pub use tokio_client::{
    Dfs, Order, Part, PartReader, Reader, RelayReader, Staged, Stats, Writer, connect,
    connect_as_configured, connect_on,
};
pub use tokio_runtime::TokioRuntime;
pub use trash::{Restored, Trash};
pub use xattr::XAttrEncoding;
