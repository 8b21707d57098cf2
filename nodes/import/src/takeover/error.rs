//! The reasons for refusing an import, a rollback or the start of a daemon.

use crate::index::VolumeError;
use crate::namespace::{NamespaceError, Report};
use std::io;
use std::path::{Path, PathBuf};

pub(super) type Result<T, E = TakeoverError> = std::result::Result<T, E>;

/// The reason why directories cannot change hands.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TakeoverError {
    #[error(transparent)]
    Hdfs(Box<store_hdfs::Error>),
    #[error(transparent)]
    Namespace(#[from] Box<NamespaceError>),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error("cannot access {path}: {error}")]
    Io { path: PathBuf, error: io::Error },
    #[error("{path} is damaged ({reason}): restore it, or treat its disk as failed")]
    DamagedMarker { path: PathBuf, reason: String },
    #[error("the configuration has no [import] section: generate it with `hadal import check`")]
    NotConfigured,
    #[error("{path} belongs to {owner}: run the import and Hadal's daemons as that user")]
    WrongUser { path: PathBuf, owner: String },
    #[error("Hadal's directory {dir} overlaps HDFS's files in {root}: use {root}/hadal instead")]
    Overlap { dir: PathBuf, root: PathBuf },
    #[error("{0} already holds data, which the import would overwrite: use an empty directory")]
    NotEmpty(PathBuf),
    #[error("{0} is in use: stop the Hadal node or the other import on this host, and try again")]
    InUse(PathBuf),
    #[error("{0} still belongs to HDFS: run `hadal import` for this node before starting it")]
    NotFenced(PathBuf),
    #[error("{0} is already fenced by an import: continue with that import, or roll it back")]
    Fenced(PathBuf),
    #[error(
        "{0} has been taken over by another Hadal cluster: roll that cluster back. If it is gone and was never finalized, run `hadal import rollback --offline`"
    )]
    AlreadyFenced(PathBuf),
    #[error(
        "{0} is no longer fenced, so HDFS may have changed it since the import: run `hadal import rollback --offline`, and import again"
    )]
    FenceRemoved(PathBuf),
    #[error(
        "the import into {0} was interrupted: run it again, or undo it with `hadal import rollback --offline`"
    )]
    Interrupted(PathBuf),
    #[error(
        "the rollback of {0} was interrupted: finish it with `hadal import rollback --offline`"
    )]
    RollbackInterrupted(PathBuf),
    #[error("{0} was rolled back to HDFS: to use Hadal again, repeat the import")]
    RolledBack(PathBuf),
    #[error("the import into {0} was finalized, so the cluster cannot return to HDFS")]
    Finalized(PathBuf),
    #[error(
        "HDFS has edits newer than the image (txid {edit}, but the image ends at {image}): undo any steps that have succeeded with `hadal import rollback --offline`, start HDFS, run `hdfs dfsadmin -safemode enter` and `hdfs dfsadmin -saveNamespace`, and import on the NameNode that was active"
    )]
    NewerEdits { image: u64, edit: u64 },
    #[error("the namespace cannot be imported:\n{0}")]
    Obstacles(Box<Report>),
    #[error(
        "{0} has no counterpart in datanode.dirs: list one for each entry of import.datanode_dirs, in the same order"
    )]
    Unpaired(PathBuf),
    #[error(
        "no nameservice takes over the block pool {0}, and HDFS could no longer serve it: assign it with `--pool NAMESERVICE={0}`, or leave it unused with `--ignore-pool {0}`"
    )]
    UnclaimedPool(String),
    #[error(
        "cannot assign {pool} to `{nameservice}': the nameservice must be configured, this DataNode must have the pool, and neither may be assigned twice"
    )]
    InvalidPool { nameservice: String, pool: String },
    #[error(
        "{0} holds more journals than there are nameservices, and their names do not match: move the unused journals elsewhere"
    )]
    UnclaimedJournal(PathBuf),
}

impl From<store_hdfs::Error> for TakeoverError {
    fn from(error: store_hdfs::Error) -> Self {
        Self::Hdfs(Box::new(error))
    }
}

pub(super) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> TakeoverError {
    move |error| TakeoverError::Io {
        path: path.into(),
        error,
    }
}
