//! The DataNode's replica store. A large replica has a data file with the bare bytes of its block, and
//! a meta file. A small one has a slot in a shared extent file. Bulk transfers use direct I/O, and
//! everything else the page cache. After a crash the store finds out from the
//! disk alone what each replica is: see the table in `recovery`.
//!
//! `engine/store/README.md` says what survives a crash, and why.
#![forbid(unsafe_code)]

mod body;
mod candidate;
mod counters;
mod create;
mod directory;
mod error;
mod extent;
mod format;
mod gather;
mod geometry;
mod group_sync;
mod identity;
mod info;
mod inspect;
mod lend;
mod load;
mod loans;
mod map;
mod offline;
mod operations;
mod options;
mod placement;
mod reader;
mod recovery;
mod replica_file;
mod replica_names;
mod scanner;
mod shared;
mod slot_lease;
mod slots;
mod space;
mod split;
mod startup;
mod store;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod trash;
mod trashed;
mod unreadable;
mod volume;
mod writer;

pub use directory::DirectoryFindings;
pub use error::StoreError;
pub use geometry::Geometry;
pub use identity::{VolumeIdentity, read as read_identity};
pub use info::{
    CorruptReplica, Deleted, LocalReplicaFile, ReadPart, RecoveryInfo, ReplicaInfo, StartupReport,
    StoreCounters, VerifyOutcome, VolumeStatus,
};
pub use loans::{Borrower, LentData, Loan, Recall};
pub use offline::{StoredReplica, compute_checksums, verify_file};
pub use options::{CreateSpec, StoreIdentity, StoreOptions, VolumeSpec};
pub use reader::{CachePolicy, CachedPart, ReplicaReader};
pub use replica_names::meta_path;
pub use space::DiskSpace;
pub use split::StorePart;
pub use store::ReplicaStore;
pub use writer::ReplicaWriter;
