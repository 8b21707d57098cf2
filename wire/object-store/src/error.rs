//! Converts client errors to `object_store` errors.

use object_store::Error;
use object_store::path::Path;
use std::io::ErrorKind;

pub(crate) const STORE: &str = "Hadal";

/// Converts the error from an operation on the object at `location`.
pub(crate) fn store_error(location: &Path, error: hadal_client::Error) -> Error {
    let path = location.to_string();
    let source = Box::new(error);
    match source.kind() {
        ErrorKind::NotFound => Error::NotFound { path, source },
        ErrorKind::AlreadyExists => Error::AlreadyExists { path, source },
        ErrorKind::PermissionDenied => Error::PermissionDenied { path, source },
        ErrorKind::Unsupported => Error::NotSupported { source },
        _ => Error::Generic {
            store: STORE,
            source,
        },
    }
}

/// Returns whether a path does not exist, possibly because it leads through a file.
pub(crate) fn is_missing(error: &hadal_client::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
