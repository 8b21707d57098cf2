//! Remembers where a volume's write buffers have been, so that leftovers are found after the
//! setting has changed.
//!
//! The file lists absolute paths, newest first, each followed by a NUL byte. Old entries stay,
//! because they also lead to the leftovers of the node's missing volumes.

use hadal_env::{Disk, DiskError, File, OpenOptions};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The name of the file in a volume's directory.
pub const NAME: &str = "buffer_dirs";
const NEW_NAME: &str = "buffer_dirs.new";
const DIRS_MAX: usize = 4;
/// Linux limits a path to 4,096 bytes, including its NUL.
const BYTES_MAX: usize = DIRS_MAX * 4096;

/// Parses the file. Skips anything but complete paths, because a power failure can tear it.
#[must_use]
pub fn decode(bytes: &[u8]) -> Vec<PathBuf> {
    let entries = bytes.split_inclusive(|it| *it == 0);
    let paths =
        entries.filter_map(|it| Some(PathBuf::from(OsStr::from_bytes(it.strip_suffix(&[0])?))));
    paths.filter(|it| it.is_absolute()).take(DIRS_MAX).collect()
}

/// Returns the directories that the volume in `dir` has recorded.
///
/// # Errors
/// Fails if the file exists but cannot be opened.
pub async fn read<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
    let file = match disk.open(&dir.join(NAME), OpenOptions::read()).await {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        other => other?,
    };
    let buf = disk.buf(BYTES_MAX).await;
    let (length, buf) = file.read_at(buf, 0..BYTES_MAX, 0).await;
    // A bad sector here must not take the volume out of service.
    Ok(decode(&buf.as_ref()[..length.unwrap_or(0)]))
}

/// Makes `location` the first entry. Like a marker, it needs no sync.
pub(crate) async fn record<D: Disk>(
    disk: &D,
    dir: &Path,
    location: &Path,
) -> Result<(), DiskError> {
    let known = read(disk, dir).await?;
    if known.first().is_some_and(|it| it == location) {
        return Ok(());
    }
    let others = known
        .iter()
        .map(PathBuf::as_path)
        .filter(|it| *it != location);
    let mut bytes = Vec::new();
    for path in [location].into_iter().chain(others).take(DIRS_MAX) {
        bytes.extend(path.as_os_str().as_bytes());
        bytes.push(0);
    }
    let new = dir.join(NEW_NAME);
    let file = disk.open(&new, OpenOptions::create()).await?;
    file.truncate(0).await?;
    let mut buf = disk.buf(bytes.len()).await;
    buf.as_mut()[..bytes.len()].copy_from_slice(&bytes);
    file.write_at(buf, 0..bytes.len(), 0).await.0?;
    disk.rename(&new, &dir.join(NAME)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_support::{Fault, MemDisk, block_on};

    #[test]
    fn newest_directories_are_kept_in_a_stable_encoding() {
        block_on(async {
            let (disk, dir) = (MemDisk::reordering(), Path::new("/d1"));
            disk.create_dir_all(dir).await.unwrap();
            for location in ["/a", "/b", "/c", "/d", "/b", "/e", "/e"] {
                record(&disk, dir, Path::new(location)).await.unwrap();
            }
            let expected = ["/e", "/b", "/d", "/c"].map(PathBuf::from);
            assert_eq!(read(&disk, dir).await.unwrap(), expected);
            disk.inject(1, Fault::Error(std::io::ErrorKind::Other));
            assert!(read(&disk, dir).await.unwrap().is_empty());
            assert_eq!(disk.names("/d1"), ["buffer_dirs"]);
            assert_eq!(decode(b"/e\0/b\0\0\0/d\0/c\0"), expected);
            assert_eq!(decode(b"/e\0/torn"), expected[..1]);
        });
    }
}
