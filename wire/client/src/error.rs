//! The error type.

use hadal_client_core::{ClientError, Fault, FaultClass};
use std::fmt;
use std::io::{self, ErrorKind};
use std::ops::RangeInclusive;

/// The result of a client operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation. It converts into an [`io::Error`] of the same [kind](Self::kind).
///
/// The message is complete by itself. If another error in this process caused the failure, such as
/// an invalid configuration or a broken write pipeline, [`source`](std::error::Error::source)
/// returns it. A node's refusal has no source.
pub struct Error(ClientError, Option<Cause>);

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why an operation on an object failed, where [`ErrorKind`] is not specific enough.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Reason {
    /// The file at the path does not meet the [`Condition`](crate::Condition) (`AlreadyExists`).
    ConditionFailed,
    /// The path is in a bucket that does not exist (`NotFound`).
    NoSuchBucket,
    /// The path has no upload in progress with this ID (`NotFound`).
    NoSuchUpload,
    /// A part is missing, or has another MD5 (`InvalidInput`).
    InvalidPart,
    /// A part is below the [minimum length](crate::CompleteOptions::min_part_len) (`InvalidInput`).
    PartTooSmall,
    /// A component of the path is longer than a file name can be (`InvalidInput`).
    NameTooLong,
}

// `unwrap` and an error returned from `main` print this.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match &self.1 {
            Some(cause) => Some(&**cause),
            None => self.0.source(),
        }
    }
}

impl Error {
    pub(crate) fn new(class: FaultClass, message: String) -> Self {
        Self(Fault::new(class, message).into(), None)
    }

    pub(crate) fn not_a_directory(path: &str) -> Self {
        let message = format!("`{path}': Is not a directory");
        Self::new(FaultClass::ParentNotDirectory, message)
    }

    pub(crate) fn setup(cause: impl Into<Cause>) -> Self {
        let cause = cause.into();
        Self(ClientError::Setup(cause.to_string()), Some(cause))
    }

    pub(crate) fn caused_by(self, cause: impl Into<Cause>) -> Self {
        Self(self.0, Some(cause.into()))
    }

    /// Classifies the error. Most kinds mean the same as on a local file system. In addition:
    ///
    /// * `TimedOut`: the cluster did not serve the call in time. A change may still have been made.
    /// * `ResourceBusy`: another writer has the file open.
    /// * `StaleNetworkFileHandle`: this writer has lost its lease on the file.
    /// * `ReadOnlyFilesystem`: the cluster is in safe mode.
    /// * `BrokenPipe`: the writer was closed, or failed earlier.
    /// * `StorageFull`: too few DataNodes can take a block, because they are full or down.
    /// * `HostUnreachable`: no DataNode could serve a block. One may come back.
    /// * `Other`: includes a failed write pipeline, a failed login and an invalid configuration.
    ///
    /// As in HDFS, creating a file in place of a directory fails with `AlreadyExists`.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match &self.0 {
            ClientError::Fault(fault) => match fault.class {
                FaultClass::NotFound | FaultClass::NoSuchUpload => ErrorKind::NotFound,
                FaultClass::AlreadyExists | FaultClass::ConditionFailed => ErrorKind::AlreadyExists,
                FaultClass::AccessDenied | FaultClass::Forbidden => ErrorKind::PermissionDenied,
                FaultClass::ParentNotDirectory => ErrorKind::NotADirectory,
                FaultClass::IsDirectory => ErrorKind::IsADirectory,
                FaultClass::NotEmpty => ErrorKind::DirectoryNotEmpty,
                FaultClass::InvalidArgument
                | FaultClass::InvalidPart
                | FaultClass::PartTooSmall => ErrorKind::InvalidInput,
                FaultClass::QuotaExceeded => ErrorKind::QuotaExceeded,
                FaultClass::NoDatanodes => ErrorKind::StorageFull,
                FaultClass::Unsupported => ErrorKind::Unsupported,
                FaultClass::SafeMode => ErrorKind::ReadOnlyFilesystem,
                FaultClass::AlreadyBeingCreated | FaultClass::RecoveryInProgress => {
                    ErrorKind::ResourceBusy
                }
                FaultClass::LeaseExpired => ErrorKind::StaleNetworkFileHandle,
                FaultClass::Corrupt => ErrorKind::InvalidData,
                _ if fault.is_retriable() => ErrorKind::TimedOut,
                _ => ErrorKind::Other,
            },
            ClientError::FileGone { .. } => ErrorKind::NotFound,
            ClientError::Unreachable { .. } | ClientError::NotClosed { .. } => ErrorKind::TimedOut,
            ClientError::BlockMissing { .. } | ClientError::LengthUnknown { .. } => {
                ErrorKind::HostUnreachable
            }
            ClientError::StreamClosed { .. } => ErrorKind::BrokenPipe,
            _ => ErrorKind::Other,
        }
    }

    /// Returns whether a [gateway's](crate::Gateway) call was denied because its key was revoked.
    #[must_use]
    pub fn is_invalid_access_key(&self) -> bool {
        let invalid = Some(hadal_proto::JavaException::InvalidToken);
        matches!(&self.0, ClientError::Fault(fault) if fault.exception == invalid)
    }

    /// Refines the [kind](Self::kind), for the errors that are specific to objects.
    #[must_use]
    pub fn reason(&self) -> Option<Reason> {
        let ClientError::Fault(fault) = &self.0 else {
            return None;
        };
        match fault.class {
            FaultClass::ConditionFailed => Some(Reason::ConditionFailed),
            FaultClass::NoSuchUpload => Some(Reason::NoSuchUpload),
            FaultClass::InvalidPart => Some(Reason::InvalidPart),
            FaultClass::PartTooSmall => Some(Reason::PartTooSmall),
            _ if fault.exception == Some(hadal_proto::JavaException::PathComponentTooLong) => {
                Some(Reason::NameTooLong)
            }
            _ => fault.is_missing_bucket().then_some(Reason::NoSuchBucket),
        }
    }

    /// If this error reports a gap in the [change feed](crate::Changes), returns the IDs in the gap.
    #[must_use]
    pub fn missing_transactions(&self) -> Option<RangeInclusive<u64>> {
        match self.0 {
            ClientError::MissingEvents { first, last } => Some(first.0..=last.0),
            _ => None,
        }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error)
    }
}

#[doc(hidden)]
impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self(error, None)
    }
}

crate::unwraps_to!(Error => ClientError);
