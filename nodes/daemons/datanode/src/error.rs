//! Fatal DataNode errors, and the mapping from replica store errors to the faults sent to peers.

use hadal_blockpool::PipelineError;
use hadal_env::DiskError;
use hadal_proto::{Fault, FaultClass};
use store_record::RecordError;
use store_replica::StoreError;
use thiserror::Error;

/// An error that prevents a DataNode from starting or forces it to stop.
#[derive(Debug, Error)]
pub enum RunError {
    /// A data directory cannot be used.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process is using the data directory.
    #[error("{dir} is in use by another process: stop it, or give this DataNode another directory")]
    Locked {
        /// The path of the locked directory.
        dir: String,
    },
    /// The replica store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The record of the acknowledged epoch cannot be read.
    #[error("{0}")]
    Record(#[from] RecordError),
    /// The record of the acknowledged epoch is corrupt in every data directory.
    #[error(
        "{path}: the record of the acknowledged epoch is corrupt, but the replicas are not affected: check that exactly one NameNode is active (`hadal haadmin -getAllServiceState`), move this file aside in every data directory, and restart"
    )]
    Damaged {
        /// The path of the corrupt file.
        path: String,
    },
    /// More data directories have failed than the configuration tolerates.
    #[error(
        "{failed} of {volumes} volumes failed, datanode.failed_volumes_tolerated is {tolerated}: {details}"
    )]
    VolumesFailed {
        /// The number of failed volumes.
        failed: usize,
        /// The number of configured volumes.
        volumes: usize,
        /// The configured number of failures to tolerate.
        tolerated: usize,
        /// Each failed directory and the reason it failed.
        details: String,
    },
    /// [`crate::DiskHost::admit`] rejected a data directory.
    #[error("{0}")]
    NotAdmitted(String),
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
}

/// Converts a replica store error into the fault to send to a peer.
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
        StoreError::VolumeHung { .. }
        | StoreError::OnFailedVolume { .. }
        | StoreError::NotLent { .. }
        | StoreError::Moving { .. } => FaultClass::Retry,
        StoreError::TooLong { .. }
        | StoreError::BadChunkSize(_)
        | StoreError::ChecksumCount { .. } => FaultClass::InvalidArgument,
        _ => FaultClass::StaleReplica,
    };
    Fault::new(class, error.to_string())
}

/// Converts a replica store error into a pipeline failure that blames this node.
pub(crate) fn failed_here(error: StoreError) -> PipelineError {
    PipelineError::here(fault_of(&error))
}

/// Exit code when the record of the acknowledged epoch cannot be made durable.
pub const EXIT_EPOCH_RECORD: i32 = 74;

/// Exit code when more volumes failed than `datanode.failed_volumes_tolerated` allows.
pub const EXIT_VOLUMES_FAILED: i32 = 75;

/// Exit code when the data directories cannot be used as configured: they do not all belong to the
/// same DataNode and cluster, one of them was written by a newer version, or the cluster's format is
/// too old. Being rejected by the NameNodes does not cause an exit. The DataNode keeps retrying in
/// that case.
pub const EXIT_REFUSED: i32 = 76;
