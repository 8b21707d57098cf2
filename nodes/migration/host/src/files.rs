//! File operations whose errors name the path. None of them syncs a directory unless it says so,
//! because a plan has steps for that.

use crate::error::{Error, Result, damaged, io_error};
use hadal_custody::paths;
use hadal_hdfs_blocks::if_found;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File, TryLockError};
use std::io::Read;
use std::path::{Path, PathBuf};
use store_hdfs::{durable, privilege};

pub(crate) const SMALL_FILE_BYTES_MAX: u64 = 4 << 20;

/// Works like an original's fence, but with its own text, so that neither command can lift the
/// other's: an exported directory can be imported again. This text is an on-disk format.
pub(crate) const EXPORT_FENCE: &[u8] = b"
# This export is unfinished or was undone. Starting HDFS on it would destroy data.
layoutVersion=fenced by Hadal, see hadal export
cTime=fenced by Hadal, see hadal export
";
/// Holds the ID of the export that created a directory.
pub(crate) const EXPORT_LABEL: &str = "hadal-export.id";
/// Holds the path of the directory that was exported. Exports by 0.5.0 lack this file.
pub(crate) const EXPORT_SOURCE: &str = "hadal-export.source";

/// Returns a path in the form that plans and records use.
pub(crate) fn text(path: &Path) -> Result<String> {
    let absolute = std::path::absolute(path).map_err(io_error(path))?;
    let normal = PathBuf::from_iter(absolute.components()).into_os_string();
    normal.into_string().map_err(|it| Error::NotUtf8(it.into()))
}

/// Returns up to `limit` bytes of a file, or `None` if it does not exist.
pub(crate) fn read(path: &Path, limit: u64) -> Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let result = File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes));
    Ok(if_found(result).map_err(io_error(path))?.map(|_| bytes))
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let parsed = read(path, SMALL_FILE_BYTES_MAX)?.map(|bytes| serde_json::from_slice(&bytes));
    parsed.transpose().map_err(|it| damaged(path, it))
}

/// Reads the `VERSION` of an exported directory. That is never empty or missing unless it is damaged.
pub(crate) fn read_version(root: &str) -> Result<Vec<u8>> {
    Ok(read(Path::new(&paths::version(root)), SMALL_FILE_BYTES_MAX)?.unwrap_or_default())
}

pub(crate) fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(io_error(path))
}

/// Returns when a file last changed, in nanoseconds since the Unix epoch.
pub(crate) fn modified_ns(path: &Path) -> Result<u64> {
    let time = path.metadata().and_then(|it| it.modified());
    let age = time
        .map_err(io_error(path))?
        .duration_since(std::time::UNIX_EPOCH);
    Ok(age.map_or(0, |it| it.as_nanos() as u64))
}

/// Lists a directory. A missing one is empty.
pub(crate) fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let list = || -> std::io::Result<_> {
        let entries = if_found(fs::read_dir(dir))?.into_iter().flatten();
        entries.map(|it| Ok(it?.path())).collect()
    };
    list().map_err(io_error(dir))
}

pub(crate) fn name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Lists one of Hadal's directories, apart from the marker, its temporary file and what was set
/// aside. That includes the record of an export, whose epochs mean nothing to another import.
pub(crate) fn contents(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut entries = entries(dir)?;
    let others = ["lost+found", paths::MARKER, paths::SET_ASIDE];
    entries.retain(|path| !others.iter().any(|it| name(path).starts_with(it)));
    Ok(entries)
}

/// Atomically replaces a file, and durably creates its directory if necessary.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<()> {
    durable::replace(parent(path), &name(path), bytes).map_err(io_error(path))
}

pub(crate) fn replace_json(path: &Path, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec_pretty(value).map_err(|it| damaged(path, it))?;
    replace(path, &bytes)
}

pub(crate) fn create_dir(dir: &Path) -> Result<()> {
    durable::create_dir(dir).map_err(io_error(dir))
}

pub(crate) fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(io_error(from))
}

/// Removes a file or a whole directory, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    privilege::check_links(parent(path)).map_err(io_error(path))?;
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    if_found(removed).map(drop).map_err(io_error(path))
}

pub(crate) fn sync(path: &Path) -> Result<()> {
    let synced = File::open(path).and_then(|it| it.sync_all());
    synced.map_err(io_error(path))
}

/// Takes the lock that Hadal's daemons share and that a command holds alone, or fails with
/// [`Error::InUse`].
pub(crate) fn lock(path: &Path, try_lock: fn(&File) -> Result<(), TryLockError>) -> Result<File> {
    let file = File::open(path).map_err(io_error(path))?;
    match try_lock(&file) {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::InUse(path.into())),
        Err(TryLockError::Error(error)) => Err(io_error(path)(error)),
    }
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().expect("the path was built by joining a name")
}
