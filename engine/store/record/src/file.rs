//! File operations that all stores need.

use hadal_env::{Disk, DiskError, OpenOptions};
use std::path::Path;

/// Turns the error for a missing file into `None`.
///
/// # Errors
/// Passes on every other error.
pub fn if_found<T>(result: Result<T, DiskError>) -> Result<Option<T>, DiskError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// Removes any file that an earlier attempt left at `path`, and then opens `path` with `options`.
///
/// # Errors
/// Returns an error if the disk fails.
pub async fn create_afresh<D: Disk>(
    disk: &D,
    path: &Path,
    options: OpenOptions,
) -> Result<D::File, DiskError> {
    if_found(disk.remove_file(path).await)?;
    disk.open(path, options).await
}
