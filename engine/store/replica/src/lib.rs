//! The DataNode's replica store. A large replica consists of a data file, which holds the raw bytes
//! of the block, and a meta file. A small replica occupies a slot in a shared extent file. Bulk
//! transfers use direct I/O where it is faster, and everything else goes through the page cache.
//! After a crash, the store determines the state of each replica from the disk alone (see
//! `recovery::table`).
//!
//! `engine/store/README.md` explains what survives a crash and why.
//!
//! # Modules
//!
//! The modules are listed from the highest layer to the lowest. A module imports only from modules
//! listed below it.
//!
//! * `export`: presents replicas as the files that HDFS would have written.
//! * `offline`: reads and verifies replica files without opening a store.
//! * `store`: [`ReplicaStore`] and its operations, readers, and writers.
//! * `recovery`: determines the state of each replica at startup.
//! * `replica`: the replica map, and the buffers and the location of each replica.
//! * `volume`: one data directory, with its extents, slots, restart index, and group commit.
//! * `adopted`: the formats of the read-only layer that holds the files of an imported HDFS volume.
//! * `queue`: how the store takes its turns in the disk's queue.
//! * `options`: options for the store, its volumes, and new replicas.
//! * `space`: disk space accounting.
//! * `info`: types that report on replicas and volumes.
//! * `layout`: the on-disk formats and offsets.
//! * `error`: [`StoreError`].
#![forbid(unsafe_code)]

pub mod adopted;
mod error;
pub mod export;
mod info;
mod layout;
mod offline;
mod options;
mod queue;
mod recovery;
mod replica;
mod space;
mod store;
#[cfg(test)]
mod tests;
mod volume;

pub use error::StoreError;
pub use info::{
    CorruptReplica, Deleted, LocalReplicaFile, ReadPart, RecoveryInfo, ReplicaInfo, StartupReport,
    StoreCounters, VerifyOutcome, VolumeStatus, checksums_of,
};
pub use layout::geometry::Geometry;
pub use layout::identity::VolumeIdentity;
pub use layout::identity::read as read_identity;
pub use layout::label::BufferLabel;
pub use offline::{StoredReplica, compute_checksums, verify_file};
pub use options::{CreateSpec, StoreIdentity, StoreOptions, VolumeSpec};
pub use queue::{DiskQueue, DiskWork, Pace};
pub use replica::location::{CachePolicy, CachedPart};
pub use replica::names::meta_path;
pub use replica::write::writeback::Writeback;
pub use space::{DiskSpace, default_reserve};
pub use store::ReplicaStore;
pub use store::directory::DirectoryFindings;
pub use store::lifecycle::{Merged, StorePart};
pub use store::reader::ReplicaReader;
pub use store::relocate::ReplicaMove;
pub use store::repair::ReplicaRepair;
pub use store::salvage::Damage;
pub use store::upkeep::UPKEEP_INTERVAL_MS;
pub use store::witness::distrust_volume;
pub use store::writer::{ReplicaWriter, Visibility};
pub use volume::loans::{Borrower, BorrowerKind, Loan};
pub use volume::markers::release_claims;
pub use volume::{EXTENTS, REPLICAS, buffer_dirs};
