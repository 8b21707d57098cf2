//! Converts client errors to `object_store` errors.

use hadal_client_core::{ClientError, FaultClass};
use object_store::Error;
use object_store::path::Path;

pub(crate) const STORE: &str = "Hadal";

/// Converts the error from an operation on the object at `location`.
pub(crate) fn store_error(location: &Path, error: ClientError) -> Error {
    let path = location.to_string();
    let class = match error {
        ClientError::FileGone { .. } => Some(FaultClass::NotFound),
        _ => error.class(),
    };
    let source = Box::new(error);
    match class {
        Some(FaultClass::NotFound) => Error::NotFound { path, source },
        Some(FaultClass::AlreadyExists) => Error::AlreadyExists { path, source },
        Some(FaultClass::AccessDenied) => Error::PermissionDenied { path, source },
        Some(FaultClass::Unsupported) => Error::NotSupported { source },
        _ => Error::Generic {
            store: STORE,
            source,
        },
    }
}
