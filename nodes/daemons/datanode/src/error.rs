//! Errors that end a DataNode, and the faults that peers get for errors of the replica store.

use hadal_env::DiskError;
use hadal_proto::{Fault, FaultClass};
use store_record::RecordError;
use store_replica::StoreError;
use thiserror::Error;

/// Why a DataNode could not start or had to stop.
#[derive(Debug, Error)]
pub enum RunError {
    /// A data directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process serves the directory.
    #[error("{dir} is in use by another process: stop it, or give this DataNode another directory")]
    Locked {
        /// Which directory.
        dir: String,
    },
    /// The replica store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The record of the acknowledged epoch cannot be read.
    #[error("{0}")]
    Record(#[from] RecordError),
    /// The record of the acknowledged epoch is damaged in every data directory.
    #[error(
        "{path}: the record of the acknowledged epoch is damaged; restore it from a backup, or empty the data directories of this DataNode and let the cluster replicate"
    )]
    Damaged {
        /// Which file.
        path: String,
    },
    /// More data directories cannot be used than are tolerated.
    #[error(
        "{failed} of {volumes} volumes failed, datanode.failed_volumes_tolerated is {tolerated}: {why}"
    )]
    VolumesFailed {
        /// How many failed.
        failed: usize,
        /// How many are configured.
        volumes: usize,
        /// How many may fail, from the configuration.
        tolerated: usize,
        /// The failed directories with their reasons.
        why: String,
    },
    /// The configuration is wrong.
    #[error("{0}")]
    Config(String),
}

/// The fault that a peer gets for an error of the replica store.
pub(crate) fn fault_of(error: &StoreError) -> Fault {
    let class = match error {
        StoreError::NotFound { .. } | StoreError::OutOfRange { .. } => FaultClass::NotFound,
        StoreError::AlreadyExists { .. } => FaultClass::AlreadyExists,
        StoreError::RecoveryInProgress { .. } => FaultClass::RecoveryInProgress,
        StoreError::ChecksumMismatch { .. } | StoreError::Corrupt { .. } => FaultClass::Corrupt,
        StoreError::OutOfSpace { .. }
        | StoreError::VolumeFailed { .. }
        | StoreError::NoVolume
        | StoreError::Disk(_) => FaultClass::DiskFailed,
        StoreError::TooLong { .. }
        | StoreError::BadChunkSize(_)
        | StoreError::ChecksumCount { .. } => FaultClass::InvalidArgument,
        _ => FaultClass::StaleReplica,
    };
    Fault::new(class, error.to_string())
}

/// Exit code when the record of the acknowledged epoch cannot be made durable.
pub const EXIT_EPOCH_RECORD: i32 = 74;

/// Exit code when more volumes failed than `datanode.failed_volumes_tolerated` allows.
pub const EXIT_VOLUMES_FAILED: i32 = 75;

/// Exit code when this DataNode can serve nobody as it is configured: a data directory is of another DataNode or cluster than the
/// others, or of a newer version. If NameNodes refuse it, it keeps asking.
pub const EXIT_REFUSED: i32 = 76;
