//! Directory operations. They are rare and run on the disk's worker threads, so that a large or
//! uncached directory does not stall the shard.

use super::volume::{Volume, reading};
use futures_util::stream::{self, TryStreamExt};
use hadal_env::{DirEntry, DiskError, DiskOp};
use nix::sys::statvfs::statvfs;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::pin::pin;

/// The number of directory entries that a blocking thread hands to the shard at a time.
const BATCH_SIZE: usize = 2048;
/// The number of batches whose lengths are looked up concurrently. These lookups take most of the
/// time that a DataNode needs to restart.
const CONCURRENT_BATCHES: usize = 4;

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

/// Returns the device that holds `dir`, unless a project quota gives `dir` space of its own.
pub(crate) fn file_system(dir: &Path) -> io::Result<Option<u64>> {
    let dir = dir.canonicalize()?;
    let device = dir.metadata()?.dev();
    let is_on_device = |path: &&Path| path.metadata().is_ok_and(|it| it.dev() == device);
    let root = dir.ancestors().take_while(is_on_device).last();
    let (own, whole) = (statvfs(&dir)?, statvfs(root.unwrap_or(&dir))?);
    // The size of a ZFS dataset varies a little from call to call.
    let has_quota = own.blocks() < whole.blocks() / 100 * 99;
    Ok((!has_quota).then_some(device))
}

/// Implements [`hadal_env::Disk::is_copy_on_write`]. Can wait for the disk.
///
/// # Errors
/// Fails if `path` is inaccessible.
pub fn is_copy_on_write(path: &Path) -> io::Result<bool> {
    const BTRFS: u32 = 0x9123_683e;
    const ZFS: u32 = 0x2fc1_2fc1;
    const BCACHEFS: u32 = 0xca45_1a4e;
    let magic = nix::sys::statfs::statfs(path)?.filesystem_type().0 as u32;
    Ok([BTRFS, ZFS, BCACHEFS].contains(&magic))
}

/// Lists a directory, sorted by name.
pub(crate) fn list(path: &Path) -> Result<Vec<DirEntry>, DiskError> {
    let mut entries = fs::read_dir(path)
        .and_then(stat_entries)
        .map_err(|source| DiskError::new(DiskOp::Directory, path, source))?;
    entries.sort();
    Ok(entries)
}

/// Visits a directory's entries, holding only a few batches in memory.
pub(crate) async fn visit_entries(
    path: &Path,
    mut wanted: impl FnMut(&str) -> bool,
    mut visit: impl FnMut(DirEntry),
) -> io::Result<()> {
    let threads = &Volume::of(path).reads;
    let dir = reading(path, |path| fs::read_dir(path)).await?;
    let batches = stream::try_unfold(dir, |mut dir| {
        threads.run(move || {
            let batch: Vec<_> = dir.by_ref().take(BATCH_SIZE).collect();
            io::Result::Ok((!batch.is_empty()).then_some((batch, dir)))
        })
    });
    let batches = batches.map_ok(|mut batch| {
        batch.retain(|entry| match entry {
            Ok(entry) => entry.file_name().to_str().is_some_and(&mut wanted),
            Err(_) => true,
        });
        threads.run(move || stat_entries(batch))
    });
    let mut batches = pin!(batches.try_buffered(CONCURRENT_BATCHES));
    while let Some(batch) = batches.try_next().await? {
        batch.into_iter().for_each(&mut visit);
    }
    Ok(())
}

/// Looks up each entry's type and length. Skips broken links and files that have disappeared.
fn stat_entries(
    listed: impl IntoIterator<Item = io::Result<fs::DirEntry>>,
) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in listed {
        let entry = entry?;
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
