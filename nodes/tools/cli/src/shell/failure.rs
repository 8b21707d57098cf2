//! Errors from file commands, with the same messages as FsShell.

use crate::common::paths::EMPTY_PATH;
use hadal_client_core::{ClientError, FaultClass};
use hadal_types::one_line;
use std::io::{self, ErrorKind};

/// A command failure, either for one path or for the whole command. Paths appear as the user wrote
/// them.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The command line is invalid. The command prints its usage line and exits with code 255.
    Usage(String),
    /// An error that affects every path, such as a missing certificate.
    Fatal(String),
    /// A message to print verbatim.
    Message(String),
    /// A signal interrupted the command. Nothing is printed.
    Stopped,
    NotFound(String),
    Exists(String),
    NotEmpty(String),
    /// Any other error from the cluster. Its message is passed through.
    Client(ClientError),
}

/// Formats a message like FsShell's `PathIOException`.
fn path_message(path: &str, problem: &str) -> String {
    format!("`{}': {problem}", one_line(path))
}

impl Failure {
    pub(crate) fn path(path: &str, problem: &str) -> Self {
        Self::Message(path_message(path, problem))
    }

    pub(crate) fn between(source: &str, target: &str, problem: &str) -> Self {
        Self::Message(format!("`{source}' to {}", path_message(target, problem)))
    }

    pub(crate) fn not_found(path: &str) -> Self {
        Self::NotFound(path.to_owned())
    }

    pub(crate) fn exists(path: &str) -> Self {
        Self::Exists(path.to_owned())
    }

    pub(crate) fn is_directory(path: &str) -> Self {
        Self::path(path, "Is a directory")
    }

    pub(crate) fn not_directory(path: &str) -> Self {
        Self::path(path, "Is not a directory")
    }

    pub(crate) fn empty_path() -> Self {
        Self::Usage(EMPTY_PATH.into())
    }

    /// Converts an I/O error from the local disk.
    pub(crate) fn local(path: &str, error: &io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Self::not_found(path),
            ErrorKind::AlreadyExists => Self::exists(path),
            ErrorKind::DirectoryNotEmpty => Self::NotEmpty(path.to_owned()),
            ErrorKind::PermissionDenied => Self::path(path, "Permission denied"),
            ErrorKind::IsADirectory => Self::is_directory(path),
            ErrorKind::NotADirectory => Self::not_directory(path),
            _ => Self::path(path, &error.to_string()),
        }
    }

    /// Builds the error for a local name that is not valid UTF-8.
    pub(crate) fn not_utf8(path: &str) -> Self {
        let problem = "the name is not valid UTF-8, which Hadal requires; rename the file";
        Self::path(path, problem)
    }

    /// Builds the error for a Hadoop feature that Hadal does not support.
    pub(crate) fn unsupported(feature: &str) -> Self {
        Self::Message(format!(
            "UnsupportedOperationException: {feature} is not supported in this version"
        ))
    }

    /// Returns whether all other paths would fail for the same reason.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(
            self,
            Self::Usage(_)
                | Self::Fatal(_)
                | Self::Client(ClientError::Unreachable { .. } | ClientError::Setup(_))
        )
    }

    /// Prefixes the message with the operation that failed.
    pub(crate) fn context(self, operation: &str) -> Self {
        if self.is_fatal() {
            return self;
        }
        Self::Message(format!("{operation}: {}", self.message()))
    }

    /// Adds the source to an error from the cluster. A full quota or disk names no file.
    pub(crate) fn while_copying(self, source: &str) -> Self {
        match self {
            Self::Client(_) if !self.is_fatal() => {
                Self::Message(format!("{} (while copying `{source}')", self.message()))
            }
            other => other,
        }
    }

    /// Returns the message to print after the command's name.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Usage(text) | Self::Fatal(text) | Self::Message(text) => text.clone(),
            Self::Stopped => "Interrupted".into(),
            Self::NotFound(path) => path_message(path, "No such file or directory"),
            Self::Exists(path) => path_message(path, "File exists"),
            Self::NotEmpty(path) => path_message(path, "Directory is not empty"),
            Self::Client(error) => {
                let text = error.to_string();
                let line = text.lines().next().unwrap_or_default();
                match error.class() {
                    Some(FaultClass::Unsupported) => {
                        format!("UnsupportedOperationException: {line}")
                    }
                    _ => line.to_owned(),
                }
            }
        }
    }
}

/// Attaches the affected path to an error.
pub(crate) trait At<T> {
    /// Converts the error, showing `path` as the user wrote it.
    fn at(self, path: &str) -> Result<T, Failure>;
}

impl<T> At<T> for Result<T, ClientError> {
    fn at(self, path: &str) -> Result<T, Failure> {
        self.map_err(|error| match error.class() {
            Some(FaultClass::NotFound) => Failure::not_found(path),
            Some(FaultClass::AlreadyExists | FaultClass::ConditionFailed) => Failure::exists(path),
            Some(FaultClass::IsDirectory) => Failure::is_directory(path),
            Some(FaultClass::NotEmpty) => Failure::NotEmpty(path.to_owned()),
            _ => Failure::Client(error),
        })
    }
}

impl<T> At<T> for hadal_client::Result<T> {
    fn at(self, path: &str) -> Result<T, Failure> {
        self.map_err(ClientError::from).at(path)
    }
}

impl From<hadal_client::Error> for Failure {
    fn from(error: hadal_client::Error) -> Self {
        Self::Client(error.into())
    }
}

impl<T> At<T> for io::Result<T> {
    fn at(self, path: &str) -> Result<T, Failure> {
        self.map_err(|error| Failure::local(path, &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hadal_client_core::Fault;

    #[test]
    fn faults_map_to_fsshell_messages() {
        for (class, text) in [
            (FaultClass::NotFound, "`/a': No such file or directory"),
            (FaultClass::AlreadyExists, "`/a': File exists"),
            (FaultClass::IsDirectory, "`/a': Is a directory"),
            (FaultClass::NotEmpty, "`/a': Directory is not empty"),
            (FaultClass::AccessDenied, "first line"),
            (
                FaultClass::Unsupported,
                "UnsupportedOperationException: first line",
            ),
        ] {
            let error: ClientError = Fault::new(class, "first line\nsecond").into();
            assert_eq!(Err::<(), _>(error).at("/a").unwrap_err().message(), text);
        }
    }
}
