//! Directory operations. They are rare and run on tokio's blocking threads, so that a large or
//! uncached directory does not stall the shard.

use crate::Cores;
use hadal_env::{DirEntry, DiskError, DiskOp};
use std::fs;
use std::io;
use std::panic::resume_unwind;
use std::path::Path;

/// Runs `work` on a blocking thread. If it panics, the panic is propagated to the caller.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let unpinned = move || {
        Cores.unpin_thread();
        work()
    };
    match tokio::task::spawn_blocking(unpinned).await {
        Ok(value) => value,
        Err(error) => resume_unwind(error.into_panic()),
    }
}

/// Creates any missing directories in `path` and syncs the parent of every component. This includes
/// components that already exist, because a process may have created them and then crashed before
/// syncing.
pub(crate) fn create_all(path: &Path) -> Result<(), DiskError> {
    let path = std::path::absolute(path)
        .map_err(|source| DiskError::new(DiskOp::Directory, path, source))?;
    let mut parts: Vec<&Path> = path
        .ancestors()
        .filter(|part| part.parent().is_some())
        .collect();
    parts.reverse();
    for part in parts {
        let created = match fs::create_dir(part) {
            Ok(()) => true,
            Err(_) if part.is_dir() => false,
            Err(source) => return Err(DiskError::new(DiskOp::Directory, part, source)),
        };
        let parent_dir = part.parent().unwrap_or(part);
        match fs::File::open(parent_dir).and_then(|directory| directory.sync_all()) {
            Ok(()) => {}
            // Ignore the error if the directory already existed and we are not allowed to open or
            // sync its parent. Such a directory belongs to the system and is already durable.
            Err(source) if !created && is_denied_or_unsupported(&source) => {}
            Err(source) => return Err(DiskError::new(DiskOp::Sync, parent_dir, source)),
        }
    }
    Ok(())
}

/// Returns whether the error means that opening or syncing the directory is not permitted or not
/// supported. Returns `false` if the sync itself failed.
fn is_denied_or_unsupported(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    matches!(
        error.kind(),
        PermissionDenied | ReadOnlyFilesystem | InvalidInput | Unsupported
    )
}

/// Lists a directory, sorted by name. Skips broken links and files that disappear during the
/// listing.
pub(crate) fn list(path: &Path) -> Result<Vec<DirEntry>, DiskError> {
    let to_disk_error = |source| DiskError::new(DiskOp::Directory, path, source);
    let mut entries = Vec::new();
    for entry in fs::read_dir(path).map_err(to_disk_error)? {
        let Ok(name) = entry.map_err(to_disk_error)?.file_name().into_string() else {
            continue;
        };
        match fs::metadata(path.join(&name)) {
            Ok(found) if found.is_dir() => entries.push(DirEntry {
                name,
                is_dir: true,
                length: 0,
            }),
            Ok(found) => entries.push(DirEntry {
                name,
                is_dir: false,
                length: found.len(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(to_disk_error(error)),
        }
    }
    entries.sort();
    Ok(entries)
}
