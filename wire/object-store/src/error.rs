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

/// Like [`store_error`], for a call that needs a file. Directories are not objects.
pub(crate) fn lookup_error(location: &Path, error: hadal_client::Error) -> Error {
    if is_missing(&error) || error.kind() == ErrorKind::IsADirectory {
        let (path, source) = (location.to_string(), Box::new(error));
        return Error::NotFound { path, source };
    }
    store_error(location, error)
}

/// Like [`store_error`], for a put that may only replace a certain version.
pub(crate) fn update_error(location: &Path, error: hadal_client::Error) -> Error {
    match store_error(location, error) {
        Error::NotFound { path, source } | Error::AlreadyExists { path, source } => {
            Error::Precondition { path, source }
        }
        other => other,
    }
}

pub(crate) fn not_found(location: &Path) -> Error {
    Error::NotFound {
        path: location.to_string(),
        source: "there is no file with this name".into(),
    }
}

/// Returns whether a path does not exist, possibly because it leads through a file.
pub(crate) fn is_missing(error: &hadal_client::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
