//! Errors, worded for the operator who runs an import or an export.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::Role;

/// The result of reading, writing or fencing HDFS's files.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failure to read, write or fence HDFS's files.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("cannot {action} {path}: {error}")]
    Io {
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    #[error("{path} is damaged: {problem}; restore it from another copy")]
    Damaged { path: PathBuf, problem: String },
    #[error(
        "the image {path} is damaged in {part}: {problem}; use another NameNode's copy, or run \
         `hdfs dfsadmin -saveNamespace` again"
    )]
    DamagedImage {
        path: PathBuf,
        part: &'static str,
        problem: String,
    },
    #[error(
        "the image {path} is damaged: its MD5 checksum is {actual}, but its .md5 file says \
         {expected}; use another NameNode's copy, or run `hdfs dfsadmin -saveNamespace` again"
    )]
    ChecksumMismatch {
        path: PathBuf,
        expected: String,
        actual: String,
    },
    #[error(
        "{path} has the unsupported layout version {version}; the cluster must run a version of \
         Hadoop from 2.7 to 3.5"
    )]
    UnsupportedLayout { path: PathBuf, version: i32 },
    #[error(
        "the image {path} is compressed with the unsupported codec {class:?}; restart the \
         NameNode with dfs.image.compress=false and run `hdfs dfsadmin -saveNamespace`"
    )]
    UnsupportedCodec { path: PathBuf, class: String },
    #[error("{path} is not an HDFS storage directory: it has no current/VERSION; check the path")]
    NotFormatted { path: PathBuf },
    #[error("{path} is not a {role:?} directory: its storageType is {found}; check the path")]
    WrongRole {
        path: PathBuf,
        role: Role,
        found: String,
    },
    #[error(
        "{path} has {key}={found}, but {other} has {key}={expected}; list only directories that \
         HDFS uses together"
    )]
    Mismatch {
        path: PathBuf,
        key: &'static str,
        found: String,
        other: PathBuf,
        expected: String,
    },
    #[error("there is no fsimage in {dirs:?}; list the directories of dfs.namenode.name.dir")]
    NoImage { dirs: Vec<PathBuf> },
    #[error(
        "{path} shows an unfinished HDFS upgrade; start HDFS and run `hdfs dfsadmin \
         -finalizeUpgrade`"
    )]
    UnfinishedUpgrade { path: PathBuf },
    #[error(
        "{path} shows an unfinished HDFS rolling upgrade; start HDFS and run `hdfs dfsadmin \
         -rollingUpgrade finalize`"
    )]
    UnfinishedRollingUpgrade { path: PathBuf },
    #[error("{path} is locked; stop the HDFS daemon or the other import that is using it")]
    Locked { path: PathBuf },
    #[error(
        "{path} shows a finalized import, so HDFS's files are out of date and may be incomplete; \
         start the Hadal cluster that took them over"
    )]
    Finalized { path: PathBuf },
}

impl Error {
    pub(crate) fn damaged(path: &Path, problem: impl ToString) -> Self {
        Self::Damaged {
            path: path.into(),
            problem: problem.to_string(),
        }
    }

    /// Decompressors report invalid data as I/O errors, which differ by having no `errno`.
    pub(crate) fn in_image(path: &Path, part: &'static str, error: io::Error) -> Self {
        if error.raw_os_error().is_some() {
            return Self::Io {
                action: "read",
                path: path.into(),
                error,
            };
        }
        let problem = match error.kind() {
            io::ErrorKind::UnexpectedEof => "the data is truncated".to_owned(),
            _ => error.to_string(),
        };
        Self::DamagedImage {
            path: path.into(),
            part,
            problem,
        }
    }
}

pub(crate) fn invalid(problem: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.to_string())
}

pub(crate) trait IoContext<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T>;
}

impl<T, E: Into<io::Error>> IoContext<T> for Result<T, E> {
    fn context(self, action: &'static str, path: &Path) -> Result<T> {
        self.map_err(|error| Error::Io {
            action,
            path: path.into(),
            error: error.into(),
        })
    }
}
