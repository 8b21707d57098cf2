//! Directory operations. They are rare and run on tokio's blocking threads, so that a large or
//! uncached directory does not stall the shard.

use crate::Cores;
use hadal_env::{DirEntry, DiskError, DiskOp};
use std::fs;
use std::io;
use std::panic::resume_unwind;
use std::path::Path;

/// The number of directory entries that a blocking thread hands to the shard at a time.
const BATCH_SIZE: usize = 2048;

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

/// Lists a directory, sorted by name.
pub(crate) fn list(path: &Path) -> Result<Vec<DirEntry>, DiskError> {
    let mut entries = fs::read_dir(path)
        .and_then(|mut dir| read_entries(&mut dir, usize::MAX))
        .map_err(|source| DiskError::new(DiskOp::Directory, path, source))?;
    entries.sort();
    Ok(entries)
}

/// Visits a directory's entries, holding only one batch in memory.
pub(crate) async fn visit_entries(path: &Path, mut visit: impl FnMut(DirEntry)) -> io::Result<()> {
    let path = path.to_owned();
    let mut dir = blocking(move || fs::read_dir(path)).await?;
    loop {
        let (batch, rest) = blocking(move || (read_entries(&mut dir, BATCH_SIZE), dir)).await;
        let batch = batch?;
        if batch.is_empty() {
            return Ok(());
        }
        batch.into_iter().for_each(&mut visit);
        dir = rest;
    }
}

/// Reads up to `limit` entries. Skips broken links and files that disappear during the listing.
fn read_entries(dir: &mut fs::ReadDir, limit: usize) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    while entries.len() < limit
        && let Some(entry) = dir.next().transpose()?
    {
        let Ok(name) = entry.file_name().into_string() else {
            continue;
        };
        // Asking the entry avoids resolving the whole path, but does not follow links.
        let found = match entry.metadata() {
            Ok(found) if found.is_symlink() => fs::metadata(entry.path()),
            found => found,
        };
        match found {
            Ok(found) => entries.push(DirEntry {
                name,
                is_dir: found.is_dir(),
                length: if found.is_dir() { 0 } else { found.len() },
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(entries)
}
